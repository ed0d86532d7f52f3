//! The sends of one stage of an attempt. The first stage sends everything. While nodes have no room
//! for some series, the next one sends those to other nodes. Series that only some nodes took,
//! because the others have used up their shares of the tenant's limit, are sent again as well.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::value::size_text;
use proto::{NodeId, SeriesId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::node_request::{Contents, send};
use super::progress::SeriesState;
use super::{Attempt, Router, View};
use crate::outcome::Unavailable;
use crate::replica::{ReplicaError, ReplicaReport};
use crate::split::Group;
use crate::tally::{Ask, Health, Tally};

/// When a stage is decided, sends that are still under way have so much time left.
const LATE_COPY_TIME: Duration = Duration::from_secs(1);

/// What a node answered to its part of a request.
pub(super) struct ReplicaReply {
    pub(super) node: NodeId,
    pub(super) groups: Vec<usize>,
    /// Series are indexes of the request.
    pub(super) result: Result<ReplicaReport, ReplicaError>,
}

/// Sends under way and the count of their replies.
pub(super) struct Stage {
    pub(super) contents: Arc<Contents>,
    pub(super) tally: Tally,
    /// When the nodes that were asked at first count as slow; `None` when that has passed.
    pub(super) slow_at: Option<Instant>,
    /// Nodes that were asked at first and still have time to answer.
    pub(super) unanswered: BTreeSet<NodeId>,
    pub(super) replies: mpsc::UnboundedReceiver<ReplicaReply>,
    reply_sender: mpsc::UnboundedSender<ReplicaReply>,
}

impl Stage {
    /// Sends the whole request to the owners.
    pub(super) fn first(router: &Router, attempt: &Arc<Attempt>) -> Stage {
        let View { ring, seed, width, .. } = &attempt.view;
        let start = proto::ids::tenant_start(*seed);
        let mut split = ring.split(attempt.request.routes(), start, *width);
        let metadata = !attempt.request.metadata.is_empty() || attempt.request.exemplars() > 0;
        if metadata {
            let group = ring.group_of(metadata_id(*seed), start, *width);
            match split.iter().position(|(g, _)| *g == group) {
                Some(index) => split.swap(0, index),
                None => split.insert(0, (group, Vec::new())),
            }
        }
        let groups: Vec<_> = split.iter().map(|(group, _)| &ring.groups[*group]).collect();
        let series = split.into_iter().map(|(_, series)| series).collect();
        let slow = router.slow.passed_over();
        let contents = Contents { series, metadata, known: BTreeSet::new() };
        Stage::new(router, attempt, &groups, contents, &slow)
    }

    /// Sends the series that are due to nodes other than those that had no room for them: for these
    /// series only, so that one full head does not fill the others.
    pub(super) fn elsewhere(
        router: &Router,
        attempt: &Arc<Attempt>,
        states: &BTreeMap<u32, SeriesState>,
    ) -> Result<Stage, Unavailable> {
        let View { ring, live, seed, width } = &attempt.view;
        let start = proto::ids::tenant_start(*seed);
        let mut split: BTreeMap<(usize, &BTreeSet<NodeId>), Vec<u32>> = BTreeMap::new();
        let mut known = BTreeSet::new();
        for (series, state) in states.iter().filter(|(_, state)| state.is_due) {
            known.extend(state.is_known.then_some(*series));
            let group = ring.group_of(attempt.request.routes()[*series as usize], start, *width);
            split.entry((group, &state.full)).or_default().push(*series);
        }
        let slow = router.slow.passed_over();
        let mut groups: Vec<Group> = Vec::new();
        let mut contents = Contents { series: Vec::new(), metadata: false, known };
        let mut stuck = 0;
        for ((group, full), series) in split {
            match ring.groups[group].without_in(&ring.domains, full, live, &slow, ring.ack_copies) {
                Some(group) => {
                    groups.push(group);
                    contents.series.push(series);
                }
                None => stuck += series.len() as u64,
            }
        }
        if stuck > 0 {
            let limit = size_text(router.options.head_bytes_max);
            return Err(Unavailable::HeadFull { series: stuck, limit });
        }
        Ok(Stage::new(router, attempt, &groups.iter().collect::<Vec<_>>(), contents, &slow))
    }

    fn new(
        router: &Router,
        attempt: &Arc<Attempt>,
        groups: &[&Group],
        contents: Contents,
        slow: &BTreeSet<NodeId>,
    ) -> Stage {
        let View { ring, live, .. } = &attempt.view;
        let (tally, asks) = Tally::new(&ring.domains, ring.ack_copies, groups, |node| {
            match (live.contains(&node), slow.contains(&node)) {
                (false, _) => Health::Down,
                (true, true) => Health::Slow,
                (true, false) => Health::Up,
            }
        });
        let (reply_sender, replies) = mpsc::unbounded_channel();
        let stage = Stage {
            contents: Arc::new(contents),
            tally,
            slow_at: Some(Instant::now() + router.options.fallback_after),
            unanswered: asks.iter().map(|ask| ask.node).collect(),
            replies,
            reply_sender,
        };
        stage.send(router, attempt, asks);
        stage
    }

    /// Starts the sends. They go on when the stage is decided, so that copies beyond the quorum are
    /// made, but not for long: they hold the memory of the request.
    pub(super) fn send(&self, router: &Router, attempt: &Arc<Attempt>, asks: Vec<Ask>) {
        for ask in asks {
            let attempt = attempt.clone();
            let contents = self.contents.clone();
            let replicas = router.replicas.clone();
            let reply_sender = self.reply_sender.clone();
            router.runtime.spawn(async move {
                let result = tokio::select! {
                    biased;
                    result = send(&*replicas, &attempt, &contents, &ask) => result,
                    () = too_late_for(&reply_sender) => return,
                };
                let reply = ReplicaReply { node: ask.node, groups: ask.groups, result };
                // Once the stage is decided, its receiver is gone and the reply is not needed.
                let _ = reply_sender.send(reply);
            });
        }
    }
}

/// Metadata and exemplars of a tenant belong to the owners of this id.
fn metadata_id(seed: u64) -> SeriesId {
    SeriesId::of(b"metadata", seed)
}

/// Ends when the stage was decided and the time for further copies is over.
async fn too_late_for(reply_sender: &mpsc::UnboundedSender<ReplicaReply>) {
    reply_sender.closed().await;
    sleep(LATE_COPY_TIME).await;
}
