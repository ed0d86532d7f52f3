//! Repeats the query of a rule until its samples are there, or its `Wait` gives up on them.

use std::time::Duration;

use config::millis;
use read::late::Punctuality;
use rules::Answer;
use tokio::time::sleep;

use super::{Met, Obstacle, TenantSource, answer_of, only};
use crate::schedule::Patience;
use crate::waits::{Decision, Terms};

/// Least and most time between two looks at late series, milliseconds.
const LOOK_EVERY_MS: (i64, i64) = (500, 10_000);
/// A write stores a new series within this time of its others: it must send the labels first.
const WRITE_TIME: Duration = Duration::from_millis(250);

impl TenantSource<'_> {
    pub(super) async fn wait_for(
        &self,
        expr: &str,
        time_ms: i64,
    ) -> Result<(Answer, Punctuality), String> {
        let terms = self.terms(time_ms);
        let mut waited_ms = 0;
        let mut has_seen_gap = false;
        let mut has_seen_arrival = false;
        // The replies after this one belong to the next rules.
        let mut asked = self.ahead.lock().pop_front();
        loop {
            let reply = match asked.take() {
                Some(reply) => reply,
                None => {
                    let queries = vec![(expr, self.met.lock().watch.series.clone())];
                    only(self.run_batch(queries, time_ms, self.options(), answer_of).await)
                }
            };
            let began = reply.began;
            let mut found = self.open(reply)?;
            // Its own deferred rules catch up only behind the group.
            found.1.metrics.retain(|metric, _| !self.definition.metrics.contains(metric));
            let now_ms = self.ruler.now_ms().ok_or_else(|| self.blocked(Obstacle::no_lease()))?;
            if waited_ms > 0 {
                self.met.lock().waited_ms = Some(now_ms);
            }
            // A second read sees all that was acknowledged before the samples after the gap.
            if found.1.has_gap && !std::mem::replace(&mut has_seen_gap, true) {
                continue;
            }
            let read_ms = now_ms - millis(began.elapsed());
            if found.1.may_be_torn(read_ms, waited_ms)
                && !std::mem::replace(&mut has_seen_arrival, true)
            {
                drop(found);
                sleep(WRITE_TIME.saturating_sub(began.elapsed())).await;
                continue;
            }
            let decision = self.met.lock().wait.decide(&found.1, terms, read_ms..now_ms);
            let left_ms = match decision {
                Decision::Use => {
                    self.note_missed(&found.1, time_ms, read_ms);
                    return Ok(found);
                }
                Decision::Wait(left_ms) if !self.is_background => left_ms,
                Decision::Wait(_) | Decision::Defer => {
                    // Some of the next rules may be deferred with this one.
                    self.ahead.lock().clear();
                    self.met.lock().is_silent = true;
                    return Err("it waits for its senders".to_owned());
                }
            };
            drop(found);
            // The replies for the next rules will be outdated after the pause.
            self.forget_ahead();
            let pause_ms = (waited_ms / 4).clamp(LOOK_EVERY_MS.0, LOOK_EVERY_MS.1).min(left_ms);
            let pause = Duration::from_millis(pause_ms.unsigned_abs());
            waited_ms += pause_ms;
            self.met.lock().waited += pause;
            sleep(pause).await;
        }
    }

    /// The inputs of the recorded series that an active alert reads. Those may be on time, and yet
    /// lack a sender.
    pub(super) async fn read_origins(&self, answer: &Answer, time_ms: i64) -> Option<Punctuality> {
        let Met { at, had_result, .. } = *self.met.lock();
        if !had_result && answer.samples.is_empty() {
            return None;
        }
        let query = self.definition.query_of_origins(at)?;
        // A failure of this query must not hold up the alert.
        let source = TenantSource::new(self.ruler, self.definition, Patience::WithoutBucket);
        Some(source.ask(query, time_ms, source.options()).await.ok()?.1)
    }

    fn terms(&self, time_ms: i64) -> Terms<'_> {
        let config = &self.ruler.config;
        let at = self.met.lock().at;
        Terms {
            time_ms,
            patience: self.patience,
            wait_ms: self.ruler.wait_ms(self.definition),
            silence_wait_ms: self.ruler.silence_wait_ms(self.definition, at),
            backlog_wait_ms: if self.is_background { millis(config.record_wait) } else { 0 },
            recorded: &self.definition.recorded,
        }
    }

    fn note_missed(&self, found: &Punctuality, time_ms: i64, read_ms: i64) {
        // What a node has failed to return says nothing about senders.
        if found.is_partial {
            return;
        }
        let mut met = self.met.lock();
        if met.had_result {
            met.watch.empty_since_ms = time_ms;
        }
        let Some(missed) = met.watch.advance(found, time_ms, read_ms) else { return };
        met.delay_ms = met.delay_ms.max(missed.delay_ms);
        // More data would not have made a rule report absence.
        let may_be_wrong =
            met.watch.empty_since_ms >= missed.from_ms || !self.definition.is_punctual(met.at);
        if may_be_wrong && self.definition.group.rules[met.at].alerting.is_none() {
            met.missed = met.missed.into_iter().chain([missed]).min_by_key(|it| it.from_ms);
            let at = met.at;
            met.incomplete.push(at);
        }
    }
}
