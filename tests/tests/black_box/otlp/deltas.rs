//! Deltas add up exactly, though each is sent up to three times and a node crashes meanwhile.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::ClusterPlan;
use tests::clock::{beside, now_ms, wait_for};

use super::{JSON, post, request, value};

/// Sets the number of deltas.
const DELTAS_VARIABLE: &str = "OTLP_DELTAS";
const DELTAS: i64 = 30_000;
const SERIES: i64 = 250;
const SENDERS: i64 = 3;
const INTERVAL_MS: i64 = 1000;
const LIMIT: Duration = Duration::from_secs(300);

fn delta(round: i64, series: i64) -> i64 {
    (round * 7 + series * 13) % 100
}

/// One delta of each series, and one of a native histogram.
fn body(first_ms: i64, round: i64) -> Vec<u8> {
    let time_ns = (first_ms + round * INTERVAL_MS) * 1_000_000;
    let points: Vec<Value> = (0..SERIES)
        .map(|series| {
            let attributes = json!([{"key": "number", "value": {"intValue": series}}]);
            json!({"timeUnixNano": time_ns, "asInt": delta(round, series), "attributes": attributes})
        })
        .collect();
    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
    let positive = json!({"offset": round % 5, "bucketCounts": [1, 1]});
    let point = json!({"timeUnixNano": time_ns, "count": 2, "sum": round, "positive": positive});
    let histogram = json!({"aggregationTemporality": 1, "dataPoints": [point]});
    request(&[
        json!({"name": "sent", "sum": sum}),
        json!({"name": "took", "exponentialHistogram": histogram}),
    ])
}

/// Sends a body until it is acknowledged, then up to two more times, each time to the next node.
fn send(nodes: &[SocketAddr], round: i64, body: &[u8]) {
    let mut turns = nodes.iter().cycle().skip(round as usize / 3 % nodes.len());
    for _ in 0..=round % 3 {
        wait_for("a node to take the deltas", LIMIT, || {
            let node = turns.next().expect("a cycle has no end");
            let answer = post(*node, "/v1/metrics", &[JSON], body)?;
            if answer.status == 503 {
                return Err(answer.body);
            }
            assert_eq!((answer.status, answer.body.as_str()), (200, "{}"));
            Ok(())
        });
    }
}

#[test]
fn deltas_that_are_sent_again_during_a_crash_add_up_exactly() {
    let deltas = std::env::var(DELTAS_VARIABLE).map_or(DELTAS, |text| text.parse().unwrap());
    let rounds = deltas / SERIES;
    let last_ms = now_ms();
    let first_ms = last_ms - (rounds - 1) * INTERVAL_MS;
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let next = Arc::new(AtomicI64::new(0));
    let senders = [(); SENDERS as usize].map(|()| {
        let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.at.write).collect();
        let next = next.clone();
        beside(move || {
            let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            for round in taken.take_while(|round| *round < rounds) {
                send(&nodes, round, &body(first_ms, round));
            }
        })
    });
    for (thirds, is_crash) in [(1, true), (2, false)] {
        wait_for("more deltas to be sent", LIMIT, || match next.load(Ordering::Relaxed) {
            sent if sent * 3 >= rounds * thirds => Ok(()),
            sent => Err(format!("{sent} rounds")),
        });
        if is_crash { cluster.nodes[2].kill() } else { cluster.nodes[2].start() }
    }
    senders.into_iter().for_each(|sender| sender.join().unwrap());
    cluster.wait_ready();

    let of_rounds = (0..rounds).flat_map(|round| (0..SERIES).map(move |s| delta(round, s)));
    let total: i64 = of_rounds.sum();
    // Windows of 7 s that adjoin, up to the last delta.
    let windows =
        format!("sum(sum_over_time(increase(sent_total[7s])[{}s:7s] offset -7s))", rounds + 14);
    for node in &cluster.nodes {
        for (expression, expected) in [
            (format!("sum(increase(sent_total[{rounds}s]))"), total),
            (format!("sum(count_over_time(sent_total[{rounds}s]))"), rounds * SERIES),
            (windows.clone(), total),
            (format!("histogram_count(increase(took[{rounds}s]))"), 2 * rounds),
            (format!("histogram_sum(increase(took[{rounds}s]))"), rounds * (rounds - 1) / 2),
        ] {
            let found =
                wait_for("a whole answer", LIMIT, || value(node, &expression, Some(last_ms)));
            assert_eq!(found, expected.to_string(), "{expression} on {}", node.name);
        }
    }
}
