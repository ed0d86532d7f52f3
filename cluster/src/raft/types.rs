//! The types and the configuration of this cluster's Raft.

use std::fmt;
use std::sync::Arc;

use openraft::type_config::alias as al;
use openraft::{Config, SnapshotPolicy};
use serde::{Deserialize, Serialize};

use crate::error::{ClusterError, Result};
use crate::options::Timings;
use crate::state::{Answer, Change};

/// Runtime whose randomness (election jitter) comes from a seed.
pub type Rt = openraft_rt::deterministic_rng::DeterministicRng<openraft_rt_tokio::TokioRuntime>;

openraft::declare_raft_types!(
    pub TypeConfig: D = Change, R = Answer, Node = Peer, AsyncRuntime = Rt,
);

/// Term, leader and index of an entry.
pub type LogId = al::LogIdOf<TypeConfig>;
/// Term and candidate.
pub type Vote = al::VoteOf<TypeConfig>;
pub type Entry = al::EntryOf<TypeConfig>;
/// A membership and the entry that made it.
pub type StoredMembership = al::StoredMembershipOf<TypeConfig>;
/// Last entry and membership of a snapshot.
pub type SnapshotMeta = al::SnapshotMetaOf<TypeConfig>;
pub type SnapshotData = std::io::Cursor<Vec<u8>>;
/// A snapshot with its last entry and membership.
pub type Snapshot = al::SnapshotOf<TypeConfig, SnapshotData>;

/// Deadline for sending and installing a snapshot.
const SNAPSHOT_DEADLINE_MS: u64 = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// `host:port` of its gRPC edge when it was added. The cluster's state has the current one.
    pub address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

/// Raft's configuration. `snapshot_entries` is the number of entries between two snapshots;
/// `may_elect` says whether the node may ask for votes from the start.
///
/// - A restarted leader must step down. It may have replicated entries that it had not persisted;
///   leading on, it could write different ones at the same term and index.
/// - A follower with a damaged log may come back with a shorter one. The leader then sends the rest
///   again.
pub fn config(timings: &Timings, snapshot_entries: u64, may_elect: bool) -> Result<Arc<Config>> {
    let config = Config {
        cluster_name: "granary".to_owned(),
        heartbeat_interval: timings.raft_heartbeat.as_millis() as u64,
        election_timeout_min: timings.election_min.as_millis() as u64,
        election_timeout_max: timings.election_max.as_millis() as u64,
        enable_pre_vote: Some(true),
        enable_elect: may_elect,
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(true),
        install_snapshot_timeout: SNAPSHOT_DEADLINE_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        max_in_snapshot_log_to_keep: snapshot_entries / 4,
        ..Config::default()
    };
    let config = config.validate().map_err(|e| ClusterError::Options(e.to_string()))?;
    Ok(Arc::new(config))
}
