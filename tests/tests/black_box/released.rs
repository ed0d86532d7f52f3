//! The two promises: what follows the manual of a release keeps working, and what a release stored
//! opens whole. `tests/released/README.md` describes the records.

mod commands;
mod elections;
mod metrics;
mod pairs;
mod rolling;
mod routes;
mod stored;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tests::Node;
use tests::clock::wait_for;
use tests::parts::repository;
use tests::process::Process;

const LIMIT: Duration = Duration::from_secs(60);

/// The record of one release.
struct Release {
    commit: String,
    folder: PathBuf,
}

fn releases() -> Vec<Release> {
    let mut releases = Vec::new();
    for entry in std::fs::read_dir(repository().join("tests/released")).expect("the records") {
        let entry = entry.expect("the records can be listed");
        if entry.path().is_dir() {
            let commit = entry.file_name().to_string_lossy().into_owned();
            releases.push(Release { commit, folder: entry.path() });
        }
    }
    assert!(releases.len() >= 2, "the record of a release is gone");
    releases
}

fn read(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    assert!(!text.is_empty(), "{} is missing or empty", path.display());
    text
}

/// Whether a recorded line has a name of `removed.txt`, which needs an upgrade step.
fn is_removed(line: &str) -> bool {
    let removed = read(&repository().join("tests/released/removed.txt"));
    let Some(name) = removed.lines().find(|name| line.contains(name)) else { return false };
    let changelog = read(&repository().join("CHANGELOG.md"));
    let mut steps = changelog.split("\n##").filter(|part| part.starts_with("# Upgrade steps"));
    assert!(steps.any(|steps| steps.contains(name)), "no upgrade step names {name}");
    true
}

fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

/// Today's program on the files of a release.
struct UpgradedNode {
    node: Node,
    process: Option<Process>,
    // Dropped last: the node ends before its files go.
    folder: TempDir,
}

impl UpgradedNode {
    fn unpack(release: &Release, archives: &[&str]) -> UpgradedNode {
        println!("release {}", release.commit);
        let folder = tempfile::tempdir().expect("a temporary directory");
        for archive in archives {
            let path = release.folder.join(format!("{archive}.tar.gz"));
            let tar = Command::new("tar").arg("-xzf").arg(&path).current_dir(&folder).status();
            assert!(tar.expect("tar can be run").success(), "{}", path.display());
        }
        // The release had the same relative path, so the bucket has not moved for the node.
        let flags = [
            "--objstore.config={type: FILESYSTEM, config: {directory: bucket}}",
            "--tsdb.wal-segment-size=4MiB",
        ];
        let flags = flags.map(str::to_owned).into();
        let mut node = Node::new("granary-0", "default", folder.path(), flags);
        node.data = folder.path().join("data");
        UpgradedNode { node, process: None, folder }
    }

    /// Starts the node with further flags. If it runs, it is killed first.
    fn start(&mut self, flags: &[&str]) {
        self.process = None;
        let mut command = self.node.command();
        command.args(flags).current_dir(&self.folder);
        self.process = Some(Process::start(&self.node.name, &mut command, &self.log()));
    }

    fn wait_ready(&mut self) {
        wait_for("the node to be ready", LIMIT, || {
            self.process.as_mut().expect("it was started").assert_runs();
            self.node.is_ready()
        });
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}
