//! Runs of restores: the disks of all nodes are rolled back or lost, tenants are deleted while
//! compaction jobs run, and a second cluster is started on the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use journal::files::memory::MemoryFiles;

use crate::Violation;
use crate::error::SimulationError;
use crate::fleet::{Fleet, NetworkKnobs, base_config};
use crate::host::{GRPC_PORT, Host, Machine};
use crate::random::Random;
use crate::report::Ending;
use crate::takeover;
use crate::trace::SharedTrace;
use crate::world::disk::CrashKind;
use crate::world::store::{BucketFault, Store};

mod operator;
pub mod series;

type Result<T> = std::result::Result<T, SimulationError>;

const STEPS: usize = 10;
const TENANTS: [&str; 2] = ["a", "b"];
const WINDOW: Duration = Duration::from_secs(10);
/// A sample is in the bucket this long after it was written, if nothing fails; milliseconds.
const UPLOADED_MS: i64 = 25_000;
/// A rollback is noticed if the snapshots are older than the last heartbeat, milliseconds.
const HEARTBEAT_MS: i64 = 65_000;
/// How often a restore is tried before the bucket recovers.
const FAULTY_RESTORES: usize = 10;
const WAIT_MS_MAX: i64 = 120_000;
const TICK: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Write,
    AddRules,
    DeleteTenant,
    RollBack,
    LoseAllDisks,
    SecondCluster,
}

const WEIGHTS: [(u64, Step); 6] = [
    (3, Step::Write),
    (1, Step::AddRules),
    (2, Step::DeleteTenant),
    (3, Step::RollBack),
    (1, Step::LoseAllDisks),
    (1, Step::SecondCluster),
];

/// Tenant and number of a write, or of a rule group.
type Item = (String, String);

struct Run {
    fleet: Fleet,
    /// The nodes of the cluster. The fleet may also have those of second clusters.
    nodes: Vec<Arc<Host>>,
    store: Store,
    random: Random,
    trace: SharedTrace,
    /// The writes that have reached the bucket, without those of deleted tenants.
    uploaded: BTreeSet<Item>,
    rule_groups: BTreeSet<Item>,
    /// Copies of all disks, and when they were made.
    snapshots: Option<(i64, Vec<MemoryFiles>)>,
    /// Numbers writes, rule groups and requests.
    counter: u64,
    counts: BTreeMap<Step, u64>,
    delete_delay: Option<Duration>,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let mut run = Run::new(seed, None);
    let outcome = run.execute();
    let mut summary = format!("seed {seed}: {} s of restores\n", run.fleet.elapsed_ms() / 1000);
    for (_, step) in WEIGHTS {
        let _ = writeln!(summary, "fault {step:?}: {}", run.counts.get(&step).unwrap_or(&0));
    }
    let _ = write!(summary, "trace hash: {:016x}", run.trace.hash());
    Ending { outcome, summary, events: run.trace.last_events() }
}

impl Run {
    fn new(seed: u64, delete_delay: Option<Duration>) -> Run {
        let mut random = Random::new(seed);
        let trace = SharedTrace::default();
        let knobs = NetworkKnobs { tick: TICK, latency_min: Duration::ZERO, latency_max: TICK };
        let mut run = Run {
            fleet: Fleet::new(random.bits(), knobs),
            nodes: Vec::new(),
            store: Store::new(random.bits(), trace.clone()),
            random,
            trace,
            uploaded: BTreeSet::new(),
            rule_groups: BTreeSet::new(),
            snapshots: None,
            counter: 0,
            counts: BTreeMap::new(),
            delete_delay,
        };
        run.nodes = run.start_cluster(&["node-0", "node-1", "node-2"], Duration::ZERO);
        run
    }

    fn start_cluster(&mut self, names: &[&str], retention: Duration) -> Vec<Arc<Host>> {
        let seeds: Vec<String> = names.iter().map(|name| format!("{name}:{GRPC_PORT}")).collect();
        let machine = Machine { cores: 1, disk: Duration::ZERO, cold_disk: TICK };
        let hosts = names.iter().map(|name| {
            let mut config = base_config(name, &seeds, names.len());
            config.receive.replication_factor = names.len().min(2) as u32;
            config.head.partitions = 1;
            config.tsdb.wal_segment_bytes = 128 << 10;
            config.tsdb.window = WINDOW;
            config.tsdb.window_grace = Duration::from_secs(1);
            // The default for this window. A slow write may arrive after its window was cut.
            config.tsdb.late_part_interval = WINDOW / 8;
            config.store.sync_interval = Duration::from_secs(2);
            config.debug.compact_range = Some(2 * WINDOW);
            // The least that the nodes allow is 40 s.
            config.compact.delete_delay = self.delete_delay.unwrap_or(config.compact.delete_delay);
            config.compact.retention_raw = retention;
            config.compact.retention_5m = retention;
            config.compact.retention_1h = retention;
            let bucket = Arc::new(self.store.clone());
            let seed = self.random.bits();
            Arc::new(Host::new(config, Arc::default(), bucket, machine, seed, self.trace.clone()))
        });
        let hosts: Vec<Arc<Host>> = hosts.collect();
        hosts.iter().for_each(|host| self.fleet.add(host.clone()));
        hosts
    }

