//! All hosts of a run and the network between them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use node::config::NodeConfig;
use turmoil::Sim;

use crate::error::SimulationError;
use crate::host::{GRPC_PORT, HTTP_PORT, Host, THANOS_PORT, WRITE_PORT};
use crate::takeover;
use crate::world::clock::{EPOCH_MS, as_ms};

/// Longest run, faults and recovery together.
const DURATION_MAX: Duration = Duration::from_secs(60 * 60 * 24 * 60);

/// How the network behaves without faults.
#[derive(Clone, Copy, Debug)]
pub struct NetworkKnobs {
    /// Step of simulated time.
    pub tick: Duration,
    pub latency_min: Duration,
    pub latency_max: Duration,
}

/// See the module.
pub struct Fleet {
    pub sim: Sim<'static>,
    pub hosts: Vec<Arc<Host>>,
}

/// The settings that all runs share.
pub fn base_config(name: &str, seeds: &[String], bootstrap_expect: usize) -> NodeConfig {
    let mut config = NodeConfig {
        node_name: name.to_owned(),
        http_address: on_any_address(HTTP_PORT),
        grpc_address: on_any_address(GRPC_PORT),
        remote_write_address: on_any_address(WRITE_PORT),
        thanos_address: Some(on_any_address(THANOS_PORT)),
        ..NodeConfig::default()
    };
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
        let running = self.hosts.iter().filter_map(|host| host.running());
        Some(running.max_by_key(|running| running.cluster.applied())?.cluster.state())
    }
}
