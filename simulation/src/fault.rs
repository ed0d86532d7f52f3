//! The faults of a run: what can be done to a cluster, when, and for how long.
//!
//! The trace contains plans and faults as `Debug` prints them: renaming a variant or a field
//! changes the trace hash of every run.

use std::fmt;

use crate::world::disk::{Area, Barrier, CrashKind, DiskFault};
use crate::world::store::BucketFault;

/// A fault. Hosts and rings are indexes of the plan.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// No message passes between the hosts of `side` and all others.
    Partition { side: Vec<usize> },
    /// Messages from one host to another get lost; the other way they pass.
    PartitionOneWay { from: usize, to: usize },
    /// Clients cannot reach a host; the other hosts can.
    CutClients { host: usize },
    /// Nothing reaches or leaves a host, no connection is reset, and everything arrives later. For
    /// the others this looks like a paused process.
    Hold { host: usize },
    /// Messages between two hosts take up to `ms`.
    Latency { a: usize, b: usize, ms: u64 },
    /// Some messages between two hosts get lost, which breaks connections.
    Loss { a: usize, b: usize, percent: u64 },
    /// Some calls of a host to others are made twice.
    Duplicate { host: usize, percent: u64 },
    /// A host loses power or its process is killed; it starts again when the fault ends.
    Crash { host: usize, kind: CrashKind },
    /// All hosts of a ring crash at once.
    CrashRing { ring: usize, kind: CrashKind },
    /// Two hosts of a ring crash and start again together: too many for complete answers.
    CrashTwo { pair: [usize; 2], kind: CrashKind },
    /// A host crashes several times, shortly after each start.
    CrashLoop { host: usize, times: u32 },
    /// A host crashes when its node reaches a place in its code for the `nth` time.
    CrashAt { host: usize, barrier: Barrier, nth: u64 },
    /// A node stops as after SIGTERM, and is started again.
    Restart { host: usize },
    /// All nodes restart, one after the other.
    RollingRestart,
    /// The wall clock of a host is off; negative is behind.
    Skew { host: usize, ms: i64 },
    /// Every write and fsync takes this long.
    SlowDisk { host: usize, ms: u64 },
    /// Some operations of a disk fail.
    FailingDisk { host: usize, what: DiskFault, permille: u64 },
    /// The next fsyncs fail, and the disk forgets what they should have made durable.
    FailingSync { host: usize },
    /// A disk is full but for `free_bytes`.
    FullDisk { host: usize, free_bytes: u64 },
    /// A file is damaged while the node is down.
    Damage { host: usize, area: Area },
    /// A disk is lost; the node starts again with an empty one.
    LoseDisk { host: usize },
    /// The disks of all hosts are lost in turn, from host `first` on: the next one as soon as the
    /// node that replaces the last one is ready.
    LoseDisks { first: usize },
    /// A lost disk comes back for a while, with a node that another one has replaced.
    ReturnDisk { host: usize },
    /// The number of voters changes, and the network splits meanwhile.
    SplitVoters,
    /// Most voters are lost with their disks, and the cluster is recovered on a survivor.
    LoseMajority,
    /// When the fault ends, the disk is replaced by a copy from its beginning.
    OldDisk { host: usize },
    /// The bucket misbehaves.
    Bucket { how: BucketFault },
    /// A new host joins a ring.
    Join { ring: usize },
    /// A node leaves the cluster, and an empty one comes in its place.
    Drain { host: usize },
    /// A caller says wrong things to a host in the name of another one.
    Lie { to: usize, about: usize },
    /// A host has another file of limits than the others.
    OtherLimits { host: usize },
    /// A node restarts with a mistake, and once more without it when the fault ends.
    WrongStart { host: usize, mistake: Mistake },
    /// All hosts of a zone crash at once.
    CrashZone { zone: usize, kind: CrashKind },
    /// A zone is down, and its nodes start again with empty disks.
    LoseZone { zone: usize },
}

/// What an operator gets wrong at a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    NoBucket,
    OtherTenantLabel,
    /// The clock is a month ahead.
    ClockAhead,
    NoZone,
    /// The node names this zone, which may not be its own.
    Zone(usize),
}

