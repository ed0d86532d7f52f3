//! Chooses the size of the next piece. Nobody knows how much data a query has before it is read.

use std::ops::Range;

/// A piece that does not fit is divided by this.
const SHRINK: usize = 8;
/// A piece is at most this many times as large as the one before.
const GROWTH_MAX: usize = 4;

/// Goes through a number of units, such as steps, in pieces that fit into memory.
#[derive(Debug)]
pub(super) struct Pace {
    left: Range<usize>,
    size: usize,
    /// For each piece that failed and is not done yet, its end and half of its size. Until that
    /// end, pieces do not grow into the same failure again. The smallest comes last.
    failed: Vec<(usize, usize)>,
}

impl Pace {
    /// The first piece has all units.
    pub(super) fn new(units: usize) -> Pace {
        Pace { left: 0..units, size: units, failed: Vec::new() }
    }

    /// The piece to try next; empty at the end.
    pub(super) fn piece(&self) -> Range<usize> {
        self.left.start..self.left.start + self.size.min(self.left.len())
    }

    /// Makes the piece smaller. Returns `false` if it has only `size_min` units or fewer.
    pub(super) fn shrink(&mut self, size_min: usize) -> bool {
        let failed = self.piece().len();
        if failed <= size_min {
            return false;
        }
        self.size = failed.div_ceil(SHRINK).max(size_min);
        self.failed.push((self.left.start + failed, (failed / 2).max(self.size)));
        true
    }

    /// Moves on after a piece that took `used` bytes. The next one should take `target` bytes, but
    /// it is never smaller: part of the memory does not depend on the size.
    pub(super) fn advance(&mut self, used: u64, target: u64) {
        self.left.start = self.piece().end;
        let fitting = (self.size as f64 * target as f64 / used.max(1) as f64) as usize;
        self.failed.retain(|(end, _)| *end > self.left.start);
        let size_max = self.failed.last().map_or(usize::MAX, |(_, size_max)| *size_max);
        let largest = self.size.saturating_mul(GROWTH_MAX).min(size_max).max(self.size);
        self.size = fitting.clamp(self.size, largest);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// The pieces that fit into `room`, and the number of those that did not.
    fn walk(bytes: &[u64], room: u64) -> (Vec<Range<usize>>, usize) {
        let mut pace = Pace::new(bytes.len());
        let (mut pieces, mut failures) = (Vec::new(), 0);
        while !pace.piece().is_empty() {
            let used = bytes[pace.piece()].iter().sum();
            if used > room {
                assert!(pace.shrink(1), "each unit fits");
                failures += 1;
            } else {
                pieces.push(pace.piece());
                pace.advance(used, room / 3);
            }
        }
        (pieces, failures)
    }

    #[test]
    fn even_data_has_few_failures_and_pieces_near_the_target() {
        let (pieces, failures) = walk(&[1; 10_000], 900);
        assert_eq!(failures, 2);
        assert_eq!(pieces[..3].iter().map(Range::len).collect::<Vec<_>>(), [157, 300, 300]);
    }

    #[test]
    fn one_dense_unit_does_not_slow_down_the_others() {
        for dense in [0, 7_777] {
            let mut bytes = vec![1; 20_000];
            bytes[dense] = 9_000;
            let (pieces, failures) = walk(&bytes, 9_000);
            assert!(pieces.len() + failures < 80, "{} and {failures}", pieces.len());
        }
    }

    #[test]
    fn a_piece_does_not_shrink_below_its_least_size() {
        let mut pace = Pace::new(100);
        assert!(pace.shrink(40) && !pace.shrink(40));
        assert_eq!(pace.piece(), 0..40);
    }

    proptest! {
        #[test]
        fn pieces_cover_each_unit_once(bytes in vec(0..100u64, 1..300), room in 100..2_000u64) {
            let (pieces, failures) = walk(&bytes, room);
            prop_assert!(pieces.into_iter().flatten().eq(0..bytes.len()));
            prop_assert!(failures <= 9 + bytes.len() / 4);
        }
    }
}
