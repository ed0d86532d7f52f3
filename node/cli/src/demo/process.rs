//! Starts a child process that cannot outlive the demo and writes its output to a file.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Stdio;

use tokio::process::{Child, Command};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::DemoError;
use super::plan::NodePlan;

/// Lines of a log that are shown when its node could not be started.
const LOG_TAIL_LINES: usize = 15;
/// Bytes of a log that are read for that.
const LOG_TAIL_BYTES: u64 = 16 << 10;

pub(super) fn spawn(executable: &Path, plan: &NodePlan) -> Result<Child, DemoError> {
    let (stdout, stderr) = open_log(&plan.log)
        .map_err(|error| DemoError::io(format!("cannot write the log {:?}", plan.log), error))?;
    let mut command = Command::new(executable);
    command.args(&plan.args).stdin(Stdio::null()).stdout(stdout).stderr(stderr);
    // With a process group of its own, the node gets no Ctrl-C from the terminal: the demo stops
    // it.
    command.process_group(0).kill_on_drop(true);
    die_with_this_thread(&mut command);
    command.spawn().map_err(|error| DemoError::io(format!("cannot start {executable:?}"), error))
}

fn open_log(path: &Path) -> std::io::Result<(File, File)> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    let stdout = File::options().create(true).append(true).open(path)?;
    let stderr = stdout.try_clone()?;
    Ok((stdout, stderr))
}

/// Makes the kernel kill the child when the thread that started it ends, even after a SIGKILL.
#[cfg(target_os = "linux")]
fn die_with_this_thread(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: `die_with` allocates nothing, takes no lock and makes only plain system calls.
    unsafe {
        command.pre_exec(move || die_with(parent));
    }
}

/// Runs in the child between fork and exec.
#[cfg(target_os = "linux")]
fn die_with(parent: u32) -> std::io::Result<()> {
    // SAFETY: the call takes two integers and touches no memory of this process.
    let result = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) };
    if result != 0 {
        return Err(std::io::Error::last_os_error());
    }
    // SAFETY: the call takes nothing and touches no memory of this process.
    let current = unsafe { libc::getppid() };
    // The parent may have ended before the call.
    if u32::try_from(current) != Ok(parent) {
        return Err(std::io::Error::from_raw_os_error(libc::ESRCH));
    }
    Ok(())
}

/// On other systems a child outlives a demo that ended by SIGKILL.
#[cfg(not(target_os = "linux"))]
fn die_with_this_thread(_command: &mut Command) {}

/// Sends SIGTERM to a process, unless it has ended.
pub(super) fn terminate(child: &Child) {
    // `id` is `None` once the child has ended, so the number cannot belong to another process.
    let Some(pid) = child.id().and_then(|pid| libc::pid_t::try_from(pid).ok()) else { return };
    // SAFETY: kill takes two integers and touches no memory of this process.
    unsafe {
        libc::kill(pid, libc::SIGTERM);
    }
}

/// The last lines of a log, indented.
pub(super) fn log_tail(path: &Path) -> String {
    let text = read_end(path).unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    let first = lines.len().saturating_sub(LOG_TAIL_LINES);
    let tail: Vec<_> = lines[first..].iter().map(|line| format!("  {line}")).collect();
    if tail.is_empty() { "  (it wrote nothing)".to_owned() } else { tail.join("\n") }
}

fn read_end(path: &Path) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) struct Signals([Signal; 3]);

impl Signals {
    /// From here on the signals no longer end the process by themselves.
    pub(super) fn listen() -> Result<Signals, DemoError> {
        Ok(Signals([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ]))
    }

    pub(super) async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

fn listen(kind: SignalKind) -> Result<Signal, DemoError> {
    signal(kind).map_err(|error| DemoError::io("cannot take signals", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_of_a_log_is_its_last_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.log");
        assert!(log_tail(&path).contains("nothing"));
        let text: String = (0..5000).map(|i| format!("line {i}\n")).collect();
        std::fs::write(&path, text).unwrap();
        let tail = log_tail(&path);
        assert_eq!(tail.lines().count(), LOG_TAIL_LINES);
        assert!(tail.ends_with("  line 4999"));
    }
}
