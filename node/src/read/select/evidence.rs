//! Reads `up` and the successors of series, where a selector's own series leave an end in doubt.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher};
use query::{Dictionary, Interner, SelectRequest, Workers};
use storage::Selection;

use crate::read::merge::pairs::{Extent, SELECTING_LABELS, SELECTING_VALUES_MAX};
use crate::read::merge::{LabelRules, Merged, merge};
use crate::read::sources::TimeRange;
use crate::read::{Fanout, ReadError};

/// Memory of one further read. Each piece of a large query may need one.
const EVIDENCE_BYTES_MAX: u64 = 4 << 20;

impl Fanout {
    /// Prepares the series of an instant selector, so that those of HA pairs end at the right time.
    pub(in crate::read) async fn with_survey(
        &self,
        merged: Merged,
        request: &SelectRequest,
        rules: LabelRules,
        dictionary: &Dictionary,
    ) -> Result<Merged, ReadError> {
        let extent = Extent {
            times: TimeRange { start_ms: request.start_ms, end_ms: request.end_ms },
            latest_only: request.latest_only,
            is_piece: self.slot.is_piece(),
        };
        // Range selectors ignore stale markers.
        if request.range_ms > 0 || request.labels_only || !merged.may_have_pairs(extent) {
            return Ok(merged);
        }
        let workers = self.sources.local.workers();
        let dictionary = dictionary.clone();
        let surveyed = self.compute(move || {
            let survey = merged.survey_pairs(extent, &dictionary.lock(), workers);
            (merged, survey)
        });
        let (mut merged, survey) = surveyed.await?;
        let mut survey = survey?;
        if let Some(times) = survey.disputed_times {
            let labels = SELECTING_LABELS.iter().zip(&survey.disputed_values);
            let matchers = labels.filter_map(|(name, values)| one_of(name, values)).collect();
            let siblings = Selection { matchers, ..self.selection(&request.matchers, times) };
            let mut up = siblings.clone();
            up.matchers.retain(|matcher| matcher.name() != METRIC_NAME);
            up.matchers.push(Matcher::equal(METRIC_NAME, "up"));
            // If these reads fail, a series at worst lasts as long as one of the servers shows it.
            if let Ok((up, names)) = self.read_evidence(up, &rules).await {
                let completed = self.compute(move || {
                    let _ = survey.add_up(&up, &names);
                    survey
                });
                survey = completed.await?;
            }
            if survey.needs_siblings()
                && let Ok((siblings, names)) = self.read_evidence(siblings, &rules).await
            {
                let extent = Extent { times, ..extent };
                let wider = self.compute(move || siblings.survey_pairs(extent, &names, workers));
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
    ) -> Result<(Merged, Interner), ReadError> {
        let mut slot = self.slot.part(EVIDENCE_BYTES_MAX.min(self.slot.budget.left() / 2));
        slot.sharded = None;
        let slot = Arc::new(slot);
        selection.budget = Some(slot.budget.clone());
        let fanout = Fanout { slot: slot.clone(), partial_response: false, ..self.clone() };
        let parts = Box::pin(fanout.shown_series(selection)).await?.parts;
        let rules = rules.clone();
        let merged = self.compute(move || {
            let parts = parts.into_iter().flatten().collect();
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
