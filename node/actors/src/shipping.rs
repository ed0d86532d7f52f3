//! Upload's worker that uploads local blocks, oldest first.

use std::time::Duration;

use blocks::Uploader;

use super::Services;
use super::periodic::{Passed, Periodic};

#[derive(Clone)]
pub(super) struct ShippingActor(pub Services, pub Uploader);

impl Periodic for ShippingActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let ShippingActor(Services { blocks, metrics, sync_interval, .. }, uploader) = self;
        blocks.mail.shipping.take();
        let waiting = Vec::from_iter(std::iter::from_fn(|| blocks.mail.shipped.take()));
        uploader.upload(metrics).await;
        waiting.into_iter().for_each(|reply| reply.send(()));
        blocks.mail.shipping.wait(*sync_interval).await;
        Ok(Duration::ZERO)
    }
}
