//! Files are removed by hand, and nodes disagree on their retention.

use std::path::Path;

use super::*;

fn remove_blocks(node: &mut Node) {
    node.wait_log("cut blocks out of the head", 1);
    node.kill();
    node.blocks().iter().for_each(|block| node.files().remove_dir_all(&block.folder).unwrap());
    node.start();
    node.wait_ready();
}

#[test]
fn blocks_that_were_removed_by_hand_come_from_the_bucket() {
    simulate(|| {
        let mut nodes = started(quick::<3>(&[]));
        write_aged(&nodes[0], FUTURE_MS);
        wait_blocks(|| nodes[0].bucket().blocks(), 3);
        nodes.iter_mut().for_each(remove_blocks);
        assert_samples(&nodes[0], SERIES);
        assert!(ring(&nodes[0])["loss"].is_null());
    });
}

#[test]
fn without_a_bucket_a_removed_block_flags_the_responses_over_its_time() {
    simulate(|| {
        let [mut node] = started(without_bucket(quick(&[])));
        write_aged(&node, OLD_MS);
        wait_blocks(|| node.blocks(), 1);
        remove_blocks(&mut node);
        assert_flagged(&node, "its folder is gone");
        write_aged(&node, 0);
        let recent = wait_for("a complete response", || node.query("m", None)?.complete());
        assert_eq!(recent.series().len(), SERIES);
    });
}

#[test]
fn without_a_bucket_a_node_keeps_blocks_as_long_as_the_other_replicas() {
    simulate(|| {
        let mut nodes = started(without_bucket(quick::<3>(&["--delete-delay=1s"])));
        write_aged(&nodes[0], OLD_MS);
        nodes.iter().for_each(|node| wait_blocks(|| node.blocks(), 1));
        for number in 0..3 {
            assert_eq!(nodes[0].blocks().len(), 1, "after {number} restarts");
            let node = &mut nodes[number];
            node.flags.push(SHORT_RETENTION.to_owned());
            node.restart();
            node.wait_ready();
            node.wait_pass("retention");
        }
        wait_blocks(|| nodes[0].blocks(), 0);
    });
}

#[test]
fn a_journal_that_was_removed_or_emptied_flags_the_responses() {
    simulate(|| {
        for is_emptied in [false, true] {
            let [mut node] = started(without_bucket(cluster(&[])));
            write_aged(&node, 0);
            node.kill();
            let files = node.files();
            let journal = Path::new("/data/head/journal");
            for entry in files.list(journal).unwrap() {
                let path = journal.join(entry.name);
                if is_emptied { files.write_atomic(&path, b"") } else { files.remove_file(&path) }
                    .unwrap();
            }
            node.start();
            node.wait_ready();
            assert_flagged(&node, "journal");
        }
    });
}

#[test]
fn without_a_bucket_damage_ends_when_its_samples_have_expired() {
    simulate(|| {
        let flags = [QUICK[0], QUICK[1], "--tsdb.retention=10s"];
        let [mut node] = started(without_bucket(cluster(&flags)));
        write_aged(&node, 0);
        node.kill();
        node.files().remove_dir_all(Path::new("/data/head")).unwrap();
        node.start();
        node.wait_log("is gone", 1);
        node.wait_ready();
        let damaged = "granary_journal_damaged_frames";
        assert!(node.metric(damaged) > Some(0.0));
        wait_for("the damage to expire", || {
            write_aged(&node, 0);
            pause(1_000);
            let frames = node.metric(damaged);
            (frames == Some(0.0)).then_some(()).ok_or(format!("{frames:?} frames are damaged"))
        });
    });
}

#[test]
fn queries_warn_while_the_node_with_the_last_copy_is_down() {
    simulate(|| {
        let mut nodes = started(without_bucket(quick::<3>(&["--compact=off"])));
        write_aged(&nodes[0], OLD_MS);
        nodes.iter().for_each(|node| wait_blocks(|| node.blocks(), 1));
        for node in &mut nodes[..2] {
            // Until the cut has ended, the journal would bring the samples back.
            node.wait_pass("cut");
            node.stop();
            node.files().remove_dir_all(&node.blocks()[0].folder).unwrap();
            node.start();
        }
        wait_ready(&nodes);
        let [first, _, last] = &mut nodes;
        wait_warning(first, "accept-loss");
        first.command(ACCEPT_LOSS).unwrap();
        let left = wait_for("a complete response", || samples(first));
        assert!((1..SERIES).contains(&left), "{left}");

        last.kill();
        samples(first).expect_err("the last copies are out of reach");
        wait_warning(first, "the last copy");
        let later = first.query("m", Some(now_ms() + 3_600_000));
        assert!(!format!("{later:?}").contains("the last copy"), "{later:?}");

        last.start();
        nodes.iter().for_each(|node| assert_samples(node, left));
    });
}
