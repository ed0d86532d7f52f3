//! Tenants live on a few nodes of a cluster with three zones. The ignored tests start up to 24
//! nodes; `.ci/nightly` runs them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use tests::clock::{now_ms, pause, wait_for};
use tests::http::Response;
use tests::workload::{Workload, read_back};
use tests::{Cluster, ClusterPlan, Node, bucket, machine, parts, query, tls, write};

const ZONES: [&str; 3] = ["a", "b", "c"];
const LIMIT: Duration = Duration::from_secs(90);
const HOUR_MS: i64 = 3_600_000;
const SHORT_WINDOWS: [&str; 3] =
    ["--tsdb.min-block-duration=20s", "--tsdb.window-grace=5s", "--compact=off"];

/// The first `running` nodes will bootstrap the cluster, and the `later` ones can join it.
fn make(running: usize, later: usize, flags: &[&str]) -> (Cluster, Vec<Node>) {
    let plan = ClusterPlan::of(running).ring("later", later);
    let mut cluster = flags.iter().fold(plan, |plan, flag| plan.flag(flag)).make();
    for (node, zone) in cluster.nodes.iter_mut().zip(ZONES.iter().cycle()) {
        node.hashring = "default".to_owned();
        node.flags.push("--receive.replication-factor=2".to_owned());
        node.flags.push(format!("--node.zone={zone}"));
    }
    let later = cluster.nodes.split_off(running);
    (cluster, later)
}

fn start(running: usize, later: usize, flags: &[&str]) -> (Cluster, Vec<Node>) {
    let (mut cluster, later) = make(running, later, flags);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    (cluster, later)
}

fn send(address: SocketAddr, tenant: &str, series: Range<usize>, time_ms: i64) -> Response {
    let series = series.map(|number| {
        (write::labels(&[("__name__", "m"), ("n", &number.to_string())]), vec![(time_ms, 1.0)])
    });
    write::write(address, Some(tenant), &series.collect::<Vec<_>>()).expect("the node responds")
}

/// Sends again after a 503, as Prometheus does, and returns the final status.
fn deliver(address: SocketAddr, tenant: &str, series: Range<usize>) -> u16 {
    wait_for("a final response", LIMIT, || match send(address, tenant, series.clone(), now_ms()) {
        response if response.status == 503 => Err(response.body),
        response => Ok(response.status),
    })
}

fn rows(node: &Node) -> BTreeMap<String, Value> {
    let rows = node.ask_json(&["tenant", "ls"]).as_array().expect("a list").clone();
    rows.into_iter().map(|row| (row["tenant"].as_str().expect("a name").to_owned(), row)).collect()
}

/// The names of each tenant's nodes, owners first, once all of them are placed.
fn wait_placed(node: &Node) -> BTreeMap<String, Vec<String>> {
    wait_for("all tenants to be placed", LIMIT, || {
        let sets = rows(node).into_iter().map(|(tenant, row)| {
            let placement = &row["placement"];
            if placement["moving"] != false {
                return Err(row.to_string());
            }
            let names =
                ["owners", "spares"].map(|key| placement[key].as_array().expect("a list").clone());
            Ok((
                tenant,
                names.concat().iter().map(|n| n.as_str().expect("a name").to_owned()).collect(),
            ))
        });
        sets.collect()
    })
}

fn two_nodes_in_different_zones_fail(nodes: usize, tenants: usize) {
    // All nodes cut and upload a block for each tenant at once.
    machine::reserve();
    let (mut cluster, _) = start(nodes, 0, &[]);
    let at = cluster.nodes[0].at;
    let tenants: Vec<String> = (0..tenants).map(|number| format!("t{number}")).collect();
    // These samples go to all nodes, and are older than anything that the test queries.
    for tenant in &tenants {
        assert!(send(at.write, tenant, 0..100, now_ms() - 2 * HOUR_MS).is_success());
    }
    let sets = wait_placed(&cluster.nodes[0]);
    assert!(sets.values().all(|set| set.len() == 3), "{sets:?}");
    // Node IDs are random, so half of the tenants may share the nodes of any one of them.
    let choices = sets.values().map(|set| {
        let others = set.iter().filter(|name| **name != cluster.nodes[0].name);
        let victims = Vec::from_iter(others.take(2).cloned());
        let (hit, spared): (Vec<&str>, Vec<&str>) = tenants
            .iter()
            .map(String::as_str)
            .partition(|tenant| victims.iter().all(|victim| sets[*tenant].contains(victim)));
        (victims, hit, spared)
    });
    let (victims, hit, spared) = choices.min_by_key(|(_, hit, _)| hit.len()).expect("a tenant");
    assert!(spared.len() > hit.len(), "{sets:?}");

    let workload = Workload::start(vec![at.write], &spared, 20);
    workload.wait_more(spared.len());
    cluster.nodes.iter_mut().filter(|node| victims.contains(&node.name)).for_each(Node::kill);
    let killed_ms = now_ms();
    wait_for("an error that names the nodes", LIMIT, || {
        let body = send(at.write, hit[0], 0..100, now_ms()).body;
        let names_all = victims.iter().all(|name| body.contains(&format!("{name} is down")));
        if names_all { Ok(()) } else { Err(body) }
    });
    for tenant in &hit {
        assert_eq!(deliver(at.write, tenant, 0..100), 204);
    }
    println!(
        "{} of {} tenants wrote again after {} ms",
        hit.len(),
        sets.len(),
        now_ms() - killed_ms
    );
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    assert_eq!(history.is_read_by(at.http), Ok(()));
    let warning = read_back(at.http, hit[0]).expect_err("both of its copies may be down");
    assert!(victims.iter().all(|name| warning.contains(name.as_str())), "{warning}");
}

