//! Exemplars: single observations that point to their traces.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::Labels;
use crate::varint::{put_uvarint, put_varint, take_bytes, take_varint};
use crate::wire::take_fixed64;

/// Most characters in the names and values of an exemplar's labels, as OpenMetrics says.
pub const EXEMPLAR_CHARACTERS_MAX: usize = 128;

/// An observation of a series. Exemplars are ordered by time, and equal only bit for bit.
#[derive(Clone, Debug)]
pub struct Exemplar {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    pub value: f64,
    /// Its own labels, such as `trace_id`.
    pub labels: Labels,
}

impl Exemplar {
    /// Appends its bytes: `docs/dev/formats/record.md`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.timestamp_ms);
        out.extend_from_slice(&self.value.to_le_bytes());
        put_uvarint(out, self.labels.as_bytes().len() as u64);
        out.extend_from_slice(self.labels.as_bytes());
    }

    /// Takes an exemplar off the front; `None` if it is malformed.
    pub fn take(rest: &mut &[u8]) -> Option<Exemplar> {
        let timestamp_ms = take_varint(rest)?;
        let value = f64::from_bits(take_fixed64(rest)?);
        let labels = Labels::from_canonical(Bytes::copy_from_slice(take_bytes(rest)?)).ok()?;
        Some(Exemplar { timestamp_ms, value, labels })
    }

    fn key(&self) -> (i64, u64, &[u8]) {
        (self.timestamp_ms, self.value.to_bits(), self.labels.as_bytes())
    }
}

impl Ord for Exemplar {
    fn cmp(&self, other: &Exemplar) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Exemplar {
    fn partial_cmp(&self, other: &Exemplar) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Exemplar {
    fn eq(&self, other: &Exemplar) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Exemplar {}
