//! Applies the commands about settings.

use std::cmp::Reverse;

use proto::NodeId;

use super::{Outcome, check_name};
use crate::state::{BucketKind, ClusterState, LostDisk, MemberState, NodeSettings};

impl ClusterState {
    pub(super) fn report_settings(&mut self, node: NodeId, settings: &NodeSettings) -> Outcome {
        self.check_member(node)?;
        check_name("name of the tenant label", &settings.tenant_label)?;
        self.settings.of_nodes.insert(node, settings.clone());
        self.fix_tenant_label();
        Ok(())
    }

    /// Until there are samples the name may change. If nodes differ, none of them decides.
    pub(super) fn fix_tenant_label(&mut self) {
        if self.settings.tenant_label.is_some() || !self.hashrings.values().any(|ring| ring.used) {
            return;
        }
        let mut names = self.settings.of_nodes.values().map(|node| &node.tenant_label);
        let first = names.next();
        if names.all(|name| Some(name) == first) {
            self.settings.tenant_label = first.cloned();
        }
    }

    pub(super) fn use_bucket(&mut self, node: NodeId, kind: BucketKind) -> Outcome {
        self.check_member(node)?;
        self.settings.bucket_users.insert(node);
        self.settings.bucket = self.settings.bucket.max(Some(kind));
        Ok(())
    }

    fn check_member(&self, node: NodeId) -> Outcome {
        let is_member = self.members.contains_key(&node);
        if is_member { Ok(()) } else { Err(format!("node {node} is no member")) }
    }

    /// Lets the lost members of a ring go, since no bucket will make up for them. The newest of
    /// their disks still count as missing, but one fewer than would flag every answer.
    pub(super) fn accept_lost_disks(&mut self, name: &str) {
        let Some(ring) = self.hashrings.get(name) else { return };
        let mut disks: Vec<LostDisk> = self.lost_disks(ring);
        disks.sort_by_key(|disk| Reverse(disk.since_ms));
        disks.truncate(ring.read_copies().saturating_sub(1) as usize);
        for (id, member) in &mut self.members {
            member.is_empty |= ring.nodes.contains(id) && member.state == MemberState::Lost;
        }
        self.accepted.insert(name.to_owned(), disks);
    }
}
