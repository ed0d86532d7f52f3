//! The flags `--start` and `--end` of commands.

use clap::{Arg, ArgMatches};
use query::syntax::parse_duration_ms;

use super::CliError;
use super::grid::printable;
use crate::http::query_api::parse_time_ms;

const YEAR_2000_MS: i64 = 946_684_800_000;
const YEAR_2100_MS: i64 = 4_102_444_800_000;

/// A date such as 20261101 would be a time in 1970, and milliseconds one far in the future.
pub(super) fn time_ms(arguments: &ArgMatches, name: &str) -> Result<Option<i64>, CliError> {
    let Some(text) = arguments.get_one::<String>(name) else { return Ok(None) };
    let time_ms = parse_time_ms(text).ok().filter(|ms| (YEAR_2000_MS..YEAR_2100_MS).contains(ms));
    time_ms.map(Some).ok_or_else(|| {
        CliError::Usage(format!(
            "--{name}={} is no time of this century, such as 2026-11-01T00:00:00Z or 1793491200",
            printable(text)
        ))
    })
}

/// The same, or a time before now, such as `-1h`.
pub(super) fn time_or_age_ms(
    arguments: &ArgMatches,
    name: &str,
    now_ms: i64,
) -> Result<Option<i64>, CliError> {
    let age = arguments.get_one::<String>(name).and_then(|text| text.strip_prefix('-'));
    match age.and_then(|age| parse_duration_ms(age).ok()) {
        Some(age_ms) => Ok(Some(now_ms.saturating_sub(age_ms).max(0))),
        None => time_ms(arguments, name),
    }
}

/// A flag for [`time_or_age_ms`].
pub(super) fn argument(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("TIME").allow_hyphen_values(true).help(help)
}

/// A time as the HTTP API takes it.
pub(super) fn seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms.div_euclid(1_000), time_ms.rem_euclid(1_000))
}
