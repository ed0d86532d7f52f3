//! Serves the reads of peers from this node's head and blocks. The caller has checked the header.

use std::pin::Pin;
use std::sync::Arc;

use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use journal::Blocking;
use prost::Message;
use proto::rpc::{
    HeadSeriesRequest, HeadSeriesResponse, LabelMatcher, LabelsRequest, LabelsResponse,
    LocateRequest, LocateResponse, MetadataRequest, MetadataResponse, SelectRequest,
    SelectResponse, TenantStats, TenantsRequest, TenantsResponse,
};
use proto::{Regexes, TenantName};
use storage::shards::ShardFilter;
use storage::{Selection, StorageError};
use tonic::Status;
use ulid::Ulid;

use super::convert::{completeness_out, matchers_in, metadata_out, selection_in};
use super::search::ShardSearch;
use super::versioned::{unversioned, versioned};
use crate::context::scope::payer_of;
use crate::context::{
    Admission, Completeness, LocalReplica, MetadataPage, MetadataSelection, QuerySlot, TimeRange,
};
use messages::Responses;

mod messages;

pub type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectResponse, Status>> + Send>>;

/// Selected series with their chunks as stored, in messages of bounded size. The read keeps its
/// slot until the last message is taken.
pub async fn select(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    request: SelectRequest,
) -> Result<SelectStream, Status> {
    select_all(replica, admission, vec![request], None).await
}

/// Like [`select`], for several selects of one reader, which share a slot and its memory.
pub async fn select_all(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    requests: Vec<SelectRequest>,
    filter: Option<ShardFilter>,
) -> Result<SelectStream, Status> {
    let first = requests.first().ok_or_else(|| Status::invalid_argument("there is no select"))?;
    let slot = enter(admission, &first.tenants, &first.cpu_payer, first.bytes_max).await;
    let budget = slot.budget.clone();
    let blocking = replica.blocking();
    let read = on_pool(replica, slot.clone(), move |replica: &dyn LocalReplica| {
        let mut rest = Responses::default();
        for request in &requests {
            let selection = Selection { budget: Some(budget.clone()), ..selection_of(request)? };
            let read = judged(replica, TimeRange::of_samples(&selection), || match &filter {
                Some(filter) => replica.select_shards(&selection, filter),
                None => replica.select(&selection),
            });
            let (found, completeness) = read.map_err(status_of)?;
            rest.push(found.series, completeness_out(completeness));
        }
        // Most responses are small, and need no second turn on the pool.
        Ok((rest.next_messages(), rest))
    });
    let (first, rest) = read.await?;
    let encoding = slot.clone();
    let rest =
        stream::try_unfold(rest, move |rest| next_on(blocking.clone(), encoding.clone(), rest));
    let turns = stream::iter([Ok(first)]).chain(rest).map_ok(move |messages| {
        let _slot = &slot;
        stream::iter(messages).map(Ok)
    });
    Ok(Box::pin(turns.try_flatten()))
}

/// The shards in which this node has series of a select.
pub async fn locate(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    request: LocateRequest,
) -> Result<LocateResponse, Status> {
    let search: ShardSearch = unversioned(request.search.as_ref())?;
    let request = request.select.unwrap_or_default();
    let slot = enter(admission, &request.tenants, &request.cpu_payer, request.bytes_max).await;
    let budget = Some(slot.budget.clone());
    let read = on_pool(replica, slot, move |replica: &dyn LocalReplica| {
        search.run(replica, &Selection { budget, ..selection_of(&request)? }).map_err(status_of)
    });
    let (found, completeness) = read.await?;
    let completeness = Some(completeness_out(completeness));
    Ok(LocateResponse { completeness, found: found.as_ref().map(versioned) })
}

fn selection_of(request: &SelectRequest) -> Result<Selection, Status> {
    let SelectRequest { matchers, tenants, start_ms, end_ms, .. } = request;
    let (except, _) = request.except_blocks.as_chunks();
    Ok(Selection {
        labels_only: request.labels_only,
        latest_only: request.latest_only,
        exemplars: request.exemplars,
        except_blocks: except.iter().copied().map(Ulid::from_bytes).collect(),
        ..selection_in(matchers, tenants, *start_ms, *end_ms)?
    })
}

/// Waits for a slot. The parameters are fields of the request; "" and 0 mean "no limit".
async fn enter(
    admission: &Admission,
    tenants: &[LabelMatcher],
    cpu_payer: &str,
    bytes_max: u64,
) -> Arc<QuerySlot> {
    let cpu = admission.cpu_of(&TenantName::new(cpu_payer).ok());
    let bytes_max = if bytes_max == 0 { u64::MAX } else { bytes_max };
    Arc::new(admission.enter(&payer_of(tenants), cpu, bytes_max, Vec::new()).await)
}

/// Encodes the next messages on the pool. On the thread that serves the connection, a large
/// response would hold up the writes and reads of all other tenants.
async fn next_on(
    blocking: Blocking,
    slot: Arc<QuerySlot>,
    mut rest: Responses,
) -> Result<Option<(Vec<SelectResponse>, Responses)>, Status> {
    if rest.has_ended() {
        return Ok(None);
    }
    let next = slot.run(&blocking, move || Some((rest.next_messages(), rest))).await;
    next.ok_or_else(|| Status::internal("the read ended without an answer"))
}

