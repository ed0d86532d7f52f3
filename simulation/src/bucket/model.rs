//! The samples of a bucket run, and how long each tenant keeps them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use proto::{Labels, TenantName};
use storage::block::{BlockMeta, BlockSpec, ReadOptions, write_block};
use storage::bucket::compaction::{Retention, Retentions};
use storage::chunk::encode;
use ulid::Ulid;

pub const MINUTE_MS: i64 = 60_000;
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
pub const DAY_MS: i64 = 24 * HOUR_MS;
/// The time that a node's block covers.
pub const WINDOW_MS: i64 = 12 * HOUR_MS;
pub const RESOLUTIONS_MS: [i64; 3] = [0, 5 * MINUTE_MS, HOUR_MS];

/// Keeps everything.
pub const KEPT: &str = "kept";
/// Its raw blocks expire before their range is closed.
pub const DOWNSAMPLED: &str = "downsampled";
/// Expires in all resolutions.
pub const EXPIRING: &str = "expiring";
/// Is deleted, and then written again.
pub const DELETED: &str = "deleted";
/// Has only blocks of Thanos.
pub const FOREIGN: &str = "foreign";
pub const TENANTS: [&str; 5] = [KEPT, DOWNSAMPLED, EXPIRING, DELETED, FOREIGN];

/// Samples by the number of their series, and by time.
pub type Samples = BTreeMap<usize, BTreeMap<i64, f64>>;

/// The samples of one series in one window. Blocks have it whole or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece {
    pub tenant: &'static str,
    /// When it was first written to a block.
    pub cut_ms: i64,
    pub start_ms: i64,
    pub series: usize,
    /// Late samples lie between the others.
    pub is_late: bool,
}

impl Piece {
    /// A counter that is reset every 1,000 minutes.
    pub fn samples(self) -> impl Iterator<Item = (i64, f64)> {
        let minutes: &[i64] = if self.is_late { &[10, 41] } else { &[0, 1, 20, 40] };
        let hours = (self.start_ms..self.start_ms + WINDOW_MS).step_by(HOUR_MS as usize);
        let times = hours.flat_map(move |hour| minutes.iter().map(move |m| hour + m * MINUTE_MS));
        times.map(move |time_ms| {
            (time_ms, ((time_ms / MINUTE_MS + 300 * self.series as i64) % 1_000) as f64)
        })
    }

    /// Whether its last sample is within the retention of a resolution.
    pub fn is_kept(self, resolution_ms: i64, now_ms: i64) -> bool {
        let Retention { raw_ms, five_minutes_ms, hour_ms } = retention(self.tenant);
        let kept_ms = match resolution_ms {
            0 => raw_ms,
            HOUR_MS => hour_ms,
            _ => five_minutes_ms,
        };
        kept_ms == 0 || self.samples().any(|(time_ms, _)| time_ms + kept_ms >= now_ms)
    }
}

/// What nodes have written.
#[derive(Default)]
pub struct Model {
    /// The pieces of each block that was cut, and of each part of a split block.
    pub sources: BTreeMap<Ulid, BTreeSet<Piece>>,
    /// When the deletion of [`DELETED`] began.
    pub deleted_ms: Option<i64>,
}

impl Model {
    /// The pieces of a block and of its sources. The parts of a split block share a source that
    /// has none, so a result has their pieces only if it names the parts.
    pub fn pieces_of(&self, meta: &BlockMeta) -> BTreeSet<Piece> {
        let sources = meta.origins().chain([meta.ulid]);
        sources.filter_map(|source| self.sources.get(&source)).flatten().copied().collect()
    }

    pub fn is_deleted(&self, piece: &Piece) -> bool {
        piece.tenant == DELETED && self.deleted_ms.is_some_and(|at_ms| piece.cut_ms <= at_ms)
    }
}

fn retention(tenant: &str) -> Retention {
    let [raw_ms, five_minutes_ms, hour_ms] = match tenant {
        DOWNSAMPLED => [DAY_MS, 6 * DAY_MS, 0],
        EXPIRING => [3 * DAY_MS; 3],
        _ => [0; 3],
    };
    Retention { raw_ms, five_minutes_ms, hour_ms }
}

pub fn retentions() -> Retentions {
    let tenants = TENANTS.map(|tenant| (tenant_name(tenant), retention(tenant))).into();
    Retentions { default: Retention::default(), tenants }
}

pub fn tenant_name(tenant: &str) -> TenantName {
    TenantName::new(tenant).expect("a valid name")
}

pub fn options() -> ReadOptions {
    ReadOptions { tenant_label: "tenant_id".to_owned(), foreign: None, cluster_seed: 7 }
}

pub fn samples_of(pieces: &BTreeSet<Piece>) -> Samples {
    let mut samples = Samples::new();
    for piece in pieces {
        samples.entry(piece.series).or_default().extend(piece.samples());
    }
    samples
}

/// The reverse of the labels that [`write_pieces`] gives a series.
pub fn series_number(labels: &Labels) -> usize {
    labels.get("series").and_then(|text| text.parse().ok()).unwrap_or(usize::MAX)
}

/// Writes a block below `dir`.
pub fn write_pieces(
    files: Arc<dyn Files>,
    dir: &Path,
    spec: BlockSpec,
    pieces: &BTreeSet<Piece>,
) -> BlockMeta {
    let series = samples_of(pieces).into_iter().map(|(number, samples)| {
        let labels = Labels::from_pairs([("__name__", "m"), ("series", &number.to_string())]);
        let chunk = encode(samples).expect("samples in order");
        (labels.expect("valid labels"), Vec::from_iter(chunk))
    });
    let written = write_block(files, dir, spec, series);
    written.expect("the disk has room").expect("a piece has samples")
}
