//! The snapshot of a node with a bucket: it waits until the bucket has its blocks and the state.

use std::collections::BTreeSet;

use env::error::NodeError;
use object_store::ObjectStoreExt;
use storage::StorageError;
use storage::bucket::ClusterRecord;
use tokio::time::{Duration, Instant, sleep};
use ulid::Ulid;

use super::SnapshotError::Failed;
use super::{Report, Result, Snapshots};
use crate::backup::{SNAPSHOT_FILE, SavedBackup};
use crate::permit::Upload;
use crate::shipping::Shipping;

const UPLOAD_ATTEMPTS_MAX: usize = 5;
/// Longest wait for a list or the backup. After a restart, the backup may take two minutes.
const WAIT_MAX: Duration = Duration::from_secs(300);
const CHECK_EVERY: Duration = Duration::from_millis(500);

impl Snapshots {
    pub(super) async fn save_in_bucket(&self, shipping: &Shipping, cluster: &str) -> Result<()> {
        // Only for its error, which says at once why the bucket cannot be used.
        self.blocks.custody().request_permit::<Upload>().await.map_err(NodeError::from)?;
        self.upload_blocks(shipping).await?;
        self.wait_for_backup(shipping, cluster).await
    }

    async fn upload_blocks(&self, shipping: &Shipping) -> Result<()> {
        let mut sources = BTreeSet::new();
        for meta in self.blocks.local().list() {
            sources.extend(meta.origins());
        }
        for _ in 0..UPLOAD_ATTEMPTS_MAX {
            self.blocks.mail.upload().await.map_err(NodeError::from)?;
            if !self.has_any_of(&sources, shipping.waiting()) {
                self.wait_for_list(shipping).await?;
                // Damaged blocks are never uploaded. The report names them.
                let unlisted = &shipping.unlisted() - &self.blocks.damaged_alone();
                if !self.has_any_of(&sources, unlisted) {
                    return Ok(());
                }
            }
            sleep(CHECK_EVERY).await;
        }
        Err(Failed("the bucket still lacks blocks of this node; see the node's log".to_owned()))
    }

    /// Blocks go by their sources, because an erasure may rewrite one before its upload.
    fn has_any_of(&self, sources: &BTreeSet<Ulid>, blocks: impl IntoIterator<Item = Ulid>) -> bool {
        blocks.into_iter().any(|block| {
            let meta = self.blocks.local().meta(block);
            meta.is_none_or(|meta| meta.origins().any(|source| sources.contains(&source)))
        })
    }

    async fn wait_for_list(&self, shipping: &Shipping) -> Result<()> {
        let since_ms = self.now_ms()?;
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            sleep(CHECK_EVERY).await;
            let saved_ms = self.cluster.state().bucket_list.as_ref().map(|list| list.listed_ms);
            let is_saved = shipping.is_private() || saved_ms >= Some(since_ms);
            if shipping.listings().request_list_since(since_ms) && is_saved {
                return Ok(());
            }
        }
        Err(Failed(format!("the bucket was not listed within {WAIT_MAX:?}; see `granary status`")))
    }

    async fn wait_for_backup(&self, shipping: &Shipping, cluster: &str) -> Result<()> {
        self.cluster.catch_up().await.map_err(NodeError::from)?;
        let state = self.cluster.state();
        let store = shipping.index().bucket().store().as_ref();
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let saved = ClusterRecord::Backup.read::<SavedBackup>(store, cluster).await;
            // A later generation has a later state. An unchanged backup keeps its old generation.
            if saved.map_err(NodeError::from)?.is_some_and(|saved| {
                saved.generation > state.generation()
                    || saved.state == self.cluster.state().backup()
            }) {
                return Ok(());
            }
            sleep(CHECK_EVERY).await;
        }
        Err(Failed(format!(
            "the samples are uploaded, but the cluster's state was not backed up within \
             {WAIT_MAX:?}; see the leader's log"
        )))
    }
}

/// A copy of a restored directory must name the cluster that has it now.
pub(super) async fn renew_report(
    shipping: &Shipping,
    report: &Report,
) -> std::result::Result<(), StorageError> {
    if !shipping.is_private() || !shipping.listings().began_as_snapshot().await? {
        return Ok(());
    }
    let json = serde_json::json!(report).to_string();
    let written = shipping.index().bucket().store().put(&SNAPSHOT_FILE.into(), json.into()).await;
    written.map(drop).map_err(|error| StorageError::bucket("write snapshot.json", error))
}
