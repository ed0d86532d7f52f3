//! A rule is deferred if all its inputs are silent, or if it cannot read its data while the
//! tenant's recent data is readable: mostly it needs the bucket. Its group goes on without it, and
//! retries it in the background. A recording rule then makes up for the times that it missed.

use std::sync::Arc;
use std::time::Duration;

use rules::Sample;
use tokio::time::{Instant, sleep};

pub(super) use self::retries::Retries;
use super::outcome::Evaluated;
use super::outcome::{Deferred, Failure};
use super::schedule::Patience;
use super::source::{BATCH_RULES_MAX, Obstacle, TenantSource};
use config::millis;

mod retries;

/// Pause before a rule is tried once more and then deferred.
const SECOND_TRY_AFTER: Duration = Duration::from_secs(1);
/// A bucket that takes longer to fail is not read for the alerts of a deferred rule.
const QUICK_FAILURE: Duration = Duration::from_secs(1);

impl Deferred {
    fn new(next_ms: i64, why: String, failed_after: Duration) -> Deferred {
        let is_quick = failed_after <= QUICK_FAILURE;
        let patience = if is_quick { Patience::Partial } else { Patience::WithoutBucket };
        Deferred { next_ms, failure: Some(Failure { why, patience }) }
    }

    pub(super) fn for_senders(next_ms: i64) -> Deferred {
        Deferred { next_ms, failure: None }
    }
}

/// A deferred rule that has yet to record what this one reads at `time_ms`, and its position.
fn outdated_input(group: &Evaluated, at: usize, time_ms: i64) -> Option<(usize, &Deferred)> {
    let definition = &group.definition;
    let rules = &definition.group.rules;
    group.outcomes.iter().enumerate().find_map(|(input, outcome)| {
        let deferred = outcome.deferred.as_ref()?;
        let is_outdated = (deferred.next_ms, input) < (time_ms, at)
            && (deferred.failure.is_some() || !definition.is_punctual(at))
            && rules[input].alerting.is_none()
            && rules[at].may_read_results_of(&rules[input], &definition.group);
        is_outdated.then_some((input, deferred))
    })
}

/// Defers a recording rule that would record from outdated results. Returns whether it did.
fn defer_with_input(group: &mut Evaluated, at: usize, time_ms: i64) -> bool {
    let is_recording = group.definition.group.rules[at].alerting.is_none();
    let Some((input, deferred)) = outdated_input(group, at, time_ms).filter(|_| is_recording)
    else {
        return false;
    };
    let deferred = Deferred { next_ms: time_ms, ..deferred.clone() };
    let wait = group.outcomes[input].wait.clone();
    group.outcomes[at].deferred = Some(deferred);
    group.outcomes[at].wait.follow(&wait);
    true
}

impl TenantSource<'_> {
    /// Evaluates a rule, and returns the samples to write.
    ///
    /// # Errors
    /// No rule of the tenant can be evaluated now.
    pub(super) async fn evaluate_or_defer(
        &self,
        group: &mut Evaluated,
        at: usize,
        time_ms: i64,
    ) -> Result<Vec<Sample>, Obstacle> {
        if group.outcomes[at].deferred.is_none() {
            defer_with_input(group, at, time_ms);
        }
        let mut is_last_try = group.has_unreadable();
        while group.outcomes[at].deferred.is_none() {
            let began = Instant::now();
            let before = group.outcomes[at].state.clone();
            let asked = self.ask_from(group, at, time_ms).await;
            let outdated =
                outdated_input(group, at, time_ms).and_then(|(_, it)| it.failure.as_ref());
            let warning = outdated.map(|it| format!("a rule that it reads is behind: {}", it.why));
            let outcome = &mut group.outcomes[at];
            let samples = self.evaluate_rule(outcome, at, time_ms).await;
            outcome.error = outcome.error.take().or(warning);
            *outcome.took.get_or_insert_default() += asked;
            if self.take_silence() {
                outcome.deferred = Some(Deferred::for_senders(time_ms));
                break;
            }
            let Err(Obstacle(why)) = self.take_obstacle() else { return Ok(samples) };
            outcome.state = before;
            let took = began.elapsed();
            self.check_recent_data().await?;
            if is_last_try || took > self.ruler.config.alert_wait {
                outcome.deferred = Some(Deferred::new(time_ms, why, took));
            } else {
                // A node may have failed just then.
                sleep(SECOND_TRY_AFTER).await;
                is_last_try = true;
            }
        }
        self.note_waiting(group, at);
        Ok(self.evaluate_deferred(group, at, time_ms).await)
    }

    /// If a rule waits for its senders, its series count as late for the rules that go on.
    pub(super) fn note_waiting(&self, group: &Evaluated, at: usize) {
        if group.outcomes[at].deferred.as_ref().is_some_and(|it| it.failure.is_none()) {
            Arc::make_mut(&mut *self.current.lock()).remove(&self.definition.group.rules[at].name);
        }
    }

    /// Runs the queries of the rules from `at` on that have the same time limit.
    async fn ask_from(&self, group: &Evaluated, at: usize, time_ms: i64) -> Duration {
        let definition = self.definition;
        let has_deferred = group.has_deferred();
        let has_unreadable = group.has_unreadable();
        let is_hurried = has_unreadable || definition.is_hurried(at);
        let alike = (at + 1..group.outcomes.len()).take(BATCH_RULES_MAX).take_while(|at| {
            group.outcomes[*at].deferred.is_none()
                && (!has_deferred || outdated_input(group, *at, time_ms).is_none())
                && is_hurried == (has_unreadable || definition.is_hurried(*at))
        });
        let rules = &definition.group.rules[at..=at + alike.count()];
        let data_ms = time_ms - definition.group.query_offset_ms;
        self.ask_ahead(rules, &group.outcomes[at..], data_ms, is_hurried).await
    }

    /// After `--rules.alert-wait`, alerts go on with the data that is left.
    pub(super) async fn evaluate_deferred(
        &self,
        group: &mut Evaluated,
        at: usize,
        time_ms: i64,
    ) -> Vec<Sample> {
        let outcome = &mut group.outcomes[at];
        let Some(Deferred { next_ms, failure: Some(Failure { why, patience }) }) =
            outcome.deferred.clone()
        else {
            outcome.error = None;
            return Vec::new();
        };
        let mut samples = Vec::new();
        if self.definition.group.rules[at].alerting.is_some()
            && time_ms - next_ms >= millis(self.ruler.config.alert_wait)
        {
            let source = TenantSource::new(self.ruler, self.definition, patience);
            samples = source.evaluate_rule(outcome, at, time_ms).await;
        }
        outcome.error = Some(format!("it waits for its data, and the other rules go on: {why}"));
        samples
    }
}
