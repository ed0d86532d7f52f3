//! Reads series of all partitions by tenant and labels, with copies of their chunks.
//!
//! A read finds its candidates under the partition's lock. It then copies their chunks in steps of
//! [`READ_SERIES_MAX`] slots and releases the lock in between, so that a writer waits for one step
//! at most. If a series leaves the head between two steps, the generation of its slot changes.
//! Spilled chunks are read after each step, without the lock.

use std::convert::Infallible;

use proto::{MatchOp, TenantName};

use super::chunk_files::ChunkReads;
use super::chunks::{CHUNK_BYTES, Closed, encode_run};
use super::options::LOCK_SLOTS_MAX;
use super::partition::{Partition, TenantIndex};
use super::parts::PartIndex;
use super::slab::NONE;
use super::symbols::{PairId, Symbols};
use super::tested::TestedPairs;
use super::{Head, StorageError};
use crate::chunk::{XOR_HEADER_BYTES, XOR_SAMPLE_BYTES_MAX};
use crate::packed::{GroupBuilder, PackedChunk, PackedSeries, PairNumbers};
use crate::prefetch::{prefetch, prefetch_all, prefetch_whole};
use crate::series::{ChunkView, ENCODING_XOR, Selection, SeriesChunks};

/// Series that a query reads in one step: about 0.2 ms for which writes wait.
pub(super) const READ_SERIES_MAX: usize = LOCK_SLOTS_MAX.div_ceil(4);

/// Bytes that a read copies before it takes them out of the budget.
const CHARGE_BYTES: usize = 1 << 20;

/// The buffer of a group that has its spilled chunks.
const SPILLED_BUFFER: u32 = 1;

/// A series that a selection found. Another series may have its slot later, in a new generation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub slot: u32,
    generation: u16,
}

/// The series of a tenant that a selection found.
#[derive(Debug)]
pub(super) struct Candidates {
    pub tenant: TenantName,
    pub index: TenantIndex,
    pub series: Vec<Candidate>,
}

/// Packs the series of one partition.
struct Packer<'s> {
    selection: Option<&'s Selection>,
    packed: PackedSeries,
    /// Pair numbers by symbol. Forgotten whenever a symbol is freed.
    numbers: PairNumbers,
    freed: u64,
}

pub(super) struct ChunkRef<'a> {
    pub part: PartIndex,
    /// Whether it is the open chunk of floats.
    pub is_tail: bool,
    /// Its line if it is closed. If that says that it is spilled, `view` has no data.
    pub line: Option<&'a Closed>,
    pub view: ChunkView<'a>,
}

impl<'a> ChunkRef<'a> {
    fn floats(part: PartIndex, min_ms: i64, max_ms: i64, data: &'a [u8]) -> ChunkRef<'a> {
        let view = ChunkView { min_ms, max_ms, encoding: ENCODING_XOR, data };
        ChunkRef { part, is_tail: false, line: None, view }
    }

    pub fn spilled(&self) -> Option<&'a Closed> {
        self.line.filter(|line| line.is_spilled())
    }
}

/// Selects chunks of a series.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    /// Those that overlap a time, except in dropped parts.
    Time { start_ms: i64, end_ms: i64, labels_only: bool, latest_only: bool },
    /// Those of one part.
    Part(PartIndex),
}

/// All chunks, except in dropped parts.
pub(super) const ALL_CHUNKS: Wanted =
    Wanted::Time { start_ms: i64::MIN, end_ms: i64::MAX, labels_only: false, latest_only: false };

impl<'s> Packer<'s> {
    fn new(selection: Option<&'s Selection>) -> Packer<'s> {
        let packed = PackedSeries::default();
        let numbers = PairNumbers::default();
        Packer { selection, packed, numbers, freed: 0 }
    }

    fn charge(&self, bytes: usize) -> Result<(), StorageError> {
        self.selection.map_or(Ok(()), |selection| selection.charge(bytes as u64))
    }

    /// Forgets all symbols if one was freed since: its number may name another pair now.
    fn check_freed(&mut self, symbols: &Symbols) {
        if symbols.freed() != self.freed {
            self.freed = symbols.freed();
            self.numbers.forget();
        }
    }

    fn number(&mut self, pair: PairId, near: Option<u32>, symbols: &Symbols) -> u32 {
        let Packer { packed, numbers, .. } = self;
        let Ok(number) = numbers.number(u64::from(pair), near, || {
            Ok::<u32, Infallible>(packed.pairs_mut().push(symbols.pair(pair)))
        });
        number
    }
}

impl Partition {
    fn wants(&self, wanted: Wanted, part: PartIndex, min_ms: i64, max_ms: i64) -> bool {
        match wanted {
            Wanted::Part(only) => part == only,
            Wanted::Time { start_ms, end_ms, .. } => {
                min_ms <= end_ms && max_ms >= start_ms && !self.parts.at(part).dropped
            }
        }
    }

