//! What the cluster is going to destroy unless an operator objects, and how they object.

use std::sync::Arc;

use cluster::state::CustodyChange;
use storage::StorageError;
use storage::bucket::{RemovalRules, Trash, TrashReason};

use super::Blocks;
use super::agreed::{deleted_tenants, done, leased_ms, try_again};
use super::reports::{deletions_of_series, expired_series, shortened, time};

pub fn line_of(trash: &Trash) -> String {
    let Trash { tenant, amount, .. } = trash;
    let (which, remedy) = match trash.reason {
        TrashReason::Expired => ("expired blocks of tenant", "a longer retention".to_owned()),
        _ => ("blocks of the deleted tenant", format!("`granary bucket trash --keep={tenant}`")),
    };
    format!("{} {which} {tenant}, at {}; {remedy} keeps them", amount.blocks, time(trash.due_ms))
}

impl Blocks {
    /// `None` without a bucket or a lease.
    pub(super) fn removal_rules(&self) -> Option<RemovalRules> {
        let shipping = self.shipping.as_ref()?;
        let now_ms = leased_ms(&self.cluster)?;
        let state = self.cluster.state();
        let rules = RemovalRules {
            options: Arc::unwrap_or_clone(shipping.index().options()),
            deleted: deleted_tenants(&state),
            owns_foreign: state.settings.owns_foreign && shipping.listings().has_agreed_rule(),
            delay_ms: self.undo_delay_ms(),
            delays_from_ms: state.delays_from_ms(),
            now_ms: self.guarded_ms(now_ms),
        };
        Some(rules)
    }

    /// The hidden blocks that wait for the delete delay, by this node's list.
    pub fn trash(&self) -> Option<Vec<Trash>> {
        let listing = self.shipping.as_ref()?.index().listing();
        Some(listing.trash(&self.removal_rules()?))
    }

    /// All that is going to be destroyed, for the report of a command that restarts the delay.
    pub fn upcoming_deletions(&self) -> Vec<String> {
        let trash = self.trash().unwrap_or_default();
        let state = self.cluster.state();
        let series = deletions_of_series(&state).chain(expired_series(&state));
        shortened(series.chain(trash.iter().map(line_of)))
    }

    /// Lets queries read the blocks in the trash that are a deleted tenant's.
    pub async fn keep_trash(&self, tenant: &str) -> Result<(), StorageError> {
        let state = self.cluster.state();
        let trash = self.trash().ok_or_else(|| try_again("this node has no lease or no bucket"))?;
        let has_some =
            trash.iter().any(|it| it.tenant == tenant && it.reason == TrashReason::DeletedTenant);
        let deletion = state.deletions().get(tenant);
        let Some(deletion) = deletion.filter(|_| has_some || state.keeps_late_blocks(tenant))
        else {
            return Err(StorageError::Invalid(format!(
                "the trash has no blocks of a deleted tenant {tenant}. A longer retention keeps \
                 expired blocks"
            )));
        };
        let change = CustodyChange::KeepLateBlocks {
            tenant: tenant.to_owned(),
            began_ms: deletion.began_ms,
        };
        done(self.cluster.change_custody(change).await)
    }

    /// Gives operators the whole delete delay again.
    pub async fn restart_delays(&self) -> Result<(), StorageError> {
        match &self.shipping {
            Some(shipping) => shipping.listings().backups.restart_delays().await,
            None => Ok(()),
        }
    }
}
