//! Each way to lose or hold up a sample fires a shipped alert, in each protocol. A node gets the
//! request, and promtool evaluates the alerts on the change of its metrics.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use tests::parts::{program, repository};

use super::protocols::{OTLP, Samples, endpoint_of};
use super::*;

const DAY_MS: i64 = 86_400_000;
/// Each tenant is named after the reason for which its request is refused.
const LIMITS: &str = "write:
  tenants:
    head_series_limit: {head_series_limit: 1}
    max_global_series_per_metric: {max_global_series_per_metric: 1}
    limit_exploding_metrics: {head_series_limit: 100, limit_exploding_metrics: true}
    max_label_names_per_series: {max_label_names_per_series: 1}
    max_label_name_length: {max_label_name_length: 9}
    max_label_value_length: {max_label_value_length: 9}
    max_labels_size_bytes: {max_labels_size_bytes: 20}
    max_native_histogram_buckets: {max_native_histogram_buckets: 1}
    size_bytes_limit: {request: {size_bytes_limit: 100}}
    series_limit: {request: {series_limit: 1}}
    samples_limit: {request: {samples_limit: 1}}
    ingestion_rate: {ingestion_rate: 1, ingestion_burst_size: 1}";

type Counters = BTreeMap<String, f64>;

/// One request, and the alert that it must fire.
#[derive(Clone)]
struct Case {
    reason: &'static str,
    alert: &'static str,
    user: &'static str,
    path: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
}

fn many(protocol: usize) -> Samples {
    let labels = |id: usize| {
        let id = format!("{protocol}{id:010}");
        write::labels(&[("__name__", "m"), ("identifier", &id)])
    };
    Samples::now(&Vec::from_iter((0..200).map(labels)))
}

fn case(protocol: usize, reason: &'static str, alert: &'static str, body: Vec<u8>) -> Case {
    let (path, content_type) = endpoint_of(protocol);
    let headers = vec![(TENANT_HEADER, reason), content_type];
    Case { reason, alert, user: "ops", path, headers, body }
}

fn rejected_samples(protocol: usize, conflict_ms: i64) -> Vec<Case> {
    let one = |pairs: &[(&str, &str)]| Samples::now(&[write::labels(pairs)]);
    let plain = one(&[("__name__", "m")]);
    let mut all = vec![
        ("too_old", Samples { time_ms: 1_000, ..plain.clone() }),
        ("too_new", Samples { time_ms: now_ms() + DAY_MS, ..plain.clone() }),
        (
            "conflict",
            Samples { time_ms: conflict_ms, value: 2.0 + protocol as f64, ..plain.clone() },
        ),
        ("invalid_histogram", Samples { value: -1.0, is_histogram: true, ..plain.clone() }),
        (
            "max_native_histogram_buckets",
            Samples { value: 2.0, is_histogram: true, ..plain.clone() },
        ),
        ("invalid_labels", one(&[("no", "name")])),
        ("invalid_tenant", one(&[("__name__", "m"), ("team", "../a")])),
    ];
    let limits = "head_series_limit max_global_series_per_metric limit_exploding_metrics \
        max_label_names_per_series max_label_name_length max_label_value_length \
        max_labels_size_bytes";
    all.extend(limits.split(' ').map(|limit| (limit, many(protocol))));
    let mut all = Vec::from_iter(all.into_iter().map(|(reason, it)| (reason, it.body(protocol))));
    if protocol == OTLP {
        let as_sum = String::from_utf8_lossy(&plain.body(OTLP)).replace("gauge", "sum");
        all.push(("otlp_temporality", as_sum.into()));
        all.push(("otlp_invalid_point", Samples { time_ms: 0, ..plain }.body(OTLP)));
    }
    let all = all.into_iter();
    let all = all.map(|(reason, body)| match reason {
        "conflict" => case(protocol, reason, "GranarySamplesConflict", body),
        _ => case(protocol, reason, "GranarySamplesRejected", body),
    });
    all.collect()
}

