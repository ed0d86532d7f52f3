//! Queries and rules read other stores too, and say so when one of them fails.

mod balanced;
mod sidecar;

use std::time::Duration;

use serde_json::json;
use sidecar::{Fault, Sidecar};
use tests::clock::{now_ms, wait_for};
use tests::query::{self, Answer};
use tests::tls::Ca;
use tests::write::{labels, write};
use tests::{Cluster, ClusterPlan, Node, ports};

use crate::users::USERS;

const LIMIT: Duration = Duration::from_secs(60);

fn ask(node: &Node, path: &str, form: &[(&str, &str)]) -> Result<Answer, String> {
    let form = Vec::from_iter(form.iter().map(|(name, value)| (*name, (*value).to_owned())));
    query::ask_by_get(node.at.http, &format!("/api/v1/{path}"), &form, &[])
}

/// Waits for a complete result with these rows, each as the value of a label and the sample.
fn wait_rows(node: &Node, text: &str, label: &str, expected: &str) {
    wait_for(text, LIMIT, || {
        let rows = ask(node, "query", &[("query", text)])?.complete()?.by_label(label);
        let rows = Vec::from_iter(rows.iter().map(|(name, value)| format!("{name}={value}")));
        (rows.join(" ") == expected).then_some(()).ok_or(rows.join(" "))
    });
}

fn warnings_of(node: &Node, text: &str) -> String {
    query::partial(node.at.http, text, None).expect("a response").warnings.join("\n")
}

