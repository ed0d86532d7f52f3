//! The bucket over HTTP: what this node knows of it, and how it reads blocks of others.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::compactor::Compactor;
use blocks::listings::BucketStatus;
use blocks::shipping::Shipping;
use cluster::ClusterState;
use cluster::state::{ForeignBlocks, ForeignTenant};
use cluster::{Answer, Command};
use config::value::duration_text;
use env::server::guard::caller_of;
use proto::TenantName;
use read::stored::NOT_MOVED_YET;
use serde_json::json;
use storage::StorageError;
use storage::bucket::compaction::{blocks_set_aside, mixed_blocks};
use tenants::stored_group::unpack;
use ulid::Ulid;

use super::ring::{answer, refusal};
use super::{AdminEdge, failed};
use crate::responses::bucket::{
    Adopted, BucketOverview, Claimed, DueJob, ImportRules, JobPlan, ListRequested, LoadedRule,
    OwnPreview, TrashList,
};

/// Most jobs that an answer lists.
const JOBS_SHOWN_MAX: usize = 100;

/// Answers with what this node knows of the bucket, and with the parameter `tenant` what an import
/// must know.
pub async fn show(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    let query = web::Query::<BTreeMap<String, String>>::from_query(request.query_string());
    let tenant = query.ok().and_then(|query| TenantName::new(query.get("tenant")?).ok());
    let state = edge.cluster.state();
    let owned = state.settings.owns_foreign;
    let status = edge.blocks.shipping().map(|shipping| status_of(shipping));
    let listing = edge.blocks.shipping().map(|shipping| shipping.index().listing());
    let set_aside = listing.iter().flat_map(|listing| blocks_set_aside(listing));
    let import = tenant.and_then(|tenant| {
        let kept = edge.blocks.compactor()?.retention_of(&tenant);
        Some(ImportRules {
            cluster: state.cluster_id.map(|id| id.to_string()),
            tenant_label: edge.blocks.shipping()?.index().options().tenant_label.clone(),
            deleting: state.is_deleting(tenant.as_str()),
            retention_ms: [kept.raw_ms, kept.five_minutes_ms, kept.hour_ms],
            recorded: caller_of(&request).may_name(&tenant).then(|| recorded(&state, &tenant)),
        })
    });
    HttpResponse::Ok().json(BucketOverview {
        bucket: status,
        import,
        adopted: state.foreign_blocks.clone(),
        owned,
        idle: edge.blocks.compactor().and_then(|compactor| compactor.why_idle()),
        set_aside: set_aside.map(|block| block.to_string()).collect(),
    })
}

/// What a tenant's rules write, and since when.
fn recorded(state: &ClusterState, tenant: &TenantName) -> Vec<LoadedRule> {
    let mut all = Vec::new();
    for (_, stored) in state.rules.of(tenant.as_str()) {
        let Ok(group) = unpack(&stored.packed) else { continue };
        all.extend(group.rules.iter().map(|rule| LoadedRule {
            name: rule.name.clone(),
            is_alert: rule.alerting.is_some(),
            from_ms: stored.created_ms - group.query_offset_ms,
            earlier_ms: Vec::new(),
        }));
    }
    all
}

fn status_of(shipping: &Shipping) -> BucketStatus {
    let mut status = shipping.listings().status();
    if shipping.listings().may_be_moving() {
        let awaited = shipping.index().vanished();
        for (block, why) in &mut status.damaged {
            if block.parse::<Ulid>().is_ok_and(|ulid| awaited.contains(&ulid)) {
                NOT_MOVED_YET.clone_into(why);
            }
        }
    }
    status
}

/// Lets queries read the blocks that name no tenant.
pub async fn adopt(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    let tenant = match (query.get("tenant"), query.get("tenant_label")) {
        (Some(name), None) => ForeignTenant::Named(name.clone()),
        (None, Some(label)) => ForeignTenant::OfLabel(label.clone()),
        _ => return failed(400, "name one of the parameters tenant and tenant_label"),
    };
    let without = query.get("without").map(String::as_str).unwrap_or_default();
    let without: BTreeSet<String> =
        without.split(',').filter(|label| !label.is_empty()).map(str::to_owned).collect();
    change(&request, &edge, Some(ForeignBlocks { tenant, without })).await
}

/// Leaves out the blocks that name no tenant.
pub(crate) async fn release(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    change(&request, &edge, None).await
}

/// Lets the cluster go on with the bucket of another one, whose nodes are gone.
pub(crate) async fn claim(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Err(refusal) = bucket_to_change(&request, &edge) {
        return *refusal;
    }
    let from = query.get("from");
    match edge.blocks.mail.claim(from.cloned()).await {
        Ok(missing) => HttpResponse::Ok().json(Claimed {
            claimed: from.cloned(),
            missing,
            to_be_deleted: edge.blocks.upcoming_deletions(),
        }),
        Err(error) => not_done(error),
    }
}

pub(super) fn not_done(error: StorageError) -> HttpResponse {
    match error {
        StorageError::Invalid(_) | StorageError::TryAgain(_) => failed(409, &error.to_string()),
        error => failed(503, &error.to_string()),
    }
}

/// Responds with the hidden blocks that wait for the delete delay.
pub async fn trash(edge: web::Data<AdminEdge>) -> HttpResponse {
    let Some(shipping) = edge.blocks.shipping() else { return no_bucket() };
    if let Some(why) = shipping.listings().why_stale() {
        return failed(503, &format!("the list of the bucket is stale: {why}"));
    }
    let blocks = edge.blocks.clone();
    match edge.replica.blocking().run(move || blocks.trash()).await.flatten() {
        Some(trash) => HttpResponse::Ok().json(TrashList { trash }),
        None => failed(503, "this node has no lease"),
    }
}

