//! Refuses numbers that parse as Unix seconds, but would not delete what was meant.

use std::ops::Range;

/// Dates of this century without their dashes.
const DATES: Range<f64> = 20_000_101.0..21_000_101.0;
const YEAR_2001: f64 = 1e9;
const YEAR: f64 = 366.0 * 86_400.0;
/// Go's zero time, which its clients send for no start. Their least time is earlier.
const YEAR_1: f64 = -62_135_596_800.0;
/// The usual ways to say "for ever": nines, the greatest 32-bit number, and Prometheus' last time.
const FOR_EVER: [f64; 3] = [9_999_999_999.0, 2_147_483_647.0, 9_223_309_901_257_974.0];

/// Takes the times that were given as numbers. An error has the parameter and the reason.
pub(super) fn check(
    start: Option<f64>,
    end: Option<f64>,
    now: f64,
) -> Result<(), (&'static str, &'static str)> {
    for (name, time) in [("start", start), ("end", end)] {
        let is_for_ever =
            time.is_some_and(|time| FOR_EVER.iter().any(|it| (time / it - 1.0).abs() < 1e-9));
        if time.is_some_and(|time| time > now + YEAR) && !is_for_ever {
            let why = "it is more than a year ahead, and may be in milliseconds; give seconds or \
                       RFC 3339";
            return Err((name, why));
        }
        if time.is_some_and(|time| DATES.contains(&time)) {
            return Err((
                name,
                "it looks like a date, but as Unix seconds is in 1970; give RFC 3339",
            ));
        }
    }
    let is_early = start.is_some_and(|start| start < YEAR_2001 && start > YEAR_1 && start != 0.0);
    // Test data may be of 1970.
    if is_early && end.is_none_or(|end| end >= YEAR_2001) {
        let why = "as Unix seconds it is before 2001; give RFC 3339, or leave it out to delete \
                   from the beginning";
        return Err(("start", why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_times_are_refused_and_the_usual_extremes_are_not() {
        let now = 1.8e9;
        for (start, end, refused) in [
            (None, Some(now * 1e3), Some("end")),
            (None, Some(now * 1e6), Some("end")),
            (None, Some(now * 1e9), Some("end")),
            (None, Some(now * 10.0), Some("end")),
            (None, Some(2_026_123_112.0), Some("end")),
            (Some(now * 1e3), None, Some("start")),
            (Some(20_261_231.0), None, Some("start")),
            (None, Some(20_261_231.0), Some("end")),
            (Some(20_261_230.0), Some(20_270_102.0), Some("start")),
            (Some(-3_600.0), Some(now), Some("start")),
            (Some(now / 10.0), Some(now), Some("start")),
            (Some(0.0), Some(9_999_999_999.0), None),
            (Some(YEAR_1), Some(now + 3_600.0), None),
            (Some(10.0), Some(100.0), None),
        ] {
            assert_eq!(
                check(start, end, now).err().map(|(name, _)| name),
                refused,
                "{start:?} {end:?}"
            );
        }
    }
}
