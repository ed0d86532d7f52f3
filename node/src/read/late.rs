//! Tells whether samples of a query are still on their way.
//!
//! Remote write never says that it has sent all up to a time. But the last two samples of a series
//! show when its next one is due. A stale marker ends a series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use proto::labels::METRIC_NAME;
use proto::{Labels, is_stale};
use query::{
    Aggregate, Columns, Dictionary, Interner, Memory, PairId, Plan, Queryable, SelectRequest,
    Selected, SeriesSet, SourceError,
};

use super::Fanout;
use super::merge::LabelRules;

/// Samples so far around the end of a selector tell whether its series is late.
const AROUND_MS: i64 = 5 * 60_000;
/// Most late series that are told apart.
const NAMED_MAX: usize = 256;

/// The series of a query that lack a sample which is due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Late {
    /// How long before the end of its selector the first of these samples was due.
    pub lag_ms: i64,
    /// When the last of them was due.
    pub due_ms: i64,
    /// Changes when any of the series moves forward.
    pub position: i64,
    /// The labels that all of them have: mostly those of one sender.
    pub labels: BTreeMap<String, String>,
    /// Their labels; if they are many, only the shared ones.
    pub series: Vec<Labels>,
}

/// How far the data of a query is complete.
#[derive(Debug, Default)]
pub(crate) struct Punctuality {
    pub late: Option<Late>,
    /// Whether too few sources answered.
    pub is_partial: bool,
}

/// Selects more samples than a query needs. Series get no label that they were not sent with: else
/// a recorded sum would no longer match a sum of the same labels.
pub(super) struct Widened<'a>(pub &'a Fanout);

#[async_trait]
impl Queryable for Widened<'_> {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let start_ms = request.start_ms.min(request.end_ms.saturating_sub(AROUND_MS));
        let end_ms = request.end_ms.saturating_add(AROUND_MS);
        let request = SelectRequest { start_ms, end_ms, latest_only: false, ..request.clone() };
        let rules =
            LabelRules { hides_tenant: true, external_labels: BTreeMap::new(), ..self.0.rules() };
        self.0.select_by(rules, &request, dictionary).await
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        self.0.memory()
    }
}

/// `own` are the metrics that nobody waits for.
pub(super) fn find_late(
    plan: &Plan,
    selected: &Selected,
    time_ms: i64,
    own: &BTreeSet<String>,
) -> Result<Option<Late>, SourceError> {
    let names = selected.dictionary.lock();
    let mut columns = Columns::default();
    let mut late = Late { due_ms: i64::MIN, ..Late::default() };
    let mut shared: Option<Vec<PairId>> = None;
    for (request, set) in plan.requests().iter().zip(&selected.sets) {
        // A selector may look ahead, but no sample of the future is due.
        let end_ms = request.end_ms.min(time_ms);
        let around = (end_ms.saturating_sub(AROUND_MS), end_ms.saturating_add(AROUND_MS));
        for (batch, index) in set.batches.iter().flat_map(|b| (0..b.len()).map(move |at| (b, at))) {
            columns.clear();
            batch.read(index, around.0, around.1, Aggregate::Average, &mut columns)?;
            let Some(due_ms) = next_due_ms(&columns).filter(|due_ms| *due_ms <= end_ms) else {
                continue;
            };
            let labels = batch.labels(index);
            if own.contains(metric_of(labels, &names)) {
                continue;
            }
            late.lag_ms = late.lag_ms.max(end_ms - due_ms);
            late.due_ms = late.due_ms.max(due_ms);
            late.position = late.position.wrapping_add(due_ms);
            if late.series.len() <= NAMED_MAX {
                late.series.push(names.labels(labels).unwrap_or_else(|_| Labels::empty()));
            }
            shared.get_or_insert_with(|| labels.to_vec()).retain(|pair| labels.contains(pair));
        }
    }
    Ok(shared.map(|shared| {
        if late.series.len() > NAMED_MAX {
            late.series = vec![names.labels(&shared).unwrap_or_else(|_| Labels::empty())];
        }
        let pairs = shared.iter().map(|pair| names.pair(*pair));
        Late {
            labels: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..late
        }
    }))
}

fn metric_of<'n>(labels: &[PairId], names: &'n Interner) -> &'n str {
    let mut pairs = labels.iter().map(|pair| names.pair(*pair));
    pairs.find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value)
}

fn next_due_ms(columns: &Columns) -> Option<i64> {
    let [before_ms, last_ms] = columns.timestamps.last_chunk()?;
    let values: &[f64; 2] = columns.values.last_chunk()?;
    (!values.iter().any(|value| is_stale(*value))).then(|| last_ms + (last_ms - before_ms))
}
