//! Runs of rules: a cluster evaluates four groups, while nodes, senders and Alertmanagers fail one
//! after the other, and the rules change, in a file or as Kubernetes objects. The
//! senders' values are functions of time, so the
//! [`model`] knows every result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use env::Alertmanager;
use proto::TenantName;

use self::alertmanager::Recorder;
use self::clients::{Sender, Stored};
use self::model::Version;
use crate::error::SimulationError;
use crate::fleet::{Fleet, NetworkKnobs, base_config};
use crate::host::{GRPC_PORT, Host, Machine};
use crate::random::Random;
use crate::report::Ending;
use crate::takeover;
use crate::trace::SharedTrace;
use crate::world::kubernetes::ApiServer;
use crate::world::store::Store;

mod alertmanager;
pub mod clients;
mod half_broken;
mod judge;
mod model;
mod objects;

type Result<T> = std::result::Result<T, SimulationError>;

const FAULTS_OF_A_RUN: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    Stop,
    Isolate,
    /// Afterwards the sender of what is recorded takes as long again to catch up.
    KillAll,
    SlowDisk,
    FullDisk,
    WrongClock,
    /// The sender of what is recorded is late, but by less than `--rules.record-wait`.
    LateSender,
    /// The sender of what an alert reads is silent for much longer than `--rules.alert-wait`.
    SilentSender,
    DeadAlertmanager,
    /// One shard of the sender of what is recorded stalls, for less than `--rules.record-wait`.
    StalledShard,
    /// Others can call a node, but it can call nobody.
    NoCallsOut,
    /// Only small calls pass between a node and the others.
    SmallPackets,
    /// A node's links are down and up for four seconds each.
    Flapping,
    /// A node restarts, and for some seconds its name leads to another one.
    ReusedAddress,
    /// One node is down, and the clock of another one is far behind.
    SlowClockAndKill,
    /// A node restarts, and one other node keeps its old address for a while.
    StaleAddress,
}

/// Each fault with its weight, and its shortest and longest time in seconds.
const FAULTS: [(u64, (Fault, i64, i64)); 17] = [
    (4, (Fault::Kill, 1, 50)),
    (2, (Fault::Stop, 6, 30)),
    (2, (Fault::Isolate, 3, 40)),
    (1, (Fault::KillAll, 5, 120)),
    (1, (Fault::SlowDisk, 10, 40)),
    (1, (Fault::FullDisk, 10, 90)),
    (1, (Fault::WrongClock, 10, 90)),
    (2, (Fault::LateSender, 15, 50)),
    (2, (Fault::SilentSender, 20, 120)),
    (2, (Fault::DeadAlertmanager, 20, 120)),
    (2, (Fault::StalledShard, 20, 50)),
    (2, (Fault::NoCallsOut, 40, 120)),
    (2, (Fault::SmallPackets, 40, 120)),
    (1, (Fault::Flapping, 40, 120)),
    (1, (Fault::ReusedAddress, 10, 20)),
    (2, (Fault::SlowClockAndKill, 40, 120)),
    (2, (Fault::StaleAddress, 15, 40)),
];