fn refused_requests(protocol: usize) -> Vec<Case> {
    let dropped =
        |reason| case(protocol, reason, "GranaryWritesDropped", many(protocol).body(protocol));
    let mut unsupported = dropped("unsupported_format");
    unsupported.headers.push(("Content-Encoding", "br"));
    let of_a = vec![(TENANT_HEADER, "a"), endpoint_of(protocol).1];
    vec![
        dropped("size_bytes_limit"),
        // Where a label can name tenants, these reject only the series of their own.
        Case { alert: "GranarySamplesRejected", ..dropped("series_limit") },
        Case { alert: "GranarySamplesRejected", ..dropped("samples_limit") },
        unsupported,
        Case { body: b"not a request".to_vec(), ..dropped("invalid_request") },
        Case { body: vec![b' '; 100_001], ..dropped("too_large") },
        Case { user: "b", headers: of_a.clone(), ..dropped("not_allowed") },
        Case { user: "nobody", headers: of_a.clone(), ..dropped("not_allowed") },
        Case { path: "/api/v1/mistyped", headers: of_a, ..dropped("wrong_path") },
        Case { alert: "GranaryTenantWritesRefused", ..dropped("ingestion_rate") },
    ]
}

fn counters(node: &Node) -> Counters {
    let page = call(node, "ops", "GET", "/metrics").body;
    let names = [
        "granary_http_requests_total",
        "granary_receive_requests",
        "granary_receive_samples",
        "granary_tenant_refusals",
    ];
    let lines = page.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    let pairs = lines.map(|line| line.rsplit_once(' ').expect("a series and a value"));
    pairs.map(|(series, value)| (series.to_owned(), value.parse().expect("a number"))).collect()
}

/// Sends requests until one is refused for its reason, and returns a test for promtool. Conflicts
/// and retries are repeated there.
fn promtool_test(node: &Node, mut next: impl FnMut() -> Case) -> Value {
    let (case, before, after, response) = wait_for("the expected response", LIMIT, || {
        let case = next();
        let before = counters(node);
        let target = ["POST", case.path];
        let response = request(node.at.write, case.user, target, &case.headers, &case.body)?;
        let after = counters(node);
        let reason = format!("reason=\"{}\"", case.reason);
        let is_counted =
            after.iter().any(|(it, n)| it.contains(&reason) && before.get(it) != Some(n));
        // The node first gets its share of a limit on series.
        let is_final = response.status != 503 || case.alert.ends_with("WritesRefused");
        if is_final && (is_counted || ["accepted", "outage"].contains(&case.reason)) {
            return Ok((case, before, after, response));
        }
        Err(format!("{}: {response:?}", case.reason))
    });
    let name = format!("{} with {:?}: {response:?}", case.reason, case.headers);
    let is_repeated = case.reason == "conflict" || case.alert.ends_with("WritesRefused");
    let mut input = vec![json!({"series": "granary_ready", "values": "1x20"})];
    for (series, after) in after {
        let was = before.get(&series).copied();
        // The deletion of a tenant resets its counters.
        let added = after - was.filter(|was| *was <= after).unwrap_or(0.0);
        if added == 0.0 && series.contains("reason=") {
            continue;
        }
        let first = was.map_or("_".to_owned(), |was| was.to_string());
        let values = match is_repeated {
            true => format!("{first} {after}+{added}x19"),
            false => format!("{} {after}x4", vec![first; 15].join(" ")),
        };
        input.push(json!({"series": series, "values": values}));
    }
    let severity = if case.reason == "outage" { "critical" } else { "warning" };
    let firing =
        format!("group by (alertname) (ALERTS{{alertstate='firing', severity='{severity}'}})");
    let labels = format!("{{alertname='{}'}}", case.alert);
    let expected = (!case.alert.is_empty()).then(|| json!({"labels": labels, "value": 1}));
    let check = json!({"expr": firing, "eval_time": "19m", "exp_samples": expected.as_slice()});
    json!({"name": name, "interval": "1m", "input_series": input, "promql_expr_test": [check]})
}

