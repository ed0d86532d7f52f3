//! A write request, and what must become of its samples.

use std::cmp::Ordering;
use std::fmt;

use bytes::Bytes;
use proto::{Labels, TenantName};

/// A series of a tenant. Keys are ordered by their bytes, which is much faster than Prometheus'
/// order of label sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesKey {
    pub tenant: TenantName,
    /// Its labels, without the tenant's.
    pub labels: Labels,
}

impl SeriesKey {
    fn bytes(&self) -> (&[u8], &str) {
        (self.labels.as_bytes(), self.tenant.as_str())
    }
}

impl Ord for SeriesKey {
    fn cmp(&self, other: &SeriesKey) -> Ordering {
        self.bytes().cmp(&other.bytes())
    }
}

impl PartialOrd for SeriesKey {
    fn partial_cmp(&self, other: &SeriesKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for SeriesKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.labels)
    }
}

/// What must become of a sample if its request is answered with 2xx or 400.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is stored.
    Kept,
    /// It can never be accepted, however often it is sent.
    Never,
    /// Only cluster time decides whether its timestamp is accepted. A 2xx says that it is stored;
    /// after a 400 it may be or not.
    Open,
}

/// How a ready node must answer a request. Others answer 5xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// 2xx; 400 only if a sample is [`Fate::Open`] or conflicts with another value.
    Taken,
    /// 400, and everything that is [`Fate::Kept`] is durable.
    Partly,
    /// This status, and no sample is stored.
    Refused(u16),
}

/// A sample of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentSample {
    pub series: SeriesKey,
    /// Milliseconds since the Unix epoch.
    pub t: i64,
    /// Bits of its value.
    pub bits: u64,
    /// What must become of it.
    pub fate: Fate,
    /// Whether it is valid but for its timestamp.
    pub is_wellformed: bool,
    /// Whether it is not in the body: a node adds it at the start of the next sample.
    pub is_added: bool,
    /// Whether it is sent as a histogram. A stale marker may be.
    pub is_histogram: bool,
    /// Whether an exemplar with its time and value comes along.
    pub has_exemplar: bool,
}

impl SentSample {
    /// A valid float without an exemplar.
    pub fn new(series: SeriesKey, t: i64, bits: u64, fate: Fate) -> SentSample {
        SentSample {
            series,
            t,
            bits,
            fate,
            is_wellformed: true,
            is_added: false,
            is_histogram: false,
            has_exemplar: false,
        }
    }
}

/// The protocol of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Remote write 1.0.
    One,
    /// Remote write 2.0.
    Two,
    /// OTLP over HTTP, in protobuf. A partial success counts as status 400.
    Otlp,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was answered with this status.
    Status(u16),
    /// There was no answer. It may have been carried out.
    Unknown,
}

impl Outcome {
    /// Whether the answer promises that all samples are durable.
    pub fn is_ack(self) -> bool {
        matches!(self, Outcome::Status(200..=299))
    }

    /// Whether the client should try again. Then no sample is promised to be durable.
    pub fn may_pass(self) -> bool {
        matches!(self, Outcome::Unknown | Outcome::Status(500..=599))
    }
}

#[derive(Clone, Debug)]
pub struct Push {
    /// Number of this attempt in the run, from 1.
    pub number: u64,
    /// Number of the first attempt with these bytes.
    pub first: u64,
    /// Index of the client.
    pub client: usize,
    pub client_name: String,
    /// Value of the tenant header, if it has one.
    pub tenant_header: Option<String>,
    pub protocol: Protocol,
    /// Value of `Content-Type`.
    pub content_type: &'static str,
    /// Protobuf, for remote write in snappy's block format, unless it is broken on purpose.
    pub body: Bytes,
    /// Every sample in the body, and those that a node adds.
    pub samples: Vec<SentSample>,
    /// How it must be answered.
    pub expect: Expect,
    /// Whether something besides its samples must be rejected.
    pub has_extra: bool,
    /// Its kind, for events and evidence.
    pub kind: &'static str,
}

impl Push {
    /// The samples in the body.
    pub fn sent(&self) -> impl Iterator<Item = &SentSample> {
        self.samples.iter().filter(|sample| !sample.is_added)
    }
}
