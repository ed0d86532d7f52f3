//! Hands the series of both versions of remote write to a request.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use proto::histogram::{FlatHistogram, InvalidHistogram};
use proto::labels::{DELTA, METRIC_NAME, TEMPORALITY_LABEL};
use proto::remote_write::v2::{self, RawMetadata, ReferenceError, SYMBOL_BYTES, SYMBOLS_MAX};
use proto::remote_write::{
    Entry, Part, RawSeries, WalkError, raw_labels, read_exemplar, read_histogram, walk,
};
use proto::{MetricType, Times};

use super::builder::check_count;
use super::relabeling::Relabeler;
use super::request::{REQUEST_SERIES_MAX, Request, SeriesRules, Source, is_young, short_name_of};
use super::{RequestBuilder, SeriesWriter, WriteError};

const BROKEN_EXEMPLAR: &str = "an exemplar is not validly encoded";

/// Buffers that serve one value after the other.
#[derive(Default)]
struct Scratch {
    histogram: FlatHistogram,
    exemplar_labels: Vec<u8>,
    /// Whether the last series of 2.0 had native histograms.
    has_histograms: bool,
}

/// What the series of one body of 2.0 share.
struct Walk<'a> {
    symbols: &'a v2::Symbols,
    /// By the symbol of a metric's name.
    is_described: Vec<bool>,
    written: v2::WrittenLabels,
    scratch: Scratch,
}

impl Request {
    /// Walks an uncompressed body of 1.0.
    pub(super) fn take_version_1(
        &mut self,
        body: &Bytes,
        rules: &SeriesRules<'_>,
        mut relabeler: Option<&mut Relabeler>,
    ) -> Result<(), WalkError> {
        let is_later_pass = relabeler.as_ref().is_some_and(|it| it.is_later_pass());
        let mut scratch = Scratch::default();
        self.spans.begin(Source::Entries(body.clone()));
        for part in walk(body) {
            let series = match part? {
                Part::Series(series) if self.series() >= REQUEST_SERIES_MAX => {
                    let what = "more series than one request may have (524288)";
                    return Err(WalkError { what, offset: series.offset() });
                }
                Part::Series(series) => series,
                Part::Metadata(_) if is_later_pass => continue,
                Part::Metadata(entry) => {
                    self.take_metadata(entry);
                    continue;
                }
            };
            let mut walked = Ok(());
            self.add_series(
                rules,
                relabeler.as_deref_mut(),
                &series.labels,
                |spans| match &series.labels {
                    Cow::Borrowed(entries) => spans.push_part(body, entries),
                    Cow::Owned(entries) => spans.push_copy(entries),
                },
                |writer| walked = scratch.add_version_1(&series, writer),
            );
            walked?;
        }
        Ok(())
    }
}

impl Scratch {
    #[inline(always)]
    fn add_version_1(
        &mut self,
        series: &RawSeries<'_>,
        writer: &mut SeriesWriter<'_>,
    ) -> Result<(), WalkError> {
        for entry in series.entries() {
            match entry? {
                Entry::Sample(times, value) => writer.sample(times, value),
                Entry::Histogram(message) => {
                    let times = read_histogram(message, &mut self.histogram);
                    self.add_histogram(times.map(|times| Times::at(times.time_ms)), writer);
                }
                Entry::Exemplar(message) => {
                    let found = read_exemplar(message, &mut self.exemplar_labels);
                    self.add_exemplar(found, writer);
                }
            }
        }
        Ok(())
    }

    fn add_histogram(
        &mut self,
        times: Result<Times, InvalidHistogram>,
        writer: &mut SeriesWriter<'_>,
    ) {
        match times {
            Ok(times) => writer.histogram(times, &mut self.histogram),
            Err(invalid) => writer.reject_histogram(&invalid),
        }
    }

    fn add_exemplar(&self, found: Option<(i64, f64)>, writer: &mut SeriesWriter<'_>) {
        match found {
            Some((time_ms, value)) => writer.exemplar(time_ms, value, &self.exemplar_labels),
            None => writer.leave_out_exemplar(BROKEN_EXEMPLAR),
        }
    }

    #[inline]
    fn add_entries(
        &mut self,
        series: &v2::RawSeries<'_>,
        symbols: &v2::Symbols,
        labels: &[u8],
        writer: &mut SeriesWriter<'_>,
    ) -> Result<(), v2::BodyError> {
        let mut starts = Starts { series, labels, counts_up: [None; 2] };
        self.has_histograms = false;
        for entry in series.entries() {
            match entry? {
                Entry::Sample(times, value) => writer.sample(starts.of(times, false), value),
                Entry::Histogram(message) => {
                    let times = read_histogram(message, &mut self.histogram);
                    self.add_histogram(times.map(|times| starts.of(times, true)), writer);
                    self.has_histograms = true;
                }
                Entry::Exemplar(message) => {
                    let found = symbols.read_exemplar(message, &mut self.exemplar_labels);
                    self.add_exemplar(found, writer);
                }
            }
        }
        Ok(())
    }
}

