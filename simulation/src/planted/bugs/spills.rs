//! The planted bugs of the head's chunk files.

use super::{Bug, bug};

/// How an engine run notices that acknowledged samples are gone.
const LOST: &[&str] = &["reading failed on a working disk", "an acknowledged sample is never lost"];

pub const BUGS: [Bug; 5] = [
    bug(
        "G123",
        "chunk-file-unsynced",
        "a checkpoint refers to chunks whose file was not synced",
        LOST,
        "a power cut takes the only copy of their samples",
    ),
    bug(
        "G124",
        "chunk-file-name-unsynced",
        "the directory of a new chunk file is not synced",
        LOST,
        "a power cut removes the file",
    ),
    bug(
        "G125",
        "chunk-file-removed-early",
        "a chunk file is removed before the drop of its part is durable",
        LOST,
        "a crash brings the part back without its chunks",
    ),
    bug(
        "G126",
        "spilled-chunk-unverified",
        "the checksum of a spilled chunk is not verified",
        &["damage is noticed"],
        "responses have values that nobody sent",
    ),
    bug(
        "G127",
        "chunk-damage-unrecorded",
        "a damaged chunk is left out, and the node does not record that",
        &["damage is noticed"],
        "responses lack acknowledged samples and count as complete",
    ),
];
