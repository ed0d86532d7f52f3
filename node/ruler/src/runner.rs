//! Evaluates one group: it carries out the steps of its [`Schedule`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use journal::planted;
use proto::{Labels, STALE_NAN_BITS};
use rules::{Group, Rule, RuleState};
use tokio::sync::watch;
use tokio::time::sleep;

use super::Ruler;
use super::deferred::Retries;
use super::definition::{Definition, Named};
use super::endings::Ending;
use super::handed_over::HandedOver;
use super::outcome::{Evaluated, has_series};
use super::results::Results;
use super::schedule::{Due, Patience, Schedule, Step};
use super::source::{Met, Obstacle, TenantSource};
use super::waits::Senders;

/// After an outage of this length, firing alerts would expire in Alertmanager while their group
/// catches up. After a longer one they have expired already.
const KEPT_ALIVE_MS: Range<i64> = 40_000..180_000;
/// A sender counts as late from this delay on. The stale markers of a removed target come sooner.
const SENDER_LATE_MS: i64 = 90_000;

/// The newest definition of a group; `None` once it is removed.
pub(super) type Orders = watch::Receiver<Option<Arc<Definition>>>;

pub(super) struct Runner<'r> {
    pub ruler: &'r Ruler,
    /// The state after the last finished time.
    pub finished: Evaluated,
    schedule: Schedule,
    /// The rules that were deferred at that time.
    pub waiting: BTreeSet<String>,
    /// The rules that the group has lost since then.
    dropped: Vec<Dropped>,
    /// Alerts that went on in memory while the group was blocked.
    provisional: Option<Evaluated>,
}

/// A rule of an earlier definition.
struct Dropped {
    group: Arc<Group>,
    at: usize,
    state: RuleState,
}

impl Dropped {
    fn rule(&self) -> &Rule {
        &self.group.rules[self.at]
    }

    fn series(&self) -> impl Iterator<Item = Labels> {
        self.state.series().iter().cloned()
    }

    fn has_moved(&self, from: &Definition) -> bool {
        let mut rules = from.siblings.iter().flat_map(|group| &group.rules);
        rules.any(|rule| rule.identity() == self.rule().identity())
    }
}

impl<'r> Runner<'r> {
    /// Runs until the group is removed.
    pub(super) async fn run(ruler: &'r Ruler, mut orders: Orders) {
        let Some(definition) = orders.borrow_and_update().clone() else { return };
        let mut removal = orders.clone();
        let mut retries = Retries::default();
        let mut runner = Runner {
            ruler,
            schedule: Schedule::new(ruler.timing(&definition), ruler.now_ms().unwrap_or(0)),
            finished: Evaluated::new(definition),
            waiting: BTreeSet::new(),
            dropped: Vec::new(),
            provisional: None,
        };
        loop {
            // A step may wait for long, and its tenant be deleted meanwhile.
            let pause = tokio::select! {
                biased;
                _ = removal.wait_for(Option::is_none) => None,
                pause = runner.step() => Some(pause),
                never = retries.keep_going() => never,
            };
            let Some(pause) = pause else {
                drop(retries);
                return runner.end().await;
            };
            retries.follow(ruler, &mut runner.finished);
            tokio::select! {
                biased;
                _ = orders.changed() => {
                    let ordered = orders.borrow_and_update().clone();
                    ordered.into_iter().for_each(|definition| runner.redefine(definition));
                    retries = Retries::default();
                }
                () = sleep(pause) => {}
                () = retries.round() => retries.follow(ruler, &mut runner.finished),
            }
        }
    }

    /// Does what is due, and returns how long to pause.
    async fn step(&mut self) -> Duration {
        let stepped = self.try_step().await;
        let obstacle = stepped.as_ref().err().map(|Obstacle(why)| why.clone());
        let key = &self.finished.definition.key;
        if let Some(why) = &obstacle
            && self.ruler.metrics.take_log_turn("rule obstacle")
        {
            tracing::warn!(group = %Named(key), why, "a rule group waits");
        }
        self.ruler.board.change(key, |entry| {
            entry.obstacle = obstacle;
            entry.next_ms = self.schedule.next_ms().unwrap_or(entry.next_ms);
        });
        let pause_ms = match stepped {
            Ok(pause_ms) => pause_ms,
            Err(_) => {
                let retry = self.schedule.blocked(self.ruler.now_ms());
                if let Some(time_ms) = retry.alert_ms {
                    self.alert_from_memory(time_ms).await;
                }
                retry.pause_ms
            }
        };
        Duration::from_millis(pause_ms.unsigned_abs())
    }

