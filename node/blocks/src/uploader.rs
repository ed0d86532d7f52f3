//! The handle of the upload actor.

use std::sync::Arc;
use std::time::Duration;

use telemetry::metrics::Metrics;

use super::Blocks;
use super::messages::Takeover;
use super::rebuild::Rebuild;

/// Only this uploads blocks, and changes what is listed and who owns the bucket. Everyone else has
/// an `Arc<Blocks>`, and asks with the [messages](super::messages).
#[derive(Clone)]
pub struct Uploader(Arc<Blocks>);

impl Uploader {
    pub(super) fn new(blocks: Blocks) -> Uploader {
        Uploader(Arc::new(blocks))
    }

    pub fn blocks(&self) -> &Arc<Blocks> {
        &self.0
    }

    /// Uploads local blocks to the bucket, if there is one.
    pub async fn upload(&self, metrics: &Metrics) {
        let blocks = &self.0;
        metrics.blocks_local.set(blocks.local.list().len() as i64);
        metrics.blocks_damaged.set(blocks.local.damaged().len() as i64);
        blocks.charge_lists(metrics);
        if let Some(shipping) = blocks.shipping() {
            shipping.upload_all(metrics).await;
        }
    }

    /// Loads the newest list, or lists the bucket if that is due here.
    pub async fn list_if_due(&self, interval: Duration) {
        if let Some(shipping) = self.0.shipping() {
            shipping.listings().refresh_if_due(interval).await;
        }
    }

    pub async fn take_over(&self, request: Takeover) {
        let Some(shipping) = self.0.shipping() else { return };
        let rebuild = Rebuild::of(&self.0.cluster, shipping);
        match request {
            Takeover::Claim { from, reply } => reply.with(rebuild.claim(from.as_deref())).await,
            Takeover::Restore { from, force, reply } => {
                reply.with(rebuild.run(from.as_deref(), force)).await;
            }
        }
    }
}
