//! Exports of replicas in memory.

use std::time::Duration;

use config::QueryConfig;
use env::SystemClock;
use journal::Blocking;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::histogram::{Buckets, CounterResetHint};
use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{FloatHistogram, Labels, Matcher, SeriesId, TenantName};
use storage::chunk::{Aggregates, ChunkIter, ChunkWriter, ENCODING_AGGREGATES, Value};
use storage::packed::SeriesPacker;
use storage::{Chunk, ChunkView};

use super::*;
use crate::context::{Admission, Notice, TenantScope};
use crate::evaluation::{Querier, QueryParts};
use crate::fakes::{FakeReplica, sources};

const BYTES_MAX: u64 = 2 << 20;
const DELTAS: (&str, &str) = (TEMPORALITY_LABEL, DELTA);

type Samples = Vec<(i64, f64)>;

/// A request for the series of the metric `m`.
fn request(start_ms: i64, end_ms: i64) -> ExportRequest {
    let selectors = vec![vec![Matcher::equal("__name__", "m")]];
    ExportRequest::new(selectors, TimeRange { start_ms, end_ms })
}

fn add(replica: &mut FakeReplica, tenant: &str, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
    replica.add(tenant, &[&[("__name__", "m")], labels].concat(), samples);
}

fn export<T: Send + 'static>(
    replica: FakeReplica,
    request: ExportRequest,
    write: impl FnOnce(&Export) -> Result<T, ReadError> + Send + 'static,
) -> Result<T, QuerierError> {
    let querier = Querier::new(QueryParts {
        sources: sources(1, 1, vec![(1, replica)]),
        clock: Arc::new(SystemClock),
        blocking: Blocking::inline(),
        tenant_label: "t".to_owned(),
        tenant_header: String::new(),
        settings: QueryConfig {
            replica_labels: vec!["replica".to_owned()],
            timeout: Duration::from_secs(60),
            bytes_max: BYTES_MAX,
            ..QueryConfig::default()
        },
        admission: Admission::of_queries(1, BYTES_MAX, 1),
        limits: Arc::default(),
        metrics: Arc::default(),
        workers: query::Workers::one(),
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let running = querier.admit(querier.options(TenantScope::All)).await?;
        Ok(running.export(request, write).await?.items)
    })
}

fn samples_in(chunks: &[Chunk]) -> Samples {
    let all = chunks.iter().flat_map(|chunk| ChunkIter::new(chunk.encoding, &chunk.data).unwrap());
    all.map(Result::unwrap).collect()
}

/// Each series as a line: its labels without the name, and the values in its chunks.
fn lines(replica: FakeReplica, request: ExportRequest) -> Vec<String> {
    let lines = export(replica, request, |export| {
        let lines = export.series().map(|series| {
            let labels = series.labels().skip(1).map(|(name, value)| format!("{name}={value} "));
            let samples = samples_in(&series.chunks(ChunkForm::Trimmed)?);
            let values = Vec::from_iter(samples.iter().map(|(_, value)| value));
            Ok(format!("{}{values:?}", String::from_iter(labels)))
        });
        lines.collect()
    });
    lines.unwrap()
}

#[test]
fn series_are_sorted_by_the_labels_that_they_show() {
    let mut replica = FakeReplica::default();
    add(&mut replica, "a", &[("z", "2"), ("replica", "1")], &[(1, 1.0)]);
    add(&mut replica, "a", &[("z", "1"), ("replica", "2")], &[(1, 2.0)]);
    add(&mut replica, "b", &[], &[(1, 3.0)]);
    add(&mut replica, "a", &[("z", "3"), DELTAS], &[(1, 4.0)]);
    let shown = ["t=a z=1 [2.0]", "t=a z=2 [1.0]", "t=a z=3 [4.0]", "t=b [3.0]"];
    assert_eq!(lines(replica.clone(), request(0, 9)), shown);
    let hidden = ExportRequest { hides_tenant: true, ..request(0, 9) };
    assert_eq!(lines(replica, hidden), ["[3.0]", "z=1 [2.0]", "z=2 [1.0]", "z=3 [4.0]"]);
}

#[test]
fn deltas_become_a_total_that_begins_with_the_request() {
    let mut replica = FakeReplica::default();
    add(&mut replica, "a", &[DELTAS], &[(1, 100.0), (2, 1.0), (3, 2.0), (4, f64::NAN)]);
    add(&mut replica, "a", &[DELTAS], &[(3, 2.0), (5, 4.0)]);
    assert_eq!(lines(replica, request(2, 9)), ["t=a [1.0, 3.0, NaN, 7.0]"]);
}

fn for_rates(start_s: i64, end_s: i64) -> ExportRequest {
    ExportRequest { aggregate: Aggregate::Counter, ..request(start_s * 1000, end_s * 1000) }
}

