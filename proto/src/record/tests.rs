//! Records round-trip, and damaged ones are errors.

use super::*;
use crate::Exemplar;
use crate::histogram::FlatHistogram;
use crate::histogram::flat::tests::histogram;
use proptest::prelude::*;

fn batch(series: &[(u128, Vec<(i64, f64)>)]) -> SampleBatch {
    let mut batch = SampleBatch::new(TenantName::new("a").unwrap(), Epoch(7));
    for (i, (id, samples)) in series.iter().enumerate() {
        batch.push_series(SeriesId(*id));
        for (t, v) in samples {
            batch.push_sample(*t, *v);
        }
        if i % 2 == 0 {
            let labels = Labels::from_pairs([("i", i.to_string())]).unwrap();
            batch.labels.push((i as u32, labels));
        }
    }
    batch
}

proptest! {
    #[test]
    fn histograms_round_trip_and_damage_to_them_is_no_panic(
        samples in prop::collection::vec((any::<i64>(), histogram(), any::<bool>()), 1..9),
        at in any::<prop::sample::Index>(),
        flip in 1u8..,
    ) {
        let mut batch = batch(&[(1, vec![(1, 2.0)])]);
        for (time_ms, histogram, is_new_series) in &samples {
            if *is_new_series {
                batch.push_series(SeriesId(2));
            }
            batch.histograms.push(batch.series() - 1, *time_ms, histogram);
        }
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        prop_assert_eq!(SampleBatch::decode(&bytes), Ok(batch));

        let mut plain = unseal(&bytes[2..]).unwrap();
        *at.get_mut(&mut plain) ^= flip;
        bytes.clear();
        seal(&mut bytes, KIND_SAMPLES, &plain);
        if let Ok(found) = SampleBatch::decode(&bytes) {
            let mut histogram = FlatHistogram::default();
            for at in 0..found.histograms.len() {
                found.histograms.read(at, &mut histogram);
                prop_assert!(found.histograms.series(at) < found.series());
                prop_assert_eq!(histogram.to_float().validate(), Ok(()));
            }
        }
    }

    #[test]
    fn exemplars_round_trip(entries: Vec<(i64, f64, u8)>, kept_max: u64) {
        let entries = entries.into_iter().map(|(timestamp_ms, value, trace)| {
            let labels = Labels::from_pairs([("trace_id", trace.to_string())]).unwrap();
            let series = Labels::from_pairs([("__name__", "m")]).unwrap();
            (series, Exemplar { timestamp_ms, value, labels })
        });
        let tenant = TenantName::new("a").unwrap();
        let batch = ExemplarBatch { tenant, epoch: Epoch(1), kept_max, entries: entries.collect() };
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        prop_assert_eq!(Record::decode(&bytes), Ok(Record::Exemplars(batch)));
    }

    #[test]
    fn samples_round_trip(
        series in prop::collection::vec(
            (any::<u128>(), prop::collection::vec((any::<i64>(), -1e9..1e9), 1..5)), 0..40)
    ) {
        let batch = batch(&series);
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        prop_assert_eq!(SampleBatch::decode(&bytes), Ok(batch));
    }

    #[test]
    fn damaged_records_are_errors_or_records_but_no_panics(
        at in 0usize..200, flip in 1u8.., cut in 0usize..200
    ) {
        let mut bytes = Vec::new();
        batch(&[(1, vec![(1, 2.0), (2, 2.5)]), (9, vec![(1, 0.5)])]).encode(&mut bytes);
        let length = bytes.len();
        prop_assert!(Record::decode(&bytes[..cut % length]).is_err());
        bytes[at % length] ^= flip;
        let _ = Record::decode(&bytes);
        let _ = Record::decode(&bytes[..cut % length]);
        prop_assert!(Record::decode(&bytes[..cut % 6]).is_err());
    }

    #[test]
    fn any_bytes_decode_without_a_panic(mut bytes: Vec<u8>, kind in 1u8..4) {
        let plain = bytes.clone();
        bytes.clear();
        seal(&mut bytes, kind, &plain);
        let _ = Record::decode(&bytes);
    }
}

#[test]
fn metadata_round_trips() {
    let entry = MetadataEntry {
        family: "up".into(),
        metric_type: MetricType::Gauge,
        help: "Whether.".into(),
        unit: String::new(),
    };
    let tenant = TenantName::new("b").unwrap();
    let batch = MetadataBatch { tenant, epoch: Epoch(1), entries: vec![entry] };
    let mut bytes = Vec::new();
    batch.encode(&mut bytes);
    assert_eq!(Record::decode(&bytes), Ok(Record::Metadata(batch)));
}

#[test]
fn a_series_without_any_sample_is_malformed() {
    let mut bytes = Vec::new();
    batch(&[(1, vec![])]).encode(&mut bytes);
    assert_eq!(Record::decode(&bytes), Err(RecordError::Malformed("sample count")));
}
