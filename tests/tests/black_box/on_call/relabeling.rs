//! Relabel rules give the series that Prometheus gives, in each protocol and for each tenant.

use std::fmt::Write;

use proto::Times;
use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{RequestWriter, Series};
use tests::exporter::Exporter;
use tests::parts::program;
use tests::prometheus::Prometheus;

use super::protocols::{JSON, VERSION_2, attribute, send_by};
use super::*;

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
    let usage = get(&cluster.nodes[0], "a", "/api/v1/granary/usage").to_string();
    assert!(usage.contains("invalid_tenant") && !usage.contains("namespace"), "{usage}");
}

fn of_team(team: &str) -> Labels {
    write::labels(&[("__name__", "m"), ("team", team)])
}

#[test]
fn a_tenant_that_finds_no_room_or_has_no_header_holds_up_no_other() {
    let flags = ["--receive.split-tenant-label-name=team"];
    let limits = "write: {global: {max_tenants: 2}, default: {request: {size_bytes_limit: 90000}}}";
    let cluster = start(limits, &flags);
    let node = &cluster.nodes[0];
    // Enough series that each node gets some of both tenants.
    let series = ["a", "b"].into_iter().flat_map(|team| {
        (0..40).map(move |n| {
            write::labels(&[("__name__", "m"), ("team", team), ("n", &n.to_string())])
        })
    });
    let body = write::body(&Vec::from_iter(series.map(|it| (it, vec![(now_ms(), 1.0)]))));
    let without_header = post(node, "ab", write::RECEIVE, &[], &body);
    assert_eq!(without_header.status, 204, "{without_header:?}");
    let body = write::body(&[(of_team(""), vec![(now_ms(), 1.0)])]);
    let unnamed = post(node, "ab", write::RECEIVE, &[], &body);
    assert!(unnamed.status == 400 && unnamed.body.contains("names its tenant"), "{unnamed:?}");
    let body = write::body(&vec![(of_team("a"), vec![(now_ms(), 1.0)]); 3_000]);
    assert_eq!(post(node, "ab", write::RECEIVE, &[], &body).status, 413);

    let teams = (0..1_001).map(|team| of_team(&team.to_string())).chain([of_team("b")]);
    let response = send(node, "ops", "a", &Vec::from_iter(teams));
    assert!(response.status == 400 && response.body.contains("max_tenants"), "{response:?}");
    assert_eq!(["a", "b"].map(|user| stored(node, user, "m").len()), [40, 41]);
    let rejected = metric_values(&cluster, "granary_receive_samples_rejected_total");
    assert_eq!(rejected.iter().sum::<f64>(), 1_002.0);
}

/// A request with a delta at one time for each name, value and set of attributes.
fn deltas(time_ms: i64, all: &[(&str, i64, Value)]) -> Vec<u8> {
    let metrics = all.iter().map(|(name, value, attributes)| {
        let time = time_ms * 1_000_000 + 1;
        let point = json!({"timeUnixNano": time, "asInt": value, "attributes": attributes});
        let sum = json!({"aggregationTemporality": 1, "dataPoints": [point]});
        json!({"name": name, "description": "Some help.", "sum": sum})
    });
    let scopes = [json!({"metrics": Vec::from_iter(metrics)})];
    json!({"resourceMetrics": [{"scopeMetrics": scopes}]}).to_string().into()
}

#[test]
fn merged_deltas_add_up_and_metadata_follows_its_series() {
    let limits = "write: {default: {metric_relabel_configs: [{action: labeldrop, regex: user}]}}";
    let cluster = start_nodes(1, limits, &["--receive.split-tenant-label-name=team"]);
    let node = &cluster.nodes[0];
    let of = |team, user| json!([attribute("team", team), attribute("user", user)]);
    let time_ms = now_ms();
    let first = [
        ("logins_total", 1, of("a", "x")),
        ("logins_total", 1, of("a", "y")),
        ("logins_total", 5, of("a", "z")),
        ("secrets_total", -1, of("b", "x")),
        ("secrets_total", -1, of("b", "y")),
    ];
    let second = [("logins_total", 1, of("a", "w"))];
    for points in [&first[..], &second, &first] {
        let body = deltas(time_ms, points);
        let response = post(node, "ab", "/v1/metrics", &[JSON, (TENANT_HEADER, "a")], &body);
        assert_eq!((response.status, &*response.body), (200, "{}"));
    }
    for (user, own, expected) in [("a", "logins_total", "8"), ("b", "secrets_total", "-2")] {
        let sum = query::answer(instant(node, user, &format!("sum_over_time({own}[5m])")));
        assert_eq!(sum.expect("a response").series()[0].points[0].1, expected);
        let metadata = get(node, user, "/api/v1/metadata");
        assert_eq!(Vec::from_iter(metadata["data"].as_object().unwrap().keys()), [own]);
    }
}

#[test]
fn deltas_stay_deltas_and_the_preview_knows_all_readers() {
    let keeping = "{action: labelkeep, regex: '__name__|job|instance|route'}";
    let cluster =
        start(&format!("write: {{default: {{metric_relabel_configs: [{keeping}]}}}}"), &[]);
    let node = &cluster.nodes[0];
    let points = (1..=10)
        .map(|ago| json!({"timeUnixNano": (now_ms() - ago * 10_000) * 1_000_000, "asInt": 5}));
    let points = Vec::from_iter(points);
    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
    let metrics = [json!({"name": "orders_total", "sum": sum})];
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    assert_eq!(post(node, "a", "/v1/metrics", &[JSON], body.to_string().as_bytes()).status, 200);
    let increase = query::answer(instant(node, "a", "increase(orders_total[5m])"));
    assert_eq!(increase.expect("a response").series()[0].points[0].1, "50");

    let series = ["target_info", "owner"].map(|name| write::labels(&[("__name__", name)]));
    assert_eq!(send(node, "a", "a", &series).status, 204);
    let annotations = json!({"summary": "{{ query \"owner\" | len }}"});
    add_group(
        node,
        "a",
        &json!({"name": "g", "rules": [
            {"record": "with_info", "expr": "info(x)"},
            {"alert": "Templated", "expr": "x", "annotations": annotations},
            {"record": "unrelated", "expr": "x"},
        ]}),
    );
    let file = cluster.folder().join("next.yml");
    let dropping = "write: {tenants: {a: {metric_relabel_configs: [
        {source_labels: [__name__], regex: target_info|owner, action: drop}]}}}";
    std::fs::write(&file, dropping).expect("the folder is writable");
    let flag = format!("--receive.limits-config-file={}", file.display());
    wait_for("both readers in the preview", LIMIT, || {
        let preview = run(&cluster, &["config", "check", &flag, "--preview"]);
        let named = ["with_info", "Templated", "unrelated"].map(|rule| preview.contains(rule));
        if named == [true, true, false] { Ok(()) } else { Err(preview) }
    });
}
