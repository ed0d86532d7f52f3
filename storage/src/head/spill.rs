//! Moves closed chunks from memory to the files of their parts.
//!
//! A spill changes no sample, so the journal does not record it. Only a later checkpoint refers to
//! the files. Until then a replay builds the chunks again from their samples.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use super::chunk_files::{ChunkFile, Extent};
use super::chunks::{Closed, SPILLED_BYTES_MAX, SPILLED_OFFSET_MAX};
use super::options::LOCK_SLOTS_MAX;
use super::partition::{Partition, TenantIndex};
use super::parts::{PartId, PartIndex};
use super::symbols::PairId;
use super::{Head, StorageError};

/// New chunks begin at a multiple of this, so that a torn write cannot damage synced ones.
const ALIGN_BYTES: u64 = 4096;
/// Bytes that are copied under one lock, and then written.
const STEP_BYTES: usize = if cfg!(test) { 50 } else { 512 << 10 };
/// A spill is due when the closed chunks in memory have so many bytes for each series. Smaller
/// spills would scatter the chunks of a metric over the file.
const DUE_SERIES_BYTES: u64 = 32;
/// Fewer bytes are not worth the syncs.
const DUE_BYTES_MIN: u64 = if cfg!(test) { 1 << 10 } else { 4 << 20 };

/// The chunks of a partition that are on their way to the file of one part.
struct Spill {
    id: PartId,
    part: PartIndex,
    /// Opened for the first chunk.
    file: Option<Arc<ChunkFile>>,
    /// Where `buffer` goes in the file.
    offset: u64,
    buffer: Vec<u8>,
    copied: Vec<Copied>,
    /// Time of their newest sample.
    last_ms: i64,
}

struct Copied {
    /// It stays until the part is dropped.
    line: u32,
    checksum: u32,
    offset: u64,
}

impl Head {
    /// Whether enough chunks were closed since the last [`Head::spill`] to be worth another.
    pub fn wants_spill(&self) -> bool {
        let mut bytes = 0;
        let mut series = 0;
        for number in 0..self.partitions() {
            let partition = self.partition(number).lock();
            bytes += partition.bytes_since_spill;
            series += u64::from(partition.series);
        }
        bytes >= DUE_BYTES_MIN.max(series * DUE_SERIES_BYTES)
    }

    /// Moves the closed chunks of open parts to disk, and removes the files of dropped parts.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// `Io`: nothing is lost, and the remaining chunks stay in memory; retry. `Corrupt`: a file is
    /// gone, and [`Head::record_lost_chunks_with`] was not called.
    pub fn spill(&self) -> Result<(), StorageError> {
        let _spilling = self.spilling.lock();
        self.chunk_files.remove_retired(self.journal().durable())?;
        self.chunk_files.record_missing()?;
        if self.journal().is_out_of_space() {
            return Ok(());
        }
        let mut parts = self.parts();
        // A closed part is about to be cut.
        parts.retain(|part| !part.closed);
        parts.sort_by_key(|part| Reverse(part.samples));
        let parts = self.chunk_files.accepting(parts.iter().map(|part| part.id).collect());
        (0..self.partitions()).try_for_each(|number| {
            let mut spills = self.begin_spills(number, &parts);
            if let Err(error) = self.write_spills(number, &mut spills) {
                spills.iter().flat_map(|spill| &spill.file).for_each(|f| f.discard_unsynced());
                return Err(StorageError::io("moving chunks of the head to disk", error));
            }
            // If a file was replaced, the new chunks are only in the open one.
            self.chunk_files.record_missing()?;
            spills.iter().for_each(|spill| self.finish_spill(number, spill));
            Ok(())
        })
    }

    fn begin_spills(&self, number: usize, parts: &[PartId]) -> Vec<Spill> {
        let mut partition = self.partition(number).lock();
        partition.bytes_since_spill = 0;
        let spills = parts.iter().filter_map(|id| {
            let end = self.chunk_files.get(*id).map_or(0, |file| file.end());
            Some(Spill {
                id: *id,
                part: partition.parts.index_of(*id)?,
                file: None,
                offset: end.next_multiple_of(ALIGN_BYTES),
                buffer: Vec::new(),
                copied: Vec::new(),
                last_ms: i64::MIN,
            })
        });
        spills.collect()
    }

