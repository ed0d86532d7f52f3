//! Compares alerts and answers with those that a test expects.

use std::collections::BTreeMap;

use proto::{FloatHistogram, Labels};
use query::notation;
use query::syntax::duration_text;

use super::spec::{AlertCase, ExpectedSample, QueryCase};
use crate::alerts::{ALERT_NAME, AlertState};
use crate::evaluation::RuleState;
use crate::group::Group;
use crate::sample::{Answer, Sample, Value};

pub(super) fn labels_of(metric: &str) -> Result<Labels, String> {
    Labels::from_pairs(notation::metric(metric)?).map_err(|error| error.to_string())
}

pub(super) fn alerts(case: &AlertCase, groups: &[(&Group, Vec<RuleState>)]) -> Result<(), String> {
    let rules = groups.iter().flat_map(|(group, states)| group.rules.iter().zip(states));
    let named = rules.filter(|(rule, _)| rule.name == case.alertname);
    let all = named.flat_map(|(_, state)| state.alerts());
    let firing = all.filter(|(_, alert)| alert.state() == AlertState::Firing);
    let found = firing.map(|(labels, alert)| {
        let labels = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        alert_text(&labels.collect(), &alert.annotations)
    });
    let expected = case.exp_alerts.iter().map(|alert| {
        let mut alert = alert.clone().unwrap_or_default();
        alert.exp_labels.insert(ALERT_NAME.to_owned(), case.alertname.clone());
        alert_text(&alert.exp_labels, &alert.exp_annotations)
    });
    let [mut found, mut expected] = [Vec::from_iter(found), Vec::from_iter(expected)];
    found.sort();
    expected.sort();
    if found == expected {
        return Ok(());
    }
    let time = duration_text(case.eval_time.0);
    Err(format!("the alert {} at {time}{}", case.alertname, both(&expected, &found)))
}

fn alert_text(labels: &BTreeMap<String, String>, annotations: &BTreeMap<String, String>) -> String {
    format!("labels {labels:?}, annotations {annotations:?}")
}

pub(super) fn samples(
    case: &QueryCase,
    answer: Result<Answer, String>,
    is_fuzzy: bool,
) -> Result<(), String> {
    let query = format!("the query {:?} at {}", case.expr, duration_text(case.eval_time.0));
    let expected = case.exp_samples.iter().map(expected_sample).collect::<Result<Vec<_>, _>>();
    let mut expected = expected.map_err(|error| format!("{query}: exp_samples: {error}"))?;
    let mut found = answer.map_err(|error| format!("{query}: {error}"))?.samples;
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    expected.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut pairs = expected.iter().zip(&found);
    if expected.len() == found.len()
        && pairs.all(|(a, b)| a.labels == b.labels && is_equal(&a.value, &b.value, is_fuzzy))
    {
        return Ok(());
    }
    let [expected, found] =
        [expected, found].map(|all| Vec::from_iter(all.iter().map(sample_text)));
    Err(query + &both(&expected, &found))
}

fn expected_sample(sample: &ExpectedSample) -> Result<Sample, String> {
    let labels = labels_of(&sample.labels)?;
    if !sample.histogram.is_empty() {
        return match <[_; 1]>::try_from(notation::values(&sample.histogram)?) {
            Ok([notation::Value::Histogram(own)]) => {
                Ok(Sample { labels, value: Value::Histogram(own.histogram.into()) })
            }
            _ => Err(format!("{:?} is not one histogram", sample.histogram)),
        };
    }
    let text = sample.value.as_deref().unwrap_or("0");
    // YAML writes `.inf` and `.nan`.
    let number = text.to_lowercase().replace(".inf", "inf").replace(".nan", "nan").replace('_', "");
    let value = number.parse().map_err(|_| format!("{text:?} is no number"))?;
    Ok(Sample { labels, value: Value::Float(value) })
}

/// NaN equals nothing, as in promtool.
fn is_equal(expected: &Value, found: &Value, is_fuzzy: bool) -> bool {
    match (expected, found) {
        (Value::Float(a), Value::Float(b)) => {
            a == b || is_fuzzy && (a.next_down() == *b || a.next_up() == *b)
        }
        (Value::Histogram(a), Value::Histogram(b)) => {
            a.counter_reset_hint == b.counter_reset_hint && compacted(a).same(&compacted(b))
        }
        (Value::Float(_), Value::Histogram(_)) | (Value::Histogram(_), Value::Float(_)) => false,
    }
}

fn compacted(histogram: &FloatHistogram) -> FloatHistogram {
    let mut compacted = histogram.clone();
    compacted.compact();
    compacted
}

pub(super) fn sample_text(sample: &Sample) -> String {
    match &sample.value {
        Value::Float(value) if proto::is_stale(*value) => format!("{} stale", sample.labels),
        Value::Float(value) => format!("{} {}", sample.labels, query::go_float(*value)),
        Value::Histogram(histogram) => {
            let text = crate::template::histogram_text(histogram);
            let FloatHistogram { schema, counter_reset_hint: hint, .. } = &**histogram;
            format!("{} {text}, schema {schema}, counter_reset_hint {hint:?}", sample.labels)
        }
    }
}

fn both(expected: &[String], found: &[String]) -> String {
    let list = |lines: &[String]| match lines {
        [] => " nothing".to_owned(),
        lines => lines.iter().map(|line| format!("\n    {line}")).collect(),
    };
    format!("\n  expected:{}\n  got:{}", list(expected), list(found))
}
