//! Finds the evaluations of a rule that have missed samples. Pure.
//!
//! When a rule gives up on a series, that series has usually ended. So the rule watches it, and its
//! results count as incomplete only if the missing samples arrive after all.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use read::late::{AROUND_MS, DueTimes, Punctuality, REORDERED_MS_MAX};

/// Samples of a healthy sender can take this long: a slow scrape or an exporter's own timestamps,
/// and then the sender's queue.
pub(super) const USUAL_DELAY_MS: i64 = 30_000;
/// Most series that one evaluation adds. Those of one sender return together.
const ADDED_MAX: usize = 8;
const WATCHED_MAX: usize = 1_024;
/// After so long, a series is assumed to have ended.
const WATCHED_MS_MAX: i64 = 12 * 3_600_000;

/// Evaluations that lacked samples which have arrived since. The times are those of their queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Missed {
    /// The first of these samples.
    pub from_ms: i64,
    /// The last of these evaluations.
    pub until_ms: i64,
    /// The sample was at least so late.
    pub delay_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Watch {
    pub series: Arc<DueTimes>,
    /// The first new value of those that are back without a backlog. It may still follow.
    resumed_ms: BTreeMap<u64, i64>,
    /// The time of the last evaluation, and when it read its data.
    pub time_ms: i64,
    read_ms: i64,
    /// The first evaluation after the last one with a result.
    pub empty_since_ms: i64,
}

impl Watch {
    /// Takes the final read of an evaluation.
    pub(super) fn advance(
        &mut self,
        found: &Punctuality,
        time_ms: i64,
        read_ms: i64,
    ) -> Option<Missed> {
        let mut first_ms = None;
        let outages = found.outages.iter().filter(|(hash, _)| !self.series.contains_key(hash));
        let mut resumed_ms = BTreeMap::from_iter(outages.map(|(hash, it)| (*hash, it.end)));
        for (hash, value_ms) in &found.returned {
            let Some((&due_ms, value_ms)) = self.series.get(hash).zip(*value_ms) else { continue };
            let known_ms = self.resumed_ms.get(hash).copied();
            let from_ms = match known_ms {
                Some(known_ms) => (value_ms < known_ms - REORDERED_MS_MAX).then_some(due_ms),
                None => self.missed_from_ms(due_ms, value_ms, time_ms),
            };
            first_ms = first_ms.into_iter().chain(from_ms).min();
            let value_ms = known_ms.unwrap_or(value_ms);
            let has_gap = from_ms != Some(due_ms) && value_ms - due_ms > REORDERED_MS_MAX;
            if has_gap && time_ms - value_ms < AROUND_MS && !found.missing.contains_key(hash) {
                resumed_ms.insert(*hash, value_ms);
            }
        }
        let missed = first_ms.map(|from_ms| Missed {
            from_ms,
            until_ms: self.time_ms,
            delay_ms: self.read_ms - from_ms,
        });
        self.resumed_ms = resumed_ms;
        if !self.series.is_empty() || !found.missing.is_empty() || !found.outages.is_empty() {
            self.series = Arc::new(self.next_series(found, time_ms));
            self.resumed_ms.retain(|hash, _| self.series.contains_key(hash));
        }
        self.time_ms = time_ms;
        self.read_ms = read_ms;
        missed
    }

    /// Adds series that an earlier evaluator has lacked, about as many as it would have watched.
    pub(super) fn recall(&mut self, stopped: &DueTimes) {
        let series = Arc::make_mut(&mut self.series);
        let mut counts = BTreeMap::new();
        for (hash, due_ms) in stopped {
            let count = counts.entry(due_ms / USUAL_DELAY_MS).or_insert(0);
            *count += 1;
            if *count <= ADDED_MAX {
                series.entry(*hash).or_insert(*due_ms);
            }
        }
    }

    /// `value_ms` is the first value since `due_ms` that the evaluation at `time_ms` sees.
    fn missed_from_ms(&self, due_ms: i64, value_ms: i64, time_ms: i64) -> Option<i64> {
        if time_ms - self.time_ms > AROUND_MS - 2 * USUAL_DELAY_MS {
            // This evaluation does not look back as far as the last one, so assume the worst.
            return Some(due_ms);
        }
        // The start of a backlog may be out of sight. A sender that has restarted has no backlog.
        let is_backlog = self.read_ms - value_ms >= USUAL_DELAY_MS;
        (value_ms <= self.time_ms).then_some(if is_backlog { due_ms } else { value_ms })
    }

