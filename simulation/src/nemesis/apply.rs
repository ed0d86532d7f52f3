//! Begins and ends faults.

use std::time::Duration;

use super::copies::OldCopy;
use super::crashes::RESTART_MS;
use super::links::LinkMap;
use super::{Active, Nemesis};
use crate::fault::{Fault, Mistake, Planned};
use crate::fleet::Fleet;
use crate::world::disk::CrashKind;
use crate::world::store::BucketFault;

/// Percentages of requests that a fault of the bucket strikes.
const BUCKET_PERCENT: [u64; 3] = [10, 40, 100];
/// The limits in a file that differs, in percent of the usual ones.
const OTHER_LIMITS_PERCENT: usize = 75;
/// How much later a fault is tried again that has nothing to strike yet, milliseconds.
const LATER_MS: i64 = 1_000;

impl Nemesis {
    /// Ends and begins the faults that are due.
    pub fn act(&mut self, fleet: &mut Fleet) {
        let now_ms = self.now_ms;
        self.watch_copied_disks(fleet);
        self.lose_next(fleet);
        let active = std::mem::take(&mut self.active);
        let (over, on): (Vec<Active>, Vec<Active>) =
            active.into_iter().partition(|active| active.until_ms <= now_ms);
        self.active = on;
        let mut changed = !over.is_empty() || self.split_voters(fleet);
        for active in over {
            self.end(active, fleet);
        }
        while let Some(planned) = self.waiting.pop_front_if(|planned| planned.at_ms <= now_ms) {
            if self.is_early(&planned.fault, fleet) {
                self.plan_fault(Planned { at_ms: now_ms + LATER_MS, ..planned });
                continue;
            }
            self.begin(planned, fleet);
            changed = true;
        }
        while let Some(crash) = self.crashes.pop_front_if(|crash| crash.at_ms <= now_ms) {
            self.crash(crash.host, crash.kind, now_ms + crash.down_ms, fleet);
        }
        if changed {
            self.links.set(self.wanted_links(fleet), &fleet.sim);
        }
    }

    /// Whether a fault has nothing to strike yet: a node has no block until a window was cut, and
    /// no disk comes back before one was lost.
    fn is_early(&self, fault: &Fault, fleet: &Fleet) -> bool {
        match fault {
            Fault::Damage { host, area } => !fleet.hosts[*host].disk.has_files(*area),
            Fault::ReturnDisk { host } => !self.may_return(*host, fleet),
            // Two zones that are down leave no majority, and the run would prove little.
            Fault::CrashZone { .. } | Fault::LoseZone { .. } => self.active.iter().any(|active| {
                matches!(active.fault, Fault::CrashZone { .. } | Fault::LoseZone { .. })
            }),
            // Until the cluster has settings, no flag contradicts them.
            Fault::WrongStart { .. } => fleet.newest_state().is_none_or(|state| {
                state.bucket().is_none() || state.settings.tenant_label.is_none()
            }),
            _ => false,
        }
    }

    fn watch_copied_disks(&mut self, fleet: &Fleet) {
        for Active { fault, copy, .. } in &mut self.active {
            if let (Fault::OldDisk { host }, Some(copy)) = (fault, copy)
                && let Some(running) = fleet.hosts[*host].running()
            {
                copy.watch(&running, fleet.now_ms());
            }
        }
    }

    /// Ends everything; hosts that are down start within a moment.
    pub fn heal(&mut self, fleet: &mut Fleet) {
        self.waiting.clear();
        for active in std::mem::take(&mut self.active) {
            self.end(active, fleet);
        }
        // The end of a fault may plan a crash.
        self.crashes.clear();
        self.links.set(LinkMap::new(), &fleet.sim);
        self.store.heal();
        for host in &fleet.hosts {
            host.disk.heal();
            host.slowness.set(Duration::ZERO);
            host.duplication.set(0);
            host.clock.set_offset_ms(0);
        }
        self.start_soon();
    }

