//! Series as the test files of Prometheus write them: `up{job="a"} 1 0+2x5 _ stale`.

mod histogram;

use crate::syntax::{ExprKind, parse, parse_duration_ms};

pub use histogram::{Literal, as_stored};

/// Most values of a series.
pub(crate) const VALUES_MAX: usize = 2_000_000;

#[derive(Clone, Debug)]
pub enum Value {
    /// `_`
    Missing,
    /// `stale`
    Stale,
    Number(f64),
    Histogram(Box<Literal>),
}

#[derive(Clone, Debug)]
pub struct SeriesLine {
    /// Labels, the metric's name included.
    pub labels: Vec<(String, String)>,
    /// One value for each interval.
    pub values: Vec<Value>,
    /// Start timestamps from an `@st` line: milliseconds relative to the samples.
    pub start_offsets: Vec<Option<i64>>,
}

impl SeriesLine {
    /// The value of a label, or "".
    pub fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value)
    }
}

/// Reads `metric{a="b"} 1 2 _ 3x4`.
pub fn series_line(line: &str) -> Result<SeriesLine, String> {
    let end = metric_end(line);
    let labels = metric(&line[..end])?;
    let values = values(&line[end..])?;
    Ok(SeriesLine { labels, values, start_offsets: Vec::new() })
}

/// Labels, and a start timestamp for each value.
type StartLine = (Vec<(String, String)>, Vec<Option<i64>>);

/// Whether a line has start timestamps: then its metric ends in `@st`.
pub fn is_start_line(line: &str) -> bool {
    line[..metric_end(line)].ends_with("@st")
}

/// Reads `metric{a="b"}@st -1m _ 0sx3`: labels and offsets.
pub fn start_line(line: &str) -> Result<StartLine, String> {
    let end = metric_end(line);
    let labels = metric(line[..end].trim_end_matches("@st"))?;
    let mut offsets = Vec::new();
    for token in line[end..].split_whitespace() {
        start_item(token, &mut offsets)?;
        check_count(offsets.len())?;
    }
    Ok((labels, offsets))
}

/// `_`, `_xN`, `d`, `dxN`, `d+dxN`, `d-dxN`.
fn start_item(token: &str, out: &mut Vec<Option<i64>>) -> Result<(), String> {
    if let Some(rest) = token.strip_prefix('_') {
        let count = if rest.is_empty() { 1 } else { repeats(rest, token)? };
        out.resize(out.len() + count, None);
        return Ok(());
    }
    let (first, rest) = offset(token)?;
    if rest.is_empty() {
        out.push(Some(first));
        return Ok(());
    }
    let (step, rest) = if rest.starts_with('x') { (0, rest) } else { offset(rest)? };
    let count = repeats(rest, token)? as i64;
    out.extend((0..=count).map(|index| Some(first.saturating_add(index.saturating_mul(step)))));
    Ok(())
}

/// Reads the number of repetitions at the end of a token: `x3`.
fn repeats(end: &str, token: &str) -> Result<usize, String> {
    let count = end.strip_prefix('x').and_then(|count| count.parse().ok());
    let count = count.ok_or_else(|| format!("bad repetition in {token:?}"))?;
    check_count(count).map(|()| count)
}

fn check_count(values: usize) -> Result<(), String> {
    match values <= VALUES_MAX {
        true => Ok(()),
        false => Err(format!("a series may have {VALUES_MAX} values at most")),
    }
}

/// The signed duration at the start of a text in milliseconds, and the rest of the text.
fn offset(text: &str) -> Result<(i64, &str), String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let end = unsigned.find(['+', '-', 'x']).unwrap_or(unsigned.len());
    let ms = parse_duration_ms(&unsigned[..end])?;
    Ok((if text.starts_with('-') { -ms } else { ms }, &unsigned[end..]))
}

/// Where the metric ends: at the first space outside of braces and quotes.
fn metric_end(line: &str) -> usize {
    let mut depth = 0i32;
    let mut quote = None;
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        match quote {
            Some(_) if escaped => escaped = false,
            Some(_) if c == '\\' => escaped = true,
            Some(q) if q == c => quote = None,
            Some(_) => {}
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == '{' => depth += 1,
            None if c == '}' => depth -= 1,
            None if c.is_whitespace() && depth == 0 => return at,
            None => {}
        }
    }
    line.len()
}

