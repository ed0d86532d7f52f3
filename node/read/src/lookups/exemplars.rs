//! Exemplars over all nodes. They travel as chunks of their series, so that tenants, shown labels,
//! budgets and completeness are those of every other read.

use std::collections::BTreeSet;

use proto::{Exemplar, Labels, Matcher};
use query::syntax::{Expr, ExprKind, ParseError, parse};
use query::{Dictionary, Interner};
use storage::Selection;
use storage::head::exemplars_in;

use crate::context::{Budget, Found, ReadError, Selectors, TimeRange};
use crate::evaluation::{QuerierError, RunningQuery};
use crate::merge::MergedSeries;
use crate::select::{MergedRead, Pipeline, SampleUse};

/// Memory of an exemplar in an answer and in its text, beside labels.
const EXEMPLAR_BYTES: usize = 192;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesExemplars {
    /// The labels that answers show.
    pub labels: Labels,
    /// In order of time, each once.
    pub exemplars: Vec<Exemplar>,
}

pub fn selectors_of(query: &str) -> Result<Selectors, ParseError> {
    let mut selectors = Vec::new();
    add_selectors(&parse(query)?, &mut selectors);
    Ok(selectors)
}

fn add_selectors(expr: &Expr, selectors: &mut Selectors) {
    if let ExprKind::Selector(selector) | ExprKind::Range { selector, .. } = &expr.kind
        && !selectors.contains(&selector.matchers)
    {
        selectors.push(selector.matchers.clone());
    }
    expr.children().for_each(|child| add_selectors(child, selectors));
}

impl RunningQuery<'_> {
    /// The exemplars of the series that match any selector, in the order of their labels.
    pub async fn exemplars(
        &self,
        selectors: &[Vec<Matcher>],
        times: TimeRange,
    ) -> Result<Found<Vec<SeriesExemplars>>, QuerierError> {
        self.count_reads(selectors);
        self.read(exemplars(&self.pipeline, selectors, times)).await
    }
}

async fn exemplars(
    pipeline: &Pipeline,
    selectors: &[Vec<Matcher>],
    times: TimeRange,
) -> Result<Found<Vec<SeriesExemplars>>, ReadError> {
    let context = &pipeline.context;
    let each = selectors.iter().map(|matchers| context.selection(matchers, times));
    let selections = Vec::from_iter(each.map(|it| Selection { exemplars: true, ..it }));
    let names = Dictionary::new();
    let MergedRead { merged, missing, .. } =
        pipeline.series(&selections, &context.request.labels, SampleUse::None, &names).await?;
    let slot = context.slot.clone();
    let items = context.compute(move || {
        let names = names.lock();
        let series = (0..merged.len()).map(|index| {
            slot.check()?;
            read_series(&merged, index, &names, &slot.budget)
        });
        let mut series = series.collect::<Result<Vec<_>, ReadError>>()?;
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok::<_, ReadError>(series)
    });
    Ok(context.found(items.await??, missing))
}

fn read_series(
    merged: &MergedSeries,
    index: usize,
    names: &Interner,
    budget: &Budget,
) -> Result<SeriesExemplars, ReadError> {
    let labels = names.labels(merged.pairs(index));
    let labels = labels.map_err(|error| ReadError::Damaged(error.to_string()))?;
    let mut exemplars = BTreeSet::new();
    let mut bytes = labels.as_bytes().len();
    for chunk in merged.all_chunks(index) {
        let damaged = || ReadError::Damaged("a node's exemplars are malformed".to_owned());
        for exemplar in exemplars_in(chunk).ok_or_else(damaged)? {
            let own = EXEMPLAR_BYTES + 2 * exemplar.labels.as_bytes().len();
            bytes += if exemplars.insert(exemplar) { own } else { 0 };
        }
        budget.take(std::mem::take(&mut bytes) as u64)?;
    }
    Ok(SeriesExemplars { labels, exemplars: exemplars.into_iter().collect() })
}
