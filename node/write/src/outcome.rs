//! The outcome of a write request: what is durable, what is rejected, or why to send it again.

use std::fmt::Write as _;

use proto::TenantName;
use storage::head::SERIES_CLOSED_CHUNKS_MAX;

/// How many rejected series a message names.
const NAMED_MAX: usize = 10;

/// Why a node has no lease although it is in contact with the leader.
pub const SUSPENDED: &str = "its clock has jumped or it was suspended, so it has no lease \
    until the next heartbeat";

/// Samples that can never be accepted, with the first few by name.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Rejections {
    /// Number of rejected samples, native histograms included.
    pub count: u64,
    /// The first few, in words.
    pub named: Vec<String>,
    /// Number of texts made so far, equal ones included.
    texts: usize,
    /// How many of the samples met another value at their timestamp. They may have replaced it.
    pub(super) conflicts: u64,
    by_reason: Vec<Rejected>,
    /// Exemplars that were not stored.
    pub exemplars: LeftOut,
    /// Metadata entries that were not stored.
    pub metadata: LeftOut,
}

/// The samples of a request that are rejected for one reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rejected {
    /// The key of a limit, or a fixed word.
    pub reason: &'static str,
    pub count: u64,
    /// The first of them, in words.
    pub text: String,
}

/// Parts of a request that are no samples and were not stored. They do not fail the request: its
/// sender would count all its samples as lost.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub count: u64,
    /// Why the first one was left out.
    pub reason: Option<String>,
}

impl LeftOut {
    pub(super) fn add(&mut self, count: u64, why: impl FnOnce() -> String) {
        self.count += count;
        if count > 0 {
            self.reason.get_or_insert_with(why);
        }
    }

    fn merge(&mut self, other: LeftOut) {
        self.add(other.count, || other.reason.unwrap_or_default());
    }
}

impl Rejections {
    /// Counts `count` rejected samples. `why` names their series and may be long, so it is made
    /// only for the first few: a request can have millions of samples to reject.
    pub fn add(&mut self, count: u64, why: impl FnOnce() -> String) {
        self.count += count;
        if count > 0 && self.texts < NAMED_MAX {
            self.texts += 1;
            self.name(why());
        }
    }

    /// The same, and counts them for a reason.
    pub(super) fn add_for(
        &mut self,
        reason: &'static str,
        count: u64,
        why: impl FnOnce() -> String,
    ) {
        match self.by_reason.iter_mut().find(|known| known.reason == reason) {
            _ if count == 0 => {}
            Some(known) => {
                known.count += count;
                self.add(count, why);
            }
            None => {
                let text = why();
                // Equal texts of another reason may have used up the tries of `add`.
                self.count += count;
                self.name(text.clone());
                self.by_reason.push(Rejected { reason, count, text });
            }
        }
    }

    /// The same for samples that may be of any tenant. Only the sender and the log get their names.
    pub(super) fn add_of_any_tenant(
        &mut self,
        reason: &'static str,
        count: u64,
        why: impl FnOnce() -> String,
    ) {
        const TEXT: &str = "the series may be of another tenant; the response and the log name it";
        self.add_for(reason, count, why);
        let known = self.by_reason.iter_mut().find(|known| known.reason == reason);
        if let Some(known) = known.filter(|known| known.text != TEXT) {
            known.text = TEXT.to_owned();
        }
    }

    pub(super) fn by_reason(&self) -> &[Rejected] {
        &self.by_reason
    }

    /// Counts a sample whose timestamp had another value.
    pub(super) fn add_conflict(&mut self, timestamp_ms: i64, series: impl FnOnce() -> String) {
        self.conflicts += 1;
        // Grafana looks for Prometheus' first words, since its replicas write the same results.
        self.add_for("conflict", 1, || {
            format!(
                "{}: duplicate sample for timestamp: another value is stored at timestamp \
                 {timestamp_ms}, unless the sent one has replaced it: the value with the greater \
                 bits stays, so 9 beats 5, and NaN and negative numbers beat both",
                series()
            )
        });
    }