    async fn try_step(&mut self) -> Result<i64, Obstacle> {
        let now_ms = self.ruler.now_ms().ok_or_else(Obstacle::no_lease)?;
        match self.schedule.step(now_ms) {
            Step::TakeOver => {
                let finished_ms = self.take_over(now_ms).await?;
                self.schedule.finished(finished_ms);
                self.ruler.board.report(&self.finished);
                let missed_ms = now_ms - finished_ms - self.finished.definition.interval_ms;
                if KEPT_ALIVE_MS.contains(&missed_ms) {
                    self.ruler.board.show(&self.finished);
                }
            }
            Step::Skip(count) => {
                let tenant = &self.finished.definition.tenant;
                self.ruler.metrics.count_evaluations(tenant, "skipped", count);
            }
            Step::Evaluate(due) => {
                self.evaluate(due).await?;
                self.schedule.finished(due.time_ms);
                self.provisional.take_if(|provisional| provisional.time_ms <= Some(due.time_ms));
            }
            Step::Sleep { length_ms, has_caught_up } => {
                if has_caught_up {
                    self.ruler.board.show(&self.finished);
                }
                return Ok(length_ms);
            }
        }
        Ok(0)
    }

    /// After an obstacle nothing has changed here.
    async fn evaluate(&mut self, due: Due) -> Result<(), Obstacle> {
        let Due { time_ms, patience, is_current } = due;
        let ruler = self.ruler;
        let definition = self.finished.definition.clone();
        let source = TenantSource::new(ruler, &definition, patience);
        let moved_ms = self.finished.outcomes.iter().map(|outcome| outcome.wait.moved_ms).max();
        source.met.lock().wait.moved_ms = moved_ms.unwrap_or(0);
        let data_ms = time_ms - definition.group.query_offset_ms;
        let mut results = Results::new(ruler, &definition, data_ms);
        if planted!("finished-before-ack") {
            results.finish(time_ms, 0.0).await?;
        }
        let removed = self.dropped.iter().filter(|dropped| !dropped.has_moved(&definition));
        results.end(removed.flat_map(Dropped::series));
        let mut next = self.finished.clone();
        (0..next.outcomes.len()).for_each(|at| source.note_waiting(&next, at));
        for (at, rule) in definition.group.rules.iter().enumerate() {
            if results.prepare_for(rule, |labels| has_series(&next.outcomes[..at], labels)).await? {
                source.forget_ahead();
            }
            results.add(at, source.evaluate_or_defer(&mut next, at, time_ms).await?);
        }
        let Met { late, waited_ms, waited, partial, missed, incomplete, delay_ms, .. } =
            std::mem::take(&mut *source.met.lock());
        let delay_ms = match next.outcomes.iter().map(|outcome| outcome.wait.senders).max() {
            Some(Senders::Silent(since_ms)) => delay_ms.max(data_ms - since_ms),
            Some(Senders::Sending | Senders::Unknown) | None => delay_ms,
        };
        let late_ms = Some(delay_ms).filter(|delay_ms| *delay_ms >= SENDER_LATE_MS);
        // Only a backlog shows that recorded results were incomplete, and raises their lag.
        let only_alerts = definition.group.rules.iter().all(|rule| rule.alerting.is_some());
        let lag_ms = late_ms.filter(|_| only_alerts).unwrap_or(i64::from(partial > 0));
        next.time_ms = Some(time_ms);
        next.late = late;
        if is_current {
            ruler.board.show(&next);
        }
        let waiting = next.waiting();
        for rule in self.waiting.iter().map(String::as_str).chain(waiting.keys().copied()) {
            results.add_waiting(rule, waiting.get(rule).map(|next_ms| time_ms - next_ms));
        }
        results.flush(|labels| has_series(&next.outcomes, labels)).await?;
        results.mark_incomplete(missed, &incomplete).await?;
        results.finish(time_ms, lag_ms as f64 / 1000.0).await?;
        self.waiting = waiting.into_keys().map(str::to_owned).collect();
        for (at, why) in std::mem::take(&mut results.errors) {
            next.outcomes[at].error = Some(why);
        }
        if is_current && next.outcomes.iter().any(|outcome| outcome.error.is_some()) {
            ruler.board.show(&next);
        }
        self.schedule.adapt_delay(waited_ms.map(|until_ms| until_ms - time_ms));
        ruler.metrics.rule_wait_seconds.observe(waited.as_secs_f64());
        self.count(&next, late_ms);
        self.finished = next;
        self.dropped.retain(|dropped| dropped.has_moved(&definition));
        self.end_dropped(time_ms);
        Ok(())
    }

    fn count(&self, evaluated: &Evaluated, late_ms: Option<i64>) {
        let Definition { key, tenant, group, .. } = &*evaluated.definition;
        let metrics = &self.ruler.metrics;
        let mut outcomes = group.rules.iter().zip(&evaluated.outcomes);
        for (rule, outcome) in outcomes.clone().filter(|(_, outcome)| outcome.error.is_none()) {
            metrics.count_template_failures(tenant, outcome.state.template_failures().count);
            if let Some(error) = outcome.template_error(rule)
                && metrics.take_log_turn("failed template")
            {
                tracing::warn!(group = %Named(key), rule = rule.name, error, "a template has failed");
            }
        }
        let failed =
            outcomes.find_map(|(rule, outcome)| Some((&rule.name, outcome.error.as_ref()?)));
        if let Some((rule, error)) = failed.filter(|_| metrics.take_log_turn("failed rule")) {
            tracing::warn!(group = %Named(key), rule, error, "a rule has failed");
        }
        if let Some(late_ms) = late_ms.filter(|_| metrics.take_log_turn("late sender")) {
            let labels = evaluated.late.as_ref().and_then(|it| Labels::from_pairs(&it.labels).ok());
            let series = labels.map(|labels| labels.to_string());
            tracing::warn!(group = %Named(key), series, late_ms, "a rule group lacks data");
        }
        let result = match (failed, late_ms) {
            (Some(_), _) => "failed",
            (None, Some(_)) => "late",
            (None, None) => "ok",
        };
        metrics.count_evaluations(tenant, result, 1);
    }

