//! The order of the modules of `node`, and the features of other people's crates.

use std::process::Command;

use super::*;

/// A module may use those before it.
const NODE_MODULES: &str = "error codes config client readiness damage telemetry threads relabel \
    scope tracking metrics tenants server env write read peer blocks snapshot backfill ruler http \
    thanos actors run alertmanagers process bench demo cli lib main";

fn rank(module: &str) -> Option<usize> {
    NODE_MODULES.split_whitespace().position(|known| known == module)
}

/// The modules that a line names after a prefix, as in `crate::a` or `crate::{a, b}`.
pub(super) fn modules_named<'a>(line: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut named = Vec::new();
    for rest in line.split(prefix).skip(1) {
        let paths = rest.strip_prefix('{').map_or(vec![rest], |list| list.split(',').collect());
        named.extend(paths.iter().filter_map(|path| path.trim().split([':', ';', '}']).next()));
    }
    named
}

#[test]
fn the_modules_of_node_have_no_cycle() {
    assert_eq!(
        modules_named("use crate::{read, http::admin}; crate::env::x", "crate::"),
        ["read", "http", "env"]
    );
    let mut wrong = Vec::new();
    for source in files(&[".rs"]) {
        let Some(path) = source.path.strip_prefix("node/src/") else { continue };
        let module = path.split(['/', '.']).next().unwrap();
        let own = rank(module);
        assert!(own.is_some(), "add {module} to NODE_MODULES");
        wrong.extend(lines(&source, |line| {
            modules_named(line, "crate::").iter().any(|m| rank(m) > own)
        }));
    }
    assert_none("uses of a later module of NODE_MODULES", wrong);
}

/// Each package that cargo would build for these arguments, with its features.
fn packages(arguments: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    // Without a target, it shows a package once even if build scripts need another build of it.
    cargo.args(["tree", "--locked", "--prefix=none", "--format={p} {f}", "--target=host-tuple"]);
    let output = cargo.args(arguments.split(' ')).current_dir(repository()).output();
    let output = output.expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn a_build_and_the_tests_of_one_crate_reuse_the_dependencies_of_all_tests() {
    let all = packages("--workspace");
    for arguments in ["-e no-dev", "-p node", "-p storage", "-p cluster", "-p tests"] {
        let other = packages(arguments).difference(&all).cloned().collect();
        assert_none(&format!("{arguments} has other features; see tests/features"), other);
    }
}

#[test]
fn the_product_is_built_without_what_only_tests_need() {
    let product = packages("-p node -e no-dev");
    assert!(product.iter().any(|package| package.starts_with("tokio ")), "{product:?}");
    let of_tests = product
        .into_iter()
        .filter(|package| package.contains("test-util") || package.starts_with("opentelemetry"));
    assert_none("in the product, but only for tests", of_tests.collect());
}
