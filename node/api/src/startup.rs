//! The HTTP ports of a node that still replays its journal. The node is alive and not ready, and
//! reports its progress.

use std::sync::Arc;

use actix_web::{HttpResponse, web};
use serde_json::json;
use storage::head::ReplayProgress;

use env::server::apps::HttpApp;
use env::server::guard::Guard;

/// The start of the response to all other requests.
pub const NOT_READY: &str = "granary is not ready";

/// The routes until the replay is done.
pub fn app(guard: Arc<Guard>, progress: ReplayProgress) -> HttpApp {
    let progress = web::Data::new(progress);
    HttpApp::new(guard, move |config| {
        config
            .app_data(progress.clone())
            .route("/-/healthy", web::get().to(|| async { "granary is alive.\n" }))
            .route("/api/v1/status/walreplay", web::get().to(walreplay))
            .default_service(web::to(not_ready));
    })
    .workers(1)
}

async fn walreplay(progress: web::Data<ReplayProgress>) -> HttpResponse {
    let done = progress.done_bytes();
    let total = progress.total_bytes();
    HttpResponse::Ok().json(json!({
        "status": "success",
        "data": {"min": 0, "max": total, "current": done, "state": "in progress"},
    }))
}

async fn not_ready(progress: web::Data<ReplayProgress>) -> HttpResponse {
    let done = progress.done_bytes();
    let total = progress.total_bytes();
    // The next request must reach the app that takes over the port.
    HttpResponse::ServiceUnavailable()
        .force_close()
        .insert_header(("Retry-After", "1"))
        .body(format!("{NOT_READY}: replaying its journal, {done} of {total} bytes\n"))
}
