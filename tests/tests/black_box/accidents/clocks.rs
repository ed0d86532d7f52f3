//! A node starts with a clock that is far off.

use tests::parts;

use super::*;

/// Restarts a node with a clock that is off by so much.
fn restart_off(node: &mut Node, faketime: &Path, offset: &str) {
    let variables = [
        ("LD_PRELOAD", &*faketime.to_string_lossy()),
        ("FAKETIME", offset),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    node.variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    restart(node);
}

#[test]
fn a_node_whose_clock_is_ahead_answers_at_cluster_time() {
    let Some(faketime) = parts::libfaketime() else { return };
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], 2_000);
    let node = &mut cluster.nodes[2];
    restart_off(node, &faketime, "+1h");
    wait_unready(node, "clock");
    wait_for("all series", LIMIT, || {
        let answer = query::instant(node.at.http, "m", None)?;
        if answer.series().len() == SERIES {
            return Ok(());
        }
        Err(answer.complete().expect_err("an answer that lacks series has a warning"))
    });
}
