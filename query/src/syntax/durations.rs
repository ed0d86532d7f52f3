//! Durations such as `1h30m`: each unit at most once, the longest first.

use proto::duration::{self, DurationError, UNITS};

/// Length of the duration at the start of `text`, 0 if there is none. A duration is a sequence of
/// numbers with units; no letter, digit or underscore may follow it.
pub(super) fn duration_len(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut at = 0;
    loop {
        let digits = bytes[at..].iter().take_while(|b| b.is_ascii_digit()).count();
        let letters = bytes[at + digits..].iter().take_while(|b| b.is_ascii_alphabetic()).count();
        let unit = &text[at + digits..at + digits + letters];
        if digits == 0 || !UNITS.iter().any(|(name, _)| *name == unit) {
            break;
        }
        at += digits + letters;
    }
    let word_goes_on = bytes.get(at).is_some_and(|b| b.is_ascii_alphanumeric() || *b == b'_');
    if word_goes_on { 0 } else { at }
}

/// Parses a duration such as `1h30m` to milliseconds, with the errors of Prometheus.
pub fn parse_duration_ms(text: &str) -> Result<i64, String> {
    duration::parse_ms(text).map_err(|error| match error {
        DurationError::Empty => "empty duration string".to_owned(),
        DurationError::TooLong => format!("duration out of range: {text:?}"),
        _ => format!("not a valid duration string: {text:?}"),
    })
}

/// A duration as Prometheus writes it: with years or weeks only if these are exact.
pub fn duration_text(ms: i64) -> String {
    if ms == 0 {
        return "0s".to_owned();
    }
    let mut out = String::from(if ms < 0 { "-" } else { "" });
    let mut rest = ms.unsigned_abs();
    for (unit, scale) in UNITS {
        let scale = scale.unsigned_abs();
        let exact = matches!(unit, "y" | "w");
        if rest >= scale && (!exact || rest.is_multiple_of(scale)) {
            out.push_str(&format!("{}{unit}", rest / scale));
            rest %= scale;
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_come_in_falling_order_and_once() {
        assert_eq!(parse_duration_ms("1h30m"), Ok(5_400_000));
        assert_eq!(parse_duration_ms("10s53ms"), Ok(10_053));
        assert!(parse_duration_ms("1m1h").is_err());
        assert!(parse_duration_ms("1m1m").is_err());
        assert!(parse_duration_ms("1x").is_err());
        assert!(parse_duration_ms("9999999999999y").is_err());
    }

    #[test]
    fn a_duration_ends_before_what_is_no_unit() {
        assert_eq!(duration_len("5m]"), 2);
        assert_eq!(duration_len("5m30s:1m"), 5);
        assert_eq!(duration_len("5"), 0);
        assert_eq!(duration_len("5mx"), 0);
    }

    #[test]
    fn durations_are_written_as_by_prometheus() {
        for text in ["0s", "90d", "2w", "1y", "1h30m", "-1m500ms", "1d1ms"] {
            let (negative, positive) = match text.strip_prefix('-') {
                Some(positive) => (true, positive),
                None => (false, text),
            };
            let ms = parse_duration_ms(positive).unwrap();
            assert_eq!(duration_text(if negative { -ms } else { ms }), text);
        }
    }
}
