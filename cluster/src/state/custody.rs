//! Which running cluster has the bucket, and what it must not take on trust there. See ADR 0043.
//!
//! A copy of the cluster's disks has the cluster's ID, so the heartbeat in the bucket also names a
//! *run*. A new one begins when no running node has seen the last one at work.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Loss, REPLICATION_FACTOR_MAX, Times};

pub(super) const CUSTODY_VERSION: u32 = 10;

/// One time for which the cluster has been up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// How often an operator has given the bucket to a copy.
    claims: u64,
    /// Higher than that of each run which this one has heard of.
    number: u64,
    id: u64,
}

impl Run {
    /// The run after these. `id` is random.
    pub fn after(earlier: [Option<Run>; 2], is_claimed: bool, id: u64) -> Run {
        let [one, other] = earlier.map(Option::unwrap_or_default);
        let claims = one.claims.max(other.claims) + u64::from(is_claimed);
        Run { claims, number: one.number.max(other.number) + 1, id }
    }

    /// Whether this run keeps the bucket if both write to it. The earlier one does, unless an
    /// operator has chosen the later one.
    pub fn outranks(self, other: Run) -> bool {
        let [own, other] = [self, other].map(|run| (Reverse(run.claims), run.number, run.id));
        own < other
    }
}

/// The imported and adopted blocks of a list. No disk has their samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Imports {
    /// The times of their samples.
    pub times: Times,
    /// Changes when they do.
    pub digest: u64,
    /// Cluster time of the first list that had exactly these.
    pub listed_ms: i64,
}

impl Imports {
    /// The blocks with this digest, in the list of this time.
    pub fn new(times: Times, digest: u64, listed_ms: i64) -> Imports {
        Imports { times, digest, listed_ms }
    }
}

