//! Durations as Prometheus and Thanos write them: `15d`, `2h`, `1h30m`, `500ms`.

/// Units with their milliseconds, the longest first.
pub const UNITS: [(&str, i64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// The message continues a sentence that begins with the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("is no duration")]
    Empty,
    #[error("is no duration: a number is missing")]
    NoNumber,
    #[error("is no duration: a unit is missing (ms, s, m, h, d, w, y)")]
    NoUnit,
    #[error("has the unknown unit {0:?} (known are ms, s, m, h, d, w, y)")]
    UnknownUnit(String),
    #[error("has the unit {0:?} out of order; larger units come first")]
    OutOfOrder(String),
    #[error("is too long")]
    TooLong,
}

/// Reads numbers with units, larger units first, each at most once. A plain `0` is allowed.
pub fn parse_ms(text: &str) -> Result<i64, DurationError> {
    match text {
        "0" => return Ok(0),
        "" => return Err(DurationError::Empty),
        _ => {}
    }
    let mut rest = text;
    let mut smaller = UNITS.iter();
    let mut total = 0_i64;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let unit = after.split(|c: char| c.is_ascii_digit()).next().unwrap_or_default();
        if number.is_empty() {
            return Err(DurationError::NoNumber);
        }
        let (_, unit_ms) = smaller.find(|(name, _)| *name == unit).ok_or_else(|| bad_unit(unit))?;
        let part = number.parse::<i64>().ok().and_then(|number| number.checked_mul(*unit_ms));
        total = part.and_then(|part| total.checked_add(part)).ok_or(DurationError::TooLong)?;
        rest = &after[unit.len()..];
    }
    Ok(total)
}

fn bad_unit(unit: &str) -> DurationError {
    match unit {
        "" => DurationError::NoUnit,
        _ if UNITS.iter().any(|(name, _)| *name == unit) => DurationError::OutOfOrder(unit.into()),
        _ => DurationError::UnknownUnit(unit.into()),
    }
}
