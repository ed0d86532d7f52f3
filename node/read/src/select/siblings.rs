//! A piece of a large query has only some series of a target, and the rule for HA pairs needs all.
//! So where series come or go, a piece reads its own selector again without its share's limits.

use std::collections::BTreeSet;

use proto::{MatchOp, Matcher};
use query::Dictionary;
use storage::Selection;

use super::{Pipeline, SampleUse};
use crate::context::{LabelRules, ReadError, TimeRange};
use crate::decode::ha_pairs::{HISTORY_MS, LOOKBACK_MS};
use crate::fetch::Stage;
use crate::merge::MergedSeries;
use crate::merge::pairs::{SELECTING_LABELS, SELECTING_VALUES_MAX};

/// Memory of one further read. Each piece of a large query may need one.
const SIBLINGS_BYTES_MAX: u64 = 4 << 20;

impl Pipeline {
    pub(super) async fn with_siblings(
        &self,
        merged: MergedSeries,
        selection: &Selection,
        rules: &LabelRules,
        dictionary: &Dictionary,
    ) -> Result<MergedSeries, ReadError> {
        let times = TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms };
        let names = dictionary.clone();
        let surveyed = self.context.compute(move || {
            let unsettled = merged.unsettled(times, &names.lock());
            (merged, unsettled)
        });
        let (mut merged, unsettled) = surveyed.await?;
        let Some(mut unsettled) = unsettled? else { return Ok(merged) };
        unsettled.times.end_ms = unsettled.times.end_ms.saturating_add(HISTORY_MS);
        let mut whole = Selection {
            start_ms: times.start_ms.max(unsettled.times.start_ms.saturating_sub(LOOKBACK_MS)),
            end_ms: times.end_ms.min(unsettled.times.end_ms),
            latest_only: false,
            ..selection.clone()
        };
        let of_piece = self.context.slot.shard_matchers.lock().clone();
        whole.matchers.retain(|matcher| !of_piece.contains(matcher));
        let labels = SELECTING_LABELS.iter().zip(&unsettled.values);
        whole.matchers.extend(labels.filter_map(|(name, values)| one_of(name, values)));
        // Without them, a series at worst overlaps its successor for one scrape interval.
        match self.read_whole(whole, rules, dictionary).await {
            Ok(siblings) => merged.add_siblings(unsettled, siblings),
            Err(_) => self.context.slot.forbid_caching(),
        }
        Ok(merged)
    }

    async fn read_whole(
        &self,
        mut selection: Selection,
        rules: &LabelRules,
        dictionary: &Dictionary,
    ) -> Result<MergedSeries, ReadError> {
        let slot = &self.context.slot;
        let mut slot = slot.part(SIBLINGS_BYTES_MAX.min(slot.budget.left() / 2));
        slot.sharded = None;
        let part = self.part(slot).strict();
        selection.budget = Some(part.context.slot.budget.clone());
        let stages = part.stages(std::slice::from_ref(&selection), SampleUse::Instants);
        let parts = stages.series(&part.context, &selection).await?.parts;
        part.merge_in_groups(parts, rules, dictionary).await
    }
}

fn one_of(name: &str, values: &BTreeSet<String>) -> Option<Matcher> {
    if values.len() > SELECTING_VALUES_MAX {
        return None;
    }
    let escaped = Vec::from_iter(values.iter().map(|value| regex::escape(value)));
    Matcher::new(name, MatchOp::Regex, &escaped.join("|")).ok()
}
