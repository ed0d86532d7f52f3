//! Tells the operator what a shorter retention deletes, while the delete delay still lets them
//! take it back.

use std::collections::BTreeMap;

use proto::TenantName;
use query::functions::rfc3339;
use storage::bucket::compaction::Retentions;
use storage::survey::ExpiredBlocks;

use super::Compactor;
use crate::config::value::duration_text;
use crate::tenants::retention::{shortened, warnings};

/// What was logged so far.
#[derive(Default)]
pub(super) struct ExpiryReport {
    retentions: Option<Retentions>,
    /// By tenant, the number of blocks that a shorter retention had marked.
    cut_off: BTreeMap<TenantName, u64>,
}

impl ExpiryReport {
    pub(super) fn update(
        &mut self,
        compactor: &Compactor,
        retentions: Retentions,
        expired: &ExpiredBlocks,
    ) {
        if self.retentions.as_ref() != Some(&retentions) {
            let changes = self.retentions.iter().flat_map(|before| shortened(before, &retentions));
            for text in changes.chain(warnings(
                &retentions,
                compactor.disk_retention,
                compactor.delete_delay,
            )) {
                tracing::warn!("{text}");
            }
            self.retentions = Some(retentions);
        }
        for (tenant, amount) in &expired.cut_off {
            if self.cut_off.get(tenant).is_none_or(|logged| *logged < amount.blocks) {
                tracing::warn!(
                    %tenant,
                    blocks = amount.blocks,
                    bytes = amount.bytes,
                    from = rfc3339(amount.from_ms.div_euclid(1_000)),
                    until = rfc3339(amount.until_ms.div_euclid(1_000)),
                    delete_delay = duration_text(compactor.agreed_delete_delay()),
                    "a shorter retention deletes history; to keep it, raise the retention on all \
                     nodes within the delete delay"
                );
            }
        }
        let amounts = expired.cut_off.iter();
        self.cut_off = amounts.map(|(tenant, amount)| (tenant.clone(), amount.blocks)).collect();
    }
}
