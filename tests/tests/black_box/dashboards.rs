//! The queries of the dashboards and alerts work in a Prometheus that scrapes a cluster.

mod names;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tests::clock::{now_ms, pause, wait_for};
use tests::parts::{program, repository};
use tests::prometheus::Prometheus;
use tests::query::{self, Answer};
use tests::tls::Ca;
use tests::{Cluster, ClusterPlan, Node, sources, write};

use names::{Exposed, list, require, text};

const DASHBOARDS: &str = "deploy/helm/granary/dashboards/";
const LIMIT: Duration = Duration::from_secs(120);
const DAY_MS: i64 = 86_400_000;
const LIMITS: &str = "
write:
  tenants:
    a: {head_series_limit: 1000, ingestion_rate: 1000, request: {samples_limit: 2}}
    slow: {ingestion_rate: 1, ingestion_burst_size: 1}
    wide:
      max_global_series_per_metric: 1
      metric_relabel_configs: [{source_labels: [id], regex: '0', action: drop}]
read:
  tenants:
    a: {max_query_cores: 1}
    slow: {max_fetched_chunk_bytes_per_query: 1}
";
const RULES: &str = "
groups:
  - name: always
    interval: 5s
    rules: [{alert: Always, expr: vector(1)}]
";

/// The values of a dashboard's variables.
#[derive(Clone, Copy, Debug)]
struct Choice {
    job: &'static str,
    namespace: &'static str,
}

/// The job of docs/metrics.md.
const PLAIN: Choice = Choice { job: "granary", namespace: "" };
/// The same nodes with the labels that a PodMonitor gives them.
const PODS: Choice = Choice { job: "metrics/granary", namespace: "metrics" };

/// A query of a panel, a variable or an alert.
#[derive(Clone)]
struct Query {
    place: String,
    expr: String,
    /// The labels of the result that a legend, a variable or a summary shows.
    shown: Vec<String>,
    /// `null` for variables and alerts.
    panel: Value,
}

impl Query {
    fn filled(&self, choice: Choice) -> String {
        let values = [
            ("$job", choice.job),
            ("$namespace", choice.namespace),
            ("$tenant", ".+"),
            ("$__rate_interval", "1m"),
            ("$__range", "1h"),
        ];
        values.iter().fold(self.expr.clone(), |expr, (name, value)| expr.replace(name, value))
    }

    /// Panics if Prometheus refuses the query.
    fn values(&self, prometheus: SocketAddr, choice: Choice) -> Vec<f64> {
        let answer = query::instant(prometheus, &self.filled(choice), None);
        let answer = answer.and_then(Answer::complete);
        let answer = answer.unwrap_or_else(|error| panic!("{}: {error}", self.place));
        let points = answer.series().into_iter().flat_map(|series| series.points);
        let values = points.map(|(_, value)| value.parse::<f64>().expect("a number"));
        values.filter(|value| value.is_finite()).collect()
    }

    /// The colors of a tile, as Grafana picks them: a mapping of the value wins over thresholds.
    fn colors(&self, prometheus: SocketAddr, choice: Choice) -> Vec<&str> {
        let settings = &self.panel["fieldConfig"]["defaults"];
        let mut mappings = list(&settings["mappings"]).iter().map(|mapping| &mapping["options"]);
        let values = self.values(prometheus, choice);
        if values.is_empty() {
            let mapping = mappings.find(|options| options["match"] == "null+nan");
            return vec![mapping.map_or("green", |options| text(&options["result"]["color"]))];
        }
        let colors = values.iter().map(|value| {
            let mapped = mappings.clone().find_map(|options| options.get(value.to_string()));
            let mut steps = list(&settings["thresholds"]["steps"]).iter();
            let step = steps.rfind(|step| step["value"].as_f64().is_none_or(|from| from <= *value));
            text(&mapped.or(step).expect("a tile has thresholds")["color"])
        });
        colors.collect()
    }
}

/// The names that follow `prefix` in a template.
fn names_after(prefix: &str, template: &str) -> Vec<String> {
    let rests = template.split(prefix).skip(1);
    let names = rests.filter_map(|rest| rest.trim_start().split([' ', '}']).next());
    names.map(str::to_owned).collect()
}

