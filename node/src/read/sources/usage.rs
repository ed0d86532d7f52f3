//! Sums up series and stored bytes by tenant and by the values of one label. See ADR 0066.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::state::Cutoffs;
use parking_lot::Mutex;
use proto::labels::{METRIC_NAME, split_label};
use proto::rpc::HeadPage;
use proto::{KeyedMap, MatchOp, Matcher};
use serde::{Deserialize, Serialize};
use storage::Selection;
use storage::usage::Grouping;

use super::cardinality::{PageSink, invalid_page};
use super::sources::TimeRange;
use super::{Budget, Notice, QuerierError, ReadError, RunningQuery};

mod blocks;

pub(crate) use blocks::Meter;

/// Memory of a row or a range beside its text, with its copies on the way to the response.
const ROW_BYTES: usize = 400;
/// Memory of a series' id in a table that is growing.
const ID_BYTES: usize = 56;

type WrittenMatchers = Vec<(String, MatchOp, String)>;

/// What a report covers. Nodes without a bucket send it to each other as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsageQuestion {
    /// `None` for one row for each tenant.
    label: Option<String>,
    /// Matchers on the tenant, and on stored labels. A series counts if it matches any such pair.
    selections: Vec<[WrittenMatchers; 2]>,
    start_ms: i64,
    /// Exclusive.
    end_ms: i64,
    pub bytes_max: u64,
    /// For the preview of a retention rule, the tenant's cutoffs without it and with it.
    #[serde(default)]
    pub change: Option<[Cutoffs; 2]>,
}

/// What some series take.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Amount {
    pub active_series: u64,
    /// The most in one block. Counts of several blocks cannot be added.
    pub block_series: u64,
    pub bytes: u64,
    /// The part of `bytes` in blocks whose copies are not merged yet.
    pub uncompacted_bytes: u64,
    pub downsampled_bytes: u64,
}

/// The selected bytes of the blocks with one time range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BlockRange {
    pub resolution_ms: i64,
    pub from_ms: i64,
    pub to_ms: i64,
    pub uncompacted: bool,
    pub bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sums {
    /// By tenant and value.
    pub rows: BTreeMap<String, BTreeMap<String, Amount>>,
    pub ranges: Vec<BlockRange>,
    pub marked_bytes: u64,
    pub deleted_bytes: u64,
    /// What the change of cutoffs frees. It is negative if a rule keeps series for longer.
    pub saved_bytes: i64,
    /// Why the sums may be too low.
    pub gaps: BTreeSet<String>,
}

impl Amount {
    pub(crate) fn add(&mut self, other: Amount) {
        self.active_series += other.active_series;
        self.block_series = self.block_series.max(other.block_series);
        self.bytes += other.bytes;
        self.uncompacted_bytes += other.uncompacted_bytes;
        self.downsampled_bytes += other.downsampled_bytes;
    }
}

impl Sums {
    fn add_row(
        &mut self,
        tenant: &str,
        value: &str,
        amount: Amount,
        budget: &Budget,
    ) -> Result<(), ReadError> {
        if let Some(known) = self.rows.get_mut(tenant).and_then(|rows| rows.get_mut(value)) {
            known.add(amount);
            return Ok(());
        }
        budget.take((ROW_BYTES + 2 * (tenant.len() + value.len())) as u64)?;
        self.rows.entry(tenant.to_owned()).or_default().insert(value.to_owned(), amount);
        Ok(())
    }

    pub(crate) fn add(&mut self, other: Sums, budget: &Budget) -> Result<(), ReadError> {
        for (tenant, rows) in other.rows {
            rows.iter().try_for_each(|(value, it)| self.add_row(&tenant, value, *it, budget))?;
        }
        self.ranges.extend(other.ranges);
        self.marked_bytes += other.marked_bytes;
        self.deleted_bytes += other.deleted_bytes;
        self.saved_bytes += other.saved_bytes;
        self.gaps.extend(other.gaps);
        Ok(())
    }
}

