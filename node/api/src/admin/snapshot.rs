//! Takes and lists snapshots.

use std::sync::Arc;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::snapshot::{Folder, SnapshotError, Snapshots};
use tokio::time::{Duration, timeout};

use super::ring::refusal;
use super::{AdminEdge, failed};

/// The status must also be available while the disk hangs.
const LIST_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) async fn take(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    if !request.query_string().is_empty() {
        return failed(400, "a snapshot has no parameters");
    }
    let Some(snapshots) = request.app_data::<Arc<Snapshots>>() else {
        return failed(404, "this server takes no snapshots");
    };
    match snapshots.take().await {
        Ok(report) => HttpResponse::Ok().json(report),
        Err(SnapshotError::Refused(why)) => failed(409, why),
        Err(error @ (SnapshotError::DiskFull | SnapshotError::Failed(_))) => {
            failed(503, &error.to_string())
        }
    }
}

/// The error is a warning for the status.
pub(super) async fn list(request: &HttpRequest) -> Result<Vec<Folder>, String> {
    let Some(snapshots) = request.app_data::<Arc<Snapshots>>() else { return Ok(Vec::new()) };
    match timeout(LIST_WAIT_MAX, snapshots.list()).await {
        Ok(listed) => listed.map_err(|error| format!("cannot list the snapshots: {error}")),
        Err(_) => Err("cannot list the snapshots: the disk of --tsdb.path is slow".to_owned()),
    }
}
