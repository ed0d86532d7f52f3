//! The frame of a checkpoint that has each tenant, label pair and part once, and refers to spilled
//! chunks. A replay restores it without decoding a chunk. Layout: docs/dev/formats/head-frames.md.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;

use proto::labels::{LABELS_MAX, check_canonical, split_label};
use proto::varint::{put_uvarint, put_varint, take_bytes, take_uvarint, take_varint};
use proto::{SeriesId, TenantName};

use super::chunks::{CHUNK_BYTES, SPILLED_BYTES_MAX, SPILLED_OFFSET_MAX};
use super::frame::{KIND_PACKED_SERIES, put_part, put_slice, take_list, take_part, take_u32};
use super::options::CHUNK_SAMPLES_MAX;
use super::partition::Partition;
use super::parts::{PartId, PartIndex};
use super::select::{ALL_CHUNKS, ChunkRef};
use super::symbols::Symbols;
use crate::chunk::{XorState, sample_count};
use crate::packed::PairNumbers;
use crate::series::{ChunkView, ENCODING_XOR};

const FLAG_SPILLED: u8 = 1;
const FLAG_TAIL: u8 = 2;

/// Builds a frame from series of one partition, under its lock.
#[derive(Default)]
pub(crate) struct FrameWriter {
    tenants: Dictionary,
    pairs: Dictionary,
    parts: Dictionary,
    series: Vec<u8>,
    count: u64,
    /// The pairs of the previous series, most of which the next one has too.
    previous: Vec<u32>,
    chunks: Vec<u8>,
}

/// A list whose items are numbered in the order of their first use.
#[derive(Default)]
struct Dictionary {
    numbers: PairNumbers,
    items: Vec<u8>,
    count: u32,
}

/// A decoded frame. All numbers in it are valid, and all label sets canonical.
#[derive(Debug, Default)]
pub(crate) struct PackedFrame<'a> {
    pub tenants: Vec<TenantName>,
    pub pairs: Vec<FramePair<'a>>,
    /// Each with whether it is open.
    pub parts: Vec<(PartId, bool)>,
    pub series: Vec<FrameSeries>,
    pub numbers: Vec<u32>,
    pub chunks: Vec<FrameChunk<'a>>,
}

#[derive(Debug)]
pub(crate) struct FramePair<'a> {
    pub name: &'a str,
    pub canonical: &'a [u8],
}

#[derive(Debug)]
pub(crate) struct FrameSeries {
    pub tenant: usize,
    pub id: SeriesId,
    /// Its pairs in [`PackedFrame::numbers`].
    pub numbers: Range<usize>,
    pub chunks: Range<usize>,
}

#[derive(Debug)]
pub(crate) struct FrameChunk<'a> {
    pub part: usize,
    /// Without data if it is spilled.
    pub view: ChunkView<'a>,
    pub kind: ChunkKind,
}

#[derive(Debug)]
pub(crate) enum ChunkKind {
    Closed,
    Spilled { offset: u64, bytes: u32, checksum: u32, samples: u16 },
    Tail(XorState),
}

impl Dictionary {
    #[inline]
    fn number(&mut self, key: u32, near: Option<u32>, put: impl FnOnce(&mut Vec<u8>)) -> u32 {
        let Dictionary { numbers, items, count } = self;
        let Ok(number) = numbers.number(key.into(), near, || {
            put(items);
            *count += 1;
            Ok::<u32, Infallible>(*count - 1)
        });
        number
    }

    /// The same for a short list, whose newest item is the most likely one.
    #[inline]
    fn number_of_few(&mut self, key: u32, put: impl FnOnce(&mut Vec<u8>)) -> u32 {
        self.number(key, self.count.checked_sub(1), put)
    }
}

impl FrameWriter {
    /// About the length of the frame so far.
    pub fn bytes(&self) -> usize {
        self.series.len() + self.pairs.items.len() + self.tenants.items.len()
    }

    /// Adds a series. If its chunks in memory have more than `bytes_max`, it adds only the spilled
    /// ones and returns `false`.
    pub fn add(
        &mut self,
        partition: &Partition,
        slot: u32,
        symbols: &Symbols,
        bytes_max: usize,
    ) -> bool {
        let hot = partition.hot.at(slot);
        let tenant = self.tenants.number_of_few(hot.tenant, |out| {
            put_slice(out, partition.tenant(hot.tenant).name.as_str().as_bytes());
        });
        put_uvarint(&mut self.series, tenant.into());
        self.series.extend_from_slice(&hot.id.to_bytes());
        self.put_pairs(partition, slot, symbols);
        let mut count = self.collect_chunks(partition, slot, false);
        let fits = self.chunks.len() <= bytes_max;
        if !fits {
            count = self.collect_chunks(partition, slot, true);
        }
        put_uvarint(&mut self.series, count);
        self.series.extend_from_slice(&self.chunks);
        self.count += 1;
        fits
    }

