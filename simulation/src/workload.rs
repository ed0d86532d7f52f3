//! The clients of a cluster and what they send.
//!
//! The clients behave like Prometheus servers: they scrape, fall behind and catch up, and send
//! again what was not acknowledged. Some are HA pairs. All tenants have the same label sets, and
//! every value names the one sample that it belongs to ([`value`]). Some pushes must be refused
//! ([`refused`]). A client draws the protocol of each push anew ([`seal`]).
//!
//! Nothing here knows a network. The caller takes a [`Push`], delivers it, and reports the outcome
//! with [`Workload::settle`]. The same seed and the same calls give the same pushes, byte by byte.

mod client;
pub mod encode;
pub mod histogram;
mod otlp;
mod push;
mod refused;
mod samples;
mod seal;
mod sent;
mod spans;
pub mod value;

use std::collections::BTreeMap;

use proto::TenantName;

use crate::random::Random;
use client::{Client, clients_of};
use sent::SentSamples;

pub use client::DELTAS;
pub use push::{Expect, Fate, Outcome, Protocol, Push, SentSample, SeriesKey};
pub use spans::Spans;

/// Name of the host that all clients run on.
pub const CLIENTS: &str = "clients";
/// Name of the ring of soft tenants.
pub const DEFAULT_RING: &str = "default";
/// Pushes that a client keeps to send them again.
const AGAIN_PUSHES_MAX: usize = 20;
/// Share of acknowledged pushes that are sent again because the client missed the answer, percent.
const MISSED_ACK_PERCENT: u64 = 3;

/// A tenant of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantPlan {
    pub name: TenantName,
    /// The hashring that it is routed to; `None` for a soft tenant.
    pub hard_ring: Option<String>,
}

/// Settings of the clients of a run.
#[derive(Clone, Debug)]
pub struct WorkloadOptions {
    /// The tenants, at most [`value::TENANTS_MAX`].
    pub tenants: Vec<TenantPlan>,
    /// The tenant of requests without a tenant header. Some of its clients send none.
    pub default_tenant: Option<TenantName>,
    /// Clients of each tenant.
    pub clients_per_tenant: usize,
    /// Series of each client.
    pub series_per_client: usize,
    /// Label that distinguishes the replicas of some HA pairs. Queries must not deduplicate by it,
    /// because the history and the model do not.
    pub replica_label: &'static str,
    /// The times that decide whether nodes accept a sample.
    pub spans: Spans,
    /// Percentage of pushes that must be refused, wholly or in part.
    pub refused_percent: u64,
    /// Percentage of unacknowledged pushes that are sent again.
    pub retry_percent: u64,
    /// `--receive.decoded-bytes-max` of the nodes.
    pub decoded_bytes_max: u64,
    /// Whether clients use all protocols, and not only remote write 1.0.
    pub has_all_protocols: bool,
}

pub struct Workload {
    options: WorkloadOptions,
    random: Random,
    clients: Vec<Client>,
    sent: BTreeMap<SeriesKey, SentSamples>,
    /// Number of the last push.
    pushes: u64,
    /// Number of the last sample.
    serials: u64,
}

impl Workload {
    /// The clients of a run.
    ///
    /// # Panics
    /// If there is no tenant, or more than values can name.
    pub fn new(options: WorkloadOptions, random: Random) -> Workload {
        assert!((1..=value::TENANTS_MAX).contains(&options.tenants.len()), "tenants of a run");
        let tenants = options.tenants.iter().enumerate();
        let clients = tenants.flat_map(|(number, tenant)| clients_of(number, tenant, &options));
        let clients = clients.collect();
        let sent = BTreeMap::new();
        Workload { options, random, clients, sent, pushes: 0, serials: 0 }
    }

    /// Number of clients.
    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    /// The tenants of the run.
    pub fn tenants(&self) -> &[TenantPlan] {
        &self.options.tenants
    }

    /// The next push of some client.
    pub fn next(&mut self, now_ms: i64) -> Push {
        let client = self.random.index(self.clients.len());
        self.next_of(client, now_ms)
    }

    /// The next push of a client (an index below [`Workload::clients`]): one to be sent again, or a
    /// new one. Times are milliseconds since the Unix epoch.
    pub fn next_of(&mut self, client: usize, now_ms: i64) -> Push {
        if let Some(push) = self.clients[client].again.pop_front() {
            return self.repeat(push, now_ms);
        }
        if self.random.percent(self.options.refused_percent) {
            return self.refused(client, now_ms);
        }
        self.ordinary(client, now_ms)
    }

    /// A second delivery of a push that may still be in flight.
    pub fn again(&mut self, push: &Push, now_ms: i64) -> Push {
        self.repeat(push.clone(), now_ms)
    }

    /// Reports the outcome of a push to its client. Like Prometheus, the client mostly sends a push
    /// again that had no answer or a temporary error.
    pub fn settle(&mut self, push: &Push, outcome: Outcome) {
        let percent = match outcome {
            _ if outcome.may_pass() => self.options.retry_percent,
            _ if outcome.is_ack() => MISSED_ACK_PERCENT,
            _ => 0,
        };
        let is_again = self.random.percent(percent);
        let again = &mut self.clients[push.client].again;
        if is_again && again.len() < AGAIN_PUSHES_MAX {
            again.push_back(push.clone());
        }
    }

    /// Makes a new attempt of the same bytes. What must become of the samples is judged anew.
    fn repeat(&mut self, mut push: Push, now_ms: i64) -> Push {
        self.pushes += 1;
        push.number = self.pushes;
        let spans = &self.options.spans;
        for sample in &mut push.samples {
            if sample.is_wellformed {
                sample.fate = spans.fate(sample.t, now_ms);
            }
        }
        if matches!(push.expect, Expect::Taken | Expect::Partly) {
            let is_partly = push.sent().any(|s| s.fate == Fate::Never) || push.has_extra;
            push.expect = if is_partly { Expect::Partly } else { Expect::Taken };
        }
        push
    }
}

#[cfg(test)]
mod tests;
