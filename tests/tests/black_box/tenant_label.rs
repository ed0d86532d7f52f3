//! A request for one tenant sees its series as they were sent, and so does any request those of the
//! built-in tenant.

use std::time::Duration;

use proto::Exemplar;
use proto::remote_write::RequestWriter;
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request};
use tests::{ClusterPlan, Node, ports, query, write};

const LIMIT: Duration = Duration::from_secs(60);
const HOSTS: usize = 40;

fn send(node: &Node, tenant: &str, metric: &str, pairs: &[(&str, &str)], value: f64) {
    let labels = write::labels(&[&[("__name__", metric), ("job", "web")], pairs].concat());
    let timestamp_ms = now_ms() - 60_000;
    let mut request = RequestWriter::default();
    request.series(&labels, &[(timestamp_ms, value)]);
    let trace = write::labels(&[("trace_id", "1")]);
    request.exemplars(&labels, &[Exemplar { timestamp_ms, value, labels: trace }]);
    let body = write::compressed(request.as_bytes());
    wait_for("a write", LIMIT, || {
        let response = write::post(node.at.write, Some(tenant), &body, Framing::Length)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

/// Each row of a result as its `tenant_id` and its value.
fn rows(node: &Node, parameters: &str, text: &str) -> String {
    let path = format!("/api/v1/query?{parameters}");
    let form = [("query", text.to_owned())];
    let answer = wait_for(text, LIMIT, || query::ask(node.at.http, &path, &form, &[])?.complete());
    let rows = answer.by_label("tenant_id").into_iter();
    Vec::from_iter(rows.map(|(tenant, value)| format!("{tenant}={value}"))).join(" ")
}

/// The body of each response that shows the labels of a metric.
fn bodies(node: &Node, parameters: &str, metric: &str) -> Vec<String> {
    let now = now_ms() / 1000;
    let both = format!("query={metric}&match[]={metric}&start={}&end={now}&step=60", now - 600);
    let paths = ["query", "query_range", "series", "labels", "query_exemplars"];
    let paths = paths.map(|name| format!("/api/v1/{name}")).into_iter().chain(["/federate".into()]);
    let gets = paths.map(|path| http::get(node.at.http, &format!("{path}?{both}&{parameters}")));
    let path = &format!("/api/v1/read?{parameters}");
    let body = &crate::readers::remote_read_of(metric);
    let read = Request { method: "POST", path, headers: &[], body, framing: Framing::Length };
    gets.chain([http::send(node.at.http, &read)]).map(|it| it.expect("a response").body).collect()
}

#[test]
fn the_node_that_gets_a_request_for_one_tenant_omits_the_label_everywhere() {
    let plan = ClusterPlan::of(2).flag("--receive.replication-factor=1");
    let mut cluster = plan.flag("--debug.split-queries").make();
    let address = ports::free();
    cluster.nodes[0].flags.push("--query.omit-tenant-label".to_owned());
    cluster.nodes[1].flags.push("--query.omit-tenant-label=false".to_owned());
    cluster.nodes[0].flags.push(format!("--thanos.address={address}"));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let global = ClusterPlan::of(1).flag("--query.omit-tenant-label");
    let global = global.flag(&format!("--endpoint=*={address}")).start();
    let [with, without, global] = [&cluster.nodes[0], &cluster.nodes[1], &global.nodes[0]];
    (0..HOSTS).for_each(|host| send(with, "a", "up", &[("host", &host.to_string())], 1.0));
    send(with, "b", "up", &[], 1.0);
    send(with, "a", "job:errors", &[], 10.0);
    send(with, "a", "orders", &[("tenant_id", "b")], 2.0);
    send(with, "a", "orders", &[("tenant_id", "c")], 3.0);

    let count = "count (up) by (tenant_id)";
    for node in [with, global] {
        for (parameters, text, expected) in [
            ("tenant=a", "job:errors / sum by (job) (up)", "=0.25"),
            ("tenant=a", "sum without (job) (job:errors) or vector(0)", "=10"),
            ("tenant=a", count, "=40"),
            ("tenant=a", "count(up{tenant_id='a'}) + count(up{tenant_id=~'a|b'})", "=80"),
            ("tenant=a", "count(up{tenant_id=~'[a-z]+', tenant_id!=''})", "=40"),
            ("tenant=a", "up{tenant_id='b'} or up{tenant_id=''} or up{tenant_id!~'.+'}", ""),
            ("tenant=a&tenant_label=true", count, "a=40"),
            ("", count, "a=40 b=1"),
        ] {
            assert_eq!(rows(node, parameters, text), expected, "{parameters} {text}");
        }
        for (parameters, has_label) in [("tenant=a", false), ("", true)] {
            for body in bodies(node, parameters, "up") {
                assert!(body.contains("host") && body.contains("tenant_id") == has_label, "{body}");
            }
        }
    }
    assert_eq!(rows(without, "tenant=a", count), "a=40");
    assert_eq!(rows(without, "tenant=a&tenant_label=false", count), "=40");
    let parts = http::get(with.at.http, "/metrics").unwrap().body;
    assert!(parts.contains("query_parts_total{result=\"success\"}"), "no query was distributed");

    assert_eq!(rows(with, "tenant=a", "sum by (tenant_id) (orders)"), "b=2 c=3");
    for body in bodies(with, "tenant=a", "orders") {
        assert!(body.contains("tenant_id") && !body.contains("exported_"), "{body}");
    }
}

#[test]
fn by_default_only_named_tenants_among_several_get_the_label() {
    let cluster = ClusterPlan::of(2).flag("--debug.split-queries").start();
    let node = &cluster.nodes[0];
    let send_team = |tenant| {
        (0..HOSTS).for_each(|host| send(node, tenant, "up", &[("host", &host.to_string())], 1.0));
        send(node, tenant, "job:errors", &[], 10.0);
    };
    let ratio = "job:errors / sum by (job) (up)";
    send_team("default-tenant");
    assert_eq!(rows(node, "", ratio), "=0.25");
    for body in bodies(node, "", "up") {
        let is_federation = body.starts_with("# TYPE");
        assert!(body.contains("host") && body.contains("tenant_id") == is_federation, "{body}");
    }

    send_team("a");
    send(node, "default-tenant", "orders", &[("tenant_id", "a")], 2.0);
    let count = "count (up) by (tenant_id)";
    for (parameters, text, expected) in [
        ("tenant=a", ratio, "=0.25"),
        ("", count, "=40 a=40"),
        ("tenant_label=true", count, "a=40 default-tenant=40"),
        ("", "count(up{tenant_id=~'default-.*'})", "=40"),
        ("", "count by (tenant_id) (up{tenant_id!='default-tenant'})", "a=40"),
        // A series cannot pose as another tenant's.
        ("", "orders{tenant_id='a'}", ""),
        ("", "orders{exported_tenant_id='a'}", "=2"),
        ("tenant=default-tenant", "orders{tenant_id='a'}", "a=2"),
    ] {
        assert_eq!(rows(node, parameters, text), expected, "{parameters} {text}");
    }
    for body in bodies(node, "tenant=a", "up") {
        let is_federation = body.starts_with("# TYPE");
        assert!(body.contains("host") && body.contains("tenant_id") == is_federation, "{body}");
    }
    for (parameters, expected) in
        [("", r#"["a"]"#), ("tenant_label=1", r#"["a","default-tenant"]"#)]
    {
        let path = format!("/api/v1/label/tenant_id/values?{parameters}");
        let body = http::get(node.at.http, &path).unwrap().body;
        assert!(body.contains(expected), "{parameters}: {body}");
    }
}

#[test]
fn a_deletion_says_what_its_matcher_on_the_tenant_label_means() {
    let cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    send(node, "a", "orders", &[], 1.0);
    for (customer, value) in [("b", 2.0), ("c", 3.0), ("d", 4.0)] {
        send(node, "a", "orders", &[("tenant_id", customer)], value);
    }
    for (selector, flags, left) in [
        ("orders{tenant_id!='b'}", &[][..], Err("--tenant-label")),
        ("orders{tenant_id=~'.+'}", &[], Err("--tenant-label")),
        ("orders{exported_tenant_id=''}", &[], Err("--tenant-label")),
        ("orders{tenant_id='b'}", &["--tenant-label=true"], Err("no series of the tenant a")),
        ("orders{exported_tenant_id='d'}", &["--tenant-label=true"], Ok("=1 b=2 c=3")),
        ("orders{tenant_id!='b'}", &["--tenant-label=false"], Ok("b=2")),
        ("orders{tenant_id='a'}", &[], Ok("")),
    ] {
        let output =
            node.ask(&[&["series", "delete", "--tenant=a", selector, "--yes"], flags].concat());
        assert_eq!(output.status.success(), left.is_ok(), "{selector}: {output:?}");
        match left {
            Ok(left) => assert_eq!(rows(node, "tenant=a", "orders"), left, "{selector}"),
            Err(why) => {
                assert!(String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}")
            }
        }
    }
}
