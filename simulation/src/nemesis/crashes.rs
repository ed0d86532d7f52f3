//! Crashes and starts of hosts.

use super::Nemesis;
use crate::fault::{Fault, Planned};
use crate::fleet::Fleet;
use crate::host::NOT_STARTED;
use crate::world::disk::{Barrier, CrashKind};

/// How long a supervisor waits before it starts a process again that ended, milliseconds.
pub(super) const RESTART_MS: i64 = 1_000;
/// Longest time for which a host that crashed at a barrier stays down, milliseconds.
const BARRIER_DOWN_MS_MAX: i64 = 6_000;
/// Time between two restarts of a rolling restart, milliseconds.
const ROLLING_MS: i64 = 4_000;
/// In the error of a node that will never work on its disk again.
const GIVEN_UP: &str = "replace this node by an empty one";
/// In the error of a node that takes a new id at its next start.
const IS_OUTDATED: &str = "old copy of its disk";
/// In the error of a node that refuses its flags, and not its disk.
const WRONG_FLAG: &str = "--receive.tenant-label-name";
/// In every error of a full disk.
const DISK_IS_FULL: &str = "no space";
/// After this many refusals in a row a node gets another disk.
const REFUSALS_MAX: u32 = 3;

/// A crash that is still to come. Crashes are ordered by their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlannedCrash {
    pub at_ms: i64,
    pub host: usize,
    pub kind: CrashKind,
    pub down_ms: i64,
}

impl Nemesis {
    /// Crashes hosts whose power failed at a barrier, and starts processes that are due.
    pub fn attend(&mut self, fleet: &mut Fleet) {
        self.remove_lost(fleet);
        for index in 0..fleet.hosts.len() {
            self.replace_left(index, fleet);
            let host = fleet.hosts[index].clone();
            if let Some(barrier) = host.disk.down_at() {
                let kind = self.kind_at(barrier);
                let down_ms = self.random.between(200, BARRIER_DOWN_MS_MAX);
                self.crash(index, kind, self.now_ms + down_ms, fleet);
                if kind == CrashKind::ProcessKill && self.random.percent(75) {
                    // The power fails shortly after the next start.
                    let at_ms = self.now_ms + down_ms + self.random.between(500, 3_000);
                    let kind = CrashKind::PowerCut;
                    self.plan_crash(PlannedCrash { at_ms, host: index, kind, down_ms: 300 });
                }
            } else if host.has_ended() && self.host(index).back_ms.is_none() {
                self.operate(index, fleet);
                self.crash(index, CrashKind::ProcessKill, self.now_ms + RESTART_MS, fleet);
            }
        }
        for (index, host) in &mut self.hosts {
            if host.back_ms.take_if(|back_ms| *back_ms <= self.now_ms).is_some() {
                fleet.sim.bounce(fleet.hosts[*index].name.as_str());
            }
        }
    }

    /// Does what an operator does after a node ended by itself. A host gets an empty disk if its
    /// own is known to be bad and its node refuses it at each start.
    fn operate(&mut self, index: usize, fleet: &Fleet) {
        let host = &fleet.hosts[index];
        let exits = host.take_exits();
        let has_failing_disk = self.has_failing_disk(index);
        let record = self.hosts.entry(index).or_default();
        let full = exits.iter().find(|reason| reason.contains(DISK_IS_FULL));
        // A node that never ran on its disk has reserved no files for starts there.
        if let Some(reason) = full.filter(|_| !record.is_replaced) {
            self.ended_by_full_disk = Some(format!("{}: {reason}", host.name));
        }
        let refusal = exits.iter().find(|reason| is_refusal(reason));
        record.refusals = match refusal {
            Some(_) if !has_failing_disk => record.refusals + 1,
            _ => 0,
        };
        let is_for_good = record.refusals >= REFUSALS_MAX;
        if let Some(reason) = refusal.filter(|reason| is_for_good || reason.contains(GIVEN_UP)) {
            record.given_up = Some(reason.clone());
        }
        if let Some(reason) = exits.iter().find(|reason| reason.contains(IS_OUTDATED)) {
            record.given_up = Some(reason.clone());
        }
        if is_for_good && record.damages > 0 {
            record.refusals = 0;
            self.replace_disk(index, fleet);
            self.count("replaced by an operator");
        }
    }

    /// Crashes a host, which starts again at `back_ms` or later.
    pub(super) fn crash(&mut self, index: usize, kind: CrashKind, back_ms: i64, fleet: &mut Fleet) {
        let host = &fleet.hosts[index];
        self.trace.event(format!("{} goes down: {kind:?}", host.name));
        fleet.sim.crash(host.name.as_str());
        host.crashed(kind);
        let record = self.hosts.entry(index).or_default();
        record.back_ms = record.back_ms.max(Some(back_ms));
    }

    pub(super) fn plan_crash(&mut self, crash: PlannedCrash) {
        let place = self.crashes.partition_point(|planned| *planned <= crash);
        self.crashes.insert(place, crash);
    }

    /// Plans crashes of a host that each come shortly after the last start.
    pub(super) fn crash_repeatedly(
        &mut self,
        host: usize,
        first_ms: i64,
        times: i64,
        pause_ms_max: i64,
    ) {
        let mut at_ms = first_ms;
        for _ in 0..times {
            let kind = self.random.pick(CrashKind::ALL);
            self.plan_crash(PlannedCrash { at_ms, host, kind, down_ms: 300 });
            at_ms += self.random.between(500, pause_ms_max);
        }
    }

    /// How a host crashes at a barrier. A process kill between write and fsync tests most: the next
    /// process finds data that is not durable.
    fn kind_at(&mut self, barrier: Barrier) -> CrashKind {
        match barrier == Barrier::BeforeJournalSync && self.random.percent(50) {
            true => CrashKind::ProcessKill,
            false => self.random.pick(CrashKind::ALL),
        }
    }

    /// Plans that the nodes stop one after the other. A stopped node starts again by itself.
    pub(super) fn restart_in_turn(&mut self, fleet: &Fleet) {
        let mut at_ms = self.now_ms;
        for host in 0..fleet.hosts.len() {
            self.plan_fault(Planned { at_ms, lasts_ms: 1, fault: Fault::Restart { host } });
            at_ms += ROLLING_MS;
        }
    }

    pub(super) fn plan_fault(&mut self, planned: Planned) {
        let place = self.waiting.partition_point(|waiting| waiting.at_ms <= planned.at_ms);
        self.waiting.insert(place, planned);
    }

    /// Lets hosts that are down start within a moment.
    pub(super) fn start_soon(&mut self) {
        let soon_ms = self.now_ms + RESTART_MS;
        for host in self.hosts.values_mut() {
            host.back_ms = host.back_ms.map(|back_ms| back_ms.min(soon_ms));
        }
    }
}

/// Whether a node ended because it does not work on its disk.
fn is_refusal(reason: &str) -> bool {
    reason.starts_with(NOT_STARTED) && !reason.contains(WRONG_FLAG) || reason.contains(GIVEN_UP)
}
