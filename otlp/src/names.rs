//! The names of metrics, units and labels. They must equal those of Prometheus even where its rules
//! are odd: dashboards are written for them.

use crate::defect::{Defect, shown};
use crate::settings::{Settings, Strategy};
use crate::value::{check_length, put_text, text};

/// Units of UCUM, and their words in names.
const UNITS: [(&str, &str); 26] = [
    ("1", ""),
    ("%", "percent"),
    ("ns", "nanoseconds"),
    ("us", "microseconds"),
    ("ms", "milliseconds"),
    ("s", "seconds"),
    ("min", "minutes"),
    ("h", "hours"),
    ("d", "days"),
    ("By", "bytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("A", "amperes"),
    ("Cel", "celsius"),
    ("g", "grams"),
    ("Hz", "hertz"),
    ("J", "joules"),
    ("m", "meters"),
    ("V", "volts"),
    ("W", "watts"),
];

/// The same behind a slash.
const PER_UNITS: [(&str, &str); 7] = [
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

/// What the type of a metric adds to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A monotonic sum: `_total`.
    Counter,
    /// `_ratio`, if the unit is 1.
    Gauge,
    Other,
}

/// The name and the unit of a metric. The buffers are used again for the next one.
#[derive(Default)]
pub(crate) struct MetricName {
    pub name: String,
    pub unit: String,
    /// The unit before and after its slash: `bytes` and `per_second`.
    main: String,
    per: String,
}

impl MetricName {
    pub(crate) fn set(
        &mut self,
        name: &str,
        unit: &str,
        role: Role,
        strategy: Strategy,
    ) -> Result<(), Defect> {
        let ending = match role {
            _ if !strategy.adds_suffixes() => "",
            Role::Counter => "total",
            Role::Gauge if unit == "1" => "ratio",
            Role::Gauge | Role::Other => "",
        };
        let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
        let main = word_of(main, &UNITS);
        let per = word_of(per, &PER_UNITS);
        self.set_unit(main, per);
        self.name.clear();
        match strategy {
            Strategy::UnderscoreEscapingWithSuffixes => self.escape_with_suffixes(name, ending),
            Strategy::UnderscoreEscapingWithoutSuffixes => {
                let words = name.split(|c| c != '_' && !is_name_char(c));
                words.for_each(|word| push_word(&mut self.name, word));
            }
            Strategy::NoUtf8EscapingWithSuffixes => self.add_suffixes(name, main, per, ending),
            Strategy::NoTranslation => self.name.push_str(name),
        }
        if strategy.escapes() && self.name.starts_with(|c: char| c.is_ascii_digit()) {
            self.name.insert(0, '_');
        }
        let is_escaped_away = self.name != name && self.name.bytes().all(|byte| byte == b'_');
        if self.name.is_empty() || is_escaped_away { Err(Defect::MetricName) } else { Ok(()) }
    }

    fn set_unit(&mut self, main: &str, per: &str) {
        self.main.clear();
        push_escaped(&mut self.main, main);
        self.per.clear();
        if !per.is_empty() {
            self.per.push_str("per_");
            push_escaped(&mut self.per, per);
        }
        self.unit.clone_from(&self.main);
        push_word(&mut self.unit, &self.per);
        if self.unit.ends_with('_') {
            self.unit.pop();
        }
    }

    /// The unit is added unless it is a word of the name. The ending moves to the end.
    fn escape_with_suffixes(&mut self, name: &str, ending: &str) {
        let words = name.split(|c| !is_name_char(c));
        let per = if self.per == "per_" { "" } else { self.per.trim_end_matches('_') };
        let main = match self.main.as_str() {
            main if words.clone().any(|word| word == main) => "",
            main if per.is_empty() => main,
            main => main.trim_end_matches('_'),
        };
        for word in words.chain([main, per]).filter(|word| *word != ending) {
            push_word(&mut self.name, word);
        }
        push_word(&mut self.name, ending);
    }

    /// Suffixes that the name has are taken off, so that all come once and in order.
    fn add_suffixes(&mut self, name: &str, main: &str, per: &str, ending: &str) {
        self.per.clear();
        if !per.is_empty() {
            self.per.extend(["per_", per]);
        }
        let stem = without_suffix(without_suffix(name, ending), &self.per);
        self.name.push_str(stem);
        let main = if stem.ends_with(main) { "" } else { main };
        for suffix in [main, &self.per, ending].into_iter().filter(|suffix| !suffix.is_empty()) {
            self.name.extend(["_", suffix]);
        }
    }
}

/// A unit in braces only says what is counted.
fn word_of<'a>(unit: &'a str, table: &[(&str, &'static str)]) -> &'a str {
    let unit = unit.trim();
    if unit.contains(['{', '}']) {
        return "";
    }
    table.iter().find(|(known, _)| *known == unit).map_or(unit, |(_, word)| word)
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == ':'
}

fn push_word(name: &mut String, word: &str) {
    if !name.is_empty() && !word.is_empty() {
        name.push('_');
    }
    name.push_str(word);
}

/// Each run of other characters becomes one underscore, but not at the beginning.
fn push_escaped(out: &mut String, unit: &str) {
    for c in unit.chars() {
        if is_name_char(c) {
            out.push(c);
        } else if !out.is_empty() && !out.ends_with('_') {
            out.push('_');
        }
    }
}

/// Takes off a suffix and the character before it, whichever that is, if something remains.
fn without_suffix<'a>(name: &'a str, suffix: &str) -> &'a str {
    let Some(rest) = name.strip_suffix(suffix).filter(|_| !suffix.is_empty()) else { return name };
    let mut chars = rest.chars();
    chars.next_back();
    if chars.as_str().is_empty() { name } else { chars.as_str() }
}

/// Appends the label name for the key of an attribute.
pub(crate) fn put_label_name(
    out: &mut Vec<u8>,
    key: &[u8],
    settings: &Settings,
) -> Result<(), Defect> {
    check_length(out.len() + key.len())?;
    let start = out.len();
    if !settings.strategy.escapes() && !key.is_empty() {
        put_text(out, key);
        return Ok(());
    }
    put_escaped_key(out, &text(key), settings.label_name_preserve_multiple_underscores);
    let prefix: &[u8] = match &out[start..] {
        [b'0'..=b'9', ..] => b"key_",
        [b'_', rest @ ..]
            if settings.label_name_underscore_sanitization && !rest.starts_with(b"_") =>
        {
            b"key"
        }
        name if name.iter().all(|byte| *byte == b'_') => {
            return Err(Defect::LabelName(shown(key)));
        }
        _ => return Ok(()),
    };
    out.splice(start..start, prefix.iter().copied());
    Ok(())
}

fn put_escaped_key(out: &mut Vec<u8>, key: &str, keeps_runs: bool) {
    // A name like `__this__` keeps its frame.
    let inner = key.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    let frame = if inner.is_some() { "__" } else { "" };
    out.extend_from_slice(frame.as_bytes());
    let mut is_in_run = false;
    for c in inner.unwrap_or(key).chars() {
        if c.is_ascii_alphanumeric() {
            out.push(c as u8);
        } else if keeps_runs || !is_in_run {
            out.push(b'_');
        }
        is_in_run = !c.is_ascii_alphanumeric();
    }
    out.extend_from_slice(frame.as_bytes());
}

#[cfg(test)]
mod tests;
