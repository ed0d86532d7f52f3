//! The gRPC service that peers call.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use cluster::Cluster;
use futures::Stream;
use proto::record::Record;
use proto::rpc::peer_reads_server::PeerReads;
use proto::rpc::peer_server::Peer;
use proto::rpc::{
    AppendRequest, BlocksResponse, EvaluateRequest, HeadSeriesRequest, HeadSeriesResponse,
    InspectRequest, InspectResponse, LabelsRequest, LabelsResponse, LocateRequest, LocateResponse,
    MetadataRequest, MetadataResponse, ReportRequest, RulesResponse, SelectAllRequest,
    SelectRequest, SelectResponse, TenantsRequest, TenantsResponse, UsageResponse,
};
use proto::{SampleBatch, SeriesId, TenantName};
use storage::shards::ShardFilter;
use tokio::sync::SetOnce;
use tokio::time::{Duration, Instant, timeout_at};
use tonic::{Request, Response, Status};

use super::reports::{Reporter, scope_of};
use super::short;
use super::writes::{decode_ids, response_of};
pub use config::DECODED_FACTOR;
use proto::rpc::peer_changes_server::PeerChanges;
use proto::rpc::peer_writes_server::PeerWrites;
use proto::rpc::{
    ChangesRequest, ChangesResponse, LastRequest, NewestRequest, NewestResponse, NewestSample,
    ShortIds, StoreRequest, StoreResponse, Unresolved,
};
use read::distributed::{self, EvaluateStream, Evaluator};
use read::sources::LocalReplica;
use read::sources::changes;
use read::sources::restarts::Restarts;
use read::sources::versioned::unversioned;
use read::{Admission, server as read_server};
use tenants::fair_budget::{FairBudget, Held};
use write::lanes::Lanes;
use write::replica::{ReplicaError, ReplicaReport};

/// How long after the start of a new member reads wait for its head.
const FIRST_OPEN_MAX: Duration = Duration::from_secs(10);

/// The parts of a node that the service needs; they exist once the head is open.
pub struct PeerParts {
    /// This node's lanes; `None` when it does not take writes.
    pub lanes: Option<Lanes>,
    /// This node's samples for reads.
    pub replica: Arc<dyn LocalReplica>,
    /// Slots and memory for reads.
    pub admission: Admission,
    /// Memory for the writes of all other nodes.
    pub budget: Arc<FairBudget>,
}

/// The service. It listens from the start, because Raft shares its listener, and answers
/// "unavailable" until the head is open.
pub struct PeerService {
    cluster: Cluster,
    parts: SetOnce<PeerParts>,
    reporter: SetOnce<Arc<Reporter>>,
    evaluator: SetOnce<Arc<Evaluator>>,
    /// Until when reads wait for the parts.
    awaited_until: Option<Instant>,
    restarts: Arc<Restarts>,
    unfinished: short::Unfinished,
}

impl PeerService {
    /// A service that is not open yet.
    pub fn new(cluster: Cluster) -> PeerService {
        let is_new = !cluster.state().members.contains_key(&cluster.node_id());
        let awaited_until = is_new.then(|| Instant::now() + FIRST_OPEN_MAX);
        PeerService {
            cluster,
            parts: SetOnce::new(),
            reporter: SetOnce::new(),
            evaluator: SetOnce::new(),
            awaited_until,
            restarts: Arc::default(),
            unfinished: short::Unfinished::default(),
        }
    }

    /// Tells readers when this node has restarted.
    pub fn telling(self, restarts: Arc<Restarts>) -> PeerService {
        PeerService { restarts, ..self }
    }

    fn read_response<T>(&self, message: T) -> Response<T> {
        self.restarts.response(self.cluster.node_id(), message)
    }

    /// Starts serving. Only the first call counts.
    pub fn open(&self, parts: PeerParts) {
        let _ = self.parts.set(parts);
    }

    /// Starts to answer with reports.
    pub fn report_with(&self, reporter: Arc<Reporter>) {
        let _ = self.reporter.set(reporter);
    }

    /// Starts to evaluate parts of other nodes' queries.
    pub fn evaluate_with(&self, evaluator: Evaluator) {
        let _ = self.evaluator.set(Arc::new(evaluator));
    }

    fn reporter(&self) -> Result<&Arc<Reporter>, Status> {
        self.reporter.get().ok_or_else(|| Status::unavailable("this node is starting"))
    }

    fn parts(&self) -> Result<&PeerParts, Status> {
        self.parts.get().ok_or_else(|| Status::unavailable("this node is replaying its journal"))
    }

    /// Queries ask a new member at once, and its empty head opens in a moment. If it refused them,
    /// two nodes that join together would make answers incomplete.
    async fn parts_for_read(&self) -> Result<&PeerParts, Status> {
        match self.awaited_until.filter(|_| self.parts.get().is_none()) {
            Some(until) => timeout_at(until, self.parts.wait()).await.or_else(|_| self.parts()),
            None => self.parts(),
        }
    }

