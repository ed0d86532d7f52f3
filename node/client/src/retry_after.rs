//! The header `Retry-After`.

use std::time::Duration;

use chrono::DateTime;
use reqwest::header::{HeaderMap, RETRY_AFTER};

/// The pause that a response asks for. A caller without a wall clock ignores dates.
pub fn retry_after(headers: &HeaderMap, now_ms: Option<i64>) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    text.parse().map(Duration::from_secs).ok().or_else(|| {
        let at_ms = DateTime::parse_from_rfc2822(text).ok()?.timestamp_millis();
        u64::try_from(at_ms - now_ms?).ok().map(Duration::from_millis)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_seconds_or_a_date() {
        for (text, seconds) in [
            ("12", Some(12)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(29)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", None),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            let wait = retry_after(&headers, Some(1_000));
            assert_eq!(wait, seconds.map(Duration::from_secs), "{text}");
        }
    }
}
