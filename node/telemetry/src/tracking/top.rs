//! Adds up the cost of equal queries for each minute of the last hour, in bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proto::TenantName;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Description;

/// How far back the lists go.
pub const AGE_MAX: Duration = Duration::from_secs(3600);
const SLICE: Duration = Duration::from_secs(60);
/// A slice that outgrows this forgets the half of its queries that took the least time.
const SLICE_BYTES_MAX: usize = 256 << 10;
const REPORT_BYTES_MAX: usize = 512 << 10;
/// Memory of a query beside its texts.
const ENTRY_BYTES: usize = 256;

type Measure = fn(&TopQuery) -> f64;

/// The lists of `top_queries`. All but the last are those of VictoriaMetrics.
pub const ORDERS: [(&str, Measure); 5] = [
    ("topByCount", |query| query.count as f64),
    ("topByAvgDuration", |query| query.avg_duration_seconds),
    ("topBySumDuration", |query| query.sum_duration_seconds),
    ("topByAvgMemoryUsage", |query| query.avg_memory_bytes as f64),
    ("topBySumCpu", |query| query.sum_cpu_seconds),
];

/// What one query has used.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub time: Duration,
    pub cpu: Duration,
    pub memory_bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TopQuery {
    #[serde(flatten)]
    pub of: Description,
    pub time_range_seconds: u64,
    pub count: u64,
    pub failures: u64,
    pub sum_duration_seconds: f64,
    pub avg_duration_seconds: f64,
    pub sum_cpu_seconds: f64,
    pub avg_memory_bytes: u64,
}

#[derive(Clone)]
struct Sums {
    of: Arc<(Description, u64)>,
    count: u64,
    failures: u64,
    cost: Cost,
}

struct Slice {
    began: Instant,
    queries: BTreeMap<u64, Sums>,
    bytes: usize,
}

/// The newest slice is the last.
#[derive(Default)]
pub(super) struct TopQueries(VecDeque<Slice>);

fn bytes_of(query: &Description) -> usize {
    let Description { query, user, dashboard, panel, tenants, .. } = query;
    let texts = [query, user, dashboard, panel].into_iter().chain(tenants.iter().flatten());
    ENTRY_BYTES + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
}

impl Slice {
    fn shrink(&mut self) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.queries));
        all.sort_by_key(|(_, sums)| std::cmp::Reverse(sums.cost.time));
        self.bytes = 0;
        for (key, sums) in all {
            if self.bytes >= SLICE_BYTES_MAX / 2 {
                break;
            }
            self.bytes += bytes_of(&sums.of.0);
            self.queries.insert(key, sums);
        }
    }
}

impl TopQueries {
    /// `describe` gives the query and its range in seconds, for which `key` stands.
    pub(super) fn add(
        &mut self,
        now: Instant,
        key: u64,
        cost: Cost,
        has_failed: bool,
        describe: impl FnOnce() -> (Description, u64),
    ) {
        if self.0.back().is_none_or(|slice| now.saturating_duration_since(slice.began) >= SLICE) {
            self.0.retain(|slice| now - slice.began <= AGE_MAX + SLICE);
            self.0.push_back(Slice { began: now, queries: BTreeMap::new(), bytes: 0 });
        }
        let Some(slice) = self.0.back_mut() else { return };
        let sums = slice.queries.entry(key).or_insert_with(|| {
            let of = Arc::new(describe());
            slice.bytes += bytes_of(&of.0);
            Sums { of, count: 0, failures: 0, cost: Cost::default() }
        });
        sums.count += 1;
        sums.failures += u64::from(has_failed);
        sums.cost.time += cost.time;
        sums.cost.cpu += cost.cpu;
        sums.cost.memory_bytes += cost.memory_bytes;
        if slice.bytes > SLICE_BYTES_MAX {
            slice.shrink();
        }
    }

