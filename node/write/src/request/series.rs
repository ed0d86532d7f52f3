//! Checks the samples, histograms and exemplars of one series, whichever protocol brought them.

use bytes::Bytes;
use proto::exemplar::EXEMPLAR_CHARACTERS_MAX;
use proto::histogram::{CounterResetHint, FlatHistogram, InvalidHistogram};
use proto::remote_write::parse_labels;
use proto::{Exemplar, Labels, STALE_NAN_BITS, Times, is_stale};
use tenants::limits::OverLimit;

use super::names::{check_name, name_of, short_name_of, valid_labels};
use super::{AcceptedTime, LabelSpans, Mark, MarkKind, Request, SeriesRules, Skipped};

/// A sample brings the zero of its start along for so long. By then one of them has arrived.
const START_AGE_MS_MAX: i64 = 120_000;
/// Most bytes of the exemplars in one request, with the labels of their series.
const EXEMPLAR_BYTES_MAX: usize = 4 << 20;
/// Bytes that an exemplar counts beside labels.
const EXEMPLAR_BYTES: usize = 128;
/// Longest label entries that can have [`EXEMPLAR_CHARACTERS_MAX`] characters.
const EXEMPLAR_LABEL_BYTES_MAX: usize = 16 * EXEMPLAR_CHARACTERS_MAX;

/// Takes what a request has of one series. What can never be accepted is no error here: the outcome
/// of the write names it.
pub struct SeriesWriter<'a> {
    request: &'a mut Request,
    rules: &'a SeriesRules<'a>,
    labels: &'a [u8],
    /// With labels over a limit no time is accepted.
    accepted: AcceptedTime,
    over_limit: Option<OverLimit>,
    samples_before: usize,
    too_old: Rejected,
    too_new: Rejected,
    /// The last start that was added as a sample.
    added_ms: i64,
    /// The labels once they were needed; `Some(None)` if they are invalid.
    parsed: Option<Option<Labels>>,
    /// Set if the series is only counted.
    skipped: Option<Skipped>,
}

/// Samples of one series that are rejected for one reason.
#[derive(Clone, Copy, Default)]
struct Rejected {
    count: u64,
    /// Timestamp of the first of them.
    first_ms: i64,
}

impl Rejected {
    fn add(&mut self, timestamp_ms: i64) {
        if self.count == 0 {
            self.first_ms = timestamp_ms;
        }
        self.count += 1;
    }
}

impl AcceptedTime {
    const NEVER: AcceptedTime = AcceptedTime { from_ms: i64::MAX, to_ms: i64::MIN };

    #[inline]
    pub(crate) fn has(self, time_ms: i64) -> bool {
        self.from_ms <= time_ms && time_ms <= self.to_ms
    }
}

