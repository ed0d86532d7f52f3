//! The background work on the deferred rules of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use read::late::AROUND_MS;
use tokio::time::{Instant, sleep};

use super::{Deferred, defer_with_input};
use crate::Ruler;
use crate::definition::Definition;
use crate::outcome::{Evaluated, Outcome, has_series};
use crate::results::Results;
use crate::schedule::Patience;
use crate::source::{Obstacle, TenantSource};

/// Pause after a round that has left a rule behind.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// The newest sent sample that each expression has found in this round.
type Asked = BTreeMap<String, Option<i64>>;

#[derive(Default)]
pub(crate) struct Retries<'r> {
    /// A round, or the pause after one.
    running: Option<BoxFuture<'r, Option<Evaluated>>>,
    ended: Option<Evaluated>,
}

impl<'r> Retries<'r> {
    /// Does the work, and returns when a round or a pause has ended.
    pub(crate) async fn round(&mut self) {
        let Some(running) = &mut self.running else { return pending().await };
        let ended = running.await;
        self.running = None;
        if let Some(group) = ended {
            if !queue_of(&group).is_empty() {
                self.running = Some(sleep(RETRY_EVERY).map(|()| None).boxed());
            }
            self.ended = Some(group);
        }
    }

    pub(crate) async fn keep_going<T>(&mut self) -> T {
        loop {
            self.round().await;
        }
    }

    /// Gives the group the rules that have caught up, and starts a round for the others. Call it
    /// between two evaluations.
    pub(crate) fn follow(&mut self, ruler: &'r Ruler, group: &mut Evaluated) {
        let retried = self.ended.take().into_iter().flat_map(|ended| ended.outcomes);
        let rules = group.outcomes.iter_mut().zip(&group.definition.group.rules);
        for ((outcome, rule), retried) in rules.zip(retried) {
            // A rule that was deferred after the round began has no news.
            let Some(deferred) = retried.deferred.filter(|_| outcome.deferred.is_some()) else {
                continue;
            };
            if rule.alerting.is_none() {
                outcome.state = retried.state;
                outcome.wait = retried.wait;
                outcome.watch = retried.watch;
            }
            outcome.deferred = (Some(deferred.next_ms) <= group.time_ms).then_some(deferred);
        }
        if self.running.is_none() && group.has_deferred() {
            self.running = Some(retry(ruler, group.clone()).map(Some).boxed());
        }
    }
}

/// The next time and the position of each rule that is behind its group.
fn queue_of(group: &Evaluated) -> BTreeSet<(i64, usize)> {
    let each = group.outcomes.iter().enumerate();
    let each = each.filter_map(|(at, outcome)| Some((outcome.deferred.as_ref()?.next_ms, at)));
    each.filter(|(next_ms, _)| Some(*next_ms) <= group.time_ms).collect()
}

/// Evaluates the missed times in the order in which the group would have, so that each rule finds
/// the same results of the others.
async fn retry(ruler: &Ruler, mut group: Evaluated) -> Evaluated {
    let round_began = Instant::now();
    let last_ms = group.time_ms.unwrap_or(i64::MIN);
    let mut asked = Asked::new();
    let mut queue = queue_of(&group);
    while let Some((time_ms, at)) = queue.pop_first().filter(|(time_ms, _)| *time_ms <= last_ms) {
        if defer_with_input(&mut group, at, time_ms) {
            continue;
        }
        let began = Instant::now();
        let is_slow = group.definition.is_urgent && began - round_began > ruler.config.backlog_wait;
        let advanced = match is_slow && time_ms < last_ms {
            true => Ok(Some(last_ms)),
            false => advance(ruler, &mut group, at, time_ms, &mut asked).await,
        };
        let Some(deferred) = &mut group.outcomes[at].deferred else { continue };
        match advanced {
            Ok(Some(next_ms)) => {
                deferred.next_ms = next_ms;
                queue.insert((next_ms, at));
            }
            Ok(None) => *deferred = Deferred::for_senders(time_ms),
            Err(Obstacle(why)) => *deferred = Deferred::new(time_ms, why, began.elapsed()),
        }
    }
    group
}

