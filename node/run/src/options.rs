//! What the cluster learns of a node's configuration.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use cluster::state::NodeSettings;
use cluster::{ClusterOptions, Keeping, Timings};
use config::{CompactMode, Config, millis, retention_ms};

/// `has_bucket`: whether the node has one that all nodes see.
pub(super) fn cluster_options(
    config: &Config,
    data_dir: PathBuf,
    grpc: SocketAddr,
    http: SocketAddr,
    has_bucket: bool,
) -> ClusterOptions {
    ClusterOptions {
        data_dir,
        name: config.node_name.clone(),
        address: advertised(&config.cluster.advertise_address, grpc),
        http_address: Some(http.to_string()),
        seeds: config.cluster.seeds.clone(),
        bootstrap_expect: config.cluster.bootstrap_expect,
        hashring: config.hashring.clone(),
        replication_factor: config.receive.replication_factor,
        ack_copies: None,
        shards: cluster::state::SHARDS_DEFAULT,
        roles: roles(config),
        zone: config.node_zone.clone(),
        timings: timings(config),
        keeping: Keeping {
            retention_ms: retention_ms(config),
            late_ms: millis(config.receive.accept_age),
            ahead_ms: millis(config.receive.accept_ahead),
            has_bucket,
        },
        snapshot_entries: config.cluster.snapshot_entries,
    }
}

/// The address told to others; port 0 stands for the port that the listener got.
fn advertised(address: &str, grpc: SocketAddr) -> String {
    match address.strip_suffix(":0") {
        Some(host) => format!("{host}:{}", grpc.port()),
        None => address.to_owned(),
    }
}

fn roles(config: &Config) -> BTreeSet<cluster::Role> {
    let roles = config.roles;
    let all = [
        (roles.receive, cluster::Role::Receive),
        (roles.query, cluster::Role::Query),
        (roles.compact, cluster::Role::Compact),
    ];
    all.into_iter().filter(|(on, _)| *on).map(|(_, role)| role).collect()
}

pub(super) fn node_settings(config: &Config) -> NodeSettings {
    NodeSettings {
        tenant_label: config.receive.tenant_label.clone(),
        retention_ms: retention_ms(config),
        late_ms: millis(config.receive.accept_age),
        ahead_ms: millis(config.receive.accept_ahead),
        compacts: config.roles.compact && config.compact.mode != CompactMode::Off,
        bucket_retention: 0,
        hashrings_file: None,
    }
}

fn timings(config: &Config) -> Timings {
    let whole = Timings::faster(config.debug.speed_up);
    let election_min = config.cluster.election_timeout / config.debug.speed_up;
    Timings {
        raft_heartbeat: election_min / 4,
        election_min,
        election_max: election_min * 2,
        replace_after: config.cluster.replace_after,
        ..whole
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_election_timeout_scales_raft_and_leaves_the_leases() {
        let mut config = Config::default();
        assert_eq!(timings(&config), Timings::default());
        config.cluster.election_timeout = Duration::from_secs(4);
        let expected = Timings {
            // An append gets three quarters of this.
            raft_heartbeat: Duration::from_secs(1),
            election_min: Duration::from_secs(4),
            election_max: Duration::from_secs(8),
            ..Timings::default()
        };
        assert_eq!(timings(&config), expected);
        assert!(expected.election_max < expected.lease, "an election must end within a lease");
    }
}
