//! Settings of local storage: the data directory, its blocks and the head.

use std::path::PathBuf;
use std::time::Duration;

use storage::chunk::Packing;
use storage::head::{PARTITIONS_MAX, SEGMENT_BYTES_MIN};

use super::Config;
use super::error::{ConfigError, refuse};
use super::table::DefaultValue::{Computed, Text};
use super::table::{Kind, Section, Setting, Values};
use super::value::{duration, duration_text, path, size, size_text, switch, within};

const DAY: Duration = Duration::from_secs(86_400);
/// Shortest window of a node. The head takes shorter ones, which only the simulator uses.
const WINDOW_MIN: Duration = Duration::from_secs(10);
/// Smallest limit for the memory of a head.
const HEAD_BYTES_MIN: u64 = 16 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TsdbConfig {
    pub path: PathBuf,
    /// How long blocks stay on local disk; at least a window, or zero for ever. If there is a
    /// bucket, a block stays until it is there.
    pub retention: Duration,
    /// Length of a window, the time range of one block; divides a day and is at least 10 s.
    pub window: Duration,
    /// How long past its end a window stays open.
    pub window_grace: Duration,
    /// How often samples of closed windows are cut into a block of their own.
    pub late_part_interval: Duration,
    /// Size of a journal segment: a multiple of 512, 4 MiB to 1 GiB.
    pub wal_segment_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeadConfig {
    /// Partitions, each with a thread of its own; 0 chooses by the number of cores.
    pub partitions: usize,
    /// Most bytes of memory for series and their newest samples.
    pub bytes_max: u64,
}

pub(super) const STORAGE: Section = Section {
    heading: "Local storage",
    check,
    settings: &[
        Setting {
            name: "tsdb.path",
            kind: Kind::Path,
            default: Text("./data"),
            example: "/var/lib/granary",
            help: "Data directory.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.tsdb.path, path),
            get: |config| vec![config.tsdb.path.display().to_string()],
        },
        Setting {
            name: "tsdb.retention",
            kind: Kind::Duration,
            default: Text("15d"),
            example: "30d",
            help: "How long to keep blocks on the local disk.",
            more: "With a bucket, a block is kept at least until it has been uploaded. Without \
                one, older data is gone. 0d keeps blocks forever.",
            hidden: false,
            set: |config, values| values.put(&mut config.tsdb.retention, duration),
            get: |config| vec![duration_text(config.tsdb.retention)],
        },
        Setting {
            name: "tsdb.pack",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Pack compacted local blocks to about half their size.",
            more: "Values stay exact. The bucket and snapshots still get standard blocks. Without \
                this flag, a node rewrites its packed blocks as standard ones.",
            hidden: false,
            set: |config, values| {
                let packs = values.one(switch)?;
                config.packing = if packs { Packing::IfSmaller } else { Packing::Off };
                Ok(())
            },
            get: |config| vec![(config.packing != Packing::Off).to_string()],
        },
        Setting {
            name: "head.partitions",
            kind: Kind::Count,
            default: Text("0"),
            example: "4",
            help: "Number of threads that append to the head; 0 derives it from the cores.",
            more: "",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.head.partitions, |text| within(text, 0, PARTITIONS_MAX))
            },
            get: |config| vec![config.head.partitions.to_string()],
        },
        Setting {
            name: "head.bytes-max",
            kind: Kind::Size,
            default: Computed("half of --memory.limit", |config, _| {
                config.head.bytes_max = config.memory_bytes / 2;
                Ok(())
            }),
            example: "2GiB",
            help: "Memory limit for active series and their newest samples.",
            more: "At 80% the node cuts blocks early to free memory, and at 90% it starts to \
                refuse new series. See docs/how-to/sizing.md for the bytes per series.",
            hidden: false,
            set: |config, values| values.put(&mut config.head.bytes_max, size),
            get: |config| vec![size_text(config.head.bytes_max)],
        },
        Setting {
            name: "tsdb.min-block-duration",
            kind: Kind::Duration,
            default: Text("2h"),
            example: "1m",
            help: "Time range of a block (the window).",
            more: "Must divide a day and be at least 10s. Small values are meant for tests.",
            hidden: true,
            set: |config, values| values.put(&mut config.tsdb.window, duration),
            get: |config| vec![duration_text(config.tsdb.window)],
        },
        Setting {
            name: "tsdb.max-block-duration",
            kind: Kind::Duration,
            default: Computed("--tsdb.min-block-duration", |_, _| Ok(())),
            example: "2h",
            help: "Accepted for Thanos compatibility; must equal the minimum.",
            more: "",
            hidden: true,
            set: |config, values| same_as_window(config, values),
            get: |config| vec![duration_text(config.tsdb.window)],
        },
        Setting {
            name: "tsdb.window-grace",
            kind: Kind::Duration,
            default: Computed("30m, at most a quarter of the window", |config, _| {
                config.tsdb.window_grace =
                    (config.tsdb.window / 4).min(Duration::from_secs(30 * 60));
                Ok(())
            }),
            example: "30m",
            help: "How long a window stays open after its end.",
            more: "Its blocks are written within the next 10 minutes, or within a twelfth of a \
                shorter window, staggered by tenant and node.",
            hidden: true,
            set: |config, values| values.put(&mut config.tsdb.window_grace, duration),
            get: |config| vec![duration_text(config.tsdb.window_grace)],
        },
        Setting {
            name: "tsdb.late-part-interval",
            kind: Kind::Duration,
            default: Computed("15m, at most an eighth of the window", |config, _| {
                config.tsdb.late_part_interval =
                    (config.tsdb.window / 8).min(Duration::from_secs(15 * 60));
                Ok(())
            }),
            example: "15m",
            help: "How often to cut late samples of closed windows into a block.",
            more: "",
            hidden: true,
            set: |config, values| values.put(&mut config.tsdb.late_part_interval, duration),
            get: |config| vec![duration_text(config.tsdb.late_part_interval)],
        },
        Setting {
            name: "tsdb.wal-segment-size",
            kind: Kind::Size,
            default: Text("128MiB"),
            example: "64MiB",
            help: "Size of the journal's segment files, which are preallocated.",
            more: "A multiple of 512 bytes, from 4MiB to 1GiB. Existing segments keep their size.",
            hidden: false,
            set: |config, values| values.put(&mut config.tsdb.wal_segment_bytes, size),
            get: |config| vec![size_text(config.tsdb.wal_segment_bytes)],
        },
    ],
};