    /// Lets the alerts go on with the data that is left, while nothing can be recorded.
    async fn alert_from_memory(&mut self, time_ms: i64) {
        let definition = self.finished.definition.clone();
        let mut next = self.provisional.clone().unwrap_or_else(|| self.finished.clone());
        if !definition.group.has_alerts() || next.time_ms >= Some(time_ms) {
            return;
        }
        if next.time_ms.is_none() {
            Box::pin(self.restore_readable(&mut next, time_ms)).await;
        }
        let source = TenantSource::new(self.ruler, &definition, Patience::Partial);
        for (at, rule) in definition.group.rules.iter().enumerate() {
            if next.outcomes[at].deferred.is_some() {
                source.evaluate_deferred(&mut next, at, time_ms).await;
            } else if rule.alerting.is_some() {
                source.evaluate_rule(&mut next.outcomes[at], at, time_ms).await;
            }
        }
        next.time_ms = Some(time_ms);
        self.ruler.board.show(&next);
        self.provisional = Some(next);
    }

    /// A rule that stays keeps its state.
    fn redefine(&mut self, definition: Arc<Definition>) {
        self.schedule.retime(self.ruler.timing(&definition), self.ruler.now_ms());
        self.dropped.extend(carry_over(&mut self.finished, &definition));
        if let Some(provisional) = &mut self.provisional {
            carry_over(provisional, &definition);
        }
        self.ruler.board.change(&definition.key, |entry| {
            for state in entry.reported.iter_mut().chain([&mut entry.shown]) {
                carry_over(Arc::make_mut(state), &definition);
            }
        });
    }

    /// The series of the dropped rules end at this time, unless another group continues them.
    fn end_dropped(&mut self, time_ms: i64) {
        let dropped = std::mem::take(&mut self.dropped);
        if !dropped.is_empty() {
            self.ruler.board.endings.lock().push(Ending {
                definition: self.finished.definition.clone(),
                names: dropped.iter().map(|dropped| dropped.rule().name.clone()).collect(),
                series: dropped.iter().flat_map(Dropped::series).collect(),
                time_ms,
                changed_ms: time_ms,
            });
        }
    }

    /// Ends the series of a removed group.
    async fn end(mut self) {
        let Some((now_ms, last_ms)) = self.ruler.now_ms().zip(self.finished.time_ms) else {
            return;
        };
        let time_ms = now_ms.max(last_ms + 1);
        let definition = self.finished.definition.clone();
        self.dropped.extend(self.finished.outcomes.drain(..).enumerate().map(|(at, outcome)| {
            Dropped { group: definition.group.clone(), at, state: outcome.state }
        }));
        self.end_dropped(time_ms);
        let results = Results::new(self.ruler, &definition, time_ms);
        if let Err(Obstacle(why)) = results.finish(time_ms, f64::from_bits(STALE_NAN_BITS)).await {
            let key = &definition.key;
            tracing::warn!(group = %Named(key), why, "the series of a removed group end only with the lookback");
        }
    }
}

impl Drop for Runner<'_> {
    /// The group may move to another node just after a change, or just before one.
    fn drop(&mut self) {
        let Some(last_ms) = self.finished.time_ms else { return };
        let definition = self.finished.definition.clone();
        let next_ms = last_ms + definition.interval_ms;
        self.end_dropped(next_ms);
        let key = definition.key.clone();
        let group =
            HandedOver::new(definition, std::mem::take(&mut self.finished.outcomes), next_ms);
        self.ruler.board.handed_over.lock().insert(key, group);
    }
}

/// Gives a state another definition. Returns the rules that the new one lacks.
fn carry_over(evaluated: &mut Evaluated, definition: &Arc<Definition>) -> Vec<Dropped> {
    let before = std::mem::replace(&mut evaluated.definition, definition.clone());
    let mut known: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
    for (at, outcome) in evaluated.outcomes.drain(..).enumerate() {
        known.entry(before.group.rules[at].identity()).or_default().push_back((at, outcome));
    }
    for rule in &definition.group.rules {
        let same = known.get_mut(&rule.identity()).and_then(VecDeque::pop_front);
        evaluated.outcomes.push(same.map(|(_, outcome)| outcome).unwrap_or_default());
    }
    let dropped = known.into_values().flatten();
    dropped.map(|(at, of)| Dropped { group: before.group.clone(), at, state: of.state }).collect()
}
