//! Queries the sources of a read, and decides whether their responses together are complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::Domains;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use journal::{Blocking, planted};
use proto::{Matcher, NodeId};
use tokio::time::{Instant, timeout, timeout_at};

use super::accepted_damage::AcceptedDamage;
use super::completeness::{
    BucketRead, ReplicaRead, judge_in, lacks_only_lost, needed_until_ms, ring_needed_until_ms,
};
use super::coverage::{CallRound, NextMove, ReadCoverage};
use crate::context::{
    BucketShare, Completeness, Fetched, LocalReplica, Notice, QuerySlot, ReadContext, ReadError,
    ReadView, RingReplicas, Sources, TenantView, TimeRange,
};
use crate::sources::server::judged;

/// Time limit for a node that the cluster believes to be down.
pub(crate) const DOWN_NODE_DEADLINE: Duration = Duration::from_secs(2);
/// Grace period for the remaining replicas once the result is complete without them.
const SPARE_REPLICA_TIME: Duration = Duration::from_millis(100);
/// How often a read that waits for a copy checks whether its node is still alive.
const LIVENESS_CHECK: Duration = Duration::from_millis(250);
/// A replica is slow if it takes this much longer than the others, and three times as long.
pub(super) const HEDGE_AFTER_MIN: Duration = Duration::from_millis(250);

/// The cluster's own sources, as one read calls them.
pub(super) struct ReplicaSet<'c> {
    pub context: &'c ReadContext,
    pub sources: &'c Sources,
    pub slot: &'c Arc<QuerySlot>,
    /// See [`super::FromReplicas`].
    pub window: TimeRange,
}

type SourceReply<T> = Result<(T, Completeness), ReadError>;
type SourceCall<'a, T> = BoxFuture<'a, (SourceId, SourceReply<T>)>;

/// A query that can be run on any share of the bucket's blocks.
pub(super) struct BucketQuestion<'a, T> {
    pub(super) ask: Box<dyn Fn(BucketShare) -> BoxFuture<'a, SourceReply<T>> + Send + Sync + 'a>,
}

#[derive(Clone, Copy)]
enum SourceId {
    Node(NodeId),
    Bucket,
}

