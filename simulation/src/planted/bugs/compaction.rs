//! The planted bugs of the jobs in the bucket.

use super::{Bug, bug};

pub const BUGS: [Bug; 8] = [
    bug(
        "G40",
        "twins-replace-each-other",
        "of two results with the same sources, each replaces the other",
        &["I22"],
        "both are marked, and no other block has their samples",
    ),
    bug(
        "G41",
        "name-unread-source",
        "a result names a source although reading it failed",
        &["I13", "I24"],
        "the result lacks samples of its sources",
    ),
    bug(
        "G42",
        "mark-before-read-back",
        "sources are marked before their result is read back",
        &["I22"],
        "only a damaged block has the samples of marked ones",
    ),
    bug(
        "G43",
        "downsampled-replaces-raw",
        "a downsampled block replaces the raw one",
        &["I22"],
        "raw samples go within their retention",
    ),
    bug(
        "G44",
        "delete-without-second-look",
        "marked blocks are deleted without a second look at their result",
        &["I22"],
        "only a damaged block has the samples of deleted ones",
    ),
    bug(
        "G45",
        "counter-without-last-value",
        "the counter of a downsampled chunk lacks the last raw value",
        &["I24"],
        "readers see a reset between two chunks",
    ),
    bug(
        "G46",
        "expire-before-downsampling",
        "raw blocks expire before they are downsampled",
        &["I22"],
        "samples go that a coarser resolution must keep",
    ),
    bug(
        "G47",
        "upload-expired-block",
        "a local block that has expired in the bucket is uploaded again",
        &["I22"],
        "what was deleted comes back",
    ),
];
