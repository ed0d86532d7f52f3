//! Limits on series and tenants.

use proto::record::MetadataBatch;
use proto::{MetadataEntry, MetricType};

use super::*;
use crate::block::tests::noise;
use crate::head::MetricLimits;
use crate::head::Quota;
use crate::head::options::*;

fn entry(family: &str, help: &str) -> MetadataEntry {
    MetadataEntry {
        family: family.into(),
        metric_type: MetricType::Counter,
        help: help.into(),
        unit: String::new(),
    }
}

fn metadata(name: &str, entries: Vec<MetadataEntry>) -> MetadataBatch {
    MetadataBatch { tenant: tenant(name), epoch: Epoch(1), entries }
}

#[test]
fn metadata_survives_restarts_and_checkpoints() {
    let files = MemoryFiles::default();
    let head = open(&files);
    head.append_metadata(&metadata("a", vec![entry("m", "one"), entry("n", "x")])).unwrap();
    let twice = vec![entry("m", "x"), entry("m", "two")];
    assert_eq!(head.append_metadata(&metadata("a", twice)).unwrap().refused, 0);
    let expected = vec![entry("m", "two"), entry("n", "x")];
    commit(&head);
    let head = open(&files);
    assert_eq!(head.metadata(&tenant("a")), expected);
    checkpoint(&head);
    drop(head);
    files.crash(Crash::Clean);
    assert_eq!(open(&files).metadata(&tenant("a")), expected);
}

/// Appends metadata, and returns the number of refused entries.
fn refused(head: &Head, entries: Vec<MetadataEntry>) -> u64 {
    head.append_metadata(&metadata("a", entries)).unwrap().refused
}

/// As many families as a tenant may have.
fn most_families(help: &str) -> Vec<MetadataEntry> {
    (0..METADATA_FAMILIES_MAX).map(|i| entry(&i.to_string(), help)).collect()
}

#[test]
fn metadata_over_a_limit_is_left_out_and_counted() {
    let head = open_large(&MemoryFiles::default());
    let mut unit = entry("u", "");
    unit.unit = "x".repeat(METADATA_UNIT_BYTES_MAX + 1);
    let help = entry("h", &"x".repeat(METADATA_HELP_BYTES_MAX + 1));
    let family = entry(&"x".repeat(METADATA_FAMILY_BYTES_MAX + 1), "");
    assert_eq!(refused(&head, vec![unit, help, entry("good", ""), family]), 3);
    assert_eq!(head.metadata(&tenant("a")), vec![entry("good", "")]);
    assert_eq!(refused(&head, most_families("")), 1, "the limit counts the one before, too");
    let refused = refused(&head, most_families(&"x".repeat(4_000)));
    assert!(refused > 1_000, "{refused}");
    let stored: usize = head.metadata(&tenant("a")).iter().map(|entry| entry.help.len()).sum();
    assert!((METADATA_BYTES_MAX / 2..METADATA_BYTES_MAX).contains(&stored), "{stored}");
    (1..METADATA_TENANTS_MAX).for_each(|number| {
        head.append_metadata(&metadata(&number.to_string(), vec![entry("m", "")])).unwrap();
        commit(&head);
    });
    let over = head.append_metadata(&metadata("b", vec![entry("m", "")])).unwrap();
    assert_eq!((over.refused, head.metadata(&tenant("b")).len()), (1, 0));
}

#[test]
fn metadata_that_is_not_sent_again_expires() {
    const HOUR_MS: i64 = 3_600_000;
    let files = MemoryFiles::default();
    let head = open(&files);
    head.append_metadata(&metadata("a", vec![entry("old", ""), entry("sent", "")])).unwrap();
    head.append_metadata(&metadata("b", vec![entry("old", "")])).unwrap();
    commit(&head);
    let head = open(&files);
    head.observe_time(100 * HOUR_MS);
    head.observe_time(105 * HOUR_MS);
    assert_eq!(head.metadata(&tenant("a")).len(), 2, "the time counts from the start");
    assert_eq!(refused(&head, vec![entry("sent", "")]), 0);
    let before = head.memory().bytes;
    head.observe_time(107 * HOUR_MS);
    assert_eq!(head.metadata(&tenant("a")), [entry("sent", "")]);
    assert_eq!(head.metadata_tenants(), [tenant("a")]);
    assert!(head.memory().bytes < before);
}

