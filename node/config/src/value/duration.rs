//! Durations as Prometheus and Thanos write them: `15d`, `2h`, `1h30m`, `500ms`.

use std::time::Duration;

use proto::duration::{DurationError, UNITS, parse_ms};

use super::Reason;

/// Longest duration, a thousand years: adding it to a time cannot overflow.
const MILLIS_MAX: u64 = 1000 * UNITS[0].1 as u64;

/// Reads a duration of up to 1000 years.
pub fn duration(text: &str) -> Result<Duration, Reason> {
    millis(text).map(Duration::from_millis)
}

/// Reads a duration as milliseconds.
pub(super) fn millis(text: &str) -> Result<u64, Reason> {
    match parse_ms(text).map(i64::unsigned_abs) {
        Ok(ms) if ms <= MILLIS_MAX => Ok(ms),
        Ok(_) | Err(DurationError::TooLong) => Err("is longer than 1000y".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Writes a duration so that [`duration`] reads the same; days are the largest unit.
pub fn duration_text(duration: Duration) -> String {
    millis_text(u64::try_from(duration.as_millis()).unwrap_or(MILLIS_MAX))
}

pub(super) fn millis_text(millis: u64) -> String {
    let mut rest = millis;
    let mut text = String::new();
    for (unit, unit_ms) in &UNITS[2..] {
        let unit_ms = unit_ms.unsigned_abs();
        if rest >= unit_ms {
            text.push_str(&format!("{}{unit}", rest / unit_ms));
            rest %= unit_ms;
        }
    }
    if text.is_empty() { "0".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_prometheus_reads_them() {
        for (text, ms) in [
            ("15d", 15 * 86_400_000),
            ("2h", 7_200_000),
            ("1h30m", 5_400_000),
            ("500ms", 500),
            ("1m5s250ms", 65_250),
            ("2w", 14 * 86_400_000),
            ("1y", 365 * 86_400_000),
            ("0", 0),
            ("0s", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn what_is_no_duration_is_refused() {
        for (text, part) in [
            ("", "no duration"),
            ("15x", "unknown unit \"x\""),
            ("15", "a unit is missing"),
            ("h", "a number is missing"),
            ("-2h", "a number is missing"),
            ("30m1h", "out of order"),
            ("1h1h", "out of order"),
            ("1.5h", "unknown unit \".\""),
            ("99999999999999999999h", "longer than 1000y"),
            ("1000y1ms", "longer than 1000y"),
            ("1h ", "unknown unit"),
        ] {
            let reason = duration(text).expect_err(text);
            assert!(reason.contains(part), "{text}: {reason}");
        }
    }

    #[test]
    fn text_reads_back() {
        for ms in [0, 1, 999, 1000, 5_400_000, 15 * 86_400_000, 400 * 86_400_000 + 61_001] {
            let text = duration_text(Duration::from_millis(ms));
            assert_eq!(duration(&text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(duration_text(Duration::from_secs(15 * 86_400)), "15d");
    }
}
