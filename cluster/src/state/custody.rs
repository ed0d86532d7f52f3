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
/// Most earlier runs that are remembered.
const RUNS_MAX: usize = 32;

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
pub struct Imports {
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
pub enum CustodyChange {
    /// Begins a run, unless another node has just done so.
    BeginRun {
        /// The run before it.
        after: Option<Run>,
        /// The run and the generation of the heartbeat in the bucket.
        found: Option<(Run, u64)>,
        run: Run,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// A node has started. A new generation would show it that the run goes on.
    WantGeneration,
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
        delay_ms: i64,
    },
    /// The last deletion of a tenant no longer applies to blocks that turn up in the bucket.
    KeepLateBlocks { tenant: String, began_ms: i64 },
    /// Records the imported and adopted blocks of the newest list.
    NoteImports(Option<Imports>),
    /// A node runs on an old disk, and nothing can make up for what it lacks.
    LoseSamples {
        node: NodeId,
        /// The times that may be gone.
        times: Times,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Custody {
    run: Option<Run>,
    /// The runs that have led to it, each with its last generation.
    earlier_runs: Vec<(Run, u64)>,
    pub(super) is_copy: bool,
    pub(super) wants_generation: bool,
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
    /// See [`ClusterState::deletions_from`].
    pub(super) deletions_from: Option<(String, u64, u64)>,
}

impl Custody {
    pub(super) fn is_empty(&self) -> bool {
        *self == Custody::default()
    }

    /// Whether the state has all that a run had at a generation.
    fn follows(&self, run: Run, generation: u64) -> bool {
        let earlier = &self.earlier_runs;
        let is_forgotten = earlier.len() == RUNS_MAX && run.number < earlier[0].0.number;
        self.run.is_none_or(|own| own == run)
            || is_forgotten
            || earlier.iter().any(|(known, last)| *known == run && generation <= *last)
    }

    fn begin_run(&mut self, run: Run, generation: u64, found: Option<(Run, u64)>) {
        let last = self.run.replace(run).map(|last| (last, generation));
        let found = found.filter(|(run, _)| last.is_none_or(|(last, _)| last != *run));
        self.earlier_runs.extend(last.into_iter().chain(found));
        self.earlier_runs.drain(..self.earlier_runs.len().saturating_sub(RUNS_MAX));
    }
}

impl ClusterState {
    pub fn run(&self) -> Option<Run> {
        self.custody.run
    }

    /// Whether this cluster may have written a heartbeat. Earlier releases name no run.
    pub fn is_own_heartbeat(&self, generation: u64, run: Option<Run>) -> bool {
        generation <= self.generation()
            && run.is_none_or(|run| self.custody.follows(run, generation))
    }

    /// The last generation of a run that this state has.
    pub fn generation_of(&self, run: Option<Run>) -> u64 {
        if run.zip(self.run()).is_none_or(|(run, own)| run == own) {
            return self.generation();
        }
        let same = self.custody.earlier_runs.iter().filter(|(known, _)| Some(*known) == run);
        same.map(|(_, last)| *last).max().unwrap_or(0)
    }

    /// Whether a node has started since the last generation began.
    pub fn wants_generation(&self) -> bool {
        self.custody.wants_generation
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
            CustodyChange::BeginRun { after, found, run, time_ms }
                if *after == self.custody.run =>
            {
                self.custody.begin_run(*run, self.generation(), *found);
                // Nobody could undo a deletion since the last heartbeat.
                if let Some(last_ms) = self.generation_ms() {
                    let from_ms = last_ms.max(self.delays_from_ms());
                    self.series_deletions.pause(from_ms, *time_ms);
                    self.cutoffs.postpone(|ms| ms.saturating_add((time_ms - from_ms).max(0)));
                }
            }
            CustodyChange::BeginRun { .. } => {}
            CustodyChange::WantGeneration => self.custody.wants_generation = true,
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
        self.expiry.withdraw();
        let until_ms = time_ms.saturating_add(delay_ms);
        self.series_deletions.postpone(until_ms);
        self.cutoffs.postpone(|final_ms| final_ms.max(until_ms));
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
        let found = found.map(|run| (run, state.generation()));
        let change = CustodyChange::BeginRun { after: state.run(), found, run, time_ms: 0 };
        state.change_custody(1, &change);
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
    fn disks_that_have_run_on_a_copy_of_the_bucket_do_not_own_what_the_original_did_since() {
        let mut tested = ClusterState::default();
        let first = begin(&mut tested, None, 1);
        tested.skip_to_generation(5);
        let restarted = begin(&mut tested.clone(), Some(first), 2);
        let on_copy = begin(&mut tested, Some(first), 3);
        tested.skip_to_generation(50);
        begin(&mut tested, Some(on_copy), 4);
        for (generation, run, is_own) in
            [(5, first, true), (6, first, false), (6, restarted, false), (50, on_copy, true)]
        {
            assert_eq!(tested.is_own_heartbeat(generation, Some(run)), is_own, "{run:?}");
        }
        assert_eq!([first, restarted].map(|run| tested.generation_of(Some(run))), [5, 0]);
        (0..RUNS_MAX as u64).for_each(|id| _ = begin(&mut tested, None, id));
        assert!(tested.is_own_heartbeat(5, Some(first)), "a bucket from long ago is no rollback");
    }

    #[test]
    fn a_node_that_lags_can_neither_begin_a_run_nor_make_the_cluster_a_copy() {
        let mut state = ClusterState::default();
        let first = begin(&mut state, None, 1);
        let run = Run::after([None, None], false, 2);
        state.change_custody(
            2,
            &CustodyChange::BeginRun { after: None, found: None, run, time_ms: 0 },
        );
        state.next_generation(0, 0);
        state.change_custody(3, &CustodyChange::Yield { generation: 0, claim: None });
        assert_eq!((state.run(), state.is_copy()), (Some(first), false));
        state.change_custody(4, &CustodyChange::Yield { generation: 1, claim: None });
        assert!(state.is_copy());
        state.apply(5, &crate::Command::ClaimBucket);
        assert!(!state.is_copy());
    }
}
