//! After `granary import` a running node answers as Prometheus does, and treats the blocks as its
//! own.

mod migrations;
mod samples;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use flate2::write::GzEncoder;
use tests::bucket::blocks;
use tests::clock::{now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::node::granary;
use tests::prometheus::Prometheus;
use tests::query::{self, LabelMap, seconds};
use tests::{ClusterPlan, parts, promtool};

const LIMIT: Duration = Duration::from_secs(120);
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Imports into the bucket below a folder. Returns all that it printed; `Err` if it failed.
pub(crate) fn import(folder: &Path, path: &Path, flags: &[&str]) -> Result<String, String> {
    let file = folder.join("bucket.yml");
    std::fs::write(&file, bucket_yaml(&folder.join("bucket"))).expect("room for a file");
    let mut command = granary();
    command.args(["import", "--objstore.config-file"]).arg(file).args(flags).arg(path);
    let output = command.output().expect("granary can be run");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(matches!(output.status.code(), Some(0..=2)), "{text}");
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Six hours of a counter, a histogram and a gauge.
fn open_metrics(start_ms: i64) -> String {
    let mut text = String::new();
    for (kind, series, factor) in [
        ("jobs counter", r#"jobs_total{path="C:\\ \"ä\"\n"}"#, 3.0),
        ("wait histogram", r#"wait_bucket{le="1"}"#, 0.5),
        ("wait histogram", r#"wait_bucket{le="+Inf"}"#, 2.0),
        ("\"room.heat\" gauge", r#"{"room.heat","floor.name"="a"}"#, -0.1),
    ] {
        writeln!(text, "# TYPE {kind}").expect("a text grows");
        for step in 0..720 {
            let time = seconds(start_ms + step * 30_000 + 250);
            writeln!(text, "{series} {} {time}", (step % 500) as f64 * factor).expect("it grows");
        }
    }
    text + "# EOF\n"
}

type Points = BTreeMap<LabelMap, Vec<(i64, String)>>;

/// The samples of a day and two results of functions, without the labels of an import.
fn answers(server: SocketAddr, matchers: &str, end_ms: i64) -> Result<Vec<Points>, String> {
    let queries = [
        format!("{{__name__=~\".+\"{matchers}}}[1d]"),
        format!("resets({{__name__=\"jobs_total\"{matchers}}}[1d])"),
        format!("histogram_quantile(0.125, last_over_time({{le!=\"\"{matchers}}}[1d]))"),
    ];
    let mut all = Vec::new();
    for text in queries {
        let mut points = Points::new();
        for mut series in query::instant(server, &text, Some(end_ms))?.complete()?.series() {
            series.labels.retain(|name, _| name != "tenant_id" && name != "cluster");
            points.insert(series.labels, series.points);
        }
        all.push(points);
    }
    Ok(all)
}

#[test]
fn root_is_warned_that_a_node_of_another_user_could_not_delete_its_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = folder.path().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    let file = folder.path().join("history.om");
    std::fs::write(&file, open_metrics(now_ms() - 2 * DAY_MS)).unwrap();
    let said = import(folder.path(), &file, &["--tenant=a"]).unwrap();
    assert!(!said.contains("chown"), "{said}");
    let is_root = std::os::unix::fs::chown(&bucket, Some(65532), Some(65533)).is_ok();
    let said = import(folder.path(), &file, &["--tenant=b"]).unwrap();
    let remedy = format!("chown -R 65532:65533 {}", bucket.display());
    assert_eq!(said.contains(&remedy), is_root, "{said}");
}

#[test]
fn imported_history_is_answered_merged_and_deleted() {
    let Some(promtool) = parts::program("promtool3") else { return };
    let Some(prometheus) = parts::program("prometheus3") else { return };
    let cluster = ClusterPlan::of(1)
        .flag("--sync-block-duration=500ms")
        .flag("--retention.resolution-raw=1y")
        .flag("--web.enable-admin-api")
        .start();
    let node = &cluster.nodes[0];
    let folder = cluster.folder();
    // Four hours of one range of two days, and two of the next. Both grow into one block.
    let start_ms = (now_ms() / (14 * DAY_MS) - 3) * 14 * DAY_MS + 2 * DAY_MS - 4 * HOUR_MS;
    let end_ms = start_ms + 6 * HOUR_MS;
    let text = open_metrics(start_ms);
    let file = folder.join("history.om");
    std::fs::write(&file, &text).unwrap();
    let data = folder.join("prometheus-configured/data");
    let paths = [&file, &data].map(|path| path.to_str().unwrap());
    promtool::tsdb(&promtool, &["create-blocks-from", "openmetrics", paths[0], paths[1]]);
    let mut prometheus = Prometheus::configured(&prometheus, folder, "{}\n");
    prometheus.wait_ready();
    let expected = answers(prometheus.address, "", end_ms).unwrap();
    assert_eq!(expected.iter().map(Points::len).collect::<Vec<_>>(), [4, 1, 1]);

    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(text.replace('\n', "\r\n").as_bytes()).unwrap();
    std::fs::write(&file, packed.finish().unwrap()).unwrap();
    let ask = format!("--node={}", node.at.http);
    let imports = [("a", &data, 3), ("b", &data, 3), ("c", &file, 2)];
    for (tenant, path, count) in imports {
        let said = import(folder, path, &["--tenant", tenant, "--label=cluster=eu", &ask]).unwrap();
        assert!(said.contains(&format!("imported {count} blocks with 2880 samples")), "{said}");
        assert!(!said.contains("the nodes will"), "{said}");
    }
    for is_merged in [false, true] {
        wait_for("the blocks to be merged and downsampled", LIMIT, || {
            let mut left = blocks(&cluster.bucket());
            left.retain(|block| !block.is_marked());
            let is_done = left.len() == 3 * 3 && left.iter().all(|block| block.is_result());
            (!is_merged || is_done).then_some(()).ok_or(format!("{} blocks", left.len()))
        });
        for (tenant, path, count) in imports {
            wait_for("the answers of Prometheus", LIMIT, || {
                let matchers = format!(",tenant_id={tenant:?},cluster=\"eu\"");
                let found = answers(node.at.http, &matchers, end_ms)?;
                (found == expected).then_some(()).ok_or(format!("{:?}", &found[1..]))
            });
            let said = import(folder, path, &["--tenant", tenant, "--label=cluster=eu"]).unwrap();
            assert!(said.contains(&format!("0 KiB; {count} were there already")), "{said}");
        }
    }

    node.ask_json(&["tenant", "delete", "a", "--yes"]);
    wait_for("the deletion to end", LIMIT, || {
        let text = String::from_utf8(node.ask(&["tenant", "ls"]).stdout).unwrap();
        text.contains("a was deleted").then_some(()).ok_or(text)
    });
    assert!(blocks(&cluster.bucket()).iter().all(|block| block.label("tenant_id") != "a"));

    std::fs::write(&file, "old 1 1500000000\n").unwrap();
    let said = import(folder, &file, &["--tenant=a", &ask]).unwrap();
    assert!(said.contains("warning: the nodes will keep only downsampled data"), "{said}");
    let elsewhere = tempfile::tempdir().unwrap();
    let said = import(elsewhere.path(), &file, &["--tenant=a", &ask]).unwrap_err();
    assert!(said.contains("the cluster of --node does not use"), "{said}");
}

#[test]
fn files_that_are_no_text_or_not_whole_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("f");
    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::none());
    packed.write_all(open_metrics(0).as_bytes()).unwrap();
    for (bytes, cause) in [
        (&packed.finish().unwrap()[..9_000], "read line "),
        (b"\xff\xfem\0 \x001\0", "is UTF-16"),
        (b"\x28\xb5\x2f\xfd\x04\0", "zstdcat"),
        (b"m 1 1\nm 1\n", "f:2: the sample has no timestamp"),
    ] {
        std::fs::write(&file, bytes).unwrap();
        let said = import(folder.path(), &file, &["--tenant=a"]).unwrap_err();
        assert!(said.contains(cause), "{said}");
    }
    assert!(blocks(&folder.path().join("bucket")).is_empty());
}
