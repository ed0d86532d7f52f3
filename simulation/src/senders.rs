//! Runs of senders: a healthy cluster receives what Prometheus servers send on an ordinary day. The
//! servers of an HA pair scrape targets that restart, and a single server is cut off for minutes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use proto::remote_write::RequestWriter;
use proto::{Labels, TenantName};
use tokio::sync::RwLock;
use tokio::time::sleep;

use self::judge::{Judge, RULES};
use self::script::{CALM_MS, END_MS, SCRAPE_MS, Scrape, Server, TARGETS, Target};
use crate::error::SimulationError;
use crate::fleet::{Fleet, NetworkKnobs, base_config};
use crate::host::{GRPC_PORT, Host, Machine, WRITE_PORT};
use crate::random::Random;
use crate::report::Ending;
use crate::trace::SharedTrace;
use crate::workload::encode::compress;
use crate::world::clock::{EPOCH_MS, true_ms};
use crate::world::store::Store;
use crate::{client, takeover};

mod judge;
mod script;

const NODES: [&str; 2] = ["node-0", "node-1"];
const TENANT: &str = "a";
/// Time limit of a request.
const LIMIT: Duration = Duration::from_secs(10);

/// Senders share it during a write. A query that holds it alone sees only whole scrapes.
type WriteLock = Rc<RwLock<()>>;

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let trace = SharedTrace::default();
    let outcome = execute(Random::new(seed), &trace);
    let summary =
        format!("seed {seed}: {} s of senders\ntrace hash: {:016x}", END_MS / 1000, trace.hash());
    Ending { outcome, summary, events: trace.last_events() }
}

fn execute(mut random: Random, trace: &SharedTrace) -> Result<(), SimulationError> {
    let mut fleet = start_nodes(&mut random, trace)?;
    let down_ms = random.between(CALM_MS, END_MS);
    let outage = down_ms..down_ms + random.between(SCRAPE_MS, 300_000);
    let targets = Vec::from_iter((0..TARGETS).map(|_| Target::draw(&mut random, &outage)));
    let servers = random.pick([2, 2, 3]);
    let healthy = random.index(servers);
    let sends_up = random.percent(70);
    let writes = WriteLock::default();
    let mut scraped = Vec::new();
    for number in 0..servers {
        let server = match number == healthy {
            true => Server { failures_percent: 0, outage: 0..0, sends_up },
            false => Server { failures_percent: 15, outage: outage.clone(), sends_up },
        };
        let name = format!("prometheus-{number}");
        let scrapes = server.scrapes(&targets, &mut random);
        scraped.push(scrapes.clone());
        fleet.sim.client(name.clone(), send(name, scrapes, writes.clone(), trace.clone()));
    }
    let cut_ms = random.between(CALM_MS, CALM_MS + 20_000);
    let cut_off = cut_ms..cut_ms + random.between(120_000, 320_000);
    trace.event(format!("{servers} servers, down in {outage:?}; one is cut off in {cut_off:?}"));
    let scrapes = script::with_backlog(&cut_off);
    fleet.sim.client("single", send(String::new(), scrapes, writes.clone(), trace.clone()));

    let outcome = Rc::new(RefCell::new(None));
    let reported = outcome.clone();
    let judge = Judge { targets, scraped, random, writes, trace: trace.clone() };
    fleet.sim.client("reader", async move {
        reported.replace(Some(judge.run().await));
        Ok(())
    });
    loop {
        fleet.step()?;
        if let Some(outcome) = outcome.take() {
            return outcome;
        }
    }
}

fn start_nodes(random: &mut Random, trace: &SharedTrace) -> Result<Fleet, SimulationError> {
    let tick = Duration::from_millis(20);
    let knobs = NetworkKnobs { tick, latency_min: Duration::ZERO, latency_max: tick };
    let mut fleet = Fleet::new(random.bits(), knobs);
    let store = Arc::new(Store::new(random.bits(), trace.clone()));
    let seeds = NODES.map(|name| format!("{name}:{GRPC_PORT}"));
    let machine = Machine { cores: 1, disk: Duration::ZERO, cold_disk: Duration::ZERO };
    let tenant = TenantName::new(TENANT).expect("a valid name");
    for name in NODES {
        let mut config = base_config(name, &seeds, NODES.len());
        config.head.partitions = 1;
        config.tsdb.wal_segment_bytes = 128 << 10;
        let host =
            Host::new(config, Arc::default(), store.clone(), machine, random.bits(), trace.clone());
        host.rule_files.replace(&tenant, "rules.yml", RULES).map_err(SimulationError::Stuck)?;
        fleet.add(Arc::new(host));
    }
    Ok(fleet)
}

/// Sends each scrape until a node accepts it.
async fn send(
    replica: String,
    scrapes: Vec<Scrape>,
    writes: WriteLock,
    trace: SharedTrace,
) -> turmoil::Result {
    for (scrape, node) in scrapes.iter().zip(NODES.iter().cycle()) {
        sleep_until(scrape.sent_ms).await;
        let mut body = RequestWriter::default();
        let instance = scrape.target.to_string();
        for ((metric, version), value) in &scrape.samples {
            let names = ["__name__", "instance", "job", "prometheus_replica", "version"];
            let pairs = names.into_iter().zip([*metric, &instance, "shop", &replica, version]);
            let labels = Labels::from_pairs(pairs.filter(|(_, value)| !value.is_empty()))?;
            body.series(&labels, &[(EPOCH_MS + scrape.time_ms, *value)]);
        }
        let _writing = writes.read().await;
        loop {
            let request = Request::post("/api/v1/receive")
                .header("THANOS-TENANT", TENANT)
                .header("content-encoding", "snappy")
                .body(Full::new(compress(body.as_bytes())))?;
            let response = client::send(node, WRITE_PORT, request, LIMIT, &trace).await;
            if response.is_ok_and(|response| response.status / 100 == 2) {
                break;
            }
            sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}

async fn sleep_until(time_ms: i64) {
    sleep(Duration::from_millis((EPOCH_MS + time_ms - true_ms()).max(0).unsigned_abs())).await;
}
