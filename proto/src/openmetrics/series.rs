//! Reads the name and the labels at the beginning of a line.

use super::{BLANKS, LineError, expected};
use crate::labels::METRIC_NAME;
use crate::{Labels, LabelsBuilder};

/// A series as a line spells it. Equal ones have equal labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesText<'a> {
    /// The name and the braces.
    pub text: &'a str,
    /// `le` in a histogram and `quantile` in a summary. Prometheus 3 gives their numbers one
    /// spelling, and a series must stay the one that it writes.
    pub bound_label: Option<&'static str>,
}

impl<'a> SeriesText<'a> {
    /// Splits a line into its series and the rest.
    pub(super) fn take(
        line: &'a str,
        bound_label: Option<&'static str>,
    ) -> Result<(SeriesText<'a>, &'a str), LineError> {
        let rest = walk(line, |_, _| {})?;
        Ok((SeriesText { text: &line[..line.len() - rest.len()], bound_label }, rest))
    }

    pub fn labels(&self) -> Result<Labels, LineError> {
        let mut builder = LabelsBuilder::default();
        walk(self.text, |name, value| {
            let name = unescaped(name);
            let bound = value.parse().ok().filter(|_| Some(name.as_str()) == self.bound_label);
            builder.push(&name, &bound.map_or_else(|| unescaped(value), bound_text));
        })?;
        let labels = builder.build()?;
        if labels.metric_name().is_empty() { Err(LineError::NoName) } else { Ok(labels) }
    }
}

/// Calls `visit` with each name and value, still escaped. Returns what follows the series.
fn walk<'a>(line: &'a str, mut visit: impl FnMut(&'a str, &'a str)) -> Result<&'a str, LineError> {
    let (name, after_name) = take_bare(line);
    if !name.is_empty() {
        visit(METRIC_NAME, name);
    }
    let braces = after_name.trim_start_matches(BLANKS).strip_prefix('{');
    let Some(mut rest) = braces else {
        if name.is_empty() {
            return Err(expected("a metric name", line));
        }
        if !after_name.is_empty() && !after_name.starts_with(BLANKS) {
            return Err(expected("a space or { after the metric name", after_name));
        }
        return Ok(after_name);
    };
    loop {
        rest = rest.trim_start_matches(BLANKS);
        if let Some(after) = rest.strip_prefix('}') {
            return Ok(after);
        }
        let (name, value, after) = take_label(rest)?;
        visit(name, value);
        rest = after.trim_start_matches(BLANKS);
        if !rest.starts_with('}') {
            rest = rest.strip_prefix(',').ok_or_else(|| expected(", or } after a label", rest))?;
        }
    }
}

/// Returns name, value and the rest. A quoted name without a value is that of the metric.
fn take_label(text: &str) -> Result<(&str, &str, &str), LineError> {
    let is_quoted = text.starts_with('"');
    let (name, rest) = if is_quoted { take_quoted(text)? } else { take_bare(text) };
    if name.is_empty() {
        return Err(expected("a label name or }", text));
    }
    let rest = rest.trim_start_matches(BLANKS);
    match rest.strip_prefix('=') {
        Some(rest) => {
            let (value, rest) = take_quoted(rest.trim_start_matches(BLANKS))?;
            Ok((name, value, rest))
        }
        None if is_quoted => Ok((METRIC_NAME, name, rest)),
        None => Err(expected("= after a label name", rest)),
    }
}

/// Takes a name without quotes. `promtool tsdb dump-openmetrics` quotes no name, not even one with
/// dots or other letters.
fn take_bare(text: &str) -> (&str, &str) {
    let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | ':' | '.' | '-' | '/');
    if text.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
        return ("", text);
    }
    text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()))
}

fn take_quoted(text: &str) -> Result<(&str, &str), LineError> {
    let inner = text.strip_prefix('"').ok_or_else(|| expected("a value in double quotes", text))?;
    let mut bytes = inner.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => return Ok((&inner[..at], &inner[at + 1..])),
            b'\\' => _ = bytes.next(),
            _ => {}
        }
    }
    Err(expected("a closing quote", ""))
}

/// As in Prometheus, a backslash before any other character stays.
fn unescaped(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        let (character, length) = match after.bytes().next() {
            Some(b'n') => ('\n', 1),
            Some(b'"') => ('"', 1),
            Some(b'\\') => ('\\', 1),
            _ => ('\\', 0),
        };
        plain.push_str(before);
        plain.push(character);
        rest = &after[length..];
    }
    plain + rest
}

/// Go's shortest form, with `.0` after a whole number.
fn bound_text(bound: f64) -> String {
    if bound == 0.0 {
        return "0.0".to_owned();
    }
    if bound.is_infinite() {
        return if bound > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{bound:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((digits, power)) if !(-4..6).contains(&power) => format!("{digits}e{power:+03}"),
        _ => format!("{bound:?}"),
    }
}
