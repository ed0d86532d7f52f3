//! The planted bugs of reads that skip replicas.

use super::{Bug, bug};

pub const BUGS: [Bug; 2] = [
    bug(
        "G94",
        "skip-too-many",
        "a query skips W failure domains",
        &["I5"],
        "responses are incomplete although all nodes are up",
    ),
    bug(
        "G95",
        "never-ask-skipped",
        "a query does not turn to the skipped replicas when another one fails",
        &["I5"],
        "responses are incomplete although only one node is down",
    ),
];
