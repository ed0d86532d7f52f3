//! The clients in the network: some push, some query, and an operator routes tenants.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use proto::wire::{Field, take_field};
use tokio::time::{Instant, sleep};
use turmoil::Sim;

use super::{SharedCell, SharedState, graphing, reading, refusals, resizing, routes};
use crate::arguments::Profile;
use crate::client::{self, SendError};
use crate::host::{HTTP_PORT, WRITE_PORT};
use crate::plan::Plan;
use crate::random::Random;
use crate::workload::{CLIENTS, Outcome, Protocol, Push};
use crate::world::clock::true_ms;

/// How long a client waits for the answer to a push: longer than a node takes to answer 503.
const PUSH_LIMIT: Duration = Duration::from_secs(15);
/// Share of pushes that go to two nodes at once, as from a proxy that does not wait, percent.
const TWICE_PERCENT: u64 = 5;
/// Of so many operations one changes the number of copies, and one moves a tenant.
const OPERATIONS: u64 = 40;
/// How long the operator waits for an answer.
const ROUTE_LIMIT: Duration = Duration::from_secs(10);
/// Pause between two looks whether a node is starting.
const STARTS_EVERY: Duration = Duration::from_millis(20);
/// Pause between two looks whether clients may start.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Adds the clients to the network. They wait for [`SharedState::start_clients`].
pub fn start(sim: &mut Sim<'static>, shared: &SharedCell, plan: &Rc<Plan>, seed: u64) {
    let shared = shared.clone();
    let plan = plan.clone();
    sim.client(CLIENTS, async move {
        let clients = shared.borrow().workload.clients();
        for number in 0..clients {
            tokio::task::spawn_local(push_on(number, shared.clone(), plan.clone()));
        }
        for number in 0..2 {
            tokio::task::spawn_local(query_on(number, shared.clone(), plan.clone()));
        }
        tokio::task::spawn_local(operate(shared.clone(), plan.clone()));
        // Only in some runs, since several checks leave out a tenant that has moved.
        if seed % 3 == 1 {
            tokio::task::spawn_local(routes::edit(shared.clone(), plan.clone(), Random::new(seed)));
        }
        // In other runs, tenants stay on their first nodes for long enough to skip all others.
        if !seed.is_multiple_of(4) && plan.profile != Profile::LongHaul {
            tokio::task::spawn_local(resizing::resize(shared.clone(), Random::new(!seed)));
        }
        if plan.profile == Profile::Changes {
            tokio::task::spawn_local(graphing::refresh_on(shared.clone(), Random::new(seed ^ 58)));
        }
        std::future::pending().await
    });
}

/// Draws a pause around a mean.
fn draw_pause(random: &mut Random, mean_ms: i64) -> Duration {
    let ms = random.between(mean_ms / 4, mean_ms * 7 / 4);
    Duration::from_millis(ms.unsigned_abs())
}

/// Sleeps, but only until a node begins to start: answers are most likely to be wrong then.
async fn sleep_until_start(shared: &SharedCell, pause: Duration) {
    let was_starting = shared.borrow().is_any_starting();
    let end = Instant::now() + pause;
    while Instant::now() < end && (was_starting || !shared.borrow().is_any_starting()) {
        sleep(STARTS_EVERY.min(end - Instant::now())).await;
    }
}

/// A client that pushes.
async fn push_on(number: usize, shared: SharedCell, plan: Rc<Plan>) {
    let mut random = Random::new(0x7075_7368 ^ ((number as u64) << 40));
    loop {
        sleep(draw_pause(&mut random, plan.push_every_ms)).await;
        if !shared.borrow().clients_run() {
            sleep(LOOK_EVERY).await;
            continue;
        }
        push_once(number, &shared, &mut random).await;
    }
}

/// Sends the next push of a client to a random node. Sometimes it also goes to another one at the
/// same time.
async fn push_once(number: usize, shared: &SharedCell, random: &mut Random) {
    let (push, twin, hosts) = {
        let mut shared = shared.borrow_mut();
        let hosts = [(); 2].map(|()| random.index(shared.hosts.len()));
        let push = shared.workload.next_of(number, true_ms());
        let is_twice = random.percent(TWICE_PERCENT);
        let twin = is_twice.then(|| shared.workload.again(&push, true_ms()));
        (push, twin, hosts)
    };
    if let Some(twin) = twin {
        tokio::task::spawn_local(deliver(twin, hosts[1], shared.clone()));
    }
    deliver(push, hosts[0], shared.clone()).await;
}

/// Sends a push to a node, and records and checks the outcome.
async fn deliver(push: Push, host: usize, shared: SharedCell) {
    let sent_ms = true_ms();
    let (node, trace) = {
        let mut shared = shared.borrow_mut();
        let node = shared.hosts[host].name.clone();
        shared.sent(&push, &node, sent_ms);
        (node, shared.trace.clone())
    };
    let answer = match request_of(&push) {
        Some(request) => client::send(&node, WRITE_PORT, request, PUSH_LIMIT, &trace).await,
        None => Err(SendError::NotSent("the request cannot be made".to_owned())),
    };
    let mut shared = shared.borrow_mut();
    if let Ok(answer) = &answer {
        if answer.status == 503 {
            trace.event(format!("{node}: {}", String::from_utf8_lossy(&answer.body).trim()));
        }
        count_answer(answer, &push, &mut shared);
        if push.protocol == Protocol::Two {
            let checked = shared.history.check_written(&push, answer.status, written_of(answer));
            shared.keep_violation(checked);
        }
    }
    // While nodes learn their shares of a limit, they refuse what goes beyond them.
    let must_wait = answer.as_ref().is_ok_and(|answer| {
        let text = String::from_utf8_lossy(&answer.body);
        let reasons = ["(head_series_limit)", "(ingestion_rate)"];
        reasons.iter().any(|reason| text.contains(reason))
    });
    let outcome = answer.map_or(Outcome::Unknown, |answer| Outcome::Status(status_of(&answer)));
    if outcome == Outcome::Status(503) && !must_wait {
        refusals::check(&push, host, sent_ms, true_ms(), &mut shared);
    }
    shared.settled(&push, &node, outcome, true_ms());
}

