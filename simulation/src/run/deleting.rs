//! An operator who deletes a tenant again and again, while its compaction jobs run.
//!
//! I22: once a deletion has ended, no complete response and, at rest, no block in the bucket has a
//! sample that was acknowledged before it began. I18: at rest, each deletion has ended.
//!
//! The tenant is not part of the workload, and the other checks leave it out.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::state::Deletion;
use http_body_util::Full;
use hyper::Request;
use proto::Labels;
use proto::remote_write::RequestWriter;
use tokio::time::sleep;

use super::{Result, Run, SharedCell, SharedState, reading};
use crate::client;
use crate::history::Reply;
use crate::host::{HTTP_PORT, WRITE_PORT};
use crate::invariants::i09_bucket_whole::DELETED_TENANT;
use crate::plan::Plan;
use crate::random::Random;
use crate::violation::Violation;
use crate::workload::encode::compress;
use crate::world::clock::{as_ms, true_ms};
use crate::world::store::Store;

const METRIC: &str = "to_delete";
const SERIES: usize = 4;
const REQUEST_LIMIT: Duration = Duration::from_secs(25);
const STEP_EVERY: Duration = Duration::from_millis(700);
/// Writes after which the tenant is deleted, although no job of it runs.
const WRITES_MAX: usize = 50;
/// Longest time at rest until the deleted samples are gone, milliseconds.
const GONE_MS_MAX: i64 = 120_000;

/// The values that must stay deleted. Each write has a value of its own.
pub type DeletedValues = BTreeSet<u64>;

struct Operator {
    shared: SharedCell,
    store: Store,
    random: Random,
    window_ms: i64,
    writes: u64,
    /// The values that were acknowledged since the last deletion.
    acked: Vec<u64>,
    /// The number of the last deletion that has ended.
    ended: u64,
    /// Whether a request to delete was sent since then.
    has_asked: bool,
}

pub(super) async fn delete_on(shared: SharedCell, store: Store, plan: Rc<Plan>, random: Random) {
    store.stall_jobs_of(DELETED_TENANT);
    let window_ms = as_ms(plan.window);
    let mut operator = Operator {
        shared,
        store,
        random,
        window_ms,
        writes: 0,
        acked: Vec::new(),
        ended: 0,
        has_asked: false,
    };
    loop {
        sleep(STEP_EVERY).await;
        operator.step().await;
    }
}

impl Operator {
    async fn step(&mut self) {
        let last = last_deletion(&self.shared.borrow()).filter(|last| last.number > self.ended);
        if let Some(last) = last.filter(|last| last.ended_ms.is_some()) {
            let mut shared = self.shared.borrow_mut();
            // A delayed request may have begun it before the latest writes.
            if std::mem::take(&mut self.has_asked) {
                shared.deleted_values.extend(self.acked.drain(..));
            }
            self.ended = last.number;
            shared.sometimes("tenant deleted");
            return;
        }
        if !self.shared.borrow().clients_run() {
            return;
        }
        let host = self.random.index(self.shared.borrow().hosts.len());
        if self.random.percent(30) {
            query(host, &self.shared).await;
        }
        if last.is_some() {
            return;
        }
        let is_job_running = self.store.is_job_stalled();
        if self.has_asked || is_job_running || self.acked.len() >= WRITES_MAX {
            self.delete(host, is_job_running).await;
        } else {
            self.write(host).await;
        }
    }

    async fn delete(&mut self, host: usize, is_job_running: bool) {
        let path = format!("/api/v1/granary/tenants/{DELETED_TENANT}/delete");
        self.has_asked = true;
        let is_done = self.send(host, HTTP_PORT, Request::post(path), Bytes::new()).await;
        if is_done && is_job_running {
            self.shared.borrow_mut().sometimes("tenant deleted beside its job");
        }
    }

