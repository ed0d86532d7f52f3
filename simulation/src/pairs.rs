//! Runs of pairs: a tenant's limits fit one server of each HA pair, while servers and nodes fail.
//!
//! Times count from the run's start.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use proto::TenantName;
use tenants::limits_file::Limits;

use self::faults::{FAULTS, Fault};
use self::history::History;
use self::script::Script;
use self::servers::{Clients, Server};
use crate::error::SimulationError;
use crate::fleet::{Fleet, NetworkKnobs, base_config};
use crate::host::{GRPC_PORT, Host, Machine};
use crate::random::Random;
use crate::report::Ending;
use crate::takeover;
use crate::trace::SharedTrace;
use crate::workload::CLIENTS;
use crate::world::clock::{EPOCH_MS, true_ms};
use crate::world::store::Store;

mod faults;
mod history;
mod judge;
mod reading;
mod script;
mod servers;

type Result<T> = std::result::Result<T, SimulationError>;

const TENANT: &str = "a";
/// Nothing fails before rates have their samples.
const WARM_MS: i64 = 50_000;
/// After a fault, all servers scrape each target twice before the next one.
const CALM_MS: i64 = 40_000;

struct Run {
    fleet: Fleet,
    random: Random,
    trace: SharedTrace,
    nodes: usize,
    script: Script,
    /// The servers of the pairs. Each of them sends for all pairs.
    twins: Vec<Rc<Server>>,
    history: Rc<RefCell<History>>,
    counts: BTreeMap<Fault, u64>,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let mut run = Run::new(seed);
    let outcome = run.execute();
    let history = run.history.borrow();
    let seconds = run.fleet.elapsed_ms() / 1000;
    let Run { nodes, script, .. } = run;
    let mut summary = format!("seed {seed}: {seconds} s of pairs, {nodes} nodes, {script:?}\n");
    summary.extend(history.faults.iter().map(|fault| format!("{fault}\n")));
    for (_, (fault, ..)) in FAULTS {
        let _ = writeln!(summary, "fault {fault:?}: {}", run.counts.get(&fault).unwrap_or(&0));
    }
    let _ = write!(summary, "trace hash: {:016x}", run.trace.hash());
    Ending { outcome, summary, events: run.trace.last_events() }
}

/// The time on a simulated host.
fn now_ms() -> i64 {
    true_ms() - EPOCH_MS
}

fn tenant() -> TenantName {
    TenantName::new(TENANT).expect("a valid name")
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = Random::new(seed);
        let nodes = random.pick([1, 3]);
        let script = Script::draw(&mut random);
        let tick = Duration::from_millis(40);
        let network = NetworkKnobs { tick, latency_min: Duration::ZERO, latency_max: tick };
        Run {
            fleet: Fleet::new(random.bits(), network),
            random,
            trace: SharedTrace::default(),
            nodes,
            script,
            twins: Vec::new(),
            history: Rc::default(),
            counts: BTreeMap::new(),
        }
    }

    fn execute(&mut self) -> Result<()> {
        self.start_nodes()?;
        self.start_servers();
        self.fleet.pass(WARM_MS)?;
        // A second of three nodes costs five times as much as a second of one.
        for _ in 0..if self.nodes == 1 { 5 } else { 2 } {
            self.do_harm()?;
            self.fleet.wait_until_ready()?;
            self.fleet.pass(CALM_MS + self.random.between(0, script::SCRAPE_MS))?;
        }
        let until_ms = self.fleet.elapsed_ms() - CALM_MS / 2;
        // A recording rule that has waited for a backlog catches up behind its group.
        if !self.history.borrow().delays.is_empty() {
            self.fleet.pass(CALM_MS)?;
        }
        let found = Rc::new(RefCell::new(None));
        let host = self.any_host();
        let reader = reading::read(host, until_ms, found.clone(), self.trace.clone());
        self.fleet.sim.client("reader", reader);
        let stored = self.fleet.wait_for("the results cannot be read", |_| found.take())?;
        Ok(judge::all(&self.history.borrow(), &stored)?)
    }

    fn start_nodes(&mut self) -> Result<()> {
        let store = Arc::new(Store::new(self.random.bits(), self.trace.clone()));
        let names = Vec::from_iter((0..self.nodes).map(|number| format!("node-{number}")));
        let seeds = Vec::from_iter(names.iter().map(|name| format!("{name}:{GRPC_PORT}")));
        let machine = Machine { cores: 1, disk: Duration::ZERO, cold_disk: Duration::ZERO };
        let copies = self.nodes.min(2);
        let own = serde_json::json!({
            "accept_ha_samples": true,
            "head_series_limit": copies * self.script.series_max(),
        });
        let limits = serde_json::json!({"write": {"tenants": {TENANT: own}}}).to_string();
        let limits = Arc::new(Limits::fixed(&limits).expect("valid limits"));
        for name in &names {
            let mut config = base_config(name, &seeds, names.len());
            config.receive.replication_factor = copies as _;
            config.head.partitions = 1;
            config.tsdb.wal_segment_bytes = 128 << 10;
            let seed = self.random.bits();
            let host =
                Host::new(config, limits.clone(), store.clone(), machine, seed, self.trace.clone());
            let replaced = host.rule_files.replace(&tenant(), "rules.yml", &reading::rules());
            replaced.map_err(SimulationError::Stuck)?;
            self.fleet.add(Arc::new(host));
        }
        self.fleet.wait_until_ready()
    }

    fn start_servers(&mut self) {
        let script = self.script;
        self.history.borrow_mut().began_ms = self.fleet.elapsed_ms();
        let all = script.scrapers(&mut self.random).into_iter();
        let all = Vec::from_iter(all.map(|it| Rc::new(Server::new(it, &mut self.random))));
        self.twins = all[..script.twins].to_vec();
        let clients = Clients {
            hosts: self.fleet.hosts.clone(),
            history: self.history.clone(),
            trace: self.trace.clone(),
        };
        self.fleet.sim.client(CLIENTS, clients.run(all, Random::new(self.random.bits())));
    }

    fn any_host(&mut self) -> Arc<Host> {
        self.fleet.hosts[self.random.index(self.fleet.hosts.len())].clone()
    }
}
