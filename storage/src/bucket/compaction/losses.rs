//! Blocks that have vanished from the bucket are no loss once their retention has passed.

use std::collections::BTreeSet;

use ulid::Ulid;

use super::Rules;
use crate::bucket::{BucketIndex, ListedBlock, Listing};

impl BucketIndex {
    /// Stops reporting vanished blocks that jobs would have deleted by now.
    pub fn excuse_expired(&self, rules: &Rules) {
        let listing = self.listing();
        if listing.vanished.blocks.is_empty() || !rules.is_retention_agreed {
            return;
        }
        self.forget_vanished(&expired(&listing, rules));
    }
}

/// The vanished blocks that have expired, and whose samples are in each resolution that stays.
fn expired(listing: &Listing, rules: &Rules) -> BTreeSet<Ulid> {
    let reliable = listing.blocks.values().filter(|block| block.is_reliable());
    let origins: BTreeSet<(i64, Ulid)> = reliable.flat_map(|block| block.origins()).collect();
    let gone = listing.vanished.blocks.iter().map(|gone| &gone.block);
    let expired = gone.filter(|block| {
        let Ok(tenant) = rules.options.tenant_of(&block.labels) else { return false };
        let retention = rules.retention_of(&tenant);
        let ListedBlock { resolution_ms, max_time, .. } = **block;
        retention.has_expired(resolution_ms, max_time, rules.guarded_ms)
            && retention.still_kept(resolution_ms, max_time, rules.guarded_ms).all(|kept_ms| {
                block.origins().all(|(_, source)| origins.contains(&(kept_ms, source)))
            })
    });
    expired.map(|block| block.ulid).collect()
}