    fn check(&self, header: Option<&proto::rpc::Header>) -> Result<(), Status> {
        self.cluster.check_header(header).map(|_| ())
    }

    /// The lanes, and the tenant's memory for a call with a message of this size.
    fn admit_write<'p>(
        &self,
        parts: &'p PeerParts,
        payer: &Option<TenantName>,
        bytes: usize,
    ) -> Result<(&'p Lanes, Held), ReplicaError> {
        let Some(lanes) = &parts.lanes else {
            return unavailable("this node has no role receive");
        };
        if !self.cluster.lease().valid() {
            return unavailable("this node holds no lease");
        }
        let Some(memory) = parts.budget.try_take(payer, (bytes * DECODED_FACTOR) as u64) else {
            return unavailable(
                "it has no memory left for writes of this tenant (--receive.peer-bytes-max)",
            );
        };
        Ok((lanes, memory))
    }

    fn look_up<T>(
        &self,
        parts: &PeerParts,
        tenant: &str,
        ids: &[u8],
        find: impl FnOnce(&Lanes, &TenantName, &[SeriesId]) -> T,
    ) -> Result<T, ReplicaError> {
        let tenant = TenantName::new(tenant).or_else(|error| unavailable(&error.to_string()))?;
        let (lanes, _memory) = self.admit_write(parts, &Some(tenant.clone()), ids.len())?;
        let Some(ids) = decode_ids(ids) else { return unavailable("a series id is cut short") };
        Ok(find(lanes, &tenant, &ids))
    }

    async fn store_record(
        &self,
        parts: &PeerParts,
        request: AppendRequest,
    ) -> Result<ReplicaReport, ReplicaError> {
        let payer = TenantName::new(&request.tenant).ok();
        let (lanes, _memory) = self.admit_write(parts, &payer, request.record.len())?;
        let record = match Record::decode(&request.record) {
            Ok(Record::Samples(batch)) => {
                Record::Samples(SampleBatch { beyond_quota: request.beyond_quota, ..batch })
            }
            Ok(record) => record,
            Err(error) => return unavailable(&error.to_string()),
        };
        self.store_under_lease(lanes, record).await
    }

    async fn store_short(
        &self,
        parts: &PeerParts,
        request: AppendRequest,
        record: Bytes,
        ids: ShortIds,
    ) -> Result<StoreResponse, ReplicaError> {
        let lacking = |lack| StoreResponse { unresolved: Some(lack), ..StoreResponse::default() };
        let Some((record, ids)) = self.unfinished.complete(record, ids) else {
            return Ok(lacking(Unresolved::default()));
        };
        let payer = TenantName::new(&request.tenant).ok();
        let (lanes, _memory) = self.admit_write(parts, &payer, short::full_bytes(&record, &ids))?;
        match short::restore(&record, &ids, |tenant, ids| lanes.head().guess_ids(tenant, ids)) {
            Ok(Ok(batch)) => {
                let batch = SampleBatch { beyond_quota: request.beyond_quota, ..batch };
                Ok(response_of(self.store_under_lease(lanes, Record::Samples(batch)).await))
            }
            Ok(Err(lack)) => Ok(lacking(self.unfinished.keep(&record, &ids, lack))),
            Err(error) => unavailable(&error.to_string()),
        }
    }

    async fn store_under_lease(
        &self,
        lanes: &Lanes,
        record: Record,
    ) -> Result<ReplicaReport, ReplicaError> {
        let report = lanes.store(record).await;
        if !self.cluster.lease().valid() {
            return unavailable("this node lost its lease");
        }
        report
    }
}

fn unavailable<T>(reason: &str) -> Result<T, ReplicaError> {
    Err(ReplicaError::Unavailable(reason.to_owned()))
}

#[tonic::async_trait]
impl PeerWrites for PeerService {
    async fn store(
        &self,
        request: Request<StoreRequest>,
    ) -> Result<Response<StoreResponse>, Status> {
        let StoreRequest { append, short_record, short_ids } = request.into_inner();
        let request = append.unwrap_or_default();
        self.check(request.header.as_ref())?;
        let parts = self.parts()?;
        let Some(ids) = short_ids else {
            return Ok(Response::new(response_of(self.store_record(parts, request).await)));
        };
        let stored = self.store_short(parts, request, short_record, ids).await;
        Ok(Response::new(stored.unwrap_or_else(|error| response_of(Err(error)))))
    }