fn dashboard_queries() -> Vec<Query> {
    let mut queries = Vec::new();
    for file in sources::files(&[".json"]).iter().filter(|f| f.path.starts_with(DASHBOARDS)) {
        let dashboard: Value = serde_json::from_str(&file.text).expect("a dashboard is JSON");
        for variable in list(&dashboard["templating"]["list"]) {
            if variable["type"] == "query" {
                queries.push(variable_query(&file.path, variable));
            }
        }
        for panel in list(&dashboard["panels"]) {
            let place = format!("{}, {}", file.path, panel["title"]);
            assert!(list(&panel["panels"]).is_empty(), "{place}: the test skips collapsed rows");
            queries.extend(list(&panel["targets"]).iter().map(|target| Query {
                place: format!("{place}, {}", target["refId"]),
                expr: text(&target["expr"]).to_owned(),
                shown: names_after("{{", text(&target["legendFormat"])),
                panel: panel.clone(),
            }));
        }
    }
    assert!(!queries.is_empty(), "the dashboards have moved");
    queries
}

fn variable_query(path: &str, variable: &Value) -> Query {
    let arguments = text(&variable["query"]).strip_prefix("label_values(");
    let arguments = arguments.and_then(|rest| rest.strip_suffix(')')?.rsplit_once(", "));
    let (selector, label) = arguments.expect("label_values(selector, label)");
    Query {
        place: format!("{path}, variable {}", variable["name"]),
        expr: selector.to_owned(),
        shown: vec![label.to_owned()],
        panel: Value::Null,
    }
}

fn alert_queries(prometheus: SocketAddr) -> Vec<Query> {
    let rules = query::ask_by_get(prometheus, "/api/v1/rules", &[], &[]).expect("the rules").data;
    let rules = list(&rules["groups"]).iter().flat_map(|group| list(&group["rules"]));
    let queries = rules.map(|rule| Query {
        place: format!("alert {}", rule["name"]),
        expr: text(&rule["query"]).to_owned(),
        shown: names_after("$labels.", text(&rule["annotations"]["summary"])),
        panel: Value::Null,
    });
    let queries: Vec<Query> = queries.collect();
    assert!(!queries.is_empty(), "Prometheus has no alerts");
    queries
}

/// Three nodes with a bucket, limits, rules and certificates, which upload and compact old samples
/// soon.
fn make_cluster(alertmanager: SocketAddr) -> Cluster {
    let mut cluster = ClusterPlan::of(3)
        .flag("--receive.accept-age=75d")
        .flag("--tsdb.window-grace=2s")
        .flag("--tsdb.late-part-interval=1s")
        .flag("--sync-block-duration=500ms")
        .flag("--query.enforce-tenancy")
        .flag("--node.zone=a")
        .flag("--remote-write.client-server-name=granary.example")
        .make();
    Ca::create(cluster.folder()).sign("granary.example").save(cluster.folder(), "node");
    std::fs::write(cluster.folder().join("limits.yml"), LIMITS).expect("it is writable");
    std::fs::write(cluster.folder().join("rules.yml"), RULES).expect("it is writable");
    let folder = cluster.folder().display().to_string();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--cluster.secret-file"));
        node.flags.extend([
            format!("--grpc-server-tls-cert={folder}/node.crt"),
            format!("--grpc-server-tls-key={folder}/node.key"),
            format!("--grpc-server-tls-client-ca={folder}/ca.crt"),
            format!("--receive.limits-config-file={folder}/limits.yml"),
            format!("--rule-file=a={folder}/rules.yml"),
            format!("--alertmanagers.url=http://{alertmanager}"),
        ]);
    }
    cluster
}

/// A node with an issuer and an endpoint, which have metrics of their own. Both are `silent`.
fn start_node_with_options(silent: SocketAddr) -> Cluster {
    let mut cluster = ClusterPlan::of(1).flag(&format!("--endpoint={silent}")).make();
    let rules = json!([{"claims": {"sub": "x"}, "tenants": ["a"], "permissions": ["read"]}]);
    let users = json!({
        "users": [{
            "username": "root", "bearer_token_sha256": crate::users::digest_of("root"),
            "tenants": ["*"], "permissions": ["read"],
        }],
        "issuers": [
            {"name": "sso", "issuer": format!("http://{silent}"), "audiences": ["g"], "rules": rules},
        ],
    });
    let file = cluster.folder().join("users.yml");
    std::fs::write(&file, users.to_string()).expect("it is writable");
    cluster.nodes[0].flags.push(format!("--http.config={}", file.display()));
    cluster.nodes[0].start();
    cluster
}

