//! `granary demo --once` fails if its six nodes are not ready in time, so it needs the cores.

use tests::machine;
use tests::node::granary;

use crate::demo::TABLE;

#[test]
fn once_prints_the_table_and_exits_with_0() {
    machine::reserve();
    let output = granary().args(["demo", "--once"]).output().expect("granary can be run");
    let error = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{printed}{error}");
    assert_eq!(printed.lines().collect::<Vec<_>>(), TABLE, "{error}");
}

#[test]
fn a_stopped_target_shows_and_fails_the_run() {
    machine::reserve();
    let output = granary().args(["demo", "--once", "--stop-target=3"]).output();
    let output = output.expect("granary can be run");
    let error = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{printed}{error}");
    assert!(printed.lines().any(|line| line == r#"{tenant_id="cluster"} 16"#), "{printed}{error}");
    assert!(error.contains("cluster is 16, not 17"), "{error}");
}
