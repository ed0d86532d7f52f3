//! Tells the journal's owner of each new segment. Nothing in the directory shows that its newest
//! files were removed; a record elsewhere does.

use std::fmt;

use crate::Position;

/// Records durably that a position is durable, and returns whether it did.
pub(crate) type Record = Box<dyn Fn(Position) -> bool + Send>;

#[derive(Default)]
pub(crate) struct Witness {
    pub(crate) record: Option<Record>,
    /// The last segment that was recorded.
    sequence: Option<u64>,
}

impl Witness {
    /// A group that ends at `last` is durable in this segment.
    pub(crate) fn written(&mut self, sequence: u64, last: Position) {
        if self.sequence != Some(sequence) && self.record.as_ref().is_some_and(|call| call(last)) {
            self.sequence = Some(sequence);
        }
    }
}

impl fmt::Debug for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Witness").field("sequence", &self.sequence).finish_non_exhaustive()
    }
}
