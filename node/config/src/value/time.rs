//! Points in time as Thanos writes them: RFC 3339, or relative to now (`-2w`).

use std::fmt;

use chrono::{DateTime, Timelike};
use query::functions::rfc3339;

use super::Reason;
use super::duration::{millis, millis_text};
use crate::TimeBound;

/// Reads `2026-01-31T00:00:00Z`, `2026-01-31T01:00:00.5+01:00`, `-2w` or `1h`.
pub(crate) fn time_bound(text: &str) -> Result<TimeBound, Reason> {
    if text.as_bytes().get(4) == Some(&b'-') && !text.starts_with('-') {
        return rfc3339_ms(text)
            .map(TimeBound::At)
            .ok_or_else(|| "is no time that RFC 3339 allows".to_owned());
    }
    let (sign, length) = match text.strip_prefix('-') {
        Some(length) => (-1, length),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let length = i64::try_from(millis(length)?).map_err(|_| "is too far away".to_owned())?;
    Ok(TimeBound::FromNow(sign * length))
}

/// Milliseconds since 1970 of a time in RFC 3339; `None` if the text is not one.
pub fn rfc3339_ms(text: &str) -> Option<i64> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    // Unlike Prometheus, chrono accepts leap seconds and Unicode's minus sign.
    (text.is_ascii() && time.nanosecond() < 1_000_000_000).then(|| time.timestamp_millis())
}

impl fmt::Display for TimeBound {
    /// Writes a bound so that it can be given again.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            TimeBound::FromNow(ms) => {
                let sign = if ms < 0 { "-" } else { "" };
                write!(f, "{sign}{}", millis_text(ms.unsigned_abs()))
            }
            TimeBound::At(ms) => {
                let seconds = rfc3339(ms.div_euclid(1000));
                write!(f, "{}.{:03}Z", seconds.trim_end_matches('Z'), ms.rem_euclid(1000))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn times_are_absolute_or_relative() {
        assert_eq!(time_bound("1970-01-01T00:00:00Z"), Ok(TimeBound::At(0)));
        assert_eq!(time_bound("2026-01-31T12:30:15.25Z"), Ok(TimeBound::At(1_769_862_615_250)));
        assert_eq!(
            time_bound("2026-01-31T13:30:15.250999+01:00"),
            time_bound("2026-01-31T12:30:15.25Z")
        );
        assert_eq!(time_bound("-2w"), Ok(TimeBound::FromNow(-14 * DAY_MS)));
        assert_eq!(time_bound("1h30m"), Ok(TimeBound::FromNow(5_400_000)));
        assert_eq!(time_bound("0000-01-01T00:00:00Z"), Ok(TimeBound::At(-62_167_219_200_000)));
    }

    #[test]
    fn what_is_no_time_is_refused() {
        for text in [
            "",
            "-",
            "soon",
            "2026-13-01T00:00:00Z",
            "2025-02-29T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00+1",
            "2026-01-01T00:00:00Zulu",
            "2026-01-01",
            "2016-12-31T23:59:60Z",
            "2026-01-01T00:00:00+24:00",
            "2026-é1-01T00:00:00Z",
            "--2w",
        ] {
            assert!(time_bound(text).is_err(), "{text}");
        }
    }

    #[test]
    fn text_reads_back() {
        for ms in [0, 1, -1, 1_769_862_615_250, -62_167_219_200_000, 951_782_400_000] {
            let bound = TimeBound::At(ms);
            assert_eq!(time_bound(&bound.to_string()), Ok(bound), "{bound}");
        }
        for ms in [0, 1, -1, 5_400_000, -14 * DAY_MS] {
            let bound = TimeBound::FromNow(ms);
            assert_eq!(time_bound(&bound.to_string()), Ok(bound), "{bound}");
        }
    }
}
