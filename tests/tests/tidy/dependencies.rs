//! The features of other people's crates.

use std::process::Command;

use super::*;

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
    for arguments in ["-e no-dev", "-p node", "-p read", "-p storage", "-p cluster", "-p tests"] {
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
