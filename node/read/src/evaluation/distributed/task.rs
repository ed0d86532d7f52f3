//! What a node is told about its part of a query, and what it reports beside the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::{NodeId, TenantName};
use query::pieces::{self, Partial, Recipe, Splitting, Workspace};
use query::{Plan, QueryError};
use serde::{Deserialize, Serialize};

use crate::context::costs::Costs;
use crate::context::notices::Notices;
use crate::context::shards::{ShardShare, Sharded};
use crate::context::{Basis, LabelRules, ReadError, ReaderKind, ReturnedMetrics};
use crate::evaluation::late::{Evidence, RuleRead};
use crate::evaluation::workspace::QuerySpace;

/// The coordinator's settings apply, so the result does not depend on who evaluates a part.
#[derive(Serialize, Deserialize)]
pub(super) struct Task {
    pub recipe: Recipe,
    /// None for all series.
    pub shares: Vec<ShardShare>,
    pub cluster_seed: u64,
    /// `None` for all tenants.
    pub tenants: Option<BTreeSet<TenantName>>,
    pub reader: ReaderKind,
    pub labels: LabelRules,
    pub resolution_max_ms: i64,
    /// The version of the coordinator's list of the bucket; `None` if it reads no bucket.
    pub list: Option<(i64, u64)>,
    /// The hash of the retention rules' cutoffs with which the coordinator reads.
    pub cutoffs: u64,
    pub timeout: Duration,
    pub bytes_max: u64,
    pub fetched_bytes_max: u64,
    pub splitting: Splitting,
    pub has_stats: bool,
    pub collects_returned: bool,
    pub has_basis: bool,
    pub rule: Option<RuleRead>,
    /// Nodes that have failed or were too slow.
    pub missed: BTreeSet<NodeId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PartReport {
    pub fetched_bytes: u64,
    pub evidence: Evidence,
    pub notices: Notices,
    pub returned: ReturnedMetrics,
    pub costs: Costs,
    pub basis: Option<Basis>,
}

/// Evaluates a part on this node, one share after the other. `held` pays for the result.
pub(super) async fn evaluate_here(
    plan: &Plan,
    shares: &[ShardShare],
    cluster_seed: u64,
    held: &QuerySpace,
) -> Result<Partial, QueryError> {
    let shares = shares.iter().map(|share| Arc::new(Sharded::new(share.clone(), cluster_seed)));
    let mut shares = shares.collect::<Vec<_>>().into_iter();
    let mut all = evaluate_share(plan, shares.next(), held).await?;
    for sharded in shares {
        let more = evaluate_share(plan, Some(sharded), held).await?;
        all = held.compute(move |_| more.added_to(Some(all))).await?;
    }
    take(held, all.bytes())?;
    Ok(all)
}

async fn evaluate_share(
    plan: &Plan,
    sharded: Option<Arc<Sharded>>,
    held: &QuerySpace,
) -> Result<Partial, QueryError> {
    pieces::evaluate_part(plan.clone(), &held.strict(sharded), held.settings.splitting).await
}

pub(super) fn take(space: &QuerySpace, bytes: usize) -> Result<(), QueryError> {
    let taken = space.slot().budget.take(bytes as u64);
    taken.map_err(|error| QueryError::Source(ReadError::from(error).into()))
}