#[test]
fn two_failed_nodes_affect_only_the_tenants_that_live_on_both() {
    two_nodes_in_different_zones_fail(6, 24);
}

#[test]
#[ignore = "starts 24 nodes"]
fn two_of_24_nodes_fail_under_200_tenants() {
    two_nodes_in_different_zones_fail(24, 200);
}

/// As in an upgrade that also scales down.
#[test]
fn a_restart_at_the_start_of_a_drain_refuses_no_write() {
    let (mut cluster, _) = start(4, 0, &["--receive.request-timeout=25s"]);
    assert_eq!(deliver(cluster.nodes[0].at.write, "a", 0..20), 204);
    let set = wait_placed(&cluster.nodes[0]).remove("a").unwrap();
    let position = |name: &str| cluster.nodes.iter().position(|node| node.name == name).unwrap();
    let restarted = position(&set[1]);
    let entry = cluster.nodes[position(&set[2])].at;
    let workload = Workload::start(vec![entry.write], &["a"], 20);
    workload.wait_more(5);

    let path = format!("/api/v1/granary/nodes/{}/drain", set[0]);
    let response = tests::http::post_form(entry.http, &path, "").unwrap();
    assert!(response.is_success(), "{}", response.body);
    let node = &mut cluster.nodes[restarted];
    node.kill();
    node.start();
    node.wait_ready();

    workload.wait_more(5);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    wait_for("all samples to be read", LIMIT, || history.is_read_by(entry.http));
}

fn counted_series(node: &Node) -> u64 {
    let usage = tests::http::get(node.at.http, "/api/v1/granary/usage").expect("the node responds");
    let usage: Value = serde_json::from_str(&usage.body).expect("JSON");
    usage["tenants"][0]["series"].as_u64().expect("a number")
}

#[test]
fn neither_fallbacks_nor_moves_use_up_the_series_limit() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("limits.yml");
    let limits = "write: {default: {head_series_limit: 3000, ingestion_tenant_shard_size: SIZE}}";
    std::fs::write(&file, limits.replace("SIZE", "3")).unwrap();
    let flag = format!("--receive.limits-config-file={}", file.display());
    let (mut cluster, _) = start(4, 0, &[&flag, "--debug.speed-up=2"]);
    assert_eq!(deliver(cluster.nodes[0].at.write, "a", 0..1186), 204);
    let set = wait_placed(&cluster.nodes[0]).remove("a").unwrap();
    let entry = cluster.nodes.iter().position(|node| node.name != set[0]).unwrap();
    let address = cluster.nodes[entry].at.write;
    assert_eq!(deliver(address, "a", 0..1186), 204);

    let owner = cluster.nodes.iter_mut().find(|node| node.name == set[0]).unwrap();
    owner.suspend();
    assert_eq!(deliver(address, "a", 0..1186), 204);
    owner.resume();
    tls::replace(&file, &limits.replace("SIZE", "0"));
    let entry = &cluster.nodes[entry];
    wait_for("the tenant to spread", LIMIT, || match rows(entry).remove("a").unwrap() {
        row if row["placement"].is_null() => Ok(()),
        row => Err(row.to_string()),
    });
    assert_eq!(deliver(address, "a", 0..1300), 204);
    wait_for("two copies of each series to count", LIMIT, || match counted_series(entry) {
        2600 => Ok(()),
        counted => Err(counted.to_string()),
    });
    // Until the next heartbeats, the former owners still have the shares of what they released.
    cluster.nodes.iter().for_each(|node| node.wait_heartbeats(2));
    assert_eq!(deliver(address, "a", 0..2000), 400, "the limit still holds");
    let counted = counted_series(entry);
    assert!((2900..=3400).contains(&counted), "{counted} series count");
}

