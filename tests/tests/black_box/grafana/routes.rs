//! The large requests of dependent variables, Mimir's routes, and senders that expect gRPC.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use tests::clock::now_ms;
use tests::{Cluster, ClusterPlan};

use super::*;

fn pod(number: usize) -> String {
    format!("checkout-service-7d9f8c6b5-{number:05}")
}

/// Three nodes with `up` of ten pods in two containers, and `other` of one.
fn start() -> Cluster {
    let cluster = ClusterPlan::of(3).start();
    let names = (0..10).map(|number| ("up", number)).chain([("other", 0)]);
    let series = names.map(|(metric, number)| {
        let container = if number < 7 { "app" } else { "proxy" };
        let pairs = [("__name__", metric), ("pod", &pod(number)), ("container", container)];
        (write::labels(&pairs), vec![(now_ms() - 1_000, 1.0)])
    });
    let response = write::write(cluster.nodes[0].at.write, Some("a"), &Vec::from_iter(series));
    assert!(response.expect("a response").is_success());
    cluster
}

#[test]
fn a_variable_may_depend_on_twenty_thousand_values() {
    let cluster = start();
    let at = cluster.nodes[0].at.http;
    let of_all =
        |count| format!("up{{pod=~\"({})\"}}", Vec::from_iter((7..count).map(pod)).join("|"));
    let path = "/api/v1/label/container/values";
    for count in [4_000, 20_000] {
        let values = asked(path, &[("match[]", &of_all(count))]);
        for response in [values.get(at), values.post(at)] {
            assert_eq!(json_of(&response)["data"], json!(["proxy"]), "{count}: {response:?}");
        }
        let exemplars = asked("/api/v1/query_exemplars", &[("query", &of_all(count))]).post(at);
        assert_eq!(json_of(&exemplars)["data"], json!([]), "{exemplars:?}");
    }
    let refused = asked(path, &[("match[]", &of_all(40_000))]).get(at);
    assert!(refused.status == 400 && refused.body.contains("over 1 MiB"), "{refused:?}");
    // A connection cannot carry long URLs after a chunked request.
    let mut stream = TcpStream::connect(at).unwrap();
    let head = "POST /api/v1/labels HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(format!("{head}0\r\n\r\n").as_bytes()).unwrap();
    let mut response = [0; 1_000];
    let length = stream.read(&mut response).unwrap();
    assert!(String::from_utf8_lossy(&response[..length]).contains("connection: close"));
    let each = (7..1_000).map(|number| ("match[]", format!("up{{pod=\"{}\"}}", pod(number))));
    let response = Asked { path, form: each.collect() }.get(at);
    assert_eq!(json_of(&response)["data"], json!(["proxy"]), "{response:?}");
}

#[test]
fn mimirs_cardinality_routes_count_each_series_once_or_fail() {
    let mut cluster = start();
    let at = cluster.nodes[0].at.http;
    let names = asked("/api/v1/cardinality/label_names", &[("limit", "1")]);
    let expected = json!({"label_values_count_total": 15, "label_names_count": 4,
        "cardinality": [{"label_name": "pod", "label_values_count": 10}]});
    assert_eq!(json_of(&names.get(at)), expected);
    let form = [("label_names[]", "container"), ("selector", "up"), ("limit", "1")];
    let values = asked("/api/v1/cardinality/label_values", &form);
    let expected = json!({"series_count_total": 10, "labels": [{"label_name": "container",
        "label_values_count": 2, "series_count": 10,
        "cardinality": [{"label_value": "app", "series_count": 7}]}]});
    assert_eq!(
        [values.get(at), values.post(at)].map(|it| json_of(&it)),
        [expected.clone(), expected]
    );
    let active = asked("/api/v1/cardinality/active_series", &[("selector", "other")]);
    let series = json!({"__name__": "other", "container": "app", "pod": pod(0), "tenant_id": "a"});
    assert_eq!(json_of(&active.get(at)), json!({"data": [series]}));
    for wrong in
        [asked(values.path, &[]), asked(names.path, &[("limit", "501")]), asked(active.path, &[])]
    {
        assert_eq!(wrong.get(at).status, 400, "{}", wrong.path);
    }
    cluster.nodes[1..].iter_mut().for_each(tests::Node::kill);
    assert_eq!([names, values, active].map(|it| it.get(at).status), [503; 3]);
}

#[test]
fn a_client_of_grpc_and_the_log_are_told_to_use_http() {
    let mut cluster = ClusterPlan::of(1).start();
    let node = &mut cluster.nodes[0];
    for address in [node.at.write, node.at.http, node.at.write] {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        let mut frames = Vec::new();
        stream.read_to_end(&mut frames).unwrap();
        assert!(String::from_utf8_lossy(&frames).contains("Use OTLP over HTTP"), "{frames:?}");
    }
    let line = node.wait_log("Use OTLP over HTTP", Duration::from_secs(10));
    assert!(line.contains("127.0.0.1:"), "{line}");
    let log = node.log_text();
    assert!(
        log.matches("Use OTLP over HTTP").count() == 1 && !log.contains("HTTP version"),
        "{log}"
    );
}
