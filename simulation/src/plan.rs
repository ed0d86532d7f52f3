//! The plan of a run: everything that the seed decides in advance.
//!
//! The trace begins with the plan as `Debug` prints it: renaming a field changes every trace hash.

use std::time::Duration;

use cluster::options::SNAPSHOT_ENTRIES;

use crate::arguments::Profile;
use crate::fault::Planned;
use crate::fleet::NetworkKnobs;
use crate::random::Random;
use crate::workload::{DEFAULT_RING, Spans};
use crate::world::clock::as_ms;

/// Name of the ring of hard tenants, if a run has one.
pub const HARD_RING: &str = "hashring-0";

/// Number of zones in the profile `zones`.
pub const ZONES: usize = 3;

/// A hashring of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingPlan {
    pub name: &'static str,
    /// Its hosts, as indexes of [`Plan::hosts`].
    pub hosts: Vec<usize>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub profile: Profile,
    /// Names of the hosts.
    pub hosts: Vec<String>,
    /// Every host is in one ring.
    pub rings: Vec<RingPlan>,
    pub network: NetworkKnobs,
    /// Length of the phase of faults.
    pub faults_ms: i64,
    pub window: Duration,
    pub window_grace: Duration,
    pub late_part_interval: Duration,
    pub retention: Duration,
    pub sync_interval: Duration,
    /// Head partitions of a node.
    pub partitions: usize,
    /// Size of journal segments: small, so that nodes release many.
    pub segment_bytes: u64,
    /// Mean pause between two changes of the cluster's state, milliseconds.
    pub route_every_ms: i64,
    pub cores: usize,
    /// How long each turn of a disk takes without faults.
    pub disk: Duration,
    /// How long it takes at least while a process starts.
    pub cold_disk: Duration,
    pub clients_per_tenant: usize,
    pub series_per_client: usize,
    /// Mean pause of a client between two pushes, milliseconds.
    pub push_every_ms: i64,
    /// Mean pause between two queries of a client, milliseconds.
    pub query_every_ms: i64,
    /// Entries of Raft's log between two snapshots.
    pub snapshot_entries: u64,
    /// The faults in order of time; [`Plan::draw`] leaves them empty.
    pub faults: Vec<Planned>,
}

/// Entries between two snapshots in runs that look for races: few, so that every node makes some.
const RACE_SNAPSHOT_ENTRIES: u64 = 12;
/// In runs of hours an operator changes routes so many times less often.
pub const LONG_HAUL_STRETCH: i64 = 100;
/// `--receive.accept-age` of every node: longer than a run of minutes.
pub const ACCEPT_AGE: Duration = Duration::from_secs(12 * 60 * 60);
/// `--receive.accept-ahead` of every node.
pub const ACCEPT_AHEAD: Duration = Duration::from_secs(10 * 60);
/// `--cluster.replace-after` of every node: longer than most faults.
pub const REPLACE_AFTER: Duration = Duration::from_secs(30);
/// Most that a fault sets a clock off, milliseconds.
pub const SKEW_MS_MAX: i64 = 5 * 60 * 1000;
/// Most that cluster time differs from true time, through such clocks and without a lease.
const CLUSTER_TIME_SLACK_MS: i64 = SKEW_MS_MAX + 60 * 1000;

impl Plan {
    /// Draws the plan of a run without its faults.
    pub fn draw(random: &mut Random, profile: Profile, minutes: u64) -> Plan {
        let (hosts, rings) = draw_rings(random, profile);
        let faults_ms = i64::try_from(minutes).unwrap_or(i64::MAX / 60_000) * 60_000;
        let mut plan = Plan {
            profile,
            network: draw_network(random, profile),
            faults_ms,
            window: Duration::from_secs(random.pick([20, 30, 60])),
            window_grace: Duration::from_secs(random.pick([5, 10, 20])),
            late_part_interval: Duration::from_secs(random.pick([10, 30])),
            retention: Duration::from_secs(random.pick([30, 60, 90, 3_600])),
            sync_interval: Duration::from_secs(random.pick([2, 4])),
            partitions: random.pick([1, 2, 4]),
            segment_bytes: random.pick([32 << 10, 64 << 10, 128 << 10]),
            route_every_ms: random.pick([80, 250, 3_000]),
            cores: random.pick([1, 2, 4]),
            disk: Duration::from_millis(random.pick([0, 0, 10, 40])),
            cold_disk: Duration::from_millis(random.pick([0, 100, 400])),
            clients_per_tenant: random.pick([1, 2, 3]),
            series_per_client: random.pick([3, 6, 12]),
            push_every_ms: random.pick([400, 800, 1_500]),
            query_every_ms: random.pick([700, 1_500, 3_000]),
            snapshot_entries: match profile {
                Profile::Race => RACE_SNAPSHOT_ENTRIES,
                Profile::Default
                | Profile::LongHaul
                | Profile::Changes
                | Profile::BeyondBudget
                | Profile::Engine
                | Profile::Bucket
                | Profile::Rules
                | Profile::Senders
                | Profile::Pairs
                | Profile::Operator
                | Profile::Zones => SNAPSHOT_ENTRIES,
            },
            faults: Vec::new(),
            hosts,
            rings,
        };
        if profile == Profile::Changes {
            // A list then counts for longer than the removal of a node takes.
            plan.sync_interval += Duration::from_secs(3);
        }
        if profile == Profile::LongHaul {
            plan.stretch(random);
        }
        plan
    }

