//! Rewrites a block that Prometheus and Thanos read, but granary would not.
//!
//! Older releases of Mimir, Cortex and Thanos stored labels that are not UTF-8, out of order,
//! repeated or empty, and chunks outside the time of their block.

use std::path::Path;

use proto::Labels;

use super::local::{OpenBlock, open_files};
use super::series::{NewBlock, UNNAMED};
use super::{DAY_MS, Importer, Progress};
use crate::StorageError;
use crate::block::BlockMeta;
use crate::block::ahead::ReadAhead;
use crate::block::index::LenientIndex;

const AHEAD_BYTES_MAX: u64 = 1 << 20;

impl Importer<'_> {
    /// Verifies the block in `dir`, or else a repaired copy below `scratch`, to which it then fits
    /// `meta`.
    pub(super) async fn verified_or_repaired(
        &mut self,
        dir: &Path,
        local: &BlockMeta,
        meta: &mut BlockMeta,
        scratch: Option<&Path>,
    ) -> Result<OpenBlock, StorageError> {
        let verified = OpenBlock::verified(self.files.as_ref(), dir, local).await;
        let is_damaged = matches!(verified, Err(StorageError::Corrupt { .. }));
        let Some(scratch) = scratch.filter(|_| is_damaged && local.resolution_ms() == 0) else {
            return verified;
        };
        let folder = scratch.join("repair");
        let failed = StorageError::failed("write a block to", folder.display());
        self.files.create_dir_all(&folder).map_err(&failed)?;
        let repaired = self.repaired(dir, local, meta, &folder).await;
        // Its files stay open.
        self.files.remove_dir_all(&folder).map_err(&failed)?;
        repaired.transpose().unwrap_or(verified)
    }

    /// `None` if the block has other faults than those of this module.
    async fn repaired(
        &mut self,
        dir: &Path,
        local: &BlockMeta,
        meta: &mut BlockMeta,
        folder: &Path,
    ) -> Result<Option<OpenBlock>, StorageError> {
        let (_, mut segments) = open_files(self.files.as_ref(), dir)?;
        let Some(index) = segments.pop() else { return Ok(None) };
        let Ok(index) = LenientIndex::open(index).await else { return Ok(None) };
        let Some(Survey { series, example }) = survey(&index, local).await? else {
            return Ok(None);
        };
        let mut block = NewBlock::create(self.files.clone(), folder)?;
        let mut segments = ReadAhead::new(segments, AHEAD_BYTES_MAX);
        for equal in series.chunk_by(|a, b| a.0 == b.0) {
            let mut chunks = Vec::new();
            for (_, offset) in equal {
                for location in index.series_at(*offset).await?.chunks {
                    chunks.push(segments.chunk(location).await?);
                }
            }
            block.add(&equal[0].0, chunks)?;
        }
        let Some(copy) = block.finish()? else { return Ok(None) };
        if copy.min_time < meta.min_time.saturating_sub(DAY_MS)
            || copy.max_time > meta.max_time.saturating_add(DAY_MS)
        {
            let why = "it has samples over a day outside of its time, so it would not expire";
            return Err(StorageError::Invalid(why.to_owned()));
        }
        let written = folder.join(UNNAMED.to_string());
        let block = OpenBlock::verified(self.files.as_ref(), &written, &copy).await?;
        meta.min_time = meta.min_time.min(copy.min_time);
        meta.max_time = meta.max_time.max(copy.max_time);
        meta.stats = copy.stats;
        meta.thanos.get_or_insert_default().index_stats =
            copy.thanos.unwrap_or_default().index_stats;
        (self.report)(Progress::Warning(format!(
            "a block is repaired, because it has invalid labels or samples outside of its time, \
             as in the series that is now {example}"
        )));
        Ok(Some(block))
    }
}

struct Survey {
    /// The new labels of all series in their order, each with its offset in the index.
    series: Vec<(Labels, u64)>,
    /// One that needs the repair.
    example: Labels,
}

/// `None` if no series needs a repair, or if the index is not the one that the meta describes.
async fn survey(index: &LenientIndex, meta: &BlockMeta) -> Result<Option<Survey>, StorageError> {
    let mut series = Vec::new();
    let mut example = None;
    let mut chunks = 0;
    let mut offset = index.series.start;
    while offset < index.series.end {
        let found = index.series_at(offset).await?;
        let labels = valid_labels(&found.labels)?;
        let own = labels.iter().map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
        let is_outside = |time_ms| !(meta.min_time..=meta.max_time).contains(&time_ms);
        if !own.eq(found.labels.iter().copied())
            || found.chunks.iter().any(|it| is_outside(it.min_ms) || is_outside(it.max_ms))
        {
            example.get_or_insert_with(|| labels.clone());
        }
        series.push((labels, offset));
        chunks += found.chunks_named;
        offset = found.next;
    }
    let is_whole = series.len() as u64 == meta.stats.num_series && chunks == meta.stats.num_chunks;
    series.sort_unstable();
    Ok(example.filter(|_| is_whole).map(|example| Survey { series, example }))
}

fn valid_labels(labels: &[[&[u8]; 2]]) -> Result<Labels, StorageError> {
    let texts = labels.iter().map(|[name, value]| (escaped(name, r"\x"), escaped(value, r"\x")));
    let mut pairs = Vec::from_iter(texts);
    pairs.sort();
    pairs.dedup();
    let name = pairs.iter().find(|(name, _)| name == "__name__").cloned().unwrap_or_default().1;
    Labels::from_pairs(pairs).map_err(|error| {
        StorageError::Invalid(format!("a series of the metric {name:.200} is invalid: {error}"))
    })
}

/// Each byte that is not UTF-8 becomes `mark` and two hex digits.
pub(super) fn escaped(bytes: &[u8], mark: &str) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("{mark}{byte:02x}")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_repaired_unless_one_has_two_values() {
        let labels: [[&[u8]; 2]; 4] = [[b"z", b"caf\xe9"], [b"a", b"1"], [b"a", b"1"], [b"e", b""]];
        let wanted = Labels::from_pairs([("a", "1"), ("z", r"caf\xe9")]).unwrap();
        assert_eq!(valid_labels(&labels).unwrap(), wanted);
        let error = valid_labels(&[[b"__name__", b"up"], [b"a", b"1"], [b"a", b"2"]]).unwrap_err();
        assert!(error.to_string().contains("the metric up is invalid"), "{error}");
    }
}
