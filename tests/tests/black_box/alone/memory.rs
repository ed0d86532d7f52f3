//! A node never takes more memory than `--memory.limit`: neither when ten times the series come
//! that fit, nor for heavy queries, nor in a restart, nor for long labels that all series share.
//!
//! `MEMORY_LIMIT_MIB` sets another limit.

use std::net::SocketAddr;
use std::time::Duration;

use tests::bucket::blocks;
use tests::clock::{beside, now_ms, wait_for};
use tests::http::Response;
use tests::query::instant;
use tests::{ClusterPlan, Node, machine, write};

/// `--memory.limit` without the environment variable.
const LIMIT_MIB: u64 = 256;
/// How many times the series that fit are written.
const TIMES: u64 = 10;
/// About what a series takes in the head, with its long label.
const SERIES_BYTES: u64 = 500;
/// Bytes of the long label.
const LABEL_BYTES: usize = 100;
/// Series of a request.
const BATCH: u64 = 2_000;
const QUERIES: usize = 20;
/// How often they come in a row.
const ROUNDS: usize = 10;
/// Longest wait until a node that was full has made room.
const ROOM_LIMIT: Duration = Duration::from_secs(180);
/// Series with nearly 16 KiB of labels. A copy of the labels for each is 1.5 times the limit.
const WIDE_SERIES_PER_GIB: u64 = 100_000;
/// Such series of a request.
const WIDE_BATCH: u64 = 100;

fn limit_mib() -> u64 {
    let limit = std::env::var("MEMORY_LIMIT_MIB").map(|text| text.parse().expect("a number"));
    limit.unwrap_or(LIMIT_MIB)
}

/// Segments have their production size, because a replay must fit into the limit, too.
fn plan(limit_mib: u64) -> ClusterPlan {
    let plan = ClusterPlan::of(1).flag("--tsdb.wal-segment-size=128MiB");
    plan.flag(&format!("--memory.limit={limit_mib}MiB"))
}

/// Writes a sample of each series. All have a long label of their own.
fn write_series(node: &Node, first: u64, value: f64) -> Response {
    let time = now_ms();
    let series = (first..first + BATCH).map(|number| {
        let long = format!("{number:0LABEL_BYTES$}");
        let labels = [("__name__", "flood"), ("job", "test"), ("long", long.as_str())];
        (write::labels(&labels), vec![(time, value)])
    });
    let series: Vec<_> = series.collect();
    write::write(node.at.write, None, &series).expect("the node answers")
}

/// Writes samples of the first series, for which there must be room soon.
fn write_known(node: &Node, value: f64) {
    wait_for("room for samples of known series", ROOM_LIMIT, || {
        let Response { status, body, .. } = write_series(node, 0, value);
        if status == 204 { Ok(()) } else { Err(format!("{status}: {body}")) }
    });
}

/// The most memory that the running process ever had.
fn peak_mib(node: &mut Node) -> u64 {
    let path = format!("/proc/{}/status", node.process().pid());
    let status = std::fs::read_to_string(path).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.expect("Linux tells the peak") / 1024
}

/// Sends queries side by side that each want all series.
fn query_heavily(http: SocketAddr) {
    let queries = (0..QUERIES).map(|number| {
        let query = format!("count by (long) (rate(flood[{}m])) + on (long) flood", number + 1);
        beside(move || instant(http, &query, None))
    });
    for query in queries.collect::<Vec<_>>() {
        if let Err(refused) = query.join().expect("the client does not panic") {
            assert!(refused.contains("--query.max-bytes"), "{refused}");
        }
    }
}

#[test]
#[ignore = "takes the whole machine for a minute; .ci/nightly runs it"]
fn a_node_stays_below_its_memory_limit() {
    machine::reserve();
    let limit = limit_mib();
    let mut cluster = plan(limit).start();
    let node = &mut cluster.nodes[0];
    let fitting = (limit << 20) / 2 / SERIES_BYTES;

    let mut refused = None;
    for first in (0..TIMES * fitting).step_by(BATCH as usize) {
        let response = write_series(node, first, 1.0);
        assert!([204, 400, 503].contains(&response.status), "{}", response.body);
        if response.status != 204 {
            refused = Some(response);
        }
        node.process().assert_runs();
    }
    let refused = refused.expect("not all series fit").body;
    let flag = format!("--head.bytes-max={}MiB", limit / 2);
    assert!(refused.contains(&flag), "{refused}");
    assert!(peak_mib(node) < limit, "{} MiB after the writes", peak_mib(node));

    write_known(node, 2.0);

    let http = node.at.http;
    query_heavily(http);
    // All heavy queries may be refused for their memory, but they must give it back.
    let query = format!("flood{{long=\"{:0LABEL_BYTES$}\"}}", 7);
    let light = wait_for("a light query", ROOM_LIMIT, || instant(http, &query, None));
    assert_eq!(light.by_label("job")["test"], "2");
    node.process().assert_runs();
    assert!(peak_mib(node) < limit, "{} MiB after the queries", peak_mib(node));

    node.kill();
    node.start();
    node.wait_ready();
    write_known(node, 3.0);
    assert!(peak_mib(node) < limit, "{} MiB after the restart", peak_mib(node));
}

