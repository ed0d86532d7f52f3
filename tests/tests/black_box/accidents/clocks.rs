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
fn starts_with_a_clock_a_month_ahead_delete_no_history() {
    let Some(faketime) = parts::libfaketime() else { return };
    let mut cluster = start_without_bucket(plan(1));
    let node = &mut cluster.nodes[0];
    write_aged(node, OLD_MS);
    wait_blocks(&node.data.join("blocks"), 1);
    for _ in 0..2 {
        restart_off(node, &faketime, "+30d");
        node.wait_ready();
        let time_ms = node.status().unwrap()["cluster"]["cluster_time_ms"].as_i64().unwrap();
        assert!(time_ms > now_ms() + 29 * 86_400_000, "the clock is not ahead");
        node.wait_pass("retention");
    }
    node.variables.clear();
    restart(node);
    node.wait_ready();
    // Cluster time, at which the query is evaluated, may be a little behind the clock.
    write_aged(node, 2_000);
    assert_samples(node, 2 * SERIES);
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

#[test]
fn a_slow_clock_and_a_stopped_node_do_not_stop_cluster_time() {
    let Some(faketime) = parts::libfaketime() else { return };
    let mut cluster = plan(3).start();
    restart_off(&mut cluster.nodes[2], &faketime, "-14m");
    wait_unready(&cluster.nodes[2], "clock");
    cluster.nodes[1].kill();
    let killed_ms = now_ms();
    let warning = format!("the clock of {} is 840 s behind", cluster.nodes[2].name);
    let node = &mut cluster.nodes[0];
    wait_for("cluster time to go on", LIMIT, || {
        let status = node.status()?;
        let goes_on = status["cluster"]["cluster_time_ms"].as_i64() > Some(killed_ms + 15_000);
        let is_named = status["warnings"].to_string().contains(&warning);
        if goes_on && is_named { Ok(()) } else { Err(status.to_string()) }
    });
    node.wait_readiness_probe();
    write_aged(node, 0);
}
