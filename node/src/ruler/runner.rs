//! Evaluates one group at each of its times, in order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use journal::planted;
use proto::{Labels, STALE_NAN_BITS};
use rules::Environment;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Ruler;
use super::board::{Evaluated, Outcome};
use super::definition::Definition;
use super::results::Results;
use super::source::{Met, Obstacle, Patience, TenantSource};
use crate::config::millis;

/// Shortest and longest pause after an obstacle, milliseconds.
const RETRY_MS: (i64, i64) = (1_000, 5_000);
/// Longest sleep, since cluster time may jump; milliseconds.
const SLEEP_MS_MAX: i64 = 10_000;
/// A time that is so close to `--receive.accept-age` is left out, milliseconds.
const AGE_MARGIN_MS: i64 = 60_000;

/// The newest definition of a group; `None` once it is removed.
pub(super) type Orders = watch::Receiver<Option<Arc<Definition>>>;

pub(super) struct Runner<'r> {
    pub ruler: &'r Ruler,
    /// The state after the last finished time.
    pub finished: Evaluated,
    /// The next time; `None` until the takeover.
    next_ms: Option<i64>,
    /// Series of rules that the group has lost.
    dropped: Vec<Labels>,
    /// How long after its time the data of the last evaluation was there, milliseconds.
    delay_ms: i64,
    /// When a takeover or an obstacle ended, until the group has caught up.
    recovering_ms: Option<i64>,
    /// Since when obstacles keep it from going on.
    blocked_ms: Option<i64>,
    /// Alerts that went on in memory meanwhile.
    provisional: Option<Evaluated>,
}

impl<'r> Runner<'r> {
    /// Runs until the group is removed.
    pub(super) async fn run(ruler: &'r Ruler, mut orders: Orders) {
        let Some(definition) = orders.borrow_and_update().clone() else { return };
        let mut removal = orders.clone();
        let mut runner = Runner {
            ruler,
            finished: Evaluated::new(definition),
            next_ms: None,
            dropped: Vec::new(),
            delay_ms: 0,
            recovering_ms: ruler.now_ms(),
            blocked_ms: None,
            provisional: None,
        };
        loop {
            // A step may wait for long, and its tenant be deleted meanwhile.
            let pause = tokio::select! {
                biased;
                _ = removal.wait_for(Option::is_none) => None,
                pause = runner.step() => Some(pause),
            };
            let Some(pause) = pause else { return runner.end().await };
            tokio::select! {
                biased;
                _ = orders.changed() => {
                    let ordered = orders.borrow_and_update().clone();
                    ordered.into_iter().for_each(|definition| runner.redefine(definition));
                }
                () = sleep(pause) => {}
            }
        }
    }

    /// Does what is due, and returns how long to pause.
    async fn step(&mut self) -> Duration {
        let stepped = self.try_step().await;
        let obstacle = stepped.as_ref().err().map(|Obstacle(why)| why.clone());
        let key = &self.finished.definition.key;
        if let Some(why) =
            obstacle.as_ref().filter(|_| self.ruler.metrics.is_log_due("rule obstacle"))
        {
            tracing::warn!(?key, why, "a rule group waits");
        }
        self.ruler.board.change(key, |entry| {
            entry.obstacle = obstacle;
            entry.next_ms = self.next_ms.unwrap_or(entry.next_ms);
        });
        if let Ok(pause_ms) = stepped {
            self.blocked_ms = None;
            return Duration::from_millis(pause_ms.clamp(0, SLEEP_MS_MAX).unsigned_abs());
        }
        let mut blocked_for_ms = 0;
        if let Some(now_ms) = self.ruler.now_ms() {
            self.recovering_ms = Some(now_ms);
            blocked_for_ms = now_ms - *self.blocked_ms.get_or_insert(now_ms);
            if blocked_for_ms >= millis(self.ruler.config.alert_wait) {
                self.alert_from_memory(now_ms).await;
            }
        }
        Duration::from_millis((blocked_for_ms / 8).clamp(RETRY_MS.0, RETRY_MS.1).unsigned_abs())
    }

    async fn try_step(&mut self) -> Result<i64, Obstacle> {
        let now_ms = self.ruler.now_ms().ok_or_else(Obstacle::no_lease)?;
        let Some(next_ms) = self.next_ms else {
            self.next_ms = Some(self.take_over(now_ms).await?);
            return Ok(0);
        };
        if now_ms < next_ms + self.delay_ms {
            // Only the newest state is sent, so that nobody is paged for the past.
            if self.recovering_ms.take().is_some() {
                self.ruler.board.show(&self.finished);
            }
            return Ok(next_ms + self.delay_ms - now_ms);
        }
        let time_ms = self.skip(next_ms, now_ms);
        self.next_ms = Some(time_ms);
        self.evaluate(time_ms, now_ms).await?;
        self.next_ms = Some(self.finished.definition.time_after(time_ms));
        self.provisional.take_if(|provisional| provisional.time_ms <= Some(time_ms));
        Ok(0)
    }

