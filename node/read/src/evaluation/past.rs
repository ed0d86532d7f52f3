//! Reads for rule backfills and takeovers of rule groups. They see series as rule queries do.

use std::collections::BTreeMap;

use proto::labels::METRIC_NAME;
use proto::{Labels, Matcher, is_stale};
use query::{
    Aggregate, Columns, Dictionary, QueryError, QueryResult, QueryTimes, Queryable, SelectRequest,
    SeriesSet, SourceError,
};
use storage::Budget;

use super::late::{DueTimes, RuleRead, due_ms, hash_of};
use super::rule_queries::view::RuleView;
use super::{QuerierError, RunningQuery};
use crate::context::{Notice, ReadError, TimeRange};

pub type StoredSeries = BTreeMap<Labels, StoredTimes>;

/// The times of the samples of a series, ascending.
#[derive(Clone, Debug, Default)]
pub struct StoredTimes {
    pub values_ms: Vec<i64>,
    pub markers_ms: Vec<i64>,
}

impl StoredTimes {
    fn of(columns: &Columns) -> StoredTimes {
        let mut times = StoredTimes::default();
        for (time_ms, value) in columns.timestamps.iter().zip(&columns.values) {
            let kind = if is_stale(*value) { &mut times.markers_ms } else { &mut times.values_ms };
            kind.push(*time_ms);
        }
        times
    }
}

impl RunningQuery<'_> {
    /// Evaluates the query of a rule on this node. It does not look for late samples.
    pub async fn evaluate_as_rule<T: Send + 'static>(
        mut self,
        text: String,
        times: QueryTimes,
        encode: impl FnOnce(QueryResult) -> T + Send + 'static,
    ) -> Result<T, QuerierError> {
        let (QueryTimes::Instant(end_ms) | QueryTimes::Range { end_ms, .. }) = times;
        self.settings.rule = Some(RuleRead { time_ms: end_ms, ..RuleRead::default() });
        self.settings.distributor = None;
        self.evaluate(text, times, encode).await
    }

    /// The times of a metric's samples and stale markers; `None` if some are downsampled.
    pub async fn stored_times(
        &self,
        metric: &str,
        times: TimeRange,
    ) -> Result<Option<StoredSeries>, QuerierError> {
        let budget = self.slot().budget.clone();
        let matchers = vec![Matcher::equal(METRIC_NAME, metric)];
        let found = self.inspect(matchers, times, move |columns| {
            let taken = budget.take(16 * columns.len() as u64).map_err(ReadError::from);
            Some(taken.map(|()| StoredTimes::of(columns)))
        });
        let Some(found) = found.await? else { return Ok(None) };
        let mut all = StoredSeries::new();
        for (labels, times) in found {
            let mut times = times?;
            let own = all.entry(labels).or_default();
            own.values_ms.append(&mut times.values_ms);
            own.markers_ms.append(&mut times.markers_ms);
        }
        Ok(Some(all))
    }

    /// The series that stop within these times without a stale marker.
    pub async fn stopped(
        &self,
        matchers: Vec<Matcher>,
        times: TimeRange,
    ) -> Result<DueTimes, QuerierError> {
        let found = self.inspect(matchers, times, move |columns| {
            due_ms(columns).filter(|due_ms| *due_ms <= times.end_ms)
        });
        let found = found.await?.into_iter().flatten();
        Ok(found.map(|(labels, due_ms)| (hash_of(labels.iter()), due_ms)).collect())
    }

    /// Calls `look` on each series' samples and collects the results; `None` if any is downsampled.
    pub async fn inspect<T: Send + 'static>(
        &self,
        matchers: Vec<Matcher>,
        times: TimeRange,
        look: impl Fn(&mut Columns) -> Option<T> + Send + 'static,
    ) -> Result<Option<Vec<(Labels, T)>>, QuerierError> {
        let request = SelectRequest {
            matchers,
            start_ms: times.start_ms,
            end_ms: times.end_ms,
            step_ms: 0,
            range_ms: times.end_ms - times.start_ms,
            function: "",
            resolution_max_ms: 0,
            labels_only: false,
            latest_only: false,
        };
        let names = Dictionary::new();
        let view = RuleView(&self.pipeline);
        let set =
            self.read(async { view.select(&request, &names).await.map_err(QueryError::from) });
        let set = set.await?;
        let budget = self.slot().budget.clone();
        let found = self.compute(move || each_of(&set, &names, times, &budget, look)).await?;
        if self.slot().notices().iter().any(Notice::is_coarser) {
            return Ok(None);
        }
        Ok(Some(found.map_err(QueryError::from)?))
    }
}

fn each_of<T>(
    set: &SeriesSet,
    names: &Dictionary,
    times: TimeRange,
    budget: &Budget,
    look: impl Fn(&mut Columns) -> Option<T>,
) -> Result<Vec<(Labels, T)>, SourceError> {
    let names = names.lock();
    let mut all = Vec::new();
    let mut columns = Columns::default();
    for batch in &set.batches {
        for index in 0..batch.len() {
            columns.clear();
            batch.read(index, times.start_ms, times.end_ms, Aggregate::Average, &mut columns)?;
            let Some(found) = look(&mut columns) else { continue };
            let labels = Labels::from_pairs(batch.labels(index).iter().map(|it| names.pair(*it)));
            let labels = labels.map_err(|error| SourceError::Internal(error.to_string()))?;
            budget.take(labels.as_bytes().len() as u64).map_err(ReadError::from)?;
            all.push((labels, found));
        }
    }
    Ok(all)
}
