//! Shows a tenant's series to its rules with the labels that they were sent with. An added label
//! would keep a recorded sum from matching a sum of the same labels.
//!
//! The tenant label is implied. It shows only if it was sent with another value than the tenant's
//! name, and matchers treat a series without it as if it had that name. A rule with
//! `source_tenants` sees that label as any other query does.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use proto::{MatchOp, Matcher};
use query::queryable::{Ranges, Substitute};
use query::{
    Aggregate, Columns, Dictionary, Memory, PairId, Queryable, SelectRequest, SeriesBatch,
    SeriesSet, SourceError,
};

use crate::context::{LabelRules, TimeRange};
use crate::evaluation::late::AROUND_MS;
use crate::evaluation::queryable::select_noting;
use crate::select::Pipeline;

/// Selects extra samples around the end of each selector, to detect late series.
pub(crate) struct RuleView<'a>(pub &'a Pipeline);

pub(crate) fn times_read_for(request: &SelectRequest) -> TimeRange {
    let start_ms = request.start_ms.min(request.end_ms.saturating_sub(AROUND_MS));
    TimeRange { start_ms, end_ms: request.end_ms.saturating_add(AROUND_MS) }
}

#[async_trait]
impl Queryable for RuleView<'_> {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let context = &self.0.context;
        let needed_ms = request.start_ms;
        let TimeRange { start_ms, end_ms } = times_read_for(request);
        let mut request = SelectRequest { start_ms, end_ms, latest_only: false, ..request.clone() };
        let hides_tenant = !context.request.is_of_sources();
        let payer = context.request.scope.payer().filter(|_| hides_tenant);
        let tenant = payer.as_ref().map_or("", |tenant| tenant.as_str());
        // As in any other query, `tenant_id="own name"` selects all series of the tenant.
        let on_tenant = request.matchers.extract_if(.., |matcher| {
            payer.is_some()
                && matcher.name() == context.request.labels.tenant_label
                && (matcher.op() != MatchOp::Equal || matcher.value() != tenant)
        });
        let on_tenant: Vec<Matcher> = on_tenant.collect();
        let rules = LabelRules {
            hides_tenant,
            external_labels: BTreeMap::new(),
            ..context.request.labels.clone()
        };
        let (mut set, _) = match select_noting(self.0, &rules, &request, dictionary).await {
            // The additional samples may need the bucket, which the query itself does not.
            Err(SourceError::Unavailable(_)) if start_ms < needed_ms => {
                request.start_ms = needed_ms;
                select_noting(self.0, &rules, &request, dictionary).await?
            }
            selected => selected?,
        };
        if !on_tenant.is_empty() {
            let batches = std::mem::take(&mut set.batches);
            let dictionary = dictionary.clone();
            let tenant = tenant.to_owned();
            let matching =
                context.compute(move || matching(batches, &on_tenant, &tenant, &dictionary));
            set.batches = matching.await?;
        }
        Ok(set)
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        Some(self.0.context.slot.clone())
    }
}

/// The series that match, where a missing label has the `implied` value.
fn matching(
    batches: Vec<Box<dyn SeriesBatch>>,
    matchers: &[Matcher],
    implied: &str,
    dictionary: &Dictionary,
) -> Vec<Box<dyn SeriesBatch>> {
    let names = dictionary.lock();
    let mut subsets: Vec<Box<dyn SeriesBatch>> = Vec::new();
    for batch in batches {
        let indexes = (0..batch.len()).filter(|index| {
            matchers.iter().all(|matcher| {
                let mut pairs = batch.labels(*index).iter().map(|pair| names.pair(*pair));
                let sent = pairs.find(|(name, _)| *name == matcher.name());
                matcher.matches(sent.map_or(implied, |(_, value)| value))
            })
        });
        let indexes: Vec<usize> = indexes.collect();
        if !indexes.is_empty() {
            subsets.push(Box::new(Subset { batch, indexes }));
        }
    }
    subsets
}

struct Subset {
    batch: Box<dyn SeriesBatch>,
    indexes: Vec<usize>,
}

impl SeriesBatch for Subset {
    fn len(&self) -> usize {
        self.indexes.len()
    }

    fn labels(&self, index: usize) -> &[PairId] {
        self.batch.labels(self.indexes[index])
    }

    fn read(
        &self,
        index: usize,
        start_ms: i64,
        end_ms: i64,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<(), SourceError> {
        self.batch.read(self.indexes[index], start_ms, end_ms, aggregate, columns)
    }

    fn read_ranges(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        self.batch.read_ranges(self.indexes[index], ranges, aggregate, columns)
    }

    fn read_latest(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        self.batch.read_latest(self.indexes[index], ranges, aggregate, columns)
    }

    fn bytes(&self) -> usize {
        self.batch.bytes()
    }
}
