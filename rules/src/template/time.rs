//! Go's times and durations, with their methods. All times are in UTC.

mod layout;

use std::collections::BTreeMap;

use gotmpl::Value;
use query::syntax::parse_duration_ms;

use self::layout::{Civil, DAY_NS, days_until, month_name, weekday_name};
use super::context::charge;
use super::functions::{Outcome, string};

const SECOND_NS: i64 = 1_000_000_000;
/// Go rounds times relative to the year 1, which is this long before 1970.
const YEAR_ONE_NS: i128 = 62_135_596_800 * SECOND_NS as i128;
const LAYOUT_BYTES_MAX: usize = 256;
/// `gotmpl` has no custom types. So a typed value is a map with one of these keys, which no label
/// or template can have, and a list of its number and its text.
const KEYS: [(Kind, &str); 3] =
    [(Kind::Time, "\0time"), (Kind::Duration, "\0duration"), (Kind::Name, "\0name")];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nanoseconds since 1970.
    Time,
    /// Nanoseconds.
    Duration,
    /// A month or a day of the week.
    Name,
}

/// A number that prints as a text.
#[derive(Clone, Copy)]
pub(super) struct Typed<'v> {
    pub kind: Kind,
    pub number: i64,
    pub text: &'v str,
}

impl Typed<'_> {
    pub(super) fn of(value: &Value) -> Option<Typed<'_>> {
        let Value::Map(map) = value else { return None };
        let (key, Value::List(parts)) = map.first_key_value()? else { return None };
        let [Value::Int(number), Value::String(text)] = &parts[..] else { return None };
        let (kind, _) = KEYS.iter().find(|(_, own)| **own == **key)?;
        Some(Typed { kind: *kind, number: *number, text })
    }

    pub(super) fn call(self, name: &str, args: &[Value]) -> Outcome {
        charge(20)?;
        let result = match (self.kind, name, args) {
            (_, "String", []) => Some(string(self.text)),
            (Kind::Time, _, []) => time_part(self.number, name),
            (Kind::Time, ..) => time_method(self.number, name, args),
            (Kind::Duration, ..) => duration_method(self.number, name, args),
            (Kind::Name, ..) => None,
        };
        result.ok_or_else(|| {
            format!("{} has no method {name} for these arguments, or it overflows", self.text)
        })
    }
}

fn typed(kind: Kind, number: i64, text: &str) -> Value {
    let parts = Value::List([Value::Int(number), string(text)].into());
    let keys = KEYS.iter().filter(|(own, _)| *own == kind);
    Value::Map(BTreeMap::from_iter(keys.map(|(_, key)| ((*key).into(), parts.clone()))).into())
}

fn time(time_ns: i64) -> Value {
    typed(Kind::Time, time_ns, &time_text(time_ns))
}

fn duration(ns: i64) -> Value {
    typed(Kind::Duration, ns, &duration_text(ns))
}

fn time_text(time_ns: i64) -> String {
    Civil::of(time_ns).format("2006-01-02 15:04:05.999999999 -0700 MST")
}

/// As in Prometheus, whole milliseconds.
fn nanoseconds(seconds: f64) -> Result<i64, String> {
    if seconds.is_nan() || (seconds * 1e9).abs() > i64::MAX as f64 {
        return Err(format!("{} is no time", query::go_float(seconds)));
    }
    Ok((seconds * 1e9) as i64 / 1_000_000 * 1_000_000)
}

pub(super) fn to_time(seconds: f64) -> Outcome {
    charge(20)?;
    nanoseconds(seconds).map(time)
}

pub(super) fn to_duration(seconds: f64) -> Value {
    duration((seconds * 1e9) as i64)
}

pub(super) fn humanized(seconds: f64) -> Result<String, String> {
    if seconds.is_finite() {
        nanoseconds(seconds).map(time_text)
    } else {
        Ok(query::go_float(seconds))
    }
}

/// An argument of this kind. In Go a constant such as `-3.6e12` is a valid duration or integer.
fn argument(value: &Value, kind: Kind) -> Option<i64> {
    match value {
        Value::Int(number) if kind != Kind::Time => Some(*number),
        Value::Float(number) if kind != Kind::Time && number.fract() == 0.0 => {
            i64::try_from(*number as i128).ok()
        }
        _ => Typed::of(value).filter(|typed| typed.kind == kind).map(|typed| typed.number),
    }
}

fn time_part(time_ns: i64, name: &str) -> Option<Value> {
    let civil = Civil::of(time_ns);
    Some(Value::Int(match name {
        "UTC" | "Local" => return Some(time(time_ns)),
        "Location" => return Some(string("UTC")),
        "IsZero" | "IsDST" => return Some(Value::Bool(false)),
        "Month" => return Some(typed(Kind::Name, civil.month, month_name(civil.month))),
        "Weekday" => return Some(typed(Kind::Name, civil.weekday, weekday_name(civil.weekday))),
        "Unix" => time_ns.div_euclid(SECOND_NS),
        "UnixMilli" => time_ns.div_euclid(1_000_000),
        "UnixMicro" => time_ns.div_euclid(1_000),
        "UnixNano" => time_ns,
        "Year" => civil.year,
        "YearDay" => civil.year_day,
        "Day" => civil.day,
        "Hour" => civil.hour,
        "Minute" => civil.minute,
        "Second" => civil.second,
        "Nanosecond" => civil.nanosecond,
        _ => return None,
    }))
}

