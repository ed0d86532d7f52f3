//! Writes the results of one evaluation as samples of the tenant, within its limits.

use std::collections::BTreeMap;

use cluster::state::Effect;
use proto::histogram::FlatHistogram;
use proto::{Labels, Times, is_stale};
use rules::{Sample, Value};
use write::outcome::WriteOutcome;
use write::{Ingester, RequestBuilder, WriteError};

use super::Ruler;
use super::definition::{Definition, FINISHED, Named, WAITING};
use super::missed::Missed;
use super::source::Obstacle;
use crate::backfill_client::date;

/// Most samples of one write.
const WRITE_SAMPLES_MAX: usize = 2_000;

/// Results on their way into the tenant's series.
pub(super) struct Results<'a> {
    ruler: &'a Ruler,
    definition: &'a Definition,
    time_ms: i64,
    /// Whether only the group's evaluator may write them.
    is_fenced: bool,
    pending: BTreeMap<Labels, Value>,
    /// They go last: a later rule may go on with a series that an earlier one has ended.
    ended: Vec<Labels>,
    /// The rules that have pending results.
    rules: Vec<usize>,
    /// Why results of rules were not stored, by their number.
    pub errors: BTreeMap<usize, String>,
}

impl<'a> Results<'a> {
    pub(super) fn new(ruler: &'a Ruler, definition: &'a Definition, time_ms: i64) -> Results<'a> {
        let (pending, errors) = Default::default();
        Results {
            ruler,
            definition,
            time_ms,
            is_fenced: true,
            pending,
            ended: Vec::new(),
            rules: Vec::new(),
            errors,
        }
    }

    /// Lets this node write them also after the group has moved to another one.
    pub(super) fn unfenced(self) -> Results<'a> {
        Results { is_fenced: false, ..self }
    }

    pub(super) fn add(&mut self, rule: usize, samples: Vec<Sample>) {
        self.rules.extend((!samples.is_empty()).then_some(rule));
        for Sample { labels, value } in samples {
            match value {
                Value::Float(value) if is_stale(value) => self.ended.push(labels),
                // As in Prometheus, the first rule with these labels wins.
                value => {
                    let bits = value.float().to_bits();
                    let first = self.pending.entry(labels.clone()).or_insert(value);
                    if first.float().to_bits() != bits
                        && self.definition.group.rules[rule].alerting.is_none()
                    {
                        let why = format!("an earlier rule records another value for {labels}");
                        self.errors.entry(rule).or_insert(why);
                    }
                }
            }
        }
    }

    /// Tells the group's next evaluator that a rule is so far behind, or has caught up.
    pub(super) fn add_waiting(&mut self, rule: &str, behind_ms: Option<i64>) {
        let value = behind_ms.map_or(Value::STALE, |ms| Value::Float(ms as f64 / 1000.0));
        self.pending.extend(self.definition.series_of(WAITING, Some(rule)).map(|it| (it, value)));
    }

    /// Adds series that end now.
    pub(super) fn end(&mut self, series: impl IntoIterator<Item = Labels>) {
        self.ended.extend(series);
    }

    /// Writes what is pending if the next rule may read it, or if it is much. `is_current` tells
    /// the series that the group has so far. Returns whether it wrote.
    pub(super) async fn prepare_for(
        &mut self,
        next: &rules::Rule,
        is_current: impl Fn(&Labels) -> bool,
    ) -> Result<bool, Obstacle> {
        let rules = &self.definition.group.rules;
        if self.rules.iter().flat_map(|at| rules[*at].metrics()).any(|name| next.may_read(name)) {
            self.flush(is_current).await?;
        } else if self.pending.len() >= WRITE_SAMPLES_MAX {
            self.write_pending().await?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub(super) async fn flush(
        &mut self,
        is_current: impl Fn(&Labels) -> bool,
    ) -> Result<(), Obstacle> {
        // A marker for a series that has just been deleted would store its labels again.
        let Definition { tenant, interval_ms, .. } = self.definition;
        let tombstones = self.ruler.cluster.state().tombstones(tenant.as_str(), Effect::Hidden);
        let previous_ms = self.time_ms - interval_ms;
        let is_deleted = |labels: &Labels| {
            tombstones.as_ref().is_some_and(|all| all.covers(labels, previous_ms))
        };
        let ended =
            self.ended.drain(..).filter(|labels| !is_current(labels) && !is_deleted(labels));
        self.pending.extend(ended.map(|labels| (labels, Value::STALE)));
        self.write_pending().await?;
        self.rules.clear();
        Ok(())
    }

    async fn write_pending(&mut self) -> Result<(), Obstacle> {
        let tenant = &self.definition.tenant;
        let limits = self.ruler.env.limits.of(tenant);
        let mut size =
            WRITE_SAMPLES_MAX.min(limits.request_series_max).min(limits.request_samples_max);
        let samples = Vec::from_iter(std::mem::take(&mut self.pending));
        let mut rest = &samples[..];
        while !rest.is_empty() {
            let (part, later) = rest.split_at(size.min(rest.len()));
            let time_ms = self.time_ms;
            let written =
                self.ingester()?.write(tenant, |builder| fill(builder, part, time_ms)).await;
            if matches!(written, Err(WriteError::TooLarge { .. })) && part.len() > 1 {
                size = part.len() / 2;
                continue;
            }
            if let Some(why) = loss(written)? {
                self.blame(part, &why);
            }
            rest = later;
        }
        Ok(())
    }

    /// The outcome names no series, so each rule that has a part in the write gets the error.
    fn blame(&mut self, part: &[(Labels, Value)], why: &str) {
        for at in &self.rules {
            let metrics = self.definition.group.rules[*at].metrics();
            if part.iter().any(|(labels, _)| metrics.contains(&labels.metric_name())) {
                self.errors
                    .entry(*at)
                    .or_insert_with(|| format!("results of the group were not stored: {why}"));
            }
        }
    }

    /// Marks a time as finished, with the seconds of missing data; or ends that series.
    pub(super) async fn finish(&self, time_ms: i64, value: f64) -> Result<(), Obstacle> {
        self.write_lags(&[(time_ms, value)]).await
    }

    /// Raises the lag of finished times. Of two values for one time, the greater one wins.
    /// Groups that read the results of `rules` follow later.
    pub(super) async fn mark_incomplete(
        &self,
        missed: Option<Missed>,
        rules: &[usize],
    ) -> Result<(), Obstacle> {
        let Some(missed) = missed else { return Ok(()) };
        let Definition { key, tenant, group, created_ms, interval_ms, .. } = self.definition;
        let timing = self.ruler.timing(self.definition);
        let offset_ms = group.query_offset_ms;
        let [from_ms, until_ms] = [missed.from_ms, missed.until_ms].map(|ms| ms + offset_ms);
        let first_ms = timing.time_after((from_ms - 1).max(*created_ms));
        let oldest_ms = timing.oldest_ms(self.ruler.now_ms().ok_or_else(Obstacle::no_lease)?);
        let times_ms = (first_ms.max(oldest_ms)..=until_ms).step_by(*interval_ms as usize);
        let lags = Vec::from_iter(times_ms.map(|ms| (ms, (ms - from_ms).max(1) as f64 / 1000.0)));
        for part in lags.chunks(WRITE_SAMPLES_MAX) {
            self.write_lags(part).await?;
        }
        if first_ms <= until_ms && missed.delay_ms >= self.ruler.usual_delay_ms() {
            if !rules.is_empty() {
                self.ruler.note_readers(self.definition, rules, missed);
            }
            self.ruler.metrics.show_incomplete(tenant, first_ms - offset_ms, missed.until_ms);
            if self.ruler.metrics.take_log_turn("incomplete results") {
                let [start, end] = [first_ms - offset_ms, missed.until_ms].map(date);
                tracing::warn!(group = %Named(key), start, end, "rules have recorded from incomplete data");
            }
        }
        Ok(())
    }

    async fn write_lags(&self, lags: &[(i64, f64)]) -> Result<(), Obstacle> {
        let series = self.definition.series_of(FINISHED, None).map_err(Obstacle)?;
        let written = self.ingester()?.write_exempt(&self.definition.tenant, &series, lags);
        if let Some(why) = loss(written.await)? {
            tracing::warn!(group = %Named(&self.definition.key), why, "a finished time was not stored");
        }
        Ok(())
    }

    fn ingester(&self) -> Result<&'a Ingester, Obstacle> {
        let ingester = self.ruler.ingester.as_deref();
        ingester
            .filter(|_| !self.is_fenced || self.ruler.evaluates(&self.definition.key))
            .ok_or_else(Obstacle::no_lease)
    }
}

/// Why samples can never be stored. A value of a former evaluator that is there already is no loss.
fn loss(written: Result<WriteOutcome, WriteError>) -> Result<Option<String>, Obstacle> {
    match written {
        Ok(outcome) => Ok(outcome.rejections.loss().map(str::to_owned)),
        Err(WriteError::Invalid(why) | WriteError::TooLarge { text: why, .. }) => Ok(Some(why)),
        Err(
            error @ (WriteError::SlowBody | WriteError::BrokenBody(_) | WriteError::Unavailable(_)),
        ) => Err(Obstacle(error.to_string())),
    }
}

fn fill(
    builder: &mut RequestBuilder<'_>,
    samples: &[(Labels, Value)],
    time_ms: i64,
) -> Result<(), WriteError> {
    builder.expect_conflicts();
    let mut flat = FlatHistogram::default();
    samples.iter().try_for_each(|(labels, value)| match value {
        Value::Float(value) => builder.series(labels, &[(time_ms, *value)]),
        Value::Histogram(histogram) => {
            flat.set(histogram);
            builder.series_with(labels.as_bytes(), |writer| {
                writer.histogram(Times::at(time_ms), &mut flat)
            })
        }
    })
}
