//! Faults that take durable data away: damaged files, lost disks, and old disks that come back.

use journal::files::memory::MemoryFiles;

use super::Nemesis;
use super::copies::OldCopy;
use super::crashes::{PlannedCrash, RESTART_MS};
use crate::fault::Fault;
use crate::fleet::Fleet;
use crate::host::Host;
use crate::world::disk::{Area, CrashKind, Damaged};

/// Which part of a path is a block's ULID: it follows the root, `data` and `blocks`.
const BLOCK_COMPONENT: usize = 3;
/// How often another host of the ring crashes after a disk was damaged, percent.
const BESIDE_PERCENT: u64 = 60;
/// How often damage hits a block, too, percent.
const BLOCK_TOO_PERCENT: u64 = 50;

impl Nemesis {
    /// Whether one more disk may be lost. Every node that replaced another one must be ready, which
    /// says that the cluster can lose the next. The node of `again` need not be: it may lose its
    /// own disk once more, unless it takes writes beside the node that it replaces.
    pub(super) fn may_destroy(&self, again: Option<usize>, fleet: &Fleet) -> bool {
        if again.is_some_and(|host| has_two_active_nodes(host, fleet)) {
            return false;
        }
        let replaced = self.hosts.iter().filter(|(_, record)| record.is_replaced);
        let mut others = replaced.filter(|(host, _)| Some(**host) != again);
        others.all(|(host, _)| fleet.hosts[*host].is_ready())
    }

