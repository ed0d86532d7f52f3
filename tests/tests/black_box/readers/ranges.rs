//! Functions of range selectors give the result of one server of an HA pair.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::STALE_NAN_BITS;
use tests::clock::now_ms;
use tests::samples::Written;
use tests::{ClusterPlan, Node, query, write};

use super::send;

const INTERVAL_MS: i64 = 15_000;
const LENGTH_MS: i64 = 1_800_000;
/// How much later the second server scrapes.
const OFFSETS_MS: [i64; 5] = [0, 30, 4_000, 11_000, 14_970];

/// A counter that rises by 10 a second during its `span_ms`, as a server has it that is `down_ms`.
fn scraped(offset_ms: i64, span_ms: &Range<i64>, down_ms: &[Range<i64>]) -> Vec<(i64, f64)> {
    let scrapes = (offset_ms..span_ms.end + INTERVAL_MS).step_by(INTERVAL_MS as usize);
    let kept =
        scrapes.filter(|ms| *ms >= span_ms.start && !down_ms.iter().any(|it| it.contains(ms)));
    let stale = f64::from_bits(STALE_NAN_BITS);
    let value =
        |ms: i64| if ms < span_ms.end { (ms - span_ms.start) as f64 / 100.0 } else { stale };
    kept.map(|ms| (ms, value(ms))).collect()
}

/// Writes a pair for each span and offset. Returns the time at which the data begins.
fn write_pairs(node: &Node, spans_ms: &[Range<i64>], down_ms: [&[Range<i64>]; 2]) -> i64 {
    let start_ms = (now_ms() - LENGTH_MS) / 1000 * 1000 - 60_000;
    let mut all: Vec<Written> = Vec::new();
    for (span_ms, offset_ms) in spans_ms.iter().flat_map(|it| OFFSETS_MS.map(|ms| (it, ms))) {
        for (server, offset) in [0, offset_ms].into_iter().enumerate() {
            let labels = write::labels(&[
                ("__name__", "m_total"),
                ("pod", &format!("{span_ms:?} {offset_ms}")),
                ("prometheus_replica", &server.to_string()),
            ]);
            let samples = scraped(offset, span_ms, down_ms[server]).into_iter();
            all.push((labels, samples.map(|(ms, value)| (start_ms + ms, value)).collect()));
        }
    }
    send(node, "t", &all);
    start_ms
}

/// By pod and time.
fn points(node: &Node, text: &str, start_ms: i64) -> BTreeMap<(String, i64), String> {
    let found = query::range(node.at.http, text, start_ms + 300_000, start_ms + LENGTH_MS - 1, "7");
    let mut points = BTreeMap::new();
    for series in found.expect("a response").series() {
        let each = series.points.into_iter();
        points.extend(each.map(|(ms, it)| ((series.labels["pod"].clone(), ms - start_ms), it)));
    }
    points
}

#[test]
fn a_graph_has_no_dip_while_the_servers_are_down_in_turn() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let down_ms = [
        &[400_000..600_000, 1_300_000..1_315_000][..],
        &[800_000..1_000_000, 1_500_000..1_515_000],
    ];
    let start_ms = write_pairs(node, &[0..LENGTH_MS, 90_000..LENGTH_MS], down_ms);
    for (text, expected) in [
        ("round(rate(m_total[1m]), 0.001)", "10"),
        ("round(increase(m_total[30s]), 0.001)", "300"),
        ("count_over_time(m_total[2m])", "8"),
    ] {
        let found = points(node, text, start_ms);
        assert_eq!(found.len(), 2 * OFFSETS_MS.len() * 215, "{text}");
        assert_eq!(found.iter().find(|(_, value)| *value != expected), None, "{text}");
    }
    // Each server lacks over a tenth of this range, so their samples are joined.
    let both =
        query::instant(node.at.http, "count_over_time(m_total[20m])", Some(start_ms + 1_295_000));
    let counts = both.unwrap().by_label("pod");
    assert!(counts.values().all(|count| ["80", "81", "82"].contains(&&**count)), "{counts:?}");
}

#[test]
fn pods_that_come_and_go_have_the_rate_of_one_server() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let spans_ms = Vec::from_iter((0..15).map(|n| 330_010 + n * 61_000..370_000 + n * 89_000));
    let start_ms = write_pairs(node, &spans_ms, [&[], &[]]);
    for function in ["rate", "irate", "delta", "sum_over_time"] {
        let [both, first, second] = ["0|1", "0", "1"].map(|servers| {
            let text = format!("{function}(m_total{{prometheus_replica=~'{servers}'}}[1m])");
            points(node, &text, start_ms)
        });
        assert!(both.len() > 1_000);
        for key in both.keys().chain(first.keys()) {
            let own = [first.get(key), second.get(key)];
            assert!(
                own.contains(&both.get(key)),
                "{function} {key:?}: {:?} {own:?}",
                both.get(key)
            );
        }
    }
}

#[test]
fn the_last_samples_of_two_servers_make_no_rate() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let start_ms = write_pairs(node, &[0..314_990, 100_000..314_990], [&[], &[]]);
    let pods = [344_990, 359_990].map(|time_ms| {
        let found = query::instant(node.at.http, "rate(m_total[1m])", Some(start_ms + time_ms));
        found.unwrap().series().len()
    });
    assert_eq!(pods, [2 * OFFSETS_MS.len(), 0]);
}

#[test]
fn a_rate_has_no_dip_if_its_range_has_a_gap_of_each_server() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let down_ms = [[0..1, 450_000..480_000], [0..1, 510_000..600_000]];
    let start_ms = write_pairs(node, &[0..LENGTH_MS, 1..LENGTH_MS], [&down_ms[0], &down_ms[1]]);
    for time_ms in (510_000..600_000).step_by(2_000) {
        let text = "round(min(rate(m_total[2m])), 0.001)";
        let found = query::instant(node.at.http, text, Some(start_ms + time_ms)).unwrap();
        assert_eq!(found.series()[0].points[0].1, "10", "at {time_ms}");
    }
}
