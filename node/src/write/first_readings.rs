//! Remembers where each series stood when the standby of its HA pair took over.
//!
//! Several nodes store the standby's kept requests, in any order, and each first asks the owners
//! for the series' last sample. Once a later sample of the standby is stored, it would hide the gap
//! before it. So an owner repeats its first response.

use std::time::Duration;

use parking_lot::Mutex;
use proto::{KeyedMap, SeriesId};
use storage::head::LastSample;
use tokio::time::Instant;

/// All are forgotten after this time without a call. A switch takes seconds.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// They take about 70 MB. Further series get the current response.
const SERIES_MAX: usize = 1_800_000;

#[derive(Default)]
pub(super) struct FirstReadings(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    /// By a hash of the series and the time that was asked about.
    all: KeyedMap<u64, Option<LastSample>>,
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
        let key = id.0 as u64 ^ until_ms.cast_unsigned();
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            return read();
        }
        *all.entry(key).or_insert_with(read)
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
        assert_eq!(readings.get(SeriesId(1), 20, || later), later);
        tokio::time::advance(IDLE_MAX).await;
        readings.forget_if_idle();
        assert_eq!(readings.get(SeriesId(1), 10, || later), later);
    }
}
