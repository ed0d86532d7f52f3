//! Decides which alerts a query may have lost only because data is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use proto::Labels;

use super::TemplateFailures;
use super::raising::Raising;
use crate::alerts::{ALERT_NAME, Alert};
use crate::group::Group;
use crate::sample::Missing;

/// The late series by their values for some label names. A series without one of these labels may
/// belong to an alert with any value for it.
#[derive(Default)]
struct LateIndex<'a> {
    /// The times at which their samples were due.
    due_ms: BTreeMap<Vec<Option<&'a str>>, BTreeSet<i64>>,
    /// Which of the labels the series have.
    shapes: BTreeSet<Vec<bool>>,
}

impl<'a> LateIndex<'a> {
    fn new(names: &[&str], late: &'a [(Labels, i64)]) -> LateIndex<'a> {
        let mut index = LateIndex::default();
        for (labels, due_ms) in late {
            let values: Vec<_> = names.iter().map(|name| labels.get(name)).collect();
            index.shapes.insert(values.iter().map(Option::is_some).collect());
            index.due_ms.entry(values).or_default().insert(*due_ms);
        }
        index
    }

    fn has_due(&self, values: &[&'a str], times_ms: RangeInclusive<i64>) -> bool {
        let mut found = self.shapes.iter().filter_map(|shape| {
            let key: Vec<_> = values.iter().zip(shape).map(|(v, has)| has.then_some(*v)).collect();
            self.due_ms.get(&key)
        });
        !times_ms.is_empty() && found.any(|due_ms| due_ms.range(times_ms.clone()).next().is_some())
    }
}

impl Raising<'_> {
    /// Those of the `lost` alerts that the missing data may hide. It does not hide an alert whose
    /// labels contradict those of the late series, which began when they were missing already, or
    /// which had ended before. The result also has those of the held alerts that are `back`
    /// although the data that held them is still missing.
    pub(super) async fn hidden<'l>(
        &self,
        group: &Group,
        mut lost: Vec<(&'l Labels, &Alert)>,
        mut back: Vec<(&'l Labels, &Alert)>,
        missing: Missing,
        lags_ms: &[i64],
    ) -> Result<BTreeSet<Labels>, String> {
        let dues_ms = lags_ms.iter().map(|lag_ms| self.time_ms - lag_ms);
        let dues_ms = dues_ms.chain(std::iter::repeat(i64::MAX));
        let late: Vec<_> = missing.series.into_iter().zip(dues_ms).collect();
        let mut indexes = BTreeMap::new();
        let mut misses_data = |labels: &'l Labels, times_ms| {
            let of_query = labels
                .iter()
                .filter(|(name, _)| *name != ALERT_NAME && !self.rule.labels.contains_key(*name));
            let (names, values) = of_query.unzip::<_, _, Vec<_>, Vec<_>>();
            let index =
                indexes.entry(names).or_insert_with_key(|names| LateIndex::new(names, &late));
            index.has_due(&values, times_ms)
        };
        lost.retain(|(labels, alert)| misses_data(labels, alert.absent_ms + 1..=i64::MAX));
        back.retain(|(labels, alert)| {
            alert.held_ms.is_some_and(|held_ms| misses_data(labels, alert.absent_ms + 1..=held_ms))
        });
        let complete_ms = missing.lag_ms.map_or(i64::MIN, |lag_ms| self.time_ms - lag_ms - 1);
        if lost.iter().any(|(_, alert)| alert.seen_ms < complete_ms) {
            let data_ms = complete_ms - group.query_offset_ms;
            let answer = self.source.query_now(&self.rule.expr, data_ms).await?;
            let found = self.labels(&answer.samples, &mut TemplateFailures::default()).await?;
            let found = BTreeSet::from_iter(found);
            lost.retain(|(labels, alert)| alert.seen_ms >= complete_ms || found.contains(*labels));
        }
        Ok(lost.into_iter().chain(back).map(|(labels, _)| labels.clone()).collect())
    }
}