    /// The queries of each slice that reaches into this time. Their texts are copied only when the
    /// iterator runs, so that the caller can release its lock first.
    pub(super) fn since(&self, age: Duration) -> impl Iterator<Item = TopQuery> + use<> {
        let slices =
            self.0.iter().filter(|slice| slice.began.elapsed() <= age.min(AGE_MAX) + SLICE);
        let all = Vec::from_iter(slices.flat_map(|slice| slice.queries.values().cloned()));
        all.into_iter().map(|Sums { of, count, failures, cost }| TopQuery {
            of: of.0.clone(),
            time_range_seconds: of.1,
            count,
            failures,
            sum_duration_seconds: cost.time.as_secs_f64(),
            avg_duration_seconds: cost.time.as_secs_f64() / count as f64,
            sum_cpu_seconds: cost.cpu.as_secs_f64(),
            avg_memory_bytes: cost.memory_bytes / count,
        })
    }

    pub(super) fn forget(&mut self, tenant: &TenantName) {
        for slice in &mut self.0 {
            slice.queries.retain(|_, sums| {
                sums.of.0.tenants.iter().flatten().all(|name| name != tenant.as_str())
            });
        }
    }
}

/// Joins the rows of equal queries.
pub fn summed(rows: impl Iterator<Item = TopQuery>) -> Vec<TopQuery> {
    let mut all: BTreeMap<(Description, u64), TopQuery> = BTreeMap::new();
    for row in rows.filter(|row| row.count > 0) {
        let sum = all.entry((row.of, row.time_range_seconds)).or_default();
        let bytes = sum.avg_memory_bytes as f64 * sum.count as f64
            + row.avg_memory_bytes as f64 * row.count as f64;
        sum.count += row.count;
        sum.failures += row.failures;
        sum.sum_duration_seconds += row.sum_duration_seconds;
        sum.sum_cpu_seconds += row.sum_cpu_seconds;
        sum.avg_duration_seconds = sum.sum_duration_seconds / sum.count as f64;
        sum.avg_memory_bytes = (bytes / sum.count as f64) as u64;
    }
    let rows = all.into_iter();
    rows.map(|((of, time_range_seconds), sum)| TopQuery { of, time_range_seconds, ..sum }).collect()
}

/// The positions of the rows, the greatest first.
pub fn ranking(rows: &[TopQuery], measure: Measure) -> Vec<usize> {
    let mut order = Vec::from_iter(0..rows.len());
    order.sort_by(|a, b| measure(&rows[*b]).total_cmp(&measure(&rows[*a])));
    order
}

/// As many rows as fit into a report, from the top of all lists.
pub(super) fn leaders(rows: Vec<TopQuery>) -> Vec<TopQuery> {
    let mut ranks = vec![usize::MAX; rows.len()];
    for (_, measure) in ORDERS {
        for (rank, at) in ranking(&rows, measure).into_iter().enumerate() {
            ranks[at] = ranks[at].min(rank);
        }
    }
    let mut ranked = Vec::from_iter(ranks.into_iter().zip(rows));
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut bytes = 0;
    let fitting = ranked.into_iter().map(|(_, row)| row).take_while(|row| {
        bytes += bytes_of(&row.of);
        bytes <= REPORT_BYTES_MAX
    });
    fitting.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(top: &mut TopQueries, number: u64, time_ms: u64) {
        let cost = Cost { time: Duration::from_millis(time_ms), ..Cost::default() };
        let of = Description { query: format!("{number:01000}"), ..Description::default() };
        top.add(Instant::now(), number, cost, false, || (of, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_cheap_queries_takes_bounded_memory_and_hides_no_expensive_one() {
        let mut top = TopQueries::default();
        for minute in 0..70 {
            add(&mut top, 0, 5_000);
            (1..500).for_each(|number| add(&mut top, minute * 500 + number, 1));
            tokio::time::advance(SLICE).await;
        }
        assert!(top.0.len() <= 62 && top.0.iter().all(|slice| slice.bytes <= SLICE_BYTES_MAX));
        let rows = leaders(summed(top.since(Duration::from_secs(9 * 60))));
        assert!(rows.len() < 500);
        assert_eq!((rows[0].count, rows[0].avg_duration_seconds), (10, 5.0));
    }
}