#[test]
fn each_refusal_in_each_protocol_fires_an_alert_and_an_accepted_write_fires_none() {
    let Some(promtool) = program("promtool") else { return };
    let flags = ["--receive.split-tenant-label-name=team", "--receive.request-bytes-max=100000"];
    let cluster = start_nodes(1, LIMITS, &flags);
    let node = &cluster.nodes[0];
    let first = Samples::now(&[write::labels(&[("__name__", "m")])]);
    for tenant in ["a", "conflict"] {
        post(node, "ops", write::RECEIVE, &[(TENANT_HEADER, tenant)], &first.body(0));
    }
    // This uses up the rate for minutes.
    send(node, "ops", "ingestion_rate", &many(9).series);
    let mut tests = Vec::new();
    for protocol in 0..3 {
        let mut cases = rejected_samples(protocol, first.time_ms);
        cases.extend(refused_requests(protocol));
        cases.push(case(protocol, "accepted", "", many(protocol).body(protocol)));
        tests.extend(cases.iter().map(|case| promtool_test(node, || case.clone())));
    }
    judge(&promtool, &cluster, &tests);
}

#[test]
fn refusals_that_take_a_fault_fire_an_alert_in_each_protocol() {
    let Some(promtool) = program("promtool") else { return };
    let mut cluster = start("write: {global: {max_tenants: 1}}", &[]);
    let mut tests = Vec::new();
    let mut refuse = |node: &Node, tenant, reason, alert| {
        tests.extend((0..3).map(|protocol| {
            let mut case = case(protocol, reason, alert, many(protocol).body(protocol));
            case.headers[0].1 = tenant;
            promtool_test(node, || case.clone())
        }));
    };
    assert_eq!(send(&cluster.nodes[2], "a", "a", &many(9).series).status, 204);
    refuse(&cluster.nodes[2], "b", "max_tenants", "GranaryTenantWritesRefused");
    // The deletion waits for this node.
    cluster.nodes[0].kill();
    let login = format!("--http.config.file={}", cluster.folder().join("login.yml").display());
    wait_for("the deletion to begin", LIMIT, || {
        let output = cluster.nodes[2].ask(&["tenant", "delete", "a", "--yes", &login]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    refuse(&cluster.nodes[2], "a", "tenant_deleted", "GranaryTenantWritesRefused");
    cluster.nodes[1].kill();
    wait_for("the lease to end", LIMIT, || {
        let status = call(&cluster.nodes[2], "ops", "GET", "/-/ready").status;
        if status == 503 { Ok(()) } else { Err(status.to_string()) }
    });
    refuse(&cluster.nodes[2], "c", "outage", "GranaryWritesRefused");
    judge(&promtool, &cluster, &tests);
}

#[test]
fn a_full_head_fires_an_alert_in_each_protocol() {
    let Some(promtool) = program("promtool") else { return };
    let cluster = start_nodes(1, "write: {}", &["--head.bytes-max=16MiB"]);
    let mut ids = 0..;
    let mut next = |protocol| {
        let series = ids.by_ref().take(1_000).map(|id: u64| format!("{id:01000}"));
        let series =
            Vec::from_iter(series.map(|id| write::labels(&[("__name__", "m"), ("n", &id)])));
        case(protocol, "head_full", "GranarySamplesRejected", Samples::now(&series).body(protocol))
    };
    let tests = [0, 1, OTLP].map(|protocol| promtool_test(&cluster.nodes[0], || next(protocol)));
    judge(&promtool, &cluster, &tests);
}

fn judge(promtool: &Path, cluster: &Cluster, tests: &[Value]) {
    let rules = [repository().join("deploy/alerts/granary.yaml")];
    let file = cluster.folder().join("tests.json");
    let text = json!({"rule_files": rules, "tests": tests}).to_string();
    std::fs::write(&file, text).expect("the folder is writable");
    let output = Command::new(promtool).args(["test", "rules"]).arg(file).output();
    let output = output.expect("promtool starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
