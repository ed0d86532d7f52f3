//! Decides which blocks leave the disk, and records since when the disk has all samples.

use std::collections::BTreeSet;

use cluster::MemberState;
use cluster::state::Confirmation;
use query::functions::rfc3339;
use storage::StorageError;
use storage::bucket::{LocalBlock, deletable};
use storage::survey::{Amount, Confirmable};
use telemetry::metrics::Metrics;
use ulid::Ulid;

use super::Blocks;
use super::listings::History;
use super::permit::{CleanDisk, ConfirmExpiry, Expire, Permit};
use super::retention_delay::Shortened;

impl Blocks {
    /// Damaged blocks that the bucket does not have.
    pub fn damaged_alone(&self) -> BTreeSet<Ulid> {
        let damaged = self.local.damaged().into_iter().map(|(block, _)| block);
        let shipping = self.shipping.as_ref();
        damaged.filter(|block| !shipping.is_some_and(|s| s.is_uploaded(*block))).collect()
    }

    /// Whether folders of blocks are gone, and no list says yet whether the bucket has them.
    pub fn awaits_list(&self) -> bool {
        let is_stale = self.shipping.as_ref().is_some_and(|s| s.listings().why_stale().is_some());
        is_stale && !self.local.missing().is_empty()
    }

    /// Sets damaged blocks aside that all nodes can read from the bucket.
    pub(crate) fn set_aside_shipped(&self, now_ms: i64) -> Result<(), StorageError> {
        let Some(shipping) = &self.shipping else { return Ok(()) };
        let mut damaged = self.damaged_blocks();
        damaged.retain(|block| shipping.is_in_list(*block) && shipping.is_known_to_all(*block));
        let Some(last_ms) = self.local.last_damaged_ms(&damaged) else { return Ok(()) };
        let _: Permit<CleanDisk> = self.custody().permit()?;
        self.record_kept_since(Some(last_ms.min(now_ms).saturating_add(1)), now_ms)?;
        damaged.iter().try_for_each(|block| self.local.set_aside(*block))
    }

    /// Removes local blocks that are past their retention. If the cluster has a bucket, only blocks
    /// that all nodes can read from there.
    pub async fn retire(&self, now_ms: i64, retention_ms: i64, metrics: &Metrics) {
        // A long job must not delay this report.
        if let Some(compactor) = &self.compactor {
            compactor.report_trouble().await;
        }
        self.pages.tidy();
        metrics.disk_cache_bytes.set(self.pages.bytes() as i64);
        let Ok::<Permit<CleanDisk>, _>(_) = self.custody().permit() else { return };
        if let Err(error) = self.local.delete_set_aside(now_ms.saturating_sub(retention_ms)) {
            tracing::error!(%error, "damaged blocks past their retention stay on this node");
        }
        if let Err(error) = self.set_aside_shipped(now_ms) {
            tracing::error!(%error, "damaged blocks cannot be set aside");
        }
        if self.local.kept_since_ms() == i64::MAX && self.history(now_ms) == History::Awaited {
            return;
        }
        let mut expired = match &self.shipping {
            Some(_) if self.compactor.as_ref().is_some_and(|jobs| !jobs.find_expired()) => {
                Vec::new()
            }
            Some(shipping) => {
                let mut old = self.local.list();
                old.retain(|meta| meta.max_time <= now_ms.saturating_sub(retention_ms));
                deletable(&shipping.removable(&old, metrics).await, now_ms, retention_ms)
            }
            None => self.expired_without_bucket(now_ms, retention_ms, metrics),
        };
        // After the requests to the bucket, which may have taken long.
        let permit = self.custody().permit::<Expire>();
        expired.retain(|_| permit.is_ok());
        // This must be on disk before a block is gone: queries then ask the bucket for its time.
        let last_ms = expired.iter().map(|block| block.max_time).max();
        if let Err(error) = self.record_kept_since(last_ms, now_ms) {
            tracing::error!(%error, "blocks past their retention stay on this node");
            return;
        }
        if journal::planted!("keep-expired-blocks") {
            return;
        }
        let Ok(permit) = permit else { return };
        let missing = self.local.missing();
        for LocalBlock { ulid, .. } in expired {
            let forgotten = missing.get(&ulid).map_or(Ok(()), |_| self.local.set_aside(ulid));
            match forgotten.and_then(|()| self.delete_local(&permit, ulid)) {
                Ok(()) => tracing::info!(block = %ulid, "removed a local block past its retention"),
                Err(error) => tracing::error!(block = %ulid, %error, "could not be removed"),
            }
        }
    }

    /// These blocks have no other place, so neither this node's flags nor the clocks are enough.
    fn expired_without_bucket(
        &self,
        now_ms: i64,
        retention_ms: i64,
        metrics: &Metrics,
    ) -> Vec<LocalBlock> {
        let state = self.cluster.state();
        if self.custody().check::<Expire>().is_err() {
            return Vec::new();
        }
        let now_ms = self.expiry.lock().advance(now_ms);
        self.cluster.limit_expiry(now_ms);
        // Queries rely on each replica to have what the others have.
        let ring = state.ring_with(self.cluster.node_id());
        let of_ring_ms = ring.and_then(|ring| state.retention_ms_of(ring)).unwrap_or(0);
        let present = self.local.list().into_iter().map(|meta| (meta.ulid, meta.max_time));
        let blocks = present.chain(self.local.missing());
        let blocks: Vec<LocalBlock> =
            blocks.map(|(ulid, max_time)| LocalBlock { ulid, max_time, may_leave: true }).collect();
        let wanted_ms = retention_ms.max(of_ring_ms);
        let (kept_ms, due_ms) = self.kept_retention.lock().advance(
            wanted_ms,
            now_ms,
            self.shortening_delay_ms(wanted_ms),
        );
        let expired = deletable(&blocks, now_ms, kept_ms);
        let spared = deletable(&blocks, now_ms, wanted_ms).len() - expired.len();
        if let Some(due_ms) =
            due_ms.filter(|_| spared > 0 && metrics.take_log_turn("shorter retention"))
        {
            tracing::warn!(
                blocks = spared,
                due = rfc3339(due_ms.div_euclid(1_000)),
                "a shorter --tsdb.retention deletes the only copy of these blocks after \
                 --delete-delay; to keep them, raise it before then"
            );
        }
        expired
    }

