//! Draws the faults of a run: first its kinds of faults, then when, where and how long.

use crate::arguments::Profile;
use crate::fault::{Fault, Mistake, Planned};
use crate::plan::{Plan, REPLACE_AFTER, SKEW_MS_MAX, ZONES, zone_of};
use crate::random::Random;
use crate::world::disk::{Area, Barrier, CrashKind, DiskFault};
use crate::world::store::BucketFault;

/// Groups of faults with their weights.
const GROUPS: [(u64, Group); 16] = [
    (5, Group::Partition),
    (3, Group::Hold),
    (4, Group::Links),
    (6, Group::Crash),
    (2, Group::CrashMany),
    (5, Group::CrashAt),
    (2, Group::Restart),
    (3, Group::Clock),
    (5, Group::Disk),
    (5, Group::Destruction),
    (3, Group::DisksInTurn),
    (5, Group::Bucket),
    (1, Group::Join),
    (1, Group::SplitVoters),
    (2, Group::Disagreement),
    (4, Group::WrongStart),
];

/// The same for the profile `changes`.
const CHANGES: [(u64, Group); 10] = [
    (2, Group::Partition),
    (2, Group::Hold),
    (5, Group::Join),
    (4, Group::DisksInTurn),
    (4, Group::Destruction),
    (2, Group::Links),
    (2, Group::Disk),
    (2, Group::Crash),
    (3, Group::Bucket),
    (2, Group::WrongStart),
];

/// The same for the profile `zones`. Only whole zones lose their disks.
const OF_ZONES: [(u64, Group); 7] = [
    (10, Group::Zone),
    (1, Group::Hold),
    (1, Group::Links),
    (3, Group::Crash),
    (2, Group::Restart),
    (2, Group::Bucket),
    (2, Group::Join),
];

/// Least age of an old disk, milliseconds: a node advances its incarnation every ten seconds, which
/// the others have to hear.
const OLD_DISK_MS_MIN: i64 = 14_000;
/// Least time for which a disk is full, milliseconds: until spare segments are used up and a window
/// is due to be cut.
const FULL_DISK_MS_MIN: i64 = 35_000;
/// Least time for which the bucket is unreachable, milliseconds: longer than some runs keep blocks.
const UNREACHABLE_MS_MIN: i64 = 30_000;
/// Least time for which disks are lost in turn, milliseconds: replacing a node takes some seconds.
const IN_TURN_MS_MIN: i64 = 40_000;
/// Least time for which a lost disk is back, milliseconds. The node that replaced it is silent
/// meanwhile, and long enough to lose its vote.
const RETURN_MS_MIN: i64 = 40_000;
/// Least time for which nobody replaces a node that is gone for good, milliseconds: until the
/// cluster has removed it by itself.
const GONE_MS_MIN: i64 = REPLACE_AFTER.as_millis() as i64 + 10_000;
/// How often most voters are lost in a run beyond the budget, percent.
const MAJORITY_PERCENT: u64 = 50;
/// Least time for which a split waits for voters to change, milliseconds.
const SPLIT_MS_MIN: i64 = 60_000;
/// Least time for which a crash waits at a barrier that nodes seldom reach, milliseconds.
const SELDOM_MS_MIN: i64 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Partition,
    Hold,
    Links,
    Crash,
    CrashMany,
    CrashAt,
    Restart,
    Clock,
    Disk,
    Destruction,
    DisksInTurn,
    Bucket,
    Join,
    SplitVoters,
    Disagreement,
    WrongStart,
    Zone,
}

