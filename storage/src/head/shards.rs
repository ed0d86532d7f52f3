//! Finds the keys of the head's series, and selects those of some shards.

use proto::ids::LABELS_OUTSIDE_KEY;

use super::partition::{Partition, TenantIndex};
use super::select::{Candidates, READ_SERIES_MAX, Wanted};
use super::slab::NONE;
use super::symbols::{NameId, Symbols};
use super::tested::TestedPairs;
use super::{Head, StorageError};
use crate::PackedSeries;
use crate::series::Selection;
use crate::shards::ShardFilter;

impl Partition {
    /// The labels outside the key that series of a tenant have. Without any, keys equal IDs.
    fn names_outside_key(&self, tenant: TenantIndex, symbols: &Symbols) -> Vec<NameId> {
        if journal::planted!("key-with-replica-label") {
            return Vec::new();
        }
        let names = LABELS_OUTSIDE_KEY.iter().filter_map(|name| symbols.name(name));
        names.filter(|name| self.tenant(tenant).index.pairs_of(*name).next().is_some()).collect()
    }

    /// The canonical pairs that make up the key of a series.
    fn key_pairs<'s>(
        &'s self,
        slot: u32,
        outside: &'s [NameId],
        symbols: &'s Symbols,
    ) -> impl Iterator<Item = &'s [u8]> {
        let pairs = self.pairs_of(slot).filter(|pair| !outside.contains(&symbols.name_of(*pair)));
        pairs.map(|pair| symbols.pair(pair))
    }

    /// `false` only if the series has no sample from this time on. The copies that a fallback took
    /// during an outage stay in its head for hours.
    fn may_have_since(&self, slot: u32, start_ms: i64) -> bool {
        let hot = self.hot.at(slot);
        let mut any = hot.tail != NONE && hot.last_ms >= start_ms;
        if !any {
            let wanted =
                Wanted::Time { start_ms, end_ms: i64::MAX, labels_only: true, latest_only: false };
            self.visit_chunks(slot, wanted, &mut |_| any = true);
        }
        any
    }
}

impl Head {
    /// [`Head::select_partition_with`] for the series that a filter lets through.
    pub fn select_shards(
        &self,
        number: usize,
        selection: &Selection,
        tested: &mut TestedPairs,
        filter: &ShardFilter,
    ) -> Result<PackedSeries, StorageError> {
        let mut found = self.find(number, selection, tested);
        for candidates in &mut found {
            self.retain_shards(number, candidates, selection.start_ms, filter);
        }
        self.pack_found(number, selection, &found)
    }

    fn retain_shards(
        &self,
        number: usize,
        candidates: &mut Candidates,
        start_ms: i64,
        filter: &ShardFilter,
    ) {
        let mut filter = filter.of(&candidates.tenant);
        let tenant = candidates.index;
        for step in std::mem::take(&mut candidates.series).chunks(4 * READ_SERIES_MAX) {
            proto::throttle::point();
            let partition = self.partition(number).lock();
            let symbols = self.shared().symbols.read();
            let mut outside = None;
            let current = step.iter().filter(|series| {
                partition.is_current(series, tenant)
                    && partition.may_have_since(series.slot, start_ms)
            });
            candidates.series.extend(current.filter(|series| {
                // The tenant's index is valid only while one of its series is current.
                let outside =
                    outside.get_or_insert_with(|| partition.names_outside_key(tenant, &symbols));
                match outside.is_empty() {
                    true => filter.takes_key(partition.id_of(series.slot)),
                    false => {
                        filter.takes_pairs(partition.key_pairs(series.slot, outside, &symbols))
                    }
                }
            }));
        }
    }
}