    fn execute(&mut self) -> Result<()> {
        self.wait_until_ready()?;
        self.write_and_upload()?;
        for _ in 0..STEPS {
            if self.snapshots.is_none() {
                self.take_snapshots();
                self.write_and_upload()?;
            }
            let step = self.random.weighted(WEIGHTS);
            self.trace.event(format!("{step:?}"));
            *self.counts.entry(step).or_default() += 1;
            match step {
                Step::Write => self.write_and_upload()?,
                Step::AddRules => self.add_rules()?,
                Step::DeleteTenant => self.delete_tenant()?,
                Step::RollBack => self.roll_back()?,
                Step::LoseAllDisks => self.lose_all_disks()?,
                Step::SecondCluster => self.start_second_cluster()?,
            }
            self.check()?;
        }
        Ok(())
    }

    fn take_snapshots(&mut self) {
        let disks = self.nodes.iter().map(|host| host.disk.durable());
        self.snapshots = Some((self.fleet.now_ms(), disks.collect()));
    }

    fn write_and_upload(&mut self) -> Result<()> {
        for tenant in TENANTS {
            let number = self.write(tenant, "m")?;
            self.uploaded.insert((tenant.to_owned(), number));
        }
        self.pass(UPLOADED_MS)
    }

    /// A slow bucket keeps compaction jobs running until after the deletion has begun.
    fn delete_tenant(&mut self) -> Result<()> {
        self.write_and_upload()?;
        let tenant = self.random.pick(TENANTS);
        self.store.fail(BucketFault::Slow, 50);
        let pause_ms = self.random.between(0, 20_000);
        self.pass(pause_ms)?;
        self.change(&format!("/api/v1/granary/tenants/{tenant}/delete"))?;
        self.uploaded.retain(|(of, _)| of != tenant);
        self.rule_groups.retain(|(of, _)| of != tenant);
        self.pass(10_000)?;
        self.store.heal();
        self.wait_for("a deletion does not end", |run| {
            (!run.state()?.is_deleting(tenant)).then_some(())
        })?;
        self.pass(5_000)
    }

    fn roll_back(&mut self) -> Result<()> {
        let Some((copied_ms, disks)) = self.snapshots.clone() else { return Ok(()) };
        self.pass(copied_ms + HEARTBEAT_MS - self.fleet.now_ms())?;
        self.write(TENANTS[0], "not_uploaded")?;
        self.replace_disks(&disks);
        // An operator may restore the same snapshots again.
        self.snapshots.take_if(|_| self.random.percent(70));
        self.crash_one_soon()?;
        self.wait_until_ready()?;
        self.accept_loss()
    }

    fn lose_all_disks(&mut self) -> Result<()> {
        let lost = self.state().and_then(|state| state.cluster_id);
        let lost =
            lost.ok_or_else(|| SimulationError::Stuck("the cluster has no id".to_owned()))?;
        self.write(TENANTS[0], "not_uploaded")?;
        self.replace_disks(&[(); 3].map(|()| MemoryFiles::default()));
        self.snapshots = None;
        self.pass(15_000)?;
        self.store.fail(self.random.pick([BucketFault::Errors, BucketFault::Timeouts]), 10);
        // A restore makes dozens of requests and stops at the first that fails, so it may never
        // finish on this bucket. What it leaves half done must not keep a later one from finishing.
        let restore = format!("/api/v1/granary/cluster/restore?from={lost}&force=true");
        let mut is_restored = false;
        for _ in 0..FAULTY_RESTORES {
            is_restored = is_restored || self.try_change(&restore)?;
        }
        self.store.heal();
        if !is_restored {
            self.change(&restore)?;
        }
        self.crash_one_soon()?;
        self.wait_until_ready()?;
        self.accept_loss()
    }

