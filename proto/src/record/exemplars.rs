//! The record of exemplars.

use bytes::Bytes;

use super::{KIND_EXEMPLARS, RecordError, put_head, put_slice, seal, take_count, take_head};
use crate::varint::{put_uvarint, take_bytes, take_uvarint};
use crate::{Epoch, Exemplar, Labels, TenantName};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExemplarBatch {
    pub tenant: TenantName,
    /// Epoch of the tenant's ring when the request was routed.
    pub epoch: Epoch,
    /// How many exemplars the tenant may keep. It is journaled, so that a replay keeps the same.
    pub kept_max: u64,
    pub entries: Vec<(Labels, Exemplar)>,
}

impl ExemplarBatch {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut plain = Vec::new();
        put_head(&mut plain, &self.tenant, self.epoch);
        put_uvarint(&mut plain, self.kept_max);
        put_uvarint(&mut plain, self.entries.len() as u64);
        for (series, exemplar) in &self.entries {
            put_slice(&mut plain, series.as_bytes());
            exemplar.encode(&mut plain);
        }
        seal(out, KIND_EXEMPLARS, &plain);
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Result<ExemplarBatch, RecordError> {
        let (tenant, epoch) = take_head(rest)?;
        let kept_max = take_uvarint(rest).ok_or(RecordError::Malformed("limit"))?;
        let mut entries = Vec::new();
        for _ in 0..take_count(rest, 11)? {
            let series = take_bytes(rest).ok_or(RecordError::Malformed("labels"))?;
            let series = Labels::from_canonical(Bytes::copy_from_slice(series))?;
            entries.push((series, Exemplar::take(rest).ok_or(RecordError::Malformed("exemplar"))?));
        }
        Ok(ExemplarBatch { tenant, epoch, kept_max, entries })
    }
}
