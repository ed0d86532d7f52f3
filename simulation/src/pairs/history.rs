//! What the servers have scraped and sent, and what the faults excuse.

use std::fmt;
use std::ops::Range;

use proto::Labels;

use super::script::COUNTER;
use crate::Violation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Twin,
    /// Only one server of the pair has its series.
    Shard,
    /// Both servers have its target, but not the same scrapes of it: it is brief, slow or fails.
    Uneven,
    /// It lacks one of the labels of a pair, or is a delta.
    Outside,
}

#[derive(Clone, Debug)]
pub struct Sample {
    pub kind: Kind,
    /// The labels that queries show.
    pub series: Labels,
    pub sent: Labels,
    pub time_ms: i64,
    pub bits: u64,
    pub acked_ms: Option<i64>,
}

impl Sample {
    pub fn has_exemplar(&self) -> bool {
        self.series.metric_name() == COUNTER
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}, acknowledged at {:?}", self.sent, self.time_ms, self.acked_ms)
    }
}

#[derive(Default)]
pub struct History {
    /// When the servers started.
    pub began_ms: i64,
    pub samples: Vec<Sample>,
    /// When samples may have been later than an alert waits.
    pub delays: Vec<Range<i64>>,
    /// The first wrong response to a write.
    pub violation: Option<Violation>,
    /// For the summary.
    pub faults: Vec<String>,
}
