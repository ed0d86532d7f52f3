//! A real Prometheus 3 scrapes native histograms and exemplars, and sends them by both versions of
//! remote write. granary answers as it does, also after kill -9 and with a disk lost.

use proto::varint::{put_uvarint, put_varint};
use proto::wire::{put_double_field, put_varint_field};
use serde_json::Value;
use tests::clock::now_ms;
use tests::exporter::Exporter;
use tests::prometheus::Prometheus;
use tests::query::{ask_by_get, instant, seconds};
use tests::{Cluster, ClusterPlan, parts};

use super::*;
use crate::bad_input::field;

const PROTOBUF: &str = "application/vnd.google.protobuf; \
                        proto=io.prometheus.client.MetricFamily; encoding=delimited";
/// The exporter begins anew after so many scrapes.
const RESET_EVERY: u64 = 17;
const SCRAPES: u64 = 40;
const TENANTS: [&str; 2] = ["one", "two"];
const QUERIES: [&str; 7] = [
    "took_seconds[1m]",
    "requests_total[1m]",
    // Not `rate`: older versions of Prometheus 3 extrapolate histograms below zero.
    "sum(irate(took_seconds[1m])) + sum(sum_over_time(took_seconds[1m]))",
    "histogram_quantile(0.9, rate(took_seconds[1m]))",
    "histogram_fraction(0, 2, took_seconds)",
    "resets(took_seconds[1m])",
    // Prometheus has native histograms of its own.
    "histogram_count(prometheus_http_request_duration_seconds)",
];

fn exemplar(scrape: u64) -> Vec<u8> {
    let trace = [field(1, b"trace_id"), field(2, format!("{scrape:032x}").as_bytes())].concat();
    let mut out = field(1, &trace);
    put_double_field(&mut out, 2, scrape as f64 / 8.0);
    let mut time = Vec::new();
    let now = now_ms() as u64;
    put_varint_field(&mut time, 1, now / 1000);
    put_varint_field(&mut time, 2, now % 1000 * 1_000_000);
    [out, field(3, &time)].concat()
}

/// A histogram that gains a bucket with every other scrape, and a counter.
fn page(scrape: u64) -> Vec<u8> {
    let age = scrape % RESET_EVERY + 1;
    let buckets = age / 2 + 1;
    let mut histogram = Vec::new();
    put_varint_field(&mut histogram, 1, age * buckets + 1);
    put_double_field(&mut histogram, 2, age as f64 * 1.7);
    histogram.extend([5 << 3, 4]);
    put_double_field(&mut histogram, 6, 0.001);
    put_varint_field(&mut histogram, 7, 1);
    histogram.extend(field(12, &[1 << 3, 3, 2 << 3, buckets as u8]));
    for bucket in 0..buckets {
        histogram.push(13 << 3);
        put_varint(&mut histogram, if bucket == 0 { age as i64 } else { 0 });
    }
    proto::wire::put_bytes_field(&mut histogram, 16, &exemplar(scrape));
    let mut counter = field(2, &exemplar(scrape));
    put_double_field(&mut counter, 1, age as f64);
    let mut page = Vec::new();
    for (name, kind, metric) in
        [("took_seconds", 4, field(7, &histogram)), ("requests_total", 0, field(3, &counter))]
    {
        let head = [field(1, name.as_bytes()), field(2, b"Some help."), vec![3 << 3, kind]];
        let family = [head.concat(), field(4, &metric)].concat();
        put_uvarint(&mut page, family.len() as u64);
        page.extend(family);
    }
    page
}

fn configuration(cluster: &Cluster, exporter: &Exporter, own: &str) -> String {
    let mut text = format!(
        "global: {{scrape_interval: 200ms, scrape_protocols: [PrometheusProto]}}\n\
         scrape_configs:\n\
         - {{job_name: exporter, static_configs: [{{targets: ['{}']}}]}}\n\
         - {{job_name: own, scrape_interval: 1s, file_sd_configs: [{{files: ['{own}']}}]}}\n\
         remote_write:\n",
        exporter.address
    );
    let messages = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"];
    for ((tenant, message), node) in TENANTS.iter().zip(messages).zip(&cluster.nodes) {
        text += &format!(
            "- {{url: 'http://{}/api/v1/receive', headers: {{THANOS-TENANT: {tenant}}}, \
             protobuf_message: {message}, send_native_histograms: true, send_exemplars: true, \
             metadata_config: {{send_interval: 1s}}, \
             queue_config: {{batch_send_deadline: 200ms, max_backoff: 500ms}}}}\n",
            node.at.write
        );
    }
    text
}

