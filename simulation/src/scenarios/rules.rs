//! What alerts keep over a restart, and rules that use the tenant label or the bucket.

use serde_json::{Value, json};
use tests::query;
use tests::write::labels;

use super::nodes::{Node, cluster, started, wait_ready};
use super::{now_ms, pause, simulate, wait_for};

const TENANT: &str = "shop";
const ALERTS: &str = r#"
groups:
- name: g
  interval: 1s
  rules:
  - {record: 'job:cap', expr: 'max without (instance) (cap)', labels: {tenant_id: shop}}
  - {alert: Full, expr: 'sum without (instance) (used) / job:cap > 0.9'}
  - {alert: Gone, expr: 'absent(x{tenant_id="shop"})', for: 1s}
  - {alert: Orders, expr: 'sum by (tenant_id) (orders) > 50'}
  - {alert: Team, expr: 'label_replace(used, "team", "$1", "tenant_id", "(.+)")'}
  - {alert: Kept, expr: 'y{job="a"} > 0', keep_firing_for: 10m, annotations: {was: '{{ $value }}'}}
  - {alert: Kept, expr: 'y{job="b"} > 0', keep_firing_for: 10m}
  - {alert: Broken, expr: 'vector(1)', annotations: {text: '{{ query "none" | first }}'}}
"#;
const SLI_RULES: &str = "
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

fn send(node: &Node, pairs: &[(&str, &str)], value: f64) {
    send_at(node, pairs, now_ms(), value);
}

fn send_at(node: &Node, pairs: &[(&str, &str)], time_ms: i64, value: f64) {
    wait_for("a write", || node.write(TENANT, &[(labels(pairs), vec![(time_ms, value)])]));
}

fn list(node: &Node, route: &str) -> Result<Value, String> {
    Ok(query::answer(node.get(&format!("/api/v1/{route}")))?.complete()?.data)
}

fn alerts(node: &Node) -> Result<Vec<Value>, String> {
    let alerts = list(node, "alerts")?["alerts"].as_array().cloned().unwrap_or_default();
    let is_settled = alerts.len() == 7 && alerts.iter().all(|alert| alert["state"] == "firing");
    if is_settled { Ok(alerts) } else { Err(format!("{alerts:?}")) }
}

#[track_caller]
fn wait_values(node: &Node, query: &str, expected: &[&str]) {
    wait_for(query, || {
        let series = node.query(query, None)?.series();
        let values = Vec::from_iter(series.iter().map(|series| &*series.points[0].1));
        if values == expected { Ok(()) } else { Err(format!("{series:?}")) }
    });
}

#[test]
fn alerts_are_right_with_the_tenant_label_and_the_same_after_a_restart() {
    simulate(|| {
        let [mut node] = started(cluster(&["--rules.alert-wait=1s"]));
        node.set_rule_file(TENANT, ALERTS);
        send(&node, &[("__name__", "cap")], 100.0);
        send(&node, &[("__name__", "used")], 95.0);
        send(&node, &[("__name__", "orders"), ("tenant_id", "c1")], 60.0);
        send(&node, &[("__name__", "orders"), ("tenant_id", "c2")], 70.0);
        send(&node, &[("__name__", "y"), ("job", "a")], 3.0);
        wait_for("the alerts", || alerts(&node));
        send(&node, &[("__name__", "y"), ("job", "a")], f64::from_bits(proto::STALE_NAN_BITS));
        wait_values(&node, "count_over_time(ALERTS_KEPT_SINCE[1m]) > bool 2", &["1"]);
        let before = alerts(&node).unwrap();
        let expected = json!([
            {"alertname": "Full", "tenant_id": "shop"},
            {"alertname": "Gone", "tenant_id": "shop"},
            {"alertname": "Orders", "tenant_id": "shop", "exported_tenant_id": "c1"},
            {"alertname": "Orders", "tenant_id": "shop", "exported_tenant_id": "c2"},
            {"alertname": "Team", "tenant_id": "shop", "team": "shop"},
            {"alertname": "Kept", "tenant_id": "shop", "job": "a"},
            {"alertname": "Broken", "tenant_id": "shop"},
        ]);
        assert_eq!(Value::from_iter(before.iter().map(|alert| alert["labels"].clone())), expected);
        let broken = &list(&node, "rules").unwrap()["groups"][0]["rules"][7];
        assert_eq!(broken["lastError"], "annotation text: first: the vector is empty");
        let page = node.get("/metrics").body;
        let count = page.split("granary_rule_template_failures_total{tenant=\"shop\"} ").nth(1);
        assert!(count.is_some_and(|count| !count.starts_with('0')), "{page}");

        node.stop();
        node.start();
        node.wait_ready();
        assert_eq!(wait_for("the alerts", || alerts(&node)), before);
        assert_eq!(before[5]["annotations"]["was"], "3");
    });
}

