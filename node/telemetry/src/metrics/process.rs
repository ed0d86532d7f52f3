//! The standard metrics of the process, and its memory budgets.

use std::sync::atomic::Ordering;

use procfs::process::{LimitValue, Process};
use prometheus_client::encoding::EncodeLabelSet;

use super::Metrics;

/// Returns the bytes in use and the size of a memory budget.
pub(super) type Budget = Box<dyn Fn() -> (u64, u64) + Send + Sync>;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct BuildLabels {
    /// As `granary version` prints it.
    pub version: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct BudgetLabels {
    /// `head`, `queries`, `writes`, `peer_writes`.
    pub budget: &'static str,
}

impl Metrics {
    /// From now on the page shows how much of a budget is in use.
    pub fn show_budget(&self, name: &'static str, budget: Budget) {
        self.budgets.lock().insert(name, budget);
    }

    pub fn set_budget(&self, budget: &'static str, used: u64, total: u64) {
        self.memory_used.get_or_create(&BudgetLabels { budget }).set(used as i64);
        self.memory_budget.get_or_create(&BudgetLabels { budget }).set(total as i64);
    }

    /// A gauge keeps its value if its file cannot be read.
    pub(super) fn refresh_process(&self) {
        self.build_info.get_or_create(&BuildLabels { version: env!("CARGO_PKG_VERSION") }).set(1);
        for (name, budget) in self.budgets.lock().iter() {
            let (used, total) = budget();
            self.set_budget(name, used, total);
        }
        let Ok(process) = Process::myself() else { return };
        if let Ok(files) = process.fd_count() {
            self.process_open_fds.set(files as i64);
        }
        if let Ok(LimitValue::Value(most)) = process.limits().map(|it| it.max_open_files.soft_limit)
        {
            self.process_max_fds.set(most as i64);
        }
        let Ok(stat) = process.stat() else { return };
        let ticks_per_second = procfs::ticks_per_second();
        let cpu_seconds = (stat.utime + stat.stime) as f64 / ticks_per_second as f64;
        self.process_cpu_seconds.inner().store(cpu_seconds.to_bits(), Ordering::Relaxed);
        self.process_threads.set(stat.num_threads);
        self.process_virtual_memory.set(stat.vsize as i64);
        self.process_resident_memory.set((stat.rss * procfs::page_size()) as i64);
        // Only once, because the time of the boot moves when the clock is set.
        if self.process_start_time.get() == 0
            && let Ok(booted) = procfs::boot_time_secs()
        {
            self.process_start_time.set((booted + stat.starttime / ticks_per_second) as i64);
        }
    }
}