/// A change of the custody. Each may be applied twice without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CustodyChange {
    /// Begins a run, unless another node has just done so.
    BeginRun {
        /// The run before it.
        after: Option<Run>,
        /// The new one.
        run: Run,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// A node has started. A heartbeat would show it that the run goes on.
    WantHeartbeat,
    /// A later run has written to the bucket. This one goes on after its generation.
    Outlast {
        /// That generation.
        seen: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Another run has the bucket, unless the cluster has moved on since a node found that.
    Yield {
        /// The generation that the node knew.
        generation: u64,
        /// The claim of the bucket that it knew.
        claim: Option<u64>,
    },
    /// Gives operators the whole delay again to object to what is not final.
    RestartDelays {
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
        /// The delete delay.
        delay_ms: i64,
    },
    /// The last deletion of a tenant no longer applies to blocks that turn up in the bucket.
    KeepLateBlocks {
        /// The tenant.
        tenant: String,
        /// When that deletion began.
        began_ms: i64,
    },
    /// Records the imported and adopted blocks of the newest list.
    NoteImports(Option<Imports>),
    /// A node runs on an old disk, and nothing can make up for what it lacks.
    LoseSamples {
        /// The node.
        node: NodeId,
        /// The times that may be gone.
        times: Times,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Custody {
    run: Option<Run>,
    /// The last generation of the runs before it.
    run_after: u64,
    pub(super) is_copy: bool,
    pub(super) wants_heartbeat: bool,
    contested_ms: Option<i64>,
    delays_from_ms: Option<i64>,
    imports: Option<Imports>,
    /// The claim of the bucket that came with a takeover or a rollback, and whose list it begins
    /// with.
    pub(super) inherited_list: Option<(u64, String)>,
    /// The number of takeovers that have ended.
    pub(super) takeovers: u64,
    /// The generation of each cluster that was taken over.
    pub(super) taken: BTreeMap<String, u64>,
    /// These clusters, and those that they had taken over.
    pub(super) ancestors: BTreeSet<String>,
}

impl Custody {
    pub(super) fn is_empty(&self) -> bool {
        *self == Custody::default()
    }
}

impl ClusterState {
    /// Whether all nodes record runs and takeovers.
    pub fn records_custody(&self) -> bool {
        self.version >= CUSTODY_VERSION
    }

    /// The current run.
    pub fn run(&self) -> Option<Run> {
        self.custody.run
    }

    /// Whether this cluster may have written a heartbeat. Earlier releases name no run.
    pub fn is_own_heartbeat(&self, generation: u64, run: Option<Run>) -> bool {
        let Custody { run: own, run_after, .. } = self.custody;
        generation <= self.generation()
            && (generation <= run_after || run.zip(own).is_none_or(|(run, own)| run == own))
    }

    /// Whether a node has started since the last heartbeat.
    pub fn wants_heartbeat(&self) -> bool {
        self.custody.wants_heartbeat
    }

    /// Whether the cluster runs on copies of the disks of another one, which has the bucket.
    pub fn is_copy(&self) -> bool {
        self.custody.is_copy
    }

    /// Cluster time when a copy of this cluster had last written to the bucket.
    pub fn contested_ms(&self) -> Option<i64> {
        self.custody.contested_ms
    }

    /// No delete delay began before this cluster time.
    pub fn delays_from_ms(&self) -> i64 {
        self.custody.delays_from_ms.unwrap_or(i64::MIN)
    }

    /// The imported and adopted blocks that the cluster has listed.
    pub fn imports(&self) -> Option<Imports> {
        self.custody.imports
    }

    /// The cluster whose last list shows what the bucket should have, if the current claim of the
    /// bucket has accepted no loss.
    pub fn inherited_list(&self) -> Option<&str> {
        let (claim, cluster) = self.custody.inherited_list.as_ref()?;
        (self.settings.bucket_claim == Some(*claim)).then_some(cluster)
    }

    pub(super) fn change_custody(&mut self, index: u64, change: &CustodyChange) {
        match change {
            CustodyChange::BeginRun { after, run, time_ms } if *after == self.custody.run => {
                self.custody.run = Some(*run);
                self.custody.run_after = self.generation();
                // Nobody could undo a deletion since the last heartbeat.
                if let Some(last_ms) = self.generation_ms() {
                    self.series_deletions.pause(last_ms.max(self.delays_from_ms()), *time_ms);
                }
            }
            CustodyChange::BeginRun { .. } => {}
            CustodyChange::WantHeartbeat => self.custody.wants_heartbeat = true,
            CustodyChange::Outlast { seen, time_ms } => {
                self.skip_to_generation(*seen);
                self.custody.contested_ms = Some(*time_ms);
            }
            CustodyChange::Yield { generation, claim } => {
                self.custody.is_copy |=
                    *generation == self.generation() && *claim == self.settings.bucket_claim;
            }
            CustodyChange::RestartDelays { time_ms, delay_ms } => {
                self.restart_delays(*time_ms, *delay_ms);
            }
            CustodyChange::KeepLateBlocks { tenant, began_ms } => {
                if let Some(ended_ms) = self.deletions.keep_late_blocks(tenant, *began_ms) {
                    self.read_bucket_until(index, ended_ms);
                }
            }
            CustodyChange::NoteImports(imports) => self.custody.imports = *imports,
            CustodyChange::LoseSamples { node, times } => {
                let Some(member) = self.members.get(node) else { return };
                let Some(ring) = self.hashrings.get_mut(&member.hashring) else { return };
                Loss::add(&mut ring.loss, *times, [member.name.clone()]);
            }
        }
    }

    pub(super) fn restart_delays(&mut self, time_ms: i64, delay_ms: i64) {
        self.custody.delays_from_ms = Some(time_ms);
        self.series_deletions.postpone(time_ms.saturating_add(delay_ms));
    }

    /// Makes queries read the bucket for all samples that were accepted until a time.
    pub(super) fn read_bucket_until(&mut self, index: u64, time_ms: i64) {
        self.lists_from = self.lists_from.max(index);
        let ahead_ms = self.settings.of_nodes.values().map(|node| node.ahead_ms).max();
        let last_ms = time_ms.saturating_add(ahead_ms.unwrap_or(0));
        for ring in self.hashrings.values_mut() {
            // Every copy counts as removed.
            (0..REPLICATION_FACTOR_MAX).for_each(|_| ring.record_removal(last_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(state: &mut ClusterState, found: Option<Run>, id: u64) -> Run {
        let run = Run::after([state.run(), found], false, id);
        state.change_custody(1, &CustodyChange::BeginRun { after: state.run(), run, time_ms: 0 });
        run
    }

    #[test]
    fn the_original_and_its_copy_tell_their_heartbeats_apart_and_agree_who_stays() {
        let mut original = ClusterState::default();
        let first = begin(&mut original, None, 9);
        original.next_generation(0, 0);
        let mut copy = original.clone();
        let later = begin(&mut copy, Some(first), 1);
        original.next_generation(1, 0);
        copy.next_generation(1, 0);
        // The generation and the run of a heartbeat, and whose it is.
        for (generation, run, expected) in [
            (1, Some(first), [true, true]),
            (2, Some(first), [true, false]),
            (2, Some(later), [false, true]),
            (2, None, [true, true]),
            (3, Some(first), [false, false]),
        ] {
            let found = [&original, &copy].map(|state| state.is_own_heartbeat(generation, run));
            assert_eq!(found, expected, "{generation} {run:?}");
        }
        assert!(first.outranks(later) && !later.outranks(first));
        assert!(Run::after([Some(later), Some(first)], true, 5).outranks(first));
    }

    #[test]
    fn a_node_that_lags_can_neither_begin_a_run_nor_make_the_cluster_a_copy() {
        let mut state = ClusterState::default();
        let first = begin(&mut state, None, 1);
        let run = Run::after([None, None], false, 2);
        state.change_custody(2, &CustodyChange::BeginRun { after: None, run, time_ms: 0 });
        state.next_generation(0, 0);
        state.change_custody(3, &CustodyChange::Yield { generation: 0, claim: None });
        assert_eq!((state.run(), state.is_copy()), (Some(first), false));
        state.change_custody(4, &CustodyChange::Yield { generation: 1, claim: None });
        assert!(state.is_copy());
        state.apply(5, &crate::Command::ClaimBucket);
        assert!(!state.is_copy());
    }
}
