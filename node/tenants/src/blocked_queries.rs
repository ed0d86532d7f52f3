//! `blocked_queries` and `max_total_query_length` of the limits file, with Mimir's keys.

use std::sync::Arc;

use config::yaml::{given, is_on};
use proto::labels::{METRIC_NAME, TEMPORALITY_LABEL};
use proto::{MatchOp, Matcher};
use query::syntax::{Expr, ExprKind, duration_text, parse, parse_duration_ms};
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer};

/// Which queries of a tenant are refused.
#[derive(Clone, Debug, Default)]
pub struct QueryPolicy {
    pub blocked: Arc<[Blocked]>,
    /// 0 for no limit.
    pub length_ms_max: i64,
}

/// An entry of `blocked_queries` as the file has it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(deserialize_with = "given")]
    pattern: Option<String>,
    #[serde(deserialize_with = "is_on")]
    regex: bool,
    #[serde(deserialize_with = "given")]
    reason: Option<String>,
    #[serde(deserialize_with = "milliseconds")]
    time_range_longer_than: Option<i64>,
    #[serde(deserialize_with = "milliseconds")]
    step_size_shorter_than: Option<i64>,
    #[serde(deserialize_with = "is_on")]
    unaligned_range_queries: bool,
    #[serde(deserialize_with = "given")]
    dashboard_uid: Option<String>,
    #[serde(deserialize_with = "given")]
    panel_id: Option<String>,
    id: serde_json::Value,
    // Notes for people. As in Mimir, an entry does not expire by itself.
    #[serde(rename = "note")]
    _note: IgnoredAny,
    #[serde(rename = "created_by")]
    _created_by: IgnoredAny,
    #[serde(rename = "created_at")]
    _created_at: IgnoredAny,
    #[serde(rename = "expires_at")]
    _expires_at: IgnoredAny,
}

/// Blocks the queries that meet all of its conditions.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Entry")]
pub struct Blocked {
    pattern: Option<Matcher>,
    id: serde_json::Value,
    reason: Option<String>,
    longer_than_ms: Option<i64>,
    step_below_ms: Option<i64>,
    is_for_unaligned: bool,
    dashboard: Option<String>,
    panel: Option<String>,
}

/// What the conditions look at.
#[derive(Clone, Copy, Debug, Default)]
pub struct Candidate<'q> {
    /// The spellings that a regular expression may match.
    pub texts: &'q [String],
    /// See [`normal_text`].
    pub normal: &'q str,
    /// From start to end, or the longest range that one step reads if that is more.
    pub length_ms: i64,
    /// Start, end and step of a range query.
    pub range_ms: Option<[i64; 3]>,
    pub dashboard: &'q str,
    pub panel: &'q str,
}

/// A query is refused because of this key.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    pub key: &'static str,
    pub text: String,
}

/// Reads a duration such as `1d12h`.
pub(super) fn milliseconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let Some(text) = given::<D, String>(from)? else { return Ok(None) };
    let ms = if text == "0" { Ok(0) } else { parse_duration_ms(&text) };
    ms.map(Some)
        .map_err(|_| D::Error::custom(format!("{text:?} is no duration such as 12h or 30d")))
}

impl TryFrom<Entry> for Blocked {
    type Error = String;

    fn try_from(entry: Entry) -> Result<Blocked, String> {
        if entry.dashboard_uid.is_none() && entry.panel_id.is_some() {
            return Err("panel_id in blocked_queries needs dashboard_uid".to_owned());
        }
        if entry.dashboard_uid.is_none() && entry.pattern.is_none() {
            return Err("each of blocked_queries needs pattern or dashboard_uid; `pattern: .*` \
                        with `regex: true` matches every query"
                .to_owned());
        }
        let panel = entry.panel_id.as_deref().map(panel_id);
        if let Some(panel) = panel.filter(|panel| panel.parse::<i64>().is_err()) {
            return Err(format!(
                "panel_id in blocked_queries must be a number, as in the column PANEL of `granary \
                 queries top`, and not {panel:?}"
            ));
        }
        let pattern = entry.pattern.map(|pattern| matcher_of(pattern.trim(), entry.regex));
        Ok(Blocked {
            pattern: pattern.transpose()?,
            id: entry.id,
            reason: entry.reason,
            longer_than_ms: entry.time_range_longer_than.filter(|ms| *ms > 0),
            step_below_ms: entry.step_size_shorter_than.filter(|ms| *ms > 0),
            is_for_unaligned: entry.unaligned_range_queries,
            dashboard: entry.dashboard_uid,
            panel: panel.map(str::to_owned),
        })
    }
}

