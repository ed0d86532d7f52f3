//! A rule that needs the bucket waits alone.

use std::fs;

use tests::ClusterPlan;
use tests::bucket::blocks;
use tests::clock::now_ms;
use tests::write::{labels, write};

use super::*;

const RULES: &str = "
groups:
- name: sli
  interval: 1s
  rules:
  - {record: 'err:now', expr: 'max_over_time(err[3m])'}
  - {record: 'err:30d', expr: 'min_over_time(err[30d])'}
  - {record: 'err:twice', expr: '2 * err:30d'}
  - {record: 'err:max', expr: 'max_over_time(err[7d])', labels: {window: 7d}}
  - {record: 'err:max', expr: 'max_over_time(err[3m])', labels: {window: short}}
  - {record: 'err:burn', expr: 'err:max{window=\"short\"} * 10'}
- name: page
  interval: 1s
  rules: [{alert: Burn, expr: 'err:burn > 10'}]
";

fn send(address: SocketAddr, time_ms: i64, value: f64) {
    let series = [(labels(&[("__name__", "err")]), vec![(time_ms, value)])];
    wait_for("a write", LIMIT, || {
        let response = write(address, None, &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

#[test]
fn an_unreadable_block_stops_only_the_rules_that_read_it_and_they_catch_up() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let mut cluster = ClusterPlan::of(1)
        .flag("--tsdb.min-block-duration=10s")
        .flag("--tsdb.window-grace=1s")
        .flag("--tsdb.late-part-interval=1s")
        .flag("--tsdb.retention=1h")
        .flag("--sync-block-duration=500ms")
        .flag(&format!("--rule-file={}/*.yml", folder.path().display()))
        .start();
    let bucket = cluster.bucket();
    let node = &mut cluster.nodes[0];
    send(node.at.write, now_ms() - 2 * 3_600_000, 0.5);
    let block = wait_for("a block that is only in the bucket", LIMIT, || {
        let block = blocks(&bucket).pop();
        block.filter(|_| blocks(&node.data.join("blocks")).is_empty()).ok_or_else(String::new)
    });
    let chunks = block.folder.join("chunks/000001");
    let away = folder.path().join("chunks");
    fs::rename(&chunks, &away).unwrap();

    send(node.at.write, now_ms(), 5.0);
    tests::tls::replace(&file, RULES);
    let http = node.at.http;
    wait_values(http, "ALERTS{alertname='Burn', alertstate='firing'}", &["1"]);
    let rules = &groups(http, &[("rule_group[]", "sli".to_owned())]).unwrap()[0]["rules"];
    assert_eq!([0, 1, 2].map(|at| rules[at]["health"].as_str().unwrap()), ["ok", "err", "err"]);
    assert!(rules[1]["lastError"].as_str().unwrap().contains("the bucket"), "{rules}");
    wait_values(http, "{__name__=~'err:30d|err:twice'}", &[]);

    let first_ms = points(http, "err:now").unwrap()[0].0;
    fs::rename(&away, &chunks).unwrap();
    let twice = wait_for("the missed times", LIMIT, || points(http, "err:twice"));
    assert_eq!(twice[0], (first_ms, "1".to_owned()));
    wait_for("all rules", LIMIT, || {
        let text = format!("{:?}", groups(http, &[])?);
        if text.contains("lastError") { Err(text) } else { Ok(()) }
    });
    let twice = points(http, "err:twice").unwrap();
    assert!(twice.array_windows().all(|[a, b]| b.0 - a.0 == 1_000 && b.1 == "1"), "{twice:?}");
}