    /// Its retention would delete all history, if it could.
    fn start_second_cluster(&mut self) -> Result<()> {
        let name = format!("stranger-{}", self.next_number());
        let stranger = self.start_cluster(&[&name], Duration::from_secs(1)).remove(0);
        self.pass(30_000)?;
        let id = stranger.running().and_then(|node| node.cluster.state().cluster_id);
        let id = id.ok_or_else(|| SimulationError::Stuck(format!("{name} has no cluster")))?;
        let objects = self.store.objects(None);
        if let Some(path) = objects.keys().find(|path| path.contains(&id.to_string())) {
            return Err(Violation::new("I38", format!("a second cluster wrote {path}")).into());
        }
        if stranger.is_ready() {
            return Err(Violation::new("I38", "a second cluster is ready on the bucket").into());
        }
        self.fleet.sim.crash(&*name);
        stranger.crashed(CrashKind::ProcessKill);
        Ok(())
    }

    fn replace_disks(&mut self, disks: &[MemoryFiles]) {
        for (host, disk) in self.nodes.iter().zip(disks) {
            self.fleet.sim.crash(&*host.name);
            host.crashed(CrashKind::PowerCut);
            host.disk.replace(disk);
            host.key_value.wipe();
        }
        self.nodes.iter().for_each(|host| self.fleet.sim.bounce(&*host.name));
    }

    /// Sometimes hits a node in the middle of a restore.
    fn crash_one_soon(&mut self) -> Result<()> {
        let pause_ms = self.random.between(0, 6_000);
        self.pass(pause_ms)?;
        let host = self.any_node();
        self.fleet.sim.crash(&*host.name);
        host.crashed(CrashKind::PowerCut);
        self.fleet.sim.bounce(&*host.name);
        Ok(())
    }

    /// The last write before the disaster was acknowledged and is gone, so queries must warn.
    fn accept_loss(&mut self) -> Result<()> {
        for host in self.nodes.clone() {
            if self.complete_writes(&host, "not_uploaded")?.is_some() {
                let text = format!("{} calls a response complete that lacks a write", host.name);
                return Err(Violation::new("I37", text).into());
            }
        }
        self.change("/api/v1/granary/ring/default/accept-loss")?;
        self.wait_for("nodes do not clear deleted tenants", |run| {
            let state = run.state()?;
            let mut members = state.members.keys();
            members.all(|id| state.tenants_to_clear(*id).next().is_none()).then_some(())
        })
    }

    /// I37: the cluster has exactly the uploaded writes and the rule groups that were not deleted.
    fn check(&mut self) -> Result<()> {
        let host = self.any_node();
        let found = self.retry("no response is complete", |run| run.complete_writes(&host, "m"))?;
        let state = self.state().unwrap_or_default();
        let groups: BTreeSet<Item> =
            state.rules.all().map(|(key, _)| (key.tenant, key.name)).collect();
        for (what, found, expected) in
            [("writes", &found, &self.uploaded), ("rule groups", &groups, &self.rule_groups)]
        {
            if found != expected {
                let text = format!("{} has the {what} {found:?}, not {expected:?}", host.name);
                return Err(Violation::new("I37", text).into());
            }
        }
        Ok(())
    }

    fn state(&self) -> Option<Arc<cluster::ClusterState>> {
        self.fleet.newest_state()
    }

    fn any_node(&mut self) -> Arc<Host> {
        self.nodes[self.random.index(self.nodes.len())].clone()
    }

    fn next_number(&mut self) -> String {
        self.counter += 1;
        self.counter.to_string()
    }

    fn pass(&mut self, length_ms: i64) -> Result<()> {
        let until_ms = self.fleet.now_ms() + length_ms;
        while self.fleet.now_ms() < until_ms {
            self.fleet.step()?;
            // A node exits once if a peer's snapshot knows a later incarnation than its own.
            for host in self.nodes.iter().filter(|host| host.has_ended()) {
                self.fleet.sim.crash(&*host.name);
                host.crashed(CrashKind::ProcessKill);
                self.fleet.sim.bounce(&*host.name);
            }
        }
        Ok(())
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        self.wait_for("the nodes are not ready", |run| {
            run.nodes.iter().all(|host| host.is_ready()).then_some(())
        })
    }

    fn wait_for<T>(&mut self, trouble: &str, look: impl Fn(&Run) -> Option<T>) -> Result<T> {
        self.retry(trouble, |run| Ok(look(run)))
    }

    fn retry<T>(
        &mut self,
        trouble: &str,
        mut attempt: impl FnMut(&mut Run) -> Result<Option<T>>,
    ) -> Result<T> {
        let until_ms = self.fleet.now_ms() + WAIT_MS_MAX;
        while self.fleet.now_ms() < until_ms {
            if let Some(found) = attempt(self)? {
                return Ok(found);
            }
            self.pass(100)?;
        }
        Err(SimulationError::Stuck(format!("{trouble} after {WAIT_MS_MAX} ms")))
    }
}