    /// The next time that is worth an evaluation.
    fn skip(&mut self, next_ms: i64, now_ms: i64) -> i64 {
        let definition = &self.finished.definition;
        let age_ms = self.ruler.accept_age_ms;
        let oldest_ms = now_ms.saturating_sub(age_ms - AGE_MARGIN_MS.min(age_ms / 2));
        let newest_ms = definition.time_until(now_ms);
        let mut time_ms = next_ms.max(definition.time_after(oldest_ms.max(0)).min(newest_ms));
        let late_ms = now_ms - self.recovering_ms.unwrap_or(next_ms);
        let patience_ms =
            millis(self.ruler.config.backlog_wait).max(self.ruler.wait_ms(definition));
        if definition.is_urgent && late_ms > patience_ms {
            time_ms = time_ms.max(newest_ms);
            self.recovering_ms = None;
        }
        if planted!("skip-missed-times") {
            time_ms = time_ms.max(newest_ms);
        }
        let skipped = (time_ms - next_ms) / definition.interval_ms;
        self.ruler.metrics.count_evaluations(&definition.tenant, "skipped", skipped.unsigned_abs());
        time_ms
    }

    fn patience(&self) -> Patience {
        let backlog_ms = millis(self.ruler.config.backlog_wait);
        match (self.recovering_ms, self.finished.definition.is_urgent) {
            (None, true) => Patience::Usual,
            (Some(since_ms), true) => {
                Patience::Backlog { since_ms, until_ms: since_ms.saturating_add(backlog_ms) }
            }
            (since_ms, false) => {
                Patience::Backlog { since_ms: since_ms.unwrap_or(0), until_ms: i64::MAX }
            }
        }
    }

    /// After an obstacle nothing has changed here.
    async fn evaluate(&mut self, time_ms: i64, began_ms: i64) -> Result<(), Obstacle> {
        let ruler = self.ruler;
        let definition = self.finished.definition.clone();
        let source = TenantSource::new(ruler, &definition, self.patience());
        let data_ms = time_ms - definition.group.query_offset_ms;
        let mut results = Results::new(ruler, &definition, data_ms);
        if planted!("finished-before-ack") {
            results.finish(time_ms, 0.0).await?;
        }
        results.end(self.dropped.iter().cloned());
        let mut next = self.finished.clone();
        for (at, rule) in definition.group.rules.iter().enumerate() {
            if results.prepare_for(rule, |labels| has(&next.outcomes[..at], labels)).await? {
                source.forget_ahead();
            }
            let asked = source.ask_ahead(&definition.group.rules[at..], data_ms).await;
            let samples = self.evaluate_rule(&mut next, at, time_ms, &source).await;
            *next.outcomes[at].took.get_or_insert_default() += asked;
            source.check()?;
            results.add(at, samples);
        }
        let Met { late, waited_ms, waited, .. } = std::mem::take(&mut *source.met.lock());
        let lag_seconds = late.as_ref().map_or(0.0, |late| late.lag_ms.max(1) as f64 / 1000.0);
        next.time_ms = Some(time_ms);
        next.late = late;
        let is_newest = self.recovering_ms.is_none() || definition.time_after(time_ms) > began_ms;
        if is_newest {
            ruler.board.show(&next);
        }
        results.flush(|labels| has(&next.outcomes, labels)).await?;
        results.finish(time_ms, lag_seconds).await?;
        for (at, why) in std::mem::take(&mut results.errors) {
            next.outcomes[at].error = Some(why);
        }
        if is_newest && next.outcomes.iter().any(|outcome| outcome.error.is_some()) {
            ruler.board.show(&next);
        }
        // The next evaluation begins a little earlier than this one had its data.
        let delay_ms = waited_ms.map_or(self.delay_ms, |until_ms| until_ms - time_ms);
        self.delay_ms = delay_ms.clamp(0, ruler.wait_ms(&definition)) / 10 * 9;
        ruler.metrics.rule_wait_seconds.observe(waited.as_secs_f64());
        self.count(&next);
        self.dropped.clear();
        self.finished = next;
        Ok(())
    }

    /// Returns the samples to write. After an error the alerts keep their state.
    pub(super) async fn evaluate_rule(
        &self,
        evaluated: &mut Evaluated,
        at: usize,
        time_ms: i64,
        source: &TenantSource<'_>,
    ) -> Vec<rules::Sample> {
        let Definition { group, tenant, .. } = &*evaluated.definition;
        let environment = Environment {
            external_url: self.ruler.config.query_url.clone(),
            implied_label: Some((self.ruler.tenant_label().to_owned(), tenant.to_string())),
            results_max: Some(self.ruler.env.limits.of_rules(tenant).results_max),
            ..Environment::default()
        };
        let outcome = &mut evaluated.outcomes[at];
        let began = Instant::now();
        let waited = source.met.lock().waited;
        let samples =
            outcome.state.evaluate(group, &group.rules[at], time_ms, &environment, source).await;
        outcome.took = Some(began.elapsed().saturating_sub(source.met.lock().waited - waited));
        outcome.error = samples.as_ref().err().cloned();
        samples.unwrap_or_default()
    }