    /// Sets times for a run of days instead of minutes.
    fn stretch(&mut self, random: &mut Random) {
        self.window = Duration::from_secs(2 * 60 * 60);
        self.window_grace = Duration::from_secs(30 * 60);
        self.late_part_interval = Duration::from_secs(15 * 60);
        self.retention = Duration::from_secs(24 * 60 * 60 * random.pick([1, 2, 15]));
        self.sync_interval = Duration::from_secs(5 * 60);
        self.route_every_ms *= LONG_HAUL_STRETCH;
        self.push_every_ms = 10 * 60 * 1000;
        self.query_every_ms = 60 * 60 * 1000;
        self.clients_per_tenant = 1;
        self.series_per_client = 3;
    }

    /// A file with a percentage of the limits that nodes have to share. No tenant reaches its own:
    /// three copies of the series of `a` fit, but those on fallbacks and former nodes would not.
    pub fn limits(&self, percent: usize) -> String {
        let series = self.clients_per_tenant * self.series_per_client;
        let series_max = (4 * series + 48) * percent / 100;
        let rate = 20_000 * percent / 100;
        // These rules encode each series anew, with the labels that it had.
        let relabeling = serde_json::json!([
            {"source_labels": ["__name__", "__meta_tenant_id"], "target_label": "old"},
            {"target_label": "__name__", "replacement": ""},
            {"source_labels": ["old"], "regex": "(.*);b", "target_label": "__name__"},
            {"action": "labeldrop", "regex": "old"},
        ]);
        let tenants = serde_json::json!({
            "a": {"head_series_limit": series_max, "max_global_series_per_metric": series_max},
            "b": {"ingestion_rate": rate, "metric_relabel_configs": relabeling},
        });
        serde_json::json!({"write": {"tenants": tenants}}).to_string()
    }

    /// The ring of a host.
    pub fn ring_of(&self, host: usize) -> &RingPlan {
        self.rings
            .iter()
            .find(|ring| ring.hosts.contains(&host))
            .expect("every host was put into a ring")
    }

    /// The times that decide whether nodes accept a sample.
    pub fn spans(&self) -> Spans {
        Spans {
            window_ms: as_ms(self.window),
            accept_age_ms: as_ms(ACCEPT_AGE),
            accept_ahead_ms: as_ms(ACCEPT_AHEAD),
            cluster_behind_ms_max: CLUSTER_TIME_SLACK_MS,
            cluster_ahead_ms_max: CLUSTER_TIME_SLACK_MS,
        }
    }

    /// Removes the faults with these numbers.
    pub fn leave_out(&mut self, numbers: &[usize]) {
        let faults = std::mem::take(&mut self.faults).into_iter().enumerate();
        let kept = faults.filter(|(number, _)| !numbers.contains(number));
        self.faults = kept.map(|(_, planned)| planned).collect();
    }
}

/// The zone of a host in the profile `zones`, also of one that joins later.
pub fn zone_of(host: usize) -> usize {
    host % ZONES
}

fn draw_rings(random: &mut Random, profile: Profile) -> (Vec<String>, Vec<RingPlan>) {
    let (default, hard) = match profile {
        Profile::Zones => random.weighted([(3, (2 * ZONES, 0)), (1, (3 * ZONES, 0))]),
        _ => random.weighted([(3, (3, 0)), (4, (5, 0)), (3, (3, 2)), (2, (3, 3))]),
    };
    let names = (0..default + hard).map(|number| format!("node-{number}")).collect();
    let mut rings = vec![RingPlan { name: DEFAULT_RING, hosts: (0..default).collect() }];
    if hard > 0 {
        rings.push(RingPlan { name: HARD_RING, hosts: (default..default + hard).collect() });
    }
    (names, rings)
}

fn draw_network(random: &mut Random, profile: Profile) -> NetworkKnobs {
    let latency_max = Duration::from_millis(random.pick([2, 5, 20]));
    let tick_ms = match profile {
        Profile::Race => 1,
        Profile::LongHaul => 100,
        Profile::Default
        | Profile::Changes
        | Profile::BeyondBudget
        | Profile::Engine
        | Profile::Bucket
        | Profile::Rules
        | Profile::Senders
        | Profile::Pairs
        | Profile::Operator
        | Profile::Zones => 5,
    };
    let tick = Duration::from_millis(tick_ms);
    NetworkKnobs { tick, latency_min: Duration::ZERO, latency_max }
}
