//! Requests that are encoded once. Each round patches only timestamps, values and pod generations,
//! which have a fixed width and offset.

use bytes::Bytes;
use proto::TenantName;
use proto::remote_write::RequestWriter;

use super::BenchError;
use super::encoding::Encoder;
use super::options::WriteOptions;
use super::series::{GENERATION_DIGITS, SERIES_PER_TARGET, SeriesPlan};

/// Width of a timestamp's varint for every time from 1971 to 2109.
const TIMESTAMP_BYTES: usize = 6;
/// A series ends with its value, the tag of the timestamp, and the timestamp.
const VALUE_BEFORE_END: usize = 8 + 1 + TIMESTAMP_BYTES;

/// One request of up to `--samples-per-request` series with one sample each.
pub(super) struct Template {
    pub(super) tenant: TenantName,
    plan: SeriesPlan,
    pub(super) first_series: u32,
    offsets: Vec<Offsets>,
    protobuf: Vec<u8>,
    compressed: Vec<u8>,
    snappy: snap::raw::Encoder,
    /// For requests that cannot be patched.
    encoder: Option<Encoder>,
}

/// Offsets of the bytes of a series that change.
#[derive(Clone, Copy, Debug)]
struct Offsets {
    generation: u32,
    end: u32,
}

impl Template {
    pub(super) fn all(
        options: &WriteOptions,
        plan: &SeriesPlan,
        first_ms: i64,
    ) -> Result<Vec<Template>, BenchError> {
        let mut all = Vec::new();
        for tenant in 0..options.tenants {
            let name = TenantName::new(&format!("bench-{tenant}"))
                .map_err(|error| BenchError::Series(error.to_string()))?;
            for first in (0..options.series).step_by(options.samples_per_request as usize) {
                let end = options.series.min(first.saturating_add(options.samples_per_request));
                let template = Template::new(name.clone(), plan, first..end, first_ms)?;
                all.push(Template { encoder: Encoder::of(options, first..end), ..template });
            }
        }
        Ok(all)
    }

    fn new(
        tenant: TenantName,
        plan: &SeriesPlan,
        series: std::ops::Range<u32>,
        first_ms: i64,
    ) -> Result<Template, BenchError> {
        let mut template = Template {
            tenant,
            plan: plan.clone(),
            first_series: series.start,
            offsets: Vec::with_capacity(series.len()),
            protobuf: Vec::new(),
            compressed: Vec::new(),
            snappy: snap::raw::Encoder::new(),
            encoder: None,
        };
        let mut request = RequestWriter::default();
        for series in series {
            template.push(&mut request, series, first_ms)?;
        }
        template.protobuf = request.as_bytes().to_vec();
        let room = snap::raw::max_compress_len(template.protobuf.len());
        template.compressed.resize(room, 0);
        Ok(template)
    }

    /// Adds a series to the request and records its offsets.
    fn push(
        &mut self,
        request: &mut RequestWriter,
        series: u32,
        timestamp_ms: i64,
    ) -> Result<(), BenchError> {
        let labels = self.plan.labels(series, 0);
        let labels = labels.map_err(|error| BenchError::Series(error.to_string()))?;
        let start = request.as_bytes().len();
        request.series(&labels, &[(timestamp_ms, 0.0)]);
        let encoded = &request.as_bytes()[start..];
        let pod = self.plan.pod(series / SERIES_PER_TARGET, 0);
        let found = encoded.windows(pod.len()).position(|window| window == pod.as_bytes());
        let pod_at =
            found.ok_or_else(|| BenchError::Series(format!("series {series} has no pod")))?;
        let generation = start + pod_at + pod.len() - GENERATION_DIGITS;
        self.offsets.push(Offsets {
            generation: offset(generation)?,
            end: offset(request.as_bytes().len())?,
        });
        Ok(())
    }

    pub(super) fn samples(&self) -> u64 {
        self.offsets.len() as u64
    }

    /// The body of a round. `age_ms` is the sample time since the first round.
    pub(super) fn body(&mut self, round: u64, timestamp_ms: i64, age_ms: i64) -> Option<Bytes> {
        if let Some(encoder) = &mut self.encoder {
            return encoder.body(&self.plan, round, timestamp_ms, age_ms);
        }
        let time = fixed_varint(timestamp_ms)?;
        let mut target = None;
        let mut digits = [b'0'; GENERATION_DIGITS];
        for (i, offsets) in self.offsets.iter().enumerate() {
            let series = self.first_series + i as u32;
            if target != Some(series / SERIES_PER_TARGET) {
                target = Some(series / SERIES_PER_TARGET);
                digits = hex(self.plan.generation(series / SERIES_PER_TARGET, age_ms));
            }
            let generation = offsets.generation as usize;
            let end = offsets.end as usize;
            self.protobuf[generation..generation + GENERATION_DIGITS].copy_from_slice(&digits);
            let value = self.plan.value(series, round).to_bits().to_le_bytes();
            let value_at = end - VALUE_BEFORE_END;
            self.protobuf[value_at..value_at + 8].copy_from_slice(&value);
            self.protobuf[end - TIMESTAMP_BYTES..end].copy_from_slice(&time);
        }
        let length = self.snappy.compress(&self.protobuf, &mut self.compressed).ok()?;
        Some(Bytes::copy_from_slice(&self.compressed[..length]))
    }
}

fn offset(bytes: usize) -> Result<u32, BenchError> {
    u32::try_from(bytes).map_err(|_| BenchError::Series("a request has more than 4 GiB".to_owned()))
}

/// A varint of exactly [`TIMESTAMP_BYTES`]; `None` if the time needs another width.
fn fixed_varint(timestamp_ms: i64) -> Option<[u8; TIMESTAMP_BYTES]> {
    let value = u64::try_from(timestamp_ms).ok().filter(|v| (1 << 35..1 << 42).contains(v))?;
    let mut bytes = [0; TIMESTAMP_BYTES];
    for (i, byte) in bytes.iter_mut().enumerate() {
        *byte = (value >> (7 * i)) as u8 & 0x7f | 0x80;
    }
    bytes[TIMESTAMP_BYTES - 1] &= 0x7f;
    Some(bytes)
}

fn hex(generation: u64) -> [u8; GENERATION_DIGITS] {
    let mut digits = [b'0'; GENERATION_DIGITS];
    for (i, digit) in digits.iter_mut().rev().enumerate() {
        *digit = b"0123456789abcdef"[(generation >> (4 * i) & 0xf) as usize];
    }
    digits
}