    /// Calls `visit` with the wanted chunks of a series, in no particular order.
    pub(super) fn visit_chunks(
        &self,
        slot: u32,
        wanted: Wanted,
        visit: &mut impl FnMut(ChunkRef<'_>),
    ) {
        if matches!(wanted, Wanted::Time { latest_only: true, .. })
            && self.visit_latest(slot, wanted, visit)
        {
            return;
        }
        let since_ms = match wanted {
            Wanted::Time { start_ms, .. } => start_ms,
            Wanted::Part(_) => i64::MIN,
        };
        for line in self.closed_of(slot).take_while(|line| line.max_ms() >= since_ms) {
            if self.wants(wanted, line.part, line.min_ms, line.max_ms()) {
                let view = self.view_of(line);
                visit(ChunkRef { part: line.part, is_tail: false, line: Some(line), view });
            }
        }
        let hot = self.hot.at(slot);
        let min_ms = self.cold.at(slot).min_ms;
        if hot.tail != NONE && self.wants(wanted, hot.part, min_ms, hot.last_ms) {
            let data = &self.slab.get(hot.tail)[..hot.tail_bytes()];
            let chunk = ChunkRef::floats(hot.part, min_ms, hot.last_ms, data);
            visit(ChunkRef { is_tail: true, ..chunk });
        }
        if hot.side > 0 {
            self.visit_side(slot, wanted, visit);
        }
        if let Some(histograms) = self.histograms_of(slot) {
            histograms.visit(|part, view| {
                if self.wants(wanted, part, view.min_ms, view.max_ms) {
                    visit(ChunkRef { part, is_tail: false, line: None, view });
                }
            });
        }
    }

    /// Calls `visit` with the newest sample of a series as a chunk. Returns `false` if the sample
    /// is not wanted, or if its value might be elsewhere too.
    fn visit_latest(
        &self,
        slot: u32,
        wanted: Wanted,
        visit: &mut impl FnMut(ChunkRef<'_>),
    ) -> bool {
        let hot = self.hot.at(slot);
        let part = hot.part;
        let last_ms = hot.last_ms;
        let is_alone = hot.tail != NONE && hot.side == 0 && hot.is_last(last_ms, hot.last_bits);
        let has_histograms = self.histograms_of(slot).is_some();
        if !is_alone || has_histograms || !self.wants(wanted, part, last_ms, last_ms) {
            return false;
        }
        let mut bytes = [0u8; XOR_HEADER_BYTES + XOR_SAMPLE_BYTES_MAX];
        let (length, ..) = encode_run(&[(part, last_ms, hot.last_bits)], &mut bytes);
        visit(ChunkRef::floats(part, last_ms, last_ms, &bytes[..length]));
        true
    }

    /// Encodes the side samples of each part as a chunk, and calls `visit` with it.
    fn visit_side(&self, slot: u32, wanted: Wanted, visit: &mut impl FnMut(ChunkRef<'_>)) {
        let samples: Vec<_> = self.side_of(slot).collect();
        for run in samples.chunk_by(|a, b| a.0 == b.0) {
            let part = run[0].0;
            let min_ms = run[0].1;
            let max_ms = run[run.len() - 1].1;
            if self.wants(wanted, part, min_ms, max_ms) {
                let mut bytes = [0u8; CHUNK_BYTES];
                let (length, ..) = encode_run(run, &mut bytes);
                visit(ChunkRef::floats(part, min_ms, max_ms, &bytes[..length]));
            }
        }
    }

    /// Series of the selection by tenant.
    pub(super) fn candidates(
        &self,
        selection: &Selection,
        symbols: &Symbols,
        tested: &mut TestedPairs,
    ) -> Vec<Candidates> {
        let taken = selection.tenants_in(&self.tenants_by_name).into_iter();
        taken
            .map(|(name, index)| {
                let slots = self.tenant(*index).index.select(&selection.matchers, symbols, tested);
                self.with_generations(name, *index, slots)
            })
            .collect()
    }

    pub(super) fn with_generations(
        &self,
        name: &TenantName,
        index: TenantIndex,
        slots: Vec<u32>,
    ) -> Candidates {
        let series = slots
            .into_iter()
            .map(|slot| Candidate { slot, generation: self.hot.at(slot).generation })
            .collect();
        Candidates { tenant: name.clone(), index, series }
    }

    /// Whether a candidate is still in the head.
    pub(super) fn is_current(&self, candidate: &Candidate, tenant: TenantIndex) -> bool {
        let hot = self.hot.at(candidate.slot);
        hot.is_live() && hot.generation == candidate.generation && hot.tenant == tenant
    }

    /// The series of a selection lie far apart, and each line says where the next one is. So the
    /// processor waits for the first lines of all series at once, then for the second ones.
    fn prefetch_series(&self, step: &[Candidate], wanted: Wanted) {
        let labels_only = matches!(wanted, Wanted::Time { labels_only: true, .. });
        for series in step {
            prefetch(self.hot.at(series.slot));
            prefetch(self.cold.at(series.slot));
        }
        for series in step {
            let hot = self.hot.at(series.slot);
            let cold = self.cold.at(series.slot);
            if hot.is_live() {
                prefetch(&self.slab.get(cold.labels)[0]);
            }
            if hot.tail != NONE && !labels_only {
                prefetch_all(&self.slab.get(hot.tail)[..hot.tail_bytes()]);
            }
            if cold.closed != NONE && !labels_only {
                prefetch_whole(self.closed.at(cold.closed));
            }
        }
        if let Wanted::Time { start_ms, labels_only: false, latest_only: false, .. } = wanted {
            let newest = step.iter().filter_map(|series| self.closed_of(series.slot).next());
            for line in newest.filter(|line| line.max_ms() >= start_ms) {
                prefetch_all(self.view_of(line).data);
            }
        }
    }

    /// Copies the chunks of `step`, which are some of the candidates. The spilled ones are still to
    /// be read.
    fn read_step(
        &self,
        candidates: &Candidates,
        step: &[Candidate],
        wanted: Wanted,
        symbols: &Symbols,
        packer: &mut Packer<'_>,
    ) -> Result<(GroupBuilder, ChunkReads), StorageError> {
        packer.check_freed(symbols);
        let labels_only = matches!(wanted, Wanted::Time { labels_only: true, .. });
        self.prefetch_series(step, wanted);
        let mut group = GroupBuilder::default();
        let mut reads = ChunkReads::default();
        let mut charged = 0;
        let pairs_before = packer.packed.pairs().bytes_while_adding();
        for series in step.iter().filter(|series| self.is_current(series, candidates.index)) {
            let slot = series.slot;
            let hot = self.hot.at(slot);
            let mut any = labels_only
                && hot.tail != NONE
                && self.wants(wanted, hot.part, hot.last_ms, hot.last_ms);
            if !any {
                self.visit_chunks(slot, wanted, &mut |chunk| {
                    any = true;
                    match chunk.spilled() {
                        _ if labels_only => {}
                        None => group.push_chunk(chunk.view),
                        Some(line) => {
                            let (file, place) = self.place_of(line).expect("it is in a file");
                            group.push_shared_chunk(spilled_chunk(line, reads.add(file, place)));
                        }
                    }
                });
            }
            if !any {
                continue;
            }
            for pair in self.pairs_of(slot) {
                let number = packer.number(pair, group.number_near(), symbols);
                group.push_number(number);
            }
            group.push_series(self.id_of(slot));
            if group.bytes() - charged > CHARGE_BYTES {
                packer.charge(group.bytes() - charged)?;
                charged = group.bytes();
            }
        }
        let pairs = packer.packed.pairs().bytes_while_adding() - pairs_before;
        packer.charge(group.bytes() - charged + pairs + reads.bytes())?;
        Ok((group, reads))
    }
}

fn spilled_chunk(line: &Closed, bytes: std::ops::Range<usize>) -> PackedChunk {
    let Closed { min_ms, encoding, .. } = *line;
    PackedChunk { min_ms, max_ms: line.max_ms(), buffer: SPILLED_BUFFER, bytes, encoding }
}

impl Head {
    /// Series of the selection with copies of their chunks, in no particular order. Chunks of one
    /// series may overlap; see [`crate::series`].
    pub fn select(&self, selection: &Selection) -> Result<Vec<SeriesChunks>, StorageError> {
        let mut out = Vec::new();
        let tested = &mut TestedPairs::default();
        for number in 0..self.partitions() {
            out.extend(self.select_partition_with(number, selection, tested)?.into_series());
        }
        Ok(out)
    }

    /// Whether a selection may find series. Many rules and panels ask for a label pair that no
    /// partition has.
    pub fn may_have(&self, selection: &Selection) -> bool {
        let symbols = self.shared().symbols.read();
        selection.matchers.iter().all(|matcher| {
            matcher.op() != MatchOp::Equal
                || matcher.value().is_empty()
                || symbols.lookup(matcher.name(), matcher.value()).is_some()
        })
    }

    /// [`Head::select`] for one partition, packed.
    pub fn select_partition(
        &self,
        number: usize,
        selection: &Selection,
    ) -> Result<PackedSeries, StorageError> {
        self.select_partition_with(number, selection, &mut TestedPairs::default())
    }

    /// The same, faster if `tested` is from other partitions of this selection.
    pub fn select_partition_with(
        &self,
        number: usize,
        selection: &Selection,
        tested: &mut TestedPairs,
    ) -> Result<PackedSeries, StorageError> {
        self.pack_found(number, selection, &self.find(number, selection, tested))
    }

    pub(super) fn find(
        &self,
        number: usize,
        selection: &Selection,
        tested: &mut TestedPairs,
    ) -> Vec<Candidates> {
        proto::throttle::point();
        let partition = self.partition(number).lock();
        let symbols = self.shared().symbols.read();
        partition.candidates(selection, &symbols, tested)
    }

    pub(super) fn pack_found(
        &self,
        number: usize,
        selection: &Selection,
        found: &[Candidates],
    ) -> Result<PackedSeries, StorageError> {
        let Selection { start_ms, end_ms, labels_only, latest_only, .. } = *selection;
        let wanted = Wanted::Time { start_ms, end_ms, labels_only, latest_only };
        let mut packer = Packer::new(Some(selection));
        for candidates in found {
            self.pack_candidates(number, candidates, wanted, &mut packer)?;
        }
        Ok(packer.packed)
    }

    /// The wanted chunks of candidates in a partition.
    pub(super) fn read_candidates(
        &self,
        number: usize,
        candidates: &Candidates,
        wanted: Wanted,
    ) -> Result<impl Iterator<Item = SeriesChunks> + use<>, StorageError> {
        let mut packer = Packer::new(None);
        self.pack_candidates(number, candidates, wanted, &mut packer)?;
        Ok(packer.packed.into_series())
    }

    fn pack_candidates(
        &self,
        number: usize,
        candidates: &Candidates,
        wanted: Wanted,
        packer: &mut Packer<'_>,
    ) -> Result<(), StorageError> {
        for step in candidates.series.chunks(READ_SERIES_MAX) {
            proto::throttle::point();
            let (mut group, reads) = {
                let partition = self.partition(number).lock();
                let symbols = self.shared().symbols.read();
                partition.read_step(candidates, step, wanted, &symbols, packer)?
            };
            if reads.bytes() > 0 {
                let read = reads.run(&self.chunk_files)?;
                // A cut leaves chunks out for good, so it tries a second time before it does.
                if let (Some(error), Wanted::Part(_)) = (read.new_damage, wanted) {
                    return Err(error);
                }
                group.share(read.buffer.into());
                group.leave_out(SPILLED_BUFFER, &read.lost);
            }
            packer.packed.push_group(candidates.tenant.clone(), group);
        }
        Ok(())
    }
}