#[test]
fn a_reader_of_rates_gets_samples_around_sparse_deltas() {
    for (deltas_s, end_s, expected) in [
        (&[20, 80, 140, 200][..], 240, "[1.0, 2.0, 3.0, 4.0]"),
        (&[55, 115], 120, "[1.0, 2.0]"),
        (&[20], 60, "[0.0, 0.0, 1.0, 1.0, 1.0]"),
        (&[5], 60, "[0.0, 1.0, 1.0, 1.0, 1.0]"),
        (&[5, 25], 120, "[0.0, 1.0, 2.0, 2.0, 2.0, 2.0, 2.0, 2.0, 2.0]"),
        (&[15, 115], 120, "[0.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 2.0]"),
    ] {
        let mut replica = FakeReplica::default();
        add(&mut replica, "a", &[DELTAS], &Vec::from_iter(deltas_s.iter().map(|s| (s * 1000, 1.))));
        assert_eq!(lines(replica, for_rates(0, end_s)), [format!("t=a {expected}")]);
    }
}

#[test]
fn a_reader_of_rates_gets_no_drop_that_rounding_has_caused() {
    let mut replica = FakeReplica::default();
    add(&mut replica, "a", &[], &[(1, 1.0000000000004), (2, f64::NAN), (3, 1.0), (4, 0.5)]);
    let leveled = "t=a [1.0000000000004, NaN, 1.0000000000004, 0.5]";
    assert_eq!(lines(replica.clone(), for_rates(0, 9)), [leveled]);
    assert_eq!(lines(replica, request(0, 9)), ["t=a [1.0000000000004, NaN, 1.0, 0.5]"]);
}

#[test]
fn deltas_keep_their_mark_beside_a_cumulative_series_with_the_same_labels() {
    let mut replica = FakeReplica::default();
    add(&mut replica, "a", &[], &[(1, 50.0)]);
    add(&mut replica, "a", &[DELTAS], &[(1, 1.0), (2, 1.0)]);
    let expected = ["__temporality__=delta t=a [1.0, 2.0]", "t=a [50.0]"];
    assert_eq!(lines(replica, request(0, 9)), expected);
}

#[test]
fn the_total_of_histograms_is_a_counter() {
    let mut deltas = Columns::default();
    for index in [1, 2] {
        let positive = Buckets::contiguous(index, vec![2.0]).unwrap();
        let counter_reset_hint = CounterResetHint::Gauge;
        let delta = FloatHistogram { counter_reset_hint, count: 2.0, positive, ..<_>::default() };
        deltas.push_histogram(i64::from(index), Arc::new(delta));
    }
    let totals = totals::running_totals(&deltas, None, &QuerySlot::default()).unwrap();
    let total = totals.histograms.get(1).unwrap();
    assert_eq!((total.count, total.counter_reset_hint), (4.0, CounterResetHint::Unknown));
    assert_eq!(Vec::from_iter(total.positive.iter()), [(1, 2.0), (2, 2.0)]);
}

#[test]
fn a_stored_chunk_that_has_lost_windows_gets_its_notice_with_any_aggregate() {
    let [min_ms, max_ms] = [299_999, 599_999];
    let counts = storage::chunk::encode([(min_ms, 1.0), (max_ms, 1.0)]).unwrap().unwrap();
    let mut writer = ChunkWriter::default();
    writer.push(max_ms, &Value::Histogram(Arc::default()));
    let last_window = writer.finish();
    let sum = last_window.first().map(Chunk::view);
    let count = Some(counts.view());
    let data = Aggregates { count, sum, min: None, max: None, counter: sum }.encode();
    let chunk = ChunkView { min_ms, max_ms, encoding: ENCODING_AGGREGATES, data: &data };
    let tenant = TenantName::new("a").unwrap();
    let labels = Labels::from_pairs([("__name__", "m")]).unwrap();
    let mut packer = SeriesPacker::default();
    packer.add(&tenant, SeriesId(0), labels.as_bytes(), [chunk].into_iter()).unwrap();
    let replica = FakeReplica { downsampled: vec![packer.finish_at(300_000)], ..<_>::default() };
    for aggregate in [Aggregate::Average, Aggregate::Sum, Aggregate::Counter] {
        let request = ExportRequest { aggregate, ..request(0, max_ms) };
        let found = export(replica.clone(), request, |export| {
            let chunks = export.series().next().unwrap().chunks(ChunkForm::Stored(&|_| true))?;
            Ok((chunks[0].encoding, export.slot.take_notices()))
        });
        let coarser = Notice::Coarser { found_ms: 300_000, allowed_ms: 0 };
        let expected = (ENCODING_AGGREGATES, [coarser, Notice::LostWindows].into_iter().collect());
        assert_eq!(found.unwrap(), expected, "{aggregate:?}");
    }
}

