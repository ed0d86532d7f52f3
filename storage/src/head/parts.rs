//! The windows of one partition and their parts.
//!
//! A window is `[k * window_ms, (k + 1) * window_ms)`. Its samples go into its open part. Closing
//! makes that part immutable, and later samples go into the next part. Blocks are identified by
//! window and part number, so no number of a window is used twice. For the oldest windows only one
//! number is kept, the *floor*: their next part has that number.

use std::collections::BTreeMap;
use std::sync::Arc;

use journal::Position;

use super::chunk_files::{ChunkFile, Extent};

/// Closed windows whose next part number is kept; older ones have the floor's.
pub(crate) const WINDOWS_MAX: usize = 4096;

/// A part of a window, over all partitions and tenants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartId {
    /// Start of the window, milliseconds since the Unix epoch.
    pub window_start_ms: i64,
    /// 0 for the first part.
    pub number: u32,
}

/// A part of one partition that has, or had, samples.
#[derive(Clone, Debug)]
pub struct Part {
    pub id: PartId,
    /// Whether samples may still be added.
    pub open: bool,
    /// Journal position of the frame that closed it.
    pub closed_position: Position,
    /// Whether readers ignore it, because it waits to be swept.
    pub dropped: bool,
    pub samples: u64,
    /// Journal position of its first samples.
    pub first_position: Position,
    /// Cluster time when it began; `i64::MIN` if unknown, as after a replay.
    pub opened_ms: i64,
    /// The file with its spilled chunks.
    pub file: Option<Arc<ChunkFile>>,
    /// That of the chunks which the replay has found to be in that file.
    pub replayed: Extent,
}

/// Index of a part in its partition.
pub type PartIndex = u32;
pub(crate) const NO_PART: PartIndex = u32::MAX;

/// The part numbers that a checkpoint keeps, so that none is used again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedWindows {
    /// Windows that start before this part's have its number as their next one.
    pub floor: PartId,
    /// The next part of each window that was closed since.
    pub next: Vec<PartId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Closing {
    /// Number of the part that takes samples now.
    next: u32,
    /// Journal position of the closing.
    position: Position,
}

#[derive(Debug)]
pub struct Parts {
    window_ms: i64,
    list: Vec<Option<Part>>,
    free: Vec<PartIndex>,
    by_id: BTreeMap<PartId, PartIndex>,
    /// Closed windows by their start.
    next: BTreeMap<i64, Closing>,
    /// See [`ClosedWindows::floor`].
    floor: PartId,
    /// Newest journal position that closed a window below the floor.
    floor_position: Position,
    /// The open part that was used last.
    recent: PartIndex,
}

impl Parts {
    pub fn new(window_ms: i64) -> Parts {
        Parts {
            window_ms,
            list: Vec::new(),
            free: Vec::new(),
            by_id: BTreeMap::new(),
            next: BTreeMap::new(),
            floor: PartId { window_start_ms: i64::MIN, number: 0 },
            floor_position: Position::ZERO,
            recent: NO_PART,
        }
    }

    /// Part `index`, which exists.
    #[inline]
    pub fn at(&self, index: PartIndex) -> &Part {
        self.list[index as usize].as_ref().expect("lines and lists refer to parts that exist")
    }

    /// Part `index` to write.
    #[inline]
    pub(crate) fn at_mut(&mut self, index: PartIndex) -> &mut Part {
        self.list[index as usize].as_mut().expect("lines and lists refer to parts that exist")
    }

    /// Whether part `index` is open and holds this timestamp.
    #[inline]
    pub fn takes(&self, index: PartIndex, timestamp_ms: i64) -> bool {
        let Some(Some(part)) = self.list.get(index as usize) else { return false };
        let start = part.id.window_start_ms;
        part.open && timestamp_ms >= start && timestamp_ms.abs_diff(start) < self.window_ms as u64
    }

    /// The open part for a timestamp; creates it if needed.
    #[inline]
    pub(crate) fn open_for(
        &mut self,
        timestamp_ms: i64,
        now_ms: i64,
        position: Position,
    ) -> PartIndex {
        if !self.takes(self.recent, timestamp_ms) {
            let window_start_ms = window_start(timestamp_ms, self.window_ms);
            let mut number = self.open_number(window_start_ms);
            if journal::planted!("late-sample-into-cut-part") {
                number = 0;
            }
            let id = PartId { window_start_ms, number };
            self.recent = self.ensure(id, true, now_ms, position);
        }
        self.recent
    }

    /// Part `id`; creates it if needed.
    pub(crate) fn ensure(
        &mut self,
        id: PartId,
        open: bool,
        opened_ms: i64,
        first_position: Position,
    ) -> PartIndex {
        if let Some(index) = self.by_id.get(&id) {
            return *index;
        }
        let part = Part {
            id,
            open,
            closed_position: first_position,
            dropped: false,
            samples: 0,
            first_position,
            opened_ms,
            file: None,
            replayed: Extent::EMPTY,
        };
        let index = self.free.pop().unwrap_or_else(|| {
            self.list.push(None);
            self.list.len() as PartIndex - 1
        });
        self.list[index as usize] = Some(part);
        self.by_id.insert(id, index);
        index
    }

    /// Number of the part of a window that takes samples now.
    pub(crate) fn open_number(&self, window_start_ms: i64) -> u32 {
        self.closing_of(window_start_ms).next
    }

