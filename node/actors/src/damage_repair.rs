//! Tells the cluster that damage took samples from this disk. The other replicas then upload what
//! they have, and this node forgets the damage: queries find its samples in the bucket. Without a
//! shared bucket, the node forgets damage once it has expired or an operator has accepted it.

use std::collections::BTreeSet;

use blocks::agreed::leased_ms;
use blocks::permit::{CleanDisk, Permit};
use cluster::{Answer, Cluster, Command};
use env::error::NodeError;
use env::run_blocking;
use storage::StorageError;
use storage::damage::Kept;
use ulid::Ulid;

use super::Services;

/// What this node lacks because of damage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Lacking {
    /// Missing frames of the journal, and damaged chunk files.
    frames: u64,
    /// Damaged blocks.
    blocks: BTreeSet<Ulid>,
}

impl Lacking {
    fn of(services: &Services) -> Lacking {
        Lacking { frames: services.damage.frames(), blocks: services.blocks.damaged_alone() }
    }

    /// Whether this is all that `other` lacks.
    fn covers(&self, other: &Lacking) -> bool {
        self.frames >= other.frames && self.blocks.is_superset(&other.blocks)
    }
}

/// What the cluster knows of this node's damage.
#[derive(Debug, Default)]
pub(super) struct Healing {
    reported: Lacking,
    /// The last report that the cluster had of this node before that.
    before: u64,
    /// Without a bucket: the member's `healed` in the last step, and what this node lacked then.
    seen: Option<(u64, Lacking)>,
}

impl Healing {
    /// Makes the next step.
    pub(super) async fn advance(&mut self, services: &Services) {
        let Some(now_ms) = leased_ms(&services.cluster) else { return };
        let until_ms = now_ms.saturating_add(services.accept_ahead_ms);
        services.damage.limit(until_ms);
        if !services.cluster.has_bucket() {
            forget_expired(services, now_ms).await;
            confirm_accepted(&services.cluster).await;
            self.forget_accepted(services, until_ms).await;
        }
        if !can_heal(services) || services.blocks.awaits_list() {
            return;
        }
        let reported = self.reported != Lacking::default();
        if reported && self.is_healed(services) && cut_damaged_parts(services).await {
            match forget(services, self.reported.clone(), until_ms).await {
                Ok(()) => {
                    tracing::info!("the bucket has the samples that damage took from this node");
                    self.reported = Lacking::default();
                }
                Err(error) => {
                    tracing::error!(%error, "healed damage counts until that can be recorded");
                    return;
                }
            }
        }
        let lacking = Lacking::of(services);
        if !self.reported.covers(&lacking) {
            self.before = last_report(services);
            match services.cluster.report_damage().await {
                Ok(Answer::Done) => self.reported = lacking,
                Ok(Answer::Refused(why)) => tracing::debug!(why, "damage was not reported"),
                Err(error) => tracing::debug!(%error, "damage was not reported"),
            }
        }
    }

    /// [`confirm_accepted`] raises the member's `healed`. That covers no damage that this
    /// node finds later, or at its next start.
    async fn forget_accepted(&mut self, services: &Services, until_ms: i64) {
        let lacking = Lacking::of(services);
        let state = services.cluster.state();
        let Some(member) = state.members.get(&services.cluster.node_id()) else { return };
        if let Some((healed, accepted)) = &self.seen
            && member.healed > *healed
        {
            if !cut_damaged_parts(services).await {
                return;
            }
            if let Err(error) = forget(services, accepted.clone(), until_ms).await {
                tracing::error!(%error, "accepted damage counts until that can be recorded");
                return;
            }
            tracing::warn!("an operator has accepted the damage on this node");
            self.seen = None;
        } else {
            self.seen = Some((member.healed, lacking));
        }
    }

    /// Whether the cluster knows of all damage. Before that, nobody may rely on what this node has
    /// uploaded.
    pub(super) fn has_reported(&self, services: &Services) -> bool {
        !can_heal(services) || self.reported.covers(&Lacking::of(services))
    }

    fn is_healed(&self, services: &Services) -> bool {
        let state = services.cluster.state();
        let member = state.members.get(&services.cluster.node_id());
        if journal::planted!("heal-before-flush") {
            return true;
        }
        member.is_some_and(|member| member.healed > self.before)
    }
}

