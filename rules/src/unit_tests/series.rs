//! The series of a test.

use std::collections::BTreeMap;

use async_trait::async_trait;
use proto::Labels;
use query::memory::MemoryStore;
use query::{Dictionary, Queryable, SelectRequest, SeriesSet, SourceError};

/// Series in the order of their first samples. As in promtool, that is the order in which a
/// template ranges over them, and it decides ties in `topk`.
#[derive(Default)]
pub(super) struct Series {
    stores: Vec<(Labels, MemoryStore)>,
    positions: BTreeMap<Labels, usize>,
}

impl Series {
    pub(super) fn store_of(&mut self, labels: &Labels) -> &mut MemoryStore {
        let at = *self.positions.entry(labels.clone()).or_insert(self.stores.len());
        if at == self.stores.len() {
            self.stores.push((labels.clone(), MemoryStore::default()));
        }
        &mut self.stores[at].1
    }
}

#[async_trait]
impl Queryable for Series {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let mut set = SeriesSet::default();
        for (labels, store) in &self.stores {
            if request.matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or(""))) {
                set.batches.append(&mut store.select(request, dictionary).await?.batches);
            }
        }
        Ok(set)
    }
}

/// Cuts repetitions down to the `count` values that a test reads. People write `0x10000000` for
/// "for ever".
pub(super) fn shortened(values: &str, count: i64) -> String {
    let words = values.split_whitespace().map(|word| match word.rsplit_once('x') {
        Some((value, times)) if times.parse().is_ok_and(|times: i64| times > count) => {
            format!("{value}x{count}")
        }
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use crate::unit_tests::{RunOptions, TestFile};

    #[test]
    fn series_keep_their_order_and_may_go_on_for_ever() {
        let group = r#"{name: g, rules: [{alert: A, expr: vector(1),
            annotations: {all: '{{ range query "x" }}{{ .Labels.i }}{{ .Value }}{{ end }}'}}]}"#;
        let file = TestFile::read(
            "
tests:
- input_series:
  - {series: 'x{i=\"d\"}', values: 0x10000000}
  - {series: 'x{i=\"b\"}', values: 1 2+2x10000000 9}
  - {series: 'x{i=\"e\"}', values: 1x3}
  alert_rule_test: [{alertname: A, eval_time: 3m, exp_alerts: [{exp_annotations: {all: d0b6e1}}]}]",
        );
        let file = file.unwrap();
        let group = crate::read_group(group).unwrap();
        assert_eq!(file.run(&file.tests[0], &[&group], RunOptions::default()), [""; 0]);
    }
}