    fn next_series(&self, found: &Punctuality, time_ms: i64) -> DueTimes {
        // A series that is back may still be behind.
        let kept = self.series.iter().filter_map(|(hash, due_ms)| {
            let has_returned =
                found.returned.contains_key(hash) && !self.resumed_ms.contains_key(hash);
            Some((hash, if has_returned { found.missing.get(hash)? } else { due_ms }))
        });
        let kept = kept.filter(|(_, due_ms)| time_ms - **due_ms <= WATCHED_MS_MAX);
        let outages = found.outages.iter().map(|(hash, outage)| (hash, &outage.start));
        let new =
            found.missing.iter().chain(outages).filter(|(hash, _)| !self.series.contains_key(hash));
        // The order of hashes is random, so these are not all of one target.
        let mut new = Vec::from_iter(new);
        new.sort_by_key(|(_, due_ms)| **due_ms <= self.time_ms);
        let mut all = Vec::from_iter(kept.chain(new.into_iter().take(ADDED_MAX)));
        all.sort_by_key(|(_, due_ms)| Reverse(**due_ms));
        all.into_iter().take(WATCHED_MAX).map(|(hash, due_ms)| (*hash, *due_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A series lacks its sample of 1000 s. The evaluation at `back` finds its next value. Other
    /// series keep ending.
    fn missed(back: i64, value: Option<i64>) -> Vec<[i64; 2]> {
        let mut watch = Watch::default();
        let each = (1_020..9_000).step_by(30).filter_map(|time| {
            let mut found = Punctuality::default();
            found.missing.extend((1..6).map(|at| ((time + at) as u64, time * 1000)));
            found.missing.extend((time < back.min(1_300)).then_some((0, 1_000_000)));
            found.returned.extend((time >= back).then_some((0, value.map(|it| it * 1000))));
            let missed = watch.advance(&found, time * 1000, time * 1000 + 10_000);
            assert!(watch.series.len() <= WATCHED_MAX);
            missed.map(|it| [it.from_ms / 1000, it.until_ms / 1000])
        });
        each.collect()
    }

    #[test]
    fn a_backlog_of_any_length_names_the_times_that_lacked_it() {
        assert_eq!(missed(1_200, Some(1_000)), [[1_000, 1_170]]);
        assert_eq!(missed(1_440, Some(1_150)), [[1_000, 1_410]]);
        assert_eq!(missed(4_620, Some(4_330)), [[1_000, 4_590]]);
    }

    #[test]
    fn a_backlog_that_follows_newer_samples_was_missed() {
        // A rule that has waited finds the newer samples at its first time already.
        for has_waited in [false, true] {
            let mut watch = Watch::default();
            let all = (1_020..2_000).step_by(30).filter_map(|time| {
                let mut found = Punctuality::default();
                if time < 1_190 && has_waited {
                    found.outages.insert(0, 1_000_000..1_190_000);
                }
                if time < 1_190 && !has_waited {
                    found.missing.insert(0, 1_000_000);
                } else {
                    found
                        .returned
                        .insert(0, Some(if time < 1_280 { 1_190_000 } else { 1_000_000 }));
                }
                watch.advance(&found, time * 1000, time * 1000).map(|it| [it.from_ms, it.until_ms])
            });
            assert_eq!(Vec::from_iter(all), [[1_000_000, 1_260_000]]);
            assert!(watch.series.is_empty() && watch.resumed_ms.is_empty());
        }
    }

    #[test]
    fn many_series_that_have_ended_do_not_displace_a_recalled_one() {
        let mut watch = Watch::default();
        watch.advance(&Punctuality::default(), 2_000_000, 2_000_000);
        watch.recall(&(0..5_000).map(|it| (it, 1_500_000)).chain([(5_000, 1_000_000)]).collect());
        assert_eq!(watch.advance(&Punctuality::default(), 2_030_000, 2_030_000), None);
        let returned = [(5_000, Some(1_770_000))].into();
        let found = Punctuality { returned, ..Punctuality::default() };
        let missed = watch.advance(&found, 2_060_000, 2_060_000).unwrap();
        assert_eq!([missed.from_ms, missed.until_ms], [1_000_000, 2_030_000]);
    }

    #[test]
    fn samples_that_never_existed_were_not_missed() {
        assert!(missed(1_080, None).is_empty(), "a stale marker");
        assert!(missed(i64::MAX, None).is_empty(), "an end without one");
        assert!(missed(1_200, Some(1_180)).is_empty(), "a restart");
        assert_eq!(missed(1_200, Some(1_168)), [[1_168, 1_170]]);
    }
}
