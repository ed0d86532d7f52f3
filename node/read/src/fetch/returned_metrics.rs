//! Collects the metrics that a selector without a metric name returns, so that they count as read.
//! A selector with a name counts before it is read, even if it finds nothing.

use std::collections::BTreeSet;

use async_trait::async_trait;
use proto::labels::METRIC_NAME;
use storage::{PackedSeries, Selection};
use telemetry::tracking::reads::CountsFor;

use super::{SeriesResult, Stage, StringsResult};
use crate::context::{ReadContext, ReturnedMetrics};

pub(crate) struct CountReads<S>(pub S);

#[async_trait]
impl<S: Stage> Stage for CountReads<S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        let fetched = self.0.series(context, selection).await?;
        if !is_counted(context, selection) {
            return Ok(fetched);
        }
        let slot = context.slot.clone();
        let counted = context.compute(move || {
            fetched.parts.iter().for_each(|part| slot.add_returned(metrics_in(part)));
            fetched
        });
        counted.await
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        let fetched = self.0.strings(context, name, of).await?;
        if name == METRIC_NAME && is_counted(context, of) {
            let names = fetched.parts.iter().flatten();
            context.slot.add_returned(names.map(|name| (None, name.clone())).collect());
        }
        Ok(fetched)
    }
}

/// The engine adds matchers to divide a large query, so only the slot knows whether the reader
/// has sent such a selector.
fn is_counted(context: &ReadContext, selection: &Selection) -> bool {
    context.slot.collects_returned()
        && match CountsFor::of(&selection.matchers) {
            CountsFor::Returned => true,
            CountsFor::Named(_) => context.slot.is_piece(),
            CountsFor::Nothing => false,
        }
}

fn metrics_in(part: &PackedSeries) -> ReturnedMetrics {
    let pairs = part.pairs().texts();
    let names = Vec::from_iter(pairs.map(|(name, value)| (name == METRIC_NAME).then_some(value)));
    let mut all = BTreeSet::new();
    for group in part.groups() {
        let each = (0..group.len()).map(|index| group.numbers(index));
        let own = each.filter_map(|pairs| pairs.iter().find_map(|pair| names[*pair as usize]));
        all.extend(own.map(|name| (group.tenant(), name)));
    }
    all.into_iter().map(|(tenant, name)| (Some(tenant.clone()), name.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::fakes::{FakeStage, context, selection};

    #[tokio::test]
    async fn each_metric_counts_only_for_the_tenant_that_has_returned_it() {
        let mut inner = FakeStage::default();
        for (tenant, name, job) in [("a", "one", "x"), ("b", "two", "x"), ("b", "three", "y")] {
            inner.replica.add(tenant, &[("__name__", name), ("job", job)], &[(1, 1.0)]);
        }
        let stage = CountReads(inner);
        for (is_sent, expected) in [(false, &[][..]), (true, &["a one", "b two"])] {
            let context = context();
            context.slot.collect_returned_if(is_sent);
            stage.series(&context, &selection(r#"{job="x"}"#)).await.unwrap();
            stage.series(&context, &selection(r#"{__name__=~".+"}"#)).await.unwrap();
            let all = context.slot.take_returned().into_iter();
            let all = all.map(|(tenant, name)| format!("{} {name}", tenant.unwrap()));
            assert_eq!(Vec::from_iter(all), expected);
        }
    }
}
