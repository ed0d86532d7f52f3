//! Finds the programs and the data that tests need. A name on `PATH` proves little: it may be a
//! shim of pyenv, or another version. So each check runs the program or looks into the folder.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::machine;

/// With this in the environment a missing part fails the test instead of skipping it.
pub const REQUIRE_PARTS: &str = "CI_REQUIRE_PARTS";

/// The `granary` binary that `TESTED_GRANARY` names, or the one that was built with these tests.
pub fn granary() -> PathBuf {
    machine::share();
    if let Some(named) = std::env::var_os("TESTED_GRANARY") {
        return repository().join(named);
    }
    let test = std::env::current_exe().expect("a test knows its own file");
    // How deep a test lies below the folder of its profile depends on the version of cargo.
    let mut candidates = test.ancestors().map(|folder| folder.join("granary"));
    let binary = candidates.find(|path| path.is_file());
    binary.expect("granary is not built: run the tests with `cargo test --workspace`")
}

/// The program of the last release, which the CI scripts build; `None`, with a message, without it.
pub fn released_granary() -> Option<PathBuf> {
    let named = std::env::var_os("RELEASED_GRANARY").map(|path| repository().join(path));
    found_or_skipped("the last release in RELEASED_GRANARY", named.filter(|path| path.is_file()))
}

/// The root folder of this repository.
pub fn repository() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the package lies in the repository").to_owned()
}

/// How to recognize a program that the tests can use.
struct Probe {
    program: &'static str,
    /// What the tests need of it.
    need: &'static str,
    arguments: &'static [&'static str],
    /// Judges what it prints.
    fits: fn(&str) -> bool,
}

const fn of_version(program: &'static str, need: &'static str, fits: fn(&str) -> bool) -> Probe {
    Probe { program, need, arguments: &["--version"], fits }
}

const PROBES: [Probe; 10] = [
    of_version("prometheus", "2.42 or a later 2.x", |text| has_version(text, 2, 42)),
    of_version("promtool", "2.42 or a later 2.x", |text| has_version(text, 2, 42)),
    of_version("prometheus3", "3.5 or a later 3.x", |text| has_version(text, 3, 5)),
    of_version("promtool3", "3.5 or a later 3.x", |text| has_version(text, 3, 5)),
    of_version("prometheus-alertmanager", "0.25 or later", |text| has_version(text, 0, 25)),
    Probe {
        program: "nginx",
        need: "with the proxy module",
        arguments: &["-V"],
        fits: |text| text.contains("nginx version") && !text.contains("without-http_proxy_module"),
    },
    Probe {
        program: "minio",
        need: "with the command server",
        arguments: &["server", "--help"],
        fits: |text| text.contains("--certs-dir"),
    },
    Probe {
        program: "weed",
        need: "with -s3.port.iceberg",
        arguments: &["server", "-h"],
        fits: |text| text.contains("-s3.port.iceberg"),
    },
    Probe {
        program: "azurite-blob",
        need: "with --inMemoryPersistence and --disableTelemetry",
        arguments: &["--help"],
        fits: |text| text.contains("--inMemoryPersistence") && text.contains("--disableTelemetry"),
    },
    Probe {
        program: "openssl",
        need: "with genpkey",
        arguments: &["genpkey", "-help"],
        fits: |text| text.contains("-algorithm"),
    },
];

/// What the tests read in the folder that a variable names.
const DATA: [(&str, &[&str]); 5] = [
    ("MIMIRBUCKET_DIR", &["bucket", "expected_response.json"]),
    ("PROMQLTEST_DIR", &["functions.test", "native_histograms.test"]),
    ("PROMETHEUS_TESTDATA_DIR", &["openmetrics", "promtool", "textparse", "tsdb"]),
    ("THANOSBUCKET_DIR", &["bucket", "merged", "answers.json"]),
    ("KUBE_PROMETHEUS_DIR", &["prometheus-prometheusRule.yaml"]),
];

