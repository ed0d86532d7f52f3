//! Makes sure that the merge gets enough samples of an HA pair, and warns of a failover.

use async_trait::async_trait;
use storage::{PackedSeries, Selection};
use tokio::time::Instant;

use super::{SeriesResult, Stage, StringsResult};
use crate::read::context::replica_labels::differ_in;
use crate::read::context::{Notice, ReadContext};

pub(crate) struct HaPairs<S>(pub S);

#[async_trait]
impl<S: Stage> Stage for HaPairs<S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        let began = Instant::now();
        let mut fetched = self.0.series(context, selection).await?;
        let replica_labels = &context.request.labels.replica_labels;
        // To choose a server of a pair, the merge needs its scrape interval and its gaps.
        if selection.latest_only
            && replica_labels.iter().any(|name| differ_in(&fetched.parts, name))
            && fetched.parts.iter().any(has_single_sample)
        {
            drop(fetched);
            let all = Selection { latest_only: false, ..selection.clone() };
            fetched = self.0.series(context, &all).await?;
        }
        let Selection { tenants, end_ms, labels_only, exemplars, .. } = selection;
        let views = &context.sources.views;
        if !labels_only && !exemplars && views.is_switching(tenants, *end_ms, began.elapsed()) {
            fetched.notices.push(Notice::Switching);
        }
        Ok(fetched)
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        self.0.strings(context, name, of).await
    }
}

/// Whether a source may have cut a series down to its latest sample.
fn has_single_sample(part: &PackedSeries) -> bool {
    part.groups().iter().any(|group| {
        let mut chunks = (0..group.len()).flat_map(|index| group.chunks(index));
        chunks.any(|chunk| chunk.min_ms == chunk.max_ms)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::fetch::fakes::{FakeStage, context_with, selection};

    #[tokio::test]
    async fn only_the_latest_samples_of_two_servers_are_read_again_in_full() {
        let context = context_with(|it| it.labels.replica_labels = vec!["replica".to_owned()]);
        let latest = Selection { latest_only: true, ..selection("up") };
        for (servers, expected) in [(&["0"][..], &[true][..]), (&["0", "1"], &[true, false])] {
            let mut inner = FakeStage::default();
            for server in servers {
                inner.replica.add("a", &[("__name__", "up"), ("replica", server)], &[(1, 1.0)]);
            }
            let stage = HaPairs(inner);
            stage.series(&context, &latest).await.unwrap();
            assert_eq!(Vec::from_iter(stage.0.asked().iter().map(|it| it.latest_only)), expected);
        }
    }
}
