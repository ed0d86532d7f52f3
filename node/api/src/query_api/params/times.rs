//! Parses times: seconds since 1970, or RFC 3339.

use config::rfc3339_ms;

/// Prometheus' Go client sends these for "from the beginning" and "to the end". They are not RFC
/// 3339, which has years of four digits.
const ALWAYS: [(&str, i64); 2] =
    [("-292273086-05-16T16:47:06Z", i64::MIN), ("292277025-08-18T07:12:54.999999999Z", i64::MAX)];

/// Milliseconds since 1970 of a time.
pub fn parse_time_ms(text: &str) -> Result<i64, String> {
    let parsed = seconds_to_ms(text)
        .or_else(|| rfc3339_ms(text))
        .or_else(|| ALWAYS.iter().find(|(name, _)| *name == text).map(|(_, ms)| *ms));
    parsed.ok_or_else(|| format!("cannot parse {text:?} to a valid timestamp"))
}

/// Milliseconds of a decimal number of seconds that fits.
pub(crate) fn seconds_to_ms(text: &str) -> Option<i64> {
    let seconds: f64 = text.parse().ok()?;
    let ms = (seconds * 1000.0).round();
    (ms.is_finite() && ms.abs() < i64::MAX as f64).then_some(ms as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read() {
        for (text, ms) in [
            ("0", 0),
            ("1435781430.781", 1_435_781_430_781),
            ("-1.5", -1500),
            ("1e3", 1_000_000),
            ("1970-01-01T00:00:00Z", 0),
            ("2015-07-01T20:10:30.781Z", 1_435_781_430_781),
            ("2015-07-01T21:10:30.7819+01:00", 1_435_781_430_781),
            ("2000-02-29T00:00:00Z", 951_782_400_000),
            ("1969-12-31T23:59:59-00:00", -1000),
            ("-292273086-05-16T16:47:06Z", i64::MIN),
            ("292277025-08-18T07:12:54.999999999Z", i64::MAX),
        ] {
            assert_eq!(parse_time_ms(text), Ok(ms), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in [
            "",
            "x",
            "NaN",
            "inf",
            "1e300",
            "2015-07-01",
            "2015-02-29T00:00:00Z",
            "2015-07-01T24:00:00Z",
            "2015-07-01T20:10:30",
            "2015-07-01T20:10:30.Z",
            "2015-07-01T20:10:30+1:00",
            "ä015-07-01T20:10:30Z",
            "2015-07-01T20:10:30Zx",
        ] {
            assert!(parse_time_ms(text).is_err(), "{text}");
        }
    }
}