/// Whether the output of `--version` names this major version, and at least this minor one.
fn has_version(text: &str, major: u32, minor_min: u32) -> bool {
    let Some((_, version)) = text.split_once(", version ") else { return false };
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    numbers.next() == Some(Some(major)) && numbers.next().flatten() >= Some(minor_min)
}

/// All programs of this name, in the order of `PATH`.
fn executables(name: &str) -> Vec<PathBuf> {
    machine::share();
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/usr/local/sbin".into()])
        .map(|folder| folder.join(name))
        .filter(|file| {
            file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
        })
        .collect()
}

/// What a program prints on both streams; empty if it cannot be run.
fn printed_by(program: &Path, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let bytes = output.map(|output| [output.stdout, output.stderr].concat()).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Path of an installed program that the tests can use; `None`, with a message, without one.
pub fn program(name: &str) -> Option<PathBuf> {
    let mut installed = executables(name).into_iter();
    let Some(probe) = PROBES.iter().find(|probe| probe.program == name) else {
        return found_or_skipped(name, installed.next());
    };
    let found = installed.find(|file| (probe.fits)(&printed_by(file, probe.arguments)));
    found_or_skipped(&format!("{name} ({})", probe.need), found)
}

/// libfaketime for threads; `None`, with a message, if it is not installed. The program `faketime`
/// fails if a killed process with the same ID has left its semaphore in /dev/shm.
pub fn libfaketime() -> Option<PathBuf> {
    let lib = Path::new("/usr/lib");
    let entries = std::fs::read_dir(lib).into_iter().flatten().flatten();
    let folders = entries.map(|entry| entry.path()).chain([lib.to_owned(), "/usr/lib64".into()]);
    let mut files = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1"));
    found_or_skipped("libfaketime", files.find(|file| file.is_file()))
}

/// A Python interpreter for which these statements succeed; `None`, with a message, without one.
pub fn python_with(what: &str, imports: &str) -> Option<PathBuf> {
    let found = executables("python3").into_iter().find(|python| {
        let output = Command::new(python).args(["-B", "-c", imports]).output();
        output.is_ok_and(|output| output.status.success())
    });
    found_or_skipped(&format!("python3 with {what}"), found)
}

/// The folder of test data that a variable names; `None`, with a message, if the data is not there.
pub fn data(variable: &str) -> Option<PathBuf> {
    let folder = std::env::var_os(variable).map(PathBuf::from).filter(|folder| folder.is_dir());
    let folder = found_or_skipped(variable, folder)?;
    let entries = DATA.iter().filter(|(name, _)| *name == variable).flat_map(|(_, all)| *all);
    for entry in entries {
        found_or_skipped(&format!("{entry} in {variable}"), folder.join(entry).metadata().ok())?;
    }
    Some(folder)
}

/// Prints that a part is missing, or panics if [`REQUIRE_PARTS`] is set.
pub fn found_or_skipped<T>(name: &str, found: Option<T>) -> Option<T> {
    if found.is_none() {
        let required = std::env::var_os(REQUIRE_PARTS).is_some();
        assert!(!required, "{name} not found, and {REQUIRE_PARTS} says that it must be there");
        let test = std::thread::current();
        let line = format!("SKIPPED: {name} not found ({})\n", test.name().unwrap_or_default());
        // Not eprintln!, which the test runner hides for tests that pass.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_the_tests_can_use_counts() {
        for (printed, fits) in [
            ("prometheus, version 2.42.0+ds (branch: debian/sid)", true),
            ("promtool, version 2.100.1 (branch: HEAD)", true),
            ("prometheus, version 2.31.2 (branch: HEAD)", false),
            ("prometheus, version 3.50.0 (branch: HEAD)", false),
            ("prometheus, version  (branch: , revision: )", false),
            ("pyenv: prometheus: command not found", false),
        ] {
            assert_eq!(has_version(printed, 2, 42), fits, "{printed}");
        }
    }
}
