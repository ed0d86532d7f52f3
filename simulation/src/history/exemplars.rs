//! The exemplars that were sent, and what an answer may therefore show.
//!
//! An answer shows only exemplars that were sent for their series, each once (I3). A complete one
//! has all that were acknowledged (I2). But exemplars are in no block, so neither healing nor a
//! drain saves them: they may go once a node that could have them loses data or is removed.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Exemplar, Labels, NodeId, TenantName};
use serde::Deserialize;

use super::reply::{ReplyError, milliseconds, number, split_tenant};
use crate::violation::Violation;
use crate::workload::encode::exemplar_of;
use crate::workload::{Fate, Outcome, Push, SeriesKey};

/// Nodes keep exemplars for a day by their own time, which may be ahead. Milliseconds.
const KEPT_MS: i64 = 23 * 60 * 60 * 1000;

#[derive(Default)]
pub struct Exemplars {
    sent: BTreeMap<(SeriesKey, Exemplar), Sent>,
}

struct Sent {
    sent_ms: i64,
    acked_ms: Option<i64>,
    /// All nodes that may have a copy.
    nodes: BTreeSet<NodeId>,
}

/// An answer to a query for all exemplars, and what happened before it.
#[derive(Default)]
pub struct ShownExemplars {
    /// The exemplars with their series.
    pub exemplars: Vec<(SeriesKey, Exemplar)>,
    /// Whether the answer has no warning.
    pub is_complete: bool,
    /// When the query was sent.
    pub started_ms: i64,
    /// When a disk last lost data.
    pub damaged_ms: Option<i64>,
    /// The nodes that every running node counts as members now.
    pub nodes: BTreeSet<NodeId>,
    /// Tenants whose earlier hashring may not be asked any more.
    pub moved: BTreeSet<TenantName>,
}

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    warnings: Vec<String>,
    data: Vec<Series>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    series_labels: BTreeMap<String, String>,
    exemplars: Vec<Shown>,
}

#[derive(Deserialize)]
struct Shown {
    labels: BTreeMap<String, String>,
    value: String,
    timestamp: f64,
}

impl ShownExemplars {
    /// Parses the body of a successful answer. It says nothing of what happened before.
    pub fn parse(body: &[u8], tenant_label: &str) -> Result<ShownExemplars, ReplyError> {
        let body: Body = serde_json::from_slice(body).map_err(|e| ReplyError(e.to_string()))?;
        let mut exemplars = Vec::new();
        for series in &body.data {
            let key = split_tenant(&labels_of(&series.series_labels)?, tenant_label)?;
            for shown in &series.exemplars {
                let exemplar = Exemplar {
                    timestamp_ms: milliseconds(shown.timestamp),
                    value: number(&shown.value)?,
                    labels: labels_of(&shown.labels)?,
                };
                exemplars.push((key.clone(), exemplar));
            }
        }
        let is_complete = body.warnings.is_empty();
        Ok(ShownExemplars { exemplars, is_complete, ..ShownExemplars::default() })
    }

    fn must_have(&self, key: &SeriesKey, sent: &Sent) -> bool {
        self.is_complete
            && sent.acked_ms.is_some_and(|acked_ms| acked_ms <= self.started_ms)
            && sent.sent_ms > self.started_ms - KEPT_MS
            && self.damaged_ms < Some(sent.sent_ms)
            && sent.nodes.is_subset(&self.nodes)
            && !self.moved.contains(&key.tenant)
    }
}

fn labels_of(pairs: &BTreeMap<String, String>) -> Result<Labels, ReplyError> {
    Labels::from_pairs(pairs).map_err(|error| ReplyError(error.to_string()))
}

impl Exemplars {
    /// Records the exemplars of a push: before it is sent with [`Outcome::Unknown`], and then with
    /// its outcome. `nodes` are the members of the cluster now.
    pub fn record(&mut self, push: &Push, outcome: Outcome, nodes: &BTreeSet<NodeId>, at_ms: i64) {
        for sample in push.samples.iter().filter(|s| s.has_exemplar && s.fate != Fate::Never) {
            let key = (sample.series.clone(), exemplar_of(sample.t, sample.bits));
            let new = Sent { sent_ms: at_ms, acked_ms: None, nodes: BTreeSet::new() };
            let sent = self.sent.entry(key).or_insert(new);
            sent.nodes.extend(nodes);
            if sample.fate == Fate::Kept && matches!(outcome, Outcome::Status(200..=299 | 400)) {
                sent.acked_ms.get_or_insert(at_ms);
            }
        }
    }

    /// Checks an answer of a node. Returns how many exemplars it had to show.
    pub fn judge(&self, node: &str, shown: &ShownExemplars) -> Result<usize, Violation> {
        let mut seen = BTreeSet::new();
        for one @ (key, exemplar) in &shown.exemplars {
            if !self.sent.contains_key(one) || !seen.insert(one) {
                let text = format!("{node} shows {exemplar:?} of {key} twice, or it was not sent");
                return Err(Violation::new("I3", text));
            }
        }
        let mut needed = self.sent.iter().filter(|((key, _), sent)| shown.must_have(key, sent));
        let count = needed.clone().count();
        let Some(((key, exemplar), sent)) = needed.find(|(one, _)| !seen.contains(one)) else {
            return Ok(count);
        };
        let text = format!(
            "the complete answer of {node} at {} lacks {exemplar:?} of {key}, acked at {:?}",
            shown.started_ms, sent.acked_ms
        );
        Err(Violation::new("I2", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::{bits, key, push};

    fn complete(exemplars: &[(&str, i64)]) -> ShownExemplars {
        let exemplars = exemplars.iter().map(|(of, t)| (key(of), exemplar_of(*t, bits(1))));
        let exemplars = exemplars.collect();
        ShownExemplars { exemplars, is_complete: true, started_ms: 9, ..Default::default() }
    }

    #[test]
    fn an_acknowledged_exemplar_is_shown_once_unless_it_may_be_gone() {
        let mut push = push(1, &key("a"), &[(5, bits(1))]);
        push.samples[0].has_exemplar = true;
        let mut exemplars = Exemplars::default();
        exemplars.record(&push, Outcome::Status(204), &BTreeSet::new(), 7);
        for (shown, expected) in [
            (complete(&[("a", 5)]), Ok(1)),
            (complete(&[]), Err("I2")),
            (complete(&[("a", 5), ("a", 5)]), Err("I3")),
            (complete(&[("b", 5)]), Err("I3")),
            (ShownExemplars { is_complete: false, ..complete(&[]) }, Ok(0)),
            (ShownExemplars { damaged_ms: Some(8), ..complete(&[]) }, Ok(0)),
            (ShownExemplars { damaged_ms: Some(6), ..complete(&[]) }, Err("I2")),
        ] {
            assert_eq!(exemplars.judge("n1", &shown).map_err(|v| v.invariant), expected);
        }
    }
}
