//! Relabel rules give the series that Prometheus gives, in each protocol and for each tenant.

use std::fmt::Write;

use proto::Times;
use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{RequestWriter, Series};
use tests::exporter::Exporter;
use tests::parts::program;
use tests::prometheus::Prometheus;

use super::*;

const VERSION_2: (&str, &str) =
    ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");

/// Every action, and the corners of their templates.
const RULES: &str = r"[
  {source_labels: [__name__, code], regex: 'm_1;5..', action: drop},
  {source_labels: [path], regex: '/api/(?P<version>v\d)/(.*)',
   target_label: api_$version, replacement: '${2}_x$1x'},
  {source_labels: [missing], target_label: code},
  {regex: 'k8s_(.+)', action: labelmap},
  {regex: 'k8s_.*', action: labeldrop},
  {source_labels: [app, path], separator: '', target_label: upper, action: uppercase},
  {source_labels: [upper], target_label: Lower, action: lowercase},
  {source_labels: [id], modulus: 3, target_label: shard, action: hashmod},
  {source_labels: [shard], target_label: id, action: dropequal},
  {source_labels: [app], target_label: app, action: keepequal},
  {source_labels: [__name__], regex: 'm_(\d)|other',
   target_label: __name__, replacement: 'renamed_$1'},
  {source_labels: [id], regex: '.|[12].', action: keep},
  {regex: 'job|instance|[^ji].*|id', action: labelkeep}]";

fn page(_: u64) -> Vec<u8> {
    let mut page = String::new();
    for id in 0..40 {
        let code = [200, 404, 500][id % 3];
        let path = ["/api/v1/größe", "/api/v2/", "/", "a\\nb", ""][id % 5];
        let labels =
            format!("id=\"{id}\",code=\"{code}\",path=\"{path}\",k8s_app=\"Web{}\"", id % 2);
        writeln!(page, "m_{}{{{labels},junk=\"1\"}} 1", id % 4).expect("a string has room");
    }
    page.into()
}

fn version_2(series: &[Labels]) -> Vec<u8> {
    let mut request = RequestWriter::default();
    let samples = [(Times::at(now_ms()), 1.0)];
    series
        .iter()
        .for_each(|it| request.series(it, Series { samples: &samples, ..Series::default() }));
    write::compressed(&request.to_bytes())
}

fn otlp(series: &[Labels]) -> Vec<u8> {
    let metrics = series.iter().map(|labels| {
        let attributes = labels.iter().filter(|(name, _)| *name != "__name__");
        let attributes =
            attributes.map(|(key, it)| json!({"key": key, "value": {"stringValue": it}}));
        let time = (now_ms() * 1_000_000).to_string();
        let attributes = Vec::from_iter(attributes);
        let point = json!({"attributes": attributes, "timeUnixNano": time, "asDouble": 1.0});
        json!({"name": labels.metric_name(), "gauge": {"dataPoints": [point]}})
    });
    let metrics = Vec::from_iter(metrics);
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string().into()
}

/// Writes as `user` in one of the three protocols.
fn send_by(protocol: usize, node: &Node, user: &str, tenant: &str, series: &[Labels]) -> Response {
    let tenant_header = (TENANT_HEADER, tenant);
    let json = ("Content-Type", "application/json");
    match protocol {
        0 => send(node, user, tenant, series),
        1 => post(node, user, write::RECEIVE, &[tenant_header, VERSION_2], &version_2(series)),
        _ => post(node, user, "/v1/metrics", &[tenant_header, json], &otlp(series)),
    }
}

fn scraped(server: &Prometheus, selector: &str) -> Vec<Labels> {
    wait_for("a scrape", LIMIT, || {
        let series = query::instant(server.address, selector, None)?.series().into_iter();
        let labels = series.map(|it| it.labels.into_iter().filter(|(name, _)| name != "job"));
        let mut all =
            Vec::from_iter(labels.map(|it| Labels::from_pairs(it).expect("valid labels")));
        all.sort();
        if all.is_empty() { Err("no series".to_owned()) } else { Ok(all) }
    })
}