    /// Adds later rejections of the same request.
    pub fn merge(&mut self, other: Rejections) {
        self.count += other.count;
        self.conflicts += other.conflicts;
        self.exemplars.merge(other.exemplars);
        self.metadata.merge(other.metadata);
        for new in other.by_reason {
            match self.by_reason.iter_mut().find(|known| known.reason == new.reason) {
                Some(known) => known.count += new.count,
                None => self.by_reason.push(new),
            }
        }
        for text in other.named {
            self.name(text);
        }
    }

    fn name(&mut self, text: String) {
        if self.named.len() < NAMED_MAX && !self.named.contains(&text) {
            self.named.push(text);
        }
    }

    /// Why samples were rejected, unless they only met another value.
    pub fn loss(&self) -> Option<&str> {
        let lost = self.by_reason.iter().find(|rejected| rejected.reason != "conflict");
        let first = lost.map(|lost| &lost.text).or(self.named.first());
        first.filter(|_| self.count > self.conflicts).map(String::as_str)
    }

    /// The first sample that was rejected because of its time, in words.
    pub(super) fn untimely(&self) -> Option<&str> {
        let mut all = self.by_reason.iter();
        all.find(|it| ["too_old", "too_new"].contains(&it.reason)).map(|it| it.text.as_str())
    }

    /// Stops counting the samples that met another value.
    pub(super) fn forget_conflicts(&mut self) {
        self.count -= std::mem::take(&mut self.conflicts);
        self.by_reason.retain(|rejected| rejected.reason != "conflict");
    }

    /// Whether any sample met another value at its timestamp.
    pub fn has_conflicts(&self) -> bool {
        self.conflicts > 0
    }

    /// Whether no sample was rejected.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Why a write was not acknowledged. The client should send it again in all cases.
#[derive(Debug, thiserror::Error, PartialEq, Eq, Clone)]
pub enum Unavailable {
    /// This node holds no lease.
    #[error(
        "this node has lost contact with the leader: it has no lease, so it acknowledges nothing"
    )]
    NoLease,
    /// The tenant's ring has fewer live nodes than an ack needs copies.
    #[error("hashring {ring:?} has too few live nodes: {live} for {needed} durable copies")]
    TooFewNodes {
        ring: String,
        /// Nodes believed to be alive.
        live: usize,
        /// Copies that an ack needs.
        needed: usize,
    },
    /// The time limit of the request has passed.
    #[error(
        "no {needed} durable copies within {seconds} s (--receive.request-timeout); last: {last}"
    )]
    Deadline {
        /// Copies that an ack needs.
        needed: usize,
        /// The limit in seconds.
        seconds: u64,
        /// What the last failing node said.
        last: String,
    },
    /// Every node that could take a copy was tried.
    #[error("{needed} durable copies could not be made: {last}")]
    Exhausted {
        /// Copies that an ack needs.
        needed: usize,
        /// What the last failing node said.
        last: String,
    },
    /// The nodes that could take a copy have `max_tenants` other tenants.
    #[error("{needed} durable copies could not be made: {last}")]
    TooManyTenants { needed: usize, last: String },
    #[error(
        "not ready: the tenant {0} is being deleted; `granary tenant ls` shows what is left \
         (tenant_deleted)"
    )]
    TenantDeleted(TenantName),
    /// The nodes' shares of a limit have no room for new series, and the limit has.
    #[error(
        "{0} gets new series in a moment: the nodes share out what is left of its limit \
         (head_series_limit)"
    )]
    ShareTooSmall(TenantName),
    /// The tenant sends faster than it may.
    #[error("{tenant} sends more than {rate} samples a second (ingestion_rate)")]
    TooFast {
        tenant: TenantName,
        /// Its limit.
        rate: u64,
    },
    /// A budget has no room.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// Too few nodes have room for the samples of some series; others may be durable.
    #[error(
        "too few nodes have room in memory for samples of {series} series: a node takes no new \
         series while 90 % of --head.bytes-max={limit} are in use, and no samples while all are; \
         and none of a series with {SERIES_CLOSED_CHUNKS_MAX} chunks before these are in a block"
    )]
    HeadFull {
        /// Series with such samples.
        series: u64,
        limit: String,
    },
    /// The node is starting or stopping.
    #[error("not ready: {0}")]
    NotReady(String),
}