    /// How long a shorter `--tsdb.retention` waits.
    fn shortening_delay_ms(&self, wanted_ms: i64) -> i64 {
        let state = self.cluster.state();
        let both = state.confirmation().zip(state.ring_with(self.cluster.node_id()));
        let confirmed_ms = both.and_then(|(confirmed, ring)| confirmed.disks_ms.get(&ring.name));
        if confirmed_ms == Some(&wanted_ms) { 0 } else { self.undo_delay_ms() }
    }

    /// What a shorter `--tsdb.retention` is going to delete from a node without a bucket.
    pub fn shortened_on_disk(&self) -> Option<Shortened> {
        let state = self.cluster.state();
        if self.shipping.is_some() || state.bucket().is_some() {
            return None;
        }
        let now_ms = self.cluster.lease().cluster_time_ms()?;
        let wanted_ms = state.retention_ms_of(state.ring_with(self.cluster.node_id())?)?;
        let (kept_ms, since_ms) = self.kept_retention.lock().pending(wanted_ms, now_ms)?;
        let mut amount = Amount::default();
        for meta in self.local.list() {
            if (wanted_ms..kept_ms).contains(&now_ms.saturating_sub(meta.max_time)) {
                amount.add_block(meta.min_time..meta.max_time, meta.file_bytes().values().sum());
            }
        }
        let due_ms = since_ms.saturating_add(self.shortening_delay_ms(wanted_ms)).max(now_ms);
        (amount.blocks > 0).then_some(Shortened { amount, kept_ms, wanted_ms, due_ms })
    }

    /// What `granary retention apply` would confirm now, and its blocks. The call blocks.
    pub fn confirmable(&self) -> Result<(Confirmation, Confirmable), String> {
        let state = self.cluster.state();
        self.custody().check::<ConfirmExpiry>().map_err(|refusal| refusal.why)?;
        let now_ms = self.cluster.lease().cluster_time_ms();
        let mut confirmation = Confirmation {
            time_ms: now_ms.ok_or("this node has no lease")?,
            ..Confirmation::default()
        };
        let Some(compactor) = &self.compactor else {
            confirmation.disks_ms = state.disk_retentions_ms();
            return Ok((confirmation, Confirmable::default()));
        };
        let (found, checksum) = compactor.confirmable()?;
        confirmation.checksum = Some(checksum);
        confirmation.blocks = found.blocks.iter().map(Ulid::to_string).collect();
        Ok((confirmation, found))
    }

    /// Records that this disk lacks samples up to `last_ms`. The first call also records what the
    /// disk lacked from the start, or a guess until the bucket is listed.
    pub fn record_kept_since(&self, last_ms: Option<i64>, now_ms: i64) -> Result<(), StorageError> {
        let mut is_guessed = self.is_kept_since_guessed.lock();
        let kept_ms = self.local.kept_since_ms();
        if kept_ms != i64::MAX && !*is_guessed {
            return last_ms.map_or(Ok(()), |since_ms| self.local.keep_since(since_ms));
        }
        let history = self.history(now_ms);
        let first_ms = match history {
            History::Until(until_ms) => until_ms.min(kept_ms).min(now_ms),
            _ if *is_guessed => kept_ms,
            History::Awaited | History::Unknown => self.joined_since_ms().unwrap_or(now_ms),
        };
        let since_ms = first_ms.max(last_ms.unwrap_or(i64::MIN));
        if since_ms != kept_ms {
            self.local.set_kept_since(since_ms)?;
        }
        // A later list may correct the guess, but not once the disk has lost samples.
        *is_guessed = last_ms.is_none() && !matches!(history, History::Until(_));
        Ok(())
    }

    /// What the bucket had before this node founded its cluster.
    fn history(&self, now_ms: i64) -> History {
        let is_founder = self.cluster.state().founders.contains(&self.cluster.node_id());
        let shipping = self.shipping.as_ref().filter(|_| is_founder && self.is_new);
        shipping.map_or(History::Unknown, |shipping| shipping.listings().history(now_ms))
    }

    /// A new node that only adds to a hashring has deleted nothing: the older nodes know what is in
    /// the bucket only. `None` for founders, whose bucket may have history, and for replacements.
    fn joined_since_ms(&self) -> Option<i64> {
        let state = self.cluster.state();
        let id = self.cluster.node_id();
        let member = state.members.get(&id).filter(|_| self.is_new)?;
        let ring = state.ring_with(id).filter(|_| member.is_empty || member.writes_since > 0)?;
        let replaces = state
            .replicas(ring)
            .any(|(other, member)| state.replaces(id, other) || member.state == MemberState::Lost);
        let removed_ms = ring.removed_ms.first();
        (!replaces).then(|| removed_ms.map_or(i64::MIN, |last_ms| last_ms.saturating_add(1)))
    }
}
