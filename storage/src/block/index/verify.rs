//! Verifies all checksums of an index.

use super::Index;
use crate::StorageError;
use crate::block::BlockStats;
use crate::block::section::read_section;
use crate::block::verify::give_way;

/// Series that are read before other tasks may run.
const STEP_SERIES: usize = 1_024;
/// Postings lists that are read at once.
const STEP_LISTS: usize = 16;
/// Groups of the postings offset table whose lists are read before other tasks may run.
const STEP_GROUPS: usize = 32;

impl Index {
    /// Reads every series and postings list, and compares their numbers with the meta's.
    /// Returns the first and the last time of the chunks.
    pub(crate) async fn verify(&self, stats: &BlockStats) -> Result<[i64; 2], StorageError> {
        let ids = self.all_series().await?;
        let mut chunks = 0u64;
        let mut times = [i64::MAX, i64::MIN];
        let mut series = Vec::new();
        for some in ids.chunks(STEP_SERIES) {
            self.series_into(some, |_| false, &mut series).await?;
            let texts = self.texts(&series).await?;
            let mut before: &[_] = &[];
            for entry in &series {
                for (at, label) in entry.labels.iter().enumerate() {
                    if before.get(at) != Some(label) {
                        self.label(*label, &texts)?;
                    }
                }
                before = &entry.labels;
                chunks += entry.chunks.len() as u64;
                for chunk in &entry.chunks {
                    times = [times[0].min(chunk.min_ms), times[1].max(chunk.max_ms)];
                }
            }
            give_way().await;
        }
        let found = (ids.len() as u64, chunks);
        if found != (stats.num_series, stats.num_chunks) {
            let (series, chunks) = found;
            let reason =
                format!("it has {series} series and {chunks} chunks, the meta says others");
            return Err(StorageError::corrupt(self.source.name(), reason));
        }
        self.verify_label_sections().await?;
        let groups: Vec<usize> = self.table.groups().collect();
        for some in groups.chunks(STEP_GROUPS) {
            let mut lists = Vec::new();
            self.table.read(&self.source, some, |entry| lists.push(entry.list)).await?;
            for some in lists.chunks(STEP_LISTS) {
                self.read_lists(some, &mut Vec::new()).await?;
            }
            give_way().await;
        }
        Ok(times)
    }

    /// Reads the label indices and their offset table, which only older readers use. The indices
    /// are in front of the postings.
    async fn verify_label_sections(&self) -> Result<(), StorageError> {
        let [_, _, first, table, postings, _] = self.contents;
        let mut at = first.checked_next_multiple_of(4).unwrap_or(0);
        while at != 0 && at < postings {
            let bytes = read_section(&self.source, at).await?.len() as u64;
            at = (at + 4 + bytes + 4).next_multiple_of(4);
        }
        if table != 0 {
            read_section(&self.source, table).await?;
        }
        Ok(())
    }
}
