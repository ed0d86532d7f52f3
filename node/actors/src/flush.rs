//! Uploads everything that this node has when the cluster asks for it: when another replica is lost
//! or damaged, or when this node leaves.

use std::collections::BTreeSet;
use std::time::Duration;

use blocks::messages::UploadNow;
use blocks::shipping::Shipping;
use cluster::{Answer, Command, MemberState};
use storage::head::PartId;
use ulid::Ulid;

use super::Services;
use super::damage_repair::Healing;
use super::periodic::{Passed, Periodic};

/// Time between two checks whether a flush is wanted or done.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Replication's worker for flush and healing. They share one, since a flush is reported only after
/// all damage.
#[derive(Clone)]
pub(super) struct FlushActor(pub Services);

impl Periodic for FlushActor {
    type State = (Flush, Healing);

    async fn pass(&self, state: &mut Self::State) -> Passed {
        let (flush, healing) = state;
        healing.advance(&self.0).await;
        flush.advance(&self.0, healing).await;
        Ok(CHECK_EVERY)
    }
}

#[derive(Debug, Default)]
pub(super) struct Flush {
    /// The log entry that asks for it; 0 before the first flush.
    wanted: u64,
    /// The parts that the head had at its start, until all are cut.
    parts: Option<Vec<PartId>>,
    /// Blocks that must be listed in the bucket before it is reported.
    blocks: BTreeSet<Ulid>,
    /// Cluster time of its start, until there is a later list of all blocks. An older list may
    /// have blocks that the bucket has lost since.
    awaits_list_ms: Option<i64>,
}

impl Flush {
    async fn advance(&mut self, services: &Services, healing: &Healing) {
        let node = services.cluster.node_id();
        let state = services.cluster.state();
        let wanted = state.flush_wanted(node);
        let shipping = services.blocks.shipping().filter(|shipping| !shipping.is_private());
        let (Some(wanted), Some(shipping)) = (wanted, shipping) else {
            services.metrics.flush_blocks_left.set(0);
            return;
        };
        let Some(now_ms) = services.cluster.lease().cluster_time_ms() else { return };
        let is_new = wanted != self.wanted;
        if is_new {
            let mut parts = services.head.parts();
            if journal::planted!("flush-without-open-window") {
                parts.retain(|part| part.closed);
            }
            self.parts = Some(parts.iter().map(|part| part.id).collect());
            self.wanted = wanted;
            self.awaits_list_ms = Some(now_ms);
        }
        if let Some(parts) = &self.parts {
            // Even without parts: the reply comes after the cut or the merge that is under way.
            if services.blocks.mail.flush(parts.clone()).await.is_ok() {
                self.parts = None;
            }
            self.blocks = shipping.unlisted();
            if is_new {
                tracing::info!(
                    blocks = self.blocks.len(),
                    "uploading everything: a replica goes, or is damaged"
                );
            }
            services.metrics.flush_blocks_left.set(self.blocks.len() as i64);
            return;
        }
        if let Some(since_ms) = self.awaits_list_ms {
            if !shipping.listings().has_full_list(since_ms) {
                self.ask_for_list(shipping);
                return;
            }
            self.awaits_list_ms = None;
            self.blocks = shipping.unlisted();
            // The upload first asks the bucket for those that it has uploaded before.
            if !self.blocks.is_empty() {
                return services.blocks.mail.shipping.tell(UploadNow);
            }
        }
        if !self.blocks.is_empty() {
            self.drop_listed(services, shipping);
        }
        services.metrics.flush_blocks_left.set(self.blocks.len() as i64);
        let is_leaving = state.members.get(&node).is_some_and(|m| m.state == MemberState::Leaving);
        // The others may not see what this node has uploaded.
        let may_report = healing.has_reported(services) && !shipping.listings().is_split();
        if self.blocks.is_empty() && may_report && !(is_leaving && keeps_blocks(shipping)) {
            report(services, wanted).await;
        }
    }

    /// Drops blocks that are in the bucket, and damaged ones, whose samples others upload.
    fn drop_listed(&mut self, services: &Services, shipping: &Shipping) {
        let damaged = services.blocks.damaged_alone();
        let unlisted = shipping.unlisted();
        self.blocks.retain(|block| unlisted.contains(block) && !damaged.contains(block));
        if !self.blocks.is_empty() {
            self.ask_for_list(shipping);
        }
    }

    /// An earlier list would lack the blocks that still wait for their upload.
    fn ask_for_list(&self, shipping: &Shipping) {
        if !shipping.waiting().iter().any(|block| self.blocks.contains(block)) {
            shipping.listings().want();
        }
    }
}

/// Whether this node has blocks that cannot be read from the bucket: it must not leave with them.
fn keeps_blocks(shipping: &Shipping) -> bool {
    let unreadable = shipping.unreadable();
    if let Some(block) = unreadable.first() {
        tracing::warn!(
            %block,
            blocks = unreadable.len(),
            "this node cannot leave yet: it has blocks that cannot be read from the bucket"
        );
    }
    !unreadable.is_empty()
}

async fn report(services: &Services, flush: u64) {
    let node = services.cluster.node_id();
    match services.cluster.propose(Command::Flushed { node, flush }).await {
        Ok(Answer::Done) => tracing::info!("everything is in the bucket"),
        // A newer flush is wanted, or the next attempt reports this one.
        Ok(Answer::Refused(why)) => tracing::debug!(why, "the flush was not reported"),
        Err(error) => tracing::debug!(%error, "the flush was not reported"),
    }
}
