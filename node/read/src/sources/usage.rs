//! Sums up series and stored bytes by tenant and by the values of one label. See ADR 0066.

use std::collections::{BTreeMap, BTreeSet};

use cluster::state::Cutoffs;
use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};
use storage::Selection;
use storage::usage::Grouping;

use crate::context::{Budget, ReadError, TimeRange};

mod blocks;

pub use blocks::BlockMeter;

/// Memory overhead per row or range, including its copies on the way to the response.
const ROW_BYTES: usize = 400;

type WrittenMatchers = Vec<(String, MatchOp, String)>;

/// What a report covers. Nodes without a bucket send it to each other as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsageQuestion {
    /// `None` for one row for each tenant.
    pub label: Option<String>,
    /// Pairs of tenant matchers and label matchers. A series counts if it matches any pair.
    selections: Vec<[WrittenMatchers; 2]>,
    start_ms: i64,
    /// Exclusive.
    end_ms: i64,
    pub bytes_max: u64,
    /// For the preview of a retention rule, the tenant's cutoffs without it and with it.
    #[serde(default)]
    pub change: Option<[Cutoffs; 2]>,
    /// For the preview of a drop rule, the metrics that rules record. It does not stop those.
    #[serde(default)]
    pub recorded: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageAmount {
    pub active_series: u64,
    /// The highest series count of any one block. Counts of several blocks cannot be added.
    pub block_series: u64,
    pub bytes: u64,
    /// The part of `bytes` in blocks whose copies are not merged yet.
    pub uncompacted_bytes: u64,
    pub downsampled_bytes: u64,
}

/// The selected bytes of the blocks with one time range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlockRange {
    pub resolution_ms: i64,
    pub from_ms: i64,
    pub to_ms: i64,
    pub uncompacted: bool,
    pub bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageSums {
    /// By tenant and value.
    pub rows: BTreeMap<String, BTreeMap<String, UsageAmount>>,
    pub ranges: Vec<BlockRange>,
    pub marked_bytes: u64,
    pub deleted_bytes: u64,
    /// The bytes that the changed cutoffs free; negative if a rule keeps series for longer.
    pub saved_bytes: i64,
    /// What they would free in the blocks of other systems, which no job may change.
    pub foreign_bytes: i64,
    /// The ranges without [`UsageQuestion::recorded`], if there are such metrics.
    pub sent_ranges: Vec<BlockRange>,
    /// Why the sums may be too low.
    pub gaps: BTreeSet<String>,
}

impl UsageAmount {
    pub fn add(&mut self, other: UsageAmount) {
        self.active_series += other.active_series;
        self.block_series = self.block_series.max(other.block_series);
        self.bytes += other.bytes;
        self.uncompacted_bytes += other.uncompacted_bytes;
        self.downsampled_bytes += other.downsampled_bytes;
    }
}

impl UsageSums {
    pub(crate) fn add_row(
        &mut self,
        tenant: &str,
        value: &str,
        amount: UsageAmount,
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

    pub fn add(&mut self, other: UsageSums, budget: &Budget) -> Result<(), ReadError> {
        for (tenant, rows) in other.rows {
            rows.iter().try_for_each(|(value, it)| self.add_row(&tenant, value, *it, budget))?;
        }
        self.ranges.extend(other.ranges);
        self.marked_bytes += other.marked_bytes;
        self.deleted_bytes += other.deleted_bytes;
        self.saved_bytes += other.saved_bytes;
        self.foreign_bytes += other.foreign_bytes;
        self.sent_ranges.extend(other.sent_ranges);
        self.gaps.extend(other.gaps);
        Ok(())
    }
}

impl UsageQuestion {
    pub fn new(
        label: Option<String>,
        selections: &[Selection],
        times: TimeRange,
        bytes_max: u64,
    ) -> UsageQuestion {
        let pairs = selections.iter().map(|it| [written(&it.tenants), written(&it.matchers)]);
        let TimeRange { start_ms, end_ms } = times;
        UsageQuestion {
            label,
            selections: pairs.collect(),
            start_ms,
            end_ms,
            bytes_max,
            change: None,
            recorded: BTreeSet::new(),
        }
    }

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

    pub(crate) fn grouping(&self, selections: &[Selection], tenant: &str) -> Grouping {
        let own = selections.iter().filter(|it| it.tenants.iter().all(|it| it.matches(tenant)));
        Grouping {
            // Group by metric even without a label, so that both kinds of report share the cache.
            label: self.label.as_deref().unwrap_or(METRIC_NAME).to_owned(),
            selectors: own.map(|selection| selection.matchers.clone()).collect(),
            ..Grouping::default()
        }
    }
}

fn written(matchers: &[Matcher]) -> WrittenMatchers {
    matchers.iter().map(|it| (it.name().to_owned(), it.op(), it.value().to_owned())).collect()
}

fn compiled(matchers: &WrittenMatchers) -> Result<Vec<Matcher>, ReadError> {
    let all = matchers.iter().map(|(name, op, value)| Matcher::new(name, *op, value));
    all.collect::<Result<_, _>>().map_err(|error| ReadError::Limit(error.to_string()))
}
