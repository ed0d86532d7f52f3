//! What a query costs on each node and in the bucket, for `stats=true`.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::NodeId;
use query::QueryResult;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::PackedSeries;
use storage::packed::PackedGroup;
use tokio::time::Instant;

use super::{QuerySlot, ReadView};

/// The costs of all reads and evaluations of a query, including discarded attempts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Costs {
    /// `None` is the bucket.
    reads: BTreeMap<Option<NodeId>, SourceCosts>,
    evaluations: BTreeMap<NodeId, Duration>,
    #[serde(skip)]
    endpoints: BTreeMap<String, SourceCosts>,
    /// Why the query ran on one node only.
    #[serde(skip)]
    pub not_distributed: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct SourceCosts {
    time: Duration,
    series: usize,
    bytes: usize,
}

impl SourceCosts {
    fn add(&mut self, other: SourceCosts) {
        self.time += other.time;
        self.series += other.series;
        self.bytes += other.bytes;
    }

    fn json(self) -> Value {
        json!({"readTime": self.time.as_secs_f64(), "series": self.series, "bytes": self.bytes})
    }
}

impl Costs {
    pub(crate) fn add_evaluation(&mut self, node: NodeId, time: Duration) {
        *self.evaluations.entry(node).or_default() += time;
    }

    pub(crate) fn add(&mut self, other: Costs) {
        for (source, reads) in other.reads {
            self.reads.entry(source).or_default().add(reads);
        }
        other.evaluations.into_iter().for_each(|(node, time)| self.add_evaluation(node, time));
    }

    pub(crate) fn write(&self, view: &ReadView, result: &mut QueryResult) {
        let mut nodes = serde_json::Map::new();
        for node in self.reads.keys().flatten().chain(self.evaluations.keys()) {
            let mut costs = self.reads.get(&Some(*node)).copied().unwrap_or_default().json();
            let evaluation = self.evaluations.get(node).copied().unwrap_or_default();
            costs["evalTime"] = evaluation.as_secs_f64().into();
            nodes.insert(view.name_of(*node), costs);
        }
        result.add_stat("nodes", nodes.into());
        if let Some(reads) = self.reads.get(&None) {
            result.add_stat("bucket", reads.json());
        }
        if !self.endpoints.is_empty() {
            let each = self.endpoints.iter().map(|(address, it)| (address.clone(), it.json()));
            result.add_stat("endpoints", each.collect());
        }
        if let Some(reason) = self.not_distributed {
            result.add_stat("notDistributed", reason.into());
        }
    }
}

impl QuerySlot {
    /// Records a finished call to an endpoint (an external store, such as a Thanos sidecar).
    pub(crate) fn count_endpoint(
        &self,
        address: &str,
        began: Instant,
        series: usize,
        bytes: usize,
    ) {
        let Some(costs) = self.costs() else { return };
        let reads = SourceCosts { time: began.elapsed(), series, bytes };
        costs.lock().endpoints.entry(address.to_owned()).or_default().add(reads);
    }

    /// Records a finished read of a node, or of the bucket if `node` is `None`.
    pub(crate) fn count_read(&self, node: Option<NodeId>, began: Instant, found: &[PackedSeries]) {
        let Some(costs) = self.costs() else { return };
        let groups = found.iter().flat_map(PackedSeries::groups);
        let pairs: usize = found.iter().map(|packed| packed.pairs().bytes()).sum();
        let reads = SourceCosts {
            time: began.elapsed(),
            series: groups.clone().map(PackedGroup::len).sum(),
            bytes: pairs + groups.map(PackedGroup::bytes).sum::<usize>(),
        };
        costs.lock().reads.entry(node).or_default().add(reads);
    }
}
