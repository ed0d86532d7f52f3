//! Remote write 2.0, and native histograms and exemplars by both versions.

mod prometheus_3;
mod promql_suite;
mod version_2;

use std::time::Duration;

use proto::remote_write::v2::RequestWriter;
use tests::clock::wait_for;
use tests::http::Response;
use tests::{Node, write};

const LIMIT: Duration = Duration::from_secs(60);

/// Repeats a write of 2.0 after 503, as a sender does.
pub fn send(node: &Node, tenant: &str, request: &RequestWriter) -> Response {
    wait_for("a write", LIMIT, || {
        let response = write::post_2(node.at.write, tenant, &request.to_bytes())?;
        if response.status == 503 { Err(response.body) } else { Ok(response) }
    })
}