/// Draws the faults of a run, in order of time.
pub fn draw_faults(random: &mut Random, plan: &Plan) -> Vec<Planned> {
    // A run has about two thirds of the groups, so that runs combine faults differently.
    let mut groups: Vec<(u64, Group)> = match plan.profile {
        Profile::Changes => CHANGES.to_vec(),
        Profile::Zones => OF_ZONES.to_vec(),
        _ => GROUPS.into_iter().filter(|_| random.percent(66)).collect(),
    };
    // Raft's log may be damaged on one host only, and not while the others lose theirs.
    let excluded = match random.percent(50) {
        true => Group::DisksInTurn,
        false => Group::Destruction,
    };
    groups.retain(|(_, group)| *group != excluded);
    if groups.is_empty() {
        return draw_faults(random, plan);
    }
    let victims: Vec<usize> =
        plan.rings.iter().map(|ring| ring.hosts[random.index(ring.hosts.len())]).collect();
    let per_minute = random.pick([4, 7, 10]);
    let minutes = plan.faults_ms.unsigned_abs() / 60_000;
    let number = match plan.profile {
        Profile::LongHaul => minutes / 60,
        // Each fault takes more of the cluster away.
        Profile::Zones => minutes * per_minute * 2 / 3,
        Profile::Race => minutes * per_minute * 2,
        Profile::Default
        | Profile::Changes
        | Profile::BeyondBudget
        | Profile::Engine
        | Profile::Bucket
        | Profile::Rules
        | Profile::Senders
        | Profile::Pairs
        | Profile::Operator => minutes * per_minute,
    };
    let mut drawing = Drawing { random, plan, victims };
    let mut faults: Vec<Planned> = (0..number).map(|_| drawing.planned(&groups)).collect();
    if plan.profile == Profile::BeyondBudget && random.percent(MAJORITY_PERCENT) {
        let at_ms = random.between(plan.faults_ms / 4, plan.faults_ms * 3 / 4);
        faults.push(Planned { at_ms, lasts_ms: 1, fault: Fault::LoseMajority });
    }
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}

/// Extra time for faults that need it to have an effect.
fn extra_ms(fault: &Fault) -> i64 {
    match fault {
        Fault::OldDisk { .. } => OLD_DISK_MS_MIN,
        Fault::LoseDisks { .. } => IN_TURN_MS_MIN,
        Fault::ReturnDisk { .. } => RETURN_MS_MIN,
        Fault::SplitVoters => SPLIT_MS_MIN,
        // Long enough for blocks to expire meanwhile.
        Fault::WrongStart { mistake: Mistake::NoBucket, .. } => UNREACHABLE_MS_MIN,
        Fault::FullDisk { .. } => FULL_DISK_MS_MIN,
        Fault::Bucket { how: BucketFault::Unreachable } => UNREACHABLE_MS_MIN,
        Fault::CrashAt { barrier, .. } if barrier.is_seldom() => SELDOM_MS_MIN,
        _ => 0,
    }
}

struct Drawing<'a> {
    random: &'a mut Random,
    plan: &'a Plan,
    /// The host of each ring that may lose durable data.
    victims: Vec<usize>,
}

