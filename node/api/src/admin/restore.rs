//! Rebuilds a lost cluster from its bucket.

use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::rebuild::Rebuilt;

use super::bucket::not_done;
use super::ring::refusal;
use super::{AdminEdge, failed};

/// Takes over the bucket of the cluster `from`, and restores its backup.
pub(super) async fn restore(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    if edge.blocks.shipping().is_none() {
        return failed(409, "this node has no bucket: start it with that of the lost cluster");
    }
    let force = match query.get("force").map(String::as_str) {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return failed(400, "the parameter force must be true or false"),
    };
    match edge.blocks.mail.restore(query.get("from").cloned(), force).await {
        Ok(rebuilt) => HttpResponse::Ok()
            .json(Rebuilt { to_be_deleted: edge.blocks.upcoming_deletions(), ..rebuilt }),
        Err(error) => not_done(error),
    }
}