/// The status, but 400 for OTLP's partial success, which means the same.
fn status_of(answer: &client::Answer) -> u16 {
    let rejected = match take_field(&mut &answer.body[..]) {
        Some((1, Field::Bytes(mut partial_success))) => take_field(&mut partial_success),
        _ => None,
    };
    match (answer.status, rejected) {
        (200, Some((1, Field::Varint(1..)))) => 400,
        (status, _) => status,
    }
}

/// The floats, histograms and exemplars that an answer of remote write 2.0 counts as written.
pub fn written_of(answer: &client::Answer) -> Option<[u64; 3]> {
    let [samples, histograms, exemplars] = ["samples", "histograms", "exemplars"].map(|kind| {
        let header = answer.headers.get(format!("x-prometheus-remote-write-{kind}-written"))?;
        header.to_str().ok()?.parse().ok()
    });
    Some([samples?, histograms?, exemplars?])
}

/// Counts answers that some runs should have.
fn count_answer(answer: &client::Answer, push: &Push, shared: &mut SharedState) {
    let text = String::from_utf8_lossy(&answer.body);
    match status_of(answer) {
        400 if text.contains("another value is stored") => {
            shared.sometimes("conflict answered 400");
        }
        503 if text.contains("no lease") => shared.sometimes("write refused for want of a lease"),
        204 if push.number != push.first => shared.sometimes("push sent again and taken"),
        200 => shared.sometimes("push taken by OTLP"),
        _ => {}
    }
}

fn request_of(push: &Push) -> Option<Request<Full<Bytes>>> {
    let request = match push.protocol {
        Protocol::One | Protocol::Two => {
            Request::post("/api/v1/receive").header("content-encoding", "snappy")
        }
        Protocol::Otlp => Request::post("/v1/metrics"),
    };
    let mut request = request
        .header("content-type", push.content_type)
        .header("user-agent", push.client_name.as_str());
    if let Some(tenant) = &push.tenant_header {
        request = request.header("THANOS-TENANT", tenant.as_str());
    }
    request.body(Full::new(push.body.clone())).ok()
}

/// A client that queries.
async fn query_on(number: usize, shared: SharedCell, plan: Rc<Plan>) {
    let mut random = Random::new(0x7175_6572 ^ ((number as u64) << 40));
    loop {
        sleep_until_start(&shared, draw_pause(&mut random, plan.query_every_ms)).await;
        if !shared.borrow().clients_run() {
            sleep(LOOK_EVERY).await;
            continue;
        }
        let host = random.index(shared.borrow().hosts.len());
        reading::query(host, &shared, &mut random).await;
    }
}

/// An operator who keeps changing the cluster's state: mostly by routing tenants that send nothing,
/// sometimes by moving one that does, or by another number of copies.
async fn operate(shared: SharedCell, plan: Rc<Plan>) {
    let mut random = Random::new(0x726f_7574);
    loop {
        sleep(draw_pause(&mut random, plan.route_every_ms)).await;
        if !shared.borrow().clients_run() {
            continue;
        }
        let (node, trace) = {
            let shared = shared.borrow();
            let host = &shared.hosts[random.index(shared.hosts.len())];
            (host.name.clone(), shared.trace.clone())
        };
        let ring = plan.rings[random.index(plan.rings.len())].name;
        let number = random.below(OPERATIONS);
        let request = match number {
            0 => copies_request(ring, random.pick([2, 3])),
            1 => {
                let mut shared = shared.borrow_mut();
                let tenants = shared.workload.tenants();
                let tenant = tenants[random.index(tenants.len())].name.clone();
                shared.moved.insert(tenant.clone());
                route_request(tenant.as_str(), ring)
            }
            _ => route_request(&format!("idle-{}", number % 8), ring),
        };
        if let Some(request) = request {
            let answer = client::send(&node, HTTP_PORT, request, ROUTE_LIMIT, &trace).await;
            let is_done = answer.is_ok_and(|answer| answer.status == 200);
            trace.event(format!("operation {number} by {node}: {is_done}"));
            match number {
                0 if is_done => shared.borrow_mut().sometimes("other number of copies"),
                1 if is_done => shared.borrow_mut().sometimes("tenant moved"),
                _ => {}
            }
        }
    }
}

/// The request to change how many copies a hashring keeps.
fn copies_request(ring: &str, copies: u32) -> Option<Request<Full<Bytes>>> {
    let path = format!("/api/v1/granary/ring/{ring}?replication_factor={copies}");
    Request::post(path).body(Full::new(Bytes::new())).ok()
}

/// The request to route a tenant to a hashring.
pub(super) fn route_request(tenant: &str, ring: &str) -> Option<Request<Full<Bytes>>> {
    let path = format!("/api/v1/granary/tenants/{tenant}/route?hashring={ring}");
    Request::post(path).body(Full::new(Bytes::new())).ok()
}
