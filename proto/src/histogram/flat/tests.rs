//! The checks of sent histograms, and the bytes of their bodies.

use proptest::collection::btree_map;
use proptest::prelude::*;

use super::*;

fn side() -> impl Strategy<Value = Vec<(i32, f64)>> {
    let index = prop_oneof![0..9i32, -70_000..70_000i32];
    let count = (1..1_000_000u32).prop_map(f64::from);
    btree_map(index, count, 0..12).prop_map(|side| side.into_iter().collect())
}

/// Valid histograms with integer and with float counts.
pub(crate) fn histogram() -> impl Strategy<Value = FlatHistogram> {
    (-4..=8i32, side(), side(), 0..99u8, -1e9..1e9f64, any::<[bool; 2]>()).prop_map(
        |(schema, positive, negative, zero, sum, [is_gauge, is_whole])| {
            let zero_count = f64::from(zero) + if is_whole { 0.0 } else { 0.5 };
            let buckets: f64 = positive.iter().chain(&negative).map(|(_, count)| count).sum();
            let counter_reset_hint =
                if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
            FlatHistogram {
                counter_reset_hint,
                schema,
                zero_threshold: 0.001,
                zero_count,
                count: zero_count + buckets,
                sum,
                positive,
                negative,
                custom_values: Vec::new(),
            }
        },
    )
}

fn of(schema: i32, positive: &[(i32, f64)]) -> FlatHistogram {
    let count = positive.iter().map(|(_, count)| count).sum();
    FlatHistogram { schema, count, positive: positive.to_vec(), ..FlatHistogram::default() }
}

proptest! {
    #[test]
    fn a_body_round_trips(histogram in histogram(), cut in any::<prop::sample::Index>()) {
        let mut body = Vec::new();
        histogram.encode(&mut body);
        let mut found = of(1, &[(1, 1.0)]);
        prop_assert_eq!(found.decode(&body), Some(()));
        prop_assert_eq!(&found, &histogram);
        prop_assert_eq!(found.decode(&body[..cut.index(body.len())]), None);
    }

    #[test]
    fn what_passes_the_checks_is_valid_for_queries(
        histogram in histogram(), at in any::<prop::sample::Index>(), flip in 1u8..
    ) {
        let mut body = Vec::new();
        histogram.encode(&mut body);
        *at.get_mut(&mut body) ^= flip;
        let mut found = FlatHistogram::default();
        if found.decode(&body).is_some() && found.normalise(BUCKETS_MAX).is_ok() {
            prop_assert_eq!(found.to_float().validate(), Ok(()));
        }
    }

    #[test]
    fn a_lower_resolution_is_that_of_queries(histogram in histogram(), max in 1..24usize) {
        let mut reduced = histogram.clone();
        if reduced.normalise(max).is_ok() {
            prop_assert!(reduced.positive.len() + reduced.negative.len() <= max);
            let mut expected = histogram.to_float();
            expected.reduce_resolution(reduced.schema);
            prop_assert!(reduced.to_float().same(&expected));
        }
    }
}

#[test]
fn golden_bytes() {
    let mut body = Vec::new();
    FlatHistogram { sum: 2.0, ..of(3, &[(-1, 5.0), (2, 300.0)]) }.encode(&mut body);
    let sum = 2f64.to_le_bytes();
    let rest = [0, 0xb1, 2, 2, 1, 5, 6, 0xac, 2, 0, 0];
    assert_eq!(body, [&[4, 6][..], &[0; 8], &sum, &rest].concat());
}

#[test]
fn empty_buckets_go_and_reserved_schemas_get_the_highest_in_use() {
    let mut histogram = of(9, &[(1, 1.0), (2, 2.0), (3, 0.0), (5, 4.0)]);
    assert_eq!(histogram.normalise(1024), Ok(()));
    assert_eq!(histogram, of(8, &[(1, 3.0), (3, 4.0)]));
}

#[test]
fn each_defect_is_named() {
    let custom = |bounds: &[f64], positive| FlatHistogram {
        custom_values: bounds.to_vec(),
        ..of(CUSTOM_SCHEMA, positive)
    };
    for (mut histogram, text) in [
        (of(-5, &[]), "invalid schema"),
        (of(53, &[]), "invalid schema"),
        (of(0, &[(1, -1.0)]), "negative observation count"),
        (of(0, &[(2, 1.0), (2, 1.0)]), "index 2"),
        (of(0, &[(i32::MAX, 1.0)]), "out of range"),
        (of(0, &[(0, 1.0), (99, 1.0), (999, 1.0)]), "max_native_histogram_buckets"),
        (FlatHistogram { zero_threshold: f64::NAN, ..of(0, &[]) }, "zero threshold NaN"),
        (FlatHistogram { custom_values: vec![1.0], ..of(0, &[]) }, "must not have custom bounds"),
        (custom(&[2.0, 1.0], &[]), "strictly increasing"),
        (custom(&[1.0], &[(2, 1.0)]), "too few"),
        (custom(&[1.0, 2.0], &[(0, 1.0), (1, 1.0), (2, 1.0)]), "max_native_histogram_buckets"),
    ] {
        let error = histogram.normalise(2).expect_err(text).to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn copies_that_differ_only_in_empty_buckets_are_equal() {
    let plain = of(0, &[(2, 1.0)]).to_float();
    assert!(of(0, &[(1, 0.0), (2, 1.0)]).to_float().cmp_copies(&plain).is_eq());
    let mirrored = FlatHistogram { count: 1.0, negative: vec![(2, 1.0)], ..of(0, &[]) };
    assert!(mirrored.to_float().cmp_copies(&plain).is_ne());
}

#[test]
fn a_body_replaces_all_of_the_histogram_before_at_each_length_of_a_count() {
    let counts = [7, 14, 21, 28].into_iter().flat_map(|bits| [(1 << bits) - 1, 1 << bits]);
    let counts = counts.cycle().take(70).map(f64::from);
    let positive: Vec<(i32, f64)> = (-3..).map(|n| n * n * n / 90 + n).zip(counts).collect();
    let mut found = FlatHistogram { negative: vec![(1, 1.0)], ..FlatHistogram::default() };
    for length in [70, 3, 33, 0] {
        let positive = positive[..length].to_vec();
        let count = positive.iter().fold(0.0, |all, (_, count)| all + count);
        let sent = FlatHistogram { count, positive, ..FlatHistogram::default() };
        assert!(sent.is_whole());
        let mut body = Vec::new();
        sent.encode(&mut body);
        assert_eq!((found.decode(&body), &found), (Some(()), &sent));
    }
}
