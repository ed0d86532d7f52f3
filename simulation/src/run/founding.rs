//! Founds a cluster: makes hosts, bucket and network, and routes the hard tenants.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{CompactConfig, CompactMode, Config};
use proto::TenantName;
use tenants::limits_file::Limits;

use super::compactor::Compactor;
use super::watching::Watch;
use super::{Result, Run, SharedState, clients};
use crate::arguments::Profile;
use crate::client;
use crate::error::SimulationError;
use crate::fleet::{Fleet, base_config};
use crate::host::{GRPC_PORT, HTTP_PORT, Host, Machine};
use crate::nemesis::{MakeHost, Nemesis};
use crate::plan::{ACCEPT_AGE, ACCEPT_AHEAD, HARD_RING, Plan, REPLACE_AFTER, zone_of};
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::workload::{TenantPlan, Workload, WorkloadOptions};
use crate::world::store::Store;

/// Longest time of the founding, milliseconds.
const FOUNDING_MS_MAX: i64 = 60_000;
/// Size of the parts of uploads: small, so that some files need several.
const PART_BYTES: u64 = 1 << 10;
/// `--receive.decoded-bytes-max` of the simulated nodes.
const DECODED_BYTES_MAX: u64 = 256 << 10;

/// Makes everything. The nodes start with the first step.
pub(super) fn found(seed: u64, plan: Rc<Plan>, mut random: Random, trace: SharedTrace) -> Run {
    let mut fleet = Fleet::new(random.bits(), plan.network);
    let store = Store::new(random.bits(), trace.clone());
    let hosts_seed = random.bits();
    let make_host = host_maker(plan.clone(), store.clone(), trace.clone(), hosts_seed);
    for (number, ring) in plan.rings.iter().enumerate() {
        for index in &ring.hosts {
            fleet.add(make_host(*index, number));
        }
    }
    let workload = Workload::new(workload_of(&plan), Random::new(random.bits()));
    let shared = SharedState::new(workload, fleet.hosts.clone(), trace.clone());
    let random = Random::new(random.bits());
    let nemesis = Nemesis::new(plan.clone(), random, store.clone(), make_host, trace.clone());
    let shared = Rc::new(RefCell::new(shared));
    let compactor = Compactor::new(seed, &fleet.hosts[0].config);
    Run {
        seed,
        plan,
        fleet,
        nemesis,
        shared,
        trace,
        store,
        watch: Watch::default(),
        compactor,
        audits: 0,
    }
}

/// The configuration of a host's node.
fn config_of(plan: &Plan, index: usize, ring: usize) -> Config {
    let seeds: Vec<String> = plan.hosts.iter().map(|name| format!("{name}:{GRPC_PORT}")).collect();
    let expect = plan.hosts.len();
    let mut config = base_config(&format!("node-{index}"), &seeds, expect);
    config.hashring = plan.rings[ring].name.to_owned();
    if plan.profile == Profile::Zones {
        config.node_zone = format!("zone-{}", zone_of(index));
    }
    config.tsdb.window = plan.window;
    config.tsdb.window_grace = plan.window_grace;
    config.tsdb.late_part_interval = plan.late_part_interval;
    config.tsdb.retention = plan.retention;
    config.store.sync_interval = plan.sync_interval;
    config.tsdb.wal_segment_bytes = plan.segment_bytes;
    config.store.part_bytes = PART_BYTES;
    config.cluster.snapshot_entries = plan.snapshot_entries;
    config.cluster.replace_after = REPLACE_AFTER;
    config.head.partitions = plan.partitions;
    config.receive.accept_age = ACCEPT_AGE;
    config.receive.accept_ahead = ACCEPT_AHEAD;
    config.receive.decoded_bytes_max = DECODED_BYTES_MAX;
    config.receive.default_tenant = tenant("cluster");
    config.debug.compact_range = Some(2 * plan.window);
    config
}

/// Blocks are deleted as early as nodes allow. None is downsampled, since it would have expired:
/// the checks read only raw samples.
fn compact_config(mode: CompactMode) -> CompactConfig {
    let at_once = Duration::from_millis(1);
    CompactConfig { mode, retention_5m: at_once, retention_1h: at_once, ..CompactConfig::default() }
}

fn host_maker(plan: Rc<Plan>, store: Store, trace: SharedTrace, seed: u64) -> MakeHost {
    let modes = [CompactMode::Off, CompactMode::Auto, CompactMode::On, CompactMode::On];
    let mode = Random::new(seed ^ 0x6a6f_6273).pick(modes);
    Box::new(move |index: usize, ring: usize| {
        let mut config = config_of(&plan, index, ring);
        config.compact = compact_config(mode);
        let seed = seed ^ (index as u64).rotate_left(48);
        let machine = Machine { cores: plan.cores, disk: plan.disk, cold_disk: plan.cold_disk };
        let bucket = Arc::new(store.clone());
        let limits = Arc::new(Limits::fixed(&plan.limits(100)).expect("the text is valid"));
        Arc::new(Host::new(config, limits, bucket, machine, seed, trace.clone()))
    })
}

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("a valid name")
}

