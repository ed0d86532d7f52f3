//! Finds the series that a tombstone matches.

use proto::Matcher;
use proto::tombstones::Tombstone;

use super::{Found, Index, SeriesEntry};
use crate::StorageError;

impl Index {
    /// Whether a matching series has a chunk that overlaps the tombstone's time. `of_all` are the
    /// labels that all series of the block get.
    pub(crate) async fn has_deleted(
        &self,
        tombstone: &Tombstone,
        of_all: &[(String, String)],
    ) -> Result<bool, StorageError> {
        let mut has_deleted = false;
        let visited = self.visit_matching(tombstone, of_all, |_, series| {
            has_deleted = series.chunks.iter().any(|c| tombstone.overlaps(c.min_ms, c.max_ms));
            !has_deleted
        });
        visited.await?;
        Ok(has_deleted)
    }

    /// Calls `visit` with the id and the entry of each matching series, until it returns `false`.
    pub(crate) async fn visit_matching(
        &self,
        tombstone: &Tombstone,
        of_all: &[(String, String)],
        mut visit: impl FnMut(u32, &SeriesEntry) -> bool,
    ) -> Result<(), StorageError> {
        let mut spared = Vec::new();
        for selector in &tombstone.except {
            let visited = self.visit_selected(selector, of_all, |id, _| {
                spared.push(id);
                true
            });
            visited.await?;
            spared.sort_unstable();
            spared.dedup();
        }
        let visited = self.visit_selected(&tombstone.matchers, of_all, |id, series| {
            spared.binary_search(&id).is_ok() || visit(id, series)
        });
        visited.await
    }

    async fn visit_selected(
        &self,
        selector: &[Matcher],
        of_all: &[(String, String)],
        mut visit: impl FnMut(u32, &SeriesEntry) -> bool,
    ) -> Result<(), StorageError> {
        let mut matchers = Vec::new();
        for matcher in selector {
            match of_all.iter().find(|(name, _)| name == matcher.name()) {
                Some((_, value)) if !matcher.matches(value) => return Ok(()),
                Some(_) => {}
                None => matchers.push(matcher.clone()),
            }
        }
        let Found { ids, unchecked } = self.select(&matchers).await?;
        for ids in ids.chunks(self.entries_at_once()) {
            let all = self.series(ids, |_| false).await?;
            let texts = self.texts(if unchecked.is_empty() { &[] } else { &all }).await?;
            for (id, series) in ids.iter().zip(&all) {
                if self.matches(&unchecked, &series.labels, &texts)? && !visit(*id, series) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
