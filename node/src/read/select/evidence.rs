//! Reads `up` and the successors of series, where a selector's own series leave an end in doubt.

use std::collections::BTreeSet;

use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher};
use query::{Dictionary, Interner, Workers};
use storage::Selection;

use super::{PairEnds, Pipeline};
use crate::read::context::{LabelRules, ReadError, TimeRange};
use crate::read::fetch::Stage;
use crate::read::merge::pairs::{SELECTING_LABELS, SELECTING_VALUES_MAX, SurveyExtent};
use crate::read::merge::{MergedSeries, merge};

/// Memory of one further read. Each piece of a large query may need one.
const EVIDENCE_BYTES_MAX: u64 = 4 << 20;

impl Pipeline {
    /// Compares the series of HA pairs with each other, so that each ends at the right time.
    pub(super) async fn with_pair_ends(
        &self,
        merged: MergedSeries,
        selection: &Selection,
        rules: &LabelRules,
        ends: PairEnds,
        dictionary: &Dictionary,
    ) -> Result<MergedSeries, ReadError> {
        let extent = SurveyExtent {
            times: TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms },
            latest_only: selection.latest_only,
            is_piece: self.context.slot.is_piece(),
        };
        if !merged.may_have_pairs(extent) {
            return Ok(merged);
        }
        let workers = self.context.sources.workers();
        let dictionary = dictionary.clone();
        let surveyed = self.context.compute(move || {
            let survey = merged.survey_pairs(extent, &dictionary.lock(), workers);
            (merged, survey)
        });
        let (mut merged, survey) = surveyed.await?;
        let mut survey = survey?;
        if let Some(times) = survey.disputed_times.filter(|_| ends == PairEnds::WithFurtherReads) {
            let labels = SELECTING_LABELS.iter().zip(&survey.disputed_values);
            let matchers = labels.filter_map(|(name, values)| one_of(name, values)).collect();
            let siblings = Selection {
                tenants: selection.tenants.clone(),
                matchers,
                start_ms: times.start_ms,
                end_ms: times.end_ms,
                ..Selection::default()
            };
            let mut up = siblings.clone();
            up.matchers.retain(|matcher| matcher.name() != METRIC_NAME);
            up.matchers.push(Matcher::equal(METRIC_NAME, "up"));
            // If these reads fail, a series at worst lasts as long as one of the servers shows it.
            if let Ok((up, names)) = self.read_evidence(up, rules).await {
                let completed = self.context.compute(move || {
                    let _ = survey.add_up(&up, &names);
                    survey
                });
                survey = completed.await?;
            }
            if survey.needs_siblings()
                && let Ok((siblings, names)) = self.read_evidence(siblings, rules).await
            {
                let extent = SurveyExtent { times, ..extent };
                let wider =
                    self.context.compute(move || siblings.survey_pairs(extent, &names, workers));
                wider.await?.into_iter().for_each(|wider| survey.add(wider));
            }
        }
        merged.survey = Some(survey);
        Ok(merged)
    }

    /// Reads from all shards.
    async fn read_evidence(
        &self,
        mut selection: Selection,
        rules: &LabelRules,
    ) -> Result<(MergedSeries, Interner), ReadError> {
        let mut slot =
            self.context.slot.part(EVIDENCE_BYTES_MAX.min(self.context.slot.budget.left() / 2));
        slot.sharded = None;
        let part = self.part(slot).strict();
        let slot = part.context.slot.clone();
        selection.budget = Some(slot.budget.clone());
        let parts = part.stages().series(&part.context, &selection).await?.parts;
        let rules = rules.clone();
        let merged = self.context.compute(move || {
            let mut names = Interner::default();
            Ok((merge(parts, &rules, &mut names, Workers::one(), &slot)?, names))
        });
        merged.await?
    }
}

fn one_of(name: &str, values: &BTreeSet<String>) -> Option<Matcher> {
    if values.len() > SELECTING_VALUES_MAX {
        return None;
    }
    let escaped = Vec::from_iter(values.iter().map(|value| regex::escape(value)));
    Matcher::new(name, MatchOp::Regex, &escaped.join("|")).ok()
}
