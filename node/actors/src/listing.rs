//! Upload's worker that lists the bucket, and compares the disk with each list.

use std::time::Duration;

use blocks::Uploader;
use blocks::audit::Audit;

use super::Services;
use super::periodic::{Passed, Periodic};

/// Time between two checks whether the bucket must be listed.
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct ListingActor(pub Services, pub Uploader);

impl Periodic for ListingActor {
    type State = Audit;

    async fn pass(&self, audit: &mut Audit) -> Passed {
        let ListingActor(Services { blocks, metrics, sync_interval, .. }, uploader) = self;
        if let Some(shipping) = blocks.shipping() {
            let before = shipping.index().version();
            let listed_ms = shipping.listings().listed_ms();
            uploader.list_if_due(*sync_interval).await;
            if shipping.listings().listed_ms() != listed_ms {
                blocks.compactor().inspect(|jobs| jobs.excuse_expired());
            }
            if let Err(error) = audit.advance(blocks).await
                && metrics.take_log_turn("audit")
            {
                tracing::error!(%error, "this disk could not be compared with the bucket");
            }
            if shipping.index().version() != before {
                blocks.charge_lists(metrics);
            }
        }
        Ok(CHECK_EVERY.min(*sync_interval))
    }
}