impl<'a> SeriesWriter<'a> {
    #[inline]
    pub(crate) fn new(
        request: &'a mut Request,
        rules: &'a SeriesRules<'a>,
        labels: &'a [u8],
    ) -> SeriesWriter<'a> {
        let over_limit = rules.limits.labels.check(labels).err();
        SeriesWriter {
            samples_before: request.samples(),
            request,
            rules,
            labels,
            accepted: if over_limit.is_none() { rules.accepted } else { AcceptedTime::NEVER },
            over_limit,
            too_old: Rejected::default(),
            too_new: Rejected::default(),
            added_ms: 0,
            parsed: None,
            skipped: None,
        }
    }

    /// From now on it only counts what it gets.
    pub(crate) fn skip(&mut self) {
        self.accepted = AcceptedTime::NEVER;
        self.skipped = Some(Skipped::default());
    }

    /// What it has got since [`SeriesWriter::skip`].
    #[inline]
    pub(crate) fn skipped(&self) -> Option<Skipped> {
        self.skipped
    }

    #[inline(always)]
    pub fn sample(&mut self, times: Times, value: f64) {
        if !self.accepted.has(times.time_ms) {
            return self.reject_age(times.time_ms);
        }
        if self.drops(times.time_ms) {
            return;
        }
        if times.start_ms != 0 && !is_stale(value) && self.adds_start(times, MarkKind::Zero) {
            self.push(times.start_ms, 0.0);
        }
        self.push(times.time_ms, value);
    }

    /// Adds a sum of deltas that replaces the one that an earlier request stored at this time.
    pub fn total(&mut self, time_ms: i64, value: f64) {
        if !self.accepted.has(time_ms) {
            return self.reject_age(time_ms);
        }
        if self.drops(time_ms) {
            return;
        }
        self.mark(time_ms, MarkKind::Total);
        self.push(time_ms, value);
    }

    #[inline]
    fn push(&mut self, time_ms: i64, value: f64) {
        self.request.timestamps.push(time_ms);
        self.request.values.push(value);
    }

    /// Adds a native histogram, which may be changed on the way.
    pub fn histogram(&mut self, times: Times, histogram: &mut FlatHistogram) {
        let Times { time_ms, start_ms } = times;
        if let Some(skipped) = &mut self.skipped {
            skipped.histograms += 1;
        }
        if !self.accepted.has(time_ms) {
            return self.reject_age(time_ms);
        }
        if self.drops(time_ms) {
            self.request.dropped.histograms += 1;
            return;
        }
        if is_stale(histogram.sum) {
            self.mark(time_ms, MarkKind::StaleHistogram);
            return self.push(time_ms, f64::from_bits(STALE_NAN_BITS));
        }
        if let Err(invalid) = histogram.normalise(self.rules.limits.histogram_buckets_max) {
            return self.reject_histogram(&invalid);
        }
        if self.request.histograms.bytes() > self.rules.histogram_bytes_max {
            // The request fails as too large. Until then it must not grow.
            return;
        }
        let series = self.request.series();
        if start_ms != 0
            && !histogram.is_gauge()
            && self.adds_start(times, MarkKind::EmptyHistogram)
        {
            let empty = FlatHistogram {
                counter_reset_hint: CounterResetHint::Reset,
                schema: histogram.schema,
                zero_threshold: histogram.zero_threshold,
                custom_values: histogram.custom_values.clone(),
                ..FlatHistogram::default()
            };
            self.request.histograms.push(series, start_ms, &empty);
        }
        self.request.histograms.push(series, time_ms, histogram);
    }

    #[cold]
    pub(crate) fn reject_histogram(&mut self, invalid: &InvalidHistogram) {
        if self.over_limit.is_some() || self.skipped.is_some() {
            return self.reject_age(0);
        }
        let reason = match invalid {
            InvalidHistogram::TooManyBuckets { .. } => "max_native_histogram_buckets",
            _ => "invalid_histogram",
        };
        let labels = self.labels;
        self.request.rejections.add_for(reason, 1, || format!("{}: {invalid}", name_of(labels)));
    }

    /// Counts a sample as dropped if a final deletion covers it.
    #[inline(always)]
    fn drops(&mut self, time_ms: i64) -> bool {
        let is_erased = self.is_erased(time_ms);
        self.request.dropped.samples += u64::from(is_erased);
        is_erased
    }

    #[inline(always)]
    fn is_erased(&mut self, time_ms: i64) -> bool {
        time_ms <= self.rules.erased_until_ms
            && self
                .rules
                .erased
                .zip(self.parsed())
                .is_some_and(|(all, own)| all.covers(own, time_ms))
    }

    #[cold]
    fn parsed(&mut self) -> Option<&Labels> {
        let parsed = self.parsed.get_or_insert_with(|| {
            let canonical = canonical(self.labels).filter(|labels| check_name(labels).is_ok());
            canonical.or_else(|| valid_labels(self.labels).ok())
        });
        parsed.as_ref()
    }

    /// Whether the start of a sample becomes a sample now.
    fn adds_start(&mut self, times: Times, kind: MarkKind) -> bool {
        let start_ms = times.start_ms;
        let is_new = self.rules.adds_zeros
            && is_young(times)
            && self.accepted.has(start_ms)
            && start_ms != self.added_ms
            && !self.is_erased(start_ms);
        if is_new {
            self.added_ms = start_ms;
            self.mark(start_ms, kind);
        }
        is_new
    }

    /// Marks the sample that is added next.
    fn mark(&mut self, time_ms: i64, kind: MarkKind) {
        let request = &mut *self.request;
        let is_histogram = kind == MarkKind::EmptyHistogram;
        let at = if is_histogram { request.histograms.len() } else { request.timestamps.len() };
        request.marks.push(Mark::new(request.series(), time_ms, kind, at));
    }

    #[cold]
    fn reject_age(&mut self, time_ms: i64) {
        match &mut self.skipped {
            Some(skipped) => skipped.samples += 1,
            None if time_ms < self.rules.accepted.from_ms => self.too_old.add(time_ms),
            None => self.too_new.add(time_ms),
        }
    }

    /// Adds an exemplar with these label entries. One that cannot be stored is left out.
    pub fn exemplar(&mut self, time_ms: i64, value: f64, labels: &[u8]) {
        let (series, labels) = match self.check_exemplar(time_ms, labels) {
            Ok(both) => both,
            Err(why) => return self.leave_out_exemplar(why),
        };
        if self.is_erased(time_ms) {
            self.request.dropped.exemplars += 1;
            return;
        }
        let request = &mut *self.request;
        request.exemplar_bytes +=
            series.as_bytes().len() + labels.as_bytes().len() + EXEMPLAR_BYTES;
        request.exemplars_kept_max = self.rules.limits.exemplars_max;
        request.exemplars.push((series, Exemplar { timestamp_ms: time_ms, value, labels }));
    }

    /// The labels of the series and of the exemplar.
    fn check_exemplar(
        &mut self,
        time_ms: i64,
        labels: &[u8],
    ) -> Result<(Labels, Labels), &'static str> {
        const TOO_LONG: &str = "the labels of an exemplar have over 128 characters";
        if self.rules.limits.exemplars_max == 0 {
            return Err("the tenant keeps no exemplars (max_exemplars)");
        } else if self.over_limit.is_some() {
            return Err("the series of an exemplar has labels over a limit");
        } else if !self.accepted.has(time_ms) {
            return Err("the timestamp of an exemplar is too old or too far ahead \
                        (--receive.accept-age, --receive.accept-ahead)");
        } else if self.request.exemplar_bytes >= EXEMPLAR_BYTES_MAX {
            return Err("the exemplars of one request have over 4 MiB");
        } else if labels.len() > EXEMPLAR_LABEL_BYTES_MAX {
            return Err(TOO_LONG);
        }
        let series =
            self.parsed().cloned().ok_or("the series of an exemplar has invalid labels")?;
        let own = canonical(labels).or_else(|| parse_labels(labels).ok());
        let own = own.ok_or("an exemplar has invalid labels")?;
        let characters = own.iter().map(|(name, value)| name.chars().chain(value.chars()).count());
        if characters.sum::<usize>() > EXEMPLAR_CHARACTERS_MAX {
            return Err(TOO_LONG);
        }
        Ok((series, own))
    }

    /// Leaves out an exemplar. That fails no write.
    #[cold]
    pub(crate) fn leave_out_exemplar(&mut self, why: &str) {
        if let Some(skipped) = &mut self.skipped {
            skipped.exemplars += 1;
            return;
        }
        let labels = self.labels;
        self.request.rejections.exemplars.add(1, || format!("{}: {why}", short_name_of(labels)));
    }

    /// Ends the series. `keep` adds its labels, if it has samples.
    #[inline]
    pub(crate) fn finish(mut self, keep: impl FnOnce(&mut LabelSpans)) {
        if self.too_old.count + self.too_new.count > 0 {
            self.name_rejected();
        }
        let request = self.request;
        if request.samples() > self.samples_before {
            request.push_id(self.rules, self.labels);
            keep(&mut request.spans);
            request.first.push(request.timestamps.len() as u32);
        }
    }

    #[cold]
    fn name_rejected(&mut self) {
        let SeriesWriter { labels, too_old, too_new, .. } = *self;
        let rejections = &mut self.request.rejections;
        if let Some(over) = self.over_limit {
            let count = too_old.count + too_new.count;
            let why = || format!("{}: {over}", short_name_of(labels));
            return rejections.add_for(over.key(), count, why);
        }
        let AcceptedTime { from_ms, to_ms } = self.rules.accepted;
        rejections.add_for("too_old", too_old.count, || {
            let name = name_of(labels);
            let t = too_old.first_ms;
            format!(
                "{name}: timestamp {t} is too old; from {from_ms} on is accepted \
                 (--receive.accept-age)"
            )
        });
        rejections.add_for("too_new", too_new.count, || {
            let name = name_of(labels);
            let t = too_new.first_ms;
            format!(
                "{name}: timestamp {t} is too far ahead; up to {to_ms} is accepted \
                 (--receive.accept-ahead)"
            )
        });
    }
}

/// A copy, as a stored exemplar must not keep the body of its request alive.
fn canonical(entries: &[u8]) -> Option<Labels> {
    Labels::from_canonical(Bytes::copy_from_slice(entries)).ok()
}

/// Whether a sample is so close to its start that it brings the zero along.
#[inline]
pub(crate) fn is_young(times: Times) -> bool {
    (1..=START_AGE_MS_MAX).contains(&times.time_ms.saturating_sub(times.start_ms))
}
