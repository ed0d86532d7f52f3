//! The changes that a node proposes to the leader. All fail as [`Cluster::propose`] does.

use std::sync::Arc;

use proto::NodeId;

use super::Cluster;
use crate::error::{ClusterError, Result};
use crate::state::{
    Answer, Backup, Change, ClusterState, Command, CustodyChange, CutoffChange, DeletionChange,
    ExpiryChange, Hashring, MemberState, Part, Remains, Restore, Times,
};

impl Cluster {
    /// Reports what this node still holds of [`ClusterState::tenants_that_left`]. It must have
    /// looked at its disk after it read the state `seen`.
    pub async fn report_remains(&self, seen: &ClusterState, remains: Remains) -> Result<Answer> {
        let node = self.node_id();
        self.membership
            .propose(Change::ReportRemains { node, settled: seen.settled(), remains })
            .await
    }

    /// Proposes a command to the leader and waits until this node has applied it.
    /// [`Answer::Refused`] is an agreed refusal.
    ///
    /// # Errors
    /// `Unavailable`: nothing was done. `OutcomeUnknown`: the command may be applied, now or later;
    /// it may be proposed again.
    pub async fn propose(&self, command: Command) -> Result<Answer> {
        self.membership.propose(command).await
    }

    pub async fn change_deletions(&self, change: DeletionChange) -> Result<Answer> {
        self.membership.propose(Change::DeleteSeries(change)).await
    }

    /// Moves a member from one state to another, as an operator asks for. The leader makes the
    /// further steps.
    pub async fn change_member(
        &self,
        node: NodeId,
        from: MemberState,
        to: MemberState,
    ) -> Result<Answer> {
        let time_ms = self.time_ms()?;
        let unshipped = self.keeping().unshipped(time_ms);
        self.propose(Command::Step { node, from, to, time_ms, unshipped }).await
    }

    /// Reports that damage took samples from this node's disk. Once the bucket has them, the
    /// member's `healed` is the entry with this report.
    pub async fn report_damage(&self) -> Result<Answer> {
        let node = self.node_id();
        let unshipped = self.keeping().unshipped(self.time_ms()?);
        self.propose(Command::Damaged { node, unshipped }).await
    }

    /// Starts the next [generation](ClusterState::generation). It is refused if `seen`, the
    /// generation in the bucket, shows that the disks were rolled back.
    pub async fn next_generation(&self, seen: u64) -> Result<Answer> {
        self.membership.propose(Change::NextGeneration { seen, time_ms: self.time_ms()? }).await
    }

    /// Applies a backup, and records that samples from `lost_from_ms` until now may be missing.
    /// The call may be repeated after any error.
    pub async fn restore(
        &self,
        restore: Restore,
        backup: Option<&Backup>,
        lost_from_ms: i64,
    ) -> Result<Answer> {
        self.apply_parts(restore, Part::all(backup, self.since(lost_from_ms)?)).await
    }

    /// The same for the backup of the cluster `source`. It also makes the nodes check the
    /// bucket against the last list of that cluster, and restarts the delete delay of `delay_ms`.
    pub async fn restore_from(
        &self,
        source: &str,
        restore: Restore,
        backup: Option<&Backup>,
        lost_from_ms: i64,
        delay_ms: i64,
    ) -> Result<Answer> {
        let parts = Part::all_of(source, backup, self.since(lost_from_ms)?, delay_ms);
        self.apply_parts(restore, parts).await
    }

    pub async fn change_custody(&self, change: CustodyChange) -> Result<Answer> {
        self.membership.propose(Change::Custody(change)).await
    }

    /// Proposes a change of how long expired blocks wait.
    pub async fn change_expiry(&self, change: ExpiryChange) -> Result<Answer> {
        self.membership.propose(Change::Expiry(change)).await
    }

    /// Takes a step of a tenant's retention by selector.
    pub async fn change_cutoffs(&self, tenant: String, change: CutoffChange) -> Result<Answer> {
        self.membership.propose(Change::Cutoffs(tenant, change)).await
    }

    /// Waits until this node has applied all that the leader has.
    pub async fn catch_up(&self) -> Result<()> {
        // The state refuses this entry, so it changes nothing.
        self.next_generation(u64::MAX).await.map(drop)
    }

    /// Waits until the other nodes have applied what this one has, for the length of a lease at
    /// most.
    pub async fn wait_for_others(&self) {
        self.membership.wait_for_others().await;
    }

    fn since(&self, from_ms: i64) -> Result<Times> {
        let to_ms = self.time_ms()?;
        Ok(Times { from_ms: from_ms.min(to_ms), to_ms })
    }

    async fn apply_parts(&self, restore: Restore, parts: Vec<Part>) -> Result<Answer> {
        for part in parts {
            let change = Change::Restore { restore: restore.clone(), part: Box::new(part) };
            if let refused @ Answer::Refused(_) = self.membership.propose(change).await? {
                return Ok(refused);
            }
        }
        Ok(Answer::Done)
    }

    fn time_ms(&self) -> Result<i64> {
        let text = "this node had no lease yet";
        self.lease().cluster_time_ms().ok_or_else(|| ClusterError::Unavailable(text.to_owned()))
    }

    /// Changes how many copies a ring keeps of each new sample.
    pub async fn set_copies(&self, hashring: &str, replication_factor: u32) -> Result<Answer> {
        let hashring = hashring.to_owned();
        let time_ms = self.time_ms()?;
        self.propose(Command::SetCopies { hashring, replication_factor, time_ms }).await
    }

    /// Marks a ring as used, if it is not yet, and waits until it takes writes.
    pub async fn open_ring(&self, hashring: &str) -> Result<Answer> {
        let is_used = self.state().hashrings.get(hashring).is_some_and(|ring| ring.used);
        if !is_used {
            let used = Command::MarkRingUsed { hashring: hashring.to_owned() };
            let answer = self.propose(used).await?;
            if answer != Answer::Done {
                return Ok(answer);
            }
        }
        let mut states = self.watch();
        let is_open =
            |state: &Arc<ClusterState>| state.hashrings.get(hashring).is_none_or(Hashring::is_open);
        // An error means that the node is shutting down.
        let _ = states.wait_for(is_open).await;
        Ok(Answer::Done)
    }
}
