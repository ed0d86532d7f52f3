//! What this node's flags ask of the whole cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Cluster;
use crate::error::Result;
use crate::state::{Answer, Change, ClusterState, Endpoint, Hashring};

impl Cluster {
    /// Whether writes must wait, because a ring is about to keep more copies.
    pub fn awaits_copies(&self, state: &ClusterState, ring: &Hashring) -> bool {
        state.awaits_copies(ring, self.membership.options.replication_factor)
    }

    /// Records the endpoints that this node reads.
    pub async fn report_endpoints(&self, endpoints: Arc<BTreeSet<Endpoint>>) -> Result<Answer> {
        self.membership.propose(Change::ReportEndpoints { node: self.node_id(), endpoints }).await
    }
}
