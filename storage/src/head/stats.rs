//! Numbers for metrics and for `granary tenant ls`.

use std::collections::BTreeMap;

use proto::TenantName;

use super::Head;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantStats {
    pub tenant: TenantName,
    pub series: u64,
    pub samples: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionStats {
    pub series: u64,
    pub closed_chunks: u64,
    /// Out-of-order samples that are not in a chunk yet.
    pub side_samples: u64,
    /// Bytes of chunks and label lists in use.
    pub live_bytes: u64,
    /// Bytes of memory held, without symbols.
    pub held_bytes: u64,
    /// Samples stored since the start.
    pub appended: u64,
    /// Samples since the start that were already stored.
    pub duplicates: u64,
    /// Samples since the start whose timestamp had another value.
    pub conflicts: u64,
    /// Samples since the start that were older than the newest one of their series.
    pub out_of_order: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadStats {
    /// By partition number.
    pub partitions: Vec<PartitionStats>,
    /// Label pairs in the symbol table.
    pub symbols: u64,
    /// Bytes of memory held by the symbol table.
    pub symbol_bytes: u64,
}

impl HeadStats {
    pub fn series(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.series).sum()
    }

    /// Samples stored since the start.
    pub fn appended(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.appended).sum()
    }
}

impl Head {
    pub fn tenant_stats(&self) -> Vec<TenantStats> {
        let mut tenants: BTreeMap<TenantName, (u64, u64)> = BTreeMap::new();
        for number in 0..self.partitions() {
            let partition = self.partition(number).lock();
            for (name, index) in &partition.tenants_by_name {
                let tenant = partition.tenant(*index);
                let (series, samples) = tenants.entry(name.clone()).or_default();
                *series += tenant.index.series() as u64;
                *samples += tenant.samples;
            }
        }
        tenants
            .into_iter()
            .map(|(tenant, (series, samples))| TenantStats { tenant, series, samples })
            .collect()
    }

    /// The current sizes and counters.
    pub fn stats(&self) -> HeadStats {
        let partitions = (0..self.partitions()).map(|n| self.partition_stats(n)).collect();
        let symbols = self.shared().symbols.read();
        HeadStats { partitions, symbols: symbols.len() as u64, symbol_bytes: symbols.held_bytes() }
    }

    fn partition_stats(&self, number: usize) -> PartitionStats {
        let partition = self.partition(number).lock();
        PartitionStats {
            series: u64::from(partition.series),
            closed_chunks: partition.closed_chunks,
            side_samples: partition.side.len() as u64,
            live_bytes: partition.slab.live_bytes(),
            held_bytes: partition.held_bytes(),
            appended: partition.counters.appended,
            duplicates: partition.counters.duplicates,
            conflicts: partition.counters.conflicts,
            out_of_order: partition.counters.out_of_order,
        }
    }
}
