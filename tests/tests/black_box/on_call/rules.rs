//! What rules record while a sender is late.

use super::*;

#[test]
fn each_rule_gets_its_own_result_while_a_shard_stalls() {
    let cluster = start_nodes(1, "write: {}", &["--rules.record-wait=1s"]);
    let node = &cluster.nodes[0];
    let now = now_ms();
    let scraped = |name, n, until: i64| {
        let labels = [("__name__", name), ("instance", "i"), ("job", "j"), ("n", n)];
        (write::labels(&labels), Vec::from_iter((-20..until).map(|at| (now + at * 1_000, 1.0))))
    };
    let body = write::body(&[scraped("up", "", 90), scraped("m", "1", 90), scraped("m", "2", -5)]);
    assert_eq!(post(node, "a", write::RECEIVE, &[], &body).status, 204);
    let rules = [("two", "sum(m)"), ("seven", "vector(7)"), ("nine", "vector(9)")];
    let rules = rules.map(|(record, expr)| json!({"record": record, "expr": expr}));
    add_group(node, "a", &json!({"name": "g", "interval": "5s", "rules": rules}));
    for (record, expected) in [("nine", "9"), ("seven", "7"), ("two", "2")] {
        let points = wait_for("two results", LIMIT, || {
            let found = query::answer(instant(node, "a", &format!("{record}[5m]")))?.series();
            let points = found.into_iter().next().map(|series| series.points);
            points.filter(|points| points.len() >= 2).ok_or_else(|| "too few".to_owned())
        });
        assert!(points.iter().all(|(_, value)| value == expected), "{record}: {points:?}");
    }
}
