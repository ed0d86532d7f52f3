//! The one entry for writes. Memory budget, rate and size limits and metrics are behind it, so they
//! hold for every protocol.

use std::fmt::Display;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use env::readiness::Readiness;
use futures::{Stream, StreamExt};
use proto::{Labels, TenantName};
use telemetry::metrics::Metrics;
use tenants::fair_budget::{FairBudget, Held};
use tenants::limits::TenantLimits;
use tenants::quota::Quota;
use tokio::time::{Duration, Instant, timeout_at};

use super::alias::Aliases;
use super::bodies::Body;
use super::builder::{Built, RequestBuilder};
use super::membership::ClusterRouting;
use super::metadata::SentMetadata;
use super::outcome::{Unavailable, WriteOutcome};
use super::outcome_metrics::{count_dropped, count_failed_write, count_written};
use super::request::{AcceptedTime, Request, SeriesRules};
use super::router::Router;

/// Time limit for reading a body and for its turn to be parsed: it holds memory meanwhile.
pub(super) const BODY_DEADLINE: Duration = Duration::from_secs(15);

/// Admits the writes of tenants and makes them durable.
pub struct Ingester {
    /// Makes requests durable.
    pub router: Router,
    /// Source of seeds and accepted times.
    pub routing: Arc<ClusterRouting>,
    /// Aliases of series of senders that encode labels differently.
    pub aliases: Arc<Aliases>,
    /// Metadata that need not be sent to its owners again.
    pub sent_metadata: SentMetadata,
    /// Whether a start timestamp becomes a sample of value 0, unless the limits file decides.
    pub adds_start_zeros: bool,
    /// What each tenant may send.
    pub quota: Arc<Quota>,
    pub tenant_header: String,
    pub default_tenant: TenantName,
    /// Largest compressed body.
    pub request_bytes_max: usize,
    /// Largest body after decompression.
    pub decoded_bytes_max: usize,
    /// Memory for the requests of all clients.
    pub budget: Arc<FairBudget>,
    /// Slots for requests that are decompressed and parsed. Tenants take turns.
    pub parsing: Arc<FairBudget>,
    pub readiness: Arc<Readiness>,
    pub metrics: Arc<Metrics>,
}

/// Why nothing of a write was acknowledged.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum WriteError {
    /// The request cannot be decoded. A retry does not help.
    #[error("{0}")]
    Invalid(String),
    /// The request is over a limit, which the text names. The sender must split it.
    #[error("{text}")]
    TooLarge {
        /// The limit's key, if it is in the limits file.
        key: Option<&'static str>,
        text: String,
    },
    /// The body came too slowly. The sender should retry.
    #[error("the body did not arrive within {} s", BODY_DEADLINE.as_secs())]
    SlowBody,
    /// The connection ended before the body did. A sender that restarts sends it again.
    #[error("the body broke off: {0}")]
    BrokenBody(String),
    /// The sender should retry.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl WriteError {
    /// For a limit that is not in the limits file.
    pub(super) fn too_large(text: String) -> WriteError {
        WriteError::TooLarge { key: None, text }
    }
}