impl UsageQuestion {
    fn compile(&self) -> Result<Vec<Selection>, ReadError> {
        let all = self.selections.iter().map(|[tenants, matchers]| {
            Ok(Selection {
                tenants: compiled(tenants)?,
                matchers: compiled(matchers)?,
                start_ms: self.start_ms,
                end_ms: self.end_ms.saturating_sub(1),
                ..Selection::default()
            })
        });
        all.collect()
    }

    fn grouping(&self, selections: &[Selection], tenant: &str) -> Grouping {
        let own = selections.iter().filter(|it| it.tenants.iter().all(|it| it.matches(tenant)));
        let mut grouping = Grouping::default();
        // Reports by tenant and by metric share what is cached.
        grouping.label = self.label.as_deref().unwrap_or(METRIC_NAME).to_owned();
        grouping.selectors = own.map(|selection| selection.matchers.clone()).collect();
        grouping
    }
}

fn written(matchers: &[Matcher]) -> WrittenMatchers {
    matchers.iter().map(|it| (it.name().to_owned(), it.op(), it.value().to_owned())).collect()
}

fn compiled(matchers: &WrittenMatchers) -> Result<Vec<Matcher>, ReadError> {
    let all = matchers.iter().map(|(name, op, value)| Matcher::new(name, *op, value));
    all.collect::<Result<_, _>>().map_err(|error| ReadError::Limit(error.to_string()))
}

/// Counts the series in the heads of all nodes, each once.
struct ActiveSeries {
    question: UsageQuestion,
    selections: Vec<Selection>,
    ids: KeyedMap<[u64; 2], ()>,
    /// The ids are freed before the blocks are read.
    ids_budget: Budget,
    sums: Sums,
}

impl PageSink for ActiveSeries {
    fn add(&mut self, page: &HeadPage, budget: &Budget) -> Result<(), ReadError> {
        let pairs = page.pairs.iter().map(|pair| Some(split_label(pair)?.0));
        let pairs: Vec<_> = pairs.collect::<Option<_>>().ok_or_else(invalid_page)?;
        let one = Amount { active_series: 1, ..Amount::default() };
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
    pub(crate) async fn usage(
        &self,
        matchers: &[Matcher],
        label: Option<String>,
        times: TimeRange,
        stored: impl AsyncFnOnce(UsageQuestion) -> Result<Sums, ReadError>,
    ) -> Result<(Sums, BTreeSet<String>), QuerierError> {
        let fanout = &self.fanout;
        let budget = fanout.slot.budget.clone();
        let shown = fanout.selection(matchers, times);
        let tenants = shown.tenants.clone();
        let selections = self.read(fanout.stored_selections(shown)).await?;
        let pairs = selections.iter().map(|it| [written(&it.tenants), written(&it.matchers)]);
        let question = UsageQuestion {
            label,
            selections: pairs.collect(),
            start_ms: times.start_ms,
            end_ms: times.end_ms,
            bytes_max: budget.limit(),
            change: None,
        };
        let sink = Arc::new(Mutex::new(ActiveSeries {
            question: question.clone(),
            selections,
            ids: KeyedMap::default(),
            ids_budget: budget.part(),
            sums: Sums::default(),
        }));
        // First, because it fails on a node that may not know what is deleted.
        let warnings = self.read(fanout.read_heads(&tenants, sink.clone())).await?;
        let active = std::mem::take(&mut sink.lock().sums);
        drop(sink);
        let mut sums = self.read(stored(question)).await?;
        let sums = self.compute(move || sums.add(active, &budget).map(|()| sums));
        Ok((sums.await??, warnings))
    }

    /// The warnings for the gaps of a report, or an error with `partial_response=false`.
    pub(crate) fn accept_gaps(&self, gaps: BTreeSet<String>) -> Result<Vec<String>, ReadError> {
        self.fanout.accept_missing(gaps.into_iter().map(Notice::Incomplete), false)
    }
}