/// Gives the samples of a series their starts. Only what counts up from zero has one.
struct Starts<'a> {
    series: &'a v2::RawSeries<'a>,
    labels: &'a [u8],
    /// For floats and for native histograms.
    counts_up: [Option<bool>; 2],
}

impl Starts<'_> {
    #[inline]
    fn of(&mut self, times: Times, is_histogram: bool) -> Times {
        let start_ms = if times.start_ms == 0 { self.series.start_ms } else { times.start_ms };
        if start_ms == 0 || !is_young(Times { start_ms, ..times }) {
            return Times::at(times.time_ms);
        }
        let metric_type = self.series.metadata.metric_type();
        let counts_up = *self.counts_up[usize::from(is_histogram)]
            .get_or_insert_with(|| counts_up(metric_type, self.labels, is_histogram));
        Times { start_ms: if counts_up { start_ms } else { 0 }, ..times }
    }
}

fn counts_up(metric_type: MetricType, labels: &[u8], is_histogram: bool) -> bool {
    // Prometheus may forward a gauge with a start and without a type. Then only the name shows that
    // a float is a counter. A native histogram has its own hint for gauges.
    if metric_type == MetricType::Unknown && !is_histogram && !is_named_total(labels) {
        return false;
    }
    let may_fall = |(name, value): (&[u8], &[u8])| {
        name == b"quantile" && metric_type != MetricType::Counter
            || name == TEMPORALITY_LABEL.as_bytes() && value == DELTA.as_bytes()
    };
    match metric_type {
        MetricType::Unknown | MetricType::Counter | MetricType::Histogram | MetricType::Summary => {
            !raw_labels(labels).map_while(Result::ok).any(may_fall)
        }
        MetricType::Gauge
        | MetricType::GaugeHistogram
        | MetricType::Info
        | MetricType::StateSet => false,
    }
}

fn is_named_total(labels: &[u8]) -> bool {
    let mut labels = raw_labels(labels).map_while(Result::ok);
    labels.any(|(name, value)| name == METRIC_NAME.as_bytes() && value.ends_with(b"_total"))
}

