//! The head's frames in the journal: a byte for the kind, then the body. Layout, byte by byte:
//! docs/dev/formats/head-frames.md. A malformed frame is an error, never a panic.

use bytes::Bytes;
use proto::varint::{put_uvarint, put_varint, take_bytes, take_uvarint, take_varint};
use proto::{Labels, SeriesId, TenantName};

use super::parts::{ClosedWindows, PartId};
use crate::StorageError;
use crate::series::{ChunkView, ENCODING_XOR};

/// Kind of a frame with a [`proto::record`].
pub(crate) const KIND_RECORD: u8 = 1;
const KIND_CLOSE: u8 = 2;
const KIND_DROP: u8 = 3;
const KIND_GONE: u8 = 4;
const KIND_CHECKPOINT: u8 = 5;
const KIND_CHECKPOINT_SERIES: u8 = 6;
const KIND_CHECKPOINT_END: u8 = 7;
/// Kind of a frame with a [`proto::record::ShortRecord`].
pub(crate) const KIND_SHORT_RECORD: u8 = 8;
/// Kind of a frame with a [`super::packed_frame::PackedFrame`].
pub(crate) const KIND_PACKED_SERIES: u8 = 9;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedChunk {
    pub part: PartId,
    /// Whether that part is open.
    pub part_open: bool,
    /// Whether it is the series' open chunk.
    pub is_tail: bool,
    pub min_ms: i64,
    pub max_ms: i64,
    pub encoding: u8,
    pub data: Bytes,
}

impl SavedChunk {
    pub fn view(&self) -> ChunkView<'_> {
        let SavedChunk { min_ms, max_ms, encoding, ref data, .. } = *self;
        ChunkView { min_ms, max_ms, encoding, data }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSeries {
    pub tenant: TenantName,
    pub id: SeriesId,
    pub labels: Labels,
    /// Its chunks, oldest first.
    pub chunks: Vec<SavedChunk>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Frame<'a> {
    /// Samples, metadata or exemplars.
    Record(&'a [u8]),
    /// Samples of series that earlier frames have declared.
    ShortRecord(&'a [u8]),
    /// Closes the parts of a window up to this one.
    Close(PartId),
    /// Drops a closed part from the head, because it is in durable blocks.
    Drop(PartId),
    /// Removes series without samples.
    Gone(Vec<(TenantName, SeriesId)>),
    /// Begins a checkpoint of the partition.
    Checkpoint(ClosedWindows),
    /// Some of the checkpoint's series.
    CheckpointSeries(Vec<SavedSeries>),
    /// The same in fewer bytes, and with their spilled chunks.
    PackedSeries(&'a [u8]),
    CheckpointEnd(ClosedWindows),
}

impl Frame<'_> {
    /// Whether its epoch is [`super::Head::blocks_revision`]. Earlier releases write 0 there.
    pub(crate) fn has_blocks_revision(&self) -> bool {
        matches!(self, Frame::Drop(_) | Frame::Checkpoint(_) | Frame::CheckpointEnd(_))
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Frame::Record(record) => {
                out.push(KIND_RECORD);
                out.extend_from_slice(record);
            }
            Frame::ShortRecord(record) => {
                out.push(KIND_SHORT_RECORD);
                out.extend_from_slice(record);
            }
            Frame::Close(part) => {
                out.push(KIND_CLOSE);
                put_part(out, part);
            }
            Frame::Drop(part) => {
                out.push(KIND_DROP);
                put_part(out, part);
            }
            Frame::Gone(series) => {
                out.push(KIND_GONE);
                put_list(out, series, |out, (tenant, id)| put_name(out, tenant, *id));
            }
            Frame::Checkpoint(closed) => {
                out.push(KIND_CHECKPOINT);
                put_closed(out, closed);
            }
            Frame::CheckpointSeries(series) => {
                out.push(KIND_CHECKPOINT_SERIES);
                put_list(out, series, put_saved);
            }
            Frame::PackedSeries(body) => {
                out.push(KIND_PACKED_SERIES);
                out.extend_from_slice(body);
            }
            Frame::CheckpointEnd(closed) => {
                out.push(KIND_CHECKPOINT_END);
                put_closed(out, closed);
            }
        }
    }

    pub fn decode(payload: &[u8]) -> Result<Frame<'_>, StorageError> {
        let (kind, mut rest) = payload.split_first().ok_or_else(malformed)?;
        let rest = &mut rest;
        let frame = match *kind {
            KIND_RECORD => return Ok(Frame::Record(rest)),
            KIND_SHORT_RECORD => return Ok(Frame::ShortRecord(rest)),
            KIND_PACKED_SERIES => return Ok(Frame::PackedSeries(rest)),
            KIND_CLOSE => take_part(rest).map(Frame::Close),
            KIND_DROP => take_part(rest).map(Frame::Drop),
            KIND_GONE => take_list(rest, take_name).map(Frame::Gone),
            KIND_CHECKPOINT => take_closed(rest).map(Frame::Checkpoint),
            KIND_CHECKPOINT_SERIES => take_list(rest, take_saved).map(Frame::CheckpointSeries),
            KIND_CHECKPOINT_END => take_closed(rest).map(Frame::CheckpointEnd),
            _ => None,
        };
        frame.filter(|_| rest.is_empty()).ok_or_else(malformed)
    }
}

pub(crate) fn malformed() -> StorageError {
    StorageError::corrupt("a head frame", "its body makes no sense")
}

pub(crate) fn put_part(out: &mut Vec<u8>, part: &PartId) {
    put_varint(out, part.window_start_ms);
    put_uvarint(out, u64::from(part.number));
}

pub(crate) fn take_part(rest: &mut &[u8]) -> Option<PartId> {
    Some(PartId { window_start_ms: take_varint(rest)?, number: take_u32(rest)? })
}

pub(crate) fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    u32::try_from(take_uvarint(rest)?).ok()
}

fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_uvarint(out, items.len() as u64);
    items.iter().for_each(|item| put(out, item));
}

pub(crate) fn take_list<'a, T>(
    rest: &mut &'a [u8],
    take: impl Fn(&mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let count = usize::try_from(take_uvarint(rest)?).ok()?;
    // Every item has at least one byte. Without this check a damaged count could allocate anything.
    if count > rest.len() {
        return None;
    }
    (0..count).map(|_| take(rest)).collect()
}

pub(crate) fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    put_uvarint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn put_name(out: &mut Vec<u8>, tenant: &TenantName, id: SeriesId) {
    put_slice(out, tenant.as_str().as_bytes());
    out.extend_from_slice(&id.to_bytes());
}

fn take_name(rest: &mut &[u8]) -> Option<(TenantName, SeriesId)> {
    let name = std::str::from_utf8(take_bytes(rest)?).ok()?;
    let (id, after) = rest.split_first_chunk::<16>()?;
    *rest = after;
    Some((TenantName::new(name).ok()?, SeriesId::from_bytes(*id)))
}

fn put_closed(out: &mut Vec<u8>, closed: &ClosedWindows) {
    put_part(out, &closed.floor);
    put_list(out, &closed.next, put_part);
}

fn take_closed(rest: &mut &[u8]) -> Option<ClosedWindows> {
    Some(ClosedWindows { floor: take_part(rest)?, next: take_list(rest, take_part)? })
}

fn put_saved(out: &mut Vec<u8>, series: &SavedSeries) {
    put_name(out, &series.tenant, series.id);
    put_slice(out, series.labels.as_bytes());
    put_list(out, &series.chunks, |out, chunk| {
        let encoding = chunk.encoding - ENCODING_XOR;
        out.push(u8::from(chunk.part_open) | u8::from(chunk.is_tail) << 1 | encoding << 2);
        put_part(out, &chunk.part);
        put_varint(out, chunk.min_ms);
        put_varint(out, chunk.max_ms);
        put_slice(out, &chunk.data);
    });
}

fn take_saved(rest: &mut &[u8]) -> Option<SavedSeries> {
    let (tenant, id) = take_name(rest)?;
    let labels = Bytes::copy_from_slice(take_bytes(rest)?);
    let labels = Labels::from_canonical(labels).ok()?;
    Some(SavedSeries { tenant, id, labels, chunks: take_list(rest, take_chunk)? })
}

fn take_chunk(rest: &mut &[u8]) -> Option<SavedChunk> {
    let (flags, after) = rest.split_first()?;
    *rest = after;
    let part = take_part(rest)?;
    Some(SavedChunk {
        part,
        part_open: flags & 1 != 0,
        is_tail: flags & 2 != 0,
        min_ms: take_varint(rest)?,
        max_ms: take_varint(rest)?,
        encoding: ENCODING_XOR + (flags >> 2 & 7),
        data: Bytes::copy_from_slice(take_bytes(rest)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frames() -> Vec<Frame<'static>> {
        let part = PartId { window_start_ms: -7_200_000, number: 3 };
        let closed = ClosedWindows {
            floor: PartId { window_start_ms: i64::MIN, number: 2 },
            next: vec![PartId { window_start_ms: 7_200_000, number: 4 }, part],
        };
        let tenant = TenantName::new("a").unwrap();
        let chunk = SavedChunk {
            part,
            part_open: true,
            is_tail: false,
            min_ms: -5,
            max_ms: 9,
            encoding: 3,
            data: Bytes::from_static(b"xyz"),
        };
        let labels = Labels::from_pairs([("a", "b")]).unwrap();
        let id = SeriesId(77);
        let saved = SavedSeries { tenant: tenant.clone(), id, labels, chunks: vec![chunk] };
        vec![
            Frame::Record(b"abc"),
            Frame::ShortRecord(b"abc"),
            Frame::Close(part),
            Frame::Drop(part),
            Frame::Gone(vec![(tenant, id)]),
            Frame::Checkpoint(closed.clone()),
            Frame::CheckpointSeries(vec![saved]),
            Frame::CheckpointEnd(closed),
        ]
    }

    #[test]
    fn frames_round_trip_and_short_ones_are_errors() {
        for frame in frames() {
            let mut bytes = vec![];
            frame.encode(&mut bytes);
            assert_eq!(Frame::decode(&bytes).unwrap(), frame);
            if !matches!(frame, Frame::Record(_) | Frame::ShortRecord(_)) {
                assert!(Frame::decode(&bytes[..bytes.len() - 1]).is_err(), "{frame:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>, kind in 0u8..10) {
            let mut payload = vec![kind];
            payload.extend(bytes);
            let _ = Frame::decode(&payload);
        }
    }
}