/// Grafana has `panel-7` in its URLs, and sends `7` with the panel's queries.
pub fn panel_id(text: &str) -> &str {
    text.strip_prefix("panel-").unwrap_or(text)
}

fn matcher_of(pattern: &str, is_regex: bool) -> Result<Matcher, String> {
    if is_regex {
        let matcher = Matcher::new("query", MatchOp::Regex, pattern);
        return matcher.map_err(|error| format!("a pattern in blocked_queries: {error}"));
    }
    let expr = parse(pattern).map_err(|error| {
        format!("a pattern in blocked_queries is not PromQL, and `regex` is not true: {error}")
    })?;
    Ok(Matcher::equal("query", &normal_text(expr)))
}

/// A query as the formatter writes it, with each metric's name inside of the braces.
pub fn normal_text(mut expr: Expr) -> String {
    move_names_into_braces(&mut expr);
    expr.to_string()
}

fn move_names_into_braces(expr: &mut Expr) {
    if let ExprKind::Selector(selector) | ExprKind::Range { selector, .. } = &mut expr.kind {
        selector.name = None;
    }
    expr.children_mut().for_each(move_names_into_braces);
}

impl Blocked {
    fn matches(&self, query: &Candidate<'_>) -> bool {
        let is_unaligned = |[start, end, step]: [i64; 3]| start % step != 0 || end % step != 0;
        self.dashboard.as_ref().is_none_or(|own| own == query.dashboard)
            && self.panel.as_ref().is_none_or(|own| own == query.panel)
            && self.longer_than_ms.is_none_or(|ms| query.length_ms > ms)
            && self
                .step_below_ms
                .is_none_or(|ms| query.range_ms.is_some_and(|[.., step]| step < ms))
            && (!self.is_for_unaligned || query.range_ms.is_some_and(is_unaligned))
            && self.pattern.as_ref().is_none_or(|it| match it.op() {
                MatchOp::Equal => it.value() == query.normal,
                _ => query.texts.iter().any(|text| it.value() == text || it.matches(text)),
            })
    }
}

impl QueryPolicy {
    pub fn is_empty(&self) -> bool {
        self.blocked.is_empty() && self.length_ms_max == 0
    }

    pub fn check(&self, query: &Candidate<'_>) -> Result<(), Refusal> {
        if let Some(blocked) = self.blocked.iter().find(|blocked| blocked.matches(query)) {
            let reason = blocked.reason.as_ref().map_or_else(String::new, |it| format!(": {it}"));
            let id =
                if blocked.id.is_null() { String::new() } else { format!(", id {}", blocked.id) };
            let text =
                format!("an administrator has blocked this query (blocked_queries{id}){reason}");
            return Err(Refusal { key: "blocked_queries", text });
        }
        if self.length_ms_max > 0 && query.length_ms > self.length_ms_max {
            let text = format!(
                "the query covers {}, and at most {} are allowed (max_total_query_length)",
                duration_text(query.length_ms),
                duration_text(self.length_ms_max)
            );
            return Err(Refusal { key: "max_total_query_length", text });
        }
        Ok(())
    }
}