/// Whether there is a bucket to which other replicas can upload what this node lacks.
fn can_heal(services: &Services) -> bool {
    let state = services.cluster.state();
    let ring = state.ring_with(services.cluster.node_id());
    ring.is_some_and(|ring| ring.used) && services.cluster.has_bucket()
}

/// Returns whether no damaged chunk file is left: further damage to one would go unnoticed.
/// Until a loss is accepted they stay, since the operator may have an intact copy.
async fn cut_damaged_parts(services: &Services) -> bool {
    let state = services.cluster.state();
    let parts = services.head.damaged_parts();
    let ring = state.ring_with(services.cluster.node_id());
    if !parts.is_empty() && ring.is_none_or(|ring| ring.loss.is_none()) {
        let _ = services.blocks.mail.flush(parts).await;
    }
    services.head.damaged_parts().is_empty()
}

/// Without a bucket only `granary ring accept-loss` reports damage, and there are no uploads to
/// wait for. So the leader declares it healed.
async fn confirm_accepted(cluster: &Cluster) {
    let state = cluster.state();
    if !cluster.leads() {
        return;
    }
    for (node, member) in state.members.iter().filter(|(_, member)| member.damage > 0) {
        let healed = Command::Healed { node: *node, damage: member.damage };
        if let Err(error) = cluster.propose(healed).await {
            tracing::debug!(%error, "accepted damage was not confirmed");
        }
    }
}

/// Ends the warnings about missing frames once all other data of their time is gone too.
async fn forget_expired(services: &Services, now_ms: i64) {
    let Services { damage, blocks, head, retention_ms, .. } = services;
    let frames = damage.frames();
    if frames == 0 || !head.damaged_parts().is_empty() {
        return;
    }
    let _cuts = blocks.lock_cuts().await;
    let mut kept = Kept::of(&blocks.local().list(), *retention_ms, head.window_ms(), now_ms);
    if kept.oldest_ms.is_none() && head.parts().is_empty() {
        kept = Kept::of_empty(*retention_ms, head.window_ms());
    }
    if !damage.has_expired(kept, now_ms) {
        return;
    }
    let record = damage.clone();
    let forgotten = run_blocking(&*services.threads, move || record.heal_up_to(frames)).await;
    if let Ok(Err(error)) = forgotten {
        tracing::error!(%error, "expired damage counts until that can be recorded");
    }
    services.metrics.journal_damaged_frames.set(damage.frames() as i64);
}

/// Whether this disk lacks samples that no upload will make up for.
pub(super) fn has_lasting_damage(services: &Services) -> bool {
    !services.cluster.has_bucket() && Lacking::of(services) != Lacking::default()
}

/// Index of the newest entry in which this node reported damage.
fn last_report(services: &Services) -> u64 {
    let state = services.cluster.state();
    let member = state.members.get(&services.cluster.node_id());
    member.map_or(0, |member| member.damage.max(member.healed))
}

/// First moves the time since which this disk has all samples. So queries ask the bucket for what
/// is forgotten here.
async fn forget(services: &Services, healed: Lacking, until_ms: i64) -> Result<(), NodeError> {
    let _cuts = services.blocks.lock_cuts().await;
    let blocks = services.blocks.clone();
    let damage = services.damage.clone();
    let done = run_blocking(&*services.threads, move || {
        let _: Permit<CleanDisk> = blocks.custody().permit()?;
        let lost_ms = damage.until_ms().filter(|_| healed.frames > 0);
        let last_ms = lost_ms.max(blocks.local().last_damaged_ms(&healed.blocks));
        let since_ms = last_ms.map(|last_ms| last_ms.min(until_ms).saturating_add(1));
        blocks.record_kept_since(since_ms, until_ms)?;
        if healed.frames > 0 {
            let forgotten = damage.heal_up_to(healed.frames);
            forgotten.map_err(|error| StorageError::io("writing head/damage", error))?;
        }
        healed.blocks.iter().try_for_each(|block| blocks.local().set_aside(*block))
    });
    done.await??;
    services.metrics.journal_damaged_frames.set(services.damage.frames() as i64);
    Ok(())
}
