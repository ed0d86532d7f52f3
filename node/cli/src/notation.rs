//! Series and selectors as PromQL and OpenMetrics write them.

use proto::Matcher;
use proto::labels::METRIC_NAME;
use query::syntax::{ExprKind, parse_filter};

use super::CliError;
use super::grid::printable;

pub(super) fn matchers_of(flag: &str, text: &str) -> Result<Vec<Matcher>, CliError> {
    let why = match parse_filter(text, &mut proto::Regexes::default()).map(|expr| expr.kind) {
        Ok(ExprKind::Selector(selector)) => return Ok(selector.matchers),
        Ok(_) => "it is no selector of series".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(CliError::Usage(printable(&format!("{flag}={text}: {why}"))))
}

/// Begins with a letter, `_`, `:` or `{`, and ends with `}`, so no spreadsheet converts it.
pub(super) fn series<'l>(labels: impl Iterator<Item = (&'l str, &'l str)> + Clone) -> String {
    let metric = labels.clone().find(|(name, _)| *name == METRIC_NAME).map(|(_, value)| value);
    let plain = metric.filter(|metric| is_plain(metric, ":"));
    let mut inside = Vec::from_iter(metric.filter(|_| plain.is_none()).map(quoted));
    for (name, value) in labels.filter(|(name, _)| *name != METRIC_NAME) {
        inside.push(format!("{}={}", label_name(name), quoted(value)));
    }
    format!("{}{{{}}}", plain.unwrap_or_default(), inside.join(","))
}

pub(super) fn selector(matchers: &[Matcher]) -> String {
    let each = matchers.iter();
    let each = each.map(|it| format!("{}{}{}", label_name(it.name()), it.op(), quoted(it.value())));
    format!("{{{}}}", Vec::from_iter(each).join(","))
}

/// Matches these metrics.
pub(super) fn any_metric<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    Vec::from_iter(names.into_iter().map(|name| regex::escape(name))).join("|")
}

pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

/// Replaces control characters, which could change a terminal, by the escapes that PromQL and JSON
/// have in common.
pub(super) fn escaped(text: &str) -> String {
    escaped_except(text, &[])
}

/// The same for a whole output, which keeps its lines and tabs.
pub(super) fn escaped_lines(text: &str) -> String {
    escaped_except(text, &['\n', '\t'])
}

fn escaped_except(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() && !kept.contains(&c) {
            true => escaped += &format!("\\u{:04x}", u32::from(c)),
            false => escaped.push(c),
        }
    }
    escaped
}

fn label_name(name: &str) -> String {
    if is_plain(name, "") { name.to_owned() } else { quoted(name) }
}

pub(super) fn is_plain(name: &str, further: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_' || further.contains(it))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn json_keeps_its_meaning_without_control_characters(value in "[\\x00-\\u{a0}]{0,20}") {
            let text = escaped_lines(&format!("{:#}", serde_json::json!([value])));
            prop_assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
            prop_assert_eq!(serde_json::from_str::<[String; 1]>(&text).unwrap(), [value]);
        }

        #[test]
        fn a_series_reads_back_as_its_selector(
            metric in "[a:=+1.\"\\\\\nä]{1,4}",
            name in "[a_:1.\" ]{1,3}",
            value in "[a=,}\"\\\\\nä\u{1b}\u{9b}]{1,5}",
        ) {
            let labels = [(METRIC_NAME, metric.as_str()), (name.as_str(), value.as_str())];
            let text = escaped(&series(labels.into_iter()));
            prop_assert!(!text.contains(char::is_control));
            prop_assert!(!text.starts_with(['=', '+', '1']));
            let found = matchers_of("", &text).unwrap();
            prop_assert_eq!(found.len(), 2);
            prop_assert!(found.iter().all(|it| labels.contains(&(it.name(), it.value()))));
            prop_assert_eq!(matchers_of("", &selector(&found)).unwrap().len(), 2);
        }
    }
}