    fn begin(&mut self, planned: Planned, fleet: &mut Fleet) {
        self.trace.event(format!("fault: {planned}"));
        let until_ms = self.now_ms + planned.lasts_ms;
        let mut copy = None;
        match &planned.fault {
            Fault::Crash { host, kind } => self.crash(*host, *kind, until_ms, fleet),
            Fault::CrashRing { ring, kind } => {
                for host in self.plan.rings[*ring].hosts.clone() {
                    self.crash(host, *kind, until_ms, fleet);
                }
            }
            Fault::CrashTwo { pair, kind } => {
                for host in pair {
                    self.crash(*host, *kind, until_ms, fleet);
                }
            }
            Fault::CrashZone { zone, kind } => self.crash_zone(*zone, *kind, until_ms, fleet),
            Fault::LoseZone { zone } => {
                self.crash_zone(*zone, CrashKind::PowerCut, until_ms + RESTART_MS, fleet);
            }
            Fault::CrashLoop { host, times } => {
                self.crash_repeatedly(*host, self.now_ms, i64::from(*times), 3_000);
            }
            Fault::CrashAt { host, barrier, nth } => {
                fleet.hosts[*host].disk.crash_at(*barrier, *nth);
            }
            Fault::Restart { host } => fleet.hosts[*host].ask_to_stop(),
            Fault::RollingRestart => self.restart_in_turn(fleet),
            Fault::Skew { host, ms } => fleet.hosts[*host].clock.set_offset_ms(*ms),
            Fault::SlowDisk { host, ms } => {
                fleet.hosts[*host].slowness.set(Duration::from_millis(*ms));
            }
            Fault::FailingDisk { host, what, permille } => {
                fleet.hosts[*host].disk.fail(*what, *permille);
            }
            Fault::FailingSync { host } => fleet.hosts[*host].disk.fail_syncs(2),
            Fault::FullDisk { host, free_bytes } => {
                fleet.hosts[*host].disk.fill(*free_bytes);
                // Half of the nodes have to start on the full disk, up to three times.
                if self.random.percent(50) {
                    let first_ms = self.now_ms + self.random.between(5_000, 20_000);
                    let times = self.random.between(1, 3);
                    self.crash_repeatedly(*host, first_ms, times, 4_000);
                }
            }
            Fault::Damage { host, .. } | Fault::LoseDisk { host } => {
                self.crash(*host, CrashKind::PowerCut, until_ms, fleet);
            }
            Fault::ReturnDisk { host } => self.attach_lost(*host, fleet),
            Fault::SplitVoters => self.change_voters(fleet),
            Fault::OldDisk { host } => {
                copy = Some(OldCopy::of(fleet.hosts[*host].disk.durable()));
            }
            Fault::Duplicate { host, percent } => fleet.hosts[*host].duplication.set(*percent),
            Fault::Bucket { how: how @ BucketFault::Unreachable } => self.store.fail(*how, 100),
            Fault::Bucket { how } => self.store.fail(*how, self.random.pick(BUCKET_PERCENT)),
            Fault::Join { ring } => fleet.add((self.make_host)(fleet.hosts.len(), *ring)),
            Fault::Drain { host } => self.drain(*host, fleet),
            Fault::Lie { to, about } => self.lie(*to, *about, fleet),
            Fault::OtherLimits { host } => self.set_limits(*host, OTHER_LIMITS_PERCENT, fleet),
            Fault::WrongStart { host, mistake } => self.restart_with(*host, Some(*mistake), fleet),
            Fault::LoseMajority => self.lose_majority(fleet),
            Fault::Latency { a, b, ms } => self.latency(*a, *b, Some(*ms), fleet),
            Fault::Loss { a, b, percent } => self.loss(*a, *b, *percent, fleet),
            Fault::Partition { .. }
            | Fault::PartitionOneWay { .. }
            | Fault::CutClients { .. }
            | Fault::Hold { .. }
            | Fault::LoseDisks { .. } => {}
        }
        if !planned.fault.is_counted_late() {
            self.count(planned.fault.kind());
        }
        self.active.push(Active { until_ms, fault: planned.fault, copy });
    }

    fn restart_with(&mut self, host: usize, mistake: Option<Mistake>, fleet: &mut Fleet) {
        self.crash(host, CrashKind::ProcessKill, self.now_ms + RESTART_MS, fleet);
        fleet.hosts[host].set_mistake(mistake);
    }

    fn set_limits(&self, host: usize, percent: usize, fleet: &Fleet) {
        fleet.hosts[host].limits.replace(self.plan.limits(percent)).expect("the text is valid");
    }

    fn end(&mut self, active: Active, fleet: &mut Fleet) {
        match &active.fault {
            Fault::ReturnDisk { host } => self.detach_returned(*host, fleet),
            Fault::Damage { host, .. } | Fault::LoseDisk { host } | Fault::OldDisk { host }
                if !self.may_destroy(Some(*host), fleet) => {}
            Fault::Damage { host, area } => {
                self.damage(*host, *area, fleet);
                self.crash_beside(*host);
            }
            Fault::OtherLimits { host } => self.set_limits(*host, 100, fleet),
            Fault::WrongStart { host, .. } => self.restart_with(*host, None, fleet),
            Fault::LoseDisk { host } => self.replace_disk(*host, fleet),
            Fault::LoseZone { zone } => self.lose_zone(*zone, fleet),
            Fault::OldDisk { host } => self.attach_old(*host, active.copy, fleet),
            Fault::Skew { host, .. } => fleet.hosts[*host].clock.set_offset_ms(0),
            Fault::SlowDisk { host, .. } => fleet.hosts[*host].slowness.set(Duration::ZERO),
            Fault::FailingDisk { host, .. }
            | Fault::FailingSync { host }
            | Fault::FullDisk { host, .. }
            | Fault::CrashAt { host, .. } => fleet.hosts[*host].disk.heal(),
            Fault::Duplicate { host, .. } => fleet.hosts[*host].duplication.set(0),
            Fault::Bucket { how } => self.store.end(*how),
            Fault::Latency { a, b, .. } => self.latency(*a, *b, None, fleet),
            Fault::Loss { a, b, .. } => self.loss(*a, *b, 0, fleet),
            // The links are computed anew, and hosts that are down start by themselves.
            Fault::Partition { .. }
            | Fault::PartitionOneWay { .. }
            | Fault::CutClients { .. }
            | Fault::Hold { .. }
            | Fault::Crash { .. }
            | Fault::CrashRing { .. }
            | Fault::CrashTwo { .. }
            | Fault::CrashZone { .. }
            | Fault::CrashLoop { .. }
            | Fault::Restart { .. }
            | Fault::RollingRestart
            | Fault::LoseDisks { .. }
            | Fault::SplitVoters
            | Fault::LoseMajority
            | Fault::Lie { .. }
            | Fault::Drain { .. }
            | Fault::Join { .. } => {}
        }
    }
}