impl RequestBuilder<'_> {
    /// Adds the series and metadata of a remote write 1.0 body, compressed with snappy's block
    /// format or with zstd.
    pub fn remote_write(&mut self, body: &[u8]) -> Result<(), WriteError> {
        self.check_no_election()?;
        let decoded = self.decompress(body)?;
        let taken = self.request.take_version_1(&decoded, &self.rules, self.relabeler.as_mut());
        taken.map_err(|error| WriteError::Invalid(error.to_string()))?;
        Ok(())
    }

    /// The same for remote write 2.0.
    pub fn remote_write_2(&mut self, body: &[u8]) -> Result<(), WriteError> {
        self.check_no_election()?;
        let decoded = self.decompress(body)?;
        let request = v2::Request::parse(&decoded).map_err(invalid)?;
        check_count("symbols", request.symbol_count, SYMBOLS_MAX, None)?;
        self.reserve(request.symbol_count * (SYMBOL_BYTES + 1))?;
        let symbols = Arc::new(request.symbols());
        self.request.spans.begin(Source::References(symbols.clone()));
        let mut walk = Walk {
            is_described: vec![false; request.symbol_count],
            symbols: &symbols,
            written: v2::WrittenLabels::default(),
            scratch: Scratch::default(),
        };
        for message in request.messages() {
            match self.take_usual_series(message, &mut walk) {
                Some(taken) => taken?,
                None => self.take_series(message, &mut walk)?,
            }
        }
        Ok(())
    }

    /// Takes a series with one float that needs no further thought; `None` for any other.
    #[inline(always)]
    fn take_usual_series(
        &mut self,
        message: &[u8],
        walk: &mut Walk<'_>,
    ) -> Option<Result<(), WriteError>> {
        let series = v2::RawSeries::parse_usual(message)?;
        let (times, value) = series.only_float().filter(|(times, _)| !is_young(*times))?;
        let name = walk.written.write_usual(walk.symbols, &series)?;
        let has_metadata = series.metadata != RawMetadata::default();
        if has_metadata && !walk.is_described[name as usize] {
            return None;
        }
        let labels = walk.written.entries();
        if self.relabeler.is_some() {
            let taken = self.series_kept_by(
                labels,
                |spans| spans.push_part(walk.symbols.body(), message),
                |writer| writer.sample(Times::at(times.time_ms), value),
            );
            return Some(taken.map(drop));
        }
        self.add_float(labels, times.time_ms, value)?;
        self.request.spans.push_part(walk.symbols.body(), message);
        Some(Ok(()))
    }

    #[inline(never)]
    fn take_series(&mut self, message: &[u8], walk: &mut Walk<'_>) -> Result<(), WriteError> {
        let Walk { symbols, is_described, written, scratch } = walk;
        let series = v2::RawSeries::parse(message).ok_or_else(|| invalid(v2::BodyError::SERIES))?;
        let name = match written.write(symbols, &series) {
            Ok(name) => name,
            Err(error) => return self.reject_references(&series, written.entries(), error),
        };
        let labels = written.entries();
        let mut walked = Ok(());
        let is_own = self.series_kept_by(
            labels,
            |spans| spans.push_part(symbols.body(), message),
            |writer| walked = scratch.add_entries(&series, symbols, labels, writer),
        )?;
        walked.map_err(invalid)?;
        if let Some(name) = name.filter(|_| is_own && series.metadata != RawMetadata::default())
            && !std::mem::replace(&mut is_described[name as usize], true)
        {
            self.describe(symbols, name, series.metadata, scratch.has_histograms);
        }
        Ok(())
    }

    fn decompress(&mut self, body: &[u8]) -> Result<Bytes, WriteError> {
        // vmagent may send what it has queued in one encoding under the header of the other.
        if super::zstd::is_zstd(body) {
            return self.decompress_zstd(body);
        }
        if let Some(decompressed) = self.decompressed.as_ref().filter(|_| self.is_later_pass()) {
            return Ok(decompressed.clone());
        }
        let length = snap::raw::decompress_len(body).map_err(not_snappy)?;
        self.reserve_body(length)?;
        let mut decoded = vec![0; length];
        let written =
            snap::raw::Decoder::new().decompress(body, &mut decoded).map_err(not_snappy)?;
        decoded.truncate(written);
        Ok(self.decompressed.insert(decoded.into()).clone())
    }

    /// Rejects a series of which only the first `labels` could be written out.
    #[cold]
    fn reject_references(
        &mut self,
        series: &v2::RawSeries<'_>,
        labels: &[u8],
        error: ReferenceError,
    ) -> Result<(), WriteError> {
        if self.is_later_pass() {
            return Ok(());
        }
        // Else a small body could have long labels written out again and again.
        self.reserve(labels.len())?;
        let reason = match error {
            ReferenceError::TooLong => "max_labels_size_bytes",
            ReferenceError::Odd | ReferenceError::Unknown(_) | ReferenceError::Encoding => {
                "invalid_labels"
            }
        };
        let why = || format!("{}: {error}", short_name_of(labels));
        for entry in series.entries() {
            match entry.map_err(invalid)? {
                Entry::Sample(..) | Entry::Histogram(_) => self.reject(reason, 1, why),
                Entry::Exemplar(_) => self.request.rejections.exemplars.add(1, why),
            }
        }
        Ok(())
    }

    fn describe(
        &mut self,
        symbols: &v2::Symbols,
        name: u64,
        metadata: RawMetadata,
        is_native: bool,
    ) {
        let metric_type = metadata.metric_type();
        match [name, metadata.help, metadata.unit].map(|symbol| symbols.get(symbol)) {
            [Ok(name), Ok(help), Ok(unit)] => {
                // A native histogram is one series, so its name has no added suffix.
                let family = if is_native { name } else { family_of(name, metric_type) };
                self.raw_metadata(metric_type, [family, help, unit]);
            }
            [Err(error), ..] | [_, Err(error), _] | [.., Err(error)] => {
                self.request.rejections.metadata.add(1, || format!("metadata: {error}"));
            }
        }
    }
}

/// 2.0 describes each series, and metadata is stored by family.
fn family_of(name: &[u8], metric_type: MetricType) -> &[u8] {
    let suffixes: &[&str] = match metric_type {
        MetricType::Histogram => &["_bucket", "_sum", "_count", "_created"],
        MetricType::GaugeHistogram => &["_bucket", "_gsum", "_gcount"],
        MetricType::Summary => &["_sum", "_count", "_created"],
        MetricType::Unknown
        | MetricType::Counter
        | MetricType::Gauge
        | MetricType::Info
        | MetricType::StateSet => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(suffix.as_bytes())).unwrap_or(name)
}

fn invalid(error: v2::BodyError) -> WriteError {
    WriteError::Invalid(error.to_string())
}

fn not_snappy(error: snap::Error) -> WriteError {
    WriteError::Invalid(format!("the body is not snappy (block format): {error}"))
}
