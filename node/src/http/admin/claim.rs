//! Shows what `granary bucket claim` would give up. It changes nothing.

use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use cluster::Cluster;
use serde_json::{Value, json};
use storage::StorageError;
use storage::bucket::Listing;
use storage::survey::Amount;
use tokio::time::{Duration, timeout};

use super::AdminEdge;
use super::bucket::{no_bucket, not_done};
use super::ring::refusal;
use crate::blocks::agreed::deleted_tenants;
use crate::blocks::rebuild::Rebuild;
use crate::blocks::shipping::Shipping;

/// The command waits 30 s for the response.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(20);

pub async fn preview(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let Some(shipping) = edge.blocks.shipping() else { return no_bucket() };
    match preview_of(&edge.cluster, shipping, query.get("from")).await {
        Ok(preview) => HttpResponse::Ok().json(preview),
        Err(error) => not_done(error),
    }
}

async fn preview_of(
    cluster: &Cluster,
    shipping: &Shipping,
    from: Option<&String>,
) -> Result<Value, StorageError> {
    let (from, ran_until_ms) =
        Rebuild::preview(cluster, shipping, from.map(String::as_str)).await?.unzip();
    let lacking = timeout(COMPARISON_TIME_MAX, lacking(cluster, shipping)).await;
    let lacking = lacking.unwrap_or(Ok(None))?;
    let listings = shipping.listings();
    let is_elsewhere = listings.is_split() || listings.is_listed_elsewhere().await?;
    Ok(json!({
        "bucket": shipping.index().bucket().name(),
        "from": from,
        "ran_until_ms": ran_until_ms,
        "lacking": lacking,
        "other_bucket_in_use": from.is_none() && is_elsewhere,
    }))
}

/// The blocks of each tenant that the cluster knew and this bucket lacks; `None` if that is
/// unknown.
async fn lacking(
    cluster: &Cluster,
    shipping: &Shipping,
) -> Result<Option<BTreeMap<String, Amount>>, StorageError> {
    let state = cluster.state();
    let Some(known) = shipping.listings().last_known().await? else {
        return Ok(state.bucket_list.is_none().then(BTreeMap::new));
    };
    if *known == Listing::default() {
        return Ok(Some(BTreeMap::new()));
    }
    let index = shipping.index();
    let found = index.make_list(None, None).await?;
    let known = known.without(state.confirmed_blocks());
    let lacking = found.lacking_by_tenant(&known, &deleted_tenants(&state), &index.options());
    Ok(Some(lacking.into_iter().map(|(tenant, amount)| (tenant.to_string(), amount)).collect()))
}
