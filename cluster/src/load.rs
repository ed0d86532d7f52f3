//! What each node holds, as its heartbeat responses tell the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::NodeId;
use serde::{Deserialize, Serialize};

/// The load of one node. The unit is a series in memory at an ordinary scrape interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// False if its disk or its head is full.
    pub accepts_writes: bool,
    /// Whether it has `max_tenants`, and so refuses tenants that it does not hold.
    pub has_tenants_max: bool,
    /// The load that its head has room for before it comes close to its limit.
    pub room: u64,
    /// A tenant that puts more load than this on a node needs more nodes.
    pub tenant_max: u64,
    /// The load of each tenant that writes to this node.
    pub tenants: BTreeMap<String, u64>,
    /// The number of nodes that its limits file sets for all tenants, if any.
    pub pinned_default: Option<usize>,
    /// The tenants for which the file sets another number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pinned: BTreeMap<String, usize>,
}

impl Load {
    pub(crate) fn accepts(&self, tenant: &str) -> bool {
        self.accepts_writes && (!self.has_tenants_max || self.tenants.contains_key(tenant))
    }

    pub(crate) fn pinned_size(&self, tenant: &str) -> Option<usize> {
        self.pinned.get(tenant).copied().or(self.pinned_default)
    }
}

/// The last response of each node in this term. A node that is starting has no load yet.
pub(crate) type Loads = BTreeMap<NodeId, Option<Arc<Load>>>;