struct Run {
    fleet: Fleet,
    random: Random,
    trace: SharedTrace,
    /// Of `load`, and of `ping`.
    senders: [Rc<Sender>; 2],
    alertmanagers: [Arc<Recorder>; 2],
    counts: BTreeMap<Fault, u64>,
    /// Groups of another path have other times and evaluators.
    path: String,
    version: Version,
    /// `None` if the rules are in a file.
    api_server: Option<ApiServer>,
    /// When the groups that never change were created from their object.
    creations: Vec<i64>,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let mut run = Run::new(seed);
    let outcome = run.execute(seed % 2 == 1);
    let mut summary = format!("seed {seed}: {} s of rules\n", run.fleet.elapsed_ms() / 1000);
    for (_, (fault, ..)) in FAULTS {
        let _ = writeln!(summary, "fault {fault:?}: {}", run.counts.get(&fault).unwrap_or(&0));
    }
    let _ = write!(summary, "trace hash: {:016x}", run.trace.hash());
    Ending { outcome, summary, events: run.trace.last_events() }
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = Random::new(seed);
        let trace = SharedTrace::default();
        let tick = Duration::from_millis(10);
        let knobs = NetworkKnobs { tick, latency_min: Duration::ZERO, latency_max: tick };
        let mut fleet = Fleet::new(random.bits(), knobs);
        let store = Store::new(random.bits(), trace.clone());
        let alertmanagers = ["first", "second"].map(|name| Arc::new(Recorder::new(name)));
        let names: Vec<String> = (0..3).map(|number| format!("node-{number}")).collect();
        let seeds: Vec<String> = names.iter().map(|name| format!("{name}:{GRPC_PORT}")).collect();
        let machine =
            Machine { cores: 1, disk: random.pick([Duration::ZERO, tick]), cold_disk: tick };
        let api_server = (seed % 3 == 1).then(ApiServer::default);
        for name in &names {
            let mut config = base_config(name, &seeds, names.len());
            config.head.partitions = 1;
            config.tsdb.wal_segment_bytes = 128 << 10;
            let bucket = Arc::new(store.clone());
            let mut host =
                Host::new(config, Arc::default(), bucket, machine, random.bits(), trace.clone());
            host.alertmanagers =
                Vec::from_iter(alertmanagers.clone().map(|one| one as Arc<dyn Alertmanager>));
            if let Some(server) = &api_server {
                host.api_server = server.clone();
                host.config.rule_objects.is_enabled = true;
            }
            fleet.add(Arc::new(host));
        }
        let senders = [model::load, model::ping].map(|scrape| Rc::new(Sender::new(scrape)));
        for (name, sender) in ["load", "ping"].into_iter().zip(senders.clone()) {
            fleet
                .sim
                .client(name, sender.run(names.clone(), Random::new(random.bits()), trace.clone()));
        }
        let path = format!("{}.yml", random.bits());
        Run {
            fleet,
            random,
            trace,
            senders,
            alertmanagers,
            counts: BTreeMap::new(),
            path,
            version: Version::default(),
            api_server,
            creations: Vec::new(),
        }
    }

    fn execute(&mut self, ends_cut_off: bool) -> Result<()> {
        self.fleet.wait_until_ready()?;
        // A series that was never seen cannot be missed.
        self.fleet.pass(30_000)?;
        self.write_file()?;
        self.await_objects()?;
        self.fleet.pass(30_000)?;
        let outage_ms = self.random.between(30_000, 150_000);
        self.fail_api_server(outage_ms)?;
        for _ in 0..FAULTS_OF_A_RUN {
            let (fault, shortest, longest) = self.random.weighted(FAULTS);
            let length_ms = self.random.between(shortest * 1000, longest * 1000);
            self.trace.event(format!("{fault:?} for {length_ms} ms"));
            *self.counts.entry(fault).or_default() += 1;
            // The fault may begin before the change is in effect, or before old series have ended.
            self.change_file()?;
            let lead_ms = self.random.between(0, 15_000);
            self.fleet.pass(lead_ms)?;
            let host = self.fleet.hosts[self.random.index(self.fleet.hosts.len())].clone();
            self.carry_out_on(&host, fault, length_ms)?;
            self.fleet.wait_until_ready()?;
            let calm_ms = self.random.between(20_000, 40_000);
            self.fleet.pass(calm_ms)?;
        }
        self.change_file()?;
        if ends_cut_off && let Some(host) = self.evaluator_of_version() {
            // Its successor never sees the old rules.
            self.fleet.isolate(&host, 25_000)?;
            self.fleet.wait_until_ready()?;
        }
        self.fleet.pass(judge::ENDED_WITHIN_MS.max(judge::HEARD_WITHIN_MS))?;
        let end_ms = self.fleet.now_ms();
        self.judge_objects()?;
        let stored = self.read()?;
        Ok(judge::all(&stored, &self.alertmanagers, self.version.number, end_ms)?)
    }

    /// The host that records the series `version`; `None` while its group moves.
    fn evaluator_of_version(&self) -> Option<Arc<Host>> {
        let state = self.fleet.newest_state()?;
        let (key, _) = state.rules.all().find(|(key, _)| key.name.starts_with("first"))?;
        let node = state.rules.evaluators.of(&key)?;
        let mut hosts = self.fleet.hosts.iter();
        hosts.find(|host| host.running().is_some_and(|it| it.cluster.node_id() == node)).cloned()
    }

    fn change_file(&mut self) -> Result<()> {
        let version = &mut self.version;
        version.number += 1;
        match self.random.index(5) {
            0 => version.object += 1,
            1 => version.group += 1,
            2 => version.is_moved ^= true,
            3 => {
                *version =
                    Version { object: version.object + 1, is_slow: !version.is_slow, ..*version }
            }
            _ => {}
        }
        self.trace.event(format!("the rule file changes to {version:?}"));
        self.write_file()
    }

    fn write_file(&self) -> Result<()> {
        if let Some(server) = &self.api_server {
            return self.apply_objects(server);
        }
        let tenant = TenantName::new(model::TENANT).expect("a valid name");
        let text = self.version.text();
        for host in &self.fleet.hosts {
            host.rule_files.replace(&tenant, &self.path, &text).map_err(SimulationError::Stuck)?;
        }
        Ok(())
    }

    fn carry_out_on(&mut self, host: &Arc<Host>, fault: Fault, length_ms: i64) -> Result<()> {
        let hosts = self.fleet.hosts.clone();
        let from_ms = self.fleet.now_ms();
        let until_ms = from_ms + length_ms;
        match fault {
            Fault::Kill => return self.take_down(std::slice::from_ref(host), length_ms),
            Fault::Stop => {
                host.ask_to_stop();
                self.fleet.pass(6_000)?;
                return self.take_down(std::slice::from_ref(host), length_ms - 6_000);
            }
            Fault::KillAll => {
                self.alertmanagers.iter().for_each(|one| one.excuse(from_ms, until_ms));
                self.take_down(&hosts, length_ms)?;
                self.senders[0].slow_down_until(until_ms + length_ms);
            }
            Fault::Isolate => return self.fleet.isolate(host, length_ms),
            Fault::NoCallsOut => return self.block_calls(host, length_ms),
            Fault::SmallPackets => return self.drop_large_packets(host, length_ms),
            Fault::Flapping => return self.flap(host, length_ms),
            Fault::ReusedAddress => return self.reuse_address(host, length_ms),
            Fault::StaleAddress => return self.keep_old_address(host, length_ms),
            Fault::SlowClockAndKill => return self.slow_clock_and_kill(host, length_ms),
            Fault::StalledShard => self.senders[0].stall_until(until_ms),
            Fault::SlowDisk => host.slowness.set(Duration::from_millis(300)),
            Fault::FullDisk => host.disk.fill(0),
            Fault::WrongClock => {
                host.clock.set_offset_ms(self.random.pick([-300_000, -5_000, 5_000, 300_000]));
            }
            Fault::LateSender => self.senders[0].pause_until(until_ms),
            Fault::SilentSender => self.senders[1].pause_until(until_ms),
            Fault::DeadAlertmanager => {
                self.alertmanagers[self.random.index(2)].fail(from_ms, until_ms)
            }
        }
        self.fleet.pass(length_ms)?;
        host.slowness.set(Duration::ZERO);
        host.disk.heal();
        host.clock.set_offset_ms(0);
        Ok(())
    }

    fn take_down(&mut self, hosts: &[Arc<Host>], length_ms: i64) -> Result<()> {
        self.fleet.take_down(hosts, length_ms, &mut self.random)
    }

    fn read(&mut self) -> Result<Stored> {
        let found = Rc::new(RefCell::new(None));
        self.fleet.sim.client("reader", clients::read(found.clone(), self.trace.clone()));
        self.fleet.wait_for("the results cannot be read", |_| found.take())
    }
}
