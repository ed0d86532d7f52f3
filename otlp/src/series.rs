//! Turns the points of one metric into samples of series.

use std::ops::Range;

use proto::histogram::FlatHistogram;
use proto::labels::{METRIC_NAME, put_label};
use proto::{MetricType, STALE_NAN_BITS, Times};

use crate::defect::{Defect, Stop};
use crate::deltas::{Deltas, Stream};
use crate::exemplars::Exemplars;
use crate::labels::{OwnLabels, PointLabels, SharedLabels};
use crate::messages::{Kind, Metric};
use crate::names::{MetricName, Role};
use crate::point::{Point, milliseconds};
use crate::value::{check_length, put_formatted, text};
use crate::{Settings, Sink, histograms};

const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

/// The series that a point becomes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Shape {
    #[default]
    Gauge,
    /// A sum that may fall. Unlike a gauge, it has exemplars.
    UpDown,
    Counter,
    /// `_sum`, `_count` and `_bucket`.
    Classic,
    Native,
    /// `_sum`, `_count` and quantiles.
    Summary,
}

/// What the points of a metric share.
#[derive(Default)]
pub(crate) struct Family {
    kind: Kind,
    shape: Shape,
    pub is_delta: bool,
    name: MetricName,
    /// The encoded label `__name__`: plain, and with each suffix.
    plain: Vec<u8>,
    sum: Vec<u8>,
    count: Vec<u8>,
    bucket: Vec<u8>,
}

impl Family {
    pub(crate) fn set(&mut self, metric: &Metric<'_>, settings: &Settings) -> Result<(), Defect> {
        self.kind = metric.kind;
        self.is_delta = metric.is_delta()?;
        let (shape, role) = match metric.kind {
            Kind::Gauge => (Shape::Gauge, Role::Gauge),
            Kind::Sum if metric.is_monotonic => (Shape::Counter, Role::Counter),
            Kind::Sum => (Shape::UpDown, Role::Other),
            Kind::Histogram if !settings.convert_histograms_to_nhcb => {
                (Shape::Classic, Role::Other)
            }
            Kind::Histogram | Kind::ExponentialHistogram => (Shape::Native, Role::Other),
            Kind::Summary => (Shape::Summary, Role::Other),
        };
        self.shape = shape;
        check_length(metric.name.len() + metric.unit.len())?;
        self.name.set(&text(metric.name), &text(metric.unit), role, settings.strategy)?;
        let name = &mut self.name.name;
        set_name_label(&mut self.plain, name, "");
        if matches!(shape, Shape::Classic | Shape::Summary) {
            set_name_label(&mut self.sum, name, "_sum");
            set_name_label(&mut self.count, name, "_count");
            set_name_label(&mut self.bucket, name, "_bucket");
        }
        Ok(())
    }

    pub(crate) fn write_metadata(&self, description: &[u8], sink: &mut dyn Sink) {
        let metric_type = match self.shape {
            Shape::Gauge | Shape::UpDown => MetricType::Gauge,
            Shape::Counter => MetricType::Counter,
            Shape::Classic | Shape::Native => MetricType::Histogram,
            Shape::Summary => MetricType::Summary,
        };
        let help = str::from_utf8(description).unwrap_or_default();
        sink.metadata(&self.name.name, metric_type, help, &self.name.unit);
    }

    fn bound_label(&self) -> &'static str {
        match self.shape {
            Shape::Classic => "le",
            Shape::Summary => "quantile",
            Shape::Gauge | Shape::UpDown | Shape::Counter | Shape::Native => "",
        }
    }
}

fn set_name_label(label: &mut Vec<u8>, name: &mut String, suffix: &str) {
    name.push_str(suffix);
    label.clear();
    put_label(label, METRIC_NAME.as_bytes(), name.as_bytes());
    name.truncate(name.len() - suffix.len());
}

/// The encoded labels `le` or `quantile` of a point. Most points have those of the previous one.
#[derive(Default)]
struct BoundLabels {
    name: &'static str,
    bounds: Vec<f64>,
    bytes: Vec<u8>,
    /// The label of each bound in `bytes`, and then that of infinity.
    labels: Vec<Range<usize>>,
    number: Vec<u8>,
}

