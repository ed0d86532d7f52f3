//! The planted bugs of backups, restores and deletions of series.

use super::{Bug, bug};

pub const BUGS: [Bug; 8] = [
    bug(
        "G87",
        "rollback-goes-unnoticed",
        "nodes carry on although the bucket is ahead of their disks",
        &["I37"],
        "responses lack samples and have no warning",
    ),
    bug(
        "G88",
        "restore-forgets-deletions",
        "a restore leaves out the deletions of the backup",
        &["I37"],
        "a deleted tenant comes back from old disks",
    ),
    bug(
        "G89",
        "bucket-owner-is-ignored",
        "a cluster takes over the bucket of another",
        &["I38"],
        "a second cluster writes to the bucket",
    ),
    bug(
        "G98",
        "restore-forgets-deleted-series",
        "a restore leaves out the deletions of series",
        &["I41", "I42"],
        "deleted series come back from old disks, and an undo is forgotten",
    ),
    bug(
        "G99",
        "keep-deleted-symbols",
        "a rewritten block keeps all symbols of its input",
        &["I41"],
        "a deleted label value stays in an index",
    ),
    bug(
        "G100",
        "keep-spare-segments",
        "the journal keeps its spare files and its current segment",
        &["I41"],
        "a deleted label value stays in the journal's files",
    ),
    bug(
        "G101",
        "erase-pending-deletions",
        "cuts and jobs do not wait until a deletion is final",
        &["I42"],
        "an undo does not bring all samples back",
    ),
    bug(
        "G102",
        "erase-whole-chunks",
        "a chunk goes if any of its samples is deleted",
        &["I42"],
        "samples outside of the deleted time are lost",
    ),
];
