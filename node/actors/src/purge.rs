//! How the [cut worker](super::cut) removes deleted tenants and series from head and journal.

use std::time::Duration;

use blocks::messages::Purge;
use blocks::permit::{CleanDisk, Permit};
use env::error::NodeError;
use env::run_blocking;
use storage::StorageError;
use storage::head::{Head, HeadOwner, PartId};

use super::Services;
use super::cut_steps::{flush, pause};

/// Time for which the writing of new journal files pauses between two steps.
const JOURNAL_PAUSE: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Purges {
    /// Whether a replay would still bring back something that the head has forgotten.
    needs_checkpoint: bool,
}

impl Purges {
    /// The request may have waited for long, so its permit is taken only here.
    pub(super) async fn run(
        &mut self,
        services: &Services,
        head: &HeadOwner,
        purge: Purge,
    ) -> Result<(), NodeError> {
        let Services { blocks, damage, threads, .. } = services;
        let found = on_head(services, head, &purge, parts_with).await?;
        match &purge {
            Purge::Tenants(tenants) => {
                let permit = blocks.custody().permit().map_err(StorageError::from)?;
                // First, so that a full disk has room for the cut.
                blocks.clear_disk(&permit, tenants).await?;
                // After damage, chunk files may have series that the head does not know.
                let may_have_more = damage.frames() > 0 && head.spilled_bytes() > 0;
                let parts = found.or_else(|| may_have_more.then(|| all_parts(head)));
                self.needs_checkpoint |= parts.is_some();
                clear_head(&permit, services, head, &purge, parts).await?;
                if self.needs_checkpoint {
                    head.finish_checkpoint(head.checkpoint().await?)?;
                    self.needs_checkpoint = false;
                }
                blocks.clear_disk(&permit, tenants).await
            }
            Purge::Series(erasures) => {
                let permit = blocks.custody().permit::<CleanDisk>().map_err(StorageError::from)?;
                clear_head(&permit, services, head, &purge, Some(found.unwrap_or_default()))
                    .await?;
                let blocks = blocks.clone();
                let erasures = erasures.clone();
                let journal = head.journal().clone();
                let pause = pause(services);
                let start_afresh = move || -> Result<(), StorageError> {
                    blocks.add_unlisted(&erasures.tombstones)?;
                    if journal::planted!("keep-spare-segments") {
                        return Ok(());
                    }
                    Ok(journal.start_afresh(Some(&|| pause(JOURNAL_PAUSE)))?)
                };
                run_blocking(&**threads, start_afresh).await??;
                Ok(head.finish_checkpoint_erasing(head.checkpoint().await?)?)
            }
        }
    }
}

/// Cuts `parts`, since only whole ones can leave the head, and makes the head forget the series.
async fn clear_head<A>(
    _: &Permit<A>,
    services: &Services,
    head: &HeadOwner,
    purge: &Purge,
    parts: Option<Vec<PartId>>,
) -> Result<(), NodeError> {
    if let Some(parts) = parts {
        // A part that fails may have none of the data.
        let _ = flush(services, head, parts).await;
        on_head(services, head, purge, forget).await?;
    }
    if on_head(services, head, purge, parts_with).await?.is_some() {
        return Err(StorageError::Invalid("the head still has some of it".to_owned()).into());
    }
    // Else a crash could bring back a part whose blocks are deleted.
    let journal = head.journal();
    Ok(journal.wait_durable(journal.last_staged()).await.map_err(StorageError::from)?)
}

async fn on_head<T: Send + 'static>(
    services: &Services,
    head: &HeadOwner,
    purge: &Purge,
    work: fn(&HeadOwner, &Purge) -> Result<T, StorageError>,
) -> Result<T, NodeError> {
    let head = head.clone();
    let purge = purge.clone();
    Ok(run_blocking(&*services.threads, move || work(&head, &purge)).await??)
}

fn all_parts(head: &Head) -> Vec<PartId> {
    head.parts().iter().map(|part| part.id).collect()
}

/// The parts that may have samples to purge; `None` if the head does not even know the series.
fn parts_with(head: &HeadOwner, purge: &Purge) -> Result<Option<Vec<PartId>>, StorageError> {
    Ok(match purge {
        Purge::Tenants(all) => all.iter().any(|it| head.has_tenant(it)).then(|| all_parts(head)),
        Purge::Series(erasures) => {
            let found = erasures.find_in(head)?;
            let is_clear = found.deletions.is_empty() && found.parts.is_empty();
            (!is_clear).then(|| Vec::from_iter(found.parts))
        }
    })
}

fn forget(head: &HeadOwner, purge: &Purge) -> Result<(), StorageError> {
    match purge {
        Purge::Tenants(all) => all.iter().try_for_each(|tenant| head.forget_tenant(tenant)),
        Purge::Series(erasures) => {
            erasures.tombstones.iter().try_for_each(|(tenant, it)| head.forget_deleted(tenant, it))
        }
    }
}
