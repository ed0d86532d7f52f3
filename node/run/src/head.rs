//! Opens the head, and the record of its damage.

use std::sync::Arc;

use blocks::Blocks;
use cluster::Cluster;
use config::{millis, retention_ms};
use env::error::NodeError;
use env::run_blocking;
use storage::StorageError;
use storage::cut::reconcile;
use storage::damage::{self, JournalDamage, Kept};
use storage::head::{Head, HeadOptions, HeadOwner, ReplayProgress, ReplayThreads};

use super::Start;

/// Directory of the newest samples.
const HEAD: &str = "head";

impl Start {
    /// If the node took samples, and its head is gone, records that as damage.
    pub(super) async fn record_lost_head(&self, cluster: &Cluster) -> Result<(), NodeError> {
        let state = cluster.state();
        let id = cluster.node_id();
        let has_samples = state.members.get(&id).is_some_and(|me| !me.is_empty)
            && state.ring_with(id).is_some_and(|ring| ring.used);
        let files = self.env.files.clone();
        let dir = self.config.tsdb.path.join(HEAD);
        let now_ms = self.env.clock.now_ms();
        let recorded = run_blocking(&*self.env.threads, move || match has_samples {
            true => damage::record_lost_head(files, &dir, now_ms),
            false => Ok(()),
        });
        let recorded = recorded.await?;
        Ok(recorded.map_err(|error| StorageError::io("recording that head is gone", error))?)
    }

    pub(super) async fn open_head(&self, progress: ReplayProgress) -> Result<HeadOwner, NodeError> {
        let defaults = HeadOptions::default();
        let head = &self.config.head;
        let options = HeadOptions {
            partitions: if head.partitions == 0 { defaults.partitions } else { head.partitions },
            window_ms: millis(self.config.tsdb.window),
            bytes_max: head.bytes_max,
            incarnation: self.env.seed ^ 0x6865_6164,
            journal: journal::Options {
                segment_bytes: self.config.tsdb.wal_segment_bytes,
                salt_seed: self.env.seed ^ 0x7365_676d,
                ..journal::Options::default()
            },
        };
        let files = self.env.files.clone();
        let dir = self.config.tsdb.path.join(HEAD);
        let workers = self.env.threads.workers();
        let threads = ReplayThreads::new(workers.count, workers.spread);
        let open = move || {
            let head = Head::open_on(files, &dir, options, progress, threads)?;
            // Else the first write waits for it. On a full disk writes are refused until there is
            // space, and the journal's driver tries again.
            if let Err(error) = head.journal().prepare_next(None) {
                tracing::error!(%error, "no journal segment for new samples");
            }
            Ok::<_, StorageError>(head)
        };
        Ok(HeadOwner::new(run_blocking(&*self.env.threads, open).await??))
    }

    /// What the head lacks because of damage.
    pub(super) async fn open_damage(
        &self,
        head: &Arc<Head>,
        blocks: &Blocks,
    ) -> Result<Arc<JournalDamage>, NodeError> {
        let replayed = head.clone();
        let local = blocks.local().clone();
        run_blocking(&*self.env.threads, move || reconcile(&replayed, &local)).await??;
        let found = head.recovery().damaged.clone();
        let tsdb = &self.config.tsdb;
        let local = blocks.local().list();
        let now_ms = self.env.clock.now_ms();
        let kept = Kept::of(&local, retention_ms(&self.config), millis(tsdb.window), now_ms);
        let files = self.env.files.clone();
        let path = tsdb.path.join(HEAD).join("damage");
        let damage = run_blocking(&*self.env.threads, move || {
            let text = format!("writing {}", path.display());
            JournalDamage::open(files, path, &found, now_ms, kept)
                .map_err(|error| StorageError::io(text, error))
        })
        .await??;
        let frames = damage.frames();
        if frames > 0 {
            tracing::error!(
                frames,
                "chunk files or journal frames are damaged; other copies must supply their samples"
            );
        }
        self.metrics.journal_damaged_frames.set(i64::try_from(frames).unwrap_or(i64::MAX));
        let damage = Arc::new(damage);
        self.record_lost_chunks(head.clone(), damage.clone()).await?;
        Ok(damage)
    }

    async fn record_lost_chunks(
        &self,
        head: Arc<Head>,
        damage: Arc<JournalDamage>,
    ) -> Result<(), NodeError> {
        let clock = self.env.clock.clone();
        let gauge = self.metrics.journal_damaged_frames.clone();
        let record = move |last_ms| {
            damage.add_chunk_file(last_ms, clock.now_ms())?;
            gauge.set(damage.frames() as i64);
            Ok(())
        };
        Ok(run_blocking(&*self.env.threads, move || head.record_lost_chunks_with(record)).await??)
    }
}