/// Reads `metric{a="b"}`: its labels, sorted.
pub fn metric(text: &str) -> Result<Vec<(String, String)>, String> {
    if matches!(text.trim(), "{}" | "") {
        return Ok(Vec::new());
    }
    let expr = parse(text).map_err(|error| format!("{text:?} is no metric: {error}"))?;
    let ExprKind::Selector(selector) = expr.kind else {
        return Err(format!("{text:?} is no metric"));
    };
    if selector.matchers.iter().any(|matcher| matcher.op() != proto::MatchOp::Equal) {
        return Err(format!("{text:?} is no metric: its labels may only have ="));
    }
    let pairs = selector.matchers.iter().map(|m| (m.name().to_owned(), m.value().to_owned()));
    let mut labels: Vec<_> = pairs.filter(|(_, value)| !value.is_empty()).collect();
    labels.sort();
    Ok(labels)
}

/// Reads `1 2 _ 3x4`.
pub fn values(text: &str) -> Result<Vec<Value>, String> {
    let mut out = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let length = token_len(rest);
        let (token, after) = rest.split_at(length);
        if token.contains("{{") {
            let histograms = histogram::item(token)?.into_iter();
            out.extend(histograms.map(|literal| Value::Histogram(Box::new(literal))));
        } else {
            item(token, &mut out)?;
        }
        check_count(out.len())?;
        rest = after.trim_start();
    }
    Ok(out)
}

fn token_len(text: &str) -> usize {
    let mut depth = 0i32;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ if c.is_whitespace() && depth == 0 => return at,
            _ => {}
        }
    }
    text.len()
}

/// `_`, `_xN`, `stale`, `v`, `vxN`, `a+bxN`, `a-bxN`.
fn item(token: &str, out: &mut Vec<Value>) -> Result<(), String> {
    if let Some(rest) = token.strip_prefix('_') {
        let count = if rest.is_empty() { 1 } else { repeats(rest, token)? };
        out.resize(out.len() + count, Value::Missing);
        return Ok(());
    }
    if token == "stale" {
        out.push(Value::Stale);
        return Ok(());
    }
    let (first, rest) = number(token).ok_or_else(|| format!("bad value {token:?}"))?;
    if rest.is_empty() {
        out.push(Value::Number(first));
        return Ok(());
    }
    let (delta, rest) = match rest.starts_with('x') {
        true => (0.0, rest),
        false => number(rest).ok_or_else(|| format!("bad value {token:?}"))?,
    };
    let count = repeats(rest, token)?;
    let mut value = first;
    for _ in 0..=count {
        out.push(Value::Number(value));
        value += delta;
    }
    Ok(())
}

/// The number at the start of a token, and the rest of the token. Hexadecimal numbers are not
/// supported, as `0x3` means a zero with repetitions.
pub fn number(token: &str) -> Option<(f64, &str)> {
    match token.strip_prefix('-') {
        Some(rest) => unsigned_number(rest).map(|(value, rest)| (-value, rest)),
        None => unsigned_number(token.strip_prefix('+').unwrap_or(token)),
    }
}

fn unsigned_number(text: &str) -> Option<(f64, &str)> {
    for (word, value) in [("inf", f64::INFINITY), ("nan", f64::NAN)] {
        if text.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(word)) {
            return Some((value, &text[3..]));
        }
    }
    let mut end = end_of_digits(text, 0);
    if text[end..].starts_with('.') {
        end = end_of_digits(text, end + 1);
    }
    if text[end..].starts_with(['e', 'E']) {
        let exponent = end + 1 + usize::from(text[end + 1..].starts_with(['+', '-']));
        let exponent_end = end_of_digits(text, exponent);
        if exponent_end > exponent {
            end = exponent_end;
        }
    }
    Some((text[..end].parse().ok()?, &text[end..]))
}

fn end_of_digits(text: &str, start: usize) -> usize {
    start + text[start..].bytes().take_while(u8::is_ascii_digit).count()
}