#[test]
fn each_list_has_the_firing_alerts_while_their_group_moves() {
    simulate(|| {
        let mut nodes = started(cluster::<3>(&[]));
        nodes[0]
            .add_group(TENANT, "{name: g, interval: 30s, rules: [{alert: A, expr: vector(1)}]}");
        let count =
            |node: &Node| Ok(list(node, "alerts")?["alerts"].as_array().map_or(0, Vec::len));
        wait_for("the alert", || count(&nodes[0])?.checked_sub(1).ok_or("none".to_owned()));
        pause(30_000);
        let assert_listed = |node: &Node| {
            for _ in 0..40 {
                assert_eq!(count(node), Ok::<usize, String>(1));
                pause(250);
            }
        };
        for (at, end) in [Node::stop, Node::kill, Node::stop].into_iter().enumerate() {
            end(&mut nodes[at]);
            assert_listed(&nodes[(at + 1) % 3]);
            nodes[at].start();
            assert_listed(&nodes[(at + 1) % 3]);
            wait_ready(&nodes);
        }
    });
}

/// Three nodes that each have a third of the tenant.
fn with_one_copy() -> [Node; 3] {
    let nodes = cluster(&["--receive.replication-factor=1"]);
    let on_all = "write: {default: {ingestion_tenant_shard_size: 3}}";
    nodes.iter().for_each(|node: &Node| node.host.limits.replace(on_all.to_owned()).unwrap());
    started(nodes)
}

fn send_pods(node: &Node, metric: &str, value: f64) {
    let pods = (0..30).map(|pod| labels(&[("__name__", metric), ("pod", &pod.to_string())]));
    let all = Vec::from_iter(pods.map(|labels| (labels, vec![(now_ms(), value)])));
    wait_for("a write", || node.write(TENANT, &all));
}

fn evaluator_of(nodes: &[Node]) -> usize {
    let group = &list(&nodes[0], "rules").unwrap()["groups"][0];
    nodes.iter().position(|node| group["evaluator"] == *node.name).unwrap()
}

fn partial(node: &Node, route: &str) -> query::Answer {
    query::answer(node.get(&format!("/api/v1/{route}&partial_response=true"))).unwrap()
}

/// A group that cannot finish may move several times, and lists no alerts until it has run.
fn alerts_of_the_new_evaluator(node: &Node) -> Value {
    wait_for("an evaluation", || {
        let group = &partial(node, "rules?").data["groups"][0];
        let has_run = group["lastEvaluation"].as_str() > Some("0001-01-01T00:00:00Z");
        if has_run { Ok(partial(node, "alerts?").data) } else { Err(group.to_string()) }
    })
}

#[test]
fn a_group_that_moves_in_an_outage_continues_the_alerts_that_can_be_read() {
    const GROUP: &str = "{name: g, interval: 5s, rules: [
        {alert: Pending, expr: down, for: 1h}, {alert: Kept, expr: hot > 0, keep_firing_for: 1h}]}";
    simulate(|| {
        let mut nodes = with_one_copy();
        ["down", "hot"].into_iter().for_each(|metric| send_pods(&nodes[0], metric, 1.0));
        nodes[0].add_group(TENANT, GROUP);
        wait_values(&nodes[0], "count(ALERTS_FOR_STATE)", &["60"]);
        send_pods(&nodes[0], "hot", 0.0);
        wait_values(&nodes[0], "count(ALERTS_KEPT_SINCE)", &["30"]);
        let since = list(&nodes[0], "alerts").unwrap()["alerts"][0]["activeAt"].clone();
        let at = evaluator_of(&nodes);
        nodes[at].kill();
        pause(60_000);
        let node = &nodes[(at + 1) % 3];
        let alerts = alerts_of_the_new_evaluator(node);
        // The timer of a pending alert pauses while its input is down.
        let going_on = "ALERTS_FOR_STATE{alertname='Kept'} or ALERTS_FOR_STATE and on (pod) down";
        let form = query::form_text(&[("query", going_on.to_owned())]);
        let readable = partial(node, &format!("query?{form}")).series().len();
        let alerts = alerts["alerts"].as_array().unwrap();
        let continued = alerts.iter().filter(|alert| alert["activeAt"] == since).count();
        assert!(readable > 20 && continued == readable, "{continued} of {readable}: {alerts:?}");
        assert!(alerts.iter().all(|it| it["activeAt"].as_str() >= since.as_str()), "{alerts:?}");
    });
}

#[test]
fn a_group_that_moves_in_an_outage_fires_no_alert_that_has_ended() {
    const GROUP: &str = "{name: g, interval: 5s, rules: [{alert: Blip, expr: m > 0, for: 40s}]}";
    simulate(|| {
        let mut nodes = with_one_copy();
        send_pods(&nodes[0], "m", 1.0);
        nodes[0].add_group(TENANT, GROUP);
        wait_values(&nodes[0], "count(count_over_time(ALERTS_FOR_STATE[1m]) > 5)", &["30"]);
        let at = evaluator_of(&nodes);
        send_pods(&nodes[0], "m", 0.0);
        nodes[at].kill();
        pause(60_000);
        let alerts = alerts_of_the_new_evaluator(&nodes[(at + 1) % 3]);
        let states = alerts["alerts"].as_array().unwrap().iter().map(|alert| &alert["state"]);
        assert_eq!(states.filter(|state| *state == "firing").count(), 0, "{alerts}");
    });
}

