//! Samples of raw chunks, whatever their encoding.

use std::cmp::Ordering;
use std::sync::Arc;

use proto::histogram::FloatHistogram;
use proto::{STALE_NAN_BITS, cmp_values};

use super::{
    ChunkError, ChunkIter, ENCODING_DECIMAL, ENCODING_XOR2, HistogramIter, Xor2Iter, decimal,
    has_histograms,
};
use crate::series::Chunk;

/// The value of a sample. A stale marker is a float, also in a chunk of histograms.
#[derive(Clone, Debug)]
pub enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl Value {
    /// Of two copies of a sample the greater one wins. Queries decide in the same way.
    pub fn cmp_copies(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Float(a), Value::Float(b)) => cmp_values(*a, *b),
            (Value::Float(_), Value::Histogram(_)) => Ordering::Less,
            (Value::Histogram(_), Value::Float(_)) => Ordering::Greater,
            (Value::Histogram(a), Value::Histogram(b)) => a.cmp_copies(b),
        }
    }
}

pub fn for_each_sample(chunk: &Chunk, mut visit: impl FnMut(i64, Value)) -> Result<(), ChunkError> {
    let stale = Value::Float(f64::from_bits(STALE_NAN_BITS));
    match chunk.encoding {
        encoding if has_histograms(encoding) => {
            for sample in HistogramIter::new(chunk.encoding, &chunk.data)? {
                let (time_ms, histogram) = sample?;
                visit(time_ms, histogram.map_or(stale.clone(), Value::Histogram));
            }
            Ok(())
        }
        ENCODING_DECIMAL => {
            let mut times = Vec::new();
            let mut values = Vec::new();
            decimal::decode_into(&chunk.data, i64::MIN, i64::MAX, &mut times, &mut values)?;
            visit_floats(times.into_iter().zip(values).map(Ok), visit)
        }
        ENCODING_XOR2 => visit_floats(Xor2Iter::new(&chunk.data)?, visit),
        other => visit_floats(ChunkIter::new(other, &chunk.data)?, visit),
    }
}

fn visit_floats(
    samples: impl Iterator<Item = Result<(i64, f64), ChunkError>>,
    mut visit: impl FnMut(i64, Value),
) -> Result<(), ChunkError> {
    for sample in samples {
        let (time_ms, value) = sample?;
        visit(time_ms, Value::Float(value));
    }
    Ok(())
}
