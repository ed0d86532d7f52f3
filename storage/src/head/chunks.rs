//! The chunks of a series: an open one, a list of closed ones, and side samples, which came out of
//! order and are not in a chunk yet. Chunk bytes are in the partition's slab until they are
//! [spilled](super::spill).

use std::sync::Arc;

use super::chunk_files::{ChunkFile, Place};
use super::lines::{FLAG_FORGOTTEN, FLAG_NEW, FLAG_OVERLAID, FLAG_STAGGERED, Hot};
use super::options::{CHUNK_SAMPLES_MAX, SIDE_SAMPLES_MAX};
use super::partition::Partition;
use super::parts::{NO_PART, PartIndex};
use super::slab::NONE;
use crate::chunk::{ChunkIter, XOR_SAMPLE_BYTES_MAX, XorState, sample_count};
use crate::series::{ChunkView, ENCODING_XOR};
use proto::greater_value;

/// Enough bytes for any chunk of [`CHUNK_SAMPLES_MAX`] samples.
pub(crate) const CHUNK_BYTES: usize = 2304;

/// A spilled chunk begins before this offset of its file.
pub(crate) const SPILLED_OFFSET_MAX: u64 = 255 << 32;

/// A longer chunk stays in memory, so a damaged checkpoint cannot make a read allocate more.
pub(crate) const SPILLED_BYTES_MAX: u32 = 1 << 20;

/// A closed chunk; 36 bytes.
#[repr(C, packed(4))]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Closed {
    pub min_ms: i64,
    /// Last timestamp minus the first; a chunk lies in one window.
    pub span_ms: u32,
    /// Next chunk of the series, whose last timestamp is not greater; or next free line.
    pub next: u32,
    pub part: PartIndex,
    /// Its bytes in the slab, or the low bits of its offset in the part's file.
    pub data: u32,
    pub bytes: u32,
    /// CRC-32C of a spilled chunk. The file has none: there, it would also vouch for the file of
    /// another node, or of a copy of the disk that has gone its own way.
    pub checksum: u32,
    pub samples: u16,
    pub encoding: u8,
    /// 0 while it is in the slab, then one more than the high bits of its offset.
    pub spilled: u8,
}

impl Closed {
    pub fn max_ms(&self) -> i64 {
        self.min_ms + i64::from(self.span_ms)
    }

    pub fn is_spilled(&self) -> bool {
        self.spilled != 0
    }

    /// Where it is in the part's file, if it is spilled.
    pub fn offset(&self) -> Option<u64> {
        Some(u64::from(self.spilled.checked_sub(1)?) << 32 | u64::from(self.data))
    }

    pub fn spill_to(&mut self, offset: u64, checksum: u32) {
        assert!(offset < SPILLED_OFFSET_MAX, "callers keep to the limit");
        self.checksum = checksum;
        self.data = offset as u32;
        self.spilled = (offset >> 32) as u8 + 1;
    }
}

/// Most samples of the open chunk. The first chunk of a part ends early, at a length that depends
/// on the id, so that not all series close a chunk in the same second.
#[inline]
fn samples_max(hot: &Hot) -> u8 {
    if hot.flags & FLAG_STAGGERED == 0 {
        return CHUNK_SAMPLES_MAX;
    }
    let half = CHUNK_SAMPLES_MAX / 2;
    half + ((hot.id.0 as u64 >> 40) % u64::from(half + 1)) as u8
}

/// The frame whose samples are being applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedFrame {
    pub position: journal::Position,
    /// Cluster time when it was staged, as far as known.
    pub now_ms: i64,
}

impl Partition {
    /// Applies one sample of a journaled frame.
    #[inline]
    pub(super) fn apply(&mut self, slot: u32, t: i64, bits: u64, frame: AppliedFrame) {
        let hot = self.hot.at(slot);
        if t > hot.last_ms || hot.flags & FLAG_NEW != 0 {
            self.append_newest(slot, t, bits, frame);
        } else {
            let part = self.parts.open_for(t, frame.now_ms, frame.position);
            self.counters.out_of_order += 1;
            self.put_aside(slot, part, t, bits);
        }
    }

