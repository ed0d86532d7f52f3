//! The series that a read without chunks has found so far. Neighbouring blocks have nearly the same
//! ones, and need not pack them again.

use std::collections::BTreeMap;

use proto::maps::KeyedMap;
use proto::{SeriesId, TenantName};

use super::PackedSeries;

/// Series by tenant and id. It takes less memory than the series that it was given.
#[derive(Debug, Default)]
pub struct KnownSeries {
    tenants: BTreeMap<TenantName, KeyedMap<SeriesId, ()>>,
}

impl KnownSeries {
    /// Adds series that are part of the answer.
    pub fn add(&mut self, packed: &PackedSeries) {
        for group in packed.groups() {
            let ids = self.tenants.entry(group.tenant().clone()).or_default();
            ids.extend((0..group.len()).map(|index| (group.id(index), ())));
        }
    }

    pub(crate) fn of(&self, tenant: &TenantName) -> Option<&KeyedMap<SeriesId, ()>> {
        self.tenants.get(tenant)
    }
}