/// Label names, or the values of one label.
pub async fn labels(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    request: LabelsRequest,
) -> Result<LabelsResponse, Status> {
    let times = TimeRange { start_ms: request.start_ms, end_ms: request.end_ms };
    let slot = enter(admission, &request.tenants, &request.cpu_payer, request.bytes_max).await;
    let budget = slot.budget.clone();
    let read = local(replica, slot, times, move |replica: &dyn LocalReplica| {
        let LabelsRequest { matchers, tenants, start_ms, end_ms, .. } = &request;
        let mut selection = selection_in(matchers, tenants, *start_ms, *end_ms)?;
        selection.budget = Some(budget);
        names_or_values(replica, &request.name, &selection).map_err(status_of)
    });
    let (values, completeness) = read.await?;
    let completeness = Some(completeness_out(completeness));
    Ok(LabelsResponse { values: values.into_iter().collect(), completeness })
}

/// A page of the metadata of metric families.
pub async fn metadata(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    request: MetadataRequest,
) -> Result<MetadataResponse, Status> {
    let times = TimeRange::TIMELESS;
    let slot = enter(admission, &request.tenants, "", 0).await;
    let budget = Some(slot.budget.clone());
    let read = local(replica, slot, times, move |replica: &dyn LocalReplica| {
        let tenants = matchers_in(&request.tenants, &mut Regexes::default())?;
        let MetadataRequest { family, after_tenant, after_family, page_bytes, .. } = request;
        let after = (!after_tenant.is_empty()).then_some((after_tenant, after_family));
        let page_bytes = if page_bytes == 0 { u64::MAX } else { page_bytes };
        let selection = MetadataSelection { tenants, family, after, page_bytes, budget };
        let page = replica.metadata_page(&selection).map_err(status_of)?;
        let MetadataPage { families, has_more } = page;
        Ok((families.into_iter().map(metadata_out).collect(), has_more))
    });
    let ((tenants, has_more), completeness) = read.await?;
    Ok(MetadataResponse { tenants, has_more, completeness: Some(completeness_out(completeness)) })
}

/// A page of the series in the head. It is small enough for the memory that comes with a slot.
pub async fn head_series(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    request: HeadSeriesRequest,
) -> Result<HeadSeriesResponse, Status> {
    let slot = enter(admission, &request.tenants, &request.cpu_payer, 0).await;
    let read = local(replica, slot, TimeRange::TIMELESS, move |replica: &dyn LocalReplica| {
        let tenants = matchers_in(&request.tenants, &mut Regexes::default())?;
        let page = replica.head_page(&tenants, &request.from.unwrap_or_default());
        Ok(page.map_err(status_of)?.encode_to_vec().into())
    });
    let (page, completeness) = read.await?;
    Ok(HeadSeriesResponse { page, completeness: Some(completeness_out(completeness)) })
}

/// Series and samples of each tenant.
pub async fn tenants(
    replica: Arc<dyn LocalReplica>,
    admission: &Admission,
    _request: TenantsRequest,
) -> Result<TenantsResponse, Status> {
    let slot = enter(admission, &[], "", 0).await;
    let read = local(replica, slot, TimeRange::ALWAYS, |replica| {
        replica.tenant_stats().map_err(status_of)
    });
    let (stats, completeness) = read.await?;
    let tenants = stats
        .into_iter()
        .map(|s| TenantStats {
            tenant: s.tenant.as_str().to_owned(),
            series: s.series,
            samples: s.samples,
        })
        .collect();
    Ok(TenantsResponse { tenants, completeness: Some(completeness_out(completeness)) })
}

/// The replica's label names if `name` is "", else the values of that label.
pub fn names_or_values(
    replica: &dyn LocalReplica,
    name: &str,
    selection: &Selection,
) -> Result<std::collections::BTreeSet<String>, StorageError> {
    match name {
        "" => replica.label_names(selection),
        name => replica.label_values(name, selection),
    }
}

/// Runs `work` on the replica's pool, because both parsing a request and reading may be slow.
async fn local<T: Send + 'static>(
    replica: Arc<dyn LocalReplica>,
    slot: Arc<QuerySlot>,
    times: TimeRange,
    work: impl FnOnce(&dyn LocalReplica) -> Result<T, Status> + Send + 'static,
) -> Result<(T, Completeness), Status> {
    on_pool(replica, slot, move |replica| judged(replica, times, || work(replica))).await
}

async fn on_pool<T: Send + 'static>(
    replica: Arc<dyn LocalReplica>,
    slot: Arc<QuerySlot>,
    work: impl FnOnce(&dyn LocalReplica) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let blocking = replica.blocking();
    let _cancel = CancelOnDrop(&slot);
    let asked = slot.run(&blocking, move || work(&*replica));
    asked.await.ok_or_else(|| Status::internal("the read ended without an answer"))?
}

/// Runs a read of these times, and says whether the replica had all of their samples.
pub(crate) fn judged<T, E>(
    replica: &dyn LocalReplica,
    times: TimeRange,
    read: impl FnOnce() -> Result<T, E>,
) -> Result<(T, Completeness), E> {
    let before = replica.completeness(times);
    let found = read()?;
    Ok((found, before.and(replica.completeness(times))))
}

/// Ends a selection that the peer no longer waits for.
struct CancelOnDrop<'s>(&'s QuerySlot);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

fn status_of(error: StorageError) -> Status {
    match error {
        StorageError::OverBudget { .. } => Status::resource_exhausted(error.to_string()),
        StorageError::NoMemory => Status::aborted(error.to_string()),
        _ if error.is_retryable() => Status::unavailable(error.to_string()),
        _ => Status::data_loss(error.to_string()),
    }
}
