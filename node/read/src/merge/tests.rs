//! Compares merges with a model, and checks single cases.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use journal::files::memory::MemoryFiles;
use proptest::prelude::*;
use proto::ids::tenant_seed;
use proto::{Epoch, Labels, SampleBatch, SeriesId, TenantName};
use query::{Aggregate, Columns};
use storage::head::{Head, HeadOptions};
use storage::{Chunk, Selection, SeriesChunks};

use super::*;
use crate::decode::downsampled::ReadPurpose;
use crate::decode::samples::{SampleSpec, read_replicas};

fn chunk(min_ms: i64, data: &'static [u8]) -> Chunk {
    Chunk { min_ms, max_ms: min_ms + 1, encoding: 1, data: Bytes::from_static(data) }
}

fn series(tenant: &str, labels: &[(&str, &str)], chunks: Vec<Chunk>) -> SeriesChunks {
    SeriesChunks {
        tenant: TenantName::new(tenant).unwrap(),
        id: SeriesId(0),
        labels: Labels::from_pairs(labels.iter().copied()).unwrap(),
        chunks,
    }
}

fn rules(replica_labels: &[&str]) -> LabelRules {
    let replica_labels = replica_labels.iter().map(|label| (*label).to_owned()).collect();
    LabelRules { tenant_label: "tenant_id".to_owned(), replica_labels, ..LabelRules::default() }
}

fn merge_all(parts: Vec<PackedSeries>, replica_labels: &[&str]) -> (MergedSeries, Interner) {
    let rules = rules(replica_labels);
    let mut names = Interner::default();
    (merge(parts, &rules, &mut names, Workers::one(), &Arc::default()).unwrap(), names)
}

fn spread(helpers: usize, help: &(dyn Fn() + Sync), lead: &mut dyn FnMut()) {
    std::thread::scope(|scope| {
        (0..helpers).for_each(|_| drop(scope.spawn(help)));
        lead();
    });
}

#[test]
fn threads_make_no_difference() {
    let one = merged_by(Workers::one());
    assert_eq!((one.len(), one.iter().map(|(_, further)| further).sum()), (7500, 2500));
    assert!(merged_by(Workers { count: 3, spread }) == one);
}

/// Labels and number of additional copies of the series of two parts that overlap.
fn merged_by(workers: Workers) -> Vec<(String, usize)> {
    let rules = rules(&["replica"]);
    let mut names = Interner::default();
    let parts = vec![numbered(0..5000), numbered(2500..7500)];
    let merged = merge(parts, &rules, &mut names, workers, &Arc::default()).unwrap();
    let mut found = Vec::new();
    for index in 0..merged.len() {
        let labels = names.labels(merged.pairs(index)).unwrap().to_string();
        found.push((labels, merged.series[index].further.len()));
    }
    found
}

fn numbered(numbers: Range<usize>) -> PackedSeries {
    PackedSeries::pack(numbers.map(|number| {
        let replica = (number % 3).to_string();
        let number = number.to_string();
        let labels = [("__name__", "m"), ("number", &number), ("replica", &replica)];
        series("a", &labels, vec![chunk(1, b"x")])
    }))
}

#[test]
fn a_canceled_query_stops_merging() {
    let rules = rules(&[]);
    let slot = Arc::new(QuerySlot::default());
    slot.cancel();
    let mut names = Interner::default();
    let ended = merge(vec![numbered(0..9)], &rules, &mut names, Workers::one(), &slot);
    assert!(matches!(ended, Err(ReadError::Canceled)));
}

/// One series of thousands of replicas takes as long as a whole query.
#[test]
fn a_canceled_query_stops_merging_the_copies_of_one_series() {
    let encoded = storage::chunk::encode([(1, 1.0)]).unwrap().unwrap();
    let replicas = (0..9).map(|number| {
        series("a", &[("__name__", "m"), ("replica", &number.to_string())], vec![encoded.clone()])
    });
    let (merged, _) = merge_all(vec![PackedSeries::pack(replicas)], &["replica"]);
    assert_eq!((merged.len(), merged.series[0].further.len()), (1, 8));
    let times = TimeRange { start_ms: 0, end_ms: 9 };
    let mut columns = Columns::default();
    merged.read(0, &wanted(times), &mut columns).unwrap();
    assert_eq!(columns.timestamps, [1]);
    merged.slot.cancel();
    let ended = merged.read(0, &wanted(times), &mut columns);
    assert!(matches!(ended, Err(ReadError::Canceled)));
}