#[test]
fn a_new_tenant_gets_its_share_of_the_memory_for_metadata() {
    let journal = journal::Options { segment_bytes: 1 << 20, ..journal::Options::default() };
    let options = HeadOptions { journal, bytes_max: 2_100_000, ..options() };
    let head = open_with(&MemoryFiles::default(), options);
    // Each takes 210 bytes of the 210,000 for all.
    let entries: Vec<_> = (10_000..12_000).map(|number| entry(&number.to_string(), "")).collect();
    let mut stored = Vec::new();
    for name in ["a", "b", "a"] {
        head.append_metadata(&metadata(name, entries.clone())).unwrap();
        stored.push(["a", "b"].map(|name| head.metadata(&tenant(name)).len()));
    }
    assert_eq!(stored, [[1_000, 0], [500, 500], [500, 500]]);
    let small = head.append_metadata(&metadata("c", entries[..10].to_vec())).unwrap();
    let all = ["a", "b", "c"].map(|name| head.metadata(&tenant(name)).len());
    assert_eq!((small.refused, all), (0, [490, 500, 10]));
}

/// Tenant `a` may have three series, the others any number.
#[derive(Debug)]
struct ThreeForA;

impl Quota for ThreeForA {
    fn series_max(&self, of: &TenantName) -> u64 {
        if *of == tenant("a") { 3 } else { u64::MAX }
    }

    fn is_paid_for(&self, _: &TenantName, _: &proto::Labels) -> bool {
        false
    }

    fn note_series(&self, _: &TenantName, _: &proto::Labels) {}

    fn metric_limits(&self, _tenant: &TenantName) -> MetricLimits {
        MetricLimits::NONE
    }

    fn is_exempt(&self, _tenant: &TenantName, _metric: &str) -> bool {
        false
    }

    fn results_of(&self, _tenant: &TenantName, _source: &str) -> Vec<String> {
        Vec::new()
    }

    fn is_made_from(&self, _tenant: &TenantName, _series: &Labels, _source: &str) -> bool {
        false
    }

    fn counts_copy(&self, _tenant: &TenantName, _labels: &Labels) -> bool {
        true
    }

    fn is_foreign(&self, _tenant: &TenantName, _labels: &[u8]) -> bool {
        false
    }

    fn is_deleted(&self, _tenant: &TenantName) -> bool {
        false
    }
}

#[test]
fn a_tenant_at_its_limit_gets_no_new_series_but_copies_of_known_ones() {
    let head = open(&MemoryFiles::default());
    head.limit_tenants(Arc::new(ThreeForA));
    let some: Vec<(u128, &[(i64, f64)])> =
        (0..5).map(|id| (4 * id, [(1, 1.0)].as_slice())).collect();
    assert_eq!(head.append(0, &batch("a", &some)).unwrap().over_quota, vec![3, 4]);
    assert!(head.append(0, &batch("b", &some)).unwrap().over_quota.is_empty());
    let known = head.append(0, &batch("a", &[(0, &[(2, 1.0)]), (16, &[(2, 1.0)])])).unwrap();
    assert_eq!((known.stored, known.over_quota), (1, vec![1]));
    let copy = SampleBatch { beyond_quota: true, ..batch("a", &[(16, &[(2, 1.0)])]) };
    assert!(head.append(0, &copy).unwrap().over_quota.is_empty());
    assert_eq!(head.tenant_series(), vec![(tenant("a"), 4), (tenant("b"), 5)]);
}

/// A head whose journal takes frames of the usual size.
fn open_large(files: &MemoryFiles) -> Head {
    let journal = journal::Options { segment_bytes: 1 << 20, ..journal::Options::default() };
    open_with(files, HeadOptions { journal, ..options() })
}

#[test]
fn metadata_of_any_size_and_series_of_any_length_fit_a_checkpoint() {
    let files = MemoryFiles::default();
    let head = open_large(&files);
    let help = "x".repeat(1_600);
    let entries: Vec<_> = (0..3_000).map(|i| entry(&i.to_string(), &help)).collect();
    assert_eq!(refused(&head, entries), 0);
    let mut samples: Vec<(i64, f64)> = (0..200_000).map(|i| (i, noise(i))).collect();
    for some in samples.chunks(50_000) {
        head.append(0, &batch("a", &[(0, some), (4, &[(some[0].0, 1.0)])])).unwrap();
        commit(&head);
    }
    let first = PartId { window_start_ms: 0, number: 0 };
    head.close_part(first).unwrap();
    checkpoint(&head);
    let before = head.metadata(&tenant("a"));
    let parts = parts_of(&head);
    drop(head);
    files.crash(Crash::Clean);
    let head = open_large(&files);
    assert_eq!(head.metadata(&tenant("a")), before);
    assert_eq!((read(&head, "a", 0), read(&head, "a", 4).len()), (samples.clone(), 4));
    assert_eq!(parts_of(&head), parts);
    samples.truncate(16_000);
    assert_eq!(head.append(0, &batch("a", &[(0, &samples)])).unwrap().duplicates, 16_000);
}

