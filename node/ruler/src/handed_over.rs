//! Remembers the series of a group that has left this node. If its rules change before the next
//! evaluator has run them, no other node knows which series to end.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::state::StoredGroup;
use rules::{Rule, RuleState};
use tenants::stored_group::unpack;

use super::definition::Definition;
use super::endings::Ending;
use super::outcome::Outcome;

pub(super) struct HandedOver {
    definition: Arc<Definition>,
    /// The rules that the group still has, by their number in the definition.
    rules: Vec<(usize, RuleState)>,
    /// The version of the group that they were last compared with.
    compared: Option<Arc<str>>,
    /// Just after the first unfinished time, of which some results may be stored.
    pub end_ms: i64,
}

impl HandedOver {
    pub(super) fn new(definition: Arc<Definition>, outcomes: Vec<Outcome>, next_ms: i64) -> Self {
        let rules = outcomes.into_iter().map(|outcome| outcome.state).enumerate().collect();
        HandedOver { definition, rules, compared: None, end_ms: next_ms + 1 }
    }

    /// The series of the rules that the group has lost since the last call.
    pub(super) fn follow(&mut self, stored: Option<&StoredGroup>, now_ms: i64) -> Option<Ending> {
        let group = match stored {
            Some(stored) if self.compared.as_ref() == Some(&stored.packed) => return None,
            Some(stored) => Some(unpack(self.compared.insert(stored.packed.clone())).ok()?),
            None => None,
        };
        let kept = BTreeSet::from_iter(group.iter().flat_map(|it| &it.rules).map(Rule::identity));
        let rules = &self.definition.group.rules;
        let lost = self.rules.extract_if(.., |(at, _)| !kept.contains(&rules[*at].identity()));
        let lost = Vec::from_iter(lost);
        (!lost.is_empty()).then(|| Ending {
            definition: self.definition.clone(),
            names: lost.iter().map(|(at, _)| rules[*at].name.clone()).collect(),
            series: lost.iter().flat_map(|(_, state)| state.series().iter().cloned()).collect(),
            time_ms: self.end_ms,
            changed_ms: now_ms.max(self.end_ms - self.definition.interval_ms),
        })
    }
}