#[test]
fn coarser_data_is_reported_only_where_no_raw_samples_replace_it() {
    const MINUTE_MS: i64 = 60_000;
    // Three hours with a sample each minute. Only the second one is still raw.
    let part = |value| {
        let ends_ms = [60, 120, 180].map(|minute| minute * MINUTE_MS - 1);
        storage::chunk::encode(ends_ms.map(|ms| (ms, value))).unwrap().unwrap()
    };
    let [sixty, one] = [60.0, 1.0].map(part);
    let [count, min] = [&sixty, &one].map(|chunk| Some(chunk.view()));
    let data = Aggregates { count, sum: count, min, max: min, counter: min }.encode();
    let chunk = ChunkView { encoding: ENCODING_AGGREGATES, data: &data, ..one.view() };
    let labels = Labels::from_pairs([("__name__", "m")]).unwrap();
    let mut packer = SeriesPacker::default();
    let tenant = TenantName::new("a").unwrap();
    packer.add(&tenant, SeriesId(0), labels.as_bytes(), [chunk].into_iter()).unwrap();
    let mut replica =
        FakeReplica { downsampled: vec![packer.finish_at(60 * MINUTE_MS)], ..<_>::default() };
    add(&mut replica, "a", &[], &Vec::from_iter((60..120).map(|it| (it * MINUTE_MS, 1.0))));
    for (minutes, is_reported) in [
        ([70, 110], false),
        ([60, 119], false),
        ([50, 110], true),
        // These get no downsampled value, since their windows end later.
        ([10, 20], true),
        ([70, 120], true),
        ([119, 121], true),
        ([70, 150], true),
        ([140, 150], true),
        ([181, 190], false),
    ] {
        let [start_ms, end_ms] = minutes.map(|minute| minute * MINUTE_MS);
        let note = export(replica.clone(), request(start_ms, end_ms + 30_000), |export| {
            assert!(export.coarser.is_some());
            assert_eq!(export.series().count(), 1);
            export.series().next().unwrap().chunks(ChunkForm::Stored(&|_| true))?;
            Ok(export.slot.notices().iter().any(Notice::is_coarser))
        });
        assert_eq!(note.unwrap(), is_reported, "{minutes:?}");
    }
}

#[test]
fn an_answer_counts_against_the_memory_of_its_query() {
    let error = export(FakeReplica::default(), request(0, 9), |export| export.charge(2 << 20));
    assert!(matches!(error, Err(QuerierError::Read(ReadError::Limit(_)))), "{error:?}");
}

#[test]
fn a_long_series_is_split_into_messages() {
    let chunks = [6, 3, 3, 20, 1].map(|tenths| {
        let data = vec![0; wire::MESSAGE_BYTES / 10 * tenths].into();
        Chunk { min_ms: 0, max_ms: 0, encoding: 1, data }
    });
    assert_eq!(Vec::from_iter(wire::by_message(&chunks).map(<[_]>::len)), [2, 1, 1, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn padding_keeps_the_order_the_times_and_each_increase(
        times_ms in prop::collection::btree_set(0_i64..3_600_000, 1..12),
        is_endless: bool,
    ) {
        let mut deltas = Columns::default();
        times_ms.iter().for_each(|time_ms| deltas.push(*time_ms, 1.0));
        let times = match is_endless {
            true => TimeRange::ALWAYS,
            false => TimeRange { start_ms: 0, end_ms: 3_600_000 },
        };
        let totals = totals::running_totals(&deltas, Some(times), &QuerySlot::default()).unwrap();
        prop_assert!(totals.timestamps.is_sorted_by(|a, b| a < b));
        for (time_ms, total) in totals.timestamps.iter().zip(&totals.values) {
            prop_assert!((times.start_ms..=times.end_ms).contains(time_ms));
            prop_assert_eq!(*total, times_ms.range(..=time_ms).count() as f64);
        }
    }

    #[test]
    fn chunks_have_the_samples_of_the_engine_once_and_in_order(
        copies in prop::collection::vec(
            (0_u8..2, 0_i64..80, prop::collection::btree_map(0_i64..20, 0_u8..4, 1..8)), 1..6),
        start_ms in 0_i64..50,
        end_ms in 50_i64..100,
    ) {
        let mut replica = FakeReplica::default();
        for (server, first_ms, copy) in copies {
            let samples = copy.iter().map(|(ms, value)| (first_ms + ms, f64::from(*value)));
            add(&mut replica, "a", &[("replica", &server.to_string())], &Vec::from_iter(samples));
        }
        let found = export(replica, request(start_ms, end_ms), |export| {
            let Some(series) = export.series().next() else { return Ok(Default::default()) };
            let mut columns = Columns::default();
            series.read(&mut columns)?;
            Ok([
                Samples::from_iter(columns.timestamps.into_iter().zip(columns.values)),
                samples_in(&series.chunks(ChunkForm::Trimmed)?),
                samples_in(&series.chunks(ChunkForm::Stored(&|_| true))?),
            ])
        });
        let [read, trimmed, mut stored]: [Samples; 3] = found.unwrap();
        prop_assert_eq!(&trimmed, &read);
        prop_assert!(stored.is_sorted_by(|a, b| a.0 < b.0));
        stored.retain(|(ms, _)| (start_ms..=end_ms).contains(ms));
        prop_assert_eq!(&stored, &read);
    }
}
