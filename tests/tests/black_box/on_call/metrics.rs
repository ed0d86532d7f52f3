//! An exploding metric is refused, named and dropped, while a rollout and a rule go on.

use std::ops::Range;

use super::*;

const LIMITS: &str = "write:
  tenants:
    a: {head_series_limit: 10000, limit_exploding_metrics: true}
    b: {max_global_series_per_metric: 300}";

/// Twenty metrics for each pod.
fn healthy(pods: Range<u32>) -> Vec<Labels> {
    let pairs = pods.flat_map(|pod| (0..20).map(move |metric| (pod, metric)));
    let series = pairs.map(|(pod, metric)| {
        write::labels(&[("__name__", &format!("healthy_{metric}")), ("pod", &format!("p{pod}"))])
    });
    series.collect()
}

fn exploding(ids: Range<u32>) -> Vec<Labels> {
    let series = ids.map(|id| {
        let [pod, id] = [format!("p{}", id % 150), id.to_string()];
        write::labels(&[("__name__", "requests"), ("pod", &pod), ("session", &id), ("zone", "a")])
    });
    series.collect()
}

#[test]
fn one_metric_sends_ten_times_the_limit_and_only_it_is_refused() {
    let cluster = start(LIMITS, &[]);
    let node = &cluster.nodes[0];
    // With their copies, these are 60% of the limit.
    assert_eq!(send(node, "a", "a", &healthy(0..150)).status, 204);
    let mut last = None;
    for round in 0..20 {
        let node = &cluster.nodes[round as usize % 3];
        // A metric can overshoot by part of a request, so each must be smaller than the room left.
        for batch in exploding(round * 5_000..(round + 1) * 5_000).chunks(500) {
            last = Some(send(node, "a", "a", batch));
        }
        if round >= 12 {
            let rollout = send(node, "a", "a", &healthy(138 + round..139 + round));
            assert_eq!(rollout.status, 204, "{}", rollout.body);
        }
    }
    let refusal = last.expect("there were rounds").body;
    let named = ["metric \"requests\"", "limit_exploding_metrics", "label \"session\""];
    assert!(named.iter().all(|text| refusal.contains(text)), "{refusal}");
    assert_eq!(stored(node, "a", "{__name__=~\"healthy.*\"}").len(), 158 * 20);
    add_rule(node, "a", "pod:requests", "count by (pod) (requests) or sum by (pod) (healthy_0)");
    assert_logged(
        node,
        &["audit=true", "rules were added", "user=a tenant=a", "group=pod:requests"],
    );
    wait_for("all results of the rule", LIMIT, || match stored(node, "a", "pod:requests").len() {
        158 => Ok(()),
        count => Err(format!("{count} series")),
    });
    assert!(cluster.nodes.iter().all(|node| !node.log_text().contains("a rule has failed")));
    let accepted = stored(node, "a", "requests");
    assert_eq!(send(node, "a", "a", &accepted).status, 204, "existing series go on");

    let gauge =
        "granary_tenant_limited_metric_series{tenant=\"a\",metric=\"requests\",label=\"session\"";
    assert_eq!(metric_values(&cluster, gauge).len(), 3);
    assert!(get(node, "a", "/api/v1/granary/usage").to_string().contains("is exploding"));
    let labels = get(node, "a", "/api/v1/status/tsdb?match[]=requests")["data"].take();
    let expected = json!({"name": "session", "value": accepted.len()});
    assert_eq!(labels["labelValueCountByLabelName"][0], expected);
    let reads =
        get(&cluster.nodes[1], "a", "/api/v1/status/metric_names_stats?match_pattern=_[01]$");
    let by_rule = |at: usize| reads["records"][at]["lastRuleTimestamp"].as_i64().expect("a time");
    assert!(by_rule(0) == 0 && by_rule(1) > 0, "{reads}");

    let dropping = "write: {tenants: {a: {metric_relabel_configs: [
        {source_labels: [__name__, session], regex: 'requests;.+', action: drop},
        {source_labels: [__name__], regex: healthy_5, target_label: pod, replacement: all}]}}}";
    let file = cluster.folder().join("next.yml");
    std::fs::write(&file, dropping).expect("the folder is writable");
    let flag = format!("--receive.limits-config-file={}", file.display());
    let preview = run(&cluster, &["config", "check", &flag, "--preview"]);
    let counts = format!("{} would be dropped, 158 changed, 157 merged", accepted.len());
    assert!(
        preview.contains(&counts) && preview.contains("pod:requests: pod:requests"),
        "{preview}"
    );
    assert_eq!(reload(&cluster, dropping), [200; 3]);
    assert_eq!(send(node, "a", "a", &exploding(200_000..200_100)).status, 204);
    let dropped = metric_values(&cluster, "granary_tenant_relabel_dropped_samples_total");
    assert_eq!(dropped, [100.0]);

    assert_eq!(reload(&cluster, LIMITS), [200; 3]);
    let batches = exploding(0..3_000);
    let responses = Vec::from_iter(batches.chunks(100).map(|batch| send(node, "b", "b", batch)));
    let limited = &responses[responses.len() - 1].body;
    assert!(limited.contains("max_global_series_per_metric"), "{limited}");
    let count = stored(node, "b", "requests").len();
    assert!((280..=400).contains(&count), "{count} series");
    assert_eq!(send(node, "b", "b", &healthy(0..100)).status, 204);

    for name in ["process_cpu_seconds_total", "process_resident_memory_bytes", "granary_build_info"]
    {
        let values = metric_values(&cluster, name);
        assert!(values.len() == 3 && values.iter().all(|value| *value > 0.0), "{name}: {values:?}");
    }
    let cpu = metric_values(&cluster, "granary_tenant_query_cpu_seconds_total{tenant=\"b\"}");
    assert!(cpu.iter().sum::<f64>() > 0.0);
    assert_eq!(call(node, "a", "GET", "/debug/pprof/profile?seconds=1").status, 403);
    assert_eq!(call(node, "ops", "GET", "/debug/pprof/profile?seconds=0").status, 400);
    let profile = call(node, "ops", "GET", "/debug/pprof/profile?seconds=1");
    assert!(profile.status == 200 && profile.body.starts_with('\u{1f}'), "{profile:?}");
}