#[test]
fn the_typed_results_of_the_last_release_end_with_the_first_new_ones() {
    const GROUP: &str = "{name: g, interval: 1m, rules: [
        {alert: A, expr: m}, {record: r, expr: m}, {record: all, expr: count(r) * count(ALERTS)}]}";
    simulate(|| {
        let [mut node] = started(cluster(&[]));
        send(&node, &[("__name__", "m"), ("__type__", "gauge")], 1.0);
        node.add_group(TENANT, GROUP);
        let last_ms = wait_for("a result", || node.points("all"))[0].0;
        send_at(&node, &[("__name__", "r"), ("__type__", "gauge")], last_ms, 1.0);
        let alert = [("__name__", "ALERTS"), ("alertname", "A"), ("__unit__", "bytes")];
        send_at(&node, &alert, last_ms, 1.0);
        node.restart();
        let next = wait_for("the next one", || {
            node.points("all")?.get(1).cloned().ok_or_else(String::new)
        });
        assert_eq!(next, (last_ms + 60_000, "1".to_owned()));
    });
}

#[test]
fn a_new_group_continues_the_timers_of_a_prometheus() {
    simulate(|| {
        let [node] = started(cluster(&[]));
        let since = (now_ms() / 1000 - 7200) as f64;
        for pod in ["old", "new"] {
            send_at(&node, &[("__name__", "down"), ("pod", pod)], now_ms() - 10_000, 1.0);
        }
        for pod in ["old", "gone"] {
            let name = ("__name__", "ALERTS_FOR_STATE");
            let pairs = [name, ("alertname", "Down"), ("pod", pod), ("prometheus_replica", "0")];
            send_at(&node, &pairs, now_ms() - 10_000, since);
        }
        // Its server has stopped.
        let name = ("__name__", "ALERTS_FOR_STATE");
        let pairs = [name, ("alertname", "Down"), ("pod", "new"), ("prometheus_replica", "1")];
        send_at(&node, &pairs, now_ms() - 120_000, since);
        let group = "name: g\ninterval: 5s\nrules: [{alert: Down, expr: down == 1, for: 1h}]";
        node.add_group(TENANT, group);
        wait_values(&node, "ALERTS{alertstate='firing', pod='old'}", &["1"]);
        wait_values(&node, "ALERTS{alertstate='pending', pod='new'}", &["1"]);
        wait_values(&node, "count(ALERTS)", &["2"]);
    });
}

#[test]
fn an_unreadable_block_stops_only_the_rules_that_read_it_and_they_catch_up() {
    simulate(|| {
        let [node] = started(cluster(&[
            "--tsdb.min-block-duration=10s",
            "--tsdb.window-grace=1s",
            "--tsdb.late-part-interval=1s",
            "--tsdb.retention=1h",
            "--sync-block-duration=500ms",
        ]));
        let bucket = node.bucket();
        send_at(&node, &[("__name__", "err")], now_ms() - 2 * 3_600_000, 0.5);
        let block = wait_for("a block that is only in the bucket", || {
            bucket.blocks().pop().filter(|_| node.blocks().is_empty()).ok_or_else(String::new)
        });
        let path = format!("{}/chunks/000001", block.ulid);
        let chunks = bucket.objects()[&path].to_vec();
        bucket.remove_where(|other| other == path);

        send(&node, &[("__name__", "err")], 5.0);
        node.set_rule_file(TENANT, SLI_RULES);
        wait_values(&node, "ALERTS{alertname='Burn', alertstate='firing'}", &["1"]);
        let rules = &list(&node, "rules?rule_group[]=sli").unwrap()["groups"][0]["rules"];
        assert_eq!([0, 1, 2].map(|at| rules[at]["health"].as_str().unwrap()), ["ok", "err", "err"]);
        assert!(rules[1]["lastError"].as_str().unwrap().contains("the bucket"), "{rules}");
        wait_values(&node, "{__name__=~'err:30d|err:twice'}", &[]);

        let first_ms = node.points("err:now").unwrap()[0].0;
        bucket.store.write_seen(&path, chunks);
        let twice = wait_for("the missed times", || node.points("err:twice"));
        assert_eq!(twice[0], (first_ms, "1".to_owned()));
        wait_for("all rules", || {
            let text = list(&node, "rules")?.to_string();
            if text.contains("lastError") { Err(text) } else { Ok(()) }
        });
        let twice = node.points("err:twice").unwrap();
        assert!(twice.array_windows().all(|[a, b]| b.0 - a.0 == 1_000 && b.1 == "1"), "{twice:?}");
    });
}
