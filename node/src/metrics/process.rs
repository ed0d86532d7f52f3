//! The standard metrics of the process, and its memory budgets.

use std::sync::atomic::Ordering;

use prometheus_client::encoding::EncodeLabelSet;

use super::Metrics;

/// Returns the bytes in use and the size of a memory budget.
pub(super) type Budget = Box<dyn Fn() -> (u64, u64) + Send + Sync>;

/// Labels of the build.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct BuildLabels {
    /// As `granary version` prints it.
    pub version: &'static str,
}

/// Labels of a share of the memory.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct BudgetLabels {
    /// `head`, `queries`, `writes`, `peer_writes`.
    pub budget: &'static str,
}

/// Some fields of `/proc/self/stat`. Times are in clock ticks.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    cpu: u64,
    threads: u64,
    /// Since the machine has booted.
    started: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Stat> {
        // The second field is the program's name in brackets, which may have any characters.
        let fields = Vec::from_iter(text.rsplit_once(')')?.1.split_whitespace());
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Stat {
            cpu: field(14)? + field(15)?,
            threads: field(20)?,
            started: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// The first number after `prefix` at the start of a line.
fn number_in(path: &str, prefix: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(prefix))?.split_whitespace().next()?.parse().ok()
}

fn system_constant(name: libc::c_int) -> u64 {
    // SAFETY: the call takes no pointer.
    u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(1)
}

impl Metrics {
    /// From now on the page shows how much of a budget is in use.
    pub(crate) fn show_budget(&self, name: &'static str, budget: Budget) {
        self.budgets.lock().insert(name, budget);
    }

    pub(crate) fn set_budget(&self, budget: &'static str, used: u64, total: u64) {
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
        if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
            self.process_open_fds.set(files.count() as i64);
        }
        if let Some(most) = number_in("/proc/self/limits", "Max open files") {
            self.process_max_fds.set(most as i64);
        }
        let stat = std::fs::read_to_string("/proc/self/stat").ok();
        let Some(stat) = stat.as_deref().and_then(Stat::parse) else { return };
        let ticks_per_second = system_constant(libc::_SC_CLK_TCK);
        let cpu_seconds = stat.cpu as f64 / ticks_per_second as f64;
        self.process_cpu_seconds.inner().store(cpu_seconds.to_bits(), Ordering::Relaxed);
        self.process_threads.set(stat.threads as i64);
        self.process_virtual_memory.set(stat.virtual_bytes as i64);
        let resident_bytes = stat.resident_pages * system_constant(libc::_SC_PAGESIZE);
        self.process_resident_memory.set(resident_bytes as i64);
        // Only once, because the time of the boot moves when the clock is set.
        if self.process_start_time.get() == 0
            && let Some(booted) = number_in("/proc/stat", "btime")
        {
            self.process_start_time.set((booted + stat.started / ticks_per_second) as i64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted_from_the_end_of_the_name() {
        let fields = Vec::from_iter((4..=52).map(|number| number.to_string())).join(" ");
        let expected =
            Stat { cpu: 29, threads: 20, started: 22, virtual_bytes: 23, resident_pages: 24 };
        assert_eq!(Stat::parse(&format!("1 (a) b (c) S {fields}\n")), Some(expected));
        assert_eq!(Stat::parse("1 (a) S 4"), None);
    }
}
