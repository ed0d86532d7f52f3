//! The planted bugs of zones.

use super::{Bug, bug};

pub const BUGS: [Bug; 2] = [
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
];
