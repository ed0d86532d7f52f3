//! Native histograms of data points, and the sum of two.

use proto::histogram::{
    CUSTOM_SCHEMA, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, FlatHistogram,
};
use proto::varint::take_uvarint;
use proto::wire::Field;

use crate::defect::{BUCKETS_MAX, Defect};
use crate::messages::{Kind, each_field, sint32};
use crate::point::{Point, Scalars};

/// Replaces a threshold of 0. Stored histograms have it, and a lower one would be a counter reset.
const ZERO_THRESHOLD: f64 = 1e-128;
/// Below this, floats count exactly.
const EXACT_COUNT_MAX: f64 = (1u64 << 53) as f64;

/// Sets `histogram` to a point of an exponential histogram, or of one with explicit bounds.
pub(crate) fn set(
    histogram: &mut FlatHistogram,
    kind: Kind,
    point: &Point<'_>,
) -> Result<(), Defect> {
    histogram.clear();
    histogram.count = point.scalars.count as f64;
    histogram.sum = point.scalars.sum.unwrap_or(0.0);
    if kind == Kind::ExponentialHistogram {
        set_exponential(histogram, &point.scalars)?;
    } else {
        set_custom(histogram, point);
    }
    check_count(histogram)
}

fn set_exponential(histogram: &mut FlatHistogram, point: &Scalars<'_>) -> Result<(), Defect> {
    if point.scale < EXPONENTIAL_SCHEMA_MIN {
        return Err(Defect::Scale(point.scale));
    }
    histogram.schema = point.scale.min(EXPONENTIAL_SCHEMA_MAX);
    histogram.zero_threshold =
        if point.zero_threshold == 0.0 { ZERO_THRESHOLD } else { point.zero_threshold };
    histogram.zero_count = point.zero_count as f64;
    let halvings = point.scale.abs_diff(histogram.schema);
    read_buckets(point.positive, halvings, &mut histogram.positive)?;
    read_buckets(point.negative, halvings, &mut histogram.negative)
}

fn set_custom(histogram: &mut FlatHistogram, point: &Point<'_>) {
    histogram.schema = CUSTOM_SCHEMA;
    // The last bucket of a native histogram always ends at infinity.
    let bounds = point.bounds.strip_suffix(&[f64::INFINITY]).unwrap_or(&point.bounds);
    histogram.custom_values.extend_from_slice(bounds);
    let buckets = (0..).zip(point.values.iter().copied());
    histogram.positive.extend(buckets.filter(|(_, count)| *count > 0.0));
    // A point may have only count and sum.
    if point.values.is_empty() && bounds.is_empty() {
        histogram.positive.push((0, histogram.count));
    }
}

/// Observations of NaN are in no bucket, and make the sum NaN.
fn check_count(histogram: &FlatHistogram) -> Result<(), Defect> {
    let count = histogram.count;
    let buckets = histogram.positive.iter().chain(&histogram.negative);
    let in_buckets = buckets.fold(histogram.zero_count, |sum, (_, count)| sum + count);
    let has_nan = histogram.sum.is_nan() && in_buckets < count;
    if in_buckets == count || has_nan || count >= EXACT_COUNT_MAX {
        return Ok(());
    }
    Err(Defect::Count { count, in_buckets })
}

/// Reads a message `Buckets`, with its resolution halved so many times.
fn read_buckets(message: &[u8], halvings: u32, out: &mut Vec<(i32, f64)>) -> Result<(), Defect> {
    let mut index = 0;
    each_field(message, "Buckets", |number, field| {
        if number == 1 {
            index = i64::from(sint32(field)?);
        }
        Some(())
    })?;
    let mut added = Ok(());
    each_field(message, "Buckets", |number, field| {
        if number != 2 {
            return Some(());
        }
        each_varint(field, |count| {
            if count > 0 && added.is_ok() {
                // OTLP's bucket 0 begins at 1, where that of Prometheus ends.
                added = add_bucket(out, (index >> halvings.min(63)) + 1, count as f64);
            }
            index += 1;
        })
    })?;
    added
}

/// Visits the items of a repeated field, packed or not.
fn each_varint(field: Field<'_>, mut visit: impl FnMut(u64)) -> Option<()> {
    match field {
        Field::Varint(number) => visit(number),
        Field::Bytes(mut packed) => {
            while !packed.is_empty() {
                visit(take_uvarint(&mut packed)?);
            }
        }
        Field::Fixed64(_) | Field::Fixed32(_) => return None,
    }
    Some(())
}

fn add_bucket(buckets: &mut Vec<(i32, f64)>, index: i64, count: f64) -> Result<(), Defect> {
    let index = i32::try_from(index).map_err(|_| Defect::BucketIndex)?;
    if let Some((_, sum)) = buckets.last_mut().filter(|(last, _)| *last == index) {
        *sum += count;
    } else if buckets.len() < BUCKETS_MAX {
        buckets.push((index, count));
    } else {
        return Err(Defect::TooManyBuckets);
    }
    Ok(())
}

/// Whether two histograms have buckets that [`add`] can join.
pub(crate) fn can_add(one: &FlatHistogram, other: &FlatHistogram) -> bool {
    (one.schema == CUSTOM_SCHEMA) == (other.schema == CUSTOM_SCHEMA)
        && one.custom_values == other.custom_values
        && one.zero_threshold == other.zero_threshold
}

/// Adds a histogram at the lower resolution of the two. The buckets of `sum` are then in no order,
/// until [`join_buckets`]: a sort for each of many histograms would take quadratic time.
pub(crate) fn add(sum: &mut FlatHistogram, other: &FlatHistogram) {
    let schema = sum.schema.min(other.schema);
    let own_halvings = sum.schema.abs_diff(schema);
    let other_halvings = other.schema.abs_diff(schema);
    for (own, others) in
        [(&mut sum.positive, &other.positive), (&mut sum.negative, &other.negative)]
    {
        if own_halvings > 0 {
            own.iter_mut().for_each(|(index, _)| *index = halved(*index, own_halvings));
        }
        own.extend(others.iter().map(|(index, count)| (halved(*index, other_halvings), *count)));
    }
    sum.schema = schema;
    sum.zero_count += other.zero_count;
    sum.count += other.count;
    sum.sum += other.sum;
}

fn halved(index: i32, halvings: u32) -> i32 {
    (((i64::from(index) - 1) >> halvings) + 1) as i32
}

/// Sorts the buckets, and joins those with one index.
pub(crate) fn join_buckets(histogram: &mut FlatHistogram) {
    for buckets in [&mut histogram.positive, &mut histogram.negative] {
        buckets.sort_by_key(|(index, _)| *index);
        buckets.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                kept.1 += next.1;
            }
            is_same
        });
    }
}