/// Labels and copies of the merged series.
fn merged(all: Vec<SeriesChunks>, replica_labels: &[&str]) -> Vec<(String, usize)> {
    let (merged, names) = merge_all(vec![PackedSeries::pack(all)], replica_labels);
    let mut found: Vec<_> = (0..merged.len())
        .map(|index| {
            let pairs = merged.pairs(index);
            let in_order = pairs.iter().map(|p| names.pair(*p).0).is_sorted_by(|a, b| a < b);
            let labels = names.labels(pairs).unwrap().to_string();
            assert!(in_order, "{labels}");
            (labels, 1 + merged.series[index].further.len())
        })
        .collect();
    found.sort();
    found
}

#[test]
fn equal_chunks_of_two_sources_are_kept_once() {
    let x = chunk(1, b"x");
    let y = chunk(5, b"y");
    let z = chunk(9, b"z");
    let mut all = vec![x.view(), y.view(), y.view(), z.view(), x.view()];
    in_order(&mut all);
    assert_eq!(all, [x.view(), y.view(), z.view()]);
}

#[test]
fn copies_of_two_sources_are_one_series() {
    let labels = [("__name__", "up"), ("z", "1")];
    let here = series("a", &labels, vec![chunk(1, b"x"), chunk(5, b"y")]);
    let there = series("a", &labels, vec![chunk(5, b"y"), chunk(9, b"z")]);
    let found = merged(vec![here, there], &[]);
    assert_eq!(found, [("up{tenant_id=\"a\", z=\"1\"}".to_owned(), 2)]);
}

#[test]
fn tenants_stay_apart_and_a_sent_tenant_label_is_exported() {
    let a = series("a", &[("__name__", "up"), ("tenant_id", "b")], vec![]);
    let b = series("b", &[("__name__", "up")], vec![]);
    let found = merged(vec![a, b], &["tenant_id"]);
    let labels: Vec<&str> = found.iter().map(|(labels, _)| labels.as_str()).collect();
    assert_eq!(labels, ["up{exported_tenant_id=\"b\", tenant_id=\"a\"}", "up{tenant_id=\"b\"}"]);
}

#[test]
fn the_targets_of_a_kubelet_are_judged_apart() {
    let all = [["/metrics", "0"], ["/metrics/cadvisor", "1"]].map(|[path, server]| {
        let labels = [("job", "kubelet"), ("metrics_path", path), ("prometheus_replica", server)];
        series("a", &labels, vec![chunk(1, b"x")])
    });
    let (mut merged, mut names) =
        merge_all(vec![PackedSeries::pack(Vec::from(all))], &["prometheus_replica"]);
    merged.find_groups("tenant_id", &mut names, false).unwrap();
    assert_eq!(merged.groups.unwrap().of_series, [0, 1]);
}

#[test]
fn replicas_fall_together_only_without_their_label() {
    let one = series("a", &[("prometheus_replica", "0")], vec![chunk(1, b"x")]);
    let two = series("a", &[("prometheus_replica", "1")], vec![chunk(1, b"x")]);
    let both = vec![one, two];
    assert_eq!(merged(both.clone(), &[]).len(), 2);
    let found = merged(both, &["prometheus_replica"]);
    assert_eq!(found, [("{tenant_id=\"a\"}".to_owned(), 2)]);
}

