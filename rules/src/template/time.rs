//! Times and durations of templates. A time is its text in Go, which its methods read again.

use gotmpl::Value;
use query::functions::rfc3339;
use query::syntax::parse_duration_ms;

use super::functions::string;

const ZONE: &str = " +0000 UTC";
const DAY_MS: i64 = 86_400_000;
/// Go's times end about 292 years from 1970.
const MS_MAX: i64 = i64::MAX / 1_000_000;
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// From that of 1970-01-01 on.
const DAYS: [&str; 7] =
    ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];

pub(super) fn humanized(seconds: f64) -> Result<String, String> {
    if seconds.is_finite() { text_of(seconds) } else { Ok(query::go_float(seconds)) }
}

pub(super) fn text_of(seconds: f64) -> Result<String, String> {
    if seconds.is_nan() || seconds.abs() * 1000.0 > MS_MAX as f64 {
        return Err(format!("{} is no time", query::go_float(seconds)));
    }
    Ok(text_of_ms((seconds * 1e9) as i64 / 1_000_000))
}

fn text_of_ms(time_ms: i64) -> String {
    format_time(time_ms, "2006-01-02 15:04:05.999") + ZONE
}

/// The inverse of [`text_of_ms`]. Such texts sort as their times do.
fn ms_of(text: &str) -> Option<i64> {
    let mut range = -MS_MAX..MS_MAX;
    while text.ends_with(ZONE) && !range.is_empty() {
        let middle = range.start + (range.end - range.start) / 2;
        match text_of_ms(middle).as_str().cmp(text) {
            std::cmp::Ordering::Equal => return Some(middle),
            std::cmp::Ordering::Less => range.start = middle + 1,
            std::cmp::Ordering::Greater => range.end = middle,
        }
    }
    None
}

/// Calls a method of the time with this text; `None` if there is no such time or method.
pub(super) fn method(text: &str, name: &str, args: &[Value]) -> Option<Value> {
    super::context::charge(300).ok()?;
    let time_ms = ms_of(text)?;
    let part = |layout| format_time(time_ms, layout).parse().ok().map(Value::Int);
    match (name, args) {
        ("Format", [Value::String(layout)]) if layout.len() <= 256 => {
            Some(string(format_time(time_ms, layout)))
        }
        ("UTC" | "Local" | "String", []) => Some(string(text)),
        ("Add", [Value::Int(ns)]) => Some(time_ms + ns / 1_000_000)
            .filter(|ms| ms.abs() < MS_MAX)
            .map(text_of_ms)
            .map(string),
        ("Unix", []) => Some(Value::Int(time_ms.div_euclid(1000))),
        ("UnixMilli", []) => Some(Value::Int(time_ms)),
        ("Year", []) => part("2006"),
        ("Day", []) => part("02"),
        ("Hour", []) => part("15"),
        ("Minute", []) => part("04"),
        _ => None,
    }
}

/// Writes a time in UTC as Go's layout shows it for 2006-01-02 15:04:05.
fn format_time(time_ms: i64, mut layout: &str) -> String {
    let date = rfc3339(time_ms.div_euclid(1000));
    let two = |at: usize| &date[at..at + 2];
    let short = |text: &str| text.strip_prefix('0').unwrap_or(text).to_owned();
    let month = MONTHS[two(5).parse().map_or(0, |number: usize| number - 1)];
    let day = DAYS[time_ms.div_euclid(DAY_MS).rem_euclid(7) as usize];
    let hour = time_ms.rem_euclid(DAY_MS) / 3_600_000;
    let of_twelve = format!("{:02}", (hour + 11) % 12 + 1);
    let fraction = format!(".{:03}", time_ms.rem_euclid(1000));
    let trimmed = fraction.trim_end_matches('0').trim_end_matches('.');
    let padded = format!("{:>2}", short(two(8)));
    let unpadded = [two(5), two(8), &of_twelve, two(14), two(17)].map(short);
    // Of two tokens with the same beginning, the longer one comes first.
    #[rustfmt::skip]
    let tokens = [
        ("January", month), ("Jan", &month[..3]), ("Monday", day), ("Mon", &day[..3]),
        ("MST", "UTC"), ("2006", &date[..4]), ("01", two(5)), ("02", two(8)), ("03", &of_twelve),
        ("04", two(14)), ("05", two(17)), ("06", two(2)), ("15", two(11)), ("_2", &padded),
        ("1", &unpadded[0]), ("2", &unpadded[1]), ("3", &unpadded[2]), ("4", &unpadded[3]),
        ("5", &unpadded[4]), ("PM", if hour < 12 { "AM" } else { "PM" }),
        ("pm", if hour < 12 { "am" } else { "pm" }), ("Z07:00", "Z"), ("Z0700", "Z"),
        ("-07:00", "+00:00"), ("-0700", "+0000"), (".000", &fraction), (".999999999", trimmed),
        (".999", trimmed),
    ];
    let mut out = String::new();
    while let Some(first) = layout.chars().next() {
        let token = tokens.iter().find(|(token, _)| layout.starts_with(token));
        let own = &layout[..first.len_utf8()];
        let (token, text) = token.copied().unwrap_or((own, own));
        out.push_str(text);
        layout = &layout[token.len()..];
    }
    out
}

/// Go's text of a duration: `1h2m3.5s`, `250ms`.
pub(super) fn go_duration(seconds: f64) -> String {
    let signed_ns = (seconds * 1e9) as i64;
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
