//! Nodes come, go and die in clusters without a bucket, with query nodes, or with two hashrings.

use super::*;

#[test]
fn without_a_bucket_lost_disks_count_for_their_time_until_the_loss_is_accepted() {
    simulate(|| {
        let mut nodes = started(without_bucket(quick::<3>(&[])));
        write_aged(&nodes[0], 0);
        for node in &mut nodes[..2] {
            node.restart_on_new_disk();
            wait_for("the new node to be ready", || {
                // The second disk needs an operator.
                if let Err(why) = node.is_ready()
                    && let Some(id) =
                        why.split('`').find_map(|text| text.strip_prefix("granary ring remove "))
                {
                    node.command(&format!("nodes/{id}/remove"))?;
                }
                node.is_ready()
            });
            assert_eq!(ring(node)["disks_spare"], 0);
        }
        let node = &nodes[2];
        assert_flagged(node, "accept-loss");
        wait_for("a complete response for a time of which the disks had no samples", || {
            node.query("m", Some(now_ms() + 3_600_000))?.complete()
        });
        node.command(ACCEPT_LOSS).unwrap();
        assert!(wait_for("a complete response", || samples(node)) >= SERIES / 2);
        wait_for("the lost nodes to go", || match ring(node)["nodes"].as_array().unwrap().len() {
            3 => Ok(()),
            count => Err(format!("{count} nodes")),
        });
        // What is left of the old samples has one copy.
        nodes[2].kill();
        wait_for("a warning", || match samples(&nodes[0]) {
            Err(why) if why.contains("its disk is lost") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    });
}

#[test]
fn a_node_that_joins_does_not_make_queries_need_the_bucket() {
    simulate(|| {
        let nodes = started(quick::<3>(&[]));
        let bucket = nodes[0].bucket();
        let time_ms = write_aged(&nodes[0], FUTURE_MS);
        wait_blocks(|| bucket.blocks(), 3);
        let [fourth] = started([nodes[0].joiner("default-3", &[])]);
        for block in bucket.blocks() {
            bucket.store.write_seen(&format!("{}/index", block.ulid), "unreadable".into());
        }
        let found = wait_for("a response without the bucket", || {
            fourth.query("m[2s]", Some(time_ms + 1_000))?.complete()
        });
        assert_eq!(found.series().len(), SERIES);
    });
}

/// Runs a node once as the Debian package does, before it gets the flags of its cluster.
fn run_alone(node: &mut Node) {
    run_alone_with(node, |_| {});
}

fn run_alone_with(node: &mut Node, meanwhile: impl FnOnce(&Node)) {
    let flags = std::mem::take(&mut node.flags);
    let bucket = node.bucket.take();
    node.start();
    node.wait_ready();
    meanwhile(node);
    node.stop();
    node.flags = flags;
    node.bucket = bucket;
}

#[track_caller]
fn assert_stray(node: &Node) {
    assert_refuses(node, "alone in its cluster");
}

#[track_caller]
fn assert_refuses(node: &Node, cause: &str) {
    node.wait_unready(cause);
    pause(30_000);
    assert!(node.is_ready().is_err());
    let written = node.write(TENANT, &[(labels(&[("__name__", "m")]), vec![(now_ms(), 1.0)])]);
    assert!(written.as_ref().is_err_and(|why| why.contains(cause)), "{written:?}");
    let read = samples(node);
    assert!(read.as_ref().is_err_and(|why| why.contains(cause)), "{read:?}");
}

#[test]
fn nodes_that_have_each_run_alone_refuse_to_serve_until_the_others_join_one() {
    simulate(|| {
        let mut nodes = cluster::<3>(&[]);
        run_alone_with(&mut nodes[0], |node| _ = write_aged(node, 0));
        nodes[1..].iter_mut().for_each(run_alone);
        nodes.iter_mut().for_each(Node::start);
        nodes.iter().for_each(assert_stray);

        nodes[1..].iter_mut().for_each(Node::kill);
        nodes[1..].iter_mut().for_each(|node| node.start_on(&Default::default()));
        wait_ready(&nodes);
        nodes.iter().for_each(|node| assert_samples(node, SERIES));
    });
}

#[test]
fn an_empty_node_joins_no_stray_and_waits_until_one_cluster_is_left() {
    simulate(|| {
        let mut nodes = cluster::<3>(&[]);
        let [first, second, empty] = &mut nodes;
        run_alone_with(first, |node| _ = write_aged(node, 0));
        run_alone(second);
        first.start();
        second.start();
        empty.start();
        empty.wait_unready("do not belong to one cluster");
        assert_stray(second);
        second.restart_on_new_disk();
        wait_ready(&nodes);
        nodes.iter().for_each(|node| assert_samples(node, SERIES));
    });
}

#[test]
fn clones_of_a_node_that_has_run_alone_do_not_serve() {
    simulate(|| {
        let mut nodes = cluster::<3>(&[]);
        run_alone(&mut nodes[0]);
        let disk = nodes[0].snapshot();
        nodes.iter_mut().for_each(|node| node.start_on(&disk));
        nodes.iter().for_each(assert_stray);
    });
}

#[test]
fn a_stray_does_not_serve_while_its_seeds_are_down() {
    simulate(|| {
        let mut nodes = started(cluster::<3>(&[]));
        let mut fourth = nodes[0].joiner("default-3", &[]);
        fourth.bucket = None;
        run_alone(&mut fourth);
        nodes.iter_mut().for_each(Node::kill);
        fourth.start();
        assert_stray(&fourth);
        nodes.iter_mut().for_each(Node::start);
        fourth.wait_unready("belongs to another one");
        wait_ready(&nodes);
        nodes.iter_mut().for_each(Node::kill);
        assert_refuses(&fourth, "belongs to another one");
    });
}

/// It has no bucket, so only a second copy can save a sample.
#[test]
fn a_single_node_that_has_grown_to_three_loses_its_disk_and_no_later_sample() {
    simulate(|| {
        let mut nodes = without_bucket(cluster::<3>(&[]));
        run_alone_with(&mut nodes[0], |node| write_at(node, TENANT, "before", now_ms()));
        nodes[0].start();
        assert_refuses(&nodes[0], "1 of the 3 nodes of --cluster.bootstrap-expect");
        nodes[1..].iter_mut().for_each(Node::start);
        // The first write is acknowledged at the earliest moment, as a sender's backlog would be.
        for _ in 0..5 {
            write_aged(&nodes[0], 0);
            pause(300);
        }
        wait_ready(&nodes);
        nodes[0].restart_on_new_disk();
        // The samples from before it grew are gone, so the response cannot be complete.
        let path = "/api/v1/query?query=sum(count_over_time(m%5B1d%5D))&partial_response=true";
        let sums = wait_for("a response", || tests::query::answer(nodes[1].get(path))).series();
        assert_eq!(sums[0].points[0].1, (5 * SERIES).to_string());
    });
}

#[test]
fn a_grown_node_without_a_bucket_needs_all_nodes_only_for_older_times() {
    simulate(|| {
        let mut nodes = without_bucket(cluster::<3>(&["--receive.accept-ahead=10s"]));
        run_alone_with(&mut nodes[0], |node| write_at(node, TENANT, "m", now_ms()));
        nodes.iter_mut().for_each(Node::start);
        wait_ready(&nodes);
        // A query reads five minutes before its range.
        pause(390_000);
        write_aged(&nodes[0], 0);
        nodes[0].stop();
        let count = |range| {
            let text = format!("sum(count_over_time(m[{range}]))");
            Ok::<_, String>(
                nodes[1].query(&text, None)?.complete()?.series()[0].points[0].1.clone(),
            )
        };
        assert_eq!(wait_for("recent samples", || count("15s")), SERIES.to_string());
        assert!(count("1h").is_err_and(|why| why.contains("did not answer in full")));
    });
}

#[test]
fn a_node_that_lacks_the_endpoint_of_the_others_counts_it_as_down() {
    simulate(|| {
        let mut nodes = cluster::<3>(&[]);
        let store = format!("--endpoint=a={}:1", nodes[0].host.name);
        nodes[..2].iter_mut().for_each(|node| node.flags.push(store.clone()));
        nodes.iter_mut().for_each(Node::start);
        write_aged(&nodes[2], 0);
        wait_for("the node to name the flag", || match count(&nodes[2], r#"tenant_id="a""#) {
            Err(why) if why.contains("give all nodes the same --endpoint") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let others = wait_for("a complete response", || count(&nodes[2], r#"tenant_id!="a""#));
        assert_eq!(others, SERIES);
    });
}

#[test]
fn a_further_node_that_has_run_alone_does_not_serve_and_stops_no_member() {
    simulate(|| {
        let mut nodes = started(cluster::<3>(&[]));
        write_aged(&nodes[0], 0);
        let mut fourth = nodes[0].joiner("default-3", &[]);
        run_alone(&mut fourth);
        fourth.start();
        assert_stray(&fourth);

        let seeds = format!("--cluster.seeds={},{}", nodes[1].address(), fourth.address());
        nodes[0].flags.retain(|flag| !flag.starts_with("--cluster.bootstrap-expect"));
        nodes[0].flags.push(seeds);
        nodes[0].restart();
        wait_ready(&nodes);
        assert_samples(&nodes[0], SERIES);
    });
}

#[test]
fn query_nodes_do_not_take_the_majority_with_them() {
    simulate(|| {
        let mut nodes = quick::<3>(&["--receive.replication-factor=1"]);
        nodes[1..].iter_mut().for_each(|node| node.flags.push("--role=query".to_owned()));
        let [mut receiver, queries @ ..] = started(nodes);
        wait_for("the receiver to vote alone", || {
            // Before the first heartbeats the other voters only seem to be silent.
            let voters = [true, false]
                .map(|is_live| receiver.metric(&format!("granary_voters{{live=\"{is_live}\"}}")));
            (voters == [Some(1.0), Some(0.0)]).then_some(()).ok_or(format!("{voters:?}"))
        });
        queries.into_iter().for_each(|mut node| node.kill());
        receiver.restart();
        write_aged(&receiver, 0);
        assert_samples(&receiver, SERIES);
    });
}

#[test]
fn the_trouble_of_one_hashring_flags_only_its_tenants() {
    simulate(|| {
        let [first, second, third] = cluster(&["--receive.replication-factor=1"]);
        let fourth = first.joiner("hard-0", &["--hashring=hard"]);
        let mut nodes = started([first, second, third, fourth]);
        nodes[0].command("tenants/a/route?hashring=hard").unwrap();
        write_aged(&nodes[0], 0);
        write_at(&nodes[0], "a", "m", now_ms());
        let soft = r#"tenant_id="default-tenant""#;
        let hard = r#"tenant_id="a""#;
        for (down, spared, flagged) in [(3, soft, hard), (1, hard, soft)] {
            nodes[down].kill();
            assert_eq!(wait_for("a complete response", || count(&nodes[0], spared)), SERIES);
            for tenants in [flagged, "", r#"tenant_id=~"a|default-tenant""#, r#"tenant_id!="b""#] {
                let found = count(&nodes[0], tenants);
                assert!(found.is_err_and(|why| why.contains("incomplete")), "{tenants}");
            }
            nodes[down].start();
            wait_ready(&nodes);
        }
    });
}

fn count(node: &Node, matchers: &str) -> Result<usize, String> {
    Ok(node.query(&format!("m{{{matchers}}}"), None)?.complete()?.series().len())
}

#[test]
fn the_first_write_waits_for_a_stopped_node_as_long_as_its_request_may() {
    simulate(|| {
        let flags = ["--receive.replication-factor=2", "--receive.request-timeout=50s"];
        let mut nodes = Vec::from(started(cluster::<3>(&flags)));
        let leader = nodes[0].show("status")["cluster"]["leader"].take();
        let follower = nodes.iter().position(|node| leader != node.id()).unwrap();
        nodes.remove(follower).kill();
        nodes[0].write("one", &[(labels(&[("__name__", "up")]), vec![(now_ms(), 1.0)])]).unwrap();
    });
}
