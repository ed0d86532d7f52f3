//! The description of a push is true of its bytes.

use std::collections::{BTreeMap, BTreeSet};

use proto::Labels;
use proto::histogram::FlatHistogram;
use proto::remote_write::{Entry, Part, read_histogram, walk};

use super::encode::decompress;
use super::*;

const NOW_MS: i64 = 1_700_000_000_000;

fn tenant(name: &str) -> TenantPlan {
    TenantPlan { name: TenantName::new(name).unwrap(), hard_ring: None }
}

fn options() -> WorkloadOptions {
    WorkloadOptions {
        tenants: vec![tenant("a"), tenant("b")],
        default_tenant: Some(TenantName::new("b").unwrap()),
        clients_per_tenant: 5,
        series_per_client: 6,
        replica_label: "replica",
        spans: Spans {
            window_ms: 20_000,
            accept_age_ms: 120_000,
            accept_ahead_ms: 60_000,
            cluster_behind_ms_max: 20_000,
            cluster_ahead_ms_max: 20_000,
        },
        refused_percent: 20,
        retry_percent: 80,
        decoded_bytes_max: 1 << 20,
        has_all_protocols: true,
    }
}

fn workload(seed: u64) -> Workload {
    Workload::new(options(), Random::new(seed))
}

fn pushes(seed: u64, count: i64) -> Vec<Push> {
    let mut workload = workload(seed);
    (0..count).map(|i| workload.next(NOW_MS + i * 100)).collect()
}

/// Labels, timestamp and bits of the samples that a node can read in a body.
fn readable(push: &Push) -> Vec<(Labels, i64, u64)> {
    let body = decompress(&push.body).unwrap();
    let mut found = Vec::new();
    for part in walk(&body) {
        let Part::Series(series) = part.unwrap() else { panic!("only series are sent") };
        let Ok(labels) = series.parse_labels() else { continue };
        for entry in series.entries().filter(|_| labels.get("__name__").is_some()) {
            let mut flat = FlatHistogram::default();
            let (times, bits) = match entry.unwrap() {
                Entry::Sample(times, value) => (times, value.to_bits()),
                Entry::Histogram(message) => {
                    (read_histogram(message, &mut flat).unwrap(), flat.sum.to_bits())
                }
                Entry::Exemplar(_) => continue,
            };
            if flat.count >= 0.0 {
                found.push((labels.clone(), times.time_ms, bits));
            }
        }
    }
    found
}

#[test]
fn the_same_seed_sends_the_same_bytes() {
    assert_eq!(bodies(3), bodies(3));
    assert_ne!(bodies(3), bodies(4));
}

fn bodies(seed: u64) -> Vec<bytes::Bytes> {
    pushes(seed, 300).into_iter().map(|push| push.body).collect()
}

#[test]
fn a_body_has_the_samples_that_are_listed() {
    let all = pushes(1, 2_000).into_iter().filter(|push| push.protocol == Protocol::One);
    for push in all.filter(|push| !matches!(push.expect, Expect::Refused(_))) {
        let listed = push.samples.iter().filter(|s| s.is_wellformed);
        let listed: Vec<_> = listed.map(|s| (s.series.labels.clone(), s.t, s.bits)).collect();
        assert_eq!(readable(&push), listed, "{push:?}");
    }
}

#[test]
fn refused_pushes_are_unreadable_or_not_allowed() {
    let mut kinds = BTreeSet::new();
    for push in pushes(2, 2_000) {
        let Expect::Refused(status) = push.expect else { continue };
        kinds.insert(push.kind);
        let length = snap::raw::decompress_len(&push.body);
        let decoded = decompress(&push.body);
        let reason = match status {
            413 => length.unwrap() as u64 > options().decoded_bytes_max,
            415 => push.content_type != "application/x-protobuf",
            _ => {
                let tenant = TenantName::new(push.tenant_header.as_deref().unwrap_or("b"));
                tenant.is_err() || decoded.is_none_or(|body| walk(&body).any(|part| part.is_err()))
            }
        };
        assert!(reason, "{push:?}");
        assert!(push.samples.iter().all(|s| s.fate == Fate::Never));
    }
    assert_eq!(kinds.len(), 5, "{kinds:?}");
}

#[test]
fn every_kind_is_sent_and_values_name_their_sample() {
    let mut kinds = BTreeMap::new();
    let mut samples = BTreeMap::new();
    for push in pushes(5, 2_000) {
        *kinds.entry(push.kind).or_insert(0) += 1;
        for sample in push.samples {
            let Some(origin) = value::origin_of(sample.bits) else { continue };
            assert_eq!(["a", "b"][origin.tenant], sample.series.tenant.as_str());
            let place = (sample.series, sample.t);
            assert_eq!(*samples.entry(sample.bits).or_insert(place.clone()), place);
        }
    }
    assert_eq!(kinds.len(), 15, "{kinds:?}");
}

#[test]
fn each_series_is_sent_in_all_protocols_and_only_counters_get_zeros() {
    let mut protocols: BTreeMap<SeriesKey, BTreeSet<u8>> = BTreeMap::new();
    let mut started = BTreeSet::new();
    for push in pushes(6, 2_000) {
        for sample in push.samples {
            if sample.is_added {
                assert_ne!(push.protocol, Protocol::One);
                started.extend(sample.series.labels.get("__name__").map(str::to_owned));
            }
            protocols.entry(sample.series).or_default().insert(push.protocol as u8);
        }
    }
    assert!(protocols.values().all(|used| used.len() == 3), "{protocols:?}");
    assert_eq!(Vec::from_iter(started), ["latency", "requests_total"]);
}

fn label_sets(tenant: &str) -> BTreeSet<Labels> {
    let workload = workload(1);
    let series = workload.clients.iter().flat_map(|client| &client.series);
    series.filter(|key| key.tenant.as_str() == tenant).map(|key| key.labels.clone()).collect()
}

#[test]
fn tenants_have_the_same_label_sets() {
    let sets = label_sets("a");
    assert_eq!(sets, label_sets("b"));
    // One client alone, a pair with a replica label, and a pair that shares its series.
    assert_eq!(sets.len(), 4 * 6);
    assert_eq!(sets.iter().filter(|labels| labels.get("replica").is_some()).count(), 2 * 6);
}

#[test]
fn an_unanswered_push_is_sent_again_and_judged_anew() {
    let mut workload = workload(9);
    workload.options.retry_percent = 100;
    let push = workload.ordinary(0, NOW_MS);
    workload.settle(&push, Outcome::Status(400));
    assert!(workload.clients[0].again.is_empty());
    workload.settle(&push, Outcome::Unknown);
    let again = workload.next_of(0, NOW_MS + 10 * options().spans.accept_age_ms);
    assert_eq!((again.body, again.first), (push.body, push.number));
    assert!(again.number > push.number);
    assert!(again.samples.iter().all(|sample| sample.fate == Fate::Never));
    assert_eq!(again.expect, Expect::Partly);
}

#[test]
fn ordinary_pushes_are_surely_accepted() {
    let mut workload = workload(11);
    for i in 0..500 {
        let push = workload.ordinary(i % 10, NOW_MS + i as i64);
        assert_eq!(push.expect, Expect::Taken, "{push:?}");
        assert!(push.samples.iter().all(|sample| sample.fate == Fate::Kept), "{push:?}");
    }
}