    #[inline]
    fn append_newest(&mut self, slot: u32, t: i64, bits: u64, frame: AppliedFrame) {
        let hot = self.hot.at(slot);
        let fits = hot.tail != NONE && hot.samples < samples_max(hot);
        if !fits || !self.parts.takes(hot.part, t) {
            self.close_tail(slot);
            self.open_tail(slot, t, frame);
        }
        let hot = self.hot.at_mut(slot);
        hot.flags &= !FLAG_OVERLAID;
        let used = hot.tail_bytes();
        let mut block = self.slab.get_mut(hot.tail);
        if block.len() < used + XOR_SAMPLE_BYTES_MAX {
            hot.tail = self.slab.resize(hot.tail, used, used + XOR_SAMPLE_BYTES_MAX);
            block = self.slab.get_mut(hot.tail);
        }
        let mut state = hot.xor_state();
        let appended = state.append(block, t, f64::from_bits(bits));
        debug_assert!(appended.is_ok(), "the block was made long enough");
        hot.set_xor_state(&state);
        self.parts.at_mut(hot.part).samples += 1;
        self.scratch.applied += 1;
    }

    /// Starts an empty chunk in the open part for `t`.
    fn open_tail(&mut self, slot: u32, t: i64, frame: AppliedFrame) {
        let part = self.parts.open_for(t, frame.now_ms, frame.position);
        let tail = self.slab.alloc(2 * XOR_SAMPLE_BYTES_MAX);
        self.cold.at_mut(slot).min_ms = t;
        let hot = self.hot.at_mut(slot);
        hot.flags &= !(FLAG_NEW | FLAG_STAGGERED | FLAG_FORGOTTEN);
        if hot.part != part {
            hot.flags |= FLAG_STAGGERED;
        }
        hot.tail = tail;
        hot.part = part;
        hot.set_xor_state(&XorState::default());
    }

    /// Moves the open chunk, if there is one, to the closed ones.
    pub(super) fn close_tail(&mut self, slot: u32) {
        let hot = self.hot.at_mut(slot);
        if hot.tail == NONE {
            return;
        }
        let bytes = hot.tail_bytes();
        let tail = self.slab.resize(hot.tail, bytes, bytes);
        let part = hot.part;
        let samples = u16::from(hot.samples);
        hot.tail = NONE;
        hot.samples = 0;
        let min_ms = self.cold.at(slot).min_ms;
        let max_ms = hot.last_ms;
        let span_ms = max_ms.abs_diff(min_ms) as u32;
        let line = Closed {
            min_ms,
            span_ms,
            next: NONE,
            part,
            data: tail,
            bytes: bytes as u32,
            samples,
            encoding: ENCODING_XOR,
            ..Closed::default()
        };
        self.link_closed(slot, line);
    }

    /// Copies a chunk to the slab, as a closed one of a series.
    pub(super) fn store_closed(&mut self, slot: u32, part: PartIndex, chunk: ChunkView<'_>) {
        let line = Closed {
            min_ms: chunk.min_ms,
            span_ms: chunk.max_ms.abs_diff(chunk.min_ms) as u32,
            next: NONE,
            part,
            data: self.slab.store(chunk.data),
            bytes: chunk.data.len() as u32,
            samples: sample_count(chunk.data).unwrap_or(0),
            encoding: chunk.encoding,
            ..Closed::default()
        };
        self.link_closed(slot, line);
    }

