//! The decoder reads what the encoder writes, and chunks end where they must.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::histogram::{Buckets, Span};

use super::*;
use crate::chunk::ChunkWriter;

fn buckets() -> impl Strategy<Value = Buckets> {
    let index = prop_oneof![0..6i32, -70_000..70_000i32];
    btree_map(index, prop_oneof![Just(1.0), 0.1..1e18f64], 0..6).prop_map(|counts| {
        let mut next = 0;
        let spans = counts.keys().map(|index: &i32| Span {
            offset: index - std::mem::replace(&mut next, index + 1),
            length: 1,
        });
        let spans: Vec<Span> = spans.collect();
        Buckets::from_spans(&spans, counts.into_values().collect()).expect("they ascend")
    })
}

fn time() -> impl Strategy<Value = i64> {
    (any::<i64>(), 0..64u32).prop_map(|(time, shift)| time >> shift)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn the_decoder_returns_what_was_encoded(
        schema in -4..=8i32,
        zero_threshold in prop_oneof![
            Just(0.0), 0.0..9f64, (-250..20i32).prop_map(|exponent| 2f64.powi(exponent))
        ],
        numbers in vec((time(), any::<[f64; 3]>(), buckets(), buckets()), 1..20),
        stale_times_ms in vec(time(), 0..3),
    ) {
        let mut samples = Vec::new();
        for (time_ms, [count, zero_count, sum], positive, negative) in numbers {
            let histogram = FloatHistogram {
                counter_reset_hint: CounterResetHint::Gauge,
                schema, zero_threshold, zero_count, count, sum, positive, negative,
                custom_values: Arc::default(),
            };
            samples.push((time_ms, Arc::new(histogram)));
        }
        let chunk = encode_histograms(&samples, &stale_times_ms).unwrap();
        let mut found = HistogramIter::new(chunk.encoding, &chunk.data).unwrap();
        for (time_ms, expected) in &samples {
            let (found_ms, histogram) = found.next().unwrap().unwrap();
            let mut histogram = Arc::unwrap_or_clone(histogram.unwrap());
            histogram.compact();
            prop_assert!(found_ms == *time_ms && histogram.same(expected), "{histogram:?}");
            prop_assert!(is_gauge(&histogram));
        }
        let rest: Vec<_> = found.map(Result::unwrap).collect();
        prop_assert!(rest.iter().all(|(_, histogram)| histogram.is_none()));
        prop_assert!(rest.iter().map(|(time_ms, _)| time_ms).eq(&stale_times_ms));
    }
}

#[test]
fn custom_bounds_stay_exact() {
    let histogram = Arc::new(FloatHistogram {
        schema: CUSTOM_SCHEMA,
        custom_values: [-1.0, -0.0, 0.0005, 0.005, 1.0 / 3.0, 33_554.43, 33_554.431, 1e300].into(),
        positive: Buckets::contiguous(7, vec![1.0, 2.0]).unwrap(),
        ..FloatHistogram::default()
    });
    let chunk = encode_histograms(&[(4, Arc::clone(&histogram))], &[]).unwrap();
    assert_eq!(chunk.data[..3], [0, 1, 0]);
    let mut samples = HistogramIter::new(chunk.encoding, &chunk.data).unwrap();
    assert!(samples.next().unwrap().unwrap().1.unwrap().cmp_copies(&histogram).is_eq());
}

fn flat(positive: &[(i32, f64)]) -> FlatHistogram {
    let count = positive.iter().map(|(_, count)| count).sum();
    FlatHistogram { count, sum: count, positive: positive.to_vec(), ..FlatHistogram::default() }
}

fn chunks_of(histograms: &[FlatHistogram]) -> Vec<Chunk> {
    let mut writer = ChunkWriter::default();
    (0..).zip(histograms).for_each(|(time_ms, one)| writer.push_histogram(time_ms, one));
    writer.finish()
}

#[test]
fn a_chunk_goes_on_with_new_buckets_and_ends_at_a_reset_or_another_kind() {
    let first = flat(&[(1, 2.0), (4, 2.0)]);
    let gauge = |flat| FlatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..flat };
    for (second, encodings) in [
        (flat(&[(0, 1.0), (1, 2.0), (4, 3.0), (9, 1.0)]), &[2][..]),
        (flat(&[(1, 1.0), (4, 9.0)]), &[2, 2]),
        (flat(&[(4, 9.0)]), &[2, 2]),
        (flat(&[(1, 2.5), (4, 2.0)]), &[2, 3]),
        (FlatHistogram { count: 9.0, ..first.clone() }, &[2, 3]),
        (FlatHistogram { schema: 1, ..first.clone() }, &[2, 2]),
        (FlatHistogram { counter_reset_hint: CounterResetHint::Reset, ..first.clone() }, &[2, 2]),
        (gauge(first.clone()), &[2, 2]),
    ] {
        let chunks = chunks_of(&[first.clone(), second.clone()]);
        assert!(chunks.iter().map(|chunk| &chunk.encoding).eq(encodings), "{second:?}");
    }
    assert_eq!(chunks_of(&[gauge(first), gauge(flat(&[(7, 1.0)]))]).len(), 1);
}

proptest! {
    #[test]
    fn any_run_of_histograms_comes_back(
        steps in vec((-9..9i32, any::<bool>(), 0..53u32, 0..60u8), 1..300),
        is_gauge: bool,
    ) {
        let mut sides = [BTreeMap::new(), BTreeMap::new()];
        let mut sent = Vec::new();
        for (index, is_negative, bits, event) in steps {
            let side = &mut sides[usize::from(is_negative)];
            *side.entry(index * 3 / 2).or_default() += (1u64 << (bits * bits / 56)) as f64;
            match event {
                0 => side.clear(),
                1 => drop(side.insert(index, 0.5)),
                _ => {}
            }
            let mut histogram = flat(&Vec::from_iter(sides[0].clone()));
            histogram.negative = Vec::from_iter(sides[1].clone());
            histogram.count += sides[1].values().sum::<f64>();
            if is_gauge {
                histogram.counter_reset_hint = CounterResetHint::Gauge;
            }
            sent.push(histogram);
        }
        let mut expected = (0..).zip(&sent);
        for chunk in chunks_of(&sent) {
            let mut last: Option<Arc<FloatHistogram>> = None;
            for sample in HistogramIter::new(chunk.encoding, &chunk.data).unwrap() {
                let (time_ms, histogram) = sample.unwrap();
                let histogram = histogram.unwrap();
                let mut found = FlatHistogram::default();
                found.set(&histogram);
                prop_assert_eq!(Some((time_ms, &found)), expected.next());
                prop_assert!(last.is_none_or(|last| may_follow(&last, &histogram)));
                last = Some(histogram);
            }
        }
        prop_assert!(expected.next().is_none());
    }
}
