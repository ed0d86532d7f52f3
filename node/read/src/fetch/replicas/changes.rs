//! Asks the sources what has changed since a cached result was read. See ADR 0069.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use async_trait::async_trait;
use cluster::Domains;
use futures::FutureExt;
use futures::future::join_all;
use journal::planted;
use proto::NodeId;
use storage::Selection;
use tokio::time::timeout;

use super::rounds::{BucketQuestion, HEDGE_AFTER_MIN, ReplicaSet};
use crate::context::{
    ChangeToken, Completeness, Fetched, ReadContext, ReadError, RingReplicas, TenantView, TimeRange,
};
use crate::fetch::{SeriesResult, Stage, StringsResult};

/// A moment in the history of all sources of a read.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    nodes: BTreeMap<NodeId, ChangeToken>,
    /// That of this node's list of the bucket, if it reads one.
    bucket: Option<u64>,
    /// With other replicas, an acknowledged sample may have reached none of these nodes.
    rings: Vec<RingReplicas>,
    domains: Domains,
}

impl Tokens {
    /// Whether the changes of all these nodes can be found later.
    pub fn cover(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.iter().all(|node| self.nodes.contains_key(node))
    }

    pub fn bytes(&self) -> usize {
        let replicas = self.rings.iter().map(|ring| ring.nodes.len()).sum::<usize>();
        (self.nodes.len() + replicas) * 2 * size_of::<(NodeId, ChangeToken)>()
    }
}

/// What the sources say about a selection.
pub struct Survey {
    /// `None` if this node cannot tell its own changes.
    pub tokens: Option<Tokens>,
    /// The first time that has changed since the earlier tokens.
    pub changed_ms: Option<i64>,
    /// Whether all sources of the earlier tokens have told their changes.
    pub has_same_sources: bool,
    responses: BTreeMap<NodeId, Completeness>,
}

/// Takes new tokens from all live replicas. Call it before the read.
pub async fn survey(
    context: &ReadContext,
    selection: &Selection,
    earlier: Option<&Tokens>,
) -> Survey {
    let sources = &context.sources;
    let times = TimeRange::of_samples(selection);
    let TenantView { mut view, domains, .. } = sources.views.view_for(times, &selection.tenants);
    ReplicaSet::of(context).take_other_rings(&mut view, &selection.tenants, times);
    let since = |node| earlier?.nodes.get(&node).copied();
    let asked = Vec::from_iter(&view.remote_replicas() & &view.live);
    let each = asked.iter().map(|node| sources.remote.changes(*node, selection, since(*node)));
    let replies = join_all(each.map(|call| timeout(HEDGE_AFTER_MIN, call))).await;
    let own = sources.local.changes(selection, since(view.own));
    let mut changes = BTreeMap::from_iter(own.map(|own| (view.own, own)));
    let mut responses = BTreeMap::new();
    for (node, reply) in asked.into_iter().zip(replies) {
        match reply {
            Ok(Ok((found, completeness))) => {
                changes.extend(found.map(|found| (node, found)));
                responses.insert(node, completeness);
            }
            Ok(Err(_)) => {}
            Err(_) => context.slot.note_missed([node]),
        }
    }
    let bucket = sources.bucket.as_ref();
    let listed = bucket.and_then(|it| it.changes(selection, earlier.and_then(|it| it.bucket)));
    let counted = changes.iter().filter(|it| *it.0 == view.own || !planted!("cache-skips-peers"));
    let changed_ms = counted.map(|(_, it)| it.first_ms).chain(listed.map(|it| it.first_ms));
    let changed_ms = changed_ms.flatten().min();
    let nodes = changes.into_iter().map(|(node, it)| (node, it.token)).collect();
    let tokens = Tokens { nodes, bucket: listed.map(|it| it.token), rings: view.rings, domains };
    let tokens = (own.is_some() && bucket.is_some() == listed.is_some()).then_some(tokens);
    let has_same_sources = tokens.as_ref().zip(earlier).is_some_and(|(new, old)| {
        old.nodes.keys().all(|node| new.nodes.contains_key(node))
            && (&old.rings, &old.domains) == (&new.rings, &new.domains)
    });
    Survey { tokens, changed_ms, has_same_sources, responses }
}

/// As the innermost stage, a survey finds no series, and judges completeness as a read would.
#[async_trait]
impl Stage for &Survey {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        let set = ReplicaSet::of(context);
        let bucket = context.sources.bucket.as_ref().map(|bucket| BucketQuestion {
            ask: Box::new(|share| ready(Ok(((), bucket.completeness(selection, share)))).boxed()),
        });
        let remote = |node| {
            let silent = || ReadError::Unavailable("it has not told its changes".to_owned());
            ready(self.responses.get(&node).map(|it| ((), it.clone())).ok_or_else(silent)).boxed()
        };
        let times = TimeRange::of_samples(selection);
        let asked = set.ask(times, &selection.tenants, |_| Ok(()), remote, bucket);
        let mut notices = asked.await?.notices;
        notices.extend(set.notices_of_bucket(selection));
        Ok(Fetched { parts: Vec::new(), notices })
    }

    async fn strings(&self, _: &ReadContext, _: &str, _: &Selection) -> StringsResult {
        Ok(Fetched::default())
    }
}
