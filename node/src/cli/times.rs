//! The flags `--start` and `--end` of commands.

use clap::ArgMatches;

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
