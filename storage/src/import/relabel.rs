//! Writes a block again with some of its external labels on the series.
//!
//! Readers let an external label replace a series' own label of that name. In remote write the own
//! label wins, and an imported series must continue there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::Labels;
use ulid::Ulid;

use super::local::OpenBlock;
use crate::block::ahead::ReadAhead;
use crate::block::index::Index;
use crate::block::{BlockMeta, BlockSpec, BlockWriter};
use crate::{Chunk, StorageError};

/// Names the folder of the copy.
const COPY: Ulid = Ulid(1);
const AHEAD_BYTES_MAX: u64 = 1 << 20;

/// Writes a copy below `scratch` in which each series has those of `labels` that it lacked, and the
/// chunks that `keep` leaves it. Returns its folder and its meta, unless nothing is left.
pub(super) async fn with_labels(
    block: OpenBlock,
    labels: &BTreeMap<String, String>,
    files: &Arc<dyn Files>,
    scratch: &Path,
    keep: impl Fn(&Labels, Vec<Chunk>) -> Result<Vec<Chunk>, StorageError>,
) -> Result<Option<(PathBuf, BlockMeta)>, StorageError> {
    let OpenBlock { index, segments, .. } = block;
    let series = sorted_series(&index, labels).await?;
    let spec =
        BlockSpec { ulid: COPY, labels: BTreeMap::new(), extension: serde_json::Value::Null };
    let mut writer = BlockWriter::create(files.clone(), scratch, spec)?;
    let mut segments = ReadAhead::new(segments, AHEAD_BYTES_MAX);
    // A series without a label may become equal to one that has it.
    for equal in series.chunk_by(|a, b| a.0 == b.0) {
        let ids: Vec<u32> = equal.iter().map(|(_, id)| *id).collect();
        let mut chunks = Vec::new();
        for entry in index.series(&ids, |_| false).await? {
            for location in entry.chunks {
                chunks.push(segments.chunk(location).await?);
            }
        }
        writer.add(&equal[0].0, keep(&equal[0].0, chunks)?)?;
    }
    Ok(writer.finish()?.map(|meta| (scratch.join(COPY.to_string()), meta)))
}

/// The new labels of all series in their order, each with the id of the series in the index.
async fn sorted_series(
    index: &Index,
    labels: &BTreeMap<String, String>,
) -> Result<Vec<(Labels, u32)>, StorageError> {
    let mut series = Vec::new();
    for ids in index.select(&[]).await?.ids.chunks(index.entries_at_once()) {
        let entries = index.series(ids, |_| false).await?;
        let texts = index.texts(&entries).await?;
        for (entry, id) in entries.iter().zip(ids) {
            let mut pairs: BTreeMap<&str, &str> =
                labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            for label in &entry.labels {
                let (name, value) = index.label(*label, &texts)?;
                pairs.insert(name, value);
            }
            let labels = Labels::from_pairs(pairs).map_err(|error| {
                StorageError::Invalid(format!("a series cannot get the external labels: {error}"))
            })?;
            series.push((labels, *id));
        }
    }
    series.sort_unstable();
    Ok(series)
}
