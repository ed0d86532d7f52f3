//! The header `Retry-After`.

use std::time::Duration;

use chrono::DateTime;
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};

/// The pause that a response asks for. A date counts from the response's own, because the two
/// clocks may differ.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| DateTime::parse_from_rfc2822(text(name)?).ok();
    match text(RETRY_AFTER)?.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => (date(RETRY_AFTER)? - date(DATE)?).to_std().ok(),
    }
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
            let pairs = [(RETRY_AFTER, text), (DATE, "Thu, 01 Jan 1970 00:00:01 GMT")];
            let headers = HeaderMap::from_iter(pairs.map(|(name, it)| (name, it.parse().unwrap())));
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