#[test]
#[ignore = "starts 12 nodes and writes a million series"]
fn a_tenant_grows_to_a_million_series_and_spreads() {
    let (cluster, _) = start(12, 0, &[]);
    let at = cluster.nodes[0].at;
    let mut sizes = Vec::new();
    for series in [1_000, 90_000, 180_000, 280_000, 450_000, 700_000, 1_000_000] {
        // Two scrapes: the second one finds the tenant on its new nodes.
        for _ in 0..2 {
            let time_ms = now_ms();
            for first in (0..series).step_by(2_000) {
                let response = send(at.write, "a", first..series.min(first + 2_000), time_ms);
                assert!(response.is_success(), "{}", response.body);
            }
            let count = query::instant(at.http, r#"count(m{tenant_id="a",n=~".*7"})"#, None);
            assert_eq!(
                count.unwrap().complete().unwrap().by_label("")[""],
                (series / 10).to_string()
            );
            pause(Duration::from_secs(6));
        }
        let owners = rows(&cluster.nodes[0])["a"]["placement"]["owners"].as_array().map(Vec::len);
        println!("{series} series have {} owners", owners.unwrap_or(12));
        sizes.push(owners.unwrap_or(12));
    }
    sizes.dedup();
    assert_eq!(sizes, [2, 6, 12]);
}

fn head_series(node: &Node) -> u64 {
    node.status().expect("the node responds")["head"]["series"].as_u64().expect("a number")
}

#[test]
#[ignore = "starts 12 nodes and waits for several windows"]
fn new_nodes_take_their_part_of_the_series() {
    let (mut cluster, later) = start(6, 6, &SHORT_WINDOWS);
    let address = cluster.nodes[0].at.write;
    let sizes: Vec<usize> = (0..60).map(|number| 200 + number * number).collect();
    let scrape = || {
        for (number, series) in sizes.iter().enumerate() {
            let response = send(address, &format!("t{number}"), 0..*series, now_ms());
            assert!(response.is_success(), "{}", response.body);
        }
    };
    scrape();
    wait_placed(&cluster.nodes[0]);
    scrape();
    cluster.nodes.extend(later);
    cluster.nodes[6..].iter_mut().for_each(Node::start);
    cluster.wait_ready();
    // A head keeps a series for ten minutes after its last sample.
    let fullest = wait_for("the heads to be filled evenly", 15 * LIMIT, || {
        scrape();
        pause(Duration::from_secs(5));
        let series: Vec<u64> = cluster.nodes.iter().map(head_series).collect();
        let mean = series.iter().sum::<u64>() as f64 / 12.0;
        let fullest = *series.iter().max().unwrap() as f64 / mean;
        if fullest <= 1.3 { Ok(fullest) } else { Err(format!("{series:?}")) }
    });
    println!("the fullest node has {fullest:.2} times the mean");
}

#[test]
#[ignore = "starts 12 nodes and waits for several windows"]
fn a_small_tenant_has_two_blocks_per_window() {
    // A slow owner would leave a third block on the spare.
    let flags = [&SHORT_WINDOWS[..], &["--receive.fallback-after=5s"]].concat();
    let (cluster, _) = start(12, 0, &flags);
    let workload = Workload::start(vec![cluster.nodes[0].at.write], &["a", "b", "c"], 100);
    workload.wait_more(3);
    wait_placed(&cluster.nodes[0]);
    let window = now_ms() / 20_000 + 1;
    let blocks = wait_for("the next window in the bucket", 2 * LIMIT, || {
        let blocks = bucket::blocks(&cluster.bucket());
        let windows: Vec<i64> = blocks.iter().map(|block| block.times().0 / 20_000).collect();
        let count = windows.iter().filter(|of_block| **of_block == window).count();
        if windows.contains(&(window + 1)) { Ok(count) } else { Err(format!("{windows:?}")) }
    });
    assert_eq!(workload.finish().refused, Vec::<String>::new());
    assert_eq!(blocks, 2 * 3);
}

#[test]
fn a_rolling_update_refuses_no_write_and_then_places_the_tenants() {
    let Some(before) = parts::released_granary() else { return };
    // Six nodes of a debug build use up two cores.
    machine::reserve();
    let (mut cluster, _) = make(6, 0, &[]);
    for node in &mut cluster.nodes {
        node.program = Some(before.clone());
        node.start();
    }
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    let all: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(all.clone(), &["a", "b", "c"], 200);
    for node in &mut cluster.nodes {
        workload.wait_more(50);
        workload.aim(all.iter().copied().filter(|address| *address != node.at.write).collect());
        node.terminate();
        node.wait_end();
        node.program = None;
        node.start();
        node.wait_ready();
    }
    assert_eq!(wait_placed(&cluster.nodes[0]).len(), 3);
    workload.wait_more(50);
    let history = workload.finish();
    println!("{} samples", history.samples());
    assert_eq!(history.refused, Vec::<String>::new());
    for node in &cluster.nodes {
        assert_eq!(history.is_read_by(node.at.http), Ok(()));
    }
}
