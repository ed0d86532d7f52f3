//! Reads give the same bits with runs as sample by sample.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proto::STALE_NAN_BITS;

use super::*;
use crate::decode::samples::read_replicas;
use crate::decode::shortcuts::without_runs;

/// Calm scrapes, and between them late ones, failed ones, outages and resets.
fn scrapes() -> impl Strategy<Value = Samples> {
    let pause_ms = select(vec![0, 0, 7, 2_000, 9_000, 30_000, 60_000, 290_000, 900_000, -9_000]);
    let length = prop_oneof![1..4usize, 1..40usize, 200..700usize];
    let runs = vec((length, pause_ms, 0..6u8), 1..8);
    (0..30_000i64, select(vec![30_000, 30_000, 45_000]), runs).prop_map(
        |(mut time_ms, interval_ms, runs)| {
            let mut samples = Samples::new();
            let mut reset_ms = 0;
            for (length, pause_ms, event) in runs {
                for _ in 0..length {
                    time_ms += interval_ms;
                    samples
                        .push((time_ms, (time_ms - reset_ms + time_ms % 7 * 3_000) as f64 / 700.0));
                }
                match event {
                    0 => reset_ms = time_ms,
                    1 | 2 => samples.last_mut().unwrap().1 = f64::from_bits(STALE_NAN_BITS),
                    _ => {}
                }
                time_ms += pause_ms;
            }
            samples
        },
    )
}

/// A resolution, and the hours that a copy has.
type Layout = Vec<(i64, i64, i64)>;

fn layouts() -> impl Strategy<Value = Layout> {
    let resolution_ms = select(vec![0, FIVE_MINUTES_MS, FIVE_MINUTES_MS, HOUR_MS]);
    prop_oneof![
        Just(vec![(0, 0, 99)]),
        Just(vec![(FIVE_MINUTES_MS, 0, 4), (FIVE_MINUTES_MS, 4, 8), (0, 7, 99)]),
        vec((resolution_ms, 0..4i64, 4..20i64), 1..4),
    ]
}

fn stored(samples: &Samples, layout: &Layout) -> Vec<Stored> {
    let copies = layout.iter().map(|&(resolution_ms, from, until)| {
        let within = samples.iter().copied().filter(|(time_ms, value)| {
            (from..until).contains(&(time_ms / HOUR_MS)) && (resolution_ms == 0 || !value.is_nan())
        });
        copy(&Vec::from_iter(within), resolution_ms)
    });
    copies.collect()
}

fn bits(columns: &Columns) -> Vec<(i64, u64, u64, i64)> {
    let each = (0..columns.len()).map(|at| {
        let [value, count] = [columns.values[at], columns.count(at)].map(f64::to_bits);
        (columns.timestamps[at], value, count, columns.resolution_ms(at))
    });
    each.collect()
}

proptest! {
    #[test]
    fn runs_change_no_sample_and_no_notice(
        servers in vec(scrapes(), 1..4), layout in layouts(),
        start_ms in 0..2 * HOUR_MS, end_ms in 3 * HOUR_MS..20 * HOUR_MS,
    ) {
        let servers = Vec::from_iter(servers.iter().map(|samples| stored(samples, &layout)));
        let replicas = Vec::from_iter(servers.iter().map(|copies| replica_of(copies)));
        for (aggregate, reading) in [
            (Aggregate::Counter, ReadPurpose::Rate),
            (Aggregate::Counter, ReadPurpose::Range),
            (Aggregate::Max, ReadPurpose::Instant),
            (Aggregate::Min, ReadPurpose::Range),
            (Aggregate::Average, ReadPurpose::Rate),
        ] {
            let times = TimeRange { start_ms, end_ms };
            let wanted = SampleSpec { times, aggregate, resolution_max_ms: FIVE_MINUTES_MS };
            let read = || {
                let slot = QuerySlot::default();
                let mut columns = Columns::default();
                read_replicas(&replicas, &wanted, reading, &slot, &mut columns).unwrap();
                (bits(&columns), format!("{:?}", slot.take_notices()))
            };
            prop_assert!(read() == without_runs(read), "{aggregate:?} {reading:?}");
        }
    }
}