#[test]
fn each_protocol_gives_the_series_of_prometheus() {
    let Some(prometheus) = program("prometheus") else { return };
    let cluster = start(&format!("write: {{default: {{metric_relabel_configs: {RULES}}}}}"), &[]);
    let exporter = Exporter::serving("text/plain", page);
    let target =
        format!("scrape_interval: 500ms, static_configs: [{{targets: ['{}']}}]", exporter.address);
    let configuration = format!(
        "scrape_configs: [{{job_name: sent, {target}}}, \
         {{job_name: relabeled, {target}, metric_relabel_configs: {RULES}}}]"
    );
    let mut server = Prometheus::configured(&prometheus, cluster.folder(), &configuration);
    server.wait_ready();
    let sent = scraped(&server, "{job='sent', id!=''}");
    let expected = scraped(&server, "{job='relabeled', id!=''}");
    assert!((10..sent.len()).contains(&expected.len()), "{expected:?}");
    for (protocol, node) in cluster.nodes.iter().enumerate() {
        let tenant = format!("t{protocol}");
        let response = send_by(protocol, node, "ops", &tenant, &sent);
        assert!(response.is_success(), "{response:?}");
        let selector = format!("{{tenant_id='{tenant}', id!=''}}");
        let found = stored(node, "ops", &selector);
        assert_eq!(found, expected, "protocol {protocol}");
    }

    let mut request = RequestWriter::default();
    let times = Times::at(now_ms());
    let series = Series {
        samples: &[(times, 1.0), (Times::at(1), 1.0)],
        histograms: &[(times, FlatHistogram::default())],
        exemplars: &[proto::Exemplar { timestamp_ms: 1, value: 1.0, labels: Labels::empty() }],
        ..Series::default()
    };
    request.series(&write::labels(&[("__name__", "m_1"), ("code", "503")]), series);
    let body = write::compressed(&request.to_bytes());
    let response = post(&cluster.nodes[0], "a", write::RECEIVE, &[VERSION_2], &body);
    let written = ["Samples", "Histograms", "Exemplars"]
        .map(|kind| response.header(&format!("X-Prometheus-Remote-Write-{kind}-Written")));
    assert_eq!((response.status, written), (204, ["2", "1", "1"].map(Some)));
}

#[test]
fn a_label_names_the_tenant_if_the_user_may_write_as_it() {
    let limits = "write: {tenants: {b: {metric_relabel_configs: [
        {source_labels: [__meta_tenant_id], target_label: seen}]}}}";
    let rules = "--receive.relabel-config=[{source_labels: [namespace], target_label: team}, \
                 {source_labels: [namespace], regex: noise, action: drop}]";
    let cluster = start(limits, &[rules, "--receive.split-tenant-label-name=team"]);
    for (protocol, node) in cluster.nodes.iter().enumerate() {
        let name = format!("m{protocol}");
        let of = |namespace| write::labels(&[("__name__", &name), ("namespace", namespace)]);
        let sent = ["", "a", "b", "c", "../a", "noise"].map(of);
        let response = send_by(protocol, node, "ab", "a", &sent);
        let parts = ["2 samples can never", "may not write as c", "not a valid tenant name"];
        assert!(parts.iter().all(|part| response.body.contains(part)), "{response:?}");
        assert_eq!(stored(node, "a", &name), [of(""), of("a")]);
        let of_b = write::labels(&[("__name__", &name), ("namespace", "b"), ("seen", "b")]);
        assert_eq!(stored(node, "b", &name), [of_b]);
        assert_eq!(stored(node, "ops", &name).len(), 3);
    }
    let dropped = metric_values(&cluster, "granary_tenant_relabel_dropped_samples_total");
    assert_eq!(dropped, [1.0; 3]);
    let many = (0..1_001)
        .map(|team| write::labels(&[("__name__", "m"), ("namespace", &team.to_string())]));
    let refused = send(&cluster.nodes[0], "ops", "a", &Vec::from_iter(many));
    assert!(refused.status == 413 && refused.body.contains("1000 tenants"), "{refused:?}");
}