impl Ingester {
    /// Writes the series that `fill` adds. `fill` runs when it is the tenant's turn.
    pub async fn write(
        &self,
        tenant: &TenantName,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Result<WriteOutcome, WriteError> {
        let written = self.write_uncounted(tenant, false, fill).await;
        written.inspect_err(|error| count_failed_write(&self.metrics, tenant, error))
    }

    /// The same, but the caller counts an error. A write that `is_exempt` has the default limits.
    pub(super) async fn write_uncounted(
        &self,
        tenant: &TenantName,
        is_exempt: bool,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Result<WriteOutcome, WriteError> {
        self.commit(tenant, self.accepted()?, Instant::now() + BODY_DEADLINE, is_exempt, fill).await
    }

    /// Writes samples that the cluster itself needs, whatever the limits of the tenant say.
    pub async fn write_exempt(
        &self,
        tenant: &TenantName,
        labels: &Labels,
        samples: &[(i64, f64)],
    ) -> Result<WriteOutcome, WriteError> {
        let deadline = Instant::now() + BODY_DEADLINE;
        self.commit(tenant, self.accepted()?, deadline, true, |builder| {
            builder.expect_conflicts();
            builder.series(labels, samples)
        })
        .await
    }

    /// Reads a body within the memory budget, and writes the series that `decode` finds in it.
    /// `length` is the size that the sender announced. Relabel rules apply to these series.
    pub(crate) async fn write_body(
        &self,
        tenant: &TenantName,
        length: Option<usize>,
        chunks: impl Stream<Item = Result<Bytes, impl Display>> + Unpin,
        decode: impl FnOnce(&mut RequestBuilder<'_>, &[u8]) -> Result<(), WriteError>,
    ) -> Result<WriteOutcome, WriteError> {
        let written = self.read_and_commit(tenant, length, chunks, decode).await;
        written.inspect_err(|error| count_failed_write(&self.metrics, tenant, error))
    }

    async fn read_and_commit(
        &self,
        tenant: &TenantName,
        length: Option<usize>,
        chunks: impl Stream<Item = Result<Bytes, impl Display>> + Unpin,
        decode: impl FnOnce(&mut RequestBuilder<'_>, &[u8]) -> Result<(), WriteError>,
    ) -> Result<WriteOutcome, WriteError> {
        let accepted = self.accepted()?;
        let deadline = Instant::now() + BODY_DEADLINE;
        let read = timeout_at(deadline, self.read(tenant, length, chunks)).await;
        let (body, permit) = read.map_err(|_| WriteError::SlowBody)??;
        self.commit(tenant, accepted, deadline, false, move |builder| {
            // Body and permit are freed here, before the wait for the replicas.
            let _permit = permit;
            builder.relabel(None);
            decode(builder, &body)
        })
        .await
    }

    pub(super) fn accepted(&self) -> Result<AcceptedTime, Unavailable> {
        // A node that is not ready can still send samples to those that are: a proxy may need a
        // while to leave it out, and open connections stay.
        if self.readiness.is_closed() {
            return Err(Unavailable::NotReady("the node is stopping".to_owned()));
        }
        self.routing.accepted()
    }

    async fn commit(
        &self,
        tenant: &TenantName,
        accepted: AcceptedTime,
        deadline: Instant,
        is_exempt: bool,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Result<WriteOutcome, WriteError> {
        let limits = if is_exempt { TenantLimits::default() } else { self.quota.limits_of(tenant) };
        let mut built = self.decode(tenant, limits, accepted, deadline, fill).await?;
        built.request.is_exempt = is_exempt;
        self.store(built).await
    }

    /// Runs `fill` when it is the tenant's turn.
    async fn decode(
        &self,
        tenant: &TenantName,
        limits: TenantLimits,
        accepted: AcceptedTime,
        deadline: Instant,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Result<Built, WriteError> {
        if !self.quota.wait_for_turn(tenant, &limits).await {
            return Err(too_fast(tenant, &limits));
        }
        let slot = timeout_at(deadline, self.parsing.take(&Some(tenant.clone()), 1)).await;
        let _slot =
            slot.map_err(|_| overloaded("too many writes of this tenant wait to be parsed"))?;
        let erased = self.routing.final_tombstones(tenant);
        let rules = SeriesRules {
            erased: erased.as_deref(),
            erased_until_ms: erased.as_ref().and_then(|all| all.last_ms()).unwrap_or(i64::MIN),
            hasher: &proto::ids::SeriesHasher::new(self.routing.seed(tenant)),
            accepted,
            limits: &limits,
            adds_zeros: limits.start_timestamps.unwrap_or(self.adds_start_zeros),
            needs_keys: self.routing.needs_keys(),
            histogram_bytes_max: self.decoded_bytes_max,
        };
        let mut builder = RequestBuilder::new(self, tenant, rules);
        fill(&mut builder)?;
        let built = builder.finish()?;
        if !self.quota.may_send(tenant, &limits, self.charged_samples(&built.request)) {
            return Err(too_fast(tenant, &limits));
        }
        Ok(built)
    }

    /// Both servers of an HA pair send the same samples, so each pays for half of them.
    fn charged_samples(&self, request: &Request) -> usize {
        let pairs = self.quota.limits().of_pairs(&request.tenant);
        let is_of_pair = pairs.is_some_and(|pairs| {
            let labels = request.first_labels().unwrap_or_default();
            pairs.server_of(&labels).is_some_and(|server| !server.name.is_empty())
        });
        if is_of_pair { request.samples().div_ceil(2) } else { request.samples() }
    }

    async fn store(&self, built: Built) -> Result<WriteOutcome, WriteError> {
        let Built { request, permit, metadata } = built;
        let tenant = &request.tenant.clone();
        let dropped = request.dropped;
        let expects_conflicts = request.expects_conflicts;
        let written = self.router.write(request, permit).await;
        let mut written = written.map_err(|error| self.routing.explained(error))?;
        self.sent_metadata.add(&metadata);
        if let Some(sample) = written.rejections.untimely()
            && let Some(why) = self.routing.why_time_is_uncertain()
        {
            return Err(Unavailable::NotReady(format!("{why}. By that time, {sample}")).into());
        }
        if expects_conflicts {
            written.rejections.forget_conflicts();
        }
        count_written(&self.metrics, tenant, &written);
        count_dropped(&self.metrics, tenant, dropped.samples);
        // A sender of remote write 2.0 takes a response without written samples for a failure.
        written.samples += dropped.samples;
        written.histograms += dropped.histograms;
        written.exemplars += dropped.exemplars;
        Ok(written)
    }

    pub(super) fn reserve(&self, tenant: &TenantName, bytes: usize) -> Result<Held, WriteError> {
        let payer = Some(tenant.clone());
        loop {
            if let Some(permit) = self.budget.try_take(&payer, bytes as u64) {
                return Ok(permit);
            }
            if !self.router.bodies().evict_stalled(tenant) {
                return Err(no_room());
            }
        }
    }

    /// Reads the body up to its limit. A body reserves its part of the budget as it arrives, so
    /// that idle connections hold nothing. If the budget has no room, the body is refused at once
    /// and frees its part: if bodies waited for each other, all of them might wait.
    pub(super) async fn read(
        &self,
        tenant: &TenantName,
        length: Option<usize>,
        mut chunks: impl Stream<Item = Result<Bytes, impl Display>> + Unpin,
    ) -> Result<(BytesMut, Held), WriteError> {
        let limit = self.request_bytes_max;
        if length.is_some_and(|length| length > limit) {
            return Err(over_limit(limit));
        }
        let mut body = Body::new(self.reserve(tenant, 0)?);
        loop {
            let next;
            if body.bytes.is_empty() || Some(body.bytes.len()) == length {
                next = chunks.next().await;
            } else {
                let kept = self.router.bodies().keep_until(tenant, body, chunks.next()).await;
                (body, next) = kept.ok_or_else(stalled)?;
            }
            let Some(chunk) = next else { return Ok((body.bytes, body.permit)) };
            let chunk = chunk.map_err(|error| WriteError::BrokenBody(error.to_string()))?;
            if body.bytes.len() + chunk.len() > limit {
                return Err(over_limit(limit));
            }
            body.permit.join(self.reserve(tenant, chunk.len())?);
            body.append(&chunk);
        }
    }
}

fn stalled() -> WriteError {
    overloaded(
        "the body stalled while other writes of this tenant needed its memory \
         (--receive.inflight-bytes-max)",
    )
}

fn too_fast(tenant: &TenantName, limits: &TenantLimits) -> WriteError {
    Unavailable::TooFast { tenant: tenant.clone(), rate: limits.rate_max }.into()
}

fn overloaded(text: &str) -> WriteError {
    Unavailable::Overloaded(text.to_owned()).into()
}

fn no_room() -> WriteError {
    overloaded("no memory is left for writes of this tenant (--receive.inflight-bytes-max)")
}

fn over_limit(limit: usize) -> WriteError {
    WriteError::too_large(format!("the body is over {limit} bytes (--receive.request-bytes-max)"))
}
