//! Remembers where each series stood when the standby of its HA pair took over.
//!
//! Several nodes store the standby's kept requests, in any order, and each first asks the owners
//! for the series' last sample. Once a later sample of the standby is stored, it would hide the gap
//! before it. So an owner repeats its first response. Each switch begins with a later time than the
//! last one, and may go on to earlier times, behind stale markers.

use std::time::Duration;

use parking_lot::Mutex;
use proto::{KeyedMap, SeriesId};
use storage::head::LastSample;
use tokio::time::Instant;

/// All are forgotten after this time without a call. A switch takes seconds.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// They take about 100 MB. Further series get the current response.
const SERIES_MAX: usize = 1_800_000;

#[derive(Default)]
pub(super) struct FirstReadings(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    /// The latest time that was asked about, and the response, by series. Earlier ones are under a
    /// hash of the series and both times.
    all: KeyedMap<u64, (i64, Option<LastSample>)>,
    used: Option<Instant>,
}

impl FirstReadings {
    pub(super) fn get(
        &self,
        id: SeriesId,
        until_ms: i64,
        read: impl FnOnce() -> Option<LastSample>,
    ) -> Option<LastSample> {
        let Readings { all, used } = &mut *self.0.lock();
        *used = Some(Instant::now());
        let mut key = id.0 as u64;
        if let Some((latest_ms, _)) = all.get(&key).filter(|(ms, _)| until_ms < *ms) {
            key ^= (until_ms ^ latest_ms.rotate_left(32)).cast_unsigned();
        }
        match all.get(&key) {
            Some((ms, first)) if *ms == until_ms => *first,
            None if all.len() >= SERIES_MAX => read(),
            _ => all.entry(key).insert_entry((until_ms, read())).get().1,
        }
    }

    /// Frees the memory after a switch.
    pub(super) fn forget_if_idle(&self) {
        let readings = &mut *self.0.lock();
        if readings.used.is_some_and(|used| used.elapsed() >= IDLE_MAX) {
            *readings = Readings::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_response_is_repeated_until_the_switch_is_over() {
        let readings = FirstReadings::default();
        let later = Some(LastSample::new(7, None));
        assert_eq!(readings.get(SeriesId(1), 10, || None), None);
        readings.forget_if_idle();
        assert_eq!(readings.get(SeriesId(1), 10, || later), None);
        tokio::time::advance(IDLE_MAX).await;
        readings.forget_if_idle();
        assert_eq!(readings.get(SeriesId(1), 10, || later), later);
    }

    #[test]
    fn the_next_switch_reads_all_times_again() {
        let readings = FirstReadings::default();
        for until_ms in [10, 11] {
            let found = Some(LastSample::new(until_ms, None));
            for stored in [found, None] {
                assert_eq!(readings.get(SeriesId(1), until_ms, || stored), found);
                assert_eq!(readings.get(SeriesId(1), 5, || stored), found);
            }
        }
    }
}
