//! Blocks that overlap lose no sample and count none twice: parts of a split block, the servers of
//! an HA pair, and imported samples beside written ones.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

use serde_json::{Value, json};
use tests::bucket::{Block, blocks};
use tests::clock::wait_for;
use tests::cluster::bucket_yaml;
use tests::node::granary;
use tests::query::{self, seconds};
use tests::{Node, write};

use crate::compaction::{DAY_MS, History, LIMIT, compact_now, plan, summary};

const WRITABLE: &str = "a temporary directory is writable";
const MINUTE_MS: i64 = 60_000;

/// A sample of 1 every 30 s within these minutes after a time.
fn ones(start_ms: i64, minutes: Range<i64>) -> Vec<(i64, f64)> {
    let halves = 2 * minutes.start..2 * minutes.end;
    halves.map(|half| (start_ms + half * 30_000, 1.0)).collect()
}

fn text_of(series: &str, samples: &[(i64, f64)]) -> String {
    samples.iter().fold(String::new(), |mut text, (time_ms, value)| {
        writeln!(text, "{series} {value} {}", seconds(*time_ms)).expect("a text grows");
        text
    })
}

fn import(bucket: &Path, text: &str, flags: &[&str]) {
    let folder = tempfile::tempdir().expect(WRITABLE);
    let [config, file] = ["bucket.yml", "samples"].map(|name| folder.path().join(name));
    std::fs::write(&config, bucket_yaml(bucket)).expect(WRITABLE);
    std::fs::write(&file, text).expect(WRITABLE);
    let mut command = granary();
    command.args(["import", "--tenant=a", "--objstore.config-file"]).arg(config);
    let output = command.args(flags).arg(file).output().expect("granary runs");
    assert!(output.status.success(), "{output:?}");
}

/// Adds a block of another compactor, whose one source has the number `source`.
fn add_foreign(bucket: &Path, number: usize, source: usize, labels: Value, text: &str) {
    let folder =
        tempfile::tempdir_in(bucket.parent().expect("a bucket has a parent")).expect(WRITABLE);
    import(folder.path(), text, &[]);
    let Block { folder: from, mut meta, .. } = blocks(folder.path()).remove(0);
    let ulid = format!("01HZ{number:022}");
    meta["ulid"] = json!(ulid);
    meta["compaction"] = json!({ "level": 2, "sources": [format!("01HY{:022}", 100 + source)] });
    meta["thanos"]["labels"] = labels;
    std::fs::write(from.join("meta.json"), meta.to_string()).expect(WRITABLE);
    std::fs::create_dir_all(bucket).expect(WRITABLE);
    std::fs::rename(from, bucket.join(ulid)).expect(WRITABLE);
}

fn ask(node: &Node, text: &str, time_ms: i64, resolution: &str) -> Result<query::Answer, String> {
    let form = [
        ("query", text.to_owned()),
        ("time", seconds(time_ms)),
        ("max_source_resolution", resolution.to_owned()),
    ];
    query::ask(node.at.http, "/api/v1/query", &form, &[])
}

