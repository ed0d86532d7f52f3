//! Native histograms are merged and downsampled, and Prometheus reads their chunks.

use proto::Times;
use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{RequestWriter, Series};
use tests::parts;

use super::*;
use crate::remote_write::send;

/// The counter begins anew after so many samples.
const RESET_EVERY: i64 = 1_000;

/// Each sample has three observations more than the last, and now and then another bucket.
fn histogram(number: i64) -> FlatHistogram {
    let age = number % RESET_EVERY + 1;
    let full = (0..age / 100).map(|index| (index as i32 * 2, 300.0));
    let rest = (age % 100 > 0).then_some((age as i32 / 100 * 2, (age % 100 * 3) as f64));
    let positive = full.chain(rest).collect();
    let count = (age * 3) as f64;
    FlatHistogram { schema: 1, count, sum: count * 2.0, positive, ..FlatHistogram::default() }
}

#[test]
fn merged_and_downsampled_histograms_give_the_same_answers() {
    let plan = plan(2).flag("--receive.replication-factor=2").flag("--tsdb.retention=1d");
    let cluster = plan.start();
    let node = &cluster.nodes[0];
    let history = History::new("native", 2, 5);
    let times = history.times_ms.clone().step_by(INTERVAL_MS as usize);
    let sent: Vec<_> = (0..).zip(times).map(|(n, ms)| (Times::at(ms), histogram(n))).collect();
    // The later half comes first.
    for histograms in sent.rchunks(sent.len() / 2) {
        let mut request = RequestWriter::default();
        let series = Series { histograms, ..Series::default() };
        request.series(&write::labels(&[("__name__", "m")]), series);
        assert_eq!(send(node, history.tenant, &request).status, 204);
    }
    let ask = |query: &str, resolution_ms: i64| {
        let form = [
            ("query", query.to_owned()),
            ("time", seconds(history.times_ms.end - 1)),
            ("max_source_resolution", format!("{}s", resolution_ms / 1000)),
        ];
        let asked = || query::ask(node.at.http, "/api/v1/query", &form, &[])?.complete();
        wait_for("a complete answer", LIMIT, asked).data["result"][0].clone()
    };
    let raw = ask("m[5d]", 0);
    assert_eq!(raw["histograms"].as_array().unwrap().len(), sent.len());
    let total = ask("sum_over_time(m[5d])", 0);

    wait_for("all jobs", LIMIT, || history.has_only(&cluster, &RESOLUTIONS_MS));
    assert_eq!(ask("m[5d]", 0), raw);
    for resolution_ms in &RESOLUTIONS_MS[1..] {
        wait_for("windows in place of samples", LIMIT, || {
            let windows = ask("m[5d]", *resolution_ms)["histograms"].as_array().unwrap().len();
            (windows < sent.len()).then_some(()).ok_or(format!("{windows}"))
        });
        assert_eq!(ask("sum_over_time(m[5d])", *resolution_ms), total);
        // The short range has the second reset, 83 hours after the start.
        for range in ["m[5d]", "m[3h] offset 35h10m"] {
            let rate = ask(&format!("histogram_count(rate({range})) * 150"), *resolution_ms);
            let rate: f64 = rate["value"][1].as_str().unwrap().parse().unwrap();
            assert!((rate - 3.0).abs() < 0.01, "{range} at {resolution_ms} ms: {rate} a sample");
        }
    }

    let Some(promtool) = parts::program("promtool3") else { return };
    let mut merged = history.blocks_in(&cluster.bucket());
    merged.retain(|block| block.resolution_ms() == 0);
    let folder = cluster.folder().join("prometheus");
    std::fs::create_dir_all(folder.join("wal")).unwrap();
    let copy =
        std::process::Command::new("cp").arg("-r").args([&merged[0].folder, &folder]).status();
    assert!(copy.unwrap().success());
    let dump = tests::promtool::tsdb(&promtool, &["dump", &folder.display().to_string()]);
    // promtool 3.5 drops the first two histograms of a series while it looks for floats.
    assert!((sent.len() - 2..=sent.len()).contains(&dump.lines().count()));
    for (line, (times, histogram)) in dump.lines().rev().zip(sent.iter().rev()) {
        let start = format!("{{count:{}, sum:{}, ", histogram.count, histogram.sum);
        let end = format!("]:{}}} {}", histogram.positive.last().unwrap().1, times.time_ms);
        assert!(line.contains(&start) && line.ends_with(&end), "{line}: {start}...{end}");
    }
}
