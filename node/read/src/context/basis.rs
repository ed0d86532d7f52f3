//! What a result depends on, so that the cache can tell later whether it still holds. See ADR 0069.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, Hasher};

use cluster::ClusterState;
use cluster::state::Effect;
use proto::maps::FixedHasher;
use proto::{NodeId, TenantName};
use serde::{Deserialize, Serialize};

use super::{ReadContext, TenantScope};

/// A moment in the history of a node's head and blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeToken {
    /// Differs for each start of a process.
    pub process: u64,
    pub head: u64,
    pub blocks: u64,
}

/// What has changed of a selection on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeChanges {
    pub token: ChangeToken,
    /// No selected sample before this time has changed; `None` if none has.
    pub first_ms: Option<i64>,
}

/// What the reads of a query have relied on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// The replicas that have responded.
    pub nodes: BTreeSet<NodeId>,
    /// The [digest](digest_of) of the cluster state that all reads have seen. `None` if they have
    /// seen different ones, or if a value depends on how the query was divided.
    pub state: Option<u64>,
}

impl Basis {
    /// Adds that of a part which another node has evaluated.
    pub(crate) fn add(&mut self, other: Basis) {
        self.nodes.extend(other.nodes);
        self.state.take_if(|own| other.state != Some(*own));
    }
}

impl ReadContext {
    /// Begins to record the basis, before the first read. Returns the digest of its state.
    pub(crate) fn begin_basis(&self) -> u64 {
        let state = digest_of(self.request.state.as_deref(), &self.request.scope);
        self.slot.begin_basis(Basis { nodes: BTreeSet::new(), state: Some(state) });
        state
    }

    /// The basis after the last read, if it was recorded.
    pub(crate) fn basis(&self) -> Option<Basis> {
        let mut basis = self.slot.basis()?.lock().clone();
        let now = digest_of(self.sources.views.state().as_deref(), &self.request.scope);
        basis.state.take_if(|began| *began != now);
        Some(basis)
    }
}

/// Equal for two states that show the same samples of these tenants. A deletion that is undone
/// stays on record, so the states before and after it differ too.
fn digest_of(state: Option<&ClusterState>, scope: &TenantScope) -> u64 {
    let Some(state) = state.filter(|_| !journal::planted!("cache-ignores-state")) else { return 0 };
    let is_read = |name: &str| TenantName::new(name).is_ok_and(|it| scope.has(&it));
    let mut hasher = FixedHasher::default().build_hasher();
    for it in state.series_deletions().filter(|it| is_read(&it.tenant)) {
        (&it.id, it.created_ms, it.has(Effect::Hidden)).hash(&mut hasher);
    }
    for (tenant, it) in state.deletions().iter().filter(|(tenant, _)| is_read(tenant)) {
        (tenant, it.number, it.ended_ms, Vec::from_iter(state.uncleared(it))).hash(&mut hasher);
    }
    state.cutoffs_hash(is_read).hash(&mut hasher);
    state.unsettled_cutoffs(is_read).for_each(|(tenant, _)| tenant.hash(&mut hasher));
    // Rates allow for the failovers of an election.
    let elected = state.elected_until_ms().into_iter().filter(|(tenant, _)| is_read(tenant));
    elected.for_each(|it| it.hash(&mut hasher));
    hasher.finish()
}