impl Drawing<'_> {
    fn planned(&mut self, groups: &[(u64, Group)]) -> Planned {
        let total: u64 = groups.iter().map(|(weight, _)| weight).sum();
        let mut left = self.random.below(total);
        let mut group = groups[0].1;
        for (weight, candidate) in groups {
            if left < *weight {
                group = *candidate;
                break;
            }
            left -= weight;
        }
        let at_ms = self.random.between(0, self.plan.faults_ms * 9 / 10);
        let lasts_ms = self.random.pick([300, 1_500, 4_000, 9_000, 14_000]);
        let lasts_ms = self.random.between(lasts_ms / 2, lasts_ms);
        let fault = self.fault(group);
        let mut lasts_ms = lasts_ms + extra_ms(&fault);
        // A ring of two acknowledges nothing without one of its nodes.
        if let Fault::LoseDisk { host } = fault
            && self.plan.ring_of(host).hosts.len() > 2
            && self.random.percent(50)
        {
            lasts_ms += GONE_MS_MIN;
        }
        if matches!(fault, Fault::CrashZone { .. } | Fault::LoseZone { .. })
            && self.random.percent(25)
        {
            lasts_ms += GONE_MS_MIN;
        }
        Planned { at_ms, lasts_ms, fault }
    }

    fn fault(&mut self, group: Group) -> Fault {
        match group {
            Group::Partition => self.partition(),
            Group::Hold => Fault::Hold { host: self.host() },
            Group::Links => self.links(),
            Group::Crash => Fault::Crash { host: self.host(), kind: self.crash_kind() },
            Group::CrashMany => self.crash_many(),
            Group::CrashAt => {
                let host = self.host();
                let barrier = self.barrier();
                let nth = self.random.pick([1, 1, 2, 5, 20]);
                Fault::CrashAt { host, barrier, nth: if barrier.is_seldom() { 1 } else { nth } }
            }
            Group::Restart if self.random.percent(25) => Fault::RollingRestart,
            Group::Restart => Fault::Restart { host: self.host() },
            Group::Clock => self.clock(),
            Group::Disk => self.disk(),
            Group::Destruction => self.destruction(),
            Group::DisksInTurn if self.random.percent(30) => {
                Fault::ReturnDisk { host: self.host() }
            }
            Group::DisksInTurn => Fault::LoseDisks { first: self.host() },
            Group::Bucket => self.bucket(),
            Group::Zone => self.zone(),
            Group::SplitVoters => Fault::SplitVoters,
            Group::WrongStart => self.wrong_start(),
            Group::Disagreement if self.random.percent(50) => {
                Fault::OtherLimits { host: self.host() }
            }
            Group::Disagreement => {
                let (to, about) = self.pair();
                Fault::Lie { to, about }
            }
            Group::Join if self.random.percent(50) => Fault::Drain { host: self.host() },
            Group::Join => Fault::Join { ring: self.random.index(self.plan.rings.len()) },
        }
    }

    fn host(&mut self) -> usize {
        self.random.index(self.plan.hosts.len())
    }

    fn pair(&mut self) -> (usize, usize) {
        let a = self.host();
        let other = self.random.index(self.plan.hosts.len() - 1);
        (a, if other >= a { other + 1 } else { other })
    }

    /// Any barrier, but often the one between write and fsync of the journal.
    fn barrier(&mut self) -> Barrier {
        match self.random.percent(25) {
            true => Barrier::BeforeJournalSync,
            false => self.random.pick(Barrier::ALL),
        }
    }

    fn crash_kind(&mut self) -> CrashKind {
        self.random.pick(CrashKind::ALL)
    }

    fn partition(&mut self) -> Fault {
        let (from, to) = self.pair();
        match self.random.below(4) {
            0 => Fault::PartitionOneWay { from, to },
            1 => Fault::CutClients { host: from },
            2 => Fault::Partition { side: vec![from] },
            _ => {
                let hosts = 0..self.plan.hosts.len();
                let side = hosts.filter(|_| self.random.percent(50)).collect();
                Fault::Partition { side }
            }
        }
    }

    fn zone(&mut self) -> Fault {
        let zone = self.random.index(ZONES);
        match self.random.below(8) {
            0 | 1 => Fault::CrashZone { zone, kind: self.crash_kind() },
            2 | 3 => Fault::LoseZone { zone },
            4 => {
                let hosts = 0..self.plan.hosts.len();
                Fault::Partition { side: hosts.filter(|host| zone_of(*host) == zone).collect() }
            }
            5 => Fault::WrongStart { host: self.host(), mistake: Mistake::Zone(zone) },
            _ => Fault::WrongStart { host: self.host(), mistake: Mistake::NoZone },
        }
    }

    fn links(&mut self) -> Fault {
        let (a, b) = self.pair();
        match self.random.below(3) {
            0 => Fault::Duplicate { host: a, percent: self.random.pick([5, 20]) },
            1 => Fault::Latency { a, b, ms: self.random.pick([50, 300, 1_500]) },
            _ => Fault::Loss { a, b, percent: self.random.pick([1, 5]) },
        }
    }

    fn crash_many(&mut self) -> Fault {
        let ring = self.random.index(self.plan.rings.len());
        match self.random.below(4) {
            0 | 1 => Fault::CrashRing { ring, kind: self.crash_kind() },
            2 => {
                let hosts = &self.plan.rings[ring].hosts;
                let first = self.random.index(hosts.len());
                let pair = [hosts[first], hosts[(first + 1) % hosts.len()]];
                Fault::CrashTwo { pair, kind: self.crash_kind() }
            }
            _ => Fault::CrashLoop { host: self.host(), times: self.random.pick([2, 3, 5]) },
        }
    }

    /// A clock that is off by seconds, by a window or by minutes.
    fn clock(&mut self) -> Fault {
        let window_ms = i64::try_from(self.plan.window.as_millis()).unwrap_or(i64::MAX);
        let ms = self.random.pick([5_000, window_ms.min(SKEW_MS_MAX), SKEW_MS_MAX]);
        let ms = if self.random.percent(50) { ms } else { -ms };
        Fault::Skew { host: self.host(), ms }
    }

    /// Only one host may have a clock far ahead: with two, cluster time may follow them.
    fn wrong_start(&mut self) -> Fault {
        match self.random.below(4) {
            0 => Fault::WrongStart { host: self.victims[0], mistake: Mistake::ClockAhead },
            1 => Fault::WrongStart { host: self.host(), mistake: Mistake::OtherTenantLabel },
            _ => Fault::WrongStart { host: self.host(), mistake: Mistake::NoBucket },
        }
    }

    fn disk(&mut self) -> Fault {
        let host = self.host();
        match self.random.below(10) {
            0 => Fault::SlowDisk { host, ms: self.random.pick([20, 300, 2_000]) },
            1 | 6 => Fault::FailingSync { host },
            2 | 7..=9 => {
                let free_bytes = self.random.pick([0, 0, 3_000]);
                Fault::FullDisk { host: self.in_large_ring(host), free_bytes }
            }
            _ => {
                let what = self.random.pick(DiskFault::ALL);
                Fault::FailingDisk { host, what, permille: self.random.pick([5, 50]) }
            }
        }
    }

    /// This host, or one of the largest ring if its own has only two: such a ring acknowledges
    /// nothing while a disk is full.
    fn in_large_ring(&self, host: usize) -> usize {
        let largest = self.plan.rings.iter().max_by_key(|ring| ring.hosts.len());
        match largest {
            Some(ring) if self.plan.ring_of(host).hosts.len() < 3 => {
                ring.hosts[host % ring.hosts.len()]
            }
            _ => host,
        }
    }

    fn destruction(&mut self) -> Fault {
        let host = match self.plan.profile {
            Profile::BeyondBudget => self.host(),
            _ => self.victims[self.random.index(self.victims.len())],
        };
        match self.random.below(6) {
            0 => Fault::LoseDisk { host },
            1 => Fault::OldDisk { host },
            _ => {
                let area = self.random.weighted([
                    (5, Area::Journal),
                    (1, Area::JournalFolder),
                    (3, Area::Spilled),
                    (2, Area::Chunks),
                    (1, Area::Index),
                    (1, Area::Meta),
                    (2, Area::BlockFolder),
                    (1, Area::RaftLog),
                ]);
                Fault::Damage { host, area }
            }
        }
    }

    fn bucket(&mut self) -> Fault {
        let how = self.random.pick([
            BucketFault::Errors,
            BucketFault::Timeouts,
            BucketFault::ShortReads,
            BucketFault::Multipart,
            BucketFault::LaggingLists,
            BucketFault::Forbidden,
            BucketFault::Unreachable,
            BucketFault::Unreachable,
            BucketFault::Slow,
        ]);
        Fault::Bucket { how }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::fault::KINDS;

    #[test]
    fn every_kind_of_fault_is_drawn_and_counted() {
        let mut drawn = BTreeSet::new();
        for seed in 0..400 {
            let mut random = Random::new(seed);
            let plan = Plan::draw(&mut random, Profile::Default, 2);
            drawn.extend(draw_faults(&mut random, &plan).iter().map(|p| p.fault.kind()));
        }
        assert_eq!(drawn, BTreeSet::from(KINDS));
    }
}
