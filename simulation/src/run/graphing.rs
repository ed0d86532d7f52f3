//! Keeps a dashboard open, so that the model also judges steps from the result cache (I58).

use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use tokio::time::sleep;

use super::SharedCell;
use super::completeness::{self, View};
use super::reading::{self, LOOKBACK_MS, TENANT_LABEL};
use crate::client::percent_encoded;
use crate::history::{Answer, Reply};
use crate::model::{Aggregation, Function, Shape};
use crate::random::Random;
use crate::refreshing;
use crate::violation::Violation;
use crate::world::clock::true_ms;

const STEP_MS: i64 = 20_000;
/// The graph reaches further back than late samples do.
const STEPS: i64 = 12;
const PANELS: [Shape; 2] = [
    Shape {
        metric: "requests_total",
        function: Function::CountOverTime,
        window_ms: STEP_MS,
        aggregation: Aggregation::Sum,
        tenant_label: TENANT_LABEL,
    },
    Shape {
        metric: "temperature",
        function: Function::Newest,
        window_ms: LOOKBACK_MS,
        aggregation: Aggregation::None,
        tenant_label: TENANT_LABEL,
    },
];

/// Refreshes a panel a few times in quick succession. With few writes in between, no other change
/// hides one that the cache has missed.
pub(super) async fn refresh_on(shared: SharedCell, mut random: Random) {
    loop {
        let host = random.index(shared.borrow().hosts.len());
        let panel = &PANELS[random.index(PANELS.len())];
        for pause_ms_max in [8_000, 600, 600] {
            sleep(Duration::from_millis(random.below(pause_ms_max))).await;
            if shared.borrow().clients_run() {
                load(host, panel, &shared).await;
            }
        }
    }
}

/// Refreshes all panels of a node at rest, and checks that it has reused a step.
pub(super) async fn check_hit(host: usize, shared: &SharedCell) -> Result<(), Violation> {
    let mut metrics = Default::default();
    // Cuts and merges go on at rest, and one of them can make a whole graph miss.
    for _ in 0..5 {
        for panel in PANELS.iter().chain(&PANELS) {
            load(host, panel, shared).await;
        }
        let request = Request::get("/metrics").body(Full::default()).expect("a valid request");
        metrics = reading::send(host, shared, request).await.unwrap_or_default();
        if refreshing::has_hit(&metrics) {
            return Ok(());
        }
    }
    let metrics = String::from_utf8_lossy(&metrics);
    let misses = metrics.lines().filter(|it| it.starts_with("granary_result_cache_queries_total"));
    Err(Violation::new("I58", format!("no query has reused a step: {:?}", Vec::from_iter(misses))))
}

/// Each step must be a right response to an instant query that is sent now.
async fn load(host: usize, panel: &Shape, shared: &SharedCell) -> Option<()> {
    let view = View::of(host, shared);
    let started_ms = true_ms();
    let end_ms = started_ms / STEP_MS * STEP_MS + STEP_MS;
    let start_ms = end_ms - STEPS * STEP_MS;
    let [start, end, step] = [start_ms, end_ms, STEP_MS].map(|ms| ms / 1000);
    let query = percent_encoded(&panel.promql());
    let form = format!("dedup=false&start={start}&end={end}&step={step}&query={query}");
    let body = reading::post(host, shared, "/api/v1/query_range", form).await?;
    let reply = Reply::parse(&body).ok()?;
    let is_complete = reply.warnings.is_empty();
    let answer = Answer { ended_ms: true_ms(), is_complete, series: Vec::new() };
    for at_ms in (0..=STEPS).map(|step| start_ms + step * STEP_MS) {
        let mut shared = shared.borrow_mut();
        let mut question = panel.question(&shared.hosts[host].name, at_ms);
        question.started_ms = started_ms;
        let judged =
            panel.expected(&shared.history, &question, &answer).check(&reply.rows_at(at_ms));
        shared.checked("I58");
        shared.keep_violation(judged.map_err(|it| Violation::new("I58", it.evidence)));
    }
    completeness::check_answer(view, is_complete, shared).await;
    Some(())
}