/// Every kind of fault, as runs count it, in the order of [`Fault`].
pub const KINDS: [&str; 46] = [
    "partition",
    "one-way partition",
    "clients cut off",
    "hold and release",
    "latency",
    "loss",
    "duplicated calls",
    "power cut",
    "torn power cut",
    "process kill",
    "crash of a ring",
    "crash of two",
    "crash loop",
    "crash at a barrier",
    "restart",
    "rolling restart",
    "clock skew",
    "slow disk",
    "failing reads",
    "failing writes",
    "failing metadata",
    "failing fsync",
    "full disk",
    "damage at rest",
    "lost disk",
    "disks lost in turn",
    "lost disk returns",
    "split while voters change",
    "old disk",
    "bucket errors",
    "bucket timeouts",
    "bucket short reads",
    "bucket multipart",
    "bucket lagging lists",
    "bucket credentials",
    "bucket unreachable",
    "bucket slow",
    "join",
    "drain",
    "lying member",
    "files that differ",
    "start without the bucket",
    "start with another tenant label",
    "start with a clock far ahead",
    "block removed by hand",
    "journal removed by hand",
];

/// The kinds that only the profile `zones` has.
pub const ZONE_KINDS: [&str; 3] = ["crash of a zone", "lost zone", "start in another zone"];

impl Fault {
    /// The kind, as runs count it.
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Partition { .. } => "partition",
            Fault::PartitionOneWay { .. } => "one-way partition",
            Fault::CutClients { .. } => "clients cut off",
            Fault::Hold { .. } => "hold and release",
            Fault::Latency { .. } => "latency",
            Fault::Loss { .. } => "loss",
            Fault::Duplicate { .. } => "duplicated calls",
            Fault::Crash { kind, .. } => kind.name(),
            Fault::CrashRing { .. } => "crash of a ring",
            Fault::CrashTwo { .. } => "crash of two",
            Fault::CrashLoop { .. } => "crash loop",
            Fault::CrashAt { .. } => "crash at a barrier",
            Fault::Restart { .. } => "restart",
            Fault::RollingRestart => "rolling restart",
            Fault::Skew { .. } => "clock skew",
            Fault::SlowDisk { .. } => "slow disk",
            Fault::FailingDisk { what, .. } => what.name(),
            Fault::FailingSync { .. } => "failing fsync",
            Fault::FullDisk { .. } => "full disk",
            Fault::Damage { area: Area::BlockFolder, .. } => "block removed by hand",
            Fault::Damage { area: Area::JournalFolder, .. } => "journal removed by hand",
            Fault::Damage { .. } => "damage at rest",
            Fault::LoseDisk { .. } => "lost disk",
            Fault::LoseDisks { .. } => "disks lost in turn",
            Fault::ReturnDisk { .. } => "lost disk returns",
            Fault::SplitVoters => "split while voters change",
            Fault::OldDisk { .. } => "old disk",
            Fault::Bucket { how } => how.name(),
            Fault::Join { .. } => "join",
            Fault::Drain { .. } => "drain",
            Fault::Lie { .. } => "lying member",
            Fault::OtherLimits { .. } => "files that differ",
            Fault::WrongStart { mistake, .. } => match mistake {
                Mistake::NoBucket => "start without the bucket",
                Mistake::OtherTenantLabel => "start with another tenant label",
                Mistake::ClockAhead => "start with a clock far ahead",
                Mistake::NoZone | Mistake::Zone(_) => "start in another zone",
            },
            Fault::CrashZone { .. } => "crash of a zone",
            Fault::LoseZone { .. } => "lost zone",
            Fault::LoseMajority => "majority lost",
        }
    }

    /// Whether it is counted when it strikes, and not when it begins.
    pub fn is_counted_late(&self) -> bool {
        matches!(
            self,
            Fault::Bucket { .. }
                | Fault::OldDisk { .. }
                | Fault::LoseDisks { .. }
                | Fault::ReturnDisk { .. }
                | Fault::SplitVoters
                | Fault::LoseZone { .. }
                | Fault::LoseMajority
        )
    }
}

/// A fault of a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    /// When it begins, in milliseconds after the phase of faults began.
    pub at_ms: i64,
    pub lasts_ms: i64,
    pub fault: Fault,
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} ms for {} ms: {:?}", self.at_ms, self.lasts_ms, self.fault)
    }
}
