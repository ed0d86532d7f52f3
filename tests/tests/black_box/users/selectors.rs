//! On every route, a user whom selectors restrict gets what a node with only the permitted series
//! returns, or 403. `tidy` fails for a route that this file lacks.

use std::net::SocketAddr;
use std::path::PathBuf;

use futures::TryStreamExt;
use proto::record::{MetadataEntry, MetricType};
use proto::remote_write::RequestWriter;
use proto::thanos::exemplars_client::ExemplarsClient;
use proto::thanos::info::{InfoRequest, info_client::InfoClient};
use proto::thanos::metadata_client::MetadataClient;
use proto::thanos::status_client::StatusClient;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{ExemplarsRequest, LabelNamesRequest, LabelValuesRequest};
use proto::{Exemplar, Labels, Regexes};
use query::syntax::{ExprKind, parse_filter};
use serde_json::Value;
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::promql::compare::{Reply, compare};
use tests::promql::data::{self, SPAN_MS, TENANT};
use tests::promql::generator::{Generator, Times};
use tests::promql::random::Random;
use tests::query::{form_text, seconds};
use tests::samples::Written;
use tests::{Cluster, ClusterPlan, Node, ports, write};
use tonic::Code;

use super::{ARRIVAL_LIMIT, digest_of};
use crate::readers::{client, remote_read_of};

/// Only hidden series have this text.
const SECRET: &str = "classified";
const QUESTIONS: usize = 150;

