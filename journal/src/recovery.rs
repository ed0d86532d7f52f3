//! The report about the replay of a journal.

use crate::Position;

mod reader;
pub(crate) mod scan;

/// What replay found on the disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Frames handed to the replay callback.
    pub frames: u64,
    pub bytes: u64,
    /// Segment files, those with damaged headers included.
    pub segments: u64,
    /// Frames that are missing or unreadable, in order of position: repair them from a replica.
    pub damaged: Vec<Damage>,
    /// About how many bytes of unfinished frames were at the very end. They are cut off.
    pub torn_tail_bytes: u64,
    /// Position of the last readable frame, or [`Position::ZERO`].
    pub last: Position,
    /// Frames up to here were durable, as a later frame says. Behind it, damage and the remains of
    /// a torn write look the same.
    pub synced: Position,
}

/// Consecutive positions without readable frames. Readable frames follow, except perhaps after a
/// segment whose header is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Number of the segment in which the frames are missing, the file
    /// `<segment as 16 hex digits>.seg`.
    pub segment: u64,
    /// Where the unreadable bytes begin.
    pub offset: u64,
    /// At most how many bytes are unreadable.
    pub bytes: u64,
    pub first: Position,
    /// Last missing position. For a lost last segment: the highest that it can have held.
    pub last: Position,
    /// Whether the frames may be the remains of a torn write: then they were never synced, and
    /// never acknowledged.
    pub maybe_unsynced: bool,
}