    /// Journal position that closed part `id` in this partition, even if it has no samples here.
    /// `None` while the part takes samples.
    pub(crate) fn closed_at(&self, id: PartId) -> Option<Position> {
        let closing = self.closing_of(id.window_start_ms);
        let part = self.index_of(id).map(|index| self.at(index).closed_position);
        (closing.next > id.number).then(|| part.unwrap_or(closing.position))
    }

    fn closing_of(&self, window_start_ms: i64) -> Closing {
        let is_below_floor = window_start_ms < self.floor.window_start_ms;
        let next = if is_below_floor { self.floor.number } else { 0 };
        let default = Closing { next, position: self.floor_position };
        self.next.get(&window_start_ms).copied().unwrap_or(default)
    }

    /// Closes parts of the window up to `id.number`; later samples go to the next number.
    pub fn close(&mut self, id: PartId, position: Position) {
        let closing = Closing { next: id.number.saturating_add(1), position };
        let before = self.closing_of(id.window_start_ms);
        if closing.next > before.next {
            self.next.insert(id.window_start_ms, closing);
        }
        let from = PartId { number: 0, ..id };
        for index in self.by_id.range(from..=id).map(|(_, index)| *index) {
            if let Some(part) = self.list[index as usize].as_mut().filter(|part| part.open) {
                part.open = false;
                part.closed_position = position;
            }
        }
        self.forget_old_windows();
    }

    fn forget_old_windows(&mut self) {
        while self.next.len() > WINDOWS_MAX
            && let Some((start, closing)) = self.next.pop_first()
        {
            self.floor.window_start_ms = start.saturating_add(1);
            self.floor.number = self.floor.number.max(closing.next);
            self.floor_position = self.floor_position.max(closing.position);
        }
    }

    /// Hides a closed part from readers. Returns its index if it exists.
    pub fn hide(&mut self, id: PartId) -> Option<PartIndex> {
        let index = *self.by_id.get(&id)?;
        self.at_mut(index).dropped = true;
        Some(index)
    }

    /// Removes a part that no chunk refers to any more.
    pub fn remove(&mut self, index: PartIndex) {
        if let Some(part) = self.list[index as usize].take() {
            self.by_id.remove(&part.id);
            self.free.push(index);
        }
    }

    /// All parts but dropped ones, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Part> {
        self.by_id.values().map(|index| self.at(*index)).filter(|part| !part.dropped)
    }

    /// All parts to write, in no particular order.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Part> {
        self.list.iter_mut().flatten()
    }

    pub(crate) fn index_of(&self, id: PartId) -> Option<PartIndex> {
        self.by_id.get(&id).copied().filter(|index| !self.at(*index).dropped)
    }

    /// Indexes of dropped parts that wait for the sweep.
    pub fn dropped(&self) -> Vec<PartIndex> {
        self.by_id.values().copied().filter(|index| self.at(*index).dropped).collect()
    }

    /// The part numbers for a checkpoint.
    pub(crate) fn closed_windows(&self) -> ClosedWindows {
        let next = self.next.iter().map(|(window_start_ms, closing)| PartId {
            window_start_ms: *window_start_ms,
            number: closing.next,
        });
        ClosedWindows { floor: self.floor, next: next.collect() }
    }

    /// Restores the part numbers of a checkpoint. The higher number of a window wins.
    pub(crate) fn restore_closed(&mut self, closed: &ClosedWindows, position: Position) {
        let floor = &mut self.floor;
        floor.window_start_ms = floor.window_start_ms.max(closed.floor.window_start_ms);
        floor.number = floor.number.max(closed.floor.number);
        for next in &closed.next {
            if let Some(number) = next.number.checked_sub(1) {
                self.close(PartId { number, ..*next }, position);
            }
        }
    }
}

pub(crate) fn window_start(timestamp_ms: i64, window_ms: i64) -> i64 {
    timestamp_ms.saturating_sub(timestamp_ms.rem_euclid(window_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_hold_their_timestamps_at_both_ends_of_time() {
        for t in [i64::MIN, i64::MIN + 1, -10_001, -1, 0, 9_999, 10_000, i64::MAX] {
            let mut parts = Parts::new(10_000);
            let index = parts.open_for(t, 0, Position(1));
            assert!(parts.takes(index, t), "{t}");
            assert!(parts.at(index).id.window_start_ms <= t);
        }
        assert_eq!(window_start(-1, 10_000), -10_000);
    }

    fn id(window: i64, number: u32) -> PartId {
        PartId { window_start_ms: window * 10, number }
    }

    #[test]
    fn a_forgotten_window_never_uses_a_part_number_again() {
        let mut parts = Parts::new(10);
        parts.close(id(0, 0), Position(1));
        parts.close(id(0, 1), Position(2));
        assert_eq!(parts.open_number(0), 2);
        (1..=WINDOWS_MAX as i64).for_each(|window| parts.close(id(window, 0), Position(3)));
        assert_eq!(parts.open_number(0), 2);
        assert_eq!(parts.open_number(-10), 2);
        assert_eq!(parts.open_number((WINDOWS_MAX as i64 + 1) * 10), 0);
        let mut restored = Parts::new(10);
        restored.restore_closed(&parts.closed_windows(), Position(4));
        assert_eq!(restored.open_number(0), 2);
        assert_eq!(restored.open_number(10), 1);
    }

    #[test]
    fn a_closed_part_takes_nothing_and_the_next_does() {
        let mut parts = Parts::new(10);
        let first = parts.open_for(3, 0, Position(1));
        parts.close(parts.at(first).id, Position(2));
        assert!(!parts.takes(first, 3));
        let second = parts.open_for(3, 0, Position(2));
        assert_eq!(parts.at(second).id.number, 1);
    }
}