    /// A closed chunk. A spilled one has no data here.
    pub(super) fn view_of(&self, line: &Closed) -> ChunkView<'_> {
        let data = match line.is_spilled() {
            true => &[],
            false => &self.slab.get(line.data)[..line.bytes as usize],
        };
        ChunkView { min_ms: line.min_ms, max_ms: line.max_ms(), encoding: line.encoding, data }
    }

    /// Where a spilled chunk is. Parts get their files only after the replay.
    pub(super) fn place_of(&self, line: &Closed) -> Option<(&Arc<ChunkFile>, Place)> {
        let bytes = line.bytes as usize;
        let place = Place { offset: line.offset()?, bytes, checksum: line.checksum };
        Some((self.parts.at(line.part).file.as_ref()?, place))
    }

    /// Calls `visit` with the closed chunks of a series that may have a sample at `t`. It leaves
    /// out those that cannot be read, so that a sample which is sent again is stored again.
    pub(super) fn visit_closed_at(&self, slot: u32, t: i64, mut visit: impl FnMut(ChunkView<'_>)) {
        let ends_later = self.closed_of(slot).take_while(|line| line.max_ms() >= t);
        for line in ends_later.filter(|line| line.min_ms <= t) {
            if !line.is_spilled() {
                visit(self.view_of(line));
                continue;
            }
            if let Some((file, place)) = self.place_of(line)
                && let Ok(data) = file.read(place, &mut self.read_buffer.borrow_mut())
            {
                visit(ChunkView { data, ..self.view_of(line) });
            }
        }
    }

    /// Adds a closed chunk to a series, behind those that end later. A chunk that was open until
    /// now mostly ends last, so the search ends at once.
    pub(super) fn link_closed(&mut self, slot: u32, mut line: Closed) {
        let at = if self.closed_free == NONE {
            self.closed.push()
        } else {
            let free = self.closed_free;
            self.closed_free = self.closed.at(free).next;
            free
        };
        let mut later = NONE;
        let mut next = self.cold.at(slot).closed;
        while next != NONE && self.closed.at(next).max_ms() > line.max_ms() {
            later = next;
            next = self.closed.at(next).next;
        }
        line.next = next;
        *self.closed.at_mut(at) = line;
        self.link_after(slot, later, at);
        self.closed_chunks += 1;
        let hot = self.hot.at_mut(slot);
        hot.closed_chunks = hot.closed_chunks.saturating_add(1);
        if !line.is_spilled() {
            hot.may_spill = true;
            self.bytes_since_spill += u64::from(line.bytes);
        }
    }

    /// Makes a line the one after `before`, or the first of the series.
    fn link_after(&mut self, slot: u32, before: u32, line: u32) {
        match before {
            NONE => self.cold.at_mut(slot).closed = line,
            before => self.closed.at_mut(before).next = line,
        }
    }

    /// The closed chunks of a series, those that end last first.
    pub(super) fn closed_of(&self, slot: u32) -> impl Iterator<Item = &Closed> {
        self.lines_of(slot).map(|(_, line)| line)
    }

    /// The same with the index of each line.
    pub(super) fn lines_of(&self, slot: u32) -> impl Iterator<Item = (u32, &Closed)> {
        let mut next = self.cold.at(slot).closed;
        std::iter::from_fn(move || {
            if next == NONE {
                return None;
            }
            let line = self.closed.at(next);
            Some((std::mem::replace(&mut next, line.next), line))
        })
    }

    /// Stores an out-of-order sample, or the winner of a conflict, as a side sample.
    pub(super) fn put_aside(&mut self, slot: u32, part: PartIndex, t: i64, bits: u64) {
        let mut fresh = false;
        let kept = self.side.entry((slot, part, t)).or_insert_with(|| {
            fresh = true;
            bits
        });
        *kept = greater_value(f64::from_bits(*kept), f64::from_bits(bits)).to_bits();
        if !fresh {
            return;
        }
        self.parts.at_mut(part).samples += 1;
        self.scratch.applied += 1;
        let hot = self.hot.at_mut(slot);
        hot.side += 1;
        if t == hot.last_ms {
            hot.flags |= FLAG_OVERLAID;
        }
        if hot.side >= u16::from(CHUNK_SAMPLES_MAX) {
            self.encode_side(slot);
        } else if self.side.len() >= SIDE_SAMPLES_MAX {
            self.encode_all_sides();
        }
    }

    fn encode_all_sides(&mut self) {
        let mut slots: Vec<u32> = self.side.keys().map(|(slot, ..)| *slot).collect();
        slots.dedup();
        slots.into_iter().for_each(|slot| self.encode_side(slot));
    }

    /// Turns the side samples of a series into closed chunks, one for each part.
    pub(super) fn encode_side(&mut self, slot: u32) {
        let samples: Vec<(PartIndex, i64, u64)> = self.side_of(slot).collect();
        for run in samples.chunk_by(|a, b| a.0 == b.0) {
            let mut bytes = [0u8; CHUNK_BYTES];
            let (length, min_ms, max_ms) = encode_run(run, &mut bytes);
            let data = &bytes[..length];
            let chunk = ChunkView { min_ms, max_ms, encoding: ENCODING_XOR, data };
            self.store_closed(slot, run[0].0, chunk);
        }
        for (part, t, _) in &samples {
            self.side.remove(&(slot, *part, *t));
        }
        self.hot.at_mut(slot).side = 0;
    }

    /// Side samples of a series: part, timestamp and value bits, sorted.
    pub(super) fn side_of(&self, slot: u32) -> impl Iterator<Item = (PartIndex, i64, u64)> {
        let none = self.hot.at(slot).side == 0;
        let range = (slot, 0, i64::MIN)..=(slot, if none { 0 } else { NO_PART }, i64::MAX);
        let found = (!none).then(|| self.side.range(range));
        found.into_iter().flatten().map(|((_, part, t), bits)| (*part, *t, *bits))
    }

    /// The float stored for a timestamp of a series, the greatest if there are several. It decodes
    /// chunks, so it is only for re-sent and out-of-order samples.
    pub(super) fn stored(&self, slot: u32, t: i64) -> Option<u64> {
        let hot = self.hot.at(slot);
        let mut best: Option<u64> = None;
        let mut offer = |bits: u64| {
            let value = f64::from_bits(bits);
            let won = best.map_or(value, |b| greater_value(f64::from_bits(b), value));
            best = Some(won.to_bits());
        };
        if t == hot.last_ms && hot.knows_last() {
            offer(hot.last_bits);
        } else if hot.tail != NONE && t >= self.cold.at(slot).min_ms && t < hot.last_ms {
            scan(&self.slab.get(hot.tail)[..hot.tail_bytes()], t, &mut offer);
        }
        self.visit_closed_at(slot, t, |chunk| {
            if chunk.encoding == ENCODING_XOR {
                scan(chunk.data, t, &mut offer);
            }
        });
        self.side_of(slot).filter(|(_, at, _)| *at == t).for_each(|(.., bits)| offer(bits));
        best
    }

    /// Frees the samples of a series that are in dropped parts.
    pub(super) fn sweep(&mut self, slot: u32) {
        let hot = *self.hot.at(slot);
        if hot.tail != NONE && self.parts.at(hot.part).dropped {
            self.count_swept(hot.tenant, u64::from(hot.samples));
            self.slab.free(hot.tail);
            let line = self.hot.at_mut(slot);
            line.tail = NONE;
            line.samples = 0;
            line.part = NO_PART;
            line.flags |= FLAG_FORGOTTEN;
        }
        self.sweep_closed(slot, hot.tenant);
        let histograms = self.sweep_histograms(slot);
        self.count_swept(hot.tenant, histograms);
        let gone: Vec<_> =
            self.side_of(slot).filter(|(part, ..)| self.parts.at(*part).dropped).collect();
        self.count_swept(hot.tenant, gone.len() as u64);
        self.hot.at_mut(slot).side -= gone.len() as u16;
        for (part, t, _) in &gone {
            self.side.remove(&(slot, *part, *t));
        }
    }

    fn count_swept(&mut self, tenant: u32, samples: u64) {
        let tenant = self.tenant_mut(tenant);
        tenant.samples = tenant.samples.saturating_sub(samples);
    }

    fn sweep_closed(&mut self, slot: u32, tenant: u32) {
        let mut at = self.cold.at(slot).closed;
        let mut kept = NONE;
        let mut count = 0u16;
        while at != NONE {
            let line = *self.closed.at(at);
            if self.parts.at(line.part).dropped {
                if !line.is_spilled() {
                    self.slab.free(line.data);
                }
                self.count_swept(tenant, u64::from(line.samples));
                self.closed_chunks -= 1;
                let hot = self.hot.at_mut(slot);
                if hot.tail == NONE && line.max_ms() == hot.last_ms {
                    hot.flags |= FLAG_FORGOTTEN;
                }
                self.link_after(slot, kept, line.next);
                self.closed.at_mut(at).next = self.closed_free;
                self.closed_free = at;
            } else {
                kept = at;
                count = count.saturating_add(1);
            }
            at = line.next;
        }
        self.hot.at_mut(slot).closed_chunks = count;
    }
}

/// Calls `offer` with the value that an XOR chunk has at `t`.
fn scan(data: &[u8], t: i64, offer: &mut impl FnMut(u64)) {
    let Ok(samples) = ChunkIter::new(ENCODING_XOR, data) else { return };
    for (at, value) in samples.flatten().take_while(|(at, _)| *at <= t) {
        if at == t {
            offer(value.to_bits());
        }
    }
}

/// Encodes ascending samples as an XOR chunk. Returns its length, first and last timestamp.
pub(crate) fn encode_run(run: &[(PartIndex, i64, u64)], out: &mut [u8]) -> (usize, i64, i64) {
    let mut state = XorState::default();
    for (_, t, bits) in run {
        let appended = state.append(out, *t, f64::from_bits(*bits));
        debug_assert!(appended.is_ok(), "a run has at most {CHUNK_SAMPLES_MAX} samples");
    }
    (state.len_bytes(), run[0].1, run[run.len() - 1].1)
}
