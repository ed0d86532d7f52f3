//! Compares the responses of two systems to one range query.

use std::collections::{BTreeMap, BTreeSet};

use proto::Labels;
use ruler::backfill_client::date;
use serde::Deserialize;
use serde_json::Value;

use super::TENANT_LABEL;
use crate::admin::ApiResponse;

/// The differences that do not count.
#[derive(Clone, Default)]
pub(super) struct Leniency {
    pub tolerance: f64,
    pub labels: BTreeSet<String>,
    /// So many points of a series may differ.
    pub spare_points: usize,
    /// Points up to this time are ignored.
    pub after_ms: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Equal,
    /// In both systems, which proves nothing.
    Empty,
    /// A line for each kind of difference.
    Different(Vec<String>),
    Failed(Vec<String>),
}

impl Outcome {
    pub(super) fn agrees(&self) -> bool {
        matches!(self, Outcome::Equal | Outcome::Empty)
    }

    pub(super) fn word(&self) -> &'static str {
        match self {
            Outcome::Equal => "equal",
            Outcome::Empty => "empty",
            Outcome::Different(_) => "different",
            Outcome::Failed(_) => "failed",
        }
    }
}

#[derive(Deserialize)]
struct Matrix {
    result: Vec<Series>,
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    #[serde(default)]
    values: Vec<(f64, Value)>,
    #[serde(default)]
    histograms: Vec<(f64, Value)>,
}

/// Values by their times in milliseconds.
type Points = BTreeMap<i64, Value>;

pub(super) fn compare(old: &[u8], new: &[u8], leniency: &Leniency) -> Outcome {
    let (old, new) = match (series_of(old, leniency), series_of(new, leniency)) {
        (Ok(old), Ok(new)) => (old, new),
        (Err(why), _) => return Outcome::Failed(vec![format!("the old system's response {why}")]),
        (_, Err(why)) => return Outcome::Failed(vec![format!("granary's response {why}")]),
    };
    let mut lines = Vec::new();
    for (whose, own, other) in [("the old system", &old, &new), ("granary", &new, &old)] {
        let only = Vec::from_iter(own.keys().filter(|labels| !other.contains_key(*labels)));
        let count = only.len();
        lines.extend(only.first().map(|it| format!("only {whose} has {count} series, as {it}")));
    }
    let differences = Vec::from_iter(old.iter().filter_map(|(labels, old)| {
        Some(format!("{labels} {}", difference(old, new.get(labels)?, leniency)?))
    }));
    let count = differences.len();
    lines.extend(differences.first().map(|it| format!("{count} series differ, as {it}")));
    match (lines.is_empty(), old.is_empty()) {
        (true, true) => Outcome::Empty,
        (true, false) => Outcome::Equal,
        (false, _) => Outcome::Different(lines),
    }
}

fn series_of(body: &[u8], leniency: &Leniency) -> Result<BTreeMap<Labels, Points>, String> {
    let response: ApiResponse<Matrix> =
        serde_json::from_slice(body).map_err(|error| format!("is no range of series: {error}"))?;
    let mut all: BTreeMap<Labels, Points> = BTreeMap::new();
    for Series { mut metric, values, histograms } in response.data.result {
        // Mimir's name for it in a query of several tenants.
        if let Some(tenant) = metric.remove("__tenant_id__") {
            metric.insert(TENANT_LABEL.to_owned(), tenant);
        }
        metric.retain(|name, _| !leniency.labels.contains(name));
        let labels = Labels::from_pairs(metric).map_err(|error| format!("is invalid: {error}"))?;
        let points = all.entry(labels.clone()).or_default();
        for (seconds, value) in values.into_iter().chain(histograms) {
            if points.insert((seconds * 1e3).round() as i64, value).is_some() {
                return Err(format!("has several series {labels} without the ignored labels"));
            }
        }
    }
    Ok(all)
}

fn difference(old: &Points, new: &Points, leniency: &Leniency) -> Option<String> {
    let all = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let times = Vec::from_iter(all.iter().filter(|time_ms| {
        let both = old.get(**time_ms).zip(new.get(**time_ms));
        ***time_ms > leniency.after_ms
            && !both.is_some_and(|(old, new)| is_equal(old, new, leniency.tolerance))
    }));
    let first_ms = ***times.first().filter(|_| times.len() > leniency.spare_points)?;
    let [old, new] = [old, new].map(|points| match points.get(&first_ms) {
        Some(Value::String(number)) => number.clone(),
        Some(histogram) => format!("{:.200}", histogram.to_string()),
        None => "nothing".to_owned(),
    });
    let share = format!("{} of {}", times.len(), all.len());
    Some(format!(
        "at {share} times; at {}: {old} in the old system, {new} in granary",
        date(first_ms)
    ))
}

/// For numbers, and for histograms of them. The API writes numbers as strings.
fn is_equal(old: &Value, new: &Value, tolerance: f64) -> bool {
    match (old, new) {
        (Value::String(old), Value::String(new)) => {
            match (old.parse::<f64>(), new.parse::<f64>()) {
                (Ok(a), Ok(b)) if a.is_finite() && b.is_finite() => {
                    (a - b).abs() <= tolerance * a.abs().max(b.abs())
                }
                _ => old == new,
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(a, b)| is_equal(a, b, tolerance))
        }
        (Value::Object(own), Value::Object(others)) => {
            own.keys().chain(others.keys()).all(|key| is_equal(&old[key], &new[key], tolerance))
        }
        _ => old == new,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each series has a label, and values for the seconds from 0 on.
    fn outcome(old: &[(&str, &str)], new: &[(&str, &str)]) -> Outcome {
        let [old, new] = [old, new].map(|all| {
            let result = Vec::from_iter(all.iter().map(|(name, values)| {
                let values = Vec::from_iter(values.split(' ').enumerate());
                json!({"metric": {*name: "1"}, "values": values})
            }));
            json!({"data": {"result": result}}).to_string()
        });
        let labels = ["ignored", "too"].map(str::to_owned).into();
        compare(
            old.as_bytes(),
            new.as_bytes(),
            &Leniency { tolerance: 1e-3, labels, spare_points: 0, after_ms: -1 },
        )
    }

    #[test]
    fn only_close_values_at_the_same_times_are_equal() {
        assert_eq!(outcome(&[("a", "1 NaN +Inf")], &[("a", "1.0001 NaN +Inf")]), Outcome::Equal);
        assert_eq!(outcome(&[("ignored", "1")], &[("too", "1")]), Outcome::Equal);
        assert_eq!(outcome(&[], &[]), Outcome::Empty);
        for new in [("a", "1"), ("a", "1 +Inf"), ("a", "1 NaN"), ("a", "1 2.01"), ("b", "1 2")] {
            assert_eq!(outcome(&[("a", "1 2")], &[new]).word(), "different", "{new:?}");
        }
        let doubled = outcome(&[("ignored", "1")], &[("ignored", "1"), ("too", "1")]);
        assert_eq!(doubled.word(), "failed");
    }
}