/// A head with these series: tenant, job, kind of labels, timestamps.
fn head(all: &[(bool, u8, u8, BTreeSet<i64>)]) -> Head {
    let options = HeadOptions { partitions: 1, window_ms: 10_000, ..HeadOptions::default() };
    let files = Arc::new(MemoryFiles::default());
    let head = Head::open(files, Path::new("/data"), options, Arc::default()).unwrap();
    for (is_b, job, kind, times) in all {
        let tenant = TenantName::new(if *is_b { "b" } else { "a" }).unwrap();
        let labels = labels_of(*job, *kind);
        let id = SeriesId::of(labels.as_bytes(), tenant_seed(&tenant, 1));
        let mut batch = SampleBatch::new(tenant, Epoch(1));
        batch.push_series(id);
        times.iter().for_each(|time| batch.push_sample(*time, value(*kind, *time)));
        batch.labels.push((0, labels));
        head.append(0, &batch).unwrap();
    }
    head
}

fn labels_of(job: u8, kind: u8) -> Labels {
    let mut pairs = vec![("__name__", "up".to_owned()), ("zone", format!("z{job}"))];
    match kind {
        0 => {}
        1 => pairs.push(("tenant_id", "mine".to_owned())),
        n => pairs.push(("replica", format!("r{n}"))),
    }
    Labels::from_pairs(pairs).unwrap()
}

fn wanted(times: TimeRange) -> SampleSpec {
    SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 }
}

type Shown = BTreeMap<String, Vec<(i64, u64)>>;
type Samples = BTreeMap<i64, f64>;

fn shown(parts: Vec<PackedSeries>, replica_labels: &[&str], times: TimeRange) -> Shown {
    let (merged, names) = merge_all(parts, replica_labels);
    let mut all = Shown::new();
    for index in 0..merged.len() {
        let mut columns = Columns::default();
        merged.read(index, &wanted(times), &mut columns).unwrap();
        let labels = names.labels(merged.pairs(index)).unwrap().to_string();
        let values = columns.values.iter().map(|value| value.to_bits());
        let samples = columns.timestamps.iter().copied().zip(values).collect();
        assert!(all.insert(labels, samples).is_none(), "a series came twice");
    }
    all
}

fn packed(head: &Head, selection: &Selection) -> Vec<PackedSeries> {
    (0..head.partitions()).map(|number| head.select_partition(number, selection).unwrap()).collect()
}

fn repacked(head: &Head, selection: &Selection) -> Vec<PackedSeries> {
    vec![PackedSeries::pack(head.select(selection).unwrap())]
}

/// The answer by definition: groups the replicas by their labels in the answer, sorts them by the
/// labels that they lost, joins all copies of a replica, and then the replicas.
fn model(all: &[(bool, u8, u8, BTreeSet<i64>)], replica: bool, times: TimeRange) -> Shown {
    let mut replicas: BTreeMap<String, BTreeMap<u8, Samples>> = BTreeMap::new();
    for (is_b, job, kind, samples) in all {
        let mut pairs = vec![("__name__", "up".to_owned()), ("zone", format!("z{job}"))];
        pairs.push(("tenant_id", if *is_b { "b" } else { "a" }.to_owned()));
        if *kind == 1 {
            pairs.push(("exported_tenant_id", "mine".to_owned()));
        }
        if *kind > 1 && !replica {
            pairs.push(("replica", format!("r{kind}")));
        }
        let labels = Labels::from_pairs(pairs).unwrap().to_string();
        // First the copies that lost nothing, then those without replica r2, r3.
        let copies = replicas.entry(labels).or_default().entry(*kind).or_default();
        copies.extend(samples.iter().map(|time| (*time, value(*kind, *time))));
    }
    let all = replicas.into_iter().map(|(labels, replicas)| (labels, followed(replicas, times)));
    all.filter(|(_, samples)| !samples.is_empty()).collect()
}

fn followed<K>(replicas: BTreeMap<K, Samples>, times: TimeRange) -> Vec<(i64, u64)> {
    let chunks = Vec::from_iter(replicas.into_values().map(storage::chunk::encode));
    let raw = chunks.iter().flatten().flatten().map(|chunk| vec![chunk.view()]);
    let replicas = Vec::from_iter(raw.map(|raw| Replica { raw, downsampled: Vec::new() }));
    let mut found = Columns::default();
    let slot = QuerySlot::default();
    read_replicas(&replicas, &wanted(times), ReadPurpose::Range, &slot, &mut found).unwrap();
    let values = found.values.iter().map(|value| value.to_bits());
    found.timestamps.iter().copied().zip(values).collect()
}

