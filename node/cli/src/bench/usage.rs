//! CPU time and memory of processes, from Linux' /proc (proc_pid_stat(5), proc_pid_status(5)).

use procfs::process::Process;

use super::BenchError;

/// CPU time and memory of a process until now.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Usage {
    pub(super) pid: u32,
    /// CPU time in seconds, user and system.
    pub(super) cpu_seconds: f64,
    pub(super) resident_bytes: u64,
    /// The greatest resident memory so far (VmHWM).
    pub(super) resident_bytes_max: u64,
}

/// The servers and the generator at one moment.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    /// In the order of `--server-pid`.
    pub(super) servers: Vec<Usage>,
    /// This process' CPU seconds; `None` where there is no /proc.
    pub(super) generator_cpu_seconds: Option<f64>,
}

impl Snapshot {
    /// Reads all; a server that cannot be read is an error.
    pub(super) fn take(server_pids: &[u32]) -> Result<Snapshot, BenchError> {
        let servers: Result<_, _> = server_pids.iter().map(|pid| read(*pid)).collect();
        let own = read(std::process::id()).ok().map(|usage| usage.cpu_seconds);
        Ok(Snapshot { servers: servers?, generator_cpu_seconds: own })
    }
}

fn read(pid: u32) -> Result<Usage, BenchError> {
    let files = Process::new(pid.cast_signed()).and_then(|it| Ok((it.stat()?, it.status()?)));
    let (stat, status) =
        files.map_err(|error| BenchError::Usage { pid, error: error.to_string() })?;
    Ok(Usage {
        pid,
        cpu_seconds: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
        resident_bytes: status.vmrss.unwrap_or(0) * 1024,
        resident_bytes_max: status.vmhwm.unwrap_or(0) * 1024,
    })
}

/// Resets the greatest resident memory to the current one (`clear_refs` in proc(5)).
pub(super) fn forget_peak(pid: u32) -> Result<(), BenchError> {
    let path = format!("/proc/{pid}/clear_refs");
    std::fs::write(&path, "5")
        .map_err(|error| BenchError::Usage { pid, error: format!("{path}: {error}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_process_is_named() {
        let error = Snapshot::take(&[u32::MAX]).unwrap_err().to_string();
        assert!(error.contains("--server-pid 4294967295"), "{error}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn this_process_is_read() {
        let snapshot = Snapshot::take(&[std::process::id()]).unwrap();
        assert!(snapshot.servers[0].resident_bytes > 0);
        assert!(snapshot.generator_cpu_seconds.is_some());
    }
}