fn start_prometheus(program: &Path, cluster: &Cluster, other: &Node) -> Prometheus {
    let targets: Vec<String> = cluster.nodes.iter().map(|n| n.at.http.to_string()).collect();
    let pods = cluster.nodes.iter().map(|node| {
        let labels = json!({"namespace": PODS.namespace, "pod": node.name});
        json!({"targets": [node.at.http.to_string()], "labels": labels})
    });
    let configuration = json!({
        "global": {"scrape_interval": "500ms"},
        "rule_files": [repository().join("deploy/alerts/granary.yaml")],
        "scrape_configs": [
            {"job_name": PLAIN.job, "static_configs": [{"targets": targets}]},
            {"job_name": PODS.job, "static_configs": pods.collect::<Vec<_>>()},
            {
                "job_name": "other", "authorization": {"credentials": "root"},
                "static_configs": [
                    {"targets": [other.at.http.to_string()], "labels": {"namespace": "other"}},
                ],
            },
        ],
    });
    Prometheus::configured(program, cluster.folder(), &configuration.to_string())
}

/// Returns the status of the write.
fn send(node: &Node, tenant: &str, times_ms: &[i64]) -> Result<u16, String> {
    let samples = times_ms.iter().map(|ms| (*ms, 1.0)).collect();
    let series = [(write::labels(&[("__name__", "m")]), samples)];
    Ok(write::write(node.at.write, Some(tenant), &series)?.status)
}

fn ask(node: &Node, tenant: &str) -> Result<Answer, String> {
    let form = [("query", "sum_over_time(m[10m:1s])".to_owned())];
    query::ask(node.at.http, "/api/v1/query", &form, &[(write::TENANT_HEADER, tenant)])
}

/// Writes and queries, and causes a refusal of each kind. The panels show whether that worked.
fn work(node: &Node) -> Result<(), String> {
    let now = now_ms();
    send(node, "a", &[now])?;
    send(node, "a", &[now - 1000 * DAY_MS])?;
    send(node, "a", &[now + 1, now + 2, now + 3])?;
    send(node, "slow", &(now - 20..now).collect::<Vec<_>>())?;
    let ids = (0..20).map(|id| write::labels(&[("__name__", "m"), ("id", &id.to_string())]));
    write::write(
        node.at.write,
        Some("wide"),
        &Vec::from_iter(ids.map(|id| (id, vec![(now, 1.0)]))),
    )?;
    ask(node, "slow").ok();
    let end_s = now / 1000;
    let graph = [("start", end_s - 60), ("end", end_s), ("step", 1)];
    let mut form = Vec::from(graph.map(|(name, seconds)| (name, seconds.to_string())));
    form.push(("query", "m".to_owned()));
    query::ask(node.at.http, "/api/v1/query_range", &form, &[(write::TENANT_HEADER, "a")])?;
    ask(node, "a").map(drop)
}

fn wait_for_data(queries: &[Query], prometheus: SocketAddr, node: &Node) {
    let mut empty: Vec<_> = queries.iter().flat_map(|q| [(q, PLAIN), (q, PODS)]).collect();
    wait_for("data in all panels", LIMIT, || {
        work(node)?;
        pause(Duration::from_millis(500));
        empty.retain(|(query, choice)| query.values(prometheus, *choice).is_empty());
        let places: Vec<String> = empty.iter().map(|(q, c)| format!("{} {c:?}", q.place)).collect();
        if places.is_empty() { Ok(()) } else { Err(places.join("\n")) }
    });
}

/// Waits until the tiles with these titles have only this color.
fn wait_for_color(color: &str, titles: &[&str], queries: &[Query], prometheus: SocketAddr) {
    let tiles = queries.iter().filter(|query| query.panel["type"] == "stat");
    let tiles = tiles.filter(|tile| titles.contains(&text(&tile.panel["title"])));
    let known = titles.iter().all(|title| tiles.clone().any(|tile| tile.panel["title"] == *title));
    assert!(known, "one of {titles:?} is gone");
    for tile in tiles {
        wait_for(&format!("{} to be {color}", tile.place), LIMIT, || {
            let colors = [tile.colors(prometheus, PLAIN), tile.colors(prometheus, PODS)].concat();
            if colors.iter().all(|c| *c == color) { Ok(()) } else { Err(format!("{colors:?}")) }
        });
    }
}

