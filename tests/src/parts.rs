//! Finds the programs that the tests run.

use std::io::Write;
use std::path::{Path, PathBuf};

use crate::machine;

/// With this in the environment a missing part fails the test instead of skipping it.
pub const REQUIRE_PARTS: &str = "CI_REQUIRE_PARTS";

/// The `granary` binary that was built with these tests.
pub fn granary() -> PathBuf {
    machine::share();
    let test = std::env::current_exe().expect("a test knows its own file");
    // <target>/<profile>/deps/<test>
    let profile = test.parent().and_then(Path::parent).expect("cargo puts tests in deps/");
    let binary = profile.join("granary");
    assert!(
        binary.is_file(),
        "{} is not there: run the tests with `cargo test --workspace`, which builds it",
        binary.display()
    );
    binary
}

/// The root folder of this repository.
pub fn repository() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the package lies in the repository").to_owned()
}

/// Path of an installed program; `None`, with a message, when it is missing.
pub fn program(name: &str) -> Option<PathBuf> {
    machine::share();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/usr/local/sbin".into()])
        .map(|folder| folder.join(name))
        .find(|file| file.is_file());
    found_or_skipped(name, found)
}

/// The folder of test data that a variable names; `None`, with a message, when it is not set.
pub fn data(variable: &str) -> Option<PathBuf> {
    found_or_skipped(variable, std::env::var_os(variable).map(PathBuf::from))
}

/// Prints that a part is missing, or panics if [`REQUIRE_PARTS`] is set.
pub(crate) fn found_or_skipped<T>(name: &str, found: Option<T>) -> Option<T> {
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