    fn count(&self, evaluated: &Evaluated) {
        let Definition { key, tenant, group, .. } = &*evaluated.definition;
        let metrics = &self.ruler.metrics;
        let mut outcomes = group.rules.iter().zip(&evaluated.outcomes);
        let failed =
            outcomes.find_map(|(rule, outcome)| Some((&rule.name, outcome.error.as_ref()?)));
        if let Some((rule, error)) = failed.filter(|_| metrics.is_log_due("failed rule")) {
            tracing::warn!(?key, rule, error, "a rule has failed");
        }
        if let Some(late) = evaluated.late.as_ref().filter(|_| metrics.is_log_due("late sender")) {
            tracing::warn!(?key, labels = ?late.labels, late.lag_ms, "a rule group lacks data");
        }
        let result = match (failed, &evaluated.late) {
            (Some(_), _) => "failed",
            (None, Some(_)) => "late",
            (None, None) => "ok",
        };
        metrics.count_evaluations(tenant, result, 1);
    }

    /// Lets the alerts go on with the data that is left, while nothing can be recorded.
    async fn alert_from_memory(&mut self, now_ms: i64) {
        let definition = self.finished.definition.clone();
        let time_ms = definition.time_until(now_ms - self.ruler.wait_ms(&definition).min(now_ms));
        let mut next = self.provisional.clone().unwrap_or_else(|| self.finished.clone());
        if !definition.group.has_alerts() || next.time_ms >= Some(time_ms) {
            return;
        }
        let source = TenantSource::new(self.ruler, &definition, Patience::Partial);
        for (at, rule) in definition.group.rules.iter().enumerate() {
            if rule.alerting.is_some() {
                self.evaluate_rule(&mut next, at, time_ms, &source).await;
            }
        }
        next.time_ms = Some(time_ms);
        self.ruler.board.show(&next);
        self.provisional = Some(next);
    }

    /// A rule that stays keeps its state.
    fn redefine(&mut self, definition: Arc<Definition>) {
        if definition.interval_ms != self.finished.definition.interval_ms {
            let now_ms = self.ruler.now_ms().unwrap_or(i64::MAX);
            self.next_ms =
                self.next_ms.map(|next_ms| definition.time_after(next_ms.min(now_ms) - 1));
        }
        let dropped = carry_over(&mut self.finished, &definition);
        self.dropped.extend(dropped.iter().flat_map(|outcome| outcome.state.series()).cloned());
        if let Some(provisional) = &mut self.provisional {
            carry_over(provisional, &definition);
        }
        self.ruler.board.change(&definition.key, |entry| {
            drop(carry_over(Arc::make_mut(&mut entry.shown), &definition))
        });
    }

    /// Ends the series of a removed group.
    async fn end(self) {
        let Evaluated { definition, outcomes, time_ms, .. } = &self.finished;
        let Some((now_ms, last_ms)) = self.ruler.now_ms().zip(*time_ms) else { return };
        let time_ms = now_ms.max(last_ms + 1);
        let mut results =
            Results::new(self.ruler, definition, time_ms - definition.group.query_offset_ms);
        results.end(
            outcomes
                .iter()
                .flat_map(|outcome| outcome.state.series())
                .chain(&self.dropped)
                .cloned(),
        );
        let ended = async {
            results.flush(|_| false).await?;
            results.finish(time_ms, f64::from_bits(STALE_NAN_BITS)).await
        };
        if let Err(Obstacle(why)) = ended.await {
            let key = &definition.key;
            tracing::warn!(?key, why, "the series of a removed group end only with the lookback");
        }
    }
}

fn has(outcomes: &[Outcome], labels: &Labels) -> bool {
    outcomes.iter().any(|outcome| outcome.state.series().contains(labels))
}

/// Gives a state another definition. Returns the outcomes of the rules that it lacks.
fn carry_over(evaluated: &mut Evaluated, definition: &Arc<Definition>) -> Vec<Outcome> {
    let before = std::mem::replace(&mut evaluated.definition, definition.clone());
    let mut known: BTreeMap<_, VecDeque<Outcome>> = BTreeMap::new();
    for (rule, outcome) in before.group.rules.iter().zip(evaluated.outcomes.drain(..)) {
        known.entry(rule.identity()).or_default().push_back(outcome);
    }
    for rule in &definition.group.rules {
        evaluated.outcomes.push(
            known.get_mut(&rule.identity()).and_then(VecDeque::pop_front).unwrap_or_default(),
        );
    }
    known.into_values().flatten().collect()
}