fn time_method(time_ns: i64, name: &str, args: &[Value]) -> Option<Value> {
    Some(match (name, args) {
        ("Format", [Value::String(layout)]) if layout.len() <= LAYOUT_BYTES_MAX => {
            charge(layout.len()).ok()?;
            string(Civil::of(time_ns).format(layout))
        }
        ("In", [Value::String(zone)]) if **zone == *"UTC" => time(time_ns),
        ("Add", [length]) => time(time_ns.checked_add(argument(length, Kind::Duration)?)?),
        ("AddDate", [years, months, days]) => {
            let [years, months, days] = [years, months, days]
                .map(|count| i32::try_from(argument(count, Kind::Name)?).ok().map(i64::from));
            let civil = Civil::of(time_ns);
            let first = days_until(civil.year + years?, civil.month + months?)?;
            let midnight_ns = (first + civil.day - 1 + days?).checked_mul(DAY_NS)?;
            time(midnight_ns.checked_add(time_ns.rem_euclid(DAY_NS))?)
        }
        ("Truncate" | "Round", [unit]) => {
            let unit_ns = argument(unit, Kind::Duration)?;
            let since_ns = multiple(i128::from(time_ns) + YEAR_ONE_NS, unit_ns, name == "Round");
            time((since_ns - YEAR_ONE_NS).try_into().ok()?)
        }
        ("Sub", [other]) => duration(time_ns.saturating_sub(argument(other, Kind::Time)?)),
        ("Before", [other]) => Value::Bool(time_ns < argument(other, Kind::Time)?),
        ("After", [other]) => Value::Bool(time_ns > argument(other, Kind::Time)?),
        ("Equal", [other]) => Value::Bool(time_ns == argument(other, Kind::Time)?),
        ("Compare", [other]) => Value::Int(time_ns.cmp(&argument(other, Kind::Time)?) as i64),
        _ => return None,
    })
}

fn duration_method(ns: i64, name: &str, args: &[Value]) -> Option<Value> {
    Some(match (name, args) {
        ("Hours", []) => Value::Float(in_units(ns, 3600 * SECOND_NS)),
        ("Minutes", []) => Value::Float(in_units(ns, 60 * SECOND_NS)),
        ("Seconds", []) => Value::Float(in_units(ns, SECOND_NS)),
        ("Milliseconds", []) => Value::Int(ns / 1_000_000),
        ("Microseconds", []) => Value::Int(ns / 1_000),
        ("Nanoseconds", []) => Value::Int(ns),
        ("Abs", []) => duration(ns.saturating_abs()),
        ("Truncate" | "Round", [unit]) => {
            let unit_ns = argument(unit, Kind::Duration)?;
            duration(multiple(ns.into(), unit_ns, name == "Round").try_into().ok()?)
        }
        _ => return None,
    })
}

/// Whole units and the rest are converted apart, which gives Go's last digit.
fn in_units(ns: i64, unit_ns: i64) -> f64 {
    (ns / unit_ns) as f64 + (ns % unit_ns) as f64 / unit_ns as f64
}

/// The nearest multiple of the unit, or the next one towards zero.
fn multiple(ns: i128, unit_ns: i64, is_nearest: bool) -> i128 {
    let unit_ns = i128::from(unit_ns.max(1));
    let shifted_ns = if is_nearest { ns + ns.signum() * (unit_ns / 2) } else { ns };
    shifted_ns - shifted_ns % unit_ns
}

/// Go's text of a duration: `1h2m3.5s`, `250ms`.
fn duration_text(signed_ns: i64) -> String {
    let ns = signed_ns.unsigned_abs();
    let (unit, name) = match ns {
        0 => return "0s".to_owned(),
        1..1_000 => (1.0, "ns"),
        1_000..1_000_000 => (1e3, "µs"),
        1_000_000..1_000_000_000 => (1e6, "ms"),
        _ => (1e9, "s"),
    };
    let minutes = ns / 60_000_000_000;
    let larger = match minutes {
        0 => String::new(),
        1..60 => format!("{minutes}m"),
        _ => format!("{}h{}m", minutes / 60, minutes % 60),
    };
    let rest = query::go_float((ns % 60_000_000_000) as f64 / unit);
    format!("{}{larger}{rest}{name}", if signed_ns < 0 { "-" } else { "" })
}

pub(super) fn seconds_of(duration: &str) -> Result<f64, String> {
    match duration.strip_prefix('-') {
        Some(length) => Ok(-parse_duration_ms(length)? as f64 / 1000.0),
        None => Ok(parse_duration_ms(duration)? as f64 / 1000.0),
    }
}