fn send(node: &Node, tenant: &str, pairs: &[(&str, &str)], time_ms: i64) {
    let series = [(labels(&[&[("__name__", "up")], pairs].concat()), vec![(time_ms, 1.0)])];
    wait_for("a write", LIMIT, || {
        let response = write(node.at.write, Some(tenant), &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn start(mut cluster: Cluster, flags: &[String]) -> Cluster {
    cluster.nodes[0].flags.extend_from_slice(flags);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_readiness_probe();
    cluster
}

#[test]
fn clusters_that_name_each_other_see_each_series_once() {
    let addresses = [(); 3].map(|()| ports::free());
    // It starts first: a cluster that is reached before it has formed announces no ID yet.
    let [empty, eu, us] = addresses.map(|own| {
        let others = addresses.iter().filter(|other| **other != own);
        let mut flags = Vec::from_iter(others.map(|other| format!("--endpoint=*={other}")));
        flags.push(format!("--thanos.address={own}"));
        start(ClusterPlan::of(1).flag("--query.max-concurrent=2").make(), &flags)
    });
    let [eu, us] = [&eu.nodes[0], &us.nodes[0]];
    let time_ms = now_ms();
    for (node, region, replica) in [(eu, "eu", "0"), (us, "us", "1")] {
        send(node, "a", &[("region", region)], time_ms);
        send(node, region, &[("job", region)], time_ms);
        send(node, "both", &[("job", "same")], time_ms);
        for before_ms in [0, 1000] {
            send(node, "deltas", &[("__temporality__", "delta")], time_ms - before_ms);
        }
        send(node, "both", &[("job", "pair"), ("prometheus_replica", replica)], time_ms);
    }
    for node in [eu, us] {
        let text = "sum(sum_over_time(up[1h])) by (tenant_id)";
        wait_rows(node, text, "tenant_id", "a=2 both=2 deltas=2 eu=1 us=1");
        let values = ask(node, "label/job/values", &[("tenant", "us")]).unwrap();
        assert_eq!(values.complete().unwrap().data, json!(["us"]));
        let names = ask(node, "labels", &[("tenant", "a")]).unwrap();
        assert_eq!(names.complete().unwrap().data, json!(["__name__", "region"]));
        ask(node, "metadata", &[]).unwrap().complete().unwrap();
        let form = [("query", "up"), ("start", "0"), ("end", "4000000000")];
        ask(node, "query_exemplars", &form).unwrap().complete().unwrap();
    }
    // Only the node that is asked needs the third cluster.
    drop(empty);
    wait_for("one warning", LIMIT, || {
        let warnings = warnings_of(eu, "up");
        (warnings.matches("could not be read").count() == 1).then_some(()).ok_or(warnings)
    });
}

#[test]
fn deletions_name_the_other_stores_and_still_refuse_a_typo() {
    let flags = [format!("--endpoint=a={}", ports::free()), "--web.enable-admin-api".to_owned()];
    let cluster = start(ClusterPlan::of(1).make(), &flags);
    let node = &cluster.nodes[0];
    send(node, "a", &[], now_ms() - 60_000);
    for (arguments, succeeds, says) in [
        (&["series", "delete", "--tenant=a", "typo"][..], false, "no matching series"),
        (&["series", "delete", "--tenant=a", "up"], true, "They are not deleted"),
        (&["tenant", "delete", "a"], true, "in other stores (--endpoint) stay"),
    ] {
        let output = node.ask(&[arguments, &["--yes"]].concat());
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() == succeeds && text.contains(says), "{text}");
    }
}

#[test]
fn a_cluster_is_read_over_tls_with_a_token_and_only_with_its_tenants() {
    let mut region = ClusterPlan::of(1).start();
    let address = ports::free();
    send(&region.nodes[0], "a", &[("job", "x")], now_ms());
    send(&region.nodes[0], "b", &[("job", "x")], now_ms());
    let folder = region.folder().to_owned();
    Ca::create(&folder).sign("127.0.0.1").save(&folder, "server");
    let tls = "tls_server_config: {cert_file: server.crt, key_file: server.key}";
    std::fs::write(folder.join("web.yml"), format!("{USERS}{tls}")).unwrap();
    let node = &mut region.nodes[0];
    node.kill();
    node.flags.push(format!("--http.config={}", folder.join("web.yml").display()));
    node.flags.push(format!("--thanos.address={address}"));
    node.start();

    let path = folder.join("endpoints.yml");
    let set = |token: &str, keys: &str| {
        let client = format!("{{bearer_token: {token}, tls_config: {{ca_file: ca.crt}}}}");
        let entry = format!("{{address: '{address}', client_config: {client}, {keys}}}");
        tests::tls::replace(&path, &format!("endpoints: [{entry}]"));
    };
    set("viewer", "tenants: [b]");
    let plan = ClusterPlan::of(1).flag("--debug.reload-interval=100ms").make();
    let global = start(plan, &[format!("--endpoint.sd-config-file={}", path.display())]);
    let global = &global.nodes[0];
    wait_rows(global, "count(up) by (tenant_id)", "tenant_id", "b=1");
    let metadata = ask(global, "metadata", &[("tenant", "b")]).unwrap();
    assert!(metadata.warnings[0].contains("may be of other tenants"), "{metadata:?}");
    set("viewer", "tenant: region");
    wait_rows(global, "up{tenant_id='region'}", "exported_tenant_id", "a=1 b=1");
    for (token, keys, why) in
        [("wrong", "tenants: [b]", "credentials"), ("viewer", "", "tenants of its own")]
    {
        set(token, keys);
        wait_for(why, LIMIT, || {
            let warnings = warnings_of(global, "up");
            warnings.contains(why).then_some(()).ok_or(warnings)
        });
    }
}

#[test]
fn only_the_queries_that_need_a_failed_store_warn_also_after_a_restart() {
    let [eu, us, asia] = ["eu", "us", "asia"].map(Sidecar::start);
    let never = ports::free();
    let flags = [&eu, &us, &asia].map(|it| format!("--endpoint=a={}", it.address));
    let plan = ClusterPlan::of(1).flag(&format!("--endpoint=b={never}")).make();
    let mut cluster = start(plan, &flags);
    let saved = cluster.nodes[0].data.join("endpoints.json");
    let node = &mut cluster.nodes[0];
    wait_rows(node, "up{tenant_id='a'}", "cluster", "asia=1 eu=1 us=1");
    wait_for("the labels on disk", LIMIT, || {
        let text = std::fs::read_to_string(&saved).unwrap_or_default();
        (text.matches("sidecar").count() == 3).then_some(()).ok_or(text)
    });
    let [killed, frozen] = [eu.address, us.address].map(|address| address.to_string());
    drop(eu);
    us.set(Fault::Frozen);
    for restarts in [false, true] {
        if restarts {
            node.kill();
            node.start();
            node.wait_ready();
        }
        assert_eq!(warnings_of(node, "up{tenant_id='a', cluster='asia'}"), "");
        assert!(warnings_of(node, "up{cluster='asia'}").contains(&never.to_string()));
        for (cluster, own, other) in [("eu", &killed, &frozen), ("us", &frozen, &killed)] {
            let warnings = warnings_of(node, &format!("up{{cluster='{cluster}'}}"));
            assert!(warnings.contains(own) && !warnings.contains(other), "{warnings}");
        }
        let strict = ask(node, "query", &[("query", "up")]);
        assert!(strict.unwrap_err().contains(&killed));
    }
    let status = String::from_utf8(node.ask(&["status"]).stdout).unwrap();
    assert!(status.contains(&format!("endpoint {killed} has been down")), "{status}");
    assert!(status.contains(r#"cluster="asia""#), "{status}");
    us.set(Fault::None);
    wait_rows(node, "up{tenant_id='a', cluster!='eu'}", "cluster", "asia=1 us=1");
}

#[test]
fn a_bad_response_is_named_and_rules_wait_for_a_good_one() {
    let sidecar = Sidecar::start("eu");
    let plan = ClusterPlan::of(1).flag("--query.max-bytes=16MiB").make();
    let rules = plan.folder().join("rules.yml");
    let rule = "{record: seen, expr: 'count(up) or vector(0)'}";
    std::fs::write(&rules, format!("groups: [{{name: g, interval: 5s, rules: [{rule}]}}]"))
        .unwrap();
    let flags =
        [format!("--endpoint=a={}", sidecar.address), format!("--rule-file=a={}", rules.display())];
    let cluster = start(plan, &flags);
    let node = &cluster.nodes[0];
    wait_rows(node, "seen", "tenant_id", "a=1");
    for (fault, why) in [(Fault::CutShort, "truncation"), (Fault::DamagedChunk, "is damaged")] {
        sidecar.set(fault);
        let answer = query::partial(node.at.http, "up", None).unwrap();
        assert!(answer.series().is_empty() && answer.warnings[0].contains(why), "{answer:?}");
    }
    wait_for("the group to wait", LIMIT, || {
        let rules = ask(node, "rules", &[("tenant", "a")])?.data.to_string();
        rules.contains("is damaged").then_some(()).ok_or(rules)
    });
    let healed_s = now_ms() / 1000;
    sidecar.set(Fault::None);
    wait_rows(node, &format!("count(timestamp(seen) > {healed_s})"), "none", "=1");
    wait_rows(node, "min_over_time(seen[1h])", "tenant_id", "a=1");

    sidecar.set(Fault::Endless);
    let endless = ask(node, "query", &[("query", "up")]).unwrap_err();
    assert!(endless.contains("--query.max-bytes"), "{endless}");
}

#[test]
fn queries_and_rules_go_on_with_one_server_of_a_pair() {
    lose_one_of_a_pair(false);
}

#[test]
fn queries_and_rules_go_on_with_one_server_of_a_pair_behind_another_cluster() {
    lose_one_of_a_pair(true);
}

fn lose_one_of_a_pair(is_indirect: bool) {
    let [first, second] = ["0", "1"].map(Sidecar::start);
    let plan = ClusterPlan::of(1).flag("--query.replica-label=cluster").make();
    let rules = plan.folder().join("rules.yml");
    std::fs::write(
        &rules,
        "groups: [{name: g, interval: 5s, rules: [{record: n, expr: count(up)}]}]",
    )
    .expect("room for a file");
    let pair = format!("--endpoint=a={},a={}", first.address, second.address);
    let between = ports::free();
    let flags = [pair.clone(), format!("--thanos.address={between}")];
    let _region = is_indirect.then(|| start(ClusterPlan::of(1).make(), &flags));
    let endpoints = if is_indirect { format!("--endpoint=*={between}") } else { pair };
    let cluster = start(plan, &[endpoints, format!("--rule-file=a={}", rules.display())]);
    let node = &cluster.nodes[0];
    wait_rows(node, "n", "tenant_id", "a=1");
    drop(first);
    let strict = ask(node, "query", &[("query", "up")]);
    assert_eq!(strict.and_then(Answer::complete).map(|it| it.series().len()), Ok(1));
    for form in [&[("query", "up"), ("dedup", "false")][..], &[("query", "up{cluster='0'}")]] {
        assert!(ask(node, "query", form).unwrap_err().contains("may be incomplete"), "{form:?}");
    }
    wait_rows(node, &format!("count(timestamp(n) > {})", now_ms() / 1000), "none", "=1");
}

#[test]
fn a_label_name_that_prometheus_2_refuses_has_no_values_there() {
    let sidecar = Sidecar::start("eu");
    let cluster = start(ClusterPlan::of(1).make(), &[format!("--endpoint=a={}", sidecar.address)]);
    let node = &cluster.nodes[0];
    send(node, "a", &[("service.name", "api")], now_ms());
    wait_rows(node, "count(up)", "none", "=2");
    let values = ask(node, "label/service.name/values", &[]).unwrap();
    assert_eq!(values.complete().unwrap().data, json!(["api"]));
    assert_eq!(
        ask(node, "label/job/values", &[("partial_response", "true")]).unwrap().warnings.len(),
        1
    );
}

#[test]
fn queries_and_rules_say_when_they_merge_shards() {
    let plan = ClusterPlan::of(1).make();
    let rules = plan.folder().join("rules.yml");
    let text = "groups: [{name: g, interval: 1s, rules: [{record: n, expr: sum(up)}]}]";
    std::fs::write(&rules, text).unwrap();
    let cluster = start(plan, &[format!("--rule-file=a={}", rules.display())]);
    let node = &cluster.nodes[0];
    for (job, replica) in [("x", "k8s-0"), ("x", "k8s-1"), ("y", "k8s-shard-1-0")] {
        send(node, "a", &[("job", job), ("prometheus_replica", replica)], now_ms());
    }
    wait_rows(node, "sum(up)", "none", "=2");
    send(node, "a", &[("job", "x"), ("prometheus_replica", "k8s-shard-1-0")], now_ms());
    let copies = query::instant(node.at.http, "sum(up)", None).unwrap();
    assert!(copies.warnings.concat().contains("k8s-shard-1-0"), "{copies:?}");
    let time_ms = now_ms();
    let parts = [("k8s-0", 3.0), ("k8s-shard-1-0", 5.0)].map(|(replica, value)| {
        (labels(&[("__name__", "total"), ("prometheus_replica", replica)]), vec![(time_ms, value)])
    });
    assert!(write(node.at.write, Some("a"), &parts).unwrap().is_success());
    let error = query::instant(node.at.http, "total", Some(time_ms)).unwrap_err();
    assert!(error.contains("status 422") && error.contains("k8s-shard-1-0"), "{error}");
    wait_for("the rule's warning", LIMIT, || {
        let rules = ask(node, "rules", &[("tenant", "a")])?.data.to_string();
        rules.contains("k8s-shard-1-0").then_some(()).ok_or(rules)
    });
}