/// The selectors of the users `u0` and so on, and those that a proxy adds.
const CASES: [(&[&str], &[&str]); 3] = [
    (&[r#"{job="api"}"#, r#"{instance=~"a|b", code!="500"}"#], &[]),
    (&[], &[r#"{job!="web"}"#]),
    (&[r#"{job=~"api|db"}"#, "temperature"], &[r#"{instance!="b"}"#, r#"{__name__="up"}"#]),
];

/// These return what the other node returns.
const SAME: &[&str] = &[
    "/api/v1/query?query=info(up)",
    "/api/v1/query?query=absent(up{job=\"web\",instance=\"c\"})",
    "/api/v1/query?query=up*on()up",
    "/api/v1/query?query=count({__name__=~\".%2B\"})by(__name__)",
    "/api/v1/query_range?query=sum(rate(requests_total[5m]))&step=600",
    "/api/v1/series?match[]={__name__=~\".%2B\"}",
    "/api/v1/labels?",
    "/api/v1/labels?match[]=up",
    "/api/v1/label/__name__/values?",
    "/api/v1/label/tenant_id/values?",
    "/api/v1/label/level/values?",
    "/api/v1/label/job/values?match[]={instance=\"c\"}",
    "/api/v1/query_exemplars?query={__name__=~\".%2B\"}",
    "/api/v1/read?",
    "/federate?match[]=target_info",
    "/api/v1/format_query?query=up",
    "/api/v1/parse_query?query=up",
    "/api/v1/features?",
    "/api/v1/targets?",
    "/api/v1/targets/metadata?",
    "/api/v1/scrape_pools?",
    "/api/v1/status/walreplay?",
    "/api/v1/status/config?",
];

/// These show nothing of hidden series, but differ from node to node or from user to user.
const WITHOUT_SERIES: &str = "/api/v1/status/buildinfo /api/v1/status/runtimeinfo \
    /api/v1/status/usage /api/v1/status/usage?by=job /api/v1/status/usage?by=instance \
    /api/v1/status/flags /api/v1/granary/whoami /api/v1/granary/login /api/v1/granary/session \
    /api/v1/granary/logout /login /login/callback /login-with-password /-/healthy /-/ready / /graph";

const FORBIDDEN: &str = "/api/v1/metadata /api/v1/rules /api/v1/alerts /api/v1/alertmanagers \
    /api/v1/stores /api/v1/status/tsdb /api/v1/status/%74sdb /api/v1/status/metric_names_stats \
    /api/v1/status/active_queries /api/v1/status/top_queries /api/v1/status/new /metrics /-/reload \
    /config/v1/rules /prometheus/config/v1/rules/n/g /debug/pprof/profile \
    /api/v1/admin/tsdb/delete_series /api/v1/admin/tsdb/cancel_delete_request \
    /api/v1/admin/tsdb/clean_tombstones /api/v1/granary/status /api/v1/granary/usage \
    /api/v1/granary/blocks /api/v1/granary/queries/0/cancel /api/v1/granary/tenants \
    /api/v1/write /api/v1/push /api/v1/cardinality/label_names \
    /api/v1/cardinality/label_values /api/v1/cardinality/active_series \
    /api/v1/granary/tenants/a/route /api/v1/granary/tenants/a/unroute \
    /api/v1/granary/tenants/a/delete /api/v1/granary/ring /api/v1/granary/ring/a \
    /api/v1/granary/ring/a/accept-loss /api/v1/granary/nodes/a/drain \
    /api/v1/granary/nodes/a/undrain /api/v1/granary/nodes/a/remove /api/v1/granary/bucket \
    /api/v1/granary/bucket/adopt /api/v1/granary/bucket/claim /api/v1/granary/bucket/compact \
    /api/v1/granary/bucket/own /api/v1/granary/bucket/plan /api/v1/granary/bucket/forget \
    /api/v1/granary/bucket/release /api/v1/granary/bucket/trash /api/v1/granary/bucket/trash/keep \
    /api/v1/granary/cluster/restore /api/v1/granary/rules/backfill \
    /api/v1/granary/rules/backfill/results /api/v1/granary/retention/apply /api/v1/granary/snapshot";

/// No user with selectors may write.
const WRITES: &str = "/api/v1/receive /api/v1/write /api/v1/push /api/v1/otlp/v1/metrics \
    /api/v1/otlp /otlp/v1/metrics /v1/metrics";

fn users(has_selectors: bool) -> String {
    let mut text = format!(
        "users:\n- {{username: w, bearer_token_sha256: '{}', tenants: ['*'], permissions: [write]}}\n",
        digest_of("w")
    );
    for (number, (own, _)) in CASES.iter().enumerate().filter(|_| has_selectors) {
        let selectors =
            if own.is_empty() { String::new() } else { format!(", selectors: {own:?}") };
        text += &format!(
            "- {{username: u{number}, bearer_token_sha256: '{}', tenants: ['*'], \
             permissions: [read]{selectors}}}\n",
            digest_of(&format!("u{number}"))
        );
    }
    text
}

fn allows(selectors: &[&str], labels: &Labels) -> bool {
    selectors.is_empty()
        || selectors.iter().any(|text| {
            let parsed = parse_filter(text, &mut Regexes::default()).expect("a selector");
            let ExprKind::Selector(selector) = parsed.kind else { panic!("{text}") };
            selector.matchers.iter().all(|it| it.matches(labels.get(it.name()).unwrap_or("")))
        })
}

/// A node, and the headers of a user.
struct Reader {
    http: SocketAddr,
    thanos: SocketAddr,
    headers: Vec<(&'static str, String)>,
}

impl Reader {
    fn send(&self, address: SocketAddr, method: &str, path: &str, body: &[u8]) -> Response {
        let headers = Vec::from_iter(self.headers.iter().map(|(name, value)| (*name, &**value)));
        let path = path.replace('"', "%22");
        let request =
            Request { method, path: &path, headers: &headers, body, framing: Framing::Length };
        http::send(address, &request).expect("a response")
    }

    fn get(&self, path: &str) -> Response {
        match path.starts_with("/api/v1/read") {
            // Nodes end chunks at different samples, and these series have only one.
            true => self.send(self.http, "POST", path, &remote_read_of("target_info")),
            false => self.send(self.http, "GET", path, &[]),
        }
    }

    fn with<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        for (name, value) in &self.headers {
            request.metadata_mut().append(*name, value.parse().expect("ASCII"));
        }
        request
    }

    /// The responses of /thanos.Store/Series, /thanos.Store/LabelNames, /thanos.Store/LabelValues,
    /// /thanos.Exemplars/Exemplars and /thanos.info.Info/Info.
    async fn through_thanos(&self) -> Result<String, tonic::Status> {
        let channel = client::plain(self.thanos);
        let mut store = StoreClient::new(channel.clone());
        let series = client::series(&channel, self.with(client::request("up"))).await?;
        let names = LabelNamesRequest { end: i64::MAX, ..<_>::default() };
        let names = store.label_names(self.with(names)).await?.into_inner();
        let values = LabelValuesRequest { label: "job".into(), end: i64::MAX, ..<_>::default() };
        let values = store.label_values(self.with(values)).await?.into_inner();
        let exemplars = ExemplarsRequest { query: "up".into(), end: i64::MAX, ..<_>::default() };
        let exemplars =
            ExemplarsClient::new(channel.clone()).exemplars(self.with(exemplars)).await?;
        let exemplars: Vec<_> = exemplars.into_inner().try_collect().await?;
        let info = InfoClient::new(channel).info(self.with(InfoRequest {})).await?.into_inner();
        Ok(format!("{:?}", (series.samples(0, i64::MAX), names, values, exemplars, info)))
    }

    /// The codes of /thanos.Metadata/MetricMetadata and /thanos.Status/TSDBStatistics.
    async fn refusals_of_thanos(&self) -> [Option<Code>; 2] {
        let channel = client::plain(self.thanos);
        let metadata = self.with(proto::thanos::MetricMetadataRequest::default());
        let metadata = MetadataClient::new(channel.clone()).metric_metadata(metadata).await.err();
        let statistics = self.with(proto::thanos::TsdbStatisticsRequest::default());
        let statistics = StatusClient::new(channel).tsdb_statistics(statistics).await.err();
        [metadata, statistics].map(|status| Some(status?.code()))
    }
}

/// The first node has the StoreAPI. `before` runs on the others.
fn start(count: usize, has_users: bool, before: Option<PathBuf>) -> (Cluster, SocketAddr) {
    let mut cluster = ClusterPlan::of(count).make();
    let folder = cluster.folder().to_owned();
    let thanos = ports::free();
    cluster.nodes[0].flags.push(format!("--thanos.address={thanos}"));
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        node.program = before.clone().filter(|_| number > 0);
        let path = folder.join(format!("web-{number}.yml"));
        std::fs::write(&path, users(node.program.is_none())).expect("the folder is writable");
        node.flags.extend(has_users.then(|| format!("--http.config={}", path.display())));
        node.start();
    }
    cluster.nodes.iter_mut().for_each(|node| drop(node.wait_log("msg=ready", ARRIVAL_LIMIT)));
    (cluster, thanos)
}

fn load(node: &Node, series: &[Written]) {
    let mut request = RequestWriter::default();
    for (labels, samples) in series {
        request.series(labels, samples);
        let trace = write::labels(&[("trace_id", labels.get("level").unwrap_or("open"))]);
        let timestamp_ms = samples.last().map_or(0, |(time_ms, _)| *time_ms);
        request.exemplars(labels, &[Exemplar { timestamp_ms, value: 1.0, labels: trace }]);
        request.metadata(&MetadataEntry {
            family: labels.get("__name__").unwrap_or_default().to_owned(),
            metric_type: MetricType::Gauge,
            help: labels.get("level").unwrap_or_default().to_owned(),
            unit: String::new(),
        });
    }
    let headers = [
        ("authorization", "Bearer w"),
        (write::TENANT_HEADER, TENANT),
        ("content-encoding", "snappy"),
    ];
    let headers = headers.map(|(name, value)| (name, value.to_owned())).into();
    let writer = Reader { http: node.at.http, thanos: node.at.http, headers };
    wait_for("the write", ARRIVAL_LIMIT, || {
        let body = write::compressed(request.as_bytes());
        let response = writer.send(node.at.write, "POST", write::RECEIVE, &body);
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn all_series(seed: u64, base_ms: i64) -> Vec<Written> {
    let mut all = data::series(seed, base_ms);
    for job in ["api", "web", "db"] {
        for instance in ["a", "b", "c"] {
            let pairs =
                [("__name__", "target_info"), ("job", job), ("instance", instance), ("owner", job)];
            let samples = vec![(base_ms + SPAN_MS - 60_000, 1.0)];
            all.push((write::labels(&pairs), samples));
        }
    }
    all
}

fn assert_same(ours: &Response, theirs: &Response, is_ordered: bool, what: &str) {
    assert!(!ours.body.contains(SECRET), "{what}: {}", ours.body);
    assert_eq!(ours.status, theirs.status, "{what}: {}", ours.body);
    let [own, other] =
        [ours, theirs].map(|it| serde_json::from_str::<Value>(&it.body).unwrap_or_default());
    if own["status"] == "error" {
        // An error names the first series that have caused it, in any order.
        let [own, other] = [&own, &other].map(|it| it["error"].as_str()?.split('{').next());
        return assert_eq!(own, other, "{what}");
    }
    if own["data"]["resultType"].is_null() {
        return assert_eq!(ours.body, theirs.body, "{what}");
    }
    // Sums depend on the order of the series.
    let compared = compare(&Reply::of_body(&ours.body), &Reply::of_body(&theirs.body), is_ordered);
    assert_eq!(compared, Ok(()), "{what}");
    assert_eq!([&own["warnings"], &own["infos"]], [&other["warnings"], &other["infos"]], "{what}");
    let [own, other] =
        [own, other].map(|it| it["data"]["stats"]["samples"]["totalQueryableSamples"].clone());
    assert_eq!(own, other, "{what}");
}

fn compare_queries(restricted: &Reader, oracle: &Reader, seed: u64, base_ms: i64) {
    let mut generator = Generator::new(seed, base_ms);
    let mut filled = 0;
    for question in std::iter::repeat_with(|| generator.question()).take(QUESTIONS) {
        let (route, times) = match question.times {
            Times::Instant(time_ms) => ("query", vec![("time", time_ms)]),
            Times::Range(start, end, step) => {
                ("query_range", vec![("start", start), ("end", end), ("step", step)])
            }
        };
        let mut form = Vec::from_iter(times.into_iter().map(|(name, ms)| (name, seconds(ms))));
        form.extend([("query", question.text.clone()), ("stats", "all".to_owned())]);
        let path = format!("/api/v1/{route}?{}", form_text(&form));
        let ours = restricted.get(&path);
        assert_same(
            &ours,
            &oracle.get(&path),
            question.is_ordered,
            &format!("seed {seed}: {question:?}"),
        );
        filled += usize::from(ours.body.contains("\"metric\""));
    }
    assert!(filled > QUESTIONS / 4, "only {filled} results have series");
}

fn check_case(number: usize, nodes: usize, before: Option<PathBuf>) {
    let (own, sent) = CASES[number];
    let first_seed = std::env::var("PROPTEST_RNG_SEED").map_or(0, |it| it.parse().expect("a seed"));
    let seed = Random::new(first_seed + number as u64).below(1 << 30) as u64;
    let base_ms = now_ms() / 1000 * 1000 - SPAN_MS;
    let (visible, hidden): (Vec<_>, Vec<_>) = all_series(seed, base_ms)
        .into_iter()
        .partition(|(labels, _)| allows(own, labels) && allows(sent, labels));
    let hidden = Vec::from_iter(hidden.into_iter().map(|(labels, samples)| {
        (write::labels(&Vec::from_iter(labels.iter().chain([("level", SECRET)]))), samples)
    }));
    assert!(hidden.len() > 10 && visible.len() > 10);
    let (whole, thanos) = start(nodes, true, before);
    let node = &whole.nodes[0];
    load(node, &[&visible[..], &hidden].concat());
    let mut headers = vec![("authorization", format!("Bearer u{number}"))];
    headers.extend(
        sent.iter().map(|it| ("x-prom-label-policy", format!("{TENANT}:{}", http::encoded(it)))),
    );
    let restricted = Reader { http: node.at.http, thanos, headers };
    let (part, thanos) = start(1, false, None);
    load(&part.nodes[0], &visible);
    // The selectors of a proxy limit the request to their tenant.
    let headers = Vec::from_iter(sent.first().map(|_| ("thanos-tenant", TENANT.to_owned())));
    let oracle = Reader { http: part.nodes[0].at.http, thanos, headers };

    let [start, end] = [base_ms, base_ms + SPAN_MS].map(seconds);
    for path in SAME.iter().map(|path| format!("{path}&time={end}&start={start}&end={end}")) {
        let ours = restricted.get(&path);
        assert!(ours.status == 200 || path.contains("on()"), "{path}: {ours:?}");
        assert_same(&ours, &oracle.get(&path), false, &path);
    }
    compare_queries(&restricted, &oracle, seed, base_ms);
    for path in WITHOUT_SERIES.split(' ') {
        let body = restricted.get(path).body;
        assert!(!body.contains(SECRET) && !body.contains("tsdb.path"), "{path}: {body}");
    }
    let forbidden = FORBIDDEN.split(' ').map(|path| (node.at.http, path));
    for (address, path) in forbidden.chain(WRITES.split(' ').map(|path| (node.at.write, path))) {
        for method in ["GET", "POST"] {
            let path = format!("{path}?tenant={TENANT}");
            assert_eq!(restricted.send(address, method, &path, &[]).status, 403, "{method} {path}");
        }
    }
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let ours = restricted.through_thanos().await.expect("permitted");
        assert_eq!(ours, oracle.through_thanos().await.expect("permitted"));
        assert_eq!(restricted.refusals_of_thanos().await, [Some(Code::PermissionDenied); 2]);
    });
}

#[test]
fn a_user_with_selectors_sees_only_its_series_in_a_cluster() {
    check_case(0, 3, None);
}

#[test]
fn a_proxy_restricts_what_its_user_may_read() {
    check_case(1, 1, None);
}

#[test]
fn a_proxy_can_only_narrow_the_selectors_of_its_user() {
    check_case(2, 1, None);
}

#[test]
fn selectors_hold_while_other_nodes_run_the_last_release() {
    let Some(before) = tests::parts::released_granary() else { return };
    check_case(0, 3, Some(before));
}
