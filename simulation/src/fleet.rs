//! All hosts of a run and the network between them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use turmoil::Sim;

use crate::error::SimulationError;
use crate::host::{GRPC_PORT, HTTP_PORT, Host, THANOS_PORT, WRITE_PORT};
use crate::random::Random;
use crate::takeover;
use crate::world::clock::{EPOCH_MS, as_ms};
use crate::world::disk::CrashKind;

/// Longest run, faults and recovery together.
const DURATION_MAX: Duration = Duration::from_secs(60 * 60 * 24 * 60);
/// Longest time until the nodes are ready, or have responded at the end.
const WAIT_MS_MAX: i64 = 90_000;

/// How the network behaves without faults.
#[derive(Clone, Copy, Debug)]
pub struct NetworkKnobs {
    /// Step of simulated time.
    pub tick: Duration,
    pub latency_min: Duration,
    pub latency_max: Duration,
}

pub struct Fleet {
    pub sim: Sim<'static>,
    pub hosts: Vec<Arc<Host>>,
}

/// The settings that all runs share.
pub fn base_config(name: &str, seeds: &[String], bootstrap_expect: usize) -> Config {
    let mut config = Config::default();
    config.node_name = name.to_owned();
    config.http_address = on_any_address(HTTP_PORT);
    config.grpc_address = on_any_address(GRPC_PORT);
    config.remote_write_address = on_any_address(WRITE_PORT);
    config.thanos_address = Some(on_any_address(THANOS_PORT));
    config.tsdb.path = "/data".into();
    config.cluster.advertise_address = format!("{name}:{GRPC_PORT}");
    config.cluster.seeds = seeds.to_vec();
    config.cluster.bootstrap_expect = Some(bootstrap_expect);
    config.receive.replication_factor = 2;
    config.receive.start_timestamps = true;
    config
}

fn on_any_address(port: u16) -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], port))
}

impl Fleet {
    /// A network without hosts.
    pub fn new(seed: u64, knobs: NetworkKnobs) -> Fleet {
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .simulation_duration(DURATION_MAX)
            .tick_duration(knobs.tick)
            .min_message_latency(knobs.latency_min)
            .max_message_latency(knobs.latency_max)
            .tcp_capacity(1 << 14)
            .enable_random_order();
        Fleet { sim: builder.build(), hosts: Vec::new() }
    }

    /// Adds a host to the network and starts its node.
    pub fn add(&mut self, host: Arc<Host>) {
        let started = host.clone();
        self.sim.host(host.name.as_str(), move || {
            let host = started.clone();
            async move {
                host.run().await;
                Ok(())
            }
        });
        self.hosts.push(host);
    }

    /// True time in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        EPOCH_MS + self.elapsed_ms()
    }

    /// Simulated milliseconds since the start.
    pub fn elapsed_ms(&self) -> i64 {
        as_ms(self.sim.elapsed())
    }

    /// Runs everything for one tick.
    pub fn step(&mut self) -> Result<(), SimulationError> {
        takeover::set_wall_clock_ms(self.now_ms());
        match self.sim.step() {
            Ok(_) => Ok(()),
            Err(error) => Err(SimulationError::Panicked(error.to_string())),
        }
    }

    /// The agreed state of the running node that knows most.
    pub fn newest_state(&self) -> Option<Arc<cluster::ClusterState>> {
        newest_state(&self.hosts)
    }

    /// Runs everything for some time.
    pub fn pass(&mut self, length_ms: i64) -> Result<(), SimulationError> {
        let until_ms = self.now_ms() + length_ms;
        while self.now_ms() < until_ms {
            self.step()?;
        }
        Ok(())
    }

    pub fn wait_until_ready(&mut self) -> Result<(), SimulationError> {
        self.wait_for("the nodes are not ready", |fleet| {
            fleet.hosts.iter().all(|host| host.is_ready()).then_some(())
        })
    }

    pub fn wait_for<T>(
        &mut self,
        trouble: &str,
        look: impl Fn(&Fleet) -> Option<T>,
    ) -> Result<T, SimulationError> {
        for _ in 0..WAIT_MS_MAX / 100 {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            self.pass(100)?;
        }
        Err(SimulationError::Stuck(format!("{trouble} after {WAIT_MS_MAX} ms")))
    }

    pub fn others(&self, host: &Host) -> Vec<Arc<Host>> {
        self.hosts.iter().filter(|other| other.name != host.name).cloned().collect()
    }

    /// Cuts a host off from the other nodes for some time.
    pub fn isolate(&mut self, host: &Host, length_ms: i64) -> Result<(), SimulationError> {
        let others = self.others(host);
        others.iter().for_each(|other| self.sim.partition(&*host.name, &*other.name));
        self.pass(length_ms)?;
        others.iter().for_each(|other| self.sim.repair(&*host.name, &*other.name));
        Ok(())
    }

    /// Kills these nodes or cuts their power, and starts them again after some time.
    pub fn take_down(
        &mut self,
        hosts: &[Arc<Host>],
        length_ms: i64,
        random: &mut Random,
    ) -> Result<(), SimulationError> {
        for host in hosts {
            self.sim.crash(&*host.name);
            host.crashed(random.pick([CrashKind::ProcessKill, CrashKind::PowerCut]));
        }
        self.pass(length_ms)?;
        hosts.iter().for_each(|host| self.sim.bounce(&*host.name));
        Ok(())
    }
}

/// The agreed state of the running node that knows most.
pub fn newest_state(hosts: &[Arc<Host>]) -> Option<Arc<cluster::ClusterState>> {
    let running = hosts.iter().filter_map(|host| host.running());
    Some(running.max_by_key(|running| running.cluster.applied())?.cluster.state())
}
