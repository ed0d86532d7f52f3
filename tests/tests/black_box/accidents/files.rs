//! Blocks are removed by hand, and flags contradict what is stored.

use super::*;

fn remove_blocks(node: &mut Node) {
    node.wait_log("cut blocks out of the head", LIMIT);
    node.kill();
    for block in blocks(&node.data.join("blocks")) {
        std::fs::remove_dir_all(block.folder).expect("the block is there");
    }
    node.start();
    node.wait_ready();
}

#[test]
fn blocks_that_were_removed_by_hand_come_from_the_bucket() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], FUTURE_MS);
    wait_blocks(&cluster.bucket(), 3);
    cluster.nodes.iter_mut().for_each(remove_blocks);
    assert_samples(&cluster.nodes[0], SERIES);
    assert!(cluster.nodes[0].ask_json(&["ring", "show"])["hashrings"][0]["loss"].is_null());
}

#[test]
fn without_a_bucket_a_removed_block_flags_the_answers_over_its_time() {
    let mut cluster = start_without_bucket(plan(1));
    let node = &mut cluster.nodes[0];
    write_aged(node, OLD_MS);
    wait_blocks(&node.data.join("blocks"), 1);
    remove_blocks(node);
    assert_flagged(node, "its folder is gone");
    write_aged(node, 0);
    let recent = wait_for("a complete answer", LIMIT, || {
        query::instant(node.at.http, "m", None)?.complete()
    });
    assert_eq!(recent.series().len(), SERIES);
}

#[test]
fn another_tenant_label_or_role_is_refused() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    let label = "--receive.tenant-label-name=tenant";
    let remedy = "set --receive.tenant-label-name=tenant_id";
    let mut new = joiner(&cluster, "query");
    new.flags.extend(["--role=query".to_owned(), label.to_owned()]);
    assert_refuses_to_run(&mut new, remedy);
    let node = &mut cluster.nodes[2];
    node.kill();
    for (flag, text) in [(label, remedy), ("--role=query", "granary ring drain default-2")] {
        node.flags.push(flag.to_owned());
        assert_refuses_to_run(node, text);
        node.flags.pop();
    }
    node.start();
    node.wait_ready();
    assert_samples(node, SERIES);
}

#[test]
fn without_a_bucket_a_node_keeps_blocks_as_long_as_the_other_replicas() {
    let mut cluster = start_without_bucket(plan(3).flag("--delete-delay=1s"));
    write_aged(&cluster.nodes[0], OLD_MS);
    for node in &mut cluster.nodes {
        wait_blocks(&node.data.join("blocks"), 1);
    }
    for number in 0..3 {
        assert_eq!(local_blocks(&cluster.nodes[0]), 1, "after {number} restarts");
        let node = &mut cluster.nodes[number];
        node.flags.push(SHORT_RETENTION.to_owned());
        restart(node);
        node.wait_ready();
        node.wait_pass("retention");
    }
    wait_blocks(&cluster.nodes[0].data.join("blocks"), 0);
}

#[test]
fn a_journal_that_was_removed_or_emptied_flags_the_answers() {
    for is_emptied in [false, true] {
        let mut cluster = start_without_bucket(ClusterPlan::of(1));
        let node = &mut cluster.nodes[0];
        write_aged(node, 0);
        node.kill();
        for entry in std::fs::read_dir(node.data.join("head/journal")).unwrap() {
            let path = entry.unwrap().path();
            if is_emptied { std::fs::write(path, "") } else { std::fs::remove_file(path) }.unwrap();
        }
        node.start();
        node.wait_ready();
        assert_flagged(node, "journal");
    }
}
