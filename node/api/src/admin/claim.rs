//! Shows what `granary bucket claim` would give up. It changes nothing.

use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::agreed::deleted_tenants;
use blocks::rebuild::Rebuild;
use blocks::shipping::Shipping;
use cluster::Cluster;
use cluster::state::{Backup, Effect};
use storage::StorageError;
use storage::bucket::Listing;
use storage::survey::Amount;
use tokio::time::{Duration, timeout};

use super::AdminEdge;
use super::bucket::{bucket_to_change, not_done};
use crate::responses::bucket::ClaimPreview;

/// The command waits 30 s for the response.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(20);

pub async fn preview(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    let shipping = match bucket_to_change(&request, &edge) {
        Ok(shipping) => shipping,
        Err(refusal) => return *refusal,
    };
    match preview_of(&edge.cluster, shipping, query.get("from")).await {
        Ok(preview) => HttpResponse::Ok().json(preview),
        Err(error) => not_done(error),
    }
}

async fn preview_of(
    cluster: &Cluster,
    shipping: &Shipping,
    from: Option<&String>,
) -> Result<ClaimPreview, StorageError> {
    let (from, taken) =
        Rebuild::preview(cluster, shipping, from.map(String::as_str)).await?.unzip();
    let lacking = timeout(COMPARISON_TIME_MAX, lacking(cluster, shipping)).await;
    let lacking = lacking.unwrap_or(Ok(None))?;
    let listings = shipping.listings();
    let is_elsewhere = listings.is_split() || listings.is_listed_elsewhere().await?;
    Ok(ClaimPreview {
        bucket: shipping.index().bucket().name().to_owned(),
        other_bucket_in_use: from.is_none() && is_elsewhere,
        from,
        ran_until_ms: taken.as_ref().and_then(|it| it.ran_until_ms),
        deletions: taken.map(|it| new_deletions(cluster, &it.backup)).unwrap_or_default(),
        lacking,
    })
}

/// A line for each deletion that the takeover would bring.
fn new_deletions(cluster: &Cluster, backup: &Backup) -> Vec<String> {
    let state = cluster.state();
    let tenants = backup.deletions.iter().filter(|(name, saved)| {
        state.deletions().get(*name).is_none_or(|own| own.began_ms < saved.began_ms)
    });
    let series = backup
        .series_deletions
        .iter()
        .filter(|it| it.has(Effect::Hidden) && state.series_deletions().all(|own| own.id != it.id));
    let series = series.map(|it| {
        let undo = if it.has(Effect::Erased) { "cannot" } else { "can" };
        format!("{} in tenant {}, which {undo} be undone", it.selectors.join(" and "), it.tenant)
    });
    tenants.map(|(name, _)| format!("the tenant {name}")).chain(series).collect()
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
