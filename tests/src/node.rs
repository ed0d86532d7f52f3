//! One granary node as a process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::Duration;

use serde_json::Value;

use crate::clock::wait_for;
use crate::process::Process;
use crate::{http, parts, ports, settling};

/// Longest wait for a node to be ready.
pub const READY_LIMIT: Duration = Duration::from_secs(60);
/// Longest wait for a node to end after SIGTERM.
pub const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Where a node listens.
#[derive(Debug, Clone, Copy)]
pub struct Addresses {
    /// Queries and administration.
    pub http: SocketAddr,
    /// Other nodes.
    pub grpc: SocketAddr,
    /// Remote write.
    pub write: SocketAddr,
}

impl Addresses {
    /// Three free ports.
    pub fn free() -> Addresses {
        Addresses { http: ports::free(), grpc: ports::free(), write: ports::free() }
    }
}

/// A node, running or not.
pub struct Node {
    /// Its name in the cluster.
    pub name: String,
    pub hashring: String,
    /// Where it listens.
    pub at: Addresses,
    /// Its data directory.
    pub data: PathBuf,
    /// Flags besides name, ring, addresses and data directory.
    pub flags: Vec<String>,
    /// Variables of its environment.
    pub variables: Vec<(String, String)>,
    /// Another build of granary than the one under test.
    pub program: Option<PathBuf>,
    /// Limit of open files; `None` for the test's own.
    pub open_files_max: Option<u32>,
    log: PathBuf,
    process: Option<Process>,
}

impl Node {
    /// A node that does not run yet, with its files below `folder`.
    pub fn new(name: &str, hashring: &str, folder: &Path, flags: Vec<String>) -> Node {
        Node {
            name: name.to_owned(),
            hashring: hashring.to_owned(),
            at: Addresses::free(),
            data: folder.join(name),
            flags,
            variables: Vec::new(),
            program: None,
            open_files_max: None,
            log: folder.join(format!("{name}.log")),
            process: None,
        }
    }

    /// The command that starts it.
    pub fn command(&self) -> Command {
        let program = self.program.clone().unwrap_or_else(parts::granary);
        let mut command = match self.open_files_max {
            Some(files) => limited(files, without_settings(&program)),
            None => without_settings(&program),
        };
        command
            .arg("node")
            .arg(format!("--node.name={}", self.name))
            .arg(format!("--hashring={}", self.hashring))
            .arg(format!("--http-address={}", self.at.http))
            .arg(format!("--grpc-address={}", self.at.grpc))
            .arg(format!("--remote-write.address={}", self.at.write))
            .arg(format!("--tsdb.path={}", self.data.display()))
            .args(&self.flags)
            .envs(self.variables.clone());
        // A new node writes its first segments with zeros.
        command.args(self.unless_set("--tsdb.wal-segment-size=", "4MiB"));
        // Earlier releases lack these flags.
        if self.program.is_none() {
            command.args(self.unless_set("--debug.reload-interval=", "1s"));
            command.args(self.unless_set("--debug.heartbeat-period=", "2s"));
        }
        command
    }

    fn unless_set(&self, prefix: &str, value: &str) -> Option<String> {
        let is_set = self.flags.iter().any(|flag| flag.starts_with(prefix));
        (!is_set).then(|| format!("{prefix}{value}"))
    }

    /// Starts it.
    pub fn start(&mut self) {
        self.process = Some(Process::start(&self.name, &mut self.command(), &self.log));
    }

    /// Whether it says that it is ready.
    pub fn is_ready(&self) -> Result<(), String> {
        let response = http::get(self.at.http, "/-/ready")?;
        match response.status {
            200 => Ok(()),
            status => Err(format!("status {status}: {}", response.body.trim())),
        }
    }

    /// Waits until it is ready, has tried to list the bucket and has run its first retention pass.
    /// Its peers may be down.
    pub fn wait_ready(&mut self) {
        self.wait_readiness_probe();
        settling::wait(std::slice::from_ref(self));
    }

    /// Waits only until it reports that it is ready, as a rolling update does.
    pub fn wait_readiness_probe(&mut self) {
        let what = format!("{} to be ready", self.name);
        wait_for(&what, READY_LIMIT, || {
            self.process().assert_runs();
            self.is_ready()
        });
    }

    /// Waits until a worker has finished one more pass.
    pub fn wait_pass(&self, worker: &str) {
        let what = format!("a pass of the worker {worker} of {}", self.name);
        let before = wait_for(&what, READY_LIMIT, || self.passes(worker));
        wait_for(&what, 2 * READY_LIMIT, || match self.passes(worker)? {
            passes if passes > before => Ok(()),
            passes => Err(format!("still {passes} passes")),
        });
    }

