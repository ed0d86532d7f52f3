//! Deletions of tenants; see docs/dev/adr/0020.
//!
//! Each has a number. A node *clears* its head and disk of all deletions up to a number, and
//! says so. Until then whatever it has of those tenants is old: it stores nothing of them, and
//! queries do not ask it for them. That holds also for a node that comes back after the end.

use std::collections::{BTreeMap, BTreeSet};

use proto::{NodeId, TenantName};
use serde::{Deserialize, Serialize};

use super::{ClusterState, Command, ForeignBlocks, ForeignTenant, MemberState};

/// Most deletions that are remembered. The oldest one that has ended makes room.
pub(super) const DELETIONS_MAX: usize = 1_000;

/// The last deletion of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Higher than those of all earlier ones.
    pub number: u64,
    /// Cluster time, milliseconds since 1970.
    pub began_ms: i64,
    /// Whether the bucket had none of its blocks after all members were cleared.
    pub has_left_bucket: bool,
    /// From then on the name takes writes again.
    pub ended_ms: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deletions {
    tenants: BTreeMap<String, Deletion>,
    /// The highest number that each node has cleared. A removed node stays: it may come back.
    cleared: BTreeMap<NodeId, u64>,
    /// The entry with the last new deletion or report of a node.
    changed: u64,
    /// The tenants whose deletion does not apply to blocks that turn up after its end.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) kept: BTreeSet<String>,
    /// The tenants whose deletion came from a backup after its end. Until then the nodes did not
    /// know of it, and may have accepted samples of the next user of the name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) learned_late: BTreeSet<String>,
}

impl Deletions {
    pub(super) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    pub(super) fn begin(
        &mut self,
        index: u64,
        tenant: &str,
        after: u64,
        began_ms: i64,
    ) -> Result<(), String> {
        TenantName::new(tenant).map_err(|error| error.to_string())?;
        let last = self.tenants.get(tenant);
        // A command that comes twice must not take what was written after the first one's end.
        if last.is_some_and(|last| last.ended_ms.is_none() || last.number != after) {
            return Ok(());
        }
        let number = self.last_number() + 1;
        if last.is_none() && self.tenants.len() >= DELETIONS_MAX {
            let ended = self.tenants.iter().filter(|(_, deletion)| deletion.ended_ms.is_some());
            let oldest = ended.min_by_key(|(_, deletion)| deletion.number);
            let (oldest, _) = oldest.ok_or(format!("{DELETIONS_MAX} deletions are under way"))?;
            self.forget(&oldest.clone());
        }
        self.forget(tenant);
        let deletion = Deletion { number, began_ms, has_left_bucket: false, ended_ms: None };
        self.tenants.insert(tenant.to_owned(), deletion);
        self.changed = index;
        Ok(())
    }

    fn forget(&mut self, tenant: &str) {
        self.tenants.remove(tenant);
        self.kept.remove(tenant);
        self.learned_late.remove(tenant);
    }

    pub(super) fn of_tenant(&mut self, tenant: &str) -> Option<&mut Deletion> {
        self.tenants.get_mut(tenant)
    }

    /// Returns when the deletion ended, if it is the one that began at this time.
    pub(super) fn keep_late_blocks(&mut self, tenant: &str, began_ms: i64) -> Option<i64> {
        let ended_ms = self.tenants.get(tenant).filter(|it| it.began_ms == began_ms)?.ended_ms?;
        self.kept.insert(tenant.to_owned());
        Some(ended_ms)
    }

    /// The deletion with this number, while it goes on.
    pub(super) fn under_way(&mut self, number: u64) -> Option<&mut Deletion> {
        let mut all = self.tenants.values_mut();
        all.find(|deletion| deletion.number == number && deletion.ended_ms.is_none())
    }

    fn last_number(&self) -> u64 {
        self.tenants.values().map(|deletion| deletion.number).max().unwrap_or(0)
    }

    fn cleared_by(&self, node: NodeId) -> u64 {
        self.cleared.get(&node).copied().unwrap_or(0)
    }
}

impl ClusterState {
    /// The last deletion of each tenant that had one.
    pub fn deletions(&self) -> &BTreeMap<String, Deletion> {
        &self.deletions.tenants
    }