#[test]
fn a_series_whose_labels_fit_no_frame_is_refused() {
    let head = open_large(&MemoryFiles::default());
    let mut batch = batch("a", &[(0, &[(1, 1.0)])]);
    let value = "x".repeat(16 << 10);
    let names: Vec<String> = (0..70).map(|i| format!("l{i:02}")).collect();
    let labels = Labels::from_pairs(names.iter().map(|name| (name.as_str(), value.as_str())));
    batch.labels[0].1 = labels.unwrap();
    assert!(batch.labels[0].1.as_bytes().len() > FRAME_LABEL_BYTES_MAX);
    assert_eq!(head.append(0, &batch).unwrap().over_limit, vec![0]);
}

#[test]
fn a_series_with_too_many_chunks_is_refused_until_parts_are_cut() {
    let files = MemoryFiles::default();
    let head = open(&files);
    let chunks = i64::from(SERIES_CLOSED_CHUNKS_MAX);
    let sparse: Vec<(i64, f64)> = (0..=chunks).map(|i| (i * WINDOW_MS, 1.0)).collect();
    let out = head.append(0, &batch("a", &[(0, &sparse)])).unwrap();
    assert_eq!((out.stored, out.over_limit), (sparse.len() as u64, vec![]));
    let more = [(chunks * WINDOW_MS + 1, 1.0), (5, 1.0), (0, 2.0), (WINDOW_MS, 1.0)];
    let out = head.append(0, &batch("a", &[(4, &[(1, 1.0)]), (0, &more)])).unwrap();
    assert_eq!((out.stored, out.duplicates, out.over_limit), (1, 1, vec![1]));
    assert_eq!(read(&head, "a", 0), sparse);
    let first = PartId { window_start_ms: 0, number: 0 };
    head.close_part(first).unwrap();
    commit(&head);
    head.drop_part(first).unwrap();
    let out = head.append(0, &batch("a", &[(0, &[(5, 1.0)])])).unwrap();
    assert_eq!((out.stored, out.over_limit), (1, vec![]));
    commit(&head);
    assert_eq!(read(&open(&files), "a", 0).len(), sparse.len());
}

#[test]
fn the_chunks_of_a_series_stay_in_the_order_of_their_ends() {
    let head = open(&MemoryFiles::default());
    let scattered = (0..3_000i64).map(|i| (i * 7_919 % 3_000) * 25);
    let samples: Vec<(i64, f64)> = scattered.map(|t| (t, t as f64)).collect();
    for some in samples.chunks(130) {
        head.append(0, &batch("a", &[(0, some)])).unwrap();
    }
    let ends: Vec<i64> = {
        let partition = head.partition(0).lock();
        partition.closed_of(0).map(|line| line.max_ms()).collect()
    };
    assert!(ends.len() > 20 && ends.is_sorted_by(|a, b| a >= b), "{ends:?}");
    let again = head.append(0, &batch("a", &[(0, &samples)])).unwrap();
    assert_eq!((again.stored, again.duplicates), (0, 3_000));
}

#[test]
fn a_selection_holds_no_more_than_its_budget() {
    let head = open(&MemoryFiles::default());
    for id in 0..8 {
        head.append(0, &batch("a", &[(4 * id, &[(1, 1.0), (2, 2.0)])])).unwrap();
    }
    let budget = Some(Arc::new(crate::Budget::new(1 << 20)));
    assert_eq!(head.select(&Selection { budget, ..everything() }).unwrap().len(), 8);
    let budget = Some(Arc::new(crate::Budget::new(300)));
    let error = head.select(&Selection { budget, ..everything() }).unwrap_err();
    assert!(matches!(error, StorageError::OverBudget { limit: 300 }), "{error}");
    assert!(error.to_string().contains("--query.max-bytes"), "{error}");
}

/// A head of which one series of tenant `a` uses so many percent.
fn used_to(percent: u64) -> Head {
    let one = batch("a", &[(0, &[(1, 1.0)])]);
    let head = open(&MemoryFiles::default());
    head.append(0, &one).unwrap();
    let bytes_max = head.memory().bytes * 100 / percent;
    let head = open_with(&MemoryFiles::default(), HeadOptions { bytes_max, ..options() });
    head.append(0, &one).unwrap();
    head
}

