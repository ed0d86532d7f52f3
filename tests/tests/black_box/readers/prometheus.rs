//! Real Prometheus servers read by remote read and scrape `/federate`. Version 2 asks for samples,
//! and version 3 for chunks.

use std::path::Path;

use proto::histogram::{CUSTOM_SCHEMA, FlatHistogram};
use proto::remote_write::RequestWriter;
use serde_json::Value;
use tests::clock::{now_ms, wait_for};
use tests::http::Framing;
use tests::prometheus::Prometheus;
use tests::{ClusterPlan, Node, parts, query, write};

use super::{LIMIT, result_of, samples_of, send, start_with_thanos_bucket};

const PROGRAMS: [&str; 2] = ["prometheus", "prometheus3"];

fn start(program: &Path, folder: &Path, configuration: &str) -> Prometheus {
    let folder = folder.join(program.file_name().expect("a program has a name"));
    let mut server = Prometheus::configured(program, &folder, configuration);
    server.wait_ready();
    server
}

fn reading(node: &Node) -> String {
    format!("remote_read: [{{url: 'http://{}/api/v1/read', read_recent: true}}]\n", node.at.http)
}

fn federating(node: &Node, metric: &str) -> String {
    format!(
        "scrape_configs: [{{job_name: f, scrape_interval: 100ms, honor_labels: true, \
         metrics_path: /federate, params: {{'match[]': [{metric}]}}, \
         static_configs: [{{targets: ['{}']}}]}}]\n",
        node.at.http
    )
}

#[test]
fn prometheus_reads_and_federates_what_was_written() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    let times = (0..300).map(|n| (end_ms - 300_000 + n * 1000, n as f64));
    let odd = "a \"quoted\"\nline \\ é";
    let written = [
        (write::labels(&[("__name__", "m"), ("job", odd)]), times.collect()),
        (write::labels(&[("__name__", "m"), ("job", "infinite")]), vec![(end_ms, f64::INFINITY)]),
    ];
    send(node, "a", &written);
    send(node, "b", &written[1..]);
    let configuration = reading(node).replace("/read'", "/read?tenant=a'");
    let federation = federating(node, "m");
    let programs = Vec::from_iter(PROGRAMS.into_iter().filter_map(parts::program));
    let folder = cluster.folder().join("scrapers");
    let scrapers = Vec::from_iter(programs.iter().map(|one| start(one, &folder, &federation)));
    for program in &programs {
        let reader = start(program, cluster.folder(), &configuration);
        // Prometheus 2 includes the start of a range, so no sample lies there.
        let text = "m[200500ms]";
        let expected = samples_of(&result_of(node.at.http, text, end_ms, &[("tenant", "a")]));
        assert_eq!(expected.len(), 2);
        assert_eq!(samples_of(&result_of(reader.address, text, end_ms, &[])), expected);
    }
    let mut latest = samples_of(&result_of(node.at.http, "m[1h]", end_ms, &[]));
    latest.values_mut().for_each(|samples| *samples = samples.split_off(samples.len() - 1));
    for scraper in scrapers {
        wait_for("a scrape", LIMIT, || {
            let found = samples_of(&result_of(scraper.address, "m[1h]", end_ms, &[]));
            (found == latest).then_some(()).ok_or(format!("{found:?}"))
        });
    }
}

#[test]
fn prometheus_reads_native_histograms() {
    let Some(program) = parts::program("prometheus3") else { return };
    let Some((cluster, _)) = start_with_thanos_bucket() else { return };
    let node = &cluster.nodes[0];
    let time_ms = 1_787_907_600_123;
    let text = "rpc_duration_seconds[5h]";
    let expected = result_of(node.at.http, text, time_ms, &[]);
    assert!(expected[0]["histograms"].is_array());
    let reader = start(&program, cluster.folder(), &reading(node));
    let found = result_of(reader.address, text, time_ms, &[]);
    assert_eq!(samples_of(&found), samples_of(&expected));
    assert_eq!(counts_of(&found), counts_of(&expected));
}

/// The counts of the buckets of the first series' first histogram.
fn counts_of(result: &[Value]) -> Vec<Value> {
    let buckets = result[0]["histograms"][0][1]["buckets"].as_array().expect("buckets");
    buckets.iter().map(|bucket| bucket[3].clone()).collect()
}

/// Writes an exponential histogram, one without observations, and one with custom buckets.
fn write_histograms(node: &Node, time_ms: i64) {
    let some = FlatHistogram { count: 6.0, sum: 2.5, ..FlatHistogram::default() };
    let positive = vec![(0, 1.0), (2, 3.0)];
    let exponential = FlatHistogram { positive, negative: vec![(1, 2.0)], ..some.clone() };
    let positive = vec![(0, 1.0), (2, 3.0), (3, 2.0)];
    let custom_values = vec![0.5, 1.5, 2.5];
    let custom = FlatHistogram { schema: CUSTOM_SCHEMA, positive, custom_values, ..some };
    let mut request = RequestWriter::default();
    for (job, histogram) in [("a", exponential), ("b", FlatHistogram::default()), ("c", custom)] {
        let labels = write::labels(&[("__name__", "h"), ("job", job)]);
        request.histograms(&labels, &[(time_ms, histogram)]);
    }
    let body = write::compressed(request.as_bytes());
    wait_for("a write", LIMIT, || {
        let response = write::post(node.at.write, None, &body, Framing::Length)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

#[test]
fn federation_carries_native_histograms_in_protobuf_and_custom_buckets_in_both_formats() {
    let Some(program) = parts::program("prometheus3") else { return };
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let time_ms = now_ms();
    write_histograms(node, time_ms);
    let configuration = federating(node, "h");
    let by_text = start(&program, cluster.folder(), &configuration);
    let flags = ["--enable-feature=native-histograms"];
    let by_protobuf = Prometheus::with_flags(&program, cluster.folder(), &configuration, &flags);
    for scraper in [&by_text, &by_protobuf] {
        let buckets = wait_for("a scrape", LIMIT, || {
            let found = query::instant(scraper.address, "h_bucket", Some(time_ms))?.by_label("le");
            if found.is_empty() { Err("none".to_owned()) } else { Ok(found) }
        });
        let buckets = Vec::from_iter(buckets.iter().map(|(le, count)| format!("{le}:{count}")));
        assert_eq!(buckets, ["+Inf:6", "0.5:1", "1.5:1", "2.5:4"]);
    }
    let [found, expected] = [by_protobuf.address, node.at.http].map(|http| {
        let mut result = result_of(http, r#"h{job!="c"}"#, time_ms, &[("tenant_label", "true")]);
        result.sort_by_key(|series| series["metric"].to_string());
        result
    });
    assert_eq!((found.len(), found), (2, expected));
}
