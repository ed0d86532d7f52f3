//! Pairs whose samples are downsampled to five minutes.

use proto::{Labels, SeriesId, TenantName};
use storage::packed::SeriesPacker;

use super::examples::counted;
use super::world::{counter, info};
use super::*;
use crate::decode::downsampled::tests::downsampled;

pub(super) fn downsampled_node(stored: &Stored) -> PairNode {
    let mut packer = SeriesPacker::default();
    let tenant = TenantName::new("t").unwrap();
    for ((name, server), samples) in stored {
        let labels =
            name.iter().map(|(name, value)| (*name, &**value)).chain([("replica", *server)]);
        let labels = Labels::from_pairs(labels).unwrap();
        // The downsampler ends a chunk at each stale marker.
        let runs = samples.split(|it| it.1.is_nan()).filter(|run| !run.is_empty());
        let chunks = Vec::from_iter(runs.map(|run| downsampled(run, 300_000)));
        packer
            .add(&tenant, SeriesId(0), labels.as_bytes(), chunks.iter().map(|it| it.view()))
            .unwrap();
    }
    let downsampled = vec![packer.finish_at(300_000)];
    PairNode::of(FakeReplica { downsampled, ..FakeReplica::default() }, None)
}

#[test]
fn downsampled_series_end_where_their_successors_begin() {
    use Scenario::{FailedScrapes, Healthy, Outage, Restarts};
    let mut failed = 0;
    let mut steps = 0;
    for world in
        worlds().filter(|it| [Healthy, FailedScrapes, Outage, Restarts].contains(&it.scenario))
    {
        let mut sent = world.arrived_all();
        sent.retain(|(name, _), _| *name != counter());
        for stored in [world::of_server(&sent, "a"), sent] {
            let node = downsampled_node(&stored);
            let found = doubled(&node, GRAPH);
            assert!(world.scenario != Healthy || found.is_empty(), "{world}: {found:?}");
            failed += found.len();
            let always = node.query("count(info{pod='0'})", GRAPH);
            assert!(world.scenario != Healthy || always.len() >= 228, "{world}: {}", always.len());
            steps += always.len();
        }
    }
    assert!(failed * 50 < steps, "{failed} of {steps} joins have failed");
}

#[test]
fn a_slow_downsampled_series_shows_for_the_whole_lookback() {
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    let samples = vec![(0, 1.0), (3_600_000, 1.0), (3_600_001, stale), (7_200_000, 1.0)];
    let mut node = downsampled_node(&Stored::from([((info("", "1"), ""), samples)]));
    node.0.parts.settings.lookback = Duration::from_secs(7_200);
    assert_eq!(node.graph("info", 0, 10_800_000, 600_000).len(), 19);
}

#[test]
fn a_downsampled_pair_has_as_many_samples_as_one_server_at_any_scrape_interval() {
    for interval_s in [45, 60, 70, 90, 120] {
        let stored = Stored::from([("a", 1), ("b", interval_s / 2)].map(|(server, first_s)| {
            ((counter(), server), counted((first_s..43_200).step_by(interval_s as usize)))
        }));
        let [both, first] = [&stored, &world::of_server(&stored, "a")].map(|stored| {
            let times = QueryTimes::Instant(43_200_000);
            downsampled_node(stored).query("count_over_time(requests_total[12h])", times)
        });
        assert_eq!(both, first, "{interval_s}");
    }
}

#[test]
fn a_downsampled_counter_does_not_repeat_a_reset_when_its_server_returns() {
    let samples = |hours: std::ops::Range<i64>| {
        let seconds = (hours.start * 3_600..hours.end * 3_600).step_by(60);
        Vec::from_iter(seconds.map(|s| (s * 1000, ((s + 80_000) % 83_600) as f64)))
    };
    let stored = Stored::from([
        ((counter(), "a"), [samples(0..5), samples(9..12)].concat()),
        ((counter(), "b"), samples(5..9)),
    ]);
    let text = "increase(requests_total[11h])";
    let found = downsampled_node(&stored).query(text, QueryTimes::Instant(41_400_000));
    assert!((found[&41_400_000][""] / 39_600.0 - 1.0).abs() < 0.01, "{found:?}");
}

#[test]
fn a_downsampled_counter_loses_nothing_when_both_servers_get_new_names_in_turn() {
    let spans_s = [("b", 0..9_000), ("d", 7..10_200), ("c", 9_060..20_000), ("a", 10_260..20_000)];
    let stored = Stored::from(spans_s.map(|(server, seconds)| {
        // The counter resets before the new servers begin.
        let samples = seconds.step_by(30).map(|s| (s * 1000, ((s + 50_000) % 53_000) as f64));
        ((counter(), server), samples.collect())
    }));
    let text = "increase(requests_total[5h])";
    let found = downsampled_node(&stored).query(text, QueryTimes::Instant(19_200_000));
    assert!((found[&19_200_000][""] / 18_000.0 - 1.0).abs() < 0.02, "{found:?}");
}

#[test]
fn an_alert_that_both_servers_see_at_one_evaluation_counts_once_in_a_downsampled_window() {
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    let stored = Stored::from([("a", 100_000), ("b", 136_000)].map(|(server, first_ms)| {
        let times_ms = (first_ms..3_600_000).step_by(300_000);
        let samples = times_ms.flat_map(|ms| [(ms, 1.0), (ms + 60_000, stale)]);
        ((info("", "1"), server), samples.collect())
    }));
    let found =
        downsampled_node(&stored).query("sum_over_time(info[1h])", QueryTimes::Instant(3_600_000));
    assert_eq!(found[&3_600_000].values().sum::<f64>(), 12.0);
}