#[test]
fn a_nearly_full_head_takes_no_new_series_and_known_ones_go_on() {
    let head = used_to(92);
    let out = head.append(0, &batch("a", &[(4, &[(1, 1.0)]), (0, &[(2, 1.0)])])).unwrap();
    assert_eq!((out.stored, out.over_quota, out.over_share), (1, vec![0], true));
    let in_place = SampleBatch { beyond_quota: true, ..batch("a", &[(4, &[(1, 1.0)])]) };
    assert_eq!(
        head.append(0, &in_place).unwrap().over_limit,
        vec![0],
        "another node may have room"
    );
    assert_eq!(head.append_metadata(&metadata("a", vec![entry("m", "")])).unwrap().refused, 1);
    assert_eq!(head.append(0, &batch("a", &[(0, &[(3, 1.0)])])).unwrap().stored, 1);
}

#[test]
fn a_tenant_with_less_than_a_share_gets_new_series_up_to_95_percent() {
    let out = used_to(91).append(0, &batch("b", &[(4, &[(1, 1.0)])])).unwrap();
    assert_eq!(out.stored, 1, "{out:?}");
    let head = used_to(97);
    let out = head.append(0, &batch("b", &[(4, &[(1, 1.0)])])).unwrap();
    assert_eq!((out.stored, out.over_limit, out.over_quota), (0, vec![0], vec![]));
}

#[test]
fn a_full_head_takes_no_samples_until_parts_are_cut() {
    let head = used_to(100);
    let more = batch("a", &[(0, &[(1, 1.0), (2, 1.0)]), (4, &[(1, 1.0)])]);
    let out = head.append(0, &more).unwrap();
    assert_eq!((out.stored, out.duplicates, out.over_limit), (0, 1, vec![0, 1]));
    let first = PartId { window_start_ms: 0, number: 0 };
    head.close_part(first).unwrap();
    commit(&head);
    head.drop_part(first).unwrap();
    assert_eq!(head.append(0, &batch("a", &[(0, &[(2, 1.0)])])).unwrap().stored, 1);
}

#[test]
fn a_replay_counts_the_same_memory_and_takes_what_was_taken() {
    let files = MemoryFiles::default();
    let head = open(&files);
    for number in 0..200 {
        let name = if number % 2 == 0 { "a" } else { "b" };
        head.append(0, &batch(name, &[(4 * number, &[(1, 1.0), (2, 0.1)])])).unwrap();
    }
    head.append_metadata(&metadata("a", vec![entry("m", "help")])).unwrap();
    commit(&head);
    let before = head.memory();
    drop(head);
    let head = open_with(&files, HeadOptions { bytes_max: 1_000, ..options() });
    assert_eq!((head.memory().bytes, head.stats().series()), (before.bytes, 200));
    drop(head);
    let head = open(&files);
    checkpoint(&head);
    drop(head);
    let after = open(&files).memory().bytes;
    assert!(after.abs_diff(before.bytes) * 10 < before.bytes, "{after}, before {before:?}");
}

#[test]
fn what_leaves_the_head_gives_its_memory_back() {
    let head = open(&MemoryFiles::default());
    let mut used = vec![];
    for round in 0..3 {
        for number in 0..300 {
            let id = 4 * (1_000 * round + number);
            head.append(0, &batch("a", &[(id, &[(1, 1.0)])])).unwrap();
        }
        used.push(head.memory().bytes);
        let (part, _) = head.close(0).unwrap();
        commit(&head);
        head.drop_part(part).unwrap();
        assert!(head.memory().bytes < used[0] / 2, "{:?}, before {used:?}", head.memory());
    }
    assert!(used[2] < used[0] * 11 / 10, "{used:?}");
}

#[test]
fn label_values_from_the_index_count_too() {
    let head = open(&MemoryFiles::default());
    for id in 0..8 {
        head.append(0, &batch("a", &[(4 * id, &[(1, 1.0)])])).unwrap();
    }
    let name = head.label_names(&everything()).unwrap().pop().unwrap();
    for (bytes, is_enough) in [(1 << 10, true), (10, false)] {
        let budget = Some(Arc::new(crate::Budget::new(bytes)));
        let values = head.label_values(&name, &Selection { budget, ..everything() });
        assert_eq!(values.is_ok(), is_enough, "{bytes}");
    }
}