    pub fn is_deleting(&self, tenant: &str) -> bool {
        self.deletions().get(tenant).is_some_and(|deletion| deletion.ended_ms.is_none())
    }

    /// Whether blocks of a deleted tenant that turn up in the bucket are read.
    pub fn keeps_late_blocks(&self, tenant: &str) -> bool {
        self.deletions.kept.contains(tenant)
    }

    /// The time after which samples stay on a disk that is cleared of a tenant.
    pub fn spared_after_ms(&self, tenant: &str) -> Option<i64> {
        let is_spared = self.deletions.learned_late.contains(tenant);
        self.deletions().get(tenant).filter(|_| is_spared)?.ended_ms
    }

    /// A deletion must not take blocks that its operator has never seen as the tenant's.
    pub(super) fn check_open_deletions(&self, next: Option<&ForeignBlocks>) -> Result<(), String> {
        let is_new = next.map(|it| &it.tenant) != self.foreign_blocks.as_ref().map(|it| &it.tenant);
        let Some(next) = next.filter(|_| is_new && self.records_custody()) else { return Ok(()) };
        let mut open = self.deletions().keys().filter(|tenant| self.is_deleting(tenant));
        let taking = open.find(|tenant| match &next.tenant {
            ForeignTenant::Named(name) => name == *tenant,
            ForeignTenant::OfLabel(_) => true,
        });
        taking.map_or(Ok(()), |tenant| {
            Err(format!(
                "the deletion of {tenant} could take these blocks: wait until it has ended"
            ))
        })
    }

    /// Whether a node may still have samples of a tenant from before its deletion.
    pub fn must_clear(&self, node: NodeId, tenant: &str) -> bool {
        let deletion = self.deletions().get(tenant);
        deletion.is_some_and(|deletion| deletion.number > self.deletions.cleared_by(node))
    }

    /// The tenants for which [`ClusterState::must_clear`] holds.
    pub fn tenants_to_clear(&self, node: NodeId) -> impl Iterator<Item = (&String, &Deletion)> {
        let cleared = self.deletions.cleared_by(node);
        self.deletions().iter().filter(move |(_, deletion)| deletion.number > cleared)
    }

    pub fn uncleared(&self, deletion: &Deletion) -> impl Iterator<Item = NodeId> {
        let present = self.members.keys().copied().filter(|id| !self.is_lost(*id));
        present.filter(|id| self.deletions.cleared_by(*id) < deletion.number)
    }

    pub(super) fn note_cleared(&mut self, index: u64, node: NodeId, number: u64) {
        if !(self.deletions.cleared_by(node) + 1..=self.deletions.last_number()).contains(&number) {
            return;
        }
        self.deletions.cleared.insert(node, number);
        self.deletions.changed = index;
        // It takes writes only once all nodes ask it for these tenants again.
        let member = self.members.get_mut(&node);
        if let Some(member) = member.filter(|member| member.state == MemberState::Joining) {
            member.since = index;
        }
    }

    /// The next tenant of that name must not inherit the deletions of series.
    pub(super) fn end_deletion(&mut self, number: u64, time_ms: i64) {
        for (tenant, deletion) in &mut self.deletions.tenants {
            if deletion.number == number && deletion.ended_ms.is_none() {
                deletion.ended_ms = Some(time_ms);
                self.series_deletions.forget_tenant(tenant, i64::MAX);
                self.cutoffs.forget_tenant(tenant);
            }
        }
    }

