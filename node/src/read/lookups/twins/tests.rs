//! Estimates for typical senders.

use std::ops::Range;

use proto::Labels;
use proto::rpc::HeadGroup;

use super::*;

/// The external labels of a server, as `name=value name=value`, and the numbers of its series.
type Server = (&'static str, Range<u32>);

fn page_of(server: &Server) -> HeadPage {
    let external = server.0.split_whitespace().map(|label| label.split_once('=').unwrap());
    let mut pairs = Vec::from_iter(external.map(|it| Labels::from_pairs([it]).unwrap().to_bytes()));
    let external = 0..pairs.len() as u32;
    let mut group = HeadGroup { tenant: "a".to_owned(), ..HeadGroup::default() };
    for number in server.1.clone() {
        group.lengths.push(external.end + 1);
        group.pairs.extend(external.clone().chain([pairs.len() as u32]));
        pairs.push(Labels::from_pairs([("id", number.to_string().as_str())]).unwrap().to_bytes());
    }
    HeadPage { pairs, groups: vec![group], next: None }
}

/// Two nodes have each series.
fn estimate_of(servers: &[Server], bytes_max: u64) -> Option<PairSaving> {
    let replica_labels = vec!["r".to_owned(), "pod".to_owned()];
    let mut sampler = Sampler { replica_labels, ..Sampler::default() };
    let budget = Budget::new(bytes_max);
    for server in servers.iter().chain(servers) {
        sampler.add(&page_of(server), &budget).unwrap();
    }
    sampler.estimates().remove("a")
}

fn assert_estimate(servers: &[Server], series: [u64; 2], replica: &str, pair_label: PairLabel) {
    let [series_saved, series] = series;
    let wanted = PairSaving { series, series_saved, replica_label: replica.to_owned(), pair_label };
    assert_eq!(estimate_of(servers, u64::MAX), Some(wanted), "{servers:?}");
}

#[test]
fn twins_are_counted_with_the_labels_that_they_have() {
    let servers = [("cluster=eu r=0", 0..100), ("cluster=eu r=1", 0..90), ("", 0..10)];
    assert_estimate(&servers, [90, 200], "r", PairLabel::Fits("cluster"));
    let servers = ["prometheus=k pod=0", "prometheus=k pod=1", "prometheus=k pod=2"];
    assert_estimate(&servers.map(|it| (it, 0..9)), [18, 27], "pod", PairLabel::Fits("prometheus"));
    let servers = [("r=0", 0..9), ("r=1", 0..9), ("cluster=c r=0", 0..1), ("cluster=c r=1", 0..1)];
    assert_estimate(&servers, [10, 20], "r", PairLabel::Missing);
}

#[test]
fn the_label_that_tells_pairs_apart_is_chosen() {
    for (other_pair, wanted) in [
        (["cluster=us prometheus=k r=0", "cluster=us prometheus=k r=1"], "cluster"),
        (["cluster=eu prometheus=u r=0", "cluster=eu prometheus=u r=1"], "prometheus"),
        (["cluster=us prometheus=u r=0", "cluster=us prometheus=u r=1"], "cluster"),
    ] {
        let pair = ["cluster=eu prometheus=k r=0", "cluster=eu prometheus=k r=1"];
        let servers = Vec::from_iter(pair.into_iter().chain(other_pair).map(|it| (it, 0..10)));
        assert_estimate(&servers, [20, 40], "r", PairLabel::Fits(wanted));
    }
}

#[test]
fn shards_and_single_servers_are_no_pairs() {
    let shards = [("prometheus=k r=a0", 0..50), ("prometheus=k r=b0", 50..100)];
    assert_eq!(estimate_of(&shards, u64::MAX), None);
    assert_eq!(estimate_of(&[("cluster=eu r=0", 0..50), ("cluster=eu", 0..50)], u64::MAX), None);
    let twins = [("prometheus=k r=a1", 0..50), ("prometheus=k r=b1", 50..100)];
    let shared = PairLabel::Shared("prometheus", "k".to_owned());
    assert_estimate(&[shards, twins].concat(), [100, 200], "r", shared);
}

#[test]
fn many_series_are_estimated_in_little_memory() {
    let servers = [("cluster=eu r=0", 0..60_000), ("cluster=eu r=1", 0..60_000), ("", 0..80_000)];
    let found = estimate_of(&servers, 4 << 20).unwrap();
    assert!(found.series.abs_diff(200_000) < 10_000, "{found:?}");
    assert!(found.series_saved.abs_diff(60_000) < 4_000, "{found:?}");
}

#[test]
fn a_broken_page_and_a_small_budget_are_errors() {
    let mut page = page_of(&("r=0", 0..3));
    assert!(matches!(Sampler::default().add(&page, &Budget::new(9)), Err(ReadError::Limit(_))));
    page.groups[0].pairs[1] = 99;
    let added = Sampler::default().add(&page, &Budget::new(u64::MAX));
    assert!(matches!(added, Err(ReadError::Damaged(_))));
}