impl BoundLabels {
    fn set(&mut self, name: &'static str, bounds: &[f64]) {
        let bits = bounds.iter().map(|bound| bound.to_bits());
        if self.name == name && bits.eq(self.bounds.iter().map(|bound| bound.to_bits())) {
            return;
        }
        self.name = name;
        bounds.clone_into(&mut self.bounds);
        self.bytes.clear();
        self.labels.clear();
        for bound in bounds.iter().chain([&f64::INFINITY]) {
            self.number.clear();
            match *bound {
                f64::INFINITY => self.number.extend_from_slice(b"+Inf"),
                f64::NEG_INFINITY => self.number.extend_from_slice(b"-Inf"),
                _ => put_formatted(&mut self.number, format_args!("{bound}")),
            }
            let start = self.bytes.len();
            put_label(&mut self.bytes, name.as_bytes(), &self.number);
            self.labels.push(start..self.bytes.len());
        }
    }

    fn get(&self, index: usize) -> &[u8] {
        &self.bytes[self.labels[index].clone()]
    }
}

/// Where the samples of the current point go.
pub(crate) struct Output<'a, 's> {
    pub sink: &'s mut dyn Sink,
    pub deltas: Deltas<'a>,
    pub stream: Stream,
    times: Times,
    is_stale: bool,
    is_delta: bool,
}

impl<'a, 's> Output<'a, 's> {
    pub(crate) fn new(sink: &'s mut dyn Sink, body_bytes: usize) -> Output<'a, 's> {
        Output {
            sink,
            deltas: Deltas::new(body_bytes),
            stream: Stream::default(),
            times: Times::default(),
            is_stale: false,
            is_delta: false,
        }
    }

    fn begin(&mut self, point: &Point<'a>, family: &Family) -> Result<(), Stop> {
        self.is_stale = point.is_stale();
        self.is_delta = family.is_delta;
        let is_gauge = matches!(family.shape, Shape::Gauge | Shape::UpDown);
        let has_start = !is_gauge && !family.is_delta && !self.is_stale;
        let start_ms = if has_start { milliseconds(point.scalars.start_ns) } else { 0 };
        self.times = Times { time_ms: point.time_ms(), start_ms };
        if self.is_delta {
            let native = (family.shape == Shape::Native && !self.is_stale).then_some(family.kind);
            self.deltas.begin(point, native, self.stream, self.sink)?;
        }
        Ok(())
    }

    #[inline]
    fn float(&mut self, series: &[u8], value: f64) -> Result<(), Stop> {
        let value = if self.is_stale { STALE } else { value };
        if self.is_delta {
            return self.deltas.push(series, value, self.sink);
        }
        Ok(self.sink.samples(series, &[(self.times, value)])?)
    }

    fn native(&mut self, series: &[u8], value: &mut FlatHistogram) -> Result<(), Stop> {
        if self.is_delta {
            return self.deltas.push(series, value.sum, self.sink);
        }
        Ok(self.sink.histogram(series, self.times, value)?)
    }
}

/// Writes points. Its buffers serve all points of a request.
#[derive(Default)]
pub(crate) struct PointWriter<'a> {
    pub family: Family,
    pub point: Point<'a>,
    pub own: OwnLabels<'a>,
    pub labels: PointLabels,
    pub exemplars: Exemplars<'a>,
    bounds: BoundLabels,
    histogram: FlatHistogram,
}

