//! Adds the series of endpoints, such as Thanos sidecars, to those of the cluster.
//!
//! It wraps the stage of deletions, because a deletion applies only to the cluster's own series.

use async_trait::async_trait;
use futures::future::try_join;
use storage::Selection;

use super::{SeriesResult, Stage, StringsResult};
use crate::context::ReadContext;
use crate::sources::endpoints::{Reachable, split_via};

pub(crate) struct WithEndpoints<'r, S> {
    pub stores: Option<&'r Reachable>,
    pub inner: S,
}

#[async_trait]
impl<S: Stage> Stage for WithEndpoints<'_, S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        // A call from another cluster has matchers that name the clusters it has passed.
        let (via, selection) = split_via(selection);
        let own = self.inner.series(context, &selection);
        let Some(stores) = self.stores else { return own.await };
        let others = Box::pin(stores.series(context, &selection, &via));
        let (mut all, others) = try_join(own, others).await?;
        all.add(others);
        Ok(all)
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        let (via, selection) = split_via(of);
        let own = self.inner.strings(context, name, &selection);
        let Some(stores) = self.stores else { return own.await };
        let others = Box::pin(stores.strings(context, name, &selection, &via));
        let (mut all, others) = try_join(own, others).await?;
        all.add(others);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use proto::{MatchOp, Matcher};

    use super::*;
    use crate::fetch::fakes::{FakeStage, context, selection};
    use crate::sources::endpoints::VIA_LABEL;

    #[tokio::test]
    async fn the_clusters_that_a_call_has_passed_are_no_matchers_for_the_inner_stage() {
        let stage = WithEndpoints { stores: None, inner: FakeStage::default() };
        let mut sent = selection("up");
        sent.matchers.push(Matcher::new(VIA_LABEL, MatchOp::NotEqual, "other").unwrap());
        stage.series(&context(), &sent).await.unwrap();
        stage.strings(&context(), "job", &sent).await.unwrap();
        let asked = Vec::from_iter(stage.inner.asked().into_iter().map(|it| it.matchers));
        assert_eq!(asked, [selection("up").matchers, selection("up").matchers]);
    }
}
