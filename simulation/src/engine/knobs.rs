//! The settings of an engine run, which the seed decides.
//!
//! The trace begins with them as `Debug` prints them: renaming a field changes every trace hash.

use crate::random::Random;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Knobs {
    /// Head partitions.
    pub partitions: usize,
    /// Length of a window, milliseconds.
    pub window_ms: i64,
    /// Size of a journal segment.
    pub segment_bytes: u64,
    /// Most bytes that the journal writes with one sync.
    pub group_bytes_max: u64,
    /// Most bytes in the head.
    pub head_bytes_max: u64,
    pub tenants: usize,
    pub series_per_tenant: usize,
    /// Cluster time at the start, milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// Most milliseconds between two operations.
    pub step_ms_max: i64,
    /// Share of operations before which a crash is planned.
    pub crash_percent: u64,
    /// Share of recoveries in which another crash is planned.
    pub recovery_crash_percent: u64,
    /// Whether the journal syncs. If not, it still reports frames as durable, which the oracle must
    /// notice.
    pub syncs: bool,
}

impl Knobs {
    pub fn draw(random: &mut Random, syncs: bool) -> Knobs {
        let window_ms = random.pick([2_000, 10_000, 60_000]);
        Knobs {
            partitions: random.pick([1, 2, 4]),
            window_ms,
            segment_bytes: random.pick([128 << 10, 256 << 10, 512 << 10]),
            group_bytes_max: random.pick([2 << 10, 16 << 10, 1 << 20]),
            head_bytes_max: random.pick([64 << 10, 1 << 30, 1 << 30, 1 << 30]),
            tenants: random.pick([2, 3, 5]),
            series_per_tenant: random.pick([3, 8, 20]),
            start_ms: random.pick([0, 5_000, 1_700_000_000_000]),
            step_ms_max: window_ms / random.pick([5, 20, 60]),
            crash_percent: random.pick([3, 6, 12]),
            recovery_crash_percent: random.pick([0, 30, 60]),
            syncs,
        }
    }
}
