//! The JSON between `granary rules backfill` and a node.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proto::Labels;
use serde::{Deserialize, Serialize};
use storage::Chunk;

/// Most times of one request.
pub(crate) const STEPS_MAX: i64 = 2_880;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Plan {
    /// In the order of their passes.
    pub jobs: Vec<Job>,
    /// The start that was asked for, and the first time that a rule reads.
    pub start_ms: i64,
    pub read_from_ms: i64,
    pub deletions: Deletions,
    /// Why results may be computed from too little data.
    pub missing: Vec<String>,
    /// Why rules cannot be filled.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// Set if existing results are replaced.
    #[serde(default)]
    pub replaced: Option<Replaced>,
}

/// The results that a correction deletes. The times are whole hours, and the end is exclusive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Replaced {
    pub metrics: BTreeSet<String>,
    pub start_ms: i64,
    pub end_ms: i64,
}

/// A first and a last time.
pub type Span = Option<(i64, i64)>;

pub fn hull(one: Span, other: Span) -> Span {
    one.into_iter().chain(other).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}

/// A later deletion of any kind ends the backfill.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Deletions {
    pub last_ms: i64,
    /// Whether those of all tenants count, because a group has `source_tenants`.
    pub of_all: bool,
}

/// The rules of a group that record one metric, and need no results of each other.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Job {
    /// It reads only results of earlier passes.
    pub pass: usize,
    pub namespace: String,
    pub group: String,
    /// Changes with the group's text.
    pub version: String,
    pub metric: String,
    /// Their positions in the group.
    pub rules: Vec<usize>,
    /// The tenant's other rules for this metric, whose series are no results of these.
    pub others: Vec<Place>,
    /// One of the rules that read its results.
    pub reader: Option<String>,
    /// The recorded metrics that it reads, and how far back.
    #[serde(default)]
    pub inputs: BTreeMap<String, i64>,
    /// Whether a correction deletes its earlier results.
    #[serde(default)]
    pub is_replaced: bool,
    /// The times of its first and last result.
    pub first_ms: i64,
    pub last_ms: i64,
    pub interval_ms: i64,
}

/// Namespace, group, and the position of a rule in it.
pub type Place = (String, String, usize);

impl Job {
    pub fn steps(&self) -> i64 {
        let length_ms = self.last_ms.saturating_sub(self.first_ms);
        length_ms.div_euclid(self.interval_ms.max(1)).saturating_add(1).max(0)
    }
}

/// Some times of a job. The last part has the time after its end, where series may end.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    pub job: Job,
    pub first_ms: i64,
    pub steps: i64,
    pub has_exact_labels: bool,
    pub allows_missing: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Filled {
        series: Vec<Series>,
        counts: Counts,
    },
    /// Fewer times may fit into the limits.
    TooLarge(String),
}

/// Numbers of times, summed over the rules of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub filled: u64,
    pub present: u64,
    /// Those that have a result with other labels, and one such series.
    pub other: u64,
    pub other_series: Option<String>,
    /// Those at which a live evaluation would have failed too, and the first error with its time.
    pub failed: u64,
    pub failure: Option<String>,
    /// Samples that are left out, because a deletion would hide them.
    pub deleted_samples: u64,
    #[serde(default)]
    pub spans: Spans,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spans {
    pub filled: Span,
    pub present: Span,
    /// Of the present results that rules recorded while they lacked data.
    pub incomplete: Span,
}

impl Counts {
    pub fn add(&mut self, more: &Counts) {
        self.filled += more.filled;
        self.present += more.present;
        self.other += more.other;
        self.other_series = self.other_series.take().or_else(|| more.other_series.clone());
        self.failed += more.failed;
        self.failure = self.failure.take().or_else(|| more.failure.clone());
        self.deleted_samples += more.deleted_samples;
        self.spans = Spans {
            filled: hull(self.spans.filled, more.spans.filled),
            present: hull(self.spans.present, more.spans.present),
            incomplete: hull(self.spans.incomplete, more.spans.incomplete),
        };
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Series {
    labels: BTreeMap<String, String>,
    /// First and last time, encoding, and the bytes in Base64.
    chunks: Vec<(i64, i64, u8, String)>,
}

impl Series {
    pub fn encode(labels: &Labels, chunks: &[Chunk]) -> Series {
        let pairs = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let chunks = chunks.iter();
        Series {
            labels: pairs.collect(),
            chunks: Vec::from_iter(
                chunks.map(|it| {
                    (it.min_ms, it.max_ms, it.encoding, BASE64_STANDARD.encode(&it.data))
                }),
            ),
        }
    }

    pub(super) fn decode(self) -> Result<(Labels, Vec<Chunk>), String> {
        let chunks = self.chunks.into_iter().map(|(min_ms, max_ms, encoding, data)| {
            let data = BASE64_STANDARD.decode(data).map_err(|error| error.to_string())?;
            Ok(Chunk { min_ms, max_ms, encoding, data: data.into() })
        });
        let labels = Labels::from_pairs(self.labels).map_err(|error| error.to_string())?;
        Ok((labels, chunks.collect::<Result<_, String>>()?))
    }
}