    /// The samples are old, so that jobs merge their blocks soon.
    async fn write(&mut self, host: usize) {
        self.writes += 1;
        let time_ms = true_ms() - self.random.between(4 * self.window_ms, 6 * self.window_ms);
        let mut body = RequestWriter::default();
        for number in 0..SERIES {
            let labels = Labels::from_pairs([("__name__", METRIC), ("n", &number.to_string())]);
            body.series(&labels.expect("valid labels"), &[(time_ms, self.writes as f64)]);
        }
        let head = Request::post("/api/v1/receive")
            .header("content-encoding", "snappy")
            .header("content-type", "application/x-protobuf")
            .header("THANOS-TENANT", DELETED_TENANT);
        if self.send(host, WRITE_PORT, head, compress(body.as_bytes())).await {
            self.acked.push((self.writes as f64).to_bits());
        }
    }

    /// Returns whether the request succeeded.
    async fn send(
        &self,
        host: usize,
        port: u16,
        head: hyper::http::request::Builder,
        body: Bytes,
    ) -> bool {
        let node = self.shared.borrow().hosts[host].name.clone();
        let trace = self.shared.borrow().trace.clone();
        let request = head.body(Full::new(body)).expect("a valid request");
        let path = request.uri().to_string();
        let response = client::send(&node, port, request, REQUEST_LIMIT, &trace).await;
        let status = response.map_or(0, |response| response.status);
        trace.event(format!("{path} of tenant {DELETED_TENANT} to {node}: {status}"));
        (200..300).contains(&status)
    }
}

/// The most advanced deletion that any running node knows of.
fn last_deletion(shared: &SharedState) -> Option<Deletion> {
    let running = shared.hosts.iter().filter_map(|host| host.running());
    let known =
        running.filter_map(|node| node.cluster.state().deletions().get(DELETED_TENANT).copied());
    known.max_by_key(|deletion| (deletion.number, deletion.ended_ms))
}

async fn query(host: usize, shared: &SharedCell) {
    let deleted = shared.borrow().deleted_values.clone();
    let body = reading::get(host, shared, &format!("{METRIC}[1d]"), true_ms()).await;
    let Some(Ok(reply)) = body.map(|body| Reply::parse(&body)) else { return };
    if deleted.is_empty() || !reply.warnings.is_empty() {
        return;
    }
    let mut shared = shared.borrow_mut();
    let values = reply.series.iter().flat_map(|(_, samples)| samples).map(|(_, bits)| *bits);
    let checked = check_absent(&deleted, values, &shared.hosts[host].name);
    shared.checked("I22");
    shared.keep_violation(checked);
}

fn check_absent(
    deleted: &DeletedValues,
    mut values: impl Iterator<Item = u64>,
    place: &str,
) -> std::result::Result<(), Violation> {
    let Some(bits) = values.find(|bits| deleted.contains(bits)) else { return Ok(()) };
    let write = f64::from_bits(bits);
    Err(Violation::new(
        "I22",
        format!("{place} has write {write} of a tenant that was deleted since"),
    ))
}

impl Run {
    /// Waits until the last deletion has ended, and the bucket has no deleted sample.
    pub(super) fn check_deletions(&mut self) -> Result<()> {
        if last_deletion(&self.shared.borrow()).is_none() {
            return Ok(());
        }
        let end_ms = self.fleet.elapsed_ms() + GONE_MS_MAX;
        loop {
            // The operator needs a step to see the end.
            self.step_until(2 * as_ms(STEP_EVERY), |_| false)?;
            let checked = self.check_gone();
            if checked.is_ok() || self.fleet.elapsed_ms() >= end_ms {
                self.shared.borrow_mut().checked("I22");
                return Ok(checked?);
            }
        }
    }

    fn check_gone(&self) -> std::result::Result<(), Violation> {
        let shared = self.shared.borrow();
        if let Some(open) = last_deletion(&shared).filter(|last| last.ended_ms.is_none()) {
            return Err(Violation::new(
                "I18",
                format!("a deletion does not end at rest: {open:?}"),
            ));
        }
        let contents = self.watch.seen().of_deleted_tenant(&self.store)?.contents;
        let values = contents.values().flat_map(|samples| samples.values().copied());
        check_absent(&shared.deleted_values, values, "the bucket")
    }
}
