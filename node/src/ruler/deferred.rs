//! A rule that cannot read its data, while the tenant's recent data is readable, is deferred:
//! mostly it needs the bucket. Its group goes on without it, and retries it in the background. A
//! recording rule then makes up for the times that it missed.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use rules::Sample;
use tokio::time::{Instant, sleep};

use super::Ruler;
use super::board::{Evaluated, has_series};
use super::results::Results;
use super::schedule::Patience;
use super::source::{BATCH_RULES_MAX, Obstacle, TenantSource};
use crate::config::millis;

/// Pause before a rule is tried once more and then deferred.
const SECOND_TRY_AFTER: Duration = Duration::from_secs(1);
/// Pause between two failed retries in the background.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// A bucket that takes longer to fail is not read for the alerts of a deferred rule.
const QUICK_FAILURE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Deferred {
    /// The first time that it has missed.
    next_ms: i64,
    why: String,
    /// How an alerting rule reads what is left meanwhile.
    patience: Patience,
}

impl Deferred {
    fn new(next_ms: i64, why: String, failed_after: Duration) -> Deferred {
        let is_quick = failed_after <= QUICK_FAILURE;
        let patience = if is_quick { Patience::Partial } else { Patience::WithoutBucket };
        Deferred { next_ms, why, patience }
    }
}

/// What a recording rule must wait for, or it would record from outdated results.
fn deferred_input(group: &Evaluated, at: usize) -> Option<&Deferred> {
    group.definition.group.rules[at].alerting.is_none().then(|| outdated_input(group, at))?
}