    /// Waits until the leader has renewed the node's lease so many more times.
    pub fn wait_heartbeats(&self, count: usize) {
        let mut last_ms = u64::MAX;
        let mut renewals = 0;
        wait_for(&format!("{count} heartbeats to {}", self.name), READY_LIMIT, || {
            let left_ms = self.status()?["cluster"]["lease_left_ms"].as_u64().ok_or("no lease")?;
            renewals += usize::from(left_ms > std::mem::replace(&mut last_ms, left_ms));
            if renewals >= count { Ok(()) } else { Err(format!("only {renewals}")) }
        });
    }

    fn passes(&self, worker: &str) -> Result<u64, String> {
        let response = http::get(self.at.http, "/metrics")?;
        if !response.is_success() {
            return Err(response.body);
        }
        let series = format!("granary_worker_passes_total{{worker=\"{worker}\"}} ");
        let count = response.body.lines().find_map(|line| line.strip_prefix(&series));
        Ok(count.map_or(0, |count| count.parse().expect("a counter is a whole number")))
    }

    /// Waits until it says that its bucket belongs to a cluster whose nodes are gone, runs the
    /// claim that it names, and waits until it is ready.
    pub fn claim_bucket(&mut self) {
        let command = wait_for("the command for the bucket", READY_LIMIT, || {
            let why = self.is_ready().err().ok_or("it is ready")?;
            let mut commands = why.split('`').filter_map(|text| text.strip_prefix("granary "));
            let command = commands.find(|text| text.starts_with("bucket claim"));
            command.map(str::to_owned).ok_or(why)
        });
        let arguments: Vec<&str> = command.split(' ').collect();
        let output = self.ask(&arguments);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "granary {command}: {error}");
        self.wait_ready();
    }

    /// The running process.
    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().unwrap_or_else(|| panic!("{} was not started", self.name))
    }

    /// SIGKILL: ends it like a crash.
    pub fn kill(&mut self) {
        self.process().kill();
    }

    /// SIGTERM.
    pub fn terminate(&mut self) {
        self.process().signal(libc::SIGTERM);
    }

    /// SIGSTOP: it does nothing, and its connections stay open.
    pub fn suspend(&mut self) {
        self.process().signal(libc::SIGSTOP);
    }

    /// SIGCONT: it goes on.
    pub fn resume(&mut self) {
        self.process().signal(libc::SIGCONT);
    }

    /// Waits until it has ended.
    pub fn wait_end(&mut self) -> ExitStatus {
        self.process().wait_end(STOP_LIMIT)
    }

    /// What it has logged so far.
    pub fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until it has logged `text`.
    pub fn wait_log(&mut self, text: &str, limit: Duration) -> String {
        let what = format!("{} to log {text:?}", self.name);
        wait_for(&what, limit, || {
            let log = self.log_text();
            if log.contains(text) { Ok(log) } else { Err("it did not".to_owned()) }
        })
    }

    /// The answer of `/api/v1/granary/status`.
    pub fn status(&self) -> Result<Value, String> {
        let response = http::get(self.at.http, "/api/v1/granary/status")?;
        serde_json::from_str(&response.body).map_err(|error| format!("{error}: {}", response.body))
    }

    /// Its id, from its status.
    pub fn id(&self) -> String {
        let status = self.status().expect("a node that is asked for its id runs");
        let id = status["node"]["id"].as_str().unwrap_or_default().to_owned();
        assert!(!id.is_empty(), "no node id in {status}");
        id
    }

    /// Runs `granary` with these arguments against this node.
    pub fn ask(&self, arguments: &[&str]) -> Output {
        let mut command = granary();
        command.args(arguments).arg(format!("--node=http://{}", self.at.http));
        command.output().expect("granary can be run")
    }

    /// The JSON that `granary <arguments> -o json` prints. Panics if the command fails.
    pub fn ask_json(&self, arguments: &[&str]) -> Value {
        let output = self.ask(&[arguments, &["-o", "json"]].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "granary {arguments:?} failed: {error}");
        serde_json::from_slice(&output.stdout).expect("-o json prints JSON")
    }
}

/// The command under a soft and hard limit of open files.
fn limited(files: u32, command: Command) -> Command {
    let mut shell = Command::new("sh");
    let script = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
    shell.arg("-c").arg(script).arg(command.get_program());
    for (name, _) in command.get_envs() {
        shell.env_remove(name);
    }
    shell
}

/// A `granary` command without the `GRANARY_*` variables of this environment.
pub fn granary() -> Command {
    without_settings(&parts::granary())
}

fn without_settings(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("GRANARY_") {
            command.env_remove(name);
        }
    }
    command
}