/// Records one missed time. Returns the next one, or `None` if the rule waits for its senders.
async fn advance(
    ruler: &Ruler,
    group: &mut Evaluated,
    at: usize,
    time_ms: i64,
    asked: &mut Asked,
) -> Result<Option<i64>, Obstacle> {
    let definition = group.definition.clone();
    let timing = ruler.timing(&definition);
    let last_ms = group.time_ms.unwrap_or(time_ms);
    if definition.group.rules[at].alerting.is_some() {
        // The group itself keeps the alerts.
        return try_out(ruler, group, at, last_ms).await.map(|_| Some(i64::MAX));
    }
    let now_ms = ruler.now_ms().ok_or_else(Obstacle::no_lease)?;
    let storable_ms = timing.time_after(time_ms - 1).max(timing.oldest_ms(now_ms));
    if storable_ms > time_ms {
        return Ok(Some(storable_ms));
    }
    let source = TenantSource::new(ruler, &definition, Patience::Usual).in_background();
    let mut outcome = group.outcomes[at].clone();
    let samples = source.evaluate_rule(&mut outcome, at, time_ms).await;
    if source.take_silence() {
        // A sender may have returned without a backlog, beyond the sight of that read.
        if now_ms - time_ms > AROUND_MS {
            let newest_ms = try_out(ruler, group, at, last_ms).await?.wait.newest_ms;
            outcome.wait.newest_ms = outcome.wait.newest_ms.max(newest_ms);
        }
        let newest_ms = newest_of_partners(ruler, &definition, at, asked).await;
        outcome.wait.hear_of(newest_ms, ruler.wait_ms(&definition));
        group.outcomes[at].wait = outcome.wait;
        return Ok(None);
    }
    if let Err(obstacle) = source.take_obstacle() {
        if !timing.is_urgent || time_ms == last_ms {
            return Err(obstacle);
        }
        // If the newest time can be evaluated, alerts must not wait for an old one. The data may
        // just have come back, so it gets one more try.
        try_out(ruler, group, at, last_ms).await?;
        let is_back = try_out(ruler, group, at, time_ms).await.is_ok();
        return Ok(Some(if is_back { time_ms } else { last_ms }));
    }
    let mut results = Results::new(ruler, &definition, time_ms - definition.group.query_offset_ms);
    results.add(at, samples);
    let others = [&group.outcomes[..at], &group.outcomes[at + 1..]];
    results.flush(|labels| others.iter().any(|outcomes| has_series(outcomes, labels))).await?;
    let missed = source.met.lock().missed;
    results.mark_incomplete(missed, &[at]).await?;
    group.outcomes[at] = outcome;
    Ok(Some(time_ms + timing.interval_ms))
}

/// The newest sample of the senders whose alerts a waiting rule holds up.
async fn newest_of_partners(
    ruler: &Ruler,
    definition: &Definition,
    at: usize,
    asked: &mut Asked,
) -> Option<i64> {
    let source = TenantSource::new(ruler, definition, Patience::None).in_background();
    for expr in definition.partners(at) {
        if !asked.contains_key(expr) {
            let found = source.ask(expr, ruler.now_ms()?, source.options()).await;
            let metrics = found.iter().flat_map(|(_, found)| &found.metrics);
            let sent = metrics.filter(|(metric, _)| !definition.recorded.contains(*metric));
            asked.insert(expr.clone(), sent.filter_map(|(_, it)| it.newest_ms).max());
        }
    }
    definition.partners(at).iter().filter_map(|expr| asked[expr]).max()
}

/// Evaluates a rule without waiting or writing.
async fn try_out(
    ruler: &Ruler,
    group: &Evaluated,
    at: usize,
    time_ms: i64,
) -> Result<Outcome, Obstacle> {
    let source = TenantSource::new(ruler, &group.definition, Patience::None).in_background();
    let mut outcome = group.outcomes[at].clone();
    source.evaluate_rule(&mut outcome, at, time_ms).await;
    source.take_obstacle().map(|()| outcome)
}
