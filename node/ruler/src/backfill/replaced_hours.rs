//! Chooses the hours that a backfill replaces. Pure.

use std::collections::BTreeMap;

use crate::backfill_client::wire::Replaced;
use crate::backfill_client::{HOUR_MS, date};

/// Most rules that get a warning of their own.
const WARNINGS_MAX: usize = 5;

fn hour_from(time_ms: i64) -> i64 {
    time_ms.saturating_add((-time_ms).rem_euclid(HOUR_MS))
}

/// The hours with the times from `start_ms` until `end_ms`, and those with the results that were
/// computed from them. Also returns warnings about results whose hour has not ended.
///
/// `affected` says for each metric how long it keeps the effect of a wrong result.
pub(super) fn hours(
    affected: &BTreeMap<String, i64>,
    start_ms: i64,
    end_ms: Option<i64>,
    now_ms: i64,
) -> Result<(Replaced, Vec<String>), String> {
    let last_ms = now_ms - now_ms.rem_euclid(HOUR_MS);
    let asked_ms = end_ms.unwrap_or(last_ms).max(start_ms + 1);
    if asked_ms > last_ms {
        return Err(format!(
            "--replace replaces whole hours that have ended: run this again after {}",
            date(hour_from(asked_ms))
        ));
    }
    let ends = affected.iter().map(|(metric, ms)| (metric, asked_ms.saturating_add(*ms)));
    let later = ends.clone().filter(|(_, ms)| *ms > last_ms).take(WARNINGS_MAX);
    let warnings = later.map(|(metric, until_ms)| {
        let until_ms = until_ms.min(now_ms);
        format!(
            "{metric} reads the replaced times later too. After {}, run this with --rule={metric} \
             --start={} --end={}",
            date(hour_from(until_ms)),
            date(last_ms),
            date(until_ms)
        )
    });
    let replaced = Replaced {
        metrics: affected.keys().cloned().collect(),
        start_ms: start_ms - start_ms.rem_euclid(HOUR_MS),
        end_ms: hour_from(ends.map(|(_, ms)| ms).fold(asked_ms, i64::max).min(last_ms)),
    };
    Ok((replaced, warnings.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_hours_cover_the_times_and_what_reads_them() {
        // In minutes, at minute 250.
        for (start, end, reach, expected) in [
            (70, Some(80), 0, Some((60, 120, 0))),
            (60, Some(120), 0, Some((60, 120, 0))),
            (60, Some(60), 0, Some((60, 120, 0))),
            (70, Some(118), 5, Some((60, 180, 0))),
            (70, Some(80), 1_440, Some((60, 240, 1))),
            (70, None, 0, Some((60, 240, 0))),
            (70, Some(241), 0, None),
            (245, None, 0, None),
        ] {
            let affected = [("a".to_owned(), 0), ("b".to_owned(), reach * 60_000)].into();
            let found = hours(&affected, start * 60_000, end.map(|it| it * 60_000), 250 * 60_000);
            let found =
                found.map(|(it, all)| (it.start_ms / 60_000, it.end_ms / 60_000, all.len()));
            assert_eq!(found.ok(), expected, "{start} {end:?} {reach}");
        }
    }
}
