//! The text format of scrapes.

use std::fmt::{self, Write};

use read::ReadError;
use read::export::Export;

use super::format::{Format, Label, is_classic};
use super::{Kind, Latest, cumulative_buckets};

/// Appends samples of one name and kind.
pub(super) fn put_family(
    export: &Export,
    family: &[Latest<'_>],
    format: Format,
    body: &mut Vec<u8>,
) -> Result<(), ReadError> {
    let mut lines = String::new();
    for (at, latest) in family.iter().enumerate() {
        lines.clear();
        write_series(&mut lines, latest, format, at == 0).expect("a string grows");
        export.charge(lines.len())?;
        body.extend_from_slice(lines.as_bytes());
    }
    Ok(())
}

fn write_series(
    out: &mut String,
    latest: &Latest<'_>,
    format: Format,
    is_first: bool,
) -> fmt::Result {
    let (name, kind) = latest.family();
    let shown = Name { text: name, is_metric: true };
    if matches!(kind, Kind::Histogram { is_custom: false, .. }) {
        return writeln!(out, "# A native histogram of {shown} is left out: accept protobuf.");
    }
    if is_first {
        let kind = if kind == Kind::Float { "untyped" } else { "histogram" };
        writeln!(out, "# TYPE {shown} {kind}")?;
    }
    let labels = format.labels(latest.series.labels());
    let line = Line { labels: &labels, bound: None, time_ms: latest.time_ms };
    let Some(histogram) = &latest.histogram else { return line.write(out, name, latest.value) };
    let bucket = format!("{name}_bucket");
    for (bound, count) in cumulative_buckets(histogram).chain([(f64::INFINITY, histogram.count)]) {
        Line { bound: Some(bound), ..line }.write(out, &bucket, count)?;
    }
    line.write(out, &format!("{name}_sum"), histogram.sum)?;
    line.write(out, &format!("{name}_count"), histogram.count)
}

/// What a sample's line has besides name and value.
#[derive(Clone, Copy)]
struct Line<'l> {
    /// Never empty: `instance` is always there.
    labels: &'l [Label<'l>],
    /// The label `le` of a bucket.
    bound: Option<f64>,
    time_ms: i64,
}

impl Line<'_> {
    fn write(self, out: &mut String, name: &str, value: f64) -> fmt::Result {
        if is_classic(name, true) {
            write!(out, "{name}{{")?;
        } else {
            write!(out, "{{{},", Quoted(name))?;
        }
        let labels = self.labels.iter().filter(|(name, _)| self.bound.is_none() || name != "le");
        for (at, (name, value)) in labels.enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(out, "{comma}{}={}", Name { text: name, is_metric: false }, Quoted(value))?;
        }
        if let Some(bound) = self.bound {
            write!(out, ",le=\"{}\"", Number(bound))?;
        }
        writeln!(out, "}} {} {}", Number(value), self.time_ms)
    }
}

/// A name, in quotes if it needs them.
struct Name<'t> {
    text: &'t str,
    is_metric: bool,
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_classic(self.text, self.is_metric) {
            return out.write_str(self.text);
        }
        Quoted(self.text).fmt(out)
    }
}

struct Quoted<'t>(&'t str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '\n' => out.write_str("\\n")?,
                '"' | '\\' => write!(out, "\\{character}")?,
                _ => out.write_char(character)?,
            }
        }
        out.write_char('"')
    }
}

struct Number(f64);

impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            f64::INFINITY => out.write_str("+Inf"),
            f64::NEG_INFINITY => out.write_str("-Inf"),
            // Rust would write up to 300 zeros.
            value if value != 0.0 && !(1e-6..1e21).contains(&value.abs()) => {
                write!(out, "{value:e}")
            }
            value => write!(out, "{value}"),
        }
    }
}
