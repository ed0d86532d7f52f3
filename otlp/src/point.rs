//! A data point of any kind. One [`Point`] is used again for all points of a request.

use proto::wire::Field;

use crate::defect::{ATTRIBUTES_MAX, BUCKETS_MAX, Defect, EXEMPLARS_MAX};
use crate::messages::{Attribute, Kind, bytes, double, each_field, fixed64, sint32, varint};

const NO_RECORDED_VALUE: u64 = 1;

/// The single fields of a point.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scalars<'a> {
    pub start_ns: u64,
    pub time_ns: u64,
    flags: u64,
    /// Of a gauge or a sum.
    pub value: f64,
    pub count: u64,
    pub sum: Option<f64>,
    pub scale: i32,
    pub zero_count: u64,
    pub zero_threshold: f64,
    /// The messages `Buckets` of an exponential histogram.
    pub positive: &'a [u8],
    pub negative: &'a [u8],
    /// The number of exemplars beyond [`EXEMPLARS_MAX`].
    pub further_exemplars: u64,
}

/// A list takes one item more than its limit, so that an excess shows.
#[derive(Default)]
pub(crate) struct Point<'a> {
    pub message: &'a [u8],
    pub scalars: Scalars<'a>,
    pub attributes: Vec<Attribute<'a>>,
    pub exemplars: Vec<&'a [u8]>,
    /// The upper bounds of a histogram, or the quantiles of a summary.
    pub bounds: Vec<f64>,
    /// The observations in each bucket, or the value at each quantile.
    pub values: Vec<f64>,
}

impl<'a> Point<'a> {
    pub(crate) fn read(&mut self, kind: Kind, message: &'a [u8]) -> Result<(), Defect> {
        self.message = message;
        self.scalars = Scalars::default();
        self.attributes.clear();
        self.exemplars.clear();
        self.bounds.clear();
        self.values.clear();
        match kind {
            Kind::Gauge | Kind::Sum => {
                each_field(message, "NumberDataPoint", |n, field| self.take_of_number(n, field))
            }
            Kind::Histogram => each_field(message, "HistogramDataPoint", |n, field| {
                self.take_of_histogram(n, field)
            }),
            Kind::ExponentialHistogram => {
                each_field(message, "ExponentialHistogramDataPoint", |n, field| {
                    self.take_of_exponential(n, field)
                })
            }
            Kind::Summary => {
                each_field(message, "SummaryDataPoint", |n, field| self.take_of_summary(n, field))
            }
        }?;
        if self.scalars.time_ns == 0 {
            return Err(Defect::NoTime);
        }
        if self.bounds.len().max(self.values.len()) > BUCKETS_MAX {
            return Err(Defect::TooManyBuckets);
        }
        if kind == Kind::Histogram {
            self.join_equal_bounds();
        }
        Ok(())
    }

    /// Makes one bucket of neighbours with the same upper bound, since they would be one series.
    fn join_equal_bounds(&mut self) {
        if !self.bounds.windows(2).any(|pair| pair[0] == pair[1]) {
            return;
        }
        let mut kept = 0;
        for at in 0..self.values.len() {
            if at > 0 && self.bounds.get(at).is_some_and(|bound| *bound == self.bounds[at - 1]) {
                self.values[kept - 1] += self.values[at];
            } else {
                self.values[kept] = self.values[at];
                kept += 1;
            }
        }
        self.values.truncate(kept);
        self.bounds.dedup();
    }

    pub(crate) fn has_ascending_bounds(&self) -> bool {
        self.bounds.is_sorted_by(|a, b| a < b) && !self.bounds.iter().any(|bound| bound.is_nan())
    }

    pub(crate) fn time_ms(&self) -> i64 {
        milliseconds(self.scalars.time_ns)
    }

    /// Whether the point says that its series has ended.
    pub(crate) fn is_stale(&self) -> bool {
        self.scalars.flags & NO_RECORDED_VALUE != 0
    }

