//! Asks the nodes in which shards they have series of a selector, before any of them evaluates.
//!
//! Nothing is stored or cached for this, so it holds for any data, however it was routed.

use std::collections::BTreeMap;

use cluster::Domains;
use futures::FutureExt;
use futures::stream::FuturesUnordered;
use proto::rpc::LocateRequest;
use proto::{NodeId, TenantName};
use query::pieces::Workspace;
use serde::{Deserialize, Serialize};
use storage::shards::{Found, ShardFilter, Shards};
use storage::{Selection, StorageError};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::assignment::Located;
use super::coordinator::{Coordinator, Stopped};
use super::sharded::Empty;
use super::{unversioned, versioned};
use crate::read::accepted_damage::AcceptedDamage;
use crate::read::completeness::{BucketRead, ReplicaRead, judge_in, needed_until_ms};
use crate::read::convert::completeness_in;
use crate::read::fanout::{HEDGE_AFTER_MIN, next_before};
use crate::read::peers::request_of;
use crate::read::server::judged;
use crate::read::sources::{Completeness, LocalReplica, TenantView, TimeRange};

/// What a node has by tenant, unless it did not search, and whether it has all of its samples.
type Response = (Option<BTreeMap<TenantName, Found>>, Completeness);

/// How a node looks for the series of a selection.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::read) struct Search {
    cluster_seed: u64,
    /// The node searches only if it has kept all samples since this time.
    kept_since_ms: Option<i64>,
}

impl Search {
    pub(in crate::read) fn run(
        self,
        replica: &dyn LocalReplica,
        selection: &Selection,
    ) -> Result<Response, StorageError> {
        let times = TimeRange::of_samples(selection);
        judged(replica, times, || {
            if Some(replica.completeness(times).kept_since_ms) > self.kept_since_ms {
                return Ok(None);
            }
            let filter = ShardFilter::new(Shards::default(), self.cluster_seed);
            replica
                .select_shards(&Selection { labels_only: true, ..selection.clone() }, &filter)?;
            Ok(Some(filter.take_found()))
        })
    }
}

/// Where the series of a selection are.
pub(super) struct Locations {
    /// The nodes that have searched and responded in full.
    pub nodes: BTreeMap<NodeId, Located>,
    pub domains: Domains,
    /// Samples before this time may be only in the bucket.
    pub bucket_until_ms: i64,
}

impl Coordinator<'_> {
    /// Asks all replicas that are up. Those that have deleted samples since `kept_since_ms` do not
    /// search, and without that time none does.
    pub(super) async fn locate(
        &self,
        selection: &Selection,
        kept_since_ms: Option<i64>,
    ) -> Result<Locations, Stopped> {
        let space = self.space.part();
        let fanout = &space.fanout;
        let times = TimeRange::of_samples(selection);
        let TenantView { mut view, domains, .. } =
            fanout.sources.views.view_for(times, &selection.tenants);
        fanout.take_other_rings(&mut view, &selection.tenants, times);
        let selection = Selection { budget: Some(fanout.slot.budget.clone()), ..selection.clone() };
        let search = Search { cluster_seed: self.cluster_seed(), kept_since_ms };
        let mut awaited = view.remote_replicas();
        awaited.retain(|node| view.live.contains(node) && !fanout.slot.has_missed(*node));
        awaited.extend(view.rings.iter().find_map(|ring| ring.nodes.get(&view.own)));
        let mut pending: FuturesUnordered<_> = awaited
            .iter()
            .map(|&node| self.search_on(node, search, &selection).map(move |found| (node, found)))
            .collect();
        let began = Instant::now();
        let mut until = fanout.half_of_the_time();
        let mut nodes = BTreeMap::new();
        let mut reads = BTreeMap::new();
        let accepted = AcceptedDamage(fanout.sources.views.accepted_damage());
        let is_complete = |reads: &_| {
            judge_in(&view, &domains, times, reads, &BucketRead::Full).is_empty()
                && accepted.judge(&view, &domains, times, reads).is_none()
        };
        while let Some((node, response)) = next_before(&mut pending, Some(until)).await {
            let (found, completeness) = match response {
                Ok((found, completeness)) if completeness.complete => (found, completeness),
                Err(status) if status.code() == Code::Unimplemented => {
                    return Err(Stopped::Declined("the nodes have different versions"));
                }
                _ => continue,
            };
            awaited.remove(&node);
            reads.insert(node, ReplicaRead::Full(completeness.kept_since_ms));
            let restarted_ms = fanout.sources.remote.restarted_ms(node);
            let response = Empty { completeness, restarted_ms };
            nodes.extend(found.map(|tenants| (node, Located { tenants, response })));
            if !awaited.is_empty() && is_complete(&reads) {
                until = until.min(Instant::now() + HEDGE_AFTER_MIN.max(2 * began.elapsed()));
            }
        }
        fanout.slot.note_missed(awaited);
        if !is_complete(&reads) {
            return Err(Stopped::Declined("too few nodes responded in full"));
        }
        let bucket_until_ms = needed_until_ms(&view, &domains, &reads);
        Ok(Locations { nodes, domains, bucket_until_ms })
    }

    async fn search_on(
        &self,
        node: NodeId,
        search: Search,
        selection: &Selection,
    ) -> Result<Response, Status> {
        let fanout = &self.space.fanout;
        if node == self.own() {
            let replica = fanout.sources.local.clone();
            let selection = selection.clone();
            let found = fanout.compute(move || search.run(&*replica, &selection)).await;
            return found.ok().and_then(Result::ok).ok_or_else(|| Status::unavailable("it failed"));
        }
        let client = self.client(node)?;
        let response = self.distributor.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = LocateRequest {
                header: Some(header),
                select: Some(request_of(selection, &fanout.slot)),
                search: Some(versioned(&search)),
            };
            async move { client.locate(request).await }
        });
        let response = self.distributor.restarts.learn(node, response.await?);
        let found = response.found.map(|found| unversioned(Some(&found))).transpose()?;
        Ok((found, completeness_in(response.completeness)))
    }
}
