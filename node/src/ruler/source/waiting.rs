//! Repeats the query of a rule until its samples are there, or [`Wait`] gives up on them.

use std::collections::BTreeSet;
use std::time::Duration;

use rules::Answer;
use tokio::time::{Instant, sleep};

use super::{Obstacle, TenantSource, quoted};
use crate::config::millis;
use crate::read::QueryOptions;
use crate::read::late::{Late, Overtaken, Punctuality};
use crate::ruler::definition::metrics_of;
use crate::ruler::waits::Wait;

/// Least and most time between two looks at late series, milliseconds.
const LOOK_EVERY_MS: (i64, i64) = (500, 10_000);

impl TenantSource<'_> {
    pub(super) async fn wait_for(
        &self,
        expr: &str,
        time_ms: i64,
    ) -> Result<(Answer, Punctuality), String> {
        let mut wait = Wait::new(self.patience, time_ms);
        let mut waited_ms = 0;
        let mut has_seen_gap = false;
        let mut is_scraped = false;
        // The replies after this one belong to the next rules.
        let mut asked = self.ahead.lock().pop_front();
        loop {
            let (began, mut found) = match asked.take() {
                Some(reply) => (reply.began, self.open(reply)?),
                None => (Instant::now(), self.ask(expr, time_ms, self.options()).await?),
            };
            let now_ms = self.ruler.now_ms().ok_or_else(|| self.blocked(Obstacle::no_lease()))?;
            if waited_ms > 0 {
                self.met.lock().waited_ms = Some(now_ms);
            }
            // A second read sees all that was acknowledged before the samples after the gap.
            if found.1.has_gap && !std::mem::replace(&mut has_seen_gap, true) {
                continue;
            }
            if is_scraped {
                found.1.await_overtaken();
            }
            let wait_ms = self.wait_ms_for(found.1.late.as_ref());
            let read_ms = now_ms - millis(began.elapsed())..now_ms;
            let left_ms = wait.left_ms(&mut self.met.lock().history, &found.1, wait_ms, read_ms);
            let Some(left_ms) = left_ms else {
                let Some(overtaken) = &found.1.overtaken else { return Ok(found) };
                if !self.was_scraped(overtaken).await? {
                    return Ok(found);
                }
                is_scraped = true;
                continue;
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

    /// Whether series got their last samples in a scrape, whose `up` has the same time. Such series
    /// end with a stale marker, so without one they are late.
    async fn was_scraped(&self, overtaken: &Overtaken) -> Result<bool, String> {
        let examples = &overtaken.examples;
        // The last sample of `up` may be in a stalled request too.
        let times_ms = BTreeSet::from_iter(examples.iter().flat_map(|example| example.times_ms));
        let Some((first_ms, last_ms)) = times_ms.first().zip(times_ms.last()) else {
            return Ok(false);
        };
        let query = format!(
            "up{{job=~{}, instance=~{}}}[{}ms]",
            one_of(examples.iter().map(|example| &*example.job)),
            one_of(examples.iter().map(|example| &*example.instance)),
            last_ms - first_ms + 1
        );
        // The other server of an HA pair scrapes at other times.
        let options = QueryOptions { replica_labels: Vec::new(), ..self.options() };
        let scrapes = self.run(&query, *last_ms, options, |result, _| {
            let mut scrapes_ms = BTreeSet::new();
            result.series().for_each(|it| scrapes_ms.extend(it.samples.iter().map(|it| it.0)));
            Ok(scrapes_ms)
        });
        Ok(!scrapes.await?.0.is_disjoint(&times_ms))
    }

    /// The results of another group take twice as long, since that one may be waiting too.
    fn wait_ms_for(&self, late: Option<&Late>) -> i64 {
        let series = late.into_iter().flat_map(|late| &late.series);
        let names = BTreeSet::from_iter(series.map(|(labels, _)| labels.metric_name()));
        let mut recorded = self.definition.siblings.iter().flat_map(|group| metrics_of(group));
        let is_recorded = !names.is_empty() && recorded.any(|name| names.contains(name));
        self.ruler.wait_ms(self.definition).saturating_mul(if is_recorded { 2 } else { 1 })
    }
}

/// A quoted regular expression that matches exactly these values.
fn one_of<'v>(values: impl Iterator<Item = &'v str>) -> String {
    let mut pattern = String::new();
    for (at, value) in values.enumerate() {
        pattern.extend((at > 0).then_some('|'));
        for character in value.chars() {
            pattern.extend(r"\.+*?()|[]{}^$".contains(character).then_some('\\'));
            pattern.push(character);
        }
    }
    quoted(&pattern)
}