    fn put_pairs(&mut self, partition: &Partition, slot: u32, symbols: &Symbols) {
        let mut count = 0;
        for pair in partition.pairs_of(slot) {
            let near = self.previous.get(count).copied();
            let number = self.pairs.number(pair, near, |out| put_slice(out, symbols.pair(pair)));
            match self.previous.get_mut(count) {
                Some(previous) => *previous = number,
                None => self.previous.push(number),
            }
            count += 1;
        }
        put_uvarint(&mut self.series, count as u64);
        for number in &self.previous[..count] {
            put_uvarint(&mut self.series, u64::from(*number));
        }
    }

    /// Encodes the chunks of a series, and returns their number.
    fn collect_chunks(&mut self, partition: &Partition, slot: u32, only_spilled: bool) -> u64 {
        self.chunks.clear();
        let mut count = 0;
        partition.visit_chunks(slot, ALL_CHUNKS, &mut |chunk| {
            if journal::planted!("checkpoint-without-open-chunks") && chunk.is_tail {
                return;
            }
            if !only_spilled || chunk.spilled().is_some() {
                self.put_chunk(partition, slot, &chunk);
                count += 1;
            }
        });
        count
    }

    fn put_chunk(&mut self, partition: &Partition, slot: u32, chunk: &ChunkRef<'_>) {
        let number = self.part_number(partition, chunk.part);
        let ChunkView { min_ms, max_ms, encoding, data } = chunk.view;
        let spilled = chunk.spilled().and_then(|line| Some((line, line.offset()?)));
        let flags = match spilled {
            Some(_) => FLAG_SPILLED,
            None if chunk.is_tail => FLAG_TAIL,
            None => 0,
        };
        let out = &mut self.chunks;
        out.push(flags | (encoding - ENCODING_XOR) << 2);
        put_uvarint(out, number.into());
        put_varint(out, min_ms.wrapping_sub(partition.parts.at(chunk.part).id.window_start_ms));
        put_uvarint(out, max_ms.abs_diff(min_ms));
        if let Some((line, offset)) = spilled {
            put_uvarint(out, offset);
            put_uvarint(out, line.bytes.into());
            out.extend_from_slice(&line.checksum.to_le_bytes());
            return put_uvarint(out, line.samples.into());
        }
        put_slice(out, data);
        if chunk.is_tail {
            let state = partition.hot.at(slot).xor_state();
            let unused_bits = (8 * data.len() - state.bits as usize) as u8;
            out.extend_from_slice(&[unused_bits, state.leading, state.trailing]);
            out.extend_from_slice(&state.last_value_bits.to_le_bytes());
            put_uvarint(out, state.last_delta);
        }
    }

    fn part_number(&mut self, partition: &Partition, index: PartIndex) -> u32 {
        self.parts.number_of_few(index, |out| {
            let part = partition.parts.at(index);
            put_part(out, &part.id);
            out.push(part.open.into());
        })
    }

    /// The payload; `None` without series.
    pub fn finish(self) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(self.bytes() + self.parts.items.len() + 32);
        out.push(KIND_PACKED_SERIES);
        for list in [&self.tenants, &self.pairs, &self.parts] {
            put_uvarint(&mut out, list.count.into());
            out.extend_from_slice(&list.items);
        }
        put_uvarint(&mut out, self.count);
        out.extend_from_slice(&self.series);
        (self.count > 0).then_some(out)
    }
}