/// Compares the one value of each query, raw and downsampled.
fn assert_values(node: &Node, table: &[(&str, i64, &str)]) {
    let mut wrong = Vec::new();
    for (text, time_ms, expected) in table {
        for resolution in ["0s", "5m", "1h"] {
            let answer =
                wait_for(text, LIMIT, || ask(node, text, *time_ms, resolution)?.complete());
            let found = Vec::from_iter(answer.series().iter().map(|s| s.points[0].1.clone()));
            if found != [*expected] {
                wrong.push(format!("{text} at {resolution} is {found:?}, not {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn parts_and_ha_pairs_of_others_stay_whole_when_they_are_owned() {
    let mut cluster = plan(1).make();
    let bucket = cluster.bucket();
    let start_ms = History::new("a", 3, 1).times_ms.start;
    for part in 0..4 {
        let text = text_of(&format!("m{{part=\"{part}\"}}"), &ones(start_ms, 0..120));
        let labels = if part < 2 { json!({ "shard": part.to_string() }) } else { json!({}) };
        add_foreign(&bucket, part, 0, labels, &text);
    }
    for (number, ahead_ms) in [(4, 0), (5, 8_000)] {
        let text = text_of("pair", &ones(start_ms + ahead_ms, 0..120));
        add_foreign(&bucket, number, number, json!({ "server": number.to_string() }), &text);
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    let hide = ["--without-label=shard", "--without-label=server"];
    node.ask_json(&["bucket", "adopt", "--tenant=a", hide[0], hide[1]]);
    wait_for("the blocks to be handed over", LIMIT, || {
        let output = node.ask(&["bucket", "own"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    wait_for("downsampled blocks", LIMIT, || {
        let found = blocks(&bucket);
        found.iter().any(|block| block.resolution_ms() > 0).then_some(()).ok_or(summary(&found))
    });
    compact_now(&cluster);
    let end_ms = start_ms + DAY_MS - 1;
    let table = [
        ("sum(count_over_time(m[1d]))", end_ms, "960"),
        ("count_over_time(pair[1d])", end_ms, "240"),
    ];
    assert_values(node, &table);

    node.ask_json(&["bucket", "adopt", "--tenant=a"]);
    wait_for("the label to show again", LIMIT, || {
        let found = ask(node, "count_over_time(pair[1d])", end_ms, "0s")?.by_label("server");
        (found.len() == 2).then_some(()).ok_or(format!("{found:?}"))
    });
}

#[test]
fn downsampled_copies_are_joined_and_lost_raw_blocks_are_missed() {
    let cluster = plan(1).flag("--tsdb.retention=1d").start();
    let node = &cluster.nodes[0];
    let start_ms = History::new("a", 3, 1).times_ms.start;
    let mut down = [ones(start_ms, 0..70), ones(start_ms, 115..180)].concat();
    let mut up = ones(start_ms + 7_000, 0..180);
    up[180].1 = 1_000.0;
    let mut series = vec![
        (write::labels(&[("__name__", "pair"), ("prometheus_replica", "a")]), down.clone()),
        (write::labels(&[("__name__", "pair"), ("prometheus_replica", "b")]), up),
    ];
    down[139].1 = 900.0;
    series.push((write::labels(&[("__name__", "filled"), ("cluster", "eu")]), down));
    series.push((write::labels(&[("__name__", "late"), ("cluster", "eu")]), ones(start_ms, 0..60)));
    for pod in 0..18 {
        let mut samples = ones(start_ms, 10 * pod..10 * pod + 10);
        samples
            .push((start_ms + (10 * pod + 10) * MINUTE_MS, f64::from_bits(proto::STALE_NAN_BITS)));
        series.push((write::labels(&[("__name__", "pod"), ("n", &pod.to_string())]), samples));
    }
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some("a"), &series)?;
        response.is_success().then_some(()).ok_or(response.body)
    });
    let text = text_of("filled", &ones(start_ms, 70..115))
        + &text_of("late", &[(start_ms + 7_000, 1.0)])
        + &text_of("pg_up{cluster=\"orders\"}", &ones(start_ms, 0..1));
    import(&cluster.bucket(), &text, &["--label=cluster=eu"]);
    let end_ms = start_ms + DAY_MS - 1;
    wait_for("both blocks to be downsampled", LIMIT, || {
        let found = blocks(&cluster.bucket());
        let count = found.iter().filter(|block| block.resolution_ms() > 0).count();
        (count == 4).then_some(()).ok_or(summary(&found))
    });
    compact_now(&cluster);
    let table = [
        ("max_over_time(pair[1d])", end_ms, "1000"),
        ("max_over_time(filled[1d])", end_ms, "900"),
        ("count_over_time(filled[1d])", end_ms, "360"),
        ("count_over_time(pg_up{cluster=\"orders\"}[1d])", end_ms, "2"),
        ("sum(pod)", start_ms + 5 * MINUTE_MS, "1"),
        ("sum(pod)", start_ms + 60 * MINUTE_MS, "1"),
        ("sum(pod)", start_ms + 179 * MINUTE_MS, "1"),
    ];
    assert_values(node, &table);
    // Until the node has removed its raw copy, the result is exact.
    let late = wait_for("the copies to conflict", LIMIT, || {
        match ask(node, "count_over_time(late[1d])", end_ms, "1h") {
            Ok(exact) => assert_eq!(exact.series()[0].points[0].1, "121"),
            Err(error) => return Ok(error),
        }
        Err("it is exact".to_owned())
    });
    assert!(late.contains("overlapping copies"), "{late}");

    for block in blocks(&cluster.bucket()).iter().filter(|block| block.resolution_ms() == 0) {
        std::fs::remove_dir_all(&block.folder).unwrap();
    }
    compact_now(&cluster);
    let error = ask(node, "pg_up", start_ms + MINUTE_MS, "0s").unwrap_err();
    assert!(error.contains("vanished"), "{error}");
}