    fn write_spills(&self, number: usize, spills: &mut [Spill]) -> io::Result<()> {
        let slots = self.slots_to_spill(number, spills);
        let mut rest = slots.as_slice();
        while !rest.is_empty() {
            let copied = self.partition(number).lock().copy_chunks(rest, spills);
            rest = &rest[copied..];
            for spill in spills.iter_mut().filter(|spill| !spill.buffer.is_empty()) {
                let file = spill.file.insert(self.chunk_files.get_or_create(spill.id)?);
                file.write(&spill.buffer, spill.offset)?;
                spill.offset += spill.buffer.len() as u64;
                spill.buffer.clear();
            }
        }
        spills.iter().try_for_each(|spill| {
            let written = Extent { end: spill.offset, last_ms: spill.last_ms };
            spill.file.as_ref().map_or(Ok(()), |file| file.sync(written))
        })
    }

    /// The series with chunks to spill, by tenant and first label. That label is nearly always the
    /// metric's name, so a query or a cut finds its chunks next to each other.
    fn slots_to_spill(&self, number: usize, spills: &[Spill]) -> Vec<u32> {
        let mut keyed: Vec<(TenantIndex, Option<PairId>, u32)> = Vec::new();
        let slots = if spills.is_empty() { 0 } else { self.partition(number).lock().hot.len() };
        for first in (0..slots).step_by(LOCK_SLOTS_MAX) {
            let mut partition = self.partition(number).lock();
            for slot in first..slots.min(first + LOCK_SLOTS_MAX as u32) {
                if partition.has_chunks_for(slot, spills) {
                    let tenant = partition.hot.at(slot).tenant;
                    keyed.push((tenant, partition.pairs_of(slot).next(), slot));
                }
            }
        }
        keyed.sort_unstable();
        keyed.into_iter().map(|(.., slot)| slot).collect()
    }

    /// Frees the memory of the chunks that are durable in a file.
    fn finish_spill(&self, number: usize, spill: &Spill) {
        let Some(file) = &spill.file else { return };
        for step in spill.copied.chunks(LOCK_SLOTS_MAX) {
            let mut guard = self.partition(number).lock();
            let partition = &mut *guard;
            if partition.parts.index_of(spill.id) != Some(spill.part) || !file.accepts_chunks() {
                return;
            }
            partition.parts.at_mut(spill.part).file = Some(file.clone());
            for Copied { line, checksum, offset } in step {
                let line = partition.closed.at_mut(*line);
                partition.slab.free(line.data);
                line.spill_to(*offset, *checksum);
            }
            partition.count_bytes(self.shared());
        }
    }
}

fn is_spillable(line: &Closed) -> bool {
    !line.is_spilled() && line.bytes <= SPILLED_BYTES_MAX
}

impl Partition {
    fn has_chunks_for(&mut self, slot: u32, spills: &[Spill]) -> bool {
        if !self.hot.at(slot).may_spill {
            return false;
        }
        let mut is_any_in_memory = false;
        for line in self.closed_of(slot).filter(|line| is_spillable(line)) {
            if spills.iter().any(|spill| spill.part == line.part) {
                return true;
            }
            is_any_in_memory = true;
        }
        self.hot.at_mut(slot).may_spill = is_any_in_memory;
        false
    }

    /// Copies the chunks of the first slots to the buffers. Returns the number of those slots.
    fn copy_chunks(&self, slots: &[u32], spills: &mut [Spill]) -> usize {
        let mut bytes = 0;
        let step = &slots[..slots.len().min(LOCK_SLOTS_MAX)];
        for (done, slot) in step.iter().enumerate() {
            if bytes >= STEP_BYTES {
                return done;
            }
            for (index, line) in self.lines_of(*slot).filter(|(_, line)| is_spillable(line)) {
                let id = self.parts.at(line.part).id;
                let spill = spills.iter_mut().find(|it| it.part == line.part && it.id == id);
                let Some(spill) = spill.filter(|it| it.offset < SPILLED_OFFSET_MAX / 2) else {
                    continue;
                };
                let data = self.view_of(line).data;
                let checksum = crc32c::crc32c(data);
                let offset = spill.offset + spill.buffer.len() as u64;
                spill.copied.push(Copied { line: index, checksum, offset });
                spill.last_ms = spill.last_ms.max(line.max_ms());
                spill.buffer.extend_from_slice(data);
                bytes += data.len();
            }
        }
        step.len()
    }
}