impl<'a> PackedFrame<'a> {
    /// Reads the body of a frame; `None` if it is malformed.
    pub fn decode(mut body: &'a [u8]) -> Option<PackedFrame<'a>> {
        let rest = &mut body;
        let mut frame = PackedFrame {
            tenants: take_list(rest, take_tenant)?,
            pairs: take_list(rest, take_pair)?,
            parts: take_list(rest, |rest| Some((take_part(rest)?, take_byte(rest)? != 0)))?,
            ..PackedFrame::default()
        };
        let ranks = name_ranks(&frame.pairs);
        for _ in 0..take_uvarint(rest)? {
            let series = frame.take_series(rest, &ranks)?;
            frame.series.push(series);
        }
        rest.is_empty().then_some(frame)
    }

    fn take_series(&mut self, rest: &mut &'a [u8], ranks: &[usize]) -> Option<FrameSeries> {
        let tenant = take_below(rest, self.tenants.len())?;
        let id = SeriesId::from_bytes(take_array(rest)?);
        let first_number = self.numbers.len();
        let mut previous = None;
        for _ in 0..take_below(rest, LABELS_MAX + 1)? {
            let number = take_below(rest, ranks.len())?;
            if previous.replace(ranks[number]) >= Some(ranks[number]) {
                return None;
            }
            self.numbers.push(number as u32);
        }
        let first_chunk = self.chunks.len();
        for _ in 0..take_uvarint(rest)? {
            let chunk = self.take_chunk(rest)?;
            self.chunks.push(chunk);
        }
        let numbers = first_number..self.numbers.len();
        Some(FrameSeries { tenant, id, numbers, chunks: first_chunk..self.chunks.len() })
    }

    fn take_chunk(&self, rest: &mut &'a [u8]) -> Option<FrameChunk<'a>> {
        let flags = take_byte(rest)?;
        let part = take_below(rest, self.parts.len())?;
        let min_ms = self.parts[part].0.window_start_ms.wrapping_add(take_varint(rest)?);
        let max_ms = min_ms.checked_add(take_u32(rest)?.into())?;
        let encoding = ENCODING_XOR + (flags >> 2 & 7);
        let mut view = ChunkView { min_ms, max_ms, encoding, data: &[] };
        if flags & FLAG_SPILLED != 0 {
            let kind = ChunkKind::Spilled {
                offset: take_uvarint(rest).filter(|offset| *offset < SPILLED_OFFSET_MAX)?,
                bytes: take_u32(rest).filter(|bytes| (1..=SPILLED_BYTES_MAX).contains(bytes))?,
                checksum: u32::from_le_bytes(take_array(rest)?),
                samples: u16::try_from(take_uvarint(rest)?).ok()?,
            };
            return Some(FrameChunk { part, view, kind });
        }
        view.data = take_bytes(rest)?;
        let kind = match flags & FLAG_TAIL {
            0 => ChunkKind::Closed,
            _ => ChunkKind::Tail(take_state(rest, view)?),
        };
        Some(FrameChunk { part, view, kind })
    }
}

/// For each pair, the place of its name in the order of all names.
fn name_ranks(pairs: &[FramePair<'_>]) -> Vec<usize> {
    let mut names = BTreeSet::new();
    names.extend(pairs.iter().map(|pair| pair.name));
    let names = Vec::from_iter(names);
    pairs.iter().map(|pair| names.partition_point(|name| *name < pair.name)).collect()
}

fn take_state(rest: &mut &[u8], chunk: ChunkView<'_>) -> Option<XorState> {
    let [unused_bits, leading, trailing] = take_array(rest)?;
    let state = XorState {
        bits: u32::try_from(8 * chunk.data.len()).ok()?.checked_sub(unused_bits.into())?,
        samples: sample_count(chunk.data).ok()?,
        last_ms: chunk.max_ms,
        last_value_bits: u64::from_le_bytes(take_array(rest)?),
        last_delta: take_u32(rest)?.into(),
        leading,
        trailing,
    };
    let has_window = leading != XorState::default().leading;
    let is_valid = chunk.encoding == ENCODING_XOR
        && chunk.data.len() <= CHUNK_BYTES
        && unused_bits < 8
        && (1..=CHUNK_SAMPLES_MAX.into()).contains(&state.samples)
        && (!has_window || leading < 32 && trailing < 64 - leading);
    is_valid.then_some(state)
}

fn take_tenant(rest: &mut &[u8]) -> Option<TenantName> {
    TenantName::new(std::str::from_utf8(take_bytes(rest)?).ok()?).ok()
}

fn take_pair<'a>(rest: &mut &'a [u8]) -> Option<FramePair<'a>> {
    let canonical = take_bytes(rest)?;
    check_canonical(canonical).ok()?;
    let ([name, _], others) = split_label(canonical)?;
    others.is_empty().then_some(FramePair { name: std::str::from_utf8(name).ok()?, canonical })
}

#[inline]
fn take_below(rest: &mut &[u8], limit: usize) -> Option<usize> {
    usize::try_from(take_uvarint(rest)?).ok().filter(|number| *number < limit)
}

fn take_byte(rest: &mut &[u8]) -> Option<u8> {
    take_array(rest).map(|[byte]| byte)
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (array, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*array)
}