impl<'c> ReplicaSet<'c> {
    pub(super) fn of(context: &'c ReadContext) -> ReplicaSet<'c> {
        let ReadContext { sources, slot, .. } = context;
        ReplicaSet { context, sources, slot, window: TimeRange::ALWAYS }
    }

    /// Queries enough of the replicas that may hold these tenants and times, and the bucket. It
    /// guesses the bucket's share from the last read, and queries again if the guess was wrong.
    ///
    /// # Errors
    /// `Limit` if any source crossed a limit; `Busy` if other queries use the memory; `Unavailable`
    /// if the result is incomplete and the reader does not accept partial responses.
    pub(super) async fn ask<'a, T: Send + 'static>(
        &'a self,
        times: TimeRange,
        tenants: &[Matcher],
        local: impl FnOnce(&dyn LocalReplica) -> Result<T, ReadError> + Send + 'static,
        remote: impl Fn(NodeId) -> BoxFuture<'a, SourceReply<T>>,
        mut bucket: Option<BucketQuestion<'a, T>>,
    ) -> Result<Fetched<T>, ReadError> {
        self.check_state()?;
        let TenantView { mut view, domains, is_narrowed, owners } =
            self.sources.views.view_for(times, tenants);
        let all = view.remote_replicas();
        let others = self.take_other_rings(&mut view, tenants, times);
        // Other rings only help to guess the bucket's share, which narrowed reads do not do.
        let remotes = if is_narrowed { view.remote_replicas() } else { all };
        // A private bucket does not make up for accepted damage.
        let reads_bucket = bucket.is_some() && self.sources.views.accepted_damage().is_empty();
        let coverage = ReadCoverage { view: &view, domains: &domains, times, reads_bucket };
        let mut round = CallRound::default();
        // Metadata and other data without a time are less durable than samples: skip no replica.
        if times != TimeRange::TIMELESS {
            let is_suspect = |node| {
                !view.live.contains(&node)
                    || self.slot.has_missed(node)
                    || self.has_restarted(node, times)
            };
            let owners = self.slot.sharded.as_ref().map_or(&owners, |sharded| &sharded.copies);
            round.skipped = coverage.skipped(is_suspect, owners);
        }
        round.awaited = &remotes - &round.skipped;
        let ask_node =
            |node| within(SourceId::Node(node), self.deadline_of(&view, node), remote(node));
        let mut asked = Vec::from_iter(round.awaited.iter().copied().map(&ask_node));
        if !is_narrowed || view.rings.iter().any(|ring| ring.nodes.contains(&view.own)) {
            let own = self.local(times, local);
            asked.insert(0, within(SourceId::Node(view.own), self.context.deadline, Box::pin(own)));
            round.awaited.insert(view.own);
        } else {
            // A read of the bucket may be waiting for the local read, which will never run.
            drop(local);
        }
        if planted!("skip-bucket") {
            bucket = None;
        }
        // Tenants on different nodes need different shares, and too large a guess is read twice.
        let guess_ms = if is_narrowed {
            i64::MIN
        } else {
            self.sources.bucket_until_ms.load(Ordering::Relaxed)
        };
        let version = self.bucket_version();
        let first = BucketShare::needed(times.start_ms, guess_ms);
        let known_ms = first.until_ms;
        asked.extend(bucket.as_ref().map(|bucket| self.stored(bucket, first)));
        let mut replies = self.replies(&coverage, round, asked, ask_node).await?;
        let needed_ms = needed_by(&view, &domains, &others, &replies);
        if let Some(bucket) = bucket {
            // `i64::MAX` means that too many nodes failed. It says nothing about what the nodes
            // have deleted, so the next read must not use it as its guess.
            if needed_ms < i64::MAX && !is_narrowed {
                self.sources.bucket_until_ms.store(needed_ms, Ordering::Relaxed);
            }
            // If the guess was too large, query again for exactly the needed share: the result must
            // not depend on earlier queries.
            let mut asks_anew = needed_ms < known_ms;
            if needed_ms > known_ms.max(times.start_ms) {
                let rest =
                    BucketShare { from_ms: known_ms, until_ms: needed_ms, has_others: false };
                replies.push(self.stored(&bucket, rest).await);
                asks_anew = self.bucket_version() != version;
            }
            if asks_anew {
                replies.retain(|(source, _)| matches!(source, SourceId::Node(_)));
                let all = BucketShare::needed(times.start_ms, needed_ms);
                replies.push(self.stored(&bucket, all).await);
            }
        }
        let times = times.clamped_to(self.window);
        if self.sources.bucket.is_none()
            && self.sources.views.has_bucket()
            && (times.start_ms < needed_ms || self.sources.views.has_imports(times))
        {
            let why = "this node was started without it: see --objstore.config";
            replies.push((SourceId::Bucket, Err(ReadError::Unavailable(why.to_owned()))));
        }
        view.is_lease_valid &= self.sources.views.view().is_lease_valid;
        self.conclude(&view, &domains, times, replies)
    }

    /// Fails if the cluster state may be outdated. A warning cannot excuse showing deleted samples.
    fn check_state(&self) -> Result<(), ReadError> {
        if let Some(why) = self.sources.views.why_stray() {
            return Err(ReadError::Unavailable(why));
        }
        let why = match self.sources.views.has_caught_up() {
            true => self.sources.bucket.as_ref().and_then(|bucket| bucket.why_no_queries()),
            false => Some(
                "it has had no contact with a majority of the cluster since its start".to_owned(),
            ),
        };
        why.map_or(Ok(()), |why| {
            Err(ReadError::Unavailable(format!(
                "this node may not know what is deleted, because {why}"
            )))
        })
    }

    /// Removes and returns the rings that cannot have the tenants' samples, so that their failures
    /// neither delay the result nor add warnings.
    pub(super) fn take_other_rings(
        &self,
        view: &mut ReadView,
        tenants: &[Matcher],
        times: TimeRange,
    ) -> Vec<RingReplicas> {
        let views = &self.sources.views;
        if !view.rings.iter().any(|ring| views.may_have(&ring.name, tenants, times)) {
            return Vec::new();
        }
        view.rings.extract_if(.., |ring| !views.may_have(&ring.name, tenants, times)).collect()
    }

    /// Runs a read of the bucket on `pool`, if there is one. A read that finds its pages in memory
    /// never waits, and would hold up all other requests of this thread.
    pub(super) fn read_on<T: Send + 'static>(
        &self,
        pool: Option<Blocking>,
        read: BoxFuture<'static, SourceReply<T>>,
    ) -> BoxFuture<'_, SourceReply<T>> {
        let Some(pool) = pool else { return read };
        Box::pin(async move {
            let reply = self.slot.poll_on(&pool, read).await;
            reply
                .ok_or_else(|| ReadError::Damaged("the read ended without an answer".to_owned()))?
        })
    }

    fn has_restarted(&self, node: NodeId, times: TimeRange) -> bool {
        let empty = self.slot.sharded.as_ref().and_then(|sharded| sharded.empty.get(&node));
        let told_ms = empty.map(|empty| empty.restarted_ms);
        told_ms.unwrap_or_else(|| self.sources.remote.restarted_ms(node)) > times.start_ms
    }

    fn bucket_version(&self) -> Option<u64> {
        self.sources.bucket.as_ref().map(|bucket| bucket.version())
    }

    /// Queries the bucket for at most half of the remaining time, so that the query can still
    /// finish if the bucket hangs.
    fn stored<'a, T: Send + 'static>(
        &self,
        bucket: &BucketQuestion<'a, T>,
        share: BucketShare,
    ) -> SourceCall<'a, T> {
        within(SourceId::Bucket, self.context.half_of_the_time(), (bucket.ask)(share))
    }

    /// Collects the replies, in the order of the calls. Once the result is complete, the remaining
    /// replicas get [`SPARE_REPLICA_TIME`]; slower ones count as missing.
    async fn replies<'a, T>(
        &self,
        coverage: &ReadCoverage<'_>,
        mut round: CallRound,
        asked: Vec<SourceCall<'a, T>>,
        ask_node: impl Fn(NodeId) -> SourceCall<'a, T>,
    ) -> Result<Vec<(SourceId, SourceReply<T>)>, ReadError> {
        let began = Instant::now();
        let mut numbers = 0..;
        let mut numbered = |asked: SourceCall<'a, T>| {
            let number = numbers.next();
            asked.map(move |reply| (number, reply))
        };
        let mut pending: FuturesUnordered<_> = asked.into_iter().map(&mut numbered).collect();
        let mut replies = Vec::new();
        let (mut hedge_at, mut finish_at) = (None, None);
        loop {
            let now = Instant::now();
            let mut next = coverage.next(&round);
            if next == NextMove::Hedge && hedge_at.is_some_and(|at| at <= now) {
                next = NextMove::AskSkipped;
            }
            if planted!("never-ask-skipped") {
                next = if next == NextMove::Finish { next } else { NextMove::Wait };
            }
            let until = match next {
                NextMove::AskSkipped => {
                    pending.extend(round.skipped.iter().copied().map(&ask_node).map(&mut numbered));
                    round.awaited.append(&mut round.skipped);
                    continue;
                }
                NextMove::Hedge => {
                    Some(*hedge_at.get_or_insert(now + HEDGE_AFTER_MIN.max(2 * (now - began))))
                }
                // The bucket is always awaited.
                NextMove::Finish if pending.len() == round.awaited.len() => {
                    Some(*finish_at.get_or_insert(now + SPARE_REPLICA_TIME))
                }
                NextMove::AwaitCopy => Some(now + LIVENESS_CHECK),
                NextMove::Finish | NextMove::Wait => None,
            };
            let Some((number, (source, reply))) = next_before(&mut pending, until).await else {
                if next == NextMove::AwaitCopy {
                    round.down = &round.awaited - &self.sources.views.view().live;
                } else if next != NextMove::Hedge {
                    break;
                }
                continue;
            };
            if let Err(error @ ReadError::Limit(_)) = reply {
                return Err(self.refused(error));
            }
            if let SourceId::Node(node) = source {
                round.awaited.remove(&node);
                round.restarted.extend(self.has_restarted(node, coverage.times).then_some(node));
                match replica_read(&reply) {
                    ReplicaRead::Full(ms) => round.has_deleted |= ms > coverage.times.start_ms,
                    ReplicaRead::Lacking(_) | ReplicaRead::Damaged(_) => {
                        round.failed.insert(node);
                    }
                }
            }
            replies.push((number, (source, reply)));
        }
        self.slot.note_missed(round.failed.union(&round.awaited).copied());
        replies.sort_by_key(|(number, _)| *number);
        let mut replies: Vec<_> = replies.into_iter().map(|(_, reply)| reply).collect();
        for node in round.awaited {
            let late = ReadError::Unavailable("it was slower than the others".to_owned());
            replies.push((SourceId::Node(node), Err(late)));
        }
        Ok(replies)
    }

    async fn local<T: Send + 'static>(
        &self,
        times: TimeRange,
        work: impl FnOnce(&dyn LocalReplica) -> Result<T, ReadError> + Send + 'static,
    ) -> SourceReply<T> {
        let replica = self.sources.local.clone();
        let blocking = replica.blocking();
        let asked = self.slot.run(&blocking, move || judged(&*replica, times, || work(&*replica)));
        asked.await.unwrap_or_else(|| {
            Err(ReadError::Damaged("the local read ended without an answer".to_owned()))
        })
    }

    /// Half of the remaining time, so that the query can still finish without the node; less for a
    /// node that is known to be down.
    fn deadline_of(&self, view: &ReadView, node: NodeId) -> Instant {
        let half = self.context.half_of_the_time();
        let is_down = view.is_lease_valid && !view.live.contains(&node);
        let limit =
            if self.slot.has_missed(node) { SPARE_REPLICA_TIME } else { DOWN_NODE_DEADLINE };
        if is_down { half.min(Instant::now() + limit) } else { half }
    }

    /// Records that a source lacked memory, so that the query may be retried in smaller pieces.
    fn refused(&self, error: ReadError) -> ReadError {
        self.slot.note_refusal();
        error
    }

    fn conclude<T>(
        &self,
        view: &ReadView,
        domains: &Domains,
        times: TimeRange,
        replies: Vec<(SourceId, SourceReply<T>)>,
    ) -> Result<Fetched<T>, ReadError> {
        let mut parts = Vec::new();
        let mut replicas = BTreeMap::new();
        let mut bucket = BucketRead::Full;
        let mut busy = None;
        let mut damaged = BTreeSet::new();
        for (source, reply) in replies {
            if let (SourceId::Node(node), Ok((_, completeness))) = (source, &reply) {
                // Other nodes respond too, but have none of these samples.
                let is_replica = view.rings.iter().any(|ring| ring.nodes.contains(&node));
                if let Some(basis) = self.slot.basis().filter(|_| is_replica) {
                    basis.lock().nodes.insert(node);
                }
                damaged.extend(completeness.is_damaged.then_some(node));
            }
            match (source, replica_read(&reply)) {
                (SourceId::Bucket, ReplicaRead::Full(_)) => {}
                (SourceId::Bucket, ReplicaRead::Lacking(why) | ReplicaRead::Damaged(why)) => {
                    bucket = BucketRead::Lacking(why)
                }
                (SourceId::Node(node), read) => drop(replicas.insert(node, read)),
            }
            match reply {
                Ok((part, _)) => parts.push(part),
                Err(error @ ReadError::Limit(_)) => return Err(self.refused(error)),
                Err(error @ ReadError::SeriesMayMerge) => return Err(error),
                Err(error @ ReadError::Busy(_)) => busy = Some(error),
                // The checks below report these failures if they matter.
                Err(ReadError::Unavailable(_) | ReadError::Damaged(_) | ReadError::Canceled) => {}
            }
        }
        let mut reasons = judge_in(view, domains, times, &replicas, &bucket);
        let accepted = AcceptedDamage(self.sources.views.accepted_damage());
        let shortfall = accepted.judge(view, domains, times, &replicas);
        let may_return = shortfall.as_ref().is_some_and(|it| !it.failed.is_subset(&damaged));
        reasons.extend(shortfall.map(|it| it.why));
        if !view.is_lease_valid && self.sources.views.is_drained() {
            let why = "this node was drained and cannot know what it misses; query another node";
            reasons = vec![why.to_owned()];
        }
        // A healthy source may be late because of the CPU quota, so mention the quota.
        if let (Some(reason), Some(cpu)) = (reasons.last_mut(), &self.slot.cpu) {
            *reason = format!("{reason}; {cpu}");
        }
        // Fail instead of warning: a retry gets a complete result once memory is free.
        if let Some(busy) = busy.filter(|_| !reasons.is_empty()) {
            return Err(self.refused(busy));
        }
        let is_lost = !reasons.is_empty()
            && !may_return
            && lacks_only_lost(view, domains, &replicas, &damaged, &bucket);
        let missing = reasons.into_iter().map(Notice::Incomplete);
        Ok(Fetched { parts, notices: self.context.accept_missing(missing, is_lost)? })
    }
}

