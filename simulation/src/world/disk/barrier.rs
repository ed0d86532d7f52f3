//! Places in the node's code at which a host can crash. File operations identify them.

use std::path::Path;

/// A step of a file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Before a write.
    Write,
    BeforeSync,
    AfterSync,
    /// Before the path becomes the name of a file.
    BeforeRename,
    AfterRename,
    /// Before the path is removed.
    Remove,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Barrier {
    /// Frames of the head's journal are written, but not synced.
    BeforeJournalSync,
    /// Frames of the head's journal are synced, but not acknowledged.
    AfterJournalSync,
    /// In the middle of a block's files.
    WithinBlock,
    /// A block is written, but does not have its name.
    BeforeBlockRename,
    /// A block has its name, which is not durable yet.
    AfterBlockRename,
    /// A segment of the head's journal is about to be reused or deleted.
    BeforeSegmentReuse,
    /// Entries or the vote are written to Raft's log, but not synced.
    BeforeRaftSync,
    /// Entries or the vote are synced in Raft's log, but not acknowledged.
    AfterRaftSync,
    /// A snapshot of the cluster's state is about to get its name.
    BeforeSnapshotRename,
    /// A block is about to be removed from the disk.
    BeforeBlockRemoval,
}

/// Whether a path has a folder of this name.
pub(super) fn is_within(path: &Path, folder: &str) -> bool {
    path.components().any(|part| part.as_os_str() == folder)
}

impl Barrier {
    pub const ALL: [Barrier; 10] = [
        Barrier::BeforeJournalSync,
        Barrier::AfterJournalSync,
        Barrier::WithinBlock,
        Barrier::BeforeBlockRename,
        Barrier::AfterBlockRename,
        Barrier::BeforeSegmentReuse,
        Barrier::BeforeRaftSync,
        Barrier::AfterRaftSync,
        Barrier::BeforeSnapshotRename,
        Barrier::BeforeBlockRemoval,
    ];

    /// Its name, as runs count it.
    pub fn name(self) -> &'static str {
        match self {
            Barrier::BeforeJournalSync => "crash before a journal fsync",
            Barrier::AfterJournalSync => "crash after a journal fsync",
            Barrier::WithinBlock => "crash within a block",
            Barrier::BeforeBlockRename => "crash before a block's rename",
            Barrier::AfterBlockRename => "crash after a block's rename",
            Barrier::BeforeSegmentReuse => "crash before a segment is given up",
            Barrier::BeforeRaftSync => "crash before a Raft fsync",
            Barrier::AfterRaftSync => "crash after a Raft fsync",
            Barrier::BeforeSnapshotRename => "crash before a snapshot's rename",
            Barrier::BeforeBlockRemoval => "crash before a block's removal",
        }
    }

    /// Whether a node gets there only a few times in a run, if at all.
    pub fn is_seldom(self) -> bool {
        matches!(self, Barrier::BeforeSnapshotRename | Barrier::BeforeBlockRemoval)
    }

    pub(super) fn is_at(self, step: Step, path: &Path) -> bool {
        match self {
            Barrier::BeforeJournalSync => step == Step::BeforeSync && is_within(path, "head"),
            Barrier::AfterJournalSync => step == Step::AfterSync && is_within(path, "head"),
            Barrier::WithinBlock => step == Step::Write && is_within(path, "blocks"),
            Barrier::BeforeBlockRename => step == Step::BeforeRename && is_within(path, "blocks"),
            Barrier::AfterBlockRename => step == Step::AfterRename && is_within(path, "blocks"),
            Barrier::BeforeSegmentReuse => {
                matches!(step, Step::BeforeRename | Step::Remove) && is_within(path, "head")
            }
            Barrier::BeforeRaftSync => step == Step::BeforeSync && is_within(path, "log"),
            Barrier::AfterRaftSync => step == Step::AfterSync && is_within(path, "log"),
            Barrier::BeforeSnapshotRename => {
                step == Step::BeforeRename && path.ends_with("raft/snapshot")
            }
            Barrier::BeforeBlockRemoval => step == Step::Remove && is_within(path, "blocks"),
        }
    }
}