/// A selector as people write it, for readers that send only matchers.
pub fn selector_text(matchers: &[Matcher]) -> String {
    // Federation adds this to what its client has sent.
    let matchers = match matchers {
        [sent @ .., it] if it.name() == TEMPORALITY_LABEL && it.op() == MatchOp::NotEqual => sent,
        all => all,
    };
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_:".contains(c));
    let name = matchers.iter().position(|matcher| {
        matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal && is_plain(matcher.value())
    });
    let others = matchers.iter().enumerate().filter(|(at, _)| Some(*at) != name);
    let others = Vec::from_iter(others.map(|(_, matcher)| matcher.to_string())).join(",");
    format!("{}{{{others}}}", name.map_or("", |at| matchers[at].value()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::yaml;

    const HOUR_MS: i64 = 3_600_000;

    fn blocks(entry: &str, text: &str, range_ms: Option<[i64; 3]>) -> bool {
        let blocked: Vec<Blocked> = yaml::document(&format!("- {entry}")).unwrap();
        let formatted = parse(text).unwrap().to_string();
        let length_ms = range_ms.map_or(0, |[start, end, _]| end - start);
        let texts = &[text.to_owned(), formatted];
        let normal = &normal_text(parse(text).unwrap());
        blocked[0].matches(&Candidate {
            texts,
            normal,
            length_ms,
            range_ms,
            dashboard: "d",
            panel: "7",
        })
    }

    #[test]
    fn a_query_is_blocked_if_it_meets_all_conditions() {
        let query = "sum(rate(x{job='a'}[300s])) by (pod) # panel";
        let day = Some([0, 24 * HOUR_MS, 60_000]);
        for (entry, range_ms, expected) in [
            (r#"pattern: 'sum by (pod) (rate(x{job="a"}[5m]))'"#, None, true),
            (r#"pattern: "sum by(pod)(\n rate(x{job='a'}[5m]))\n""#, None, true),
            (r#"pattern: 'sum by (pod) (rate({job="a",__name__="x"}[5m]))'"#, None, true),
            ("{pattern: '.*__name__.*', regex: true}", None, false),
            ("pattern: x", None, false),
            ("{pattern: rate, regex: true}", None, false),
            (r"{pattern: '.*\[5m\].*', regex: true}", None, true),
            (r"{pattern: '.*\[300s\].*', regex: yes}", None, true),
            ("{dashboard_uid: d, panel_id: 7}", None, true),
            ("{dashboard_uid: d, panel_id: panel-7}", None, true),
            ("{dashboard_uid: d, id: a, note: b, expires_at: 2020-01-01T00:00:00Z}", None, true),
            (r#"{pattern: 'sum by (pod) (rate(x{job="a"}[5m]))', regex: true}"#, None, true),
            ("{dashboard_uid: d, panel_id: 70}", None, false),
            ("{dashboard_uid: d, time_range_longer_than: 23h}", day, true),
            ("{dashboard_uid: d, time_range_longer_than: 1d}", day, false),
            ("{dashboard_uid: d, step_size_shorter_than: 2m}", day, true),
            ("{dashboard_uid: d, step_size_shorter_than: 2m}", None, false),
            ("{dashboard_uid: d, unaligned_range_queries: true}", day, false),
            ("{dashboard_uid: d, unaligned_range_queries: true}", Some([1, 10, 5]), true),
        ] {
            assert_eq!(blocks(entry, query, range_ms), expected, "{entry}");
        }
    }

    #[test]
    fn the_matchers_of_a_reader_become_the_selector_that_people_write() {
        let no_deltas = Matcher::new(TEMPORALITY_LABEL, MatchOp::NotEqual, "delta").unwrap();
        for (name, pattern) in [("foo", "foo"), ("my.m", r#"{__name__="my.m"}"#)] {
            let text = selector_text(&[Matcher::equal(METRIC_NAME, name), no_deltas.clone()]);
            assert!(blocks(&format!("pattern: '{pattern}'"), &text, None), "{text}");
        }
    }

    #[test]
    fn an_entry_that_could_never_match_or_would_match_all_is_refused() {
        for (entry, part) in [
            ("pattern: .*x.*", "`regex` is not true"),
            ("{pattern: '(', regex: true}", "invalid"),
            ("reason: slow", "needs pattern or dashboard_uid"),
            ("{pattern: x, panel_id: 1}", "needs dashboard_uid"),
            ("{dashboard_uid: d, panel_id: panel-7-clone-1}", "must be a number"),
            ("{pattern: x, time_range_longer_than: 5}", "no duration"),
        ] {
            let error = yaml::document::<Vec<Blocked>>(&format!("- {entry}")).unwrap_err();
            assert!(error.contains(part), "{entry}: {error}");
        }
    }
}
