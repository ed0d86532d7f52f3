//! What ends or prolongs the wait of expired blocks: an operator's confirmation, and the trouble
//! that nodes report. Neither is backed up, because a restore restarts the wait.

use std::collections::BTreeMap;

use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{Answer, ClusterState, NodeSettings};

pub(super) const EXPIRY_VERSION: u32 = 11;
/// How long a cluster with a bucket remembers a confirmation. Blocks that somebody copies back
/// later get the usual delay.
const CONFIRMED_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// What `granary retention apply` has allowed to be deleted without the delete delay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// Cluster time, milliseconds since 1970.
    pub time_ms: i64,
    /// Without a bucket, the `--tsdb.retention` of each hashring.
    pub disks_ms: BTreeMap<String, i64>,
    /// With a bucket, the checksum of its retentions.
    pub checksum: Option<u64>,
    /// The blocks that had expired in the bucket.
    pub blocks: Vec<String>,
}

/// What keeps a node from compacting or expiring blocks in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTrouble {
    /// Whether its limits file is invalid. That file may be meant to correct a retention.
    pub refuses_limits: bool,
    /// An error for each kind of job that waits for another attempt.
    pub errors: BTreeMap<String, String>,
}

/// A change of these records. Each may be applied twice without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryChange {
    /// Replaces the confirmation, unless a retention has changed since it was made.
    Confirm(Confirmation),
    Report(NodeId, JobTrouble),
}

impl ExpiryChange {
    pub(super) fn bytes(&self) -> usize {
        match self {
            ExpiryChange::Confirm(confirmed) => confirmed.blocks.iter().map(String::len).sum(),
            ExpiryChange::Report(..) => 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Expiry {
    confirmation: Option<Confirmation>,
    /// A withdrawn confirmation deletes nothing, but still explains why its blocks are gone.
    is_withdrawn: bool,
    troubles: BTreeMap<NodeId, JobTrouble>,
}

impl Expiry {
    pub(super) fn is_empty(&self) -> bool {
        *self == Expiry::default()
    }

    pub(super) fn withdraw(&mut self) {
        self.is_withdrawn = self.confirmation.is_some();
    }

    pub(super) fn forget_old(&mut self, now_ms: i64) {
        self.confirmation.take_if(|it| it.time_ms.saturating_add(CONFIRMED_MS_MAX) < now_ms);
    }
}

impl ClusterState {
    /// The last confirmation, unless a retention has changed or the delay was restarted since.
    pub fn confirmation(&self) -> Option<&Confirmation> {
        self.expiry.confirmation.as_ref().filter(|_| !self.expiry.is_withdrawn)
    }

    /// The blocks that may have left the bucket without a deletion mark.
    pub fn confirmed_blocks(&self) -> &[String] {
        self.expiry.confirmation.as_ref().map_or(&[], |it| &it.blocks)
    }

    /// The trouble of the members that may come back.
    pub fn job_troubles(&self) -> impl Iterator<Item = (NodeId, &JobTrouble)> {
        let all = self.expiry.troubles.iter().map(|(id, trouble)| (*id, trouble));
        all.filter(|(id, _)| self.members.contains_key(id) && !self.is_lost(*id))
    }

    /// The `--tsdb.retention` that counts in each hashring.
    pub fn disk_retentions_ms(&self) -> BTreeMap<String, i64> {
        let rings = self.hashrings.values();
        rings.filter_map(|ring| Some((ring.name.clone(), self.retention_ms_of(ring)?))).collect()
    }

    pub(super) fn change_expiry(&mut self, change: &ExpiryChange) -> Answer {
        match change {
            // A repeated entry must not undo a withdrawal.
            ExpiryChange::Confirm(new) if self.expiry.confirmation.as_ref() == Some(new) => {}
            ExpiryChange::Confirm(new) => {
                let is_current = match new.checksum {
                    Some(checksum) => self.agrees_on_retention(checksum),
                    None => new.disks_ms == self.disk_retentions_ms(),
                };
                if !is_current {
                    return Answer::Refused("a retention has just changed: try again".to_owned());
                }
                self.expiry.confirmation = Some(new.clone());
                self.expiry.is_withdrawn = false;
            }
            ExpiryChange::Report(node, trouble) => {
                self.expiry.troubles.insert(*node, trouble.clone());
                self.expiry.troubles.retain(|id, trouble| {
                    self.members.contains_key(id) && *trouble != JobTrouble::default()
                });
            }
        }
        Answer::Done
    }

    /// Otherwise a later typo that repeats the confirmed value would apply at once.
    pub(super) fn withdraw_on_new_retention(&mut self, node: NodeId, new: &NodeSettings) {
        if self.settings.of_nodes.get(&node).is_some_and(|old| {
            old.retention_ms != new.retention_ms || old.bucket_retention != new.bucket_retention
        }) {
            self.expiry.withdraw();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::state::Change;

    fn settings(retention_ms: i64, bucket_retention: u64) -> NodeSettings {
        NodeSettings {
            tenant_label: String::new(),
            retention_ms,
            late_ms: 0,
            ahead_ms: 0,
            compacts: true,
            bucket_retention,
            hashrings_file: None,
        }
    }

    fn report(settings: NodeSettings) -> Change {
        Command::ReportSettings { node: NodeId(1), settings }.into()
    }

    #[test]
    fn a_confirmation_ends_with_the_retention_that_it_was_given_for() {
        let confirmation = Confirmation { blocks: vec!["a".to_owned()], ..Default::default() };
        let confirm = ExpiryChange::Confirm(confirmation);
        let restart = crate::state::CustodyChange::RestartDelays { time_ms: 1, delay_ms: 1 };
        // What happens next, whether it still holds, and the blocks that it explains.
        for (change, expected) in [
            (report(settings(1, 1)), (true, 1)),
            (report(settings(2, 1)), (false, 1)),
            (report(settings(1, 2)), (false, 1)),
            (Change::Custody(restart), (false, 1)),
            (Change::NextGeneration { seen: 0, time_ms: CONFIRMED_MS_MAX }, (true, 1)),
            (Change::NextGeneration { seen: 0, time_ms: CONFIRMED_MS_MAX + 1 }, (false, 0)),
        ] {
            let mut state = ClusterState::default();
            state.settings.of_nodes.insert(NodeId(1), settings(1, 1));
            state.change_expiry(&confirm);
            state.apply_change(2, &change);
            let found = (state.confirmation().is_some(), state.confirmed_blocks().len());
            assert_eq!(found, expected, "{change:?}");
        }
    }
}