impl<'a> PointWriter<'a> {
    /// Reads a point and finds its defects, so that a point is stored whole or not at all.
    pub(crate) fn read(&mut self, message: &'a [u8], settings: &Settings) -> Result<(), Defect> {
        let PointWriter { family, point, .. } = self;
        point.read(family.kind, message)?;
        let value = point.scalars.value;
        match family.shape {
            Shape::Classic if !point.has_ascending_bounds() => return Err(Defect::Bounds),
            _ if point.is_stale() => {}
            // One such delta would spoil every total that it is part of.
            Shape::Counter if family.is_delta && (value < 0.0 || value.is_nan()) => {
                return Err(Defect::NegativeDelta(value));
            }
            Shape::UpDown if family.is_delta && value.is_nan() => return Err(Defect::NanDelta),
            Shape::Native => histograms::set(&mut self.histogram, family.kind, point)?,
            Shape::Gauge | Shape::UpDown | Shape::Counter | Shape::Classic | Shape::Summary => {}
        }
        self.own.set(&point.attributes, settings)
    }

    /// Writes the point that was read. Returns whether the sink accepts its time.
    pub(crate) fn write(
        &mut self,
        shared: &SharedLabels,
        out: &mut Output<'a, '_>,
    ) -> Result<bool, Stop> {
        self.labels.set(&self.own, shared, self.family.bound_label());
        out.begin(&self.point, &self.family)?;
        if !out.sink.accepts(out.times.time_ms) {
            let series = self.labels.series(&self.family.plain, None);
            out.sink.samples(series, &[(Times::at(out.times.time_ms), 0.0)])?;
            return Ok(false);
        }
        self.exemplars.set(&self.point)?;
        match self.family.shape {
            Shape::Gauge | Shape::UpDown | Shape::Counter | Shape::Native => self.write_one(out)?,
            Shape::Classic => self.write_classic(out)?,
            Shape::Summary => self.write_summary(out)?,
        }
        Ok(true)
    }

    /// The labels of the point that was written, without a suffix or a bound.
    pub(crate) fn plain_series(&mut self) -> &[u8] {
        self.labels.series(&self.family.plain, None)
    }

    fn write_one(&mut self, out: &mut Output<'a, '_>) -> Result<(), Stop> {
        let series = self.labels.series(&self.family.plain, None);
        if self.family.shape == Shape::Native && !out.is_stale {
            out.native(series, &mut self.histogram)?;
        } else {
            out.float(series, self.point.scalars.value)?;
        }
        // Prometheus keeps no exemplars of gauges.
        if self.family.shape == Shape::Gauge {
            return Ok(());
        }
        self.exemplars.write(series, f64::INFINITY, out.sink)
    }

    fn write_classic(&mut self, out: &mut Output<'a, '_>) -> Result<(), Stop> {
        let PointWriter { family, point, labels, exemplars, bounds, .. } = self;
        let count = point.scalars.count as f64;
        if let Some(sum) = point.scalars.sum {
            out.float(labels.series(&family.sum, None), sum)?;
        }
        out.float(labels.series(&family.count, None), count)?;
        let finite = point.bounds.strip_suffix(&[f64::INFINITY]).unwrap_or(&point.bounds);
        let finite = &finite[..finite.len().min(point.values.len())];
        bounds.set(family.bound_label(), finite);
        let mut below = 0.0;
        for (index, (bound, in_bucket)) in finite.iter().zip(&point.values).enumerate() {
            below += in_bucket;
            let series = labels.series(&family.bucket, Some(bounds.get(index)));
            out.float(series, below)?;
            exemplars.write(series, *bound, out.sink)?;
        }
        let series = labels.series(&family.bucket, Some(bounds.get(finite.len())));
        out.float(series, count)?;
        exemplars.write(series, f64::INFINITY, out.sink)
    }

    fn write_summary(&mut self, out: &mut Output<'a, '_>) -> Result<(), Stop> {
        let PointWriter { family, point, labels, bounds, .. } = self;
        out.float(labels.series(&family.sum, None), point.scalars.sum.unwrap_or(0.0))?;
        out.float(labels.series(&family.count, None), point.scalars.count as f64)?;
        // A quantile was not zero at the start.
        out.times.start_ms = 0;
        bounds.set(family.bound_label(), &point.bounds);
        for (index, value) in point.values.iter().enumerate() {
            out.float(labels.series(&family.plain, Some(bounds.get(index))), *value)?;
        }
        Ok(())
    }
}