#[test]
fn rules_over_an_exploding_metric_leave_room_for_a_rollout() {
    let cluster = start(LIMITS, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(send(node, "a", "a", &healthy(0..205)).status, 204);
    for batch in exploding(0..2_000).chunks(50) {
        send(node, "a", "a", batch);
    }
    add_group(
        node,
        "a",
        &json!({"name": "g", "interval": "5s", "rules": [
            {"record": "requests:sum", "expr": "sum without (pod) (requests)"},
            {"record": "requests:max", "expr": "max without (pod) (requests)"},
            {"alert": "Requests", "expr": "requests > 0"},
            {"record": "last", "expr": "vector(1)"},
        ]}),
    );
    wait_for("an evaluation", LIMIT, || stored(node, "a", "last").pop().ok_or_else(String::new));
    let rollout = send(node, "a", "a", &healthy(205..215));
    assert_eq!(rollout.status, 204, "{}", rollout.body);
}

#[test]
fn an_explosion_in_a_name_that_rules_write_leaves_room_for_a_rollout() {
    let cluster = start_nodes(1, LIMITS, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(send(node, "a", "a", &healthy(0..410)).status, 204);
    let rules = [json!({"alert": "Watchdog", "expr": "vector(1)"})];
    add_group(node, "a", &json!({"name": "g", "interval": "5s", "rules": rules}));
    wait_for("an evaluation", LIMIT, || stored(node, "a", "ALERTS").pop().ok_or_else(String::new));
    let alert = |id: u32| write::labels(&[("__name__", "ALERTS"), ("value", &id.to_string())]);
    for batch in Vec::from_iter((0..2_000).map(alert)).chunks(50) {
        send(node, "a", "a", batch);
    }
    let rollout = send(node, "a", "a", &healthy(410..420));
    assert_eq!(rollout.status, 204, "{}", rollout.body);
}

#[test]
fn a_stopped_node_does_not_make_the_others_reject_series_below_the_limit() {
    let mut cluster = start("write: {default: {max_global_series_per_metric: 1000}}", &[]);
    assert_eq!(send(&cluster.nodes[0], "a", "a", &exploding(0..800)).status, 204);
    cluster.nodes.pop().expect("three nodes").kill();
    for batch in exploding(0..840).chunks(40) {
        let response = send(&cluster.nodes[0], "a", "a", batch);
        assert_eq!(response.status, 204, "{}", response.body);
    }
    assert_eq!(metric_values(&cluster, "granary_tenant_limited_metric_series{"), [0.0; 0]);
}