/// Paths and forms that both must answer alike.
type Question = (&'static str, Vec<(&'static str, String)>);

fn questions(end_ms: i64) -> Vec<Question> {
    let time = ("time", seconds(end_ms));
    let queries = QUERIES.map(|query| vec![("query", query.to_owned()), time.clone()]);
    let mut all: Vec<Question> = queries.into_iter().map(|form| ("/api/v1/query", form)).collect();
    let both = ("query", "took_seconds or rate(requests_total[1m])".to_owned());
    all.push(("/api/v1/query_exemplars", vec![both, ("end", seconds(end_ms))]));
    all.push(("/api/v1/metadata", vec![("metric", "took_seconds".to_owned())]));
    all
}

/// Without the tenant's label, and with series in one order.
fn plain(mut value: Value) -> Value {
    match &mut value {
        Value::Object(object) => {
            object.remove("tenant_id");
            object.values_mut().for_each(|inner| *inner = plain(inner.take()));
        }
        Value::Array(list) => {
            list.iter_mut().for_each(|inner| *inner = plain(inner.take()));
            list.sort_by_key(|inner| {
                [&inner["metric"], &inner["seriesLabels"]].map(Value::to_string)
            });
        }
        // The last digit of a computed value depends on the order of the additions.
        Value::String(text) => {
            *text = text.parse::<f64>().map_or(text.clone(), |number| format!("{number:.11e}"));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    value
}

fn assert_answers(cluster: &Cluster, expected: &[(Question, Value)], when: &str) {
    for ((path, form), theirs) in expected {
        for (node, tenant) in cluster.nodes.iter().flat_map(|node| TENANTS.map(|t| (node, t))) {
            let form = [&form[..], &[("tenant", tenant.to_owned())]].concat();
            wait_for(&format!("{form:?} at {} {when}", node.name), LIMIT, || {
                let ours = plain(ask_by_get(node.at.http, path, &form, &[])?.complete()?.data);
                (ours == *theirs).then_some(()).ok_or(format!("{ours}\nPrometheus: {theirs}"))
            });
        }
    }
}

#[test]
fn both_versions_give_the_answers_of_their_sender_after_a_crash_and_a_lost_disk() {
    let Some(program) = parts::program("prometheus3") else { return };
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let exporter = Exporter::serving(PROTOBUF, page);
    let own = cluster.folder().join("own.json");
    let text = configuration(&cluster, &exporter, &own.display().to_string());
    let flags = [
        "--enable-feature=native-histograms,exemplar-storage,metadata-wal-records",
        "--scrape.discovery-reload-interval=200ms",
    ];
    let mut prometheus = Prometheus::with_flags(&program, cluster.folder(), &text, &flags);
    prometheus.wait_ready();
    std::fs::write(own, format!(r#"[{{"targets": ["{}"]}}]"#, prometheus.address)).unwrap();
    let enough = format!("count_over_time(took_seconds[1m]) > {SCRAPES} and on () {}", QUERIES[6]);
    let end_ms = wait_for("scrapes", LIMIT, || {
        let end_ms = now_ms() - 1000;
        let found = instant(prometheus.address, &enough, Some(end_ms))?.series();
        if found.is_empty() { Err("too few".to_owned()) } else { Ok(end_ms) }
    });
    // A scrape has the time of its begin. Those before `end_ms` have ended when a later one has.
    let later = format!("count(timestamp(up) > {}) == 2", seconds(end_ms));
    wait_for("later scrapes", LIMIT, || {
        instant(prometheus.address, &later, None)?.series().pop().ok_or("none".to_owned())
    });
    let expected: Vec<(Question, Value)> = questions(end_ms)
        .into_iter()
        .map(|(path, form)| {
            let theirs = plain(ask_by_get(prometheus.address, path, &form, &[]).unwrap().data);
            assert!(theirs.to_string().len() > 60, "{form:?} has an empty answer: {theirs}");
            ((path, form), theirs)
        })
        .collect();
    assert_answers(&cluster, &expected, "at first");
    let log = prometheus.process.log_text();
    assert!(!log.contains("non-recoverable"), "{log}");
    drop(prometheus);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_answers(&cluster, &expected, "after kill -9");

    let lost = &mut cluster.nodes[0];
    lost.kill();
    std::fs::remove_dir_all(&lost.data).unwrap();
    lost.start();
    lost.wait_ready();
    assert_answers(&cluster, &expected, "after a lost disk");
}