/// A value that differs between replicas and times.
fn value(kind: u8, time: i64) -> f64 {
    (time * 10 + i64::from(kind)) as f64
}

proptest! {
    /// The heads of two nodes, each packed by partition or after a merge of its partitions.
    #[test]
    fn any_sources_give_the_model(
        here in series_of_a_head(),
        there in series_of_a_head(),
        replica in any::<bool>(),
        start in 0i64..40,
        length in 0i64..40,
    ) {
        let times = TimeRange { start_ms: start * 1_000, end_ms: (start + length) * 1_000 };
        // The rule for HA pairs sees a margin around these times.
        let selection = selection(TimeRange::ALWAYS);
        let heads = [head(&here), head(&there)];
        let replica_labels: &[&str] = if replica { &["replica"] } else { &[] };
        let all: Vec<_> = here.iter().chain(&there).cloned().collect();
        let expected = model(&all, replica, times);
        for one in [packed(&heads[0], &selection), repacked(&heads[0], &selection)] {
            for two in [packed(&heads[1], &selection), repacked(&heads[1], &selection)] {
                let parts = [one.clone(), two].concat();
                let mut shown = shown(parts, replica_labels, times);
                shown.retain(|_, samples| !samples.is_empty());
                prop_assert_eq!(&shown, &expected);
            }
        }
    }

    /// A source that gives only the latest samples still gives the latest one of each series.
    /// Series stay apart here: among replicas, the merge may follow another one if it has only
    /// those.
    #[test]
    fn the_latest_samples_are_those_of_whole_series(
        all in series_of_a_head(),
        start in 0i64..40,
        length in 0i64..40,
    ) {
        let times = TimeRange { start_ms: start * 1_000, end_ms: (start + length) * 1_000 };
        let head = head(&all);
        let whole = selection(times);
        let latest = Selection { latest_only: true, ..whole.clone() };
        let expected = last_samples(shown(packed(&head, &whole), &[], times));
        prop_assert_eq!(last_samples(shown(packed(&head, &latest), &[], times)), expected);
    }
}

fn selection(times: TimeRange) -> Selection {
    Selection { start_ms: times.start_ms, end_ms: times.end_ms, ..Selection::default() }
}

fn last_samples(shown: Shown) -> BTreeMap<String, (i64, u64)> {
    let last = shown.into_iter().filter_map(|(labels, samples)| Some((labels, *samples.last()?)));
    last.collect()
}

/// Tenant, job, kind of labels and timestamps of some series, some of them written twice.
fn series_of_a_head() -> impl Strategy<Value = Vec<(bool, u8, u8, BTreeSet<i64>)>> {
    let times = prop::collection::btree_set((0i64..40).prop_map(|t| t * 1_000), 1..12);
    prop::collection::vec((any::<bool>(), 0u8..4, 0u8..4, times), 0..12)
}

#[test]
fn no_delta_of_an_ha_pair_is_lost_or_counts_twice() {
    let replicas = [("1", [10, 20, 30, 40]), ("2", [10, 25, 30, 45])].map(|(replica, seconds)| {
        let labels = [("__name__", "m"), ("__temporality__", "delta"), ("replica", replica)];
        let encoded = storage::chunk::encode(seconds.map(|s| (s * 1000, 9.0 - s as f64 / 5.0)));
        series("a", &labels, vec![encoded.unwrap().unwrap()])
    });
    let (merged, _) = merge_all(vec![PackedSeries::pack(replicas)], &["replica"]);
    let times = TimeRange { start_ms: 0, end_ms: 99_000 };
    let mut columns = Columns::default();
    let wanted = SampleSpec { aggregate: Aggregate::Counter, ..wanted(times) };
    merged.read(0, &wanted, &mut columns).unwrap();
    assert_eq!(columns.values, [7.0, 5.0, 4.0, 3.0, 1.0, 0.0]);
}