    #[inline]
    fn take_of_number(&mut self, number: u64, field: Field<'a>) -> Option<()> {
        match number {
            4 => self.scalars.value = double(field)?,
            5 => self.take_exemplar(bytes(field)?),
            6 => self.scalars.value = fixed64(field)? as i64 as f64,
            7 => self.take_attribute(bytes(field)?)?,
            8 => self.scalars.flags = varint(field)?,
            _ => self.take_time(number, field)?,
        }
        Some(())
    }

    fn take_of_histogram(&mut self, number: u64, field: Field<'a>) -> Option<()> {
        match number {
            4 => self.scalars.count = fixed64(field)?,
            5 => self.scalars.sum = Some(double(field)?),
            6 => take_words(field, &mut self.values, |count| count as f64)?,
            7 => take_words(field, &mut self.bounds, f64::from_bits)?,
            8 => self.take_exemplar(bytes(field)?),
            9 => self.take_attribute(bytes(field)?)?,
            10 => self.scalars.flags = varint(field)?,
            _ => self.take_time(number, field)?,
        }
        Some(())
    }

    fn take_of_exponential(&mut self, number: u64, field: Field<'a>) -> Option<()> {
        match number {
            1 => self.take_attribute(bytes(field)?)?,
            4 => self.scalars.count = fixed64(field)?,
            5 => self.scalars.sum = Some(double(field)?),
            6 => self.scalars.scale = sint32(field)?,
            7 => self.scalars.zero_count = fixed64(field)?,
            8 => self.scalars.positive = bytes(field)?,
            9 => self.scalars.negative = bytes(field)?,
            10 => self.scalars.flags = varint(field)?,
            11 => self.take_exemplar(bytes(field)?),
            14 => self.scalars.zero_threshold = double(field)?,
            _ => self.take_time(number, field)?,
        }
        Some(())
    }

    fn take_of_summary(&mut self, number: u64, field: Field<'a>) -> Option<()> {
        match number {
            4 => self.scalars.count = fixed64(field)?,
            5 => self.scalars.sum = Some(double(field)?),
            6 => self.take_quantile(bytes(field)?)?,
            7 => self.take_attribute(bytes(field)?)?,
            8 => self.scalars.flags = varint(field)?,
            _ => self.take_time(number, field)?,
        }
        Some(())
    }

    #[inline]
    fn take_time(&mut self, number: u64, field: Field<'a>) -> Option<()> {
        match number {
            2 => self.scalars.start_ns = fixed64(field)?,
            3 => self.scalars.time_ns = fixed64(field)?,
            _ => {}
        }
        Some(())
    }

    #[inline]
    fn take_attribute(&mut self, message: &'a [u8]) -> Option<()> {
        if self.attributes.len() <= ATTRIBUTES_MAX {
            self.attributes.push(Attribute::read(message).ok()?);
        }
        Some(())
    }

    fn take_exemplar(&mut self, message: &'a [u8]) {
        if self.exemplars.len() < EXEMPLARS_MAX {
            self.exemplars.push(message);
        } else {
            self.scalars.further_exemplars += 1;
        }
    }

    fn take_quantile(&mut self, message: &[u8]) -> Option<()> {
        let mut quantile = 0.0;
        let mut value = 0.0;
        let read = each_field(message, "ValueAtQuantile", |number, field| {
            match number {
                1 => quantile = double(field)?,
                2 => value = double(field)?,
                _ => {}
            }
            Some(())
        });
        if self.bounds.len() <= BUCKETS_MAX {
            self.bounds.push(quantile);
            self.values.push(value);
        }
        read.ok()
    }
}

pub(crate) fn milliseconds(nanoseconds: u64) -> i64 {
    (nanoseconds / 1_000_000) as i64
}

/// Appends the items of a repeated field of 8 bytes each, packed or not.
fn take_words(field: Field<'_>, list: &mut Vec<f64>, convert: impl Fn(u64) -> f64) -> Option<()> {
    let room = (BUCKETS_MAX + 1).saturating_sub(list.len());
    if let Field::Bytes(packed) = field {
        let (words, rest) = packed.as_chunks::<8>();
        list.extend(words.iter().take(room).map(|word| convert(u64::from_le_bytes(*word))));
        return rest.is_empty().then_some(());
    }
    let word = fixed64(field)?;
    if room > 0 {
        list.push(convert(word));
    }
    Some(())
}