/// The time before which the read needs the bucket, according to the nodes' replies.
fn needed_by<T>(
    view: &ReadView,
    domains: &Domains,
    others: &[RingReplicas],
    replies: &[(SourceId, SourceReply<T>)],
) -> i64 {
    let answers = replies
        .iter()
        .filter_map(|(source, reply)| match source {
            SourceId::Node(node) => Some((*node, replica_read(reply))),
            SourceId::Bucket => None,
        })
        .collect();
    // Include the other rings that responded, so that all tenants need the same share.
    let of_others = others.iter().map(|ring| ring_needed_until_ms(ring, domains, &answers));
    let of_others = of_others.filter(|needed_ms| *needed_ms < i64::MAX);
    of_others.fold(needed_until_ms(view, domains, &answers), i64::max)
}

fn replica_read<T>(reply: &SourceReply<T>) -> ReplicaRead {
    match reply {
        Ok((_, completeness)) if completeness.complete => {
            ReplicaRead::Full(completeness.kept_since_ms)
        }
        Ok((_, completeness)) if completeness.is_damaged => {
            ReplicaRead::Damaged(completeness.reason.clone())
        }
        Ok((_, completeness)) => ReplicaRead::Lacking(completeness.reason.clone()),
        Err(error) => {
            if planted!("hide-failed-source") {
                return ReplicaRead::Full(i64::MIN);
            }
            ReplicaRead::Lacking(error.to_string())
        }
    }
}

/// The next result; `None` if there are no more, or none comes in time.
pub(super) async fn next_before<F: Future>(
    awaited: &mut FuturesUnordered<F>,
    until: Option<Instant>,
) -> Option<F::Output> {
    match until {
        None => awaited.next().await,
        Some(until) => timeout_at(until, awaited.next()).await.ok().flatten(),
    }
}

fn within<'a, T: Send + 'static>(
    source: SourceId,
    until: Instant,
    asked: BoxFuture<'a, SourceReply<T>>,
) -> SourceCall<'a, T> {
    Box::pin(async move {
        let time = until.saturating_duration_since(Instant::now());
        let reply = timeout(time, asked).await.unwrap_or_else(|_| {
            Err(ReadError::Unavailable(format!("no answer within {time:.1?}")))
        });
        (source, reply)
    })
}
