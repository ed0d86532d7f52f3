//! Damaged blocks that were set aside. They cannot be rewritten, so a deletion removes them whole.

use std::collections::BTreeSet;

use cluster::state::Findings;
use env::error::NodeError;
use env::run_blocking;
use proto::{Matcher, TenantName};
use storage::Selection;
use storage::block::BlockMeta;
use storage::erase::may_have;

use super::{Erasures, Remnants};
use crate::Blocks;
use crate::permit::{DropDamaged, Permit};

impl Erasures {
    /// The deletions whose samples a block may have, apart from those that its disk was found clear
    /// of `before`. A block without a tenant or a meta may have any.
    fn of_set_aside(
        &self,
        before: &Findings,
        tenant: Option<&TenantName>,
        meta: Option<&BlockMeta>,
    ) -> BTreeSet<String> {
        let open = self.not_cleared(before);
        let mut all = self.after(0, tenant);
        all.retain(|it| meta.is_none_or(|meta| may_have(it, meta.min_time, meta.max_time, 0)));
        all.into_iter().map(|it| it.deletion.clone()).filter(|id| open.contains(id)).collect()
    }
}

impl Blocks {
    /// Removes the blocks that were set aside and may have deleted samples. If they may be the only
    /// copy of other samples, they are added to `remnants` instead, and the operator decides.
    pub async fn erase_set_aside(
        &self,
        erasures: &Erasures,
        before: &Findings,
        remnants: &mut Remnants,
    ) -> Result<(), NodeError> {
        let local = self.local.clone();
        let blocks = run_blocking(&*self.threads, move || local.list_set_aside()).await??;
        for (ulid, meta) in blocks {
            let tenant = meta.as_ref().and_then(|it| it.tenant(&self.tenant_label, None).ok());
            let deletions = erasures.of_set_aside(before, tenant.as_ref(), meta.as_ref());
            let permit: Option<Permit<DropDamaged>> = self.custody().permit().ok();
            if permit.is_none() || !self.bucket_has_all_of(tenant.as_ref(), meta.as_ref()) {
                remnants.add(deletions, ulid, "set aside as damaged, and perhaps the only copy");
            } else if !deletions.is_empty() {
                let local = self.local.clone();
                run_blocking(&*self.threads, move || local.remove_set_aside(ulid)).await??;
            }
        }
        Ok(())
    }

    /// A node sets a block aside once the bucket has its samples or their loss is on record. The
    /// bucket may have lost them since.
    fn bucket_has_all_of(&self, tenant: Option<&TenantName>, meta: Option<&BlockMeta>) -> bool {
        let Some(shipping) = &self.shipping else { return false };
        let selection = Selection {
            tenants: Vec::from_iter(
                tenant.map(|it| Matcher::equal(&self.tenant_label, it.as_str())),
            ),
            start_ms: meta.map_or(i64::MIN, |meta| meta.min_time),
            end_ms: meta.map_or(i64::MAX, |meta| meta.max_time.saturating_sub(1)),
            ..Selection::default()
        };
        shipping.index().damaged_for(&selection, |_| true).is_empty()
    }
}