    async fn newest(
        &self,
        request: Request<NewestRequest>,
    ) -> Result<Response<NewestResponse>, Status> {
        let NewestRequest { header, tenant, ids } = request.into_inner();
        self.check(header.as_ref())?;
        let found = self.look_up(self.parts()?, &tenant, &ids, Lanes::newest);
        let found = found.map_err(|why| Status::unavailable(why.to_string()))?.into_iter();
        let samples = found.map(|(series, timestamp_ms)| NewestSample { series, timestamp_ms });
        Ok(Response::new(NewestResponse { samples: samples.collect() }))
    }

    async fn last(&self, _: Request<LastRequest>) -> Result<Response<NewestResponse>, Status> {
        Ok(Response::new(NewestResponse::default()))
    }
}

type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectResponse, Status>> + Send>>;

#[tonic::async_trait]
impl PeerReads for PeerService {
    type SelectAllStream = SelectStream;
    type EvaluateStream = EvaluateStream;

    async fn select_all(
        &self,
        request: Request<SelectAllRequest>,
    ) -> Result<Response<SelectStream>, Status> {
        let SelectAllRequest { header, selects, shards } = request.into_inner();
        self.check(header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let shards = shards.map(|shards| unversioned(Some(&shards))).transpose()?;
        let filter = shards.map(|it| ShardFilter::new(it, self.cluster.state().cluster_seed.0));
        let answer = read_server::select_all(replica.clone(), admission, selects, filter);
        Ok(self.read_response(answer.await?))
    }

    async fn locate(
        &self,
        request: Request<LocateRequest>,
    ) -> Result<Response<LocateResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        Ok(self.read_response(read_server::locate(replica.clone(), admission, request).await?))
    }

    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<EvaluateStream>, Status> {
        let EvaluateRequest { header, task } = request.into_inner();
        self.check(header.as_ref())?;
        let evaluator =
            self.evaluator.get().ok_or_else(|| Status::unavailable("this node is starting"))?;
        Ok(Response::new(distributed::evaluate(evaluator.clone(), task.as_ref())?))
    }

    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<InspectResponse>, Status> {
        let InspectRequest { scope, question } = request.into_inner();
        let scope = scope.unwrap_or_default();
        self.check(scope.header.as_ref())?;
        let scope = scope_of(&scope);
        let report = if let Ok(usage) = serde_json::from_slice(&question) {
            self.reporter()?.measure_disk(&self.parts()?.admission, scope, usage).await
        } else {
            let question = serde_json::from_slice(&question)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            self.reporter()?.inspect(scope, question).await
        };
        report.map(Response::new).ok_or_else(|| Status::unavailable("this node is stopping"))
    }
}

#[tonic::async_trait]
impl PeerChanges for PeerService {
    async fn changes(
        &self,
        request: Request<ChangesRequest>,
    ) -> Result<Response<ChangesResponse>, Status> {
        let ChangesRequest { select, since } = request.into_inner();
        let select = select.unwrap_or_default();
        self.check(select.header.as_ref())?;
        Ok(self.read_response(changes::tell(&*self.parts()?.replica, &select, since)?))
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type SelectStream = SelectStream;

    async fn select(
        &self,
        request: Request<SelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        if journal::planted!("answer-while-replaying") && self.parts.get().is_none() {
            let completeness = read::sources::Completeness::complete();
            let completeness = Some(read::sources::convert::completeness_out(completeness));
            let empty = SelectResponse { completeness, ..SelectResponse::default() };
            return Ok(Response::new(Box::pin(futures::stream::iter([Ok(empty)]))));
        }
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let answer = read_server::select(replica.clone(), admission, request);
        Ok(self.read_response(answer.await?))
    }

    async fn labels(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<LabelsResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let answer = read_server::labels(replica.clone(), admission, request);
        Ok(self.read_response(answer.await?))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let answer = read_server::metadata(replica.clone(), admission, request);
        Ok(Response::new(answer.await?))
    }

    async fn head_series(
        &self,
        request: Request<HeadSeriesRequest>,
    ) -> Result<Response<HeadSeriesResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let answer = read_server::head_series(replica.clone(), admission, request);
        Ok(Response::new(answer.await?))
    }

    async fn usage(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<UsageResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        Ok(Response::new(self.reporter()?.usage(&scope_of(&request))))
    }

    async fn blocks(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<BlocksResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let report = self.reporter()?.blocks(scope_of(&request)).await;
        report.map(Response::new).ok_or_else(|| Status::unavailable("this node is stopping"))
    }

    async fn rules(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<RulesResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let report = self.reporter()?.rules(scope_of(&request)).await;
        report.map(Response::new).ok_or_else(|| Status::unavailable("this node is stopping"))
    }

    async fn tenants(
        &self,
        request: Request<TenantsRequest>,
    ) -> Result<Response<TenantsResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header.as_ref())?;
        let PeerParts { replica, admission, .. } = self.parts_for_read().await?;
        let answer = read_server::tenants(replica.clone(), admission, request);
        Ok(Response::new(answer.await?))
    }
}