/// The allocator keeps freed memory for the thread that had it, and other threads take new memory.
#[test]
#[ignore = "needs the whole machine for 90 seconds; .ci/nightly runs it"]
fn memory_that_a_cut_and_queries_have_freed_does_not_add_up() {
    machine::reserve();
    let limit = limit_mib();
    let mut cluster = plan(limit).make();
    let node = &mut cluster.nodes[0];
    // As many arenas as on 64 cores.
    node.variables.push(("_RJEM_MALLOC_CONF".to_owned(), "narenas:256".to_owned()));
    node.start();
    node.wait_ready();
    let mut firsts = (0..(limit << 20) / SERIES_BYTES).step_by(BATCH as usize);
    let refused = firsts.find(|first| write_series(node, *first, 1.0).status != 204);
    assert!(refused.is_some(), "not all series fit");
    node.wait_log("block uploaded", ROOM_LIMIT);
    for _ in 0..ROUNDS {
        query_heavily(node.at.http);
    }
    assert!(peak_mib(node) < limit, "{} MiB", peak_mib(node));
}

/// Writes series that differ in one short label, and share four labels of 4,000 bytes.
fn write_wide(node: &Node, count: u64, time: i64) {
    let long = "x".repeat(4_000);
    for first in (0..count).step_by(WIDE_BATCH as usize) {
        let series = (first..count.min(first + WIDE_BATCH)).map(|number| {
            let number = number.to_string();
            let mut labels = vec![("__name__", "wide")];
            labels.extend(["a", "b", "c", "d"].map(|name| (name, long.as_str())));
            labels.push(("number", number.as_str()));
            (write::labels(&labels), vec![(time, 1.0)])
        });
        let series: Vec<_> = series.collect();
        let response = write::write(node.at.write, None, &series).expect("the node answers");
        assert_eq!(response.status, 204, "after {first} series: {}", response.body);
    }
}

/// A query for one series must succeed. One for all of them may be refused for its memory.
fn query_wide(node: &Node, count: u64, time: i64) {
    let one = instant(node.at.http, "count(wide{number=\"7\"})", Some(time)).expect("an answer");
    assert_eq!(one.by_label("none")[""], "1");
    match instant(node.at.http, "count(wide)", Some(time)) {
        Ok(all) => assert_eq!(all.by_label("none")[""], count.to_string()),
        Err(refused) => assert!(refused.contains("--query.max-bytes"), "{refused}"),
    }
}

#[test]
fn long_equal_labels_stay_below_the_limit_through_a_block_and_a_query() {
    machine::reserve();
    let limit = limit_mib();
    let count = WIDE_SERIES_PER_GIB * limit / 1024;
    let mut cluster = plan(limit).start();
    let bucket = cluster.bucket();
    let node = &mut cluster.nodes[0];
    // The window of this time is closed, so its samples wait for --tsdb.late-part-interval.
    let time = now_ms() - 5 * 3_600_000;
    write_wide(node, count, time);
    query_wide(node, count, time);
    assert!(peak_mib(node) < limit, "{} MiB with the series in the head", peak_mib(node));

    // With a short interval from the start, the node would cut many small blocks.
    node.kill();
    node.flags.push("--tsdb.late-part-interval=1s".to_owned());
    // The grace sets how often the node looks for parts to cut.
    node.flags.push("--tsdb.window-grace=2s".to_owned());
    node.start();
    node.wait_ready();
    wait_for("all series in the bucket", ROOM_LIMIT, || {
        node.process().assert_runs();
        let found = blocks(&bucket);
        let series: u64 = found.iter().filter_map(|b| b.meta["stats"]["numSeries"].as_u64()).sum();
        if series >= count { Ok(()) } else { Err(format!("{series} of {count}")) }
    });
    assert!(peak_mib(node) < limit, "{} MiB after the block", peak_mib(node));
    query_wide(node, count, time);
    assert!(peak_mib(node) < limit, "{} MiB after the queries", peak_mib(node));
}
