//! Restores the series of a checkpoint one by one, and merges them with what is known.

use journal::Position;
use proto::{greater_value, same_value};

use crate::chunk::{ChunkError, ChunkIter, XorState, decode_chunk_into};
use crate::head::chunks::{AppliedFrame, Closed};
use crate::head::frame::{SavedChunk, SavedSeries};
use crate::head::lines::{FLAG_FORGOTTEN, FLAG_NEW, FLAG_OVERLAID};
use crate::head::options::CHUNK_SAMPLES_MAX;
use crate::head::partition::{Partition, Shared};
use crate::head::parts::PartIndex;
use crate::head::slab::NONE;
use crate::series::ENCODING_XOR;

impl Partition {
    /// Restores a series of a checkpoint: adds all samples that frames before it did not bring.
    pub(super) fn restore_series(
        &mut self,
        shared: &Shared,
        saved: &SavedSeries,
        position: Position,
    ) -> Result<(), ChunkError> {
        let known = self.find_named(&saved.tenant, saved.id);
        let slot =
            known.unwrap_or_else(|| self.create(shared, &saved.tenant, saved.id, &saved.labels));
        if journal::planted!("replay-forgets-index") && known.is_none() {
            self.forget_index(shared, slot);
        }
        let mut result = Ok(());
        let floats = saved.chunks.iter().filter(|chunk| chunk.encoding == ENCODING_XOR);
        let last_ms = floats.map(|chunk| chunk.max_ms).max();
        for chunk in &saved.chunks {
            let part = self.parts.ensure(chunk.part, chunk.part_open, i64::MIN, position);
            let restored = if chunk.encoding != ENCODING_XOR {
                self.restore_histograms(slot, part, chunk.view())
            } else if known.is_some() && !self.is_behind(slot, chunk) {
                self.merge_chunk(slot, part, chunk)
            } else if !chunk.is_tail && Some(chunk.max_ms) < last_ms {
                self.restore_older_chunk(slot, part, chunk)
            } else {
                self.restore_chunk(slot, part, chunk)
            };
            result = result.and(restored);
        }
        let tenant = self.hot.at(slot).tenant;
        let applied = std::mem::take(&mut self.scratch.applied);
        self.tenant_mut(tenant).samples += applied;
        result
    }

    /// A planted bug: an eighth of the series are not in the index.
    pub(super) fn forget_index(&mut self, shared: &Shared, slot: u32) {
        if self.id_of(slot).0.is_multiple_of(8) {
            let symbols = shared.symbols.read();
            let pairs: Vec<_> = self.pairs_of(slot).map(|p| (symbols.name_of(p), p)).collect();
            self.tenant_mut(self.hot.at(slot).tenant).index.remove(slot, &pairs);
        }
    }

    /// Whether a chunk is newer than all samples of the series. So is the next piece of a series
    /// that takes several frames.
    fn is_behind(&self, slot: u32, chunk: &SavedChunk) -> bool {
        let hot = self.hot.at(slot);
        hot.side == 0 && (hot.flags & FLAG_NEW != 0 || chunk.min_ms > hot.last_ms)
    }

    /// No append continues such a chunk, so the faster decoder can check it.
    fn restore_older_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let (times, values) = &mut self.scratch.decoded;
        times.clear();
        values.clear();
        decode_chunk_into(chunk.view(), i64::MIN, i64::MAX, times, values)?;
        let samples = times.len() as u64;
        if !(1..=u64::from(CHUNK_SAMPLES_MAX)).contains(&samples) {
            return self.merge_chunk(slot, part, chunk);
        }
        self.store_closed(slot, part, chunk.view());
        self.parts.at_mut(part).samples += samples;
        self.scratch.applied += samples;
        Ok(())
    }

    fn restore_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let state = XorState::resume(&chunk.data)?;
        let fits = state.samples <= u16::from(CHUNK_SAMPLES_MAX)
            && state.bits <= u32::from(u16::MAX)
            && state.last_delta <= u64::from(u32::MAX);
        if !fits || state.samples == 0 {
            return self.merge_chunk(slot, part, chunk);
        }
        let data = self.slab.store(&chunk.data);
        self.parts.at_mut(part).samples += u64::from(state.samples);
        self.scratch.applied += u64::from(state.samples);
        let newest =
            self.hot.at(slot).flags & FLAG_NEW != 0 || state.last_ms > self.hot.at(slot).last_ms;
        if newest {
            self.close_tail(slot);
            let hot = self.hot.at_mut(slot);
            hot.flags &= !(FLAG_NEW | FLAG_FORGOTTEN | FLAG_OVERLAID);
            hot.set_xor_state(&state);
        } else if state.last_ms == self.hot.at(slot).last_ms {
            self.hot.at_mut(slot).flags |= FLAG_OVERLAID;
        }
        if newest && chunk.is_tail {
            let hot = self.hot.at_mut(slot);
            hot.tail = data;
            hot.part = part;
            self.cold.at_mut(slot).min_ms = chunk.min_ms;
            return Ok(());
        }
        let hot = self.hot.at_mut(slot);
        if hot.tail == NONE {
            hot.samples = 0;
        }
        let line = Closed {
            min_ms: chunk.min_ms,
            span_ms: chunk.max_ms.abs_diff(chunk.min_ms) as u32,
            next: NONE,
            part,
            data,
            bytes: chunk.data.len() as u32,
            samples: state.samples,
            encoding: ENCODING_XOR,
            ..Closed::default()
        };
        self.link_closed(slot, line);
        Ok(())
    }

    /// Adds the samples of a chunk that the series lacks.
    fn merge_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let samples = ChunkIter::new(ENCODING_XOR, &chunk.data)?;
        let frame = AppliedFrame { position: self.parts.at(part).first_position, now_ms: i64::MIN };
        for sample in samples {
            let (t, value) = sample?;
            // A copy, or the loser of a conflict, is not stored again.
            let stored = self.stored(slot, t).map(f64::from_bits);
            if stored.is_some_and(|stored| same_value(greater_value(stored, value), stored)) {
                continue;
            }
            let hot = self.hot.at(slot);
            let newest = t > hot.last_ms || hot.flags & FLAG_NEW != 0;
            if newest && self.parts.takes(part, t) {
                self.apply(slot, t, value.to_bits(), frame);
            } else {
                self.put_aside(slot, part, t, value.to_bits());
            }
        }
        Ok(())
    }
}
