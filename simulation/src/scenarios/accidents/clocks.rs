//! A node starts with a clock that is far off.

use super::*;

const DAY_MS: i64 = 86_400_000;

fn restart_off(node: &mut Node, offset_ms: i64) {
    node.kill();
    node.host.clock.set_offset_ms(offset_ms);
    node.start();
}

#[test]
fn starts_with_a_clock_a_month_ahead_delete_no_history() {
    simulate(|| {
        let [mut node] = started(without_bucket(quick(&[])));
        write_aged(&node, OLD_MS);
        wait_blocks(|| node.blocks(), 1);
        for _ in 0..2 {
            restart_off(&mut node, 30 * DAY_MS);
            node.wait_ready();
            let time_ms = node.show("status")["cluster"]["cluster_time_ms"].as_i64().unwrap();
            assert!(time_ms > now_ms() + 29 * DAY_MS, "the clock is not ahead");
            node.wait_pass("retention");
        }
        restart_off(&mut node, 0);
        node.wait_ready();
        // Cluster time, at which the query is evaluated, may be a little behind the clock.
        write_aged(&node, 2_000);
        assert_samples(&node, 2 * SERIES);
    });
}

#[test]
fn a_slow_clock_and_a_stopped_node_do_not_stop_cluster_time() {
    simulate(|| {
        let [first, mut stopped, mut slow] = started(quick(&[]));
        restart_off(&mut slow, -840_000);
        slow.wait_unready("clock");
        stopped.kill();
        let killed_ms = now_ms();
        let warning = format!("the clock of {} is 840 s behind", slow.name);
        wait_for("cluster time to go on", || {
            let status = first.show("status");
            let goes_on = status["cluster"]["cluster_time_ms"].as_i64() > Some(killed_ms + 15_000);
            let is_named = status["warnings"].to_string().contains(&warning);
            if goes_on && is_named { Ok(()) } else { Err(status.to_string()) }
        });
        wait_for("the node to be ready", || first.is_ready());
        write_aged(&first, 0);
    });
}
