//! Label names and values of the series in a head.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::partition::{Partition, TenantIndex};
use super::symbols::{PairId, Symbols};
use super::tested::TestedPairs;
use super::{Head, StorageError};
use crate::series::Selection;

/// Label pairs that were found in earlier partitions. Empty again whenever a symbol is freed: its
/// number may then name another pair.
#[derive(Default)]
struct KnownPairs {
    /// By number of the pair.
    known: Vec<bool>,
    count: usize,
    freed: u64,
}

impl KnownPairs {
    fn count(&mut self, symbols: &Symbols) -> usize {
        if symbols.freed() != self.freed {
            *self = KnownPairs { freed: symbols.freed(), ..KnownPairs::default() };
        }
        self.count
    }

    /// Call [`KnownPairs::count`] first, under the same lock.
    fn is_new(&mut self, pair: PairId) -> bool {
        let pair = pair as usize;
        if pair >= self.known.len() {
            self.known.resize(pair + 1, false);
        }
        let is_new = !std::mem::replace(&mut self.known[pair], true);
        self.count += usize::from(is_new);
        is_new
    }
}

impl Head {
    /// Label names of the selected series. Without matchers on labels the index answers and the
    /// time is ignored, since all samples in the head are recent.
    pub fn label_names(&self, selection: &Selection) -> Result<Vec<String>, StorageError> {
        let mut names: BTreeSet<Arc<str>> = BTreeSet::new();
        if selection.matchers.is_empty() {
            self.visit_tenants(selection, |partition, index, symbols| {
                let found = partition.tenant(index).index.names();
                names.extend(found.into_iter().map(|name| symbols.name_text(name).clone()));
                Ok(())
            })?;
        } else {
            let tested = &mut TestedPairs::default();
            for number in 0..self.partitions() {
                let found = self.select_partition_with(number, &selection.for_texts(), tested)?;
                for (name, _) in found.pairs().texts() {
                    if !names.contains(name) {
                        names.insert(name.into());
                    }
                }
            }
        }
        Ok(names.into_iter().map(|name| name.to_string()).collect())
    }

    /// Values of a label of the selected series; see [`Head::label_names`].
    pub fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Vec<String>, StorageError> {
        let mut values = Vec::new();
        if selection.matchers.is_empty() {
            let mut known = KnownPairs::default();
            self.visit_tenants(selection, |partition, index, symbols| {
                let Some(name) = symbols.name(name) else { return Ok(()) };
                if known.count(symbols) == symbols.pairs_with(name) {
                    return Ok(());
                }
                let before = values.len();
                let pairs = partition.tenant(index).index.pairs_of(name).map(|(pair, _)| pair);
                let new = pairs.filter(|pair| known.is_new(*pair));
                values.extend(new.map(|pair| symbols.value(pair).to_owned()));
                selection.charge_texts(&values[before..])
            })?;
        } else {
            let tested = &mut TestedPairs::default();
            for number in 0..self.partitions() {
                let found = self.select_partition_with(number, &selection.for_texts(), tested)?;
                let before = values.len();
                values.extend(found.pairs().values_of(name).map(str::to_owned));
                selection.charge_texts(&values[before..])?;
            }
        }
        values.sort_unstable();
        values.dedup();
        Ok(values)
    }

    fn visit_tenants(
        &self,
        selection: &Selection,
        mut visit: impl FnMut(&Partition, TenantIndex, &Symbols) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for number in 0..self.partitions() {
            proto::throttle::point();
            let partition = self.partition(number).lock();
            let symbols = self.shared().symbols.read();
            for (_, index) in selection.tenants_in(&partition.tenants_by_name) {
                visit(&partition, *index, &symbols)?;
            }
        }
        Ok(())
    }
}