    /// While disks are lost in turn: takes the next one away as soon as that may be.
    pub(super) fn lose_next(&mut self, fleet: &mut Fleet) {
        let first = self.active.iter().find_map(|active| match active.fault {
            Fault::LoseDisks { first } => Some(first),
            _ => None,
        });
        let Some(first) = first.filter(|_| self.may_destroy(None, fleet)) else { return };
        let host = (first + self.turns) % self.plan.hosts.len();
        if votes_alone(host, fleet) {
            return;
        }
        self.turns += 1;
        self.crash(host, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
        self.replace_disk(host, fleet);
        self.count("disks lost in turn");
    }

    /// Whether a host can get back a disk that it lost.
    pub(super) fn may_return(&self, host: usize, fleet: &Fleet) -> bool {
        self.host(host).lost_disk.is_some() && self.may_destroy(None, fleet)
    }

    /// Attaches the disk that a host lost last. Its node comes back, which another one has
    /// replaced.
    pub(super) fn attach_lost(&mut self, host: usize, fleet: &mut Fleet) {
        let record = self.hosts.entry(host).or_default();
        let Some(image) = record.lost_disk.take() else { return };
        record.has_lost_disk = true;
        self.crash(host, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
        fleet.hosts[host].disk.replace(&image);
        fleet.hosts[host].key_value.wipe();
        self.record_damage(host, "the disk that was lost is attached again", fleet);
        self.count("lost disk returns");
    }

    /// The operator replaces the node that came back by an empty one. If the cluster has not
    /// removed the node that was there meanwhile, the one that came back stays.
    pub(super) fn detach_returned(&mut self, host: usize, fleet: &mut Fleet) {
        if !self.may_destroy(None, fleet) {
            return;
        }
        let record = self.hosts.entry(host).or_default();
        if std::mem::take(&mut record.has_lost_disk) {
            self.crash(host, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
            self.replace_disk(host, fleet);
        }
    }

    /// Damages one place of a disk, and often a block too: a bad disk seldom has one bad sector.
    pub(super) fn damage(&mut self, host: usize, area: Area, fleet: &Fleet) {
        let Host { disk, name, .. } = &*fleet.hosts[host];
        let Some(damaged) = disk.damage(area, &mut self.random) else { return };
        self.record_damage(host, &damaged.words, fleet);
        self.record_block(host, &damaged);
        let record = self.hosts.entry(host).or_default();
        record.is_forgetful = true;
        if area == Area::JournalFolder {
            record.journal_removed = record.damages;
        }
        // A copy of the random numbers: the later faults of a seed do not depend on this block.
        let mut random = self.random.clone();
        if random.percent(BLOCK_TOO_PERCENT)
            && let Some(damaged) = disk.damage(Area::Chunks, &mut random)
        {
            // This is no damage of its own: the journal may not lose more frames because of it.
            self.trace.event(format!("{name}: {}", damaged.words));
            self.record_block(host, &damaged);
        }
    }

    /// Records the block that was damaged, if it was one and its checksums tell.
    fn record_block(&mut self, host: usize, damaged: &Damaged) {
        let block = damaged.path.iter().nth(BLOCK_COMPONENT).and_then(|name| name.to_str());
        if let Some(block) = block.filter(|_| damaged.is_checked) {
            self.hosts.entry(host).or_default().damaged_blocks.insert(block.to_owned());
        }
    }

    fn record_damage(&mut self, host: usize, what: &str, fleet: &Fleet) {
        self.trace.event(format!("{}: {what}", fleet.hosts[host].name));
        let record = self.hosts.entry(host).or_default();
        record.damages += 1;
        record.damages_since_empty += 1;
    }

    /// Attaches an old copy of a disk, if the cluster can tell it from the disk.
    pub(super) fn attach_old(&mut self, host: usize, copy: Option<OldCopy>, fleet: &mut Fleet) {
        let Some((node, image)) = copy.and_then(|copy| copy.distinct(fleet.now_ms())) else {
            return;
        };
        self.crash(host, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
        fleet.hosts[host].disk.replace(&image);
        fleet.hosts[host].key_value.wipe();
        let record = self.hosts.entry(host).or_default();
        record.is_replaced = true;
        record.outdated = Some(node);
        record.damaged_blocks.clear();
        record.is_forgetful = true;
        self.record_damage(host, "an old disk is attached", fleet);
        self.count("old disk");
    }

    /// Attaches an empty disk.
    pub(super) fn replace_disk(&mut self, index: usize, fleet: &Fleet) {
        let host = &fleet.hosts[index];
        let record = self.hosts.entry(index).or_default();
        if !std::mem::take(&mut record.is_forgetful) {
            record.lost_disk = Some(host.disk.durable());
        }
        record.is_replaced = true;
        record.outdated = None;
        host.disk.replace(&MemoryFiles::default());
        host.key_value.wipe();
        self.record_damage(index, "the disk was replaced by an empty one", fleet);
        self.hosts.entry(index).or_default().damages_since_empty = 0;
    }

    /// Often crashes another host of the ring soon after a host whose disk was damaged is up again:
    /// then nobody may have what the damaged one lacks.
    pub(super) fn crash_beside(&mut self, host: usize) {
        let ring = &self.plan.ring_of(host).hosts;
        let others: Vec<usize> = ring.iter().copied().filter(|other| *other != host).collect();
        if others.is_empty() || !self.random.percent(BESIDE_PERCENT) {
            return;
        }
        let host = others[self.random.index(others.len())];
        let at_ms = self.now_ms + self.random.between(1_000, 3_000);
        let down_ms = self.random.between(3_000, 8_000);
        self.plan_crash(PlannedCrash { at_ms, host, kind: CrashKind::ProcessKill, down_ms });
        self.count("crash beside a damaged host");
    }
}

/// Whether the cluster takes two nodes of a host for active. A sample may then be on both as far as
/// it knows, and it waits for an operator if both lack samples.
fn has_two_active_nodes(host: usize, fleet: &Fleet) -> bool {
    let Some(state) = fleet.newest_state() else { return false };
    let named = state.members.values().filter(|member| member.name == fleet.hosts[host].name);
    named.filter(|member| member.state == cluster::MemberState::Active).count() > 1
}

/// Whether the node of a host is the only voter, as during a drain of one of three. `ring show`
/// then says that no disk may be lost.
fn votes_alone(host: usize, fleet: &Fleet) -> bool {
    let node = fleet.hosts[host].running();
    node.is_some_and(|node| node.cluster.voters().into_iter().eq([node.cluster.node_id()]))
}
