//! Damaged blocks that were set aside. They cannot be rewritten, so a deletion removes them whole.

use std::collections::BTreeSet;

use cluster::state::Findings;
use proto::TenantName;
use storage::block::BlockMeta;
use storage::erase::may_have;

use super::{Erasures, Remnants};
use crate::blocks::Blocks;
use crate::env::run_blocking;
use crate::error::NodeError;

impl Erasures {
    /// The deletions whose samples a block may have, apart from those that its disk was found clear
    /// of `before`. A block without a tenant or a meta may have any.
    fn of_set_aside(
        &self,
        before: &Findings,
        tenant: Option<&TenantName>,
        meta: Option<&BlockMeta>,
    ) -> BTreeSet<String> {
        let open = self.state.series_deletions().filter(|it| !before.is_clear_of(it));
        let open = BTreeSet::from_iter(open.map(|deletion| &deletion.id));
        let mut all = self.after(0, tenant);
        all.retain(|it| meta.is_none_or(|meta| may_have(it, meta.min_time, meta.max_time, 0)));
        all.into_iter().map(|it| it.deletion.clone()).filter(|id| open.contains(id)).collect()
    }
}

impl Blocks {
    /// Removes the blocks that were set aside and may have deleted samples. If they may be the only
    /// copy of other samples, they are added to `remnants` instead, and the operator decides.
    pub(crate) async fn erase_set_aside(
        &self,
        erasures: &Erasures,
        before: &Findings,
        remnants: &mut Remnants,
    ) -> Result<(), NodeError> {
        let local = self.local.clone();
        let blocks = run_blocking(&*self.threads, move || local.list_set_aside()).await??;
        // After the list: a loss is on record before its blocks are set aside.
        let state = self.cluster.state();
        let has_loss = state.ring_with(self.cluster.node_id()).is_some_and(|it| it.loss.is_some());
        for (ulid, meta) in blocks {
            let tenant = meta.as_ref().and_then(|it| it.tenant(&self.tenant_label, None).ok());
            let deletions = erasures.of_set_aside(before, tenant.as_ref(), meta.as_ref());
            if has_loss || self.shipping.is_none() {
                remnants.add(deletions, ulid, "set aside as damaged, and perhaps the only copy");
            } else if !deletions.is_empty() {
                let local = self.local.clone();
                run_blocking(&*self.threads, move || local.remove_set_aside(ulid)).await??;
            }
        }
        Ok(())
    }
}
