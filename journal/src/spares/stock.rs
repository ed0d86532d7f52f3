//! The numbers of the spare files, by purpose.

use std::collections::VecDeque;

use crate::options::Options;

/// Files reserved for starts: one holds what the last start wrote, the next start writes the other.
const START_SPARES: usize = 2;

/// What a spare file is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// New frames.
    Spares,
    /// The frames that a start writes again: it must not need free space.
    Starts,
}

/// A file to begin a segment in.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spare {
    pub sequence: u64,
    pub bytes: u64,
    pub is_for_starts: bool,
}

/// Spare files of one journal.
#[derive(Debug)]
pub(super) struct Stock {
    /// Lowest number first: segments must come into use in the order of their numbers.
    pub spares: VecDeque<u64>,
    starts: VecDeque<u64>,
    next_sequence: u64,
    segment_bytes: u64,
    pub start_bytes: u64,
    spares_max: usize,
    ballast_bytes: u64,
    pub has_ballast: bool,
}

impl Stock {
    pub fn new(options: &Options, next_sequence: u64) -> Self {
        Self {
            spares: VecDeque::new(),
            starts: VecDeque::new(),
            next_sequence,
            segment_bytes: options.segment_bytes,
            start_bytes: options.start_segment_bytes(),
            spares_max: options.spare_segments_max,
            ballast_bytes: options.ballast_bytes,
            has_ballast: false,
        }
    }

    /// A number that was never used.
    pub fn number(&mut self) -> u64 {
        let sequence = self.next_sequence;
        self.next_sequence = sequence.saturating_add(1);
        sequence
    }

    /// The spare with the lowest number. `None` while a file for starts is missing: a node that
    /// wrote more might not have the space to start again.
    pub fn take(&mut self) -> Option<Spare> {
        if self.lacks_for_starts() {
            return None;
        }
        let sequence = self.spares.pop_front()?;
        Some(Spare { sequence, bytes: self.segment_bytes, is_for_starts: false })
    }

    pub fn take_for_start(&mut self) -> Option<Spare> {
        let sequence = self.starts.pop_front()?;
        Some(Spare { sequence, bytes: self.start_bytes, is_for_starts: true })
    }

    pub fn put_back(&mut self, spare: Spare) {
        let pool = if spare.is_for_starts { &mut self.starts } else { &mut self.spares };
        pool.push_front(spare.sequence);
    }

    pub fn add(&mut self, sequence: u64, pool: Pool) {
        match pool {
            Pool::Spares => self.spares.push_back(sequence),
            Pool::Starts => self.starts.push_back(sequence),
        }
    }

    /// Forgets all files. Returns the number that the next one gets.
    pub fn clear(&mut self) -> u64 {
        self.spares.clear();
        self.starts.clear();
        self.next_sequence
    }

    pub fn lacks_for_starts(&self) -> bool {
        self.starts.len() < START_SPARES
    }

    /// Which pool needs a file of this size, if any does.
    pub fn pool_for(&self, bytes: u64) -> Option<Pool> {
        if bytes == self.start_bytes && self.lacks_for_starts() {
            return Some(Pool::Starts);
        }
        let is_needed = bytes == self.segment_bytes && self.spares.len() < self.spares_max;
        is_needed.then_some(Pool::Spares)
    }

    pub fn bytes_of(&self, pool: Pool) -> u64 {
        match pool {
            Pool::Spares => self.segment_bytes,
            Pool::Starts => self.start_bytes,
        }
    }

    pub fn bytes(&self) -> u64 {
        let spares = self.spares.len() as u64 * self.segment_bytes;
        let ballast = if self.has_ballast { self.ballast_bytes } else { 0 };
        spares + self.starts.len() as u64 * self.start_bytes + ballast
    }
}
