//! The state of a rule and of a group after an evaluation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::Labels;
use read::late::Late;
use rules::{Rule, RuleState};

use super::definition::Definition;
use super::missed::Watch;
use super::schedule::Patience;
use super::waits::Wait;

/// A rule after an evaluation.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub state: RuleState,
    pub error: Option<String>,
    /// `None` before the first evaluation.
    pub took: Option<Duration>,
    pub deferred: Option<Deferred>,
    pub wait: Wait,
    pub watch: Watch,
}

impl Outcome {
    /// What is wrong with a template. That does not fail the rule.
    pub(super) fn template_error(&self, rule: &Rule) -> Option<String> {
        self.state.template_failures().first.clone().or_else(|| rule.template_mistake())
    }
}

pub(super) fn has_series(outcomes: &[Outcome], labels: &Labels) -> bool {
    outcomes.iter().any(|outcome| outcome.state.series().contains(labels))
}

/// A group after an evaluation.
#[derive(Clone)]
pub(super) struct Evaluated {
    pub definition: Arc<Definition>,
    /// One for each rule.
    pub outcomes: Vec<Outcome>,
    /// `None` before the first evaluation.
    pub time_ms: Option<i64>,
    /// The data that was missing.
    pub late: Option<Late>,
}

impl Evaluated {
    pub(super) fn new(definition: Arc<Definition>) -> Evaluated {
        let outcomes = vec![Outcome::default(); definition.group.rules.len()];
        Evaluated { definition, outcomes, time_ms: None, late: None }
    }

    pub(super) fn has_deferred(&self) -> bool {
        self.outcomes.iter().any(|outcome| outcome.deferred.is_some())
    }

    /// Whether a rule is deferred because it cannot read its data.
    pub(super) fn has_unreadable(&self) -> bool {
        self.outcomes.iter().flat_map(|outcome| &outcome.deferred).any(|it| it.failure.is_some())
    }

    /// The first time that each deferred recording rule has missed, by its name.
    pub(super) fn waiting(&self) -> BTreeMap<&str, i64> {
        let mut waiting = BTreeMap::new();
        for (rule, outcome) in self.definition.group.rules.iter().zip(&self.outcomes) {
            if let (None, Some(Deferred { next_ms, .. })) = (&rule.alerting, &outcome.deferred) {
                let first_ms = waiting.entry(&*rule.name).or_insert(*next_ms);
                *first_ms = (*first_ms).min(*next_ms);
            }
        }
        waiting
    }
}

#[derive(Clone)]
pub(super) struct Deferred {
    /// The first time that it has missed.
    pub next_ms: i64,
    /// `None` if it waits for its senders.
    pub failure: Option<Failure>,
}

#[derive(Clone)]
pub(super) struct Failure {
    pub why: String,
    /// How an alerting rule reads what is left meanwhile.
    pub patience: Patience,
}
