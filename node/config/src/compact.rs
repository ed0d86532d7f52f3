//! Settings of the jobs in the bucket.

use std::time::Duration;

use storage::bucket::compaction::Retention;

use super::error::{ConfigError, refuse};
use super::table::DefaultValue::Text;
use super::table::{Kind, Section, Setting};
use super::value::{duration, duration_text};
use super::{Config, millis};

/// Compaction, downsampling and retention of the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactConfig {
    /// When jobs run.
    pub mode: CompactMode,
    /// How long raw blocks stay; zero for ever.
    pub retention_raw: Duration,
    /// The same for windows of 5 minutes.
    pub retention_5m: Duration,
    /// The same for windows of an hour.
    pub retention_1h: Duration,
    /// How long a block stays after it was marked for deletion.
    pub delete_delay: Duration,
}

impl CompactConfig {
    pub fn retention(&self) -> Retention {
        Retention {
            raw_ms: millis(self.retention_raw),
            five_minutes_ms: millis(self.retention_5m),
            hour_ms: millis(self.retention_1h),
        }
    }
}

/// When jobs run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CompactMode {
    /// Never.
    Off,
    /// Unless another compactor works in the bucket.
    #[default]
    Auto,
    /// Also beside another one.
    On,
}

const MODES: [(&str, CompactMode); 3] =
    [("off", CompactMode::Off), ("auto", CompactMode::Auto), ("on", CompactMode::On)];

fn mode(text: &str) -> Result<CompactMode, String> {
    let found = MODES.iter().find(|(name, _)| *name == text);
    found.map(|(_, mode)| *mode).ok_or_else(|| "is none of off, auto and on".to_owned())
}

/// Reads a retention of the bucket. People write `6m` for six months.
pub fn retention(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if !time.is_zero() && time < Duration::from_secs(24 * 60 * 60) {
        return Err("is less than 1d; m means minutes, and 0d for ever".to_owned());
    }
    Ok(time)
}

pub(super) const COMPACT: Section = Section {
    heading: "Compaction",
    check,
    settings: &[
        Setting {
            name: "compact",
            kind: Kind::Text,
            default: Text("auto"),
            example: "off",
            help: "Whether this node compacts, downsamples and expires blocks: off, auto, on.",
            more: "auto leaves the bucket to another compactor that has merged granary's blocks in \
                the last three days. off also disables compaction on the node's disk.",
            hidden: false,
            set: |config, values| values.put(&mut config.compact.mode, mode),
            get: |config| {
                let modes = MODES.iter().filter(|(_, mode)| *mode == config.compact.mode);
                modes.map(|(name, _)| (*name).to_owned()).collect()
            },
        },
        Setting {
            name: "retention.resolution-raw",
            kind: Kind::Duration,
            default: Text("0d"),
            example: "90d",
            help: "How long to keep raw samples in the bucket; 0d means forever.",
            more: "Raw samples are kept until the resolutions with a longer retention have their \
                data. Nothing expires while nodes have different retention settings.",
            hidden: false,
            set: |config, values| values.put(&mut config.compact.retention_raw, retention),
            get: |config| vec![duration_text(config.compact.retention_raw)],
        },
        Setting {
            name: "retention.resolution-5m",
            kind: Kind::Duration,
            default: Text("0d"),
            example: "1y",
            help: "How long to keep 5-minute downsampled data; 0d means forever.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.compact.retention_5m, retention),
            get: |config| vec![duration_text(config.compact.retention_5m)],
        },
        Setting {
            name: "retention.resolution-1h",
            kind: Kind::Duration,
            default: Text("0d"),
            example: "5y",
            help: "How long to keep 1-hour downsampled data; 0d means forever.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.compact.retention_1h, retention),
            get: |config| vec![duration_text(config.compact.retention_1h)],
        },
        Setting {
            name: "delete-delay",
            kind: Kind::Duration,
            default: Text("2d"),
            example: "12h",
            help: "How long to keep a block in the bucket after it is marked for deletion.",
            more: "Within this time, a longer retention brings it back, and a deletion of series \
                can be undone. The cluster uses the \
                longest delay of all nodes, and at least ten times --sync-block-duration plus 20s.",
            hidden: false,
            set: |config, values| values.put(&mut config.compact.delete_delay, duration),
            get: |config| vec![duration_text(config.compact.delete_delay)],
        },
    ],
};

fn check(config: &Config) -> Result<(), ConfigError> {
    let CompactConfig { mode, retention_raw, retention_5m, retention_1h, .. } = config.compact;
    let has_retention = [retention_raw, retention_5m, retention_1h].iter().any(|t| !t.is_zero());
    if has_retention && mode == CompactMode::Off {
        return refuse("the bucket's retention would not be applied: leave out --compact=off");
    }
    Ok(())
}