    /// Ends a deletion that waits for nothing. All nodes with a lease have `applied` this entry.
    pub(crate) fn next_of_deletions(&self, applied: u64, time_ms: i64) -> Option<Command> {
        let mut open = self.deletions().values().filter(|deletion| deletion.ended_ms.is_none());
        let done = open.find(|deletion| {
            self.uncleared(deletion).next().is_none()
                && (deletion.has_left_bucket || self.bucket().is_none())
        });
        let number = done.filter(|_| applied >= self.deletions.changed)?.number;
        Some(Command::EndDeletion { number, time_ms })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::{Answer, BucketKind, HashringSpec, NodeSettings, Registration, Role};

    fn cluster() -> ClusterState {
        let mut state = ClusterState { version: 5, ..ClusterState::default() };
        for id in [1, 2] {
            let hashring = HashringSpec {
                name: "default".to_owned(),
                replication_factor: 1,
                ack_copies: None,
                shards: 64,
            };
            let registration = Registration {
                id: NodeId(id),
                name: id.to_string(),
                address: "host:1".to_owned(),
                http_address: None,
                zone: String::new(),
                roles: Role::all(),
                hashring,
                incarnation: proto::Incarnation(1),
            };
            assert_eq!(state.apply(id, &Command::RegisterMember(registration)), Answer::Done);
        }
        state.apply(3, &Command::UseBucket { node: NodeId(1), kind: BucketKind::Shared });
        state
    }

    fn delete(tenant: &str, after: u64) -> Command {
        Command::DeleteTenant { tenant: tenant.to_owned(), after, time_ms: 1 }
    }

    #[test]
    fn a_deletion_waits_for_members_bucket_and_leases_and_a_lost_node_clears_later() {
        let mut state = cluster();
        state.apply(10, &delete("a", 0));
        state.apply(11, &Command::Cleared { node: NodeId(1), number: 1 });
        state.apply(12, &Command::Cleared { node: NodeId(2), number: 2 });
        state.apply(13, &Command::LeftBucket { number: 1 });
        assert_eq!(state.next_of_deletions(99, 5), None, "a number from the future counts not");
        state.members.get_mut(&NodeId(2)).unwrap().state = MemberState::Lost;
        assert_eq!(state.next_of_deletions(10, 5), None);
        let end = state.next_of_deletions(11, 5).unwrap();
        state.apply(14, &end);
        assert!(!state.is_deleting("a") && !state.must_clear(NodeId(1), "a"));
        assert!(state.must_clear(NodeId(2), "a") && !state.must_clear(NodeId(2), "b"));

        state.apply(15, &delete("a", 0));
        assert!(!state.is_deleting("a"), "the first command came again");
        state.apply(16, &delete("a", 1));
        state.apply(17, &end);
        state.apply(18, &Command::Cleared { node: NodeId(1), number: 2 });
        assert!(state.is_deleting("a") && state.next_of_deletions(99, 5).is_none());
        let stored = serde_json::to_string(&state).unwrap();
        assert_eq!(serde_json::from_str::<ClusterState>(&stored).unwrap(), state);
    }

    #[test]
    fn blocks_wait_for_the_longest_delete_delay_of_all_members() {
        const DAY_S: u64 = 86_400;
        let of = |checksum, s| NodeSettings::bucket_retention_of(checksum, Duration::from_secs(s));
        assert_eq!(of(7, 2 * DAY_S), 7, "earlier releases report the checksum alone");
        // What two nodes report, whether they agree on the checksum 7, and the delay.
        for (reports, agrees, delay_s) in [
            ([of(7, 2), of(7, 2 * DAY_S)], true, 2 * DAY_S),
            ([of(7, 30 * DAY_S), of(7, 0)], true, 30 * DAY_S),
            ([of(7, 2), of(7, 25)], true, 25),
            ([of(7, 2), of(0x1234_5678_9abc_def0, 2)], false, 2 * DAY_S),
        ] {
            let mut state = cluster();
            for (id, bucket_retention) in (1..).zip(reports) {
                let settings = NodeSettings {
                    tenant_label: "tenant_id".to_owned(),
                    retention_ms: 1,
                    late_ms: 1,
                    ahead_ms: 1,
                    compacts: true,
                    bucket_retention,
                    hashrings_file: None,
                };
                state.apply(4, &Command::ReportSettings { node: NodeId(id), settings });
            }
            let found = (state.agrees_on_retention(7), state.longest_delete_delay(7).as_secs());
            assert_eq!(found, (agrees, delay_s));
        }
    }

    #[test]
    fn only_a_deletion_that_has_ended_makes_room() {
        let mut state = cluster();
        (0..DELETIONS_MAX).for_each(|number| _ = state.apply(9, &delete(&format!("t{number}"), 0)));
        assert!(matches!(state.apply(10, &delete("a", 0)), Answer::Refused(_)));
        state.apply(11, &Command::EndDeletion { number: 8, time_ms: 5 });
        assert_eq!(state.apply(12, &delete("a", 0)), Answer::Done);
        assert!(!state.deletions().contains_key("t7") && state.is_deleting("a"));
    }
}
