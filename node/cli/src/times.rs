//! The flags of commands that take a time.

use api::query_api::parse_time_ms;
use clap::Arg;
use query::syntax::parse_duration_ms;

use super::CliError;
use super::grid::printable;

const YEAR_2000_MS: i64 = 946_684_800_000;
const YEAR_2100_MS: i64 = 4_102_444_800_000;
const SPELLINGS: &str = "2026-11-01T09:00:00Z, 2026-11-01 (UTC), 1793491200, now or -5h";

/// Lets each flag with the value `TIME` begin with a dash, and adds the spellings to its help.
pub(super) fn explain(flag: Arg) -> Arg {
    if flag.get_value_names().is_none_or(|names| names != ["TIME"]) {
        return flag;
    }
    let help = format!("{}\nSuch as {SPELLINGS}", flag.get_help().cloned().unwrap_or_default());
    flag.allow_hyphen_values(true).long_help(help)
}

/// The time that the flag `name` has, if it was given.
pub(super) fn time_ms(
    name: &str,
    text: Option<&str>,
    now_ms: i64,
) -> Result<Option<i64>, CliError> {
    let Some(text) = text else { return Ok(None) };
    parse(text, now_ms).map(Some).ok_or_else(|| {
        let text = printable(text);
        CliError::Usage(format!("--{name}={text} is no time of this century, such as {SPELLINGS}"))
    })
}

pub(super) fn parse(text: &str, now_ms: i64) -> Option<i64> {
    let relative = text.strip_prefix("now").unwrap_or(text);
    if text == "now" {
        return Some(now_ms);
    } else if let Some(age) = relative.strip_prefix('-') {
        return Some(now_ms.saturating_sub(parse_duration_ms(age).ok()?).max(0));
    }
    let time_ms = parse_time_ms(text).or_else(|_| parse_time_ms(&format!("{text}T00:00:00Z")));
    // A date such as 20261101 would be a time in 1970, and milliseconds one far in the future.
    time_ms.ok().filter(|ms| (YEAR_2000_MS..YEAR_2100_MS).contains(ms))
}

/// A time as the HTTP API takes it.
pub(super) fn seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms.div_euclid(1_000), time_ms.rem_euclid(1_000))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use ruler::backfill_client::date;

    const NOW_MS: i64 = 1_793_491_200_000;

    #[test]
    fn all_spellings_name_the_same_time() {
        let earlier = ["2026-10-31", "2026-10-31T01:00:00+01:00", "1793404800", "-1d", "now-24h"];
        assert_eq!(earlier.map(|text| parse(text, NOW_MS)), [Some(NOW_MS - 86_400_000); 5]);
        assert_eq!(parse("now", NOW_MS), Some(NOW_MS));
        for text in ["", "-", "now-", "20261101", "1793491200000", "2026-11-01T09:00:00", "5h"] {
            assert_eq!(parse(text, NOW_MS), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_printed_time_reads_back(time_s in YEAR_2000_MS / 1_000..YEAR_2100_MS / 1_000) {
            let time_ms = time_s * 1_000;
            prop_assert_eq!(parse(&date(time_ms), NOW_MS), Some(time_ms));
            prop_assert_eq!(parse(&seconds(time_ms), NOW_MS), Some(time_ms));
            prop_assert_eq!(parse(&date(time_ms)[..10], 0), Some(time_ms - time_ms % 86_400_000));
        }
    }
}