/// Returns what is wrong with the metrics and labels of the queries. The node parses them, as
/// Prometheus 2 has no API for that.
fn wrong_names(queries: &[Query], prometheus: SocketAddr, node: &Node) -> Vec<String> {
    let exposed = Exposed::in_prometheus(prometheus);
    let errors = queries.iter().filter_map(|query| {
        let form = [("query", query.filled(PODS))];
        let headers = [(write::TENANT_HEADER, "a")];
        let checked = query::ask(node.at.http, "/api/v1/parse_query", &form, &headers)
            .and_then(|tree| exposed.labels_of(&tree.data))
            .and_then(|labels| require(&labels, query.shown.iter().map(String::as_str)));
        checked.err().map(|error| format!("{}: {error}", query.place))
    });
    errors.collect()
}

/// A selector without both variables would mix clusters.
fn assert_one_cluster(query: &Query) {
    let selectors = ["granary_", "process_", "up{"].map(|it| query.expr.matches(it).count());
    let selectors: usize = selectors.iter().sum();
    let narrowed = query.expr.matches(r#"{job="$job",namespace="$namespace""#).count();
    assert_eq!(selectors, narrowed, "{} mixes clusters", query.place);
}

#[test]
fn dashboards_and_alerts_ask_for_what_a_cluster_exposes() {
    let Some(program) = program("prometheus") else { return };
    let queries = dashboard_queries();
    queries.iter().filter(|query| !query.panel.is_null()).for_each(assert_one_cluster);

    // It never answers: the nodes only have to expose their metrics about it.
    let alertmanager = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let silent = alertmanager.local_addr().expect("it is bound");
    let mut cluster = make_cluster(silent);
    let other = start_node_with_options(silent);
    let mut server = start_prometheus(&program, &cluster, &other.nodes[0]);
    let prometheus = server.address;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    server.wait_ready();
    wait_for("a write of old samples", LIMIT, || {
        let status = send(&cluster.nodes[0], "old", &[now_ms() - 30 * DAY_MS])?;
        if status < 300 { Ok(()) } else { Err(format!("status {status}")) }
    });
    wait_for_data(&queries, prometheus, &cluster.nodes[0]);
    let titles = ["Writes", "Disks that may go", "Nodes not ready", "Samples lost"];
    wait_for_color("green", &titles, &queries, prometheus);
    // These may appear only with the first evaluation, the first alert and the first election.
    for metric in ["granary_rule_evaluations_total", "granary_alertmanager_failing_seconds"] {
        wait_for(metric, LIMIT, || {
            work(&cluster.nodes[0])?;
            let found = query::instant(prometheus, &format!("{metric}{{namespace!=''}}"), None)?;
            found.series().pop().ok_or("Prometheus has none".to_owned())
        });
    }
    let alerts = alert_queries(prometheus);
    for alert in &alerts {
        alert.values(prometheus, PODS);
    }

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    wait_for_color("red", &["Writes", "Nodes not ready", "Live members"], &queries, prometheus);
    wait_for_color("orange", &["Disks that may go"], &queries, prometheus);
    // Some metrics appear only in an outage.
    wait_for("a counted incomplete answer", LIMIT, || {
        let form = [("query", "up".to_owned()), ("partial_response", "true".to_owned())];
        let headers = [(write::TENANT_HEADER, "a")];
        query::ask(cluster.nodes[0].at.http, "/api/v1/query", &form, &headers)?;
        let counted = query::instant(prometheus, "granary_query_incomplete_answers_total", None)?;
        counted.series().pop().ok_or("Prometheus has none".to_owned())
    });
    wait_for("a broken link", LIMIT, || {
        let links = query::instant(prometheus, "granary_peer_unreachable{namespace!=''}", None)?;
        links.series().pop().ok_or("Prometheus has none".to_owned())
    });
    let wrong = wrong_names(&[queries.clone(), alerts].concat(), prometheus, &cluster.nodes[0]);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    cluster.nodes[0].kill();
    let tiles = queries.iter().filter(|query| query.panel["type"] == "stat");
    let titles: Vec<&str> = tiles.map(|query| text(&query.panel["title"])).collect();
    wait_for_color("red", &titles, &queries, prometheus);
}
