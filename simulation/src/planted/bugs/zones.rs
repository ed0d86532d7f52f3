//! The planted bugs of zones and placement.

use super::{Bug, bug};

pub const BUGS: [Bug; 4] = [
    bug(
        "G90",
        "fallback-in-same-zone",
        "a fallback may be in a zone that has a copy",
        &["I2", "I6", "I30", "I39"],
        "all copies of a sample fail together, and responses have no warning",
    ),
    bug(
        "G91",
        "zones-before-flush",
        "readers count zones before older samples are in the bucket",
        &["I2", "I6", "I30", "I39"],
        "older samples may have all copies in one zone",
    ),
    bug(
        "G92",
        "write-before-barrier",
        "a writer uses a tenant's new node before all readers know it",
        &["I2", "I40"],
        "a reader with an older state misses acknowledged samples",
    ),
    bug(
        "G93",
        "skip-former-node",
        "queries skip the nodes that a tenant has left, once those have reported",
        &["I2", "I3", "I6", "I30", "I32"],
        "samples from before a move are missing, and responses have no warning",
    ),
];
