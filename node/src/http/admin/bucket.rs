//! The bucket over HTTP: what this node knows of it, and how it reads blocks of others.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::{HttpRequest, HttpResponse, web};
use cluster::Command;
use cluster::state::{ForeignBlocks, ForeignTenant};
use serde_json::json;
use storage::StorageError;

use super::ring::{answer, refusal};
use super::{AdminEdge, failed};

/// Answers with what this node knows of the bucket.
pub async fn show(edge: web::Data<AdminEdge>) -> HttpResponse {
    let state = edge.cluster.state();
    let status = edge.blocks.shipping().map(|shipping| shipping.listings().status());
    HttpResponse::Ok().json(json!({ "bucket": status, "adopted": state.foreign_blocks }))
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
pub async fn release(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    change(&request, &edge, None).await
}

/// Lets the cluster go on with the bucket of another one, whose nodes are gone.
pub async fn claim(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let Some(shipping) = edge.blocks.shipping() else { return no_bucket() };
    let from = query.get("from").map(String::as_str);
    match shipping.listings().claim(from).await {
        Ok(()) => HttpResponse::Ok().json(json!({ "claimed": from })),
        Err(StorageError::Invalid(text)) => failed(409, &text),
        Err(error) => failed(503, &error.to_string()),
    }
}

/// Lets nodes start without a bucket again.
pub async fn forget(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    answer(edge.cluster.propose(Command::ForgetBucket).await, json!({ "forgotten": true }))
}

fn no_bucket() -> HttpResponse {
    failed(409, "this node has no bucket: see --objstore.config")
}

async fn change(
    request: &HttpRequest,
    edge: &AdminEdge,
    foreign: Option<ForeignBlocks>,
) -> HttpResponse {
    if let Some(refusal) = refusal(request, edge) {
        return refusal;
    }
    if edge.blocks.shipping().is_none() {
        return no_bucket();
    }
    let adopted = json!({ "adopted": foreign });
    answer(edge.cluster.propose(Command::SetForeignBlocks { foreign }).await, adopted)
}
