//! Settings of the bucket.

use std::time::Duration;

use storage::objstore::ObjstoreConfig;

use super::Config;
use super::error::{ConfigError, refuse};
use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting, Values};
use super::value::{
    duration, duration_text, not_empty, path, path_text, size, size_or_zero, size_text, switch,
    time_bound,
};

/// Smallest part that S3 takes.
pub const PART_BYTES_MIN: u64 = 5 << 20;
/// A part is in memory as a whole, and one blocking call reads it.
pub const PART_BYTES_MAX: u64 = 128 << 20;

/// Memory for what was read from the bucket, with [`CACHE_SHARE`] times as much or more in all.
const CACHE_BYTES: u64 = 256 << 20;
const CACHE_SHARE: u64 = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreConfig {
    /// Memory for index and chunk bytes read from the bucket.
    pub cache_bytes: u64,
    /// Disk space for the same.
    pub disk_cache_bytes: u64,
    /// Largest file that is uploaded in one request; larger ones go in parts of this size.
    pub part_bytes: u64,
    /// All nodes see the directory that is the bucket.
    pub shared_directory: bool,
    /// How often the bucket is listed and uploads are tried again.
    pub sync_interval: Duration,
    /// Changes nothing; only Thanos needs it.
    pub min_time: Option<TimeBound>,
    /// Changes nothing; only Thanos needs it.
    pub max_time: Option<TimeBound>,
}

/// One end of the time range that a node of Thanos serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeBound {
    /// Milliseconds since 1970.
    At(i64),
    /// Milliseconds relative to cluster time at the moment of asking; negative is the past.
    FromNow(i64),
}

/// Where blocks are uploaded to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum BucketConfig {
    /// No bucket: blocks stay on the node until their retention ends.
    #[default]
    Absent,
    /// Thanos' objstore YAML as it was given; it may hold secrets.
    Objstore(String),
}