/// Takes the blocks of a deleted tenant out of the trash.
pub(crate) async fn keep(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    let shipping = match bucket_to_change(&request, &edge) {
        Ok(shipping) => shipping,
        Err(refusal) => return *refusal,
    };
    let Some(tenant) = query.get("tenant") else {
        return failed(400, "the parameter tenant is missing");
    };
    if let Err(error) = edge.blocks.keep_trash(tenant).await {
        return not_done(error);
    }
    tracing::warn!(audit = true, tenant, "an operator keeps blocks of a deleted tenant");
    shipping.listings().want();
    HttpResponse::Ok().json(json!({ "kept": tenant }))
}

/// Answers with the jobs that are due in the whole cluster, by this node's list.
pub async fn plan(edge: web::Data<AdminEdge>) -> HttpResponse {
    let Some((shipping, compactor)) = edge.blocks.shipping().zip(edge.blocks.compactor()) else {
        return no_bucket();
    };
    let listed_ms = shipping.listings().full_list_ms();
    let planner = compactor.clone();
    let work = move || (planner.plan(), preview_own(&planner));
    let Some((planned, own)) = edge.replica.blocking().run(work).await else {
        return failed(503, "the node is stopping");
    };
    let jobs = planned.as_ref().map_or(&[][..], |plan| &plan.jobs);
    let next = jobs.iter().take(JOBS_SHOWN_MAX).map(|job| DueJob {
        kind: job.kind().to_owned(),
        tenant: job.tenant.clone(),
        start_ms: job.start_ms,
        blocks: job.blocks.len(),
    });
    let listing = shipping.index().listing();
    HttpResponse::Ok().json(JobPlan {
        idle: planned.as_ref().err().cloned(),
        jobs: jobs.len(),
        problems: compactor.problems(),
        next: next.collect(),
        set_aside: blocks_set_aside(&listing).iter().map(ToString::to_string).collect(),
        mixed: mixed_blocks(&listing).len(),
        retention_agreed: planned.as_ref().ok().map(|plan| plan.rules.is_retention_agreed),
        listed_ms,
        own,
        owned: edge.cluster.state().settings.owns_foreign,
    })
}

/// The call blocks.
fn preview_own(compactor: &Compactor) -> OwnPreview {
    let summaries = compactor.foreign_summaries().into_iter();
    OwnPreview {
        refusal: compactor.why_not_own(),
        delete_delay: duration_text(compactor.agreed_delete_delay()),
        tenants: summaries.map(|(name, one)| (name.to_string(), one)).collect(),
    }
}

/// Lists all of the bucket now, so that the next plans know every block.
pub async fn compact(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    let shipping = match bucket_to_change(&request, &edge) {
        Ok(shipping) => shipping,
        Err(refusal) => return *refusal,
    };
    let since_ms = edge.cluster.lease().cluster_time_ms();
    shipping.listings().want();
    HttpResponse::Ok().json(ListRequested { since_ms })
}

/// Hands the blocks of others over to the cluster's jobs. With `dry_run` it only returns the plan.
pub(crate) async fn own(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    match query.get("dry_run").or(query.get("dry-run")).map(String::as_str) {
        None | Some("false") => {}
        Some("true") => return plan(edge).await,
        Some(_) => return failed(400, "dry_run must be true or false"),
    }
    let Some(compactor) = edge.blocks.compactor() else { return no_bucket() };
    if let Some(why) = compactor.why_not_own() {
        return failed(409, &why);
    }
    answer(edge.cluster.propose(Command::OwnBucket).await, json!({ "owned": true }))
}

/// Lets nodes start without a bucket again.
pub(crate) async fn forget(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    answer(edge.cluster.propose(Command::ForgetBucket).await, json!({ "forgotten": true }))
}

/// The node's bucket, if it has one and the caller may change the cluster.
pub(super) fn bucket_to_change<'e>(
    request: &HttpRequest,
    edge: &'e AdminEdge,
) -> Result<&'e Shipping, Box<HttpResponse>> {
    match refusal(request, edge) {
        Some(refusal) => Err(refusal.into()),
        None => Ok(edge.blocks.shipping().ok_or_else(no_bucket)?),
    }
}

fn no_bucket() -> HttpResponse {
    failed(409, "this node has no bucket: see --objstore.config")
}

async fn change(
    request: &HttpRequest,
    edge: &AdminEdge,
    foreign: Option<ForeignBlocks>,
) -> HttpResponse {
    if let Err(refusal) = bucket_to_change(request, edge) {
        return *refusal;
    }
    // Under another rule the deletion would end, and the blocks stay.
    if let Some(tenant) = edge.deletion_with_foreign_blocks() {
        let text =
            format!("the deletion of {tenant} waits for blocks of others: see `granary tenant ls`");
        return failed(409, &text);
    }
    if let Err(why) = edge.blocks.check_adoption(foreign.as_ref()) {
        return failed(409, &why);
    }
    let is_new = foreign != edge.cluster.state().foreign_blocks;
    let changed =
        edge.cluster.propose(Command::SetForeignBlocks { foreign: foreign.clone() }).await;
    // The blocks may now fall under the deletions of another tenant.
    if is_new
        && matches!(changed, Ok(Answer::Done))
        && let Err(error) = edge.blocks.restart_delays().await
    {
        return failed(
            503,
            &format!("the adoption has changed, but not the delete delay: {error}"),
        );
    }
    answer(changed, Adopted { adopted: foreign, to_be_deleted: edge.blocks.upcoming_deletions() })
}