fn workload_of(plan: &Plan) -> WorkloadOptions {
    let has_hard = plan.rings.iter().any(|ring| ring.name == HARD_RING);
    let hard = has_hard.then(|| HARD_RING.to_owned());
    WorkloadOptions {
        tenants: vec![
            TenantPlan { name: tenant("cluster"), hard_ring: None },
            TenantPlan { name: tenant("a"), hard_ring: hard.clone() },
            TenantPlan { name: tenant("b"), hard_ring: hard },
        ],
        default_tenant: Some(tenant("cluster")),
        clients_per_tenant: plan.clients_per_tenant,
        series_per_client: plan.series_per_client,
        replica_label: super::reading::REPLICA_LABEL,
        spans: plan.spans(),
        refused_percent: 6,
        retry_percent: 80,
        decoded_bytes_max: DECODED_BYTES_MAX,
        has_all_protocols: true,
    }
}

impl Run {
    /// Steps until every node is ready, and routes the hard tenants.
    pub(super) fn wait_until_founded(&mut self) -> Result<()> {
        if !self.step_until(FOUNDING_MS_MAX, |run| run.unready().is_empty())? {
            return Err(SimulationError::Stuck(format!(
                "the cluster was not founded in {FOUNDING_MS_MAX} ms: {}",
                self.unready().join("; ")
            )));
        }
        self.trace.event(format!("founded after {} ms", self.fleet.elapsed_ms()));
        let tenants = self.shared.borrow().workload.tenants().to_vec();
        let routes: Vec<(TenantName, String)> =
            tenants.into_iter().filter_map(|t| Some((t.name, t.hard_ring?))).collect();
        if routes.is_empty() {
            return Ok(());
        }
        let done = Rc::new(RefCell::new(false));
        self.fleet.sim.client("operator", route(routes, done.clone(), self.trace.clone()));
        let routed = self.step_until(FOUNDING_MS_MAX, |_| *done.borrow())?;
        if routed { Ok(()) } else { Err(SimulationError::Stuck("tenants were not routed".into())) }
    }

    /// Why the cluster is not ready; empty if it is.
    pub(super) fn unready(&self) -> Vec<String> {
        let mut unready = Vec::new();
        for host in &self.fleet.hosts {
            match host.running().map(|running| running.ready()) {
                None => unready.push(format!("{} does not run", host.name)),
                Some(Err(why)) => unready.push(format!("{} is not ready: {why}", host.name)),
                Some(Ok(())) => {}
            }
        }
        unready.extend(self.damaged_members());
        unready.extend(self.dead_voters());
        unready
    }

    /// Members that still lack what damage took from them, according to any node.
    fn damaged_members(&self) -> BTreeSet<String> {
        let running = self.fleet.hosts.iter().filter_map(|host| host.running());
        let states: Vec<_> = running.map(|running| running.cluster.state()).collect();
        let members = states.iter().flat_map(|state| state.members.values());
        let damaged = members.filter(|member| member.damage > 0);
        damaged.map(|member| format!("{} is damaged and does not heal", member.name)).collect()
    }

    /// Nodes that vote according to any node, but do not run.
    fn dead_voters(&self) -> Vec<String> {
        let running: Vec<_> = self.fleet.hosts.iter().filter_map(|host| host.running()).collect();
        let alive: BTreeSet<_> = running.iter().map(|node| node.cluster.node_id()).collect();
        let voters: BTreeSet<_> = running.iter().flat_map(|node| node.cluster.voters()).collect();
        voters.difference(&alive).map(|id| format!("node {id} votes and runs nowhere")).collect()
    }
}

/// Routes tenants, each until a node confirms it.
async fn route(
    routes: Vec<(TenantName, String)>,
    done: Rc<RefCell<bool>>,
    trace: SharedTrace,
) -> turmoil::Result {
    for (tenant, ring) in routes {
        loop {
            let request = clients::route_request(tenant.as_str(), &ring).ok_or("a valid route")?;
            let limit = Duration::from_secs(10);
            match client::send("node-0", HTTP_PORT, request, limit, &trace).await {
                Ok(answer) if answer.status == 200 => break,
                _ => tokio::time::sleep(Duration::from_millis(500)).await,
            }
        }
    }
    *done.borrow_mut() = true;
    Ok(())
}
