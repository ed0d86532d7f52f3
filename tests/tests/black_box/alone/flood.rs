//! A tenant that floods the nodes with writes, and then with queries, takes nothing from another
//! one.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::clock::{beside, now_ms, wait_for};
use tests::node::Addresses;
use tests::{ClusterPlan, Node, machine, query, write};

/// Threads that flood one node.
const THREADS: usize = 8;
/// Series of one request of the flood: some 500 KB decompressed, so that a node has room for
/// three.
const FLOOD_SERIES: usize = 5_000;
const QUIET_SERIES: usize = 10;
/// Writes and queries of the quiet tenant during each flood.
const QUIET_ROUNDS: usize = 50;
/// Longest wait for the first listing of the bucket.
const LISTING_LIMIT: Duration = Duration::from_secs(30);
/// Longest wait for the flood to use up the memory for writes.
const REFUSAL_LIMIT: Duration = Duration::from_secs(60);

/// Writes a sample to each of these series, now.
fn write_series(at: Addresses, tenant: &str, numbers: Range<usize>) -> Result<(), String> {
    let time = now_ms();
    let series = numbers.map(|number| {
        let instance = format!("instance-{number}.of-a-long-name.example:9100");
        let labels = [("__name__", "requests_total"), ("instance", instance.as_str())];
        (write::labels(&labels), vec![(time, 1.0)])
    });
    let response = write::write(at.write, Some(tenant), &series.collect::<Vec<_>>())?;
    match response.is_success() {
        true => Ok(()),
        false => Err(format!("status {}: {}", response.status, response.body)),
    }
}

/// Counts the series of a tenant.
fn count_series(at: Addresses, tenant: &str) -> Result<usize, String> {
    let form = [("query", "count(requests_total)".to_owned()), ("tenant", tenant.to_owned())];
    let answer = query::ask(at.http, "/api/v1/query", &form, &[])?.complete()?;
    let series = answer.series();
    let (_, count) = series.first().and_then(|one| one.points.first()).ok_or("no series")?;
    count.parse().map_err(|error| format!("{count}: {error}"))
}

/// Requests of one tenant from many threads, until it is stopped.
struct Flood {
    is_over: Arc<AtomicBool>,
    /// Requests that were refused because the memory for writes was used up.
    over_budget: Arc<AtomicUsize>,
    /// Each returns how many requests succeeded, and how many did not.
    threads: Vec<JoinHandle<[usize; 2]>>,
}

impl Flood {
    /// `request` gets a node and the number of its thread.
    fn start(nodes: &[Node], request: fn(Addresses, usize) -> Result<(), String>) -> Flood {
        let is_over = Arc::new(AtomicBool::new(false));
        let over_budget = Arc::new(AtomicUsize::new(0));
        let mut threads = Vec::new();
        for at in nodes.iter().map(|node| node.at) {
            for number in 0..THREADS {
                let is_over = is_over.clone();
                let over_budget = over_budget.clone();
                threads.push(beside(move || {
                    let mut counts = [0, 0];
                    while !is_over.load(Ordering::Relaxed) {
                        let outcome = request(at, number);
                        counts[usize::from(outcome.is_err())] += 1;
                        if outcome.is_err_and(|error| is_over_budget(&error)) {
                            over_budget.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    counts
                }));
            }
        }
        Flood { is_over, over_budget, threads }
    }

    fn wait_over_budget(&self) {
        wait_for("a refused write of the flood", REFUSAL_LIMIT, || {
            let refused = self.over_budget.load(Ordering::Relaxed);
            if refused > 0 { Ok(()) } else { Err("none was refused for its memory".to_owned()) }
        });
    }

    /// Ends it, and says how many of its requests succeeded.
    fn stop(mut self, name: &str) -> usize {
        self.is_over.store(true, Ordering::Relaxed);
        let counts = self.threads.drain(..).map(|t| t.join().expect("a thread of the flood"));
        let [good, bad] = counts.fold([0, 0], |all, one| [all[0] + one[0], all[1] + one[1]]);
        println!("flood of {name}: {good} succeeded, {bad} did not");
        good
    }
}

impl Drop for Flood {
    /// The threads of a failed test must not slow down the other tests of this process.
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

fn is_over_budget(error: &str) -> bool {
    error.starts_with("status 503") && error.contains("--receive.inflight-bytes-max")
}

/// Writes and queries at both nodes; every request must succeed.
fn work_quietly(nodes: &[Node], during: &str) {
    for round in 0..QUIET_ROUNDS {
        let at = nodes[round % nodes.len()].at;
        let written = write_series(at, "quiet", 0..QUIET_SERIES);
        assert_eq!(written, Ok(()), "write {round} during a flood of {during}");
        let counted = count_series(at, "quiet");
        assert_eq!(counted, Ok(QUIET_SERIES), "query {round} during a flood of {during}");
    }
}

#[test]
#[ignore = "needs the whole machine for two minutes; .ci/nightly runs it"]
fn no_request_of_a_quiet_tenant_fails_while_another_floods() {
    machine::reserve();
    let plan = ClusterPlan::of(2)
        .flag("--receive.replication-factor=2")
        .flag("--receive.request-bytes-max=512KiB")
        .flag("--receive.decoded-bytes-max=1MiB")
        .flag("--receive.inflight-bytes-max=2MiB")
        .flag("--receive.peer-bytes-max=4MiB")
        .flag("--query.max-concurrent=4");
    let cluster = plan.start();
    let nodes = &cluster.nodes;
    // Until a node has listed the bucket, its answers say that they may be incomplete.
    for at in nodes.iter().map(|node| node.at) {
        write_series(at, "quiet", 0..QUIET_SERIES).expect("nothing else runs");
        wait_for("a complete answer", LISTING_LIMIT, || count_series(at, "quiet"));
    }

    let flood = Flood::start(nodes, |at, number| {
        write_series(at, "flood", number * FLOOD_SERIES..(number + 1) * FLOOD_SERIES)
    });
    flood.wait_over_budget();
    work_quietly(nodes, "writes");
    assert!(flood.stop("writes") > 0, "a flood gets what the others leave");

    let flood = Flood::start(nodes, |at, _| count_series(at, "flood").map(|_| ()));
    work_quietly(nodes, "queries");
    assert!(flood.stop("queries") > 0, "a flood gets what the others leave");
}
