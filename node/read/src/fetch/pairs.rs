//! Makes sure that the merge gets enough samples of an HA pair.

use async_trait::async_trait;
use storage::Selection;

use super::{SeriesResult, Stage, StringsResult};
use crate::context::ReadContext;
use crate::context::replica_labels::have_several_servers;

pub(crate) struct HaPairs<S> {
    /// How much time the rule for HA pairs needs before a selection, and after it.
    pub margins_ms: [i64; 2],
    pub inner: S,
}

#[async_trait]
impl<S: Stage> Stage for HaPairs<S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        let rules = &context.request.labels;
        let mut wide = Selection { latest_only: false, ..selection.clone() };
        if !rules.replica_labels.is_empty() {
            wide.start_ms = wide.start_ms.saturating_sub(self.margins_ms[0]);
            wide.end_ms = wide.end_ms.saturating_add(self.margins_ms[1]);
        }
        // The latest samples are far cheaper, and they suffice for a single server.
        let first = if selection.latest_only { selection } else { &wide };
        let mut fetched = self.inner.series(context, first).await?;
        if selection.latest_only && have_several_servers(&fetched.parts, rules) {
            drop(fetched);
            fetched = self.inner.series(context, &wide).await?;
        }
        Ok(fetched)
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        self.inner.strings(context, name, of).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::fakes::{FakeStage, context_with, selection};

    #[tokio::test]
    async fn a_series_with_its_own_tenants_label_counts_as_another_server() {
        let context = context_with(|it| {
            it.labels.tenant_label = "team".to_owned();
            it.labels.hides_tenant = true;
        });
        let mut inner = FakeStage::default();
        for tenant in ["", "a"] {
            inner.replica.add("a", &[("__name__", "up"), ("team", tenant)], &[(1, 1.0)]);
        }
        let stage = HaPairs { margins_ms: [5, 0], inner };
        stage.series(&context, &Selection { latest_only: true, ..selection("up") }).await.unwrap();
        assert!(!stage.inner.asked()[1].latest_only);
    }

    #[tokio::test]
    async fn only_the_latest_samples_of_two_servers_are_read_again_in_full() {
        let context = context_with(|it| it.labels.replica_labels = vec!["replica".to_owned()]);
        let latest = Selection { latest_only: true, ..selection("up") };
        let cheap = (true, latest.start_ms);
        let twice = [cheap, (false, latest.start_ms.saturating_sub(5))];
        for (servers, expected) in
            [(&["0"][..], &[cheap][..]), (&["0", "1"], &twice), (&["0", ""], &twice)]
        {
            let mut inner = FakeStage::default();
            for server in servers {
                inner.replica.add("a", &[("__name__", "up"), ("replica", server)], &[(1, 1.0)]);
            }
            let stage = HaPairs { margins_ms: [5, 0], inner };
            stage.series(&context, &latest).await.unwrap();
            let asked = stage.inner.asked();
            assert_eq!(
                Vec::from_iter(asked.iter().map(|it| (it.latest_only, it.start_ms))),
                expected
            );
        }
    }
}
