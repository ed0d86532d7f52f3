//! The planted bugs of backups and restores.

use super::{Bug, bug};

pub const BUGS: [Bug; 3] = [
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
];
