//! Whether a hashring takes writes, and how many disks it may lose. Pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{Cluster, ClusterState, Hashring, Keeping, MemberState};
use proto::NodeId;
use read::sources::views::is_kept;

use crate::responses::status::RingHealth;

pub(super) struct ClusterView {
    pub state: Arc<ClusterState>,
    /// Without a lease only this node: the last heartbeat's list is out of date.
    pub live: Arc<BTreeSet<NodeId>>,
    pub voters: BTreeSet<NodeId>,
    /// See [`cluster::Health::damaged`].
    pub damaged: BTreeSet<NodeId>,
    pub keeping: Keeping,
    /// Cluster time; `None` without a lease.
    pub now_ms: Option<i64>,
    /// Why this node takes no lease, if its own flags or seeds are the cause.
    pub why_stray: Option<String>,
}

impl ClusterView {
    pub(super) fn of(cluster: &Cluster) -> ClusterView {
        let lease = cluster.lease();
        ClusterView {
            state: cluster.state(),
            live: if lease.valid() { lease.live() } else { Arc::new([cluster.node_id()].into()) },
            voters: cluster.voters(),
            damaged: cluster.health().damaged(),
            keeping: cluster.keeping(),
            now_ms: lease.cluster_time_ms().filter(|_| lease.valid()),
            why_stray: cluster.why_stray(),
        }
    }

    pub(super) fn health(&self, ring: &Hashring) -> RingHealth {
        let refusal = self.why_no_writes(ring).map(|why| format!("it takes no writes: {why}"));
        let why_not_zones = self.state.why_not_zones(ring);
        let has_zones = why_not_zones.is_none();
        RingHealth {
            takes_writes: refusal.is_none(),
            disks_spare: self.now_ms.map_or(0, |now_ms| self.disks_spare(ring, has_zones, now_ms)),
            why_not_zones,
            problems: [refusal, self.damage(ring), self.weakness(ring)]
                .into_iter()
                .flatten()
                .collect(),
        }
    }

    fn why_no_writes(&self, ring: &Hashring) -> Option<String> {
        if self.now_ms.is_none() {
            let no_contact = "this node has no contact with a majority of the voters";
            return Some(self.why_stray.as_deref().unwrap_or(no_contact).to_owned());
        }
        if !ring.has_table() {
            return Some("too few of its nodes have joined".to_owned());
        }
        let writable = &self.state.writable(ring) & &*self.live;
        let able = writable.len();
        let copies = ring.write_copies() as usize;
        if able < copies {
            let nodes = ring.nodes.len();
            return Some(format!("an ack needs {copies} nodes, and {able} of {nodes} can write"));
        }
        let zones = self.state.write_domains(ring).count(writable);
        (zones < copies).then(|| format!("an ack needs {copies} zones, and {zones} can write"))
    }

    fn damage(&self, ring: &Hashring) -> Option<String> {
        let damaged = self.state.replicas(ring).filter(|(id, _)| self.damaged.contains(id));
        let names = Vec::from_iter(damaged.map(|(_, member)| member.name.as_str())).join(", ");
        (!names.is_empty()).then(|| {
            format!("damage took samples from {names}, so another disk may have their only copy")
        })
    }

    fn weakness(&self, ring: &Hashring) -> Option<String> {
        let nodes = self.state.writable(ring).len();
        if nodes > 1 && ring.replication_factor == 1 {
            return Some(format!(
                "it has {nodes} nodes, but one copy of each sample: `granary ring set {} \
                 --replication-factor=2` keeps two",
                ring.name
            ));
        }
        if self.state.members.len() == 2 && self.voters.len() == 3 {
            let text = "a removed node still has the third vote, so the quorum needs both other \
                        nodes: start it, or add a third node";
            return Some(text.to_owned());
        }
        let text = "one node votes alone, and its loss would need `granary cluster recover`: add a \
                    third node";
        (nodes > 1 && self.voters.len() == 1)
            .then(|| text.to_owned())
            .or_else(|| self.ruling_zone(ring))
    }

    /// All hashrings share the voters, so other ones may have put most of them into one zone.
    fn ruling_zone(&self, ring: &Hashring) -> Option<String> {
        let zones = self.voters.iter().filter_map(|id| Some(&self.state.members.get(id)?.zone));
        let zones = Vec::from_iter(zones.filter(|_| self.state.why_not_zones(ring).is_none()));
        let mut ruling = zones.iter().filter(|zone| {
            zones.iter().filter(|other| other == zone).count() > self.voters.len() / 2
        });
        let zone = ruling.next()?;
        Some(format!(
            "most voters are in zone {zone}, so the cluster stops without it: it needs three zones"
        ))
    }

    fn disks_spare(&self, ring: &Hashring, has_zones: bool, now_ms: i64) -> u32 {
        // Nobody knows whether a silent node still has its disk.
        let silent = self.state.replicas(ring).filter(|(id, member)| {
            let is_uploaded =
                member.state == MemberState::Leaving && self.state.flush_ended(*id).is_some();
            // A node counts as live for some seconds after its end, when its successor may be up.
            let mut joining =
                self.state.replicas(ring).filter(|(_, m)| m.state == MemberState::Joining);
            let is_replaced = joining.any(|(other, _)| self.state.replaces(other, *id));
            let is_away = is_replaced || !self.live.contains(id);
            is_away && !member.is_empty && !member.lacks_samples() && !is_uploaded
        });
        let accepted = self.state.accepted(ring).filter(|disk| is_kept(disk, self.keeping, now_ms));
        let missing = self.state.lacking_replicas(ring).chain(silent).map(|(id, _)| id);
        let missing = BTreeSet::from_iter(missing.chain(&self.damaged & &ring.nodes));
        let missing = self.state.read_domains().count(missing) + accepted.count();
        let copies = (ring.read_copies() as usize).saturating_sub(1 + missing);
        let votes = self.votes_spare(has_zones);
        let has_voters = !self.voters.is_disjoint(&ring.nodes);
        u32::try_from(if has_voters { copies.min(votes) } else { copies }).unwrap_or(0)
    }

    /// How many nodes, or zones, can fail in the worst case while a majority of the voters remains.
    fn votes_spare(&self, has_zones: bool) -> usize {
        let live = self.voters.intersection(&self.live);
        let spare = live.clone().count().saturating_sub(self.voters.len() / 2 + 1);
        if !has_zones {
            return spare;
        }
        let mut by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        for member in live.filter_map(|id| self.state.members.get(id)) {
            *by_zone.entry(&member.zone).or_default() += 1;
        }
        let mut sizes: Vec<usize> = by_zone.into_values().collect();
        sizes.sort_unstable();
        (1..=sizes.len()).filter(|n| sizes.iter().rev().take(*n).sum::<usize>() <= spare).count()
    }

    /// When a change that began at this time ends, if it must wait for samples to expire.
    /// `i64::MAX` for never.
    pub(super) fn expiry_ms(&self, since_ms: i64) -> Option<i64> {
        (!self.keeping.has_bucket).then(|| since_ms.saturating_add(self.keeping.retention_ms))
    }
}
