//! Finds the shards in which each node has series of a selector, before a query is distributed.
//!
//! Nothing is stored or cached for this, so it works for any data, however it was routed.

use std::collections::BTreeMap;

use cluster::Domains;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use proto::{NodeId, TenantName};
use storage::Selection;
use storage::shards::Found;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::accepted_damage::AcceptedDamage;
use super::completeness::{BucketRead, ReplicaRead, judge_in, needed_until_ms};
use super::rounds::{HEDGE_AFTER_MIN, ReplicaSet, next_before};
use crate::context::shards::Empty;
use crate::context::{ReadContext, TenantView, TimeRange};
use crate::sources::search::{SearchResult, ShardSearch};

/// One node's matching shards by tenant, and the completeness of its response.
pub struct Located {
    pub tenants: BTreeMap<TenantName, Found>,
    pub response: Empty,
}

pub struct Locations {
    /// The nodes that have searched and responded in full.
    pub nodes: BTreeMap<NodeId, Located>,
    pub domains: Domains,
    /// Samples before this time may be only in the bucket.
    pub bucket_until_ms: i64,
}

/// Queries all live replicas; `remote` calls a peer. An error says why the query must stay local.
pub async fn locate<'a>(
    context: &'a ReadContext,
    selection: &'a Selection,
    search: ShardSearch,
    remote: impl Fn(NodeId) -> BoxFuture<'a, Result<SearchResult, Status>>,
) -> Result<Locations, &'static str> {
    let times = TimeRange::of_samples(selection);
    let TenantView { mut view, domains, .. } =
        context.sources.views.view_for(times, &selection.tenants);
    ReplicaSet::of(context).take_other_rings(&mut view, &selection.tenants, times);
    let mut awaited = view.remote_replicas();
    awaited.retain(|node| view.live.contains(node) && !context.slot.has_missed(*node));
    awaited.extend(view.rings.iter().find_map(|ring| ring.nodes.get(&view.own)));
    let each = awaited.iter().map(|&node| {
        let found = match node == view.own {
            true => search_here(context, search, selection.clone()).boxed(),
            false => remote(node),
        };
        found.map(move |found| (node, found))
    });
    let mut pending: FuturesUnordered<_> = each.collect();
    let began = Instant::now();
    let mut until = context.half_of_the_time();
    let mut nodes = BTreeMap::new();
    let mut reads = BTreeMap::new();
    let accepted = AcceptedDamage(context.sources.views.accepted_damage());
    let is_complete = |reads: &_| {
        judge_in(&view, &domains, times, reads, &BucketRead::Full).is_empty()
            && accepted.judge(&view, &domains, times, reads).is_none()
    };
    while let Some((node, response)) = next_before(&mut pending, Some(until)).await {
        let (found, completeness) = match response {
            Ok((found, completeness)) if completeness.complete => (found, completeness),
            Err(status) if status.code() == Code::Unimplemented => {
                return Err("the nodes have different versions");
            }
            _ => continue,
        };
        awaited.remove(&node);
        reads.insert(node, ReplicaRead::Full(completeness.kept_since_ms));
        let restarted_ms = context.sources.remote.restarted_ms(node);
        let response = Empty { completeness, restarted_ms };
        nodes.extend(found.map(|tenants| (node, Located { tenants, response })));
        if !awaited.is_empty() && is_complete(&reads) {
            until = until.min(Instant::now() + HEDGE_AFTER_MIN.max(2 * began.elapsed()));
        }
    }
    context.slot.note_missed(awaited);
    if !is_complete(&reads) {
        return Err("too few nodes responded in full");
    }
    let bucket_until_ms = needed_until_ms(&view, &domains, &reads);
    Ok(Locations { nodes, domains, bucket_until_ms })
}

async fn search_here(
    context: &ReadContext,
    search: ShardSearch,
    selection: Selection,
) -> Result<SearchResult, Status> {
    let replica = context.sources.local.clone();
    let found = context.compute(move || search.run(&*replica, &selection)).await;
    found.ok().and_then(Result::ok).ok_or_else(|| Status::unavailable("it failed"))
}