fn check(config: &Config) -> Result<(), ConfigError> {
    let tsdb = &config.tsdb;
    let window = duration_text(tsdb.window);
    if tsdb.window < WINDOW_MIN || !DAY.as_millis().is_multiple_of(tsdb.window.as_millis()) {
        return refuse(format!(
            "--tsdb.min-block-duration={window} is no window: it has to divide a day and be at \
             least 10s; take for example 2h, 10m or 1m"
        ));
    }
    if !tsdb.retention.is_zero() && tsdb.retention < tsdb.window {
        return refuse(format!(
            "--tsdb.retention={} is shorter than a block, which is {window} \
             (--tsdb.min-block-duration): raise it to {window} or more, or keep blocks for ever \
             with 0d",
            duration_text(tsdb.retention)
        ));
    }
    if tsdb.late_part_interval.is_zero() {
        return refuse(
            "--tsdb.late-part-interval=0 would cut blocks without end: set it to 1s or more",
        );
    }
    let head = config.head.bytes_max;
    if head < HEAD_BYTES_MIN || head > config.memory_bytes {
        return refuse(format!(
            "--head.bytes-max={} does not fit: take {} to --memory.limit={}",
            size_text(head),
            size_text(HEAD_BYTES_MIN),
            size_text(config.memory_bytes)
        ));
    }
    let segment = tsdb.wal_segment_bytes;
    if !(SEGMENT_BYTES_MIN..=1 << 30).contains(&segment) || !segment.is_multiple_of(512) {
        return refuse(format!(
            "--tsdb.wal-segment-size={} does not fit: take a multiple of 512 bytes from {} to \
             1GiB, for example 128MiB",
            size_text(segment),
            size_text(SEGMENT_BYTES_MIN)
        ));
    }
    Ok(())
}

fn same_as_window(config: &mut Config, values: &Values<'_>) -> Result<(), ConfigError> {
    if values.one(duration)? == config.tsdb.window {
        return Ok(());
    }
    refuse(format!(
        "--tsdb.max-block-duration differs from --tsdb.min-block-duration={}: leave it out, or \
         set both to the same",
        duration_text(config.tsdb.window)
    ))
}
