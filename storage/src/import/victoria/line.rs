//! A line of VictoriaMetrics' export: `{"metric":{...},"values":[...],"timestamps":[...]}`.
//!
//! The lists are not left to serde_json, which rounds floats inexactly, and which refuses the `NaN`
//! and `+Inf` of older releases.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use proto::{Labels, STALE_NAN_BITS, Sample};
use serde::de::DeserializeOwned;

use crate::import::repair::escaped;

pub(super) const LINE_BYTES_MAX: usize = 128 << 20;

const NOT_UTF_8: &str = "bytes that are not UTF-8 are escaped";
const RANGES: &str = "series with the label vmrange are imported, but histogram_quantile needs le";

/// Reads lines, and remembers what the operator should know of them.
#[derive(Default)]
pub(super) struct Parser {
    /// Those of the last line, in its order.
    pub samples: Vec<Sample>,
    /// One of each kind, until the caller takes it.
    pub warnings: Vec<String>,
    kinds_warned: BTreeSet<&'static str>,
}

impl Parser {
    /// The labels of a line that is not empty.
    pub(super) fn line(&mut self, line: &[u8]) -> Result<Option<Labels>, String> {
        self.samples.clear();
        if line.len() > LINE_BYTES_MAX {
            return Err("it is longer than 128 MiB: export with max_rows_per_line=100000".into());
        }
        // VictoriaMetrics accepts any bytes in labels.
        let text = str::from_utf8(line).map_or_else(|_| escaped(line, r"\\x").into(), Cow::from);
        let Some(labels) = parse(&text, &mut self.samples)? else { return Ok(None) };
        if matches!(text, Cow::Owned(_)) {
            self.warn(NOT_UTF_8, &labels);
        }
        if labels.get("vmrange").is_some() {
            self.warn(RANGES, &labels);
        }
        Ok(Some(labels))
    }

    fn warn(&mut self, kind: &'static str, example: &Labels) {
        if self.kinds_warned.insert(kind) {
            self.warnings.push(format!("{kind}; an example is {example}"));
        }
    }
}

fn parse(text: &str, samples: &mut Vec<Sample>) -> Result<Option<Labels>, String> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(None);
    }
    let Some(Fields { metric, values, timestamps }) = Fields::of(text) else {
        return Err(format!("it is no whole JSON line of /api/v1/export: {}", start_of(text)));
    };
    let labels = Labels::from_pairs(metric).map_err(|it| format!("{it}: {}", start_of(text)))?;
    if labels.is_empty() {
        return Err("its series has no labels".to_owned());
    }
    let mut values = values.split(',').filter(|_| !values.is_empty());
    let mut timestamps = timestamps.split(',').filter(|_| !timestamps.is_empty());
    loop {
        let (time, value) = match (timestamps.next(), values.next()) {
            (Some(time), Some(value)) => (time.trim_ascii(), value.trim_ascii()),
            (None, None) => return Ok(Some(labels)),
            _ => return Err(format!("{labels} has not as many values as timestamps")),
        };
        let wrong = |text: &str| format!("{labels} has the number {}", start_of(text));
        samples.push(Sample {
            timestamp_ms: time.parse().map_err(|_| wrong(time))?,
            value: value_of(value).ok_or_else(|| wrong(value))?,
        });
    }
}

/// VictoriaMetrics stores no other NaN than the stale marker.
fn value_of(text: &str) -> Option<f64> {
    let value = if text == "null" { f64::NAN } else { text.trim_matches('"').parse().ok()? };
    Some(if value.is_nan() { f64::from_bits(STALE_NAN_BITS) } else { value })
}

fn start_of(text: &str) -> &str {
    &text[..text.floor_char_boundary(500)]
}

struct Fields<'t> {
    metric: BTreeMap<String, String>,
    /// What is between the brackets.
    values: &'t str,
    timestamps: &'t str,
}

impl Fields<'_> {
    fn of(text: &str) -> Option<Fields<'_>> {
        let mut rest = text.strip_prefix('{')?;
        let mut metric = None;
        let mut lists = [None; 2];
        loop {
            let key: String = json(&mut rest)?;
            rest = rest.trim_start().strip_prefix(':')?.trim_start();
            if let Some(at) = ["values", "timestamps"].iter().position(|name| *name == key) {
                let list;
                (list, rest) = rest.strip_prefix('[')?.split_once(']')?;
                lists[at].replace(list.trim()).is_none().then_some(())?;
            } else if key == "metric" && metric.is_none() {
                metric = Some(json(&mut rest)?);
            } else {
                return None;
            }
            let Some(next) = rest.trim_start().strip_prefix(',') else { break };
            rest = next;
        }
        let fields = Fields { metric: metric?, values: lists[0]?, timestamps: lists[1]? };
        (rest.trim_start() == "}").then_some(fields)
    }
}

/// Takes a JSON value off the start of a text.
fn json<T: DeserializeOwned>(rest: &mut &str) -> Option<T> {
    let text = *rest;
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next()?.ok()?;
    *rest = &text[values.byte_offset()..];
    Some(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_special_values_of_all_releases_are_read() {
        let line = r#"{ "timestamps": [1, 2, 3, 4], "values": [null, NaN, "-Infinity", +Inf],
            "metric": {"a": "]"} }"#;
        let mut samples = Vec::new();
        assert_eq!(parse(line, &mut samples).unwrap().unwrap().get("a"), Some("]"));
        let bits = Vec::from_iter(samples.iter().map(|sample| sample.value.to_bits()));
        let infinite = [f64::NEG_INFINITY, f64::INFINITY].map(f64::to_bits);
        assert_eq!(bits, [[STALE_NAN_BITS; 2], infinite].concat());
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_escaped_with_a_warning() {
        let mut parser = Parser::default();
        let line = b"{\"metric\":{\"p\":\"caf\xe9\"},\"values\":[1],\"timestamps\":[1]}";
        assert_eq!(parser.line(line).unwrap().unwrap().get("p"), Some(r"caf\xe9"));
        assert_eq!(parser.warnings.len(), 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_line_is_read_exactly_and_no_part_of_it_is(
            name in ".{1,9}",
            wanted in prop::collection::vec((0i64.., prop::num::f64::NORMAL), 0..9),
            cut: prop::sample::Index,
        ) {
            let (times, values): (Vec<i64>, Vec<f64>) = wanted.iter().copied().unzip();
            let metric = serde_json::json!({"__name__": name});
            let line =
                format!(r#"{{"metric":{metric},"values":{values:?},"timestamps":{times:?}}}"#);
            let mut samples = Vec::new();
            let labels = parse(&line, &mut samples).unwrap().unwrap();
            prop_assert_eq!(labels.get("__name__"), Some(name.as_str()));
            let found = Vec::from_iter(samples.iter().map(|it| (it.timestamp_ms, it.value)));
            prop_assert_eq!(found, wanted);
            let part = &line.as_bytes()[..1 + cut.index(line.len() - 1)];
            prop_assert!(Parser::default().line(part).is_err());
        }
    }
}
