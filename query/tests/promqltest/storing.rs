//! Stores the series of a load command: samples with start timestamps, histograms with the hints
//! that Prometheus' storage sets, and classic histograms converted to native ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::histogram::{Buckets, CUSTOM_SCHEMA};
use proto::{FloatHistogram, Labels, STALE_NAN_BITS};
use query::memory::MemoryStore;

use query::notation::{SeriesLine, Value, as_stored};

/// Adds the samples of a series line.
pub fn series(store: &mut MemoryStore, interval_ms: i64, line: &SeriesLine) -> Result<(), String> {
    let labels = labels(&line.labels)?;
    let mut last: Option<Arc<FloatHistogram>> = None;
    for (position, value) in line.values.iter().enumerate() {
        let time = position as i64 * interval_ms;
        match value {
            Value::Missing => continue,
            Value::Number(value) => store.push(&labels, time, *value),
            Value::Stale => store.push(&labels, time, f64::from_bits(STALE_NAN_BITS)),
            Value::Histogram(literal) => {
                let stored = Arc::new(as_stored(&literal.histogram, last.as_deref())?);
                store.push_histogram(&labels, time, Arc::clone(&stored));
                last = Some(stored);
            }
        }
        if !matches!(value, Value::Histogram(_)) {
            last = None;
        }
        if let Some(Some(offset_ms)) = line.start_offsets.get(position) {
            store.set_start(&labels, time, time + offset_ms);
        }
    }
    Ok(())
}

fn labels(pairs: &[(String, String)]) -> Result<Labels, String> {
    let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    Labels::from_pairs(pairs).map_err(|error| error.to_string())
}

/// A classic histogram at one time.
#[derive(Default)]
struct Classic {
    /// Upper bound and cumulative count, by bound.
    buckets: Vec<(f64, f64)>,
    count: Option<f64>,
    sum: f64,
}

/// Histograms by labels and time.
type Classics = BTreeMap<Vec<(String, String)>, BTreeMap<i64, Classic>>;

/// Converts the classic histograms among these lines to histograms with custom buckets, and adds
/// them.
pub fn converted(
    store: &mut MemoryStore,
    interval_ms: i64,
    lines: &[SeriesLine],
) -> Result<(), String> {
    for (labels, samples) in native(interval_ms, lines)? {
        let mut last: Option<Arc<FloatHistogram>> = None;
        for (time, histogram) in samples {
            let histogram = Arc::new(as_stored(&histogram, last.as_deref())?);
            store.push_histogram(&labels, time, Arc::clone(&histogram));
            last = Some(histogram);
        }
    }
    Ok(())
}

/// A series of histograms with their times.
pub type Native = (Labels, Vec<(i64, FloatHistogram)>);

/// The classic histograms among these lines, as histograms with custom buckets.
pub fn native(interval_ms: i64, lines: &[SeriesLine]) -> Result<Vec<Native>, String> {
    let mut classics = Classics::new();
    lines.iter().for_each(|line| collect(line, interval_ms, &mut classics));
    let mut all = Vec::new();
    for (pairs, by_time) in classics {
        let samples = by_time.into_iter().map(|(time, classic)| Ok((time, classic.convert()?)));
        all.push((labels(&pairs)?, samples.collect::<Result<_, String>>()?));
    }
    Ok(all)
}

fn collect(line: &SeriesLine, interval_ms: i64, classics: &mut Classics) {
    let Some((base, kind)) = line.label("__name__").rsplit_once('_') else { return };
    let bound = line.label("le").parse::<f64>().ok().filter(|le| !le.is_nan());
    if !matches!(kind, "bucket" | "count" | "sum") || (kind == "bucket" && bound.is_none()) {
        return;
    }
    let pairs = line.labels.iter().filter(|(name, _)| name != "le").cloned();
    let renamed = pairs.map(|(n, v)| if n == "__name__" { (n, base.to_owned()) } else { (n, v) });
    let by_time = classics.entry(renamed.collect()).or_default();
    for (position, value) in line.values.iter().enumerate() {
        let Value::Number(value) = value else { continue };
        let classic = by_time.entry(position as i64 * interval_ms).or_default();
        match (kind, bound) {
            ("bucket", Some(bound)) => classic.buckets.push((bound, *value)),
            ("count", _) => classic.count = Some(*value),
            _ => classic.sum = *value,
        }
    }
}

impl Classic {
    fn convert(mut self) -> Result<FloatHistogram, String> {
        self.buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        self.buckets.dedup_by(|next, kept| next.0 == kept.0);
        let highest = self.buckets.last().copied();
        let count = self.count.or(highest.map(|(_, count)| count)).unwrap_or(0.0);
        if highest.is_none_or(|(bound, _)| bound != f64::INFINITY) {
            self.buckets.push((f64::INFINITY, count));
        }
        let mut below = 0.0;
        let counts = self.buckets.iter().map(|(_, cumulative)| {
            let count = cumulative - below;
            below = *cumulative;
            count
        });
        let counts: Vec<f64> = counts.collect();
        if counts.iter().any(|count| *count < 0.0) || count != below {
            return Err(format!("buckets {:?} do not make {count}", self.buckets));
        }
        let bounds = self.buckets.iter().map(|(bound, _)| *bound).filter(|b| b.is_finite());
        let mut histogram = FloatHistogram {
            schema: CUSTOM_SCHEMA,
            count,
            sum: self.sum,
            custom_values: bounds.collect(),
            positive: Buckets::contiguous(0, counts).map_err(|error| error.to_string())?,
            ..FloatHistogram::default()
        };
        histogram.compact();
        Ok(histogram)
    }
}
