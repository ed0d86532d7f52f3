//! The usage report: counts the active series, and adds the bytes that the blocks take.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::labels::split_label;
use proto::rpc::HeadPage;
use proto::{KeyedMap, Matcher};
use storage::Selection;

use crate::context::{Budget, Notice, PageSink, ReadError, TimeRange, invalid_page};
use crate::evaluation::{QuerierError, RunningQuery};
use crate::select::{read_heads, stored_selections};
use crate::sources::usage::{UsageAmount, UsageQuestion, UsageSums};

/// Memory per series id, allowing for hash table growth.
const ID_BYTES: usize = 56;

/// Counts the series in the heads of all nodes, each once.
struct ActiveSeries {
    question: UsageQuestion,
    selections: Vec<Selection>,
    ids: KeyedMap<[u64; 2], ()>,
    /// A separate budget, because the ids are freed before the blocks are read.
    ids_budget: Budget,
    sums: UsageSums,
}

impl PageSink for ActiveSeries {
    fn add(&mut self, page: &HeadPage, budget: &Budget) -> Result<(), ReadError> {
        let pairs = page.pairs.iter().map(|pair| Some(split_label(pair)?.0));
        let pairs: Vec<_> = pairs.collect::<Option<_>>().ok_or_else(invalid_page)?;
        let one = UsageAmount { active_series: 1, ..UsageAmount::default() };
        let mut labels = Vec::new();
        for group in &page.groups {
            let grouping = self.question.grouping(&self.selections, &group.tenant);
            let mut rest = group.pairs.as_slice();
            for (id, length) in group.ids.as_chunks::<2>().0.iter().zip(&group.lengths) {
                labels.clear();
                for number in rest.split_off(..*length as usize).ok_or_else(invalid_page)? {
                    labels.push(*pairs.get(*number as usize).ok_or_else(invalid_page)?);
                }
                if !self.ids.contains_key(id)
                    && let Some(value) = grouping.value_of(&labels)
                {
                    let value = if self.question.label.is_some() { value } else { &[] };
                    let value = String::from_utf8_lossy(value);
                    self.ids_budget.take(ID_BYTES as u64)?;
                    self.sums.add_row(&group.tenant, &value, one, budget)?;
                    self.ids.insert(*id, ());
                }
            }
        }
        Ok(())
    }
}

impl RunningQuery<'_> {
    /// The sums of the series that match and that the reader may see, with their warnings.
    /// `stored` measures the blocks.
    pub async fn usage(
        &self,
        matchers: &[Matcher],
        label: Option<String>,
        times: TimeRange,
        stored: impl AsyncFnOnce(UsageQuestion) -> Result<UsageSums, ReadError>,
    ) -> Result<(UsageSums, BTreeSet<String>), QuerierError> {
        let context = &self.pipeline.context;
        let budget = context.slot.budget.clone();
        let shown = context.selection(matchers, times);
        let selections = self.read(stored_selections(context, &shown)).await?;
        let question = UsageQuestion::new(label, &selections, times, budget.limit());
        let sink = Arc::new(Mutex::new(ActiveSeries {
            question: question.clone(),
            selections,
            ids: KeyedMap::default(),
            ids_budget: budget.part(),
            sums: UsageSums::default(),
        }));
        // Read the heads first, because that fails on a node that may not know what is deleted.
        let warnings = self.read(read_heads(context, &shown.tenants, sink.clone())).await?;
        let active = std::mem::take(&mut sink.lock().sums);
        drop(sink);
        let mut sums = self.read(stored(question)).await?;
        let sums = self.compute(move || sums.add(active, &budget).map(|()| sums));
        Ok((sums.await??, warnings))
    }

    /// The warnings for the gaps of a report, or an error without `partial_response=true`.
    pub fn accept_gaps(&self, gaps: BTreeSet<String>) -> Result<Vec<String>, ReadError> {
        let context = &self.pipeline.context;
        Ok(context.report(context.accept_missing(gaps.into_iter().map(Notice::Incomplete), false)?))
    }
}
