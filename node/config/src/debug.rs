//! Settings for tests. Neither the help nor `docs/flags.md` shows them.

use std::time::Duration;

use super::table::DefaultValue::Unset;
use super::table::{Kind, Setting};
use super::value::{duration_text, lasting, switch, within};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Raft counts in whole milliseconds, so its heartbeat must not shrink to zero.
const SPEED_UP_MAX: u32 = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DebugConfig {
    /// How often the node looks for changes in its files of secrets, users and limits.
    pub reload_interval: Duration,
    /// Divisor of the cluster's timings; at least 1.
    pub speed_up: u32,
    /// The range of merged blocks in place of 2 days.
    pub compact_range: Option<Duration>,
}

impl Default for DebugConfig {
    fn default() -> DebugConfig {
        DebugConfig { reload_interval: RELOAD_INTERVAL, speed_up: 1, compact_range: None }
    }
}

/// Their defaults count as unset, which keeps them out of `granary config print`.
pub(super) const DEBUG: &[Setting] = &[
    Setting {
        name: "debug.reload-interval",
        kind: Kind::Duration,
        default: Unset,
        example: "200ms",
        help: "How often the node checks its files for changes.",
        more: "",
        hidden: true,
        set: |config, values| values.put(&mut config.debug.reload_interval, lasting),
        get: |config| {
            let interval = config.debug.reload_interval;
            if interval == RELOAD_INTERVAL { Vec::new() } else { vec![duration_text(interval)] }
        },
    },
    Setting {
        name: "debug.speed-up",
        kind: Kind::Count,
        default: Unset,
        example: "4",
        help: "Divides the times of heartbeats, elections and leases.",
        more: "",
        hidden: true,
        set: |config, values| {
            values.put(&mut config.debug.speed_up, |text| within(text, 1, SPEED_UP_MAX))
        },
        get: |config| match config.debug.speed_up {
            1 => Vec::new(),
            factor => vec![factor.to_string()],
        },
    },
    Setting {
        name: "debug.compact-range",
        kind: Kind::Duration,
        default: Unset,
        example: "10m",
        help: "Compacts ranges of this length instead of two days.",
        more: "",
        hidden: true,
        set: |config, values| {
            values.put(&mut config.debug.compact_range, |text| lasting(text).map(Some))
        },
        get: |config| Vec::from_iter(config.debug.compact_range.map(duration_text)),
    },
    Setting {
        name: "debug.split-queries",
        kind: Kind::Bool,
        default: Unset,
        example: "true",
        help: "Evaluates every query in pieces, however small it is.",
        more: "",
        hidden: true,
        set: |config, values| values.put(&mut config.splits_all_queries, switch),
        get: |config| Vec::from_iter(config.splits_all_queries.then(|| true.to_string())),
    },
    Setting {
        name: "debug.heartbeat-period",
        kind: Kind::Duration,
        default: Unset,
        example: "2s",
        help: "Shortens the time between heartbeats in the bucket, and so the wait after a start.",
        more: "",
        hidden: true,
        set: |config, values| values.put(&mut config.heartbeat_period, |it| lasting(it).map(Some)),
        get: |config| Vec::from_iter(config.heartbeat_period.map(duration_text)),
    },
];