impl Unavailable {
    /// The value of the label `reason` in metrics.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Unavailable::TooFast { .. } => "ingestion_rate",
            Unavailable::ShareTooSmall(_) => "head_series_limit",
            Unavailable::HeadFull { .. } => "head_full",
            Unavailable::Overloaded(_) => "overloaded",
            Unavailable::TooFewNodes { .. } | Unavailable::Exhausted { .. } => "too_few_nodes",
            Unavailable::TooManyTenants { .. } => "max_tenants",
            Unavailable::TenantDeleted(_) => "tenant_deleted",
            Unavailable::Deadline { .. } => "timeout",
            Unavailable::NoLease | Unavailable::NotReady(_) => "not_ready",
        }
    }

    /// Whether the refusal concerns one tenant, and does not end by itself soon.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self, Unavailable::TooManyTenants { .. } | Unavailable::TenantDeleted(_))
    }
}

/// Outcome of a write request: everything that was not rejected is durable.
#[derive(Debug, PartialEq, Eq, Clone)]
pub struct WriteOutcome {
    /// Durable copies of the series that has the fewest.
    pub copies: usize,
    /// Epoch of the ring that was written to.
    pub epoch: u64,
    /// Samples that are durable and were not rejected, native histograms included.
    pub samples: u64,
    /// How many of them are native histograms.
    pub histograms: u64,
    /// Exemplars that are durable.
    pub exemplars: u64,
    /// What can never be accepted.
    pub rejections: Rejections,
}

/// Text of a 400: how many, and the first few by name. Some senders log only the first line, so it
/// has the first reason.
pub fn rejection_text(rejections: &Rejections) -> String {
    let conflicts = rejections.conflicts;
    let mut text = match (rejections.count.saturating_sub(conflicts), conflicts) {
        (never, 0) => format!("{never} samples can never be accepted"),
        (0, _) => format!("{conflicts} samples conflict with earlier ones"),
        (never, _) => {
            format!(
                "{never} samples can never be accepted, and {conflicts} conflict with earlier ones"
            )
        }
    };
    text.push_str("; everything else of this request is durable.");
    if let Some(first) = rejections.named.first() {
        let _ = write!(text, " First reason: {first}");
    }
    text.push('\n');
    for named in &rejections.named {
        let _ = writeln!(text, "- {named}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_few_are_named_and_all_are_counted() {
        let mut rejections = Rejections::default();
        for i in 0..25 {
            rejections.add(2, || format!("series {i}"));
        }
        assert_eq!(rejections.count, 50);
        assert_eq!(rejections.named.len(), NAMED_MAX);
        assert!(rejection_text(&rejections).starts_with("50 samples can never"));
    }

    #[test]
    fn the_first_line_has_the_first_reason_and_calls_no_conflict_lost() {
        let mut rejections = Rejections::default();
        rejections.add_conflict(5, || "m{}".to_owned());
        let text = rejection_text(&rejections);
        let line = text.lines().next().unwrap();
        assert!(line.starts_with("1 samples conflict with earlier ones;"), "{line}");
        let reason = "m{}: duplicate sample for timestamp: another value";
        assert!(line.contains(reason) && !text.contains("never"), "{text}");
        let mut both = Rejections::default();
        both.add(2, || "too old".to_owned());
        both.merge(rejections);
        assert_eq!(
            rejection_text(&both).lines().next().unwrap(),
            "2 samples can never be accepted, and 1 conflict with earlier ones; everything else of \
             this request is durable. First reason: too old"
        );
    }

    #[test]
    fn texts_are_made_for_the_first_few_rejections_also_if_they_are_equal() {
        let mut texts = 0;
        let mut rejections = Rejections::default();
        for _ in 0..100_000 {
            rejections.add(1, || {
                texts += 1;
                "the same".to_owned()
            });
        }
        assert_eq!(rejections.count, 100_000);
        assert_eq!(rejections.named, ["the same"]);
        assert_eq!(texts, NAMED_MAX);
    }
}