pub(super) const BUCKET: Section = Section {
    heading: "Bucket",
    check,
    settings: &[
        Setting {
            name: "objstore.config",
            kind: Kind::Yaml,
            default: Unset,
            example: "{type: FILESYSTEM, config: {directory: /mnt/bucket}}",
            help: "Object storage configuration, in Thanos' YAML format.",
            more: "Without a bucket, data is deleted after --tsdb.retention. Prefer \
                --objstore.config-file, because flags are visible in process lists and this one \
                can contain secrets.",
            hidden: false,
            set: |config, values| {
                config.bucket = BucketConfig::Objstore(values.one(not_empty)?);
                Ok(())
            },
            get: |config| match &config.bucket {
                BucketConfig::Objstore(yaml) if config.bucket_file.as_os_str().is_empty() => {
                    vec![yaml.clone()]
                }
                BucketConfig::Objstore(_) | BucketConfig::Absent => Vec::new(),
            },
        },
        Setting {
            name: "objstore.config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/bucket.yml",
            help: "File with the object storage configuration, in Thanos' YAML format.",
            more: "New credentials in it take effect without a restart.",
            hidden: false,
            set: read_bucket_file,
            get: |config| path_text(&config.bucket_file),
        },
        Setting {
            name: "objstore.shared-directory",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Confirm that all nodes mount the same directory as their bucket.",
            more: "All nodes of a cluster must share one bucket, so a FILESYSTEM bucket requires \
                this flag if --cluster.seeds is set.",
            hidden: false,
            set: |config, values| values.put(&mut config.store.shared_directory, switch),
            get: |config| vec![config.store.shared_directory.to_string()],
        },
        Setting {
            name: "objstore.part-size",
            kind: Kind::Size,
            default: Text("16MiB"),
            example: "64MiB",
            help: "Part size for multipart uploads.",
            more: "From 5MiB to 128MiB. S3 allows 10,000 parts per file.",
            hidden: false,
            set: |config, values| values.put(&mut config.store.part_bytes, size),
            get: |config| vec![size_text(config.store.part_bytes)],
        },
        Setting {
            name: "store.cache-bytes",
            kind: Kind::Size,
            default: Computed("256MiB, or less if --memory.limit is below 8GiB", |config, _| {
                config.store.cache_bytes = CACHE_BYTES.min(config.memory_bytes / CACHE_SHARE);
                Ok(())
            }),
            example: "1GiB",
            help: "Size of the in-memory cache for bucket reads.",
            more: "Half holds parts of indexes and chunks. The other half holds the index headers \
                of open blocks, which take up to a few MB for a block with a million series.",
            hidden: false,
            set: |config, values| values.put(&mut config.store.cache_bytes, size),
            get: |config| vec![size_text(config.store.cache_bytes)],
        },
        Setting {
            name: "store.disk-cache-bytes",
            kind: Kind::Size,
            default: Text("10GiB"),
            example: "50GiB",
            help: "Size of the disk cache for bucket reads.",
            more: "The cache is in bucket-pages under --tsdb.path and survives restarts. It uses \
                at most a tenth of the free space, so it shrinks as the disk fills up. Less \
                than 1MiB disables it.",
            hidden: false,
            set: |config, values| values.put(&mut config.store.disk_cache_bytes, size_or_zero),
            get: |config| vec![size_text(config.store.disk_cache_bytes)],
        },
        Setting {
            name: "sync-block-duration",
            kind: Kind::Duration,
            default: Text("30s"),
            example: "1m",
            help: "How often to list the bucket and retry failed uploads.",
            more: "A local block is deleted only after it has been in the bucket for ten times \
                this long, so that every node has listed it. A node with an older listing \
                fails the queries that need the bucket.",
            hidden: false,
            set: |config, values| values.put(&mut config.store.sync_interval, duration),
            get: |config| vec![duration_text(config.store.sync_interval)],
        },
        Setting {
            name: "min-time",
            kind: Kind::Time,
            default: Unset,
            example: "-6w",
            help: "Accepted for Thanos compatibility, with a warning; has no effect.",
            more: "Nodes work out which data they need from the bucket.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.store.min_time, |text| time_bound(text).map(Some))
            },
            get: |config| config.store.min_time.iter().map(TimeBound::to_string).collect(),
        },
        Setting {
            name: "max-time",
            kind: Kind::Time,
            default: Unset,
            example: "-2w",
            help: "Accepted for Thanos compatibility, with a warning; has no effect.",
            more: "Nodes work out which data they need from the bucket.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.store.max_time, |text| time_bound(text).map(Some))
            },
            get: |config| config.store.max_time.iter().map(TimeBound::to_string).collect(),
        },
    ],
};

fn check(config: &Config) -> Result<(), ConfigError> {
    let part = config.store.part_bytes;
    if !(PART_BYTES_MIN..=PART_BYTES_MAX).contains(&part) {
        return refuse(format!(
            "--objstore.part-size={} does not fit: S3 takes parts from 5MiB on, and a part is \
             held in memory, read at once; take 5MiB to 128MiB, for example 16MiB",
            size_text(part)
        ));
    }
    check_directory(config)
}

/// Each node of a cluster with a directory of its own as the bucket would miss what others upload.
fn check_directory(config: &Config) -> Result<(), ConfigError> {
    let BucketConfig::Objstore(yaml) = &config.bucket else { return Ok(()) };
    // A configuration that cannot be read is refused when the bucket is opened.
    let is_directory = ObjstoreConfig::parse(yaml).is_ok_and(|parsed| parsed.is_directory());
    if !is_directory || config.store.shared_directory || config.cluster.seeds.is_empty() {
        return Ok(());
    }
    refuse(
        "--objstore.config is a directory, but --cluster.seeds names other nodes, which must see \
         the same bucket: set --objstore.shared-directory if it is mounted on all of them, else \
         take an S3 bucket or none",
    )
}

fn read_bucket_file(config: &mut Config, values: &Values<'_>) -> Result<(), ConfigError> {
    if config.bucket != BucketConfig::Absent {
        return refuse("--objstore.config and --objstore.config-file are both set: leave one out");
    }
    let path = values.one(path)?;
    match (values.inputs.read)(&path) {
        Ok(yaml) => config.bucket = BucketConfig::Objstore(yaml),
        Err(error) => {
            let flag = "--objstore.config-file".to_owned();
            return Err(ConfigError::Read { flag, path, error });
        }
    }
    config.bucket_file = path;
    Ok(())
}