/// Of the earlier rules whose results a rule reads, the one that is furthest behind.
fn outdated_input(group: &Evaluated, at: usize) -> Option<&Deferred> {
    let rules = &group.definition.group.rules;
    let inputs = rules[..at].iter().zip(&group.outcomes).filter_map(|(input, outcome)| {
        let deferred = outcome.deferred.as_ref()?;
        (input.alerting.is_none() && rules[at].may_read_results_of(input, &group.definition.group))
            .then_some(deferred)
    });
    inputs.min_by_key(|deferred| deferred.next_ms)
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
        let has_deferred = group.has_deferred();
        if has_deferred && let Some(input) = deferred_input(group, at) {
            let deferred = Deferred { next_ms: time_ms, ..input.clone() };
            group.outcomes[at].deferred.get_or_insert(deferred);
        }
        let mut is_last_try = has_deferred;
        while group.outcomes[at].deferred.is_none() {
            let began = Instant::now();
            let before = group.outcomes[at].state.clone();
            let asked = self.ask_from(group, at, time_ms, has_deferred).await;
            let outdated = has_deferred.then(|| outdated_input(group, at)).flatten();
            let warning = outdated.map(|it| format!("a rule that it reads is behind: {}", it.why));
            let outcome = &mut group.outcomes[at];
            let samples = self.evaluate_rule(outcome, at, time_ms).await;
            outcome.error = outcome.error.take().or(warning);
            *outcome.took.get_or_insert_default() += asked;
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
        Ok(self.evaluate_deferred(group, at, time_ms).await)
    }

    /// Runs the queries of the rules from `at` on that have the same time limit.
    async fn ask_from(
        &self,
        group: &Evaluated,
        at: usize,
        time_ms: i64,
        has_deferred: bool,
    ) -> Duration {
        let definition = self.definition;
        let is_hurried = has_deferred || definition.is_hurried(at);
        let alike = (at..group.outcomes.len()).take(BATCH_RULES_MAX).take_while(|at| {
            group.outcomes[*at].deferred.is_none()
                && (!has_deferred || deferred_input(group, *at).is_none())
                && is_hurried == (has_deferred || definition.is_hurried(*at))
        });
        let rules = &definition.group.rules[at..at + alike.count()];
        self.ask_ahead(rules, time_ms - definition.group.query_offset_ms, is_hurried).await
    }

    /// After `--rules.alert-wait`, alerts go on with the data that is left.
    pub(super) async fn evaluate_deferred(
        &self,
        group: &mut Evaluated,
        at: usize,
        time_ms: i64,
    ) -> Vec<Sample> {
        let outcome = &mut group.outcomes[at];
        let Some(Deferred { next_ms, why, patience }) = outcome.deferred.clone() else {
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

/// The background work on the deferred rules of a group.
#[derive(Default)]
pub(super) struct Retries<'r> {
    running: Option<BoxFuture<'r, Evaluated>>,
    ended: Option<Evaluated>,
}

impl<'r> Retries<'r> {
    /// Does the work, and returns when a round has ended.
    pub(super) async fn round(&mut self) {
        let Some(running) = &mut self.running else { return pending().await };
        self.ended = Some(running.await);
        self.running = None;
    }

    pub(super) async fn keep_going<T>(&mut self) -> T {
        loop {
            self.round().await;
        }
    }

    /// Gives the group the rules that have caught up, and starts a round for the others. Call it
    /// between two evaluations.
    pub(super) fn follow(&mut self, ruler: &'r Ruler, group: &mut Evaluated) {
        let retried = self.ended.take().into_iter().flat_map(|ended| ended.outcomes);
        let rules = group.outcomes.iter_mut().zip(&group.definition.group.rules);
        for ((outcome, rule), retried) in rules.zip(retried) {
            // A rule that was deferred after the round began has no news.
            let Some(deferred) = retried.deferred.filter(|_| outcome.deferred.is_some()) else {
                continue;
            };
            if rule.alerting.is_none() {
                outcome.state = retried.state;
            }
            outcome.deferred = (Some(deferred.next_ms) <= group.time_ms).then_some(deferred);
        }
        if self.running.is_none() && group.has_deferred() {
            self.running = Some(retry(ruler, group.clone()).boxed());
        }
    }
}

async fn retry(ruler: &Ruler, mut group: Evaluated) -> Evaluated {
    let mut has_failed = false;
    for at in 0..group.outcomes.len() {
        let Some(mut deferred) = group.outcomes[at].deferred.take() else { continue };
        let began = Instant::now();
        if let Err(Obstacle(why)) = catch_up(ruler, &mut group, at, &mut deferred.next_ms).await {
            deferred = Deferred::new(deferred.next_ms, why, began.elapsed());
            has_failed = true;
        }
        group.outcomes[at].deferred = Some(deferred);
    }
    if has_failed {
        sleep(RETRY_EVERY).await;
    }
    group
}

/// Moves `next_ms` beyond the last time that the group and the rule's inputs have finished.
async fn catch_up(
    ruler: &Ruler,
    group: &mut Evaluated,
    at: usize,
    next_ms: &mut i64,
) -> Result<(), Obstacle> {
    let definition = group.definition.clone();
    let timing = ruler.timing(&definition);
    let last_ms = group.time_ms.unwrap_or(i64::MIN);
    let source = TenantSource::new(ruler, &definition, Patience::Usual).in_background();
    if definition.group.rules[at].alerting.is_some() {
        // The group itself keeps the alerts: this only finds out whether the data is back.
        source.evaluate_rule(&mut group.outcomes[at], at, last_ms).await;
        return source.take_obstacle().map(|()| *next_ms = i64::MAX);
    }
    let last_ms = deferred_input(group, at)
        .map_or(last_ms, |input| last_ms.min(input.next_ms - timing.interval_ms));
    let began = Instant::now();
    let mut has_failed = false;
    loop {
        let now_ms = ruler.now_ms().ok_or_else(Obstacle::no_lease)?;
        *next_ms = timing.time_after(*next_ms - 1).max(timing.oldest_ms(now_ms));
        if timing.is_urgent && began.elapsed() > ruler.config.backlog_wait {
            *next_ms = last_ms.max(*next_ms);
        }
        if *next_ms > last_ms {
            return Ok(());
        }
        let mut outcomes = group.outcomes.clone();
        let mut results =
            Results::new(ruler, &definition, *next_ms - definition.group.query_offset_ms);
        results.add(at, source.evaluate_rule(&mut outcomes[at], at, *next_ms).await);
        if let Err(obstacle) = source.take_obstacle() {
            if !timing.is_urgent || *next_ms == last_ms {
                return Err(obstacle);
            }
            // If the newest time can be evaluated, alerts must not wait for an old one. The data
            // may just have come back, so it gets one more try.
            source.evaluate_rule(&mut outcomes[at], at, last_ms).await;
            source.take_obstacle()?;
            if std::mem::replace(&mut has_failed, true) {
                *next_ms = last_ms;
            }
            continue;
        }
        results.flush(|labels| has_series(&outcomes, labels)).await?;
        group.outcomes = outcomes;
        *next_ms += timing.interval_ms;
    }
}
