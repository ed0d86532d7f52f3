//! Compares responses with the model. Pure functions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::checking::{DAY_MS, HISTORY_END_MS};
use super::model::{Expected, LAG_MS, REPLICA_LABEL, Scrape, Shown};
use crate::Violation;

/// Compares what a response has with the least and the most that it may have.
pub fn judge<T: Ord + std::fmt::Debug>(
    found: &BTreeSet<T>,
    [needed, allowed]: [&BTreeSet<T>; 2],
    has_warned: bool,
) -> Result<(), Violation> {
    if let Some(extra) = found.difference(allowed).next() {
        return Err(Violation::new("I41", format!("has {extra:?}, which is deleted or expired")));
    }
    match needed.difference(found).next().filter(|_| !has_warned) {
        Some(gone) => Err(Violation::new("I37", format!("lacks {gone:?} and does not warn"))),
        None => Ok(()),
    }
}

/// What the points of a matrix stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Points {
    /// Samples, with `dedup=false`.
    OfEachServer,
    Deduplicated,
    /// The sum of the deduplicated samples of the day before.
    DailySums,
}

/// The warning of a query that a pending cutoff has trimmed.
pub const HIDDEN_BY_CUTOFF: &str = "older samples are hidden";

/// Whether a response says that data is missing. The model knows what a cutoff hides, so that
/// warning excuses nothing.
pub fn has_warned(response: &Value) -> bool {
    let mut all = response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    all.any(|warning| !warning.starts_with(HIDDEN_BY_CUTOFF))
}

pub fn judge_matrix(response: &Value, kind: Points, expected: &Expected) -> Result<(), Violation> {
    let Expected { needed, allowed } = expected;
    let has_means = kind != Points::DailySums
        && response["infos"].to_string().contains("raw samples may be gone");
    let mut found = BTreeSet::new();
    for (point, value) in points(&response["data"]) {
        let sources = sources_of(&point, kind, allowed);
        let Some(samples) = with_sum(&sources, value) else {
            // The mean of a window replaces no raw sample: those that are needed are missed below.
            let day = point.with(None, (point.scrape.time_ms / DAY_MS + 1) * DAY_MS);
            if has_means
                && point.scrape.time_ms < HISTORY_END_MS
                && !sources_of(&day, Points::DailySums, allowed).is_empty()
            {
                continue;
            }
            return Err(match sources.is_empty() {
                true => {
                    Violation::new("I41", format!("has {point:?}, which is deleted or expired"))
                }
                false => Violation::new("I49", format!("has the wrong value {value} at {point:?}")),
            });
        };
        if !samples.into_iter().all(|sample| found.insert(sample.clone())) {
            return Err(Violation::new("I49", format!("has {point:?} twice")));
        }
    }
    if has_warned(response) {
        return Ok(());
    }
    if kind == Points::OfEachServer {
        return judge(&found, [needed, allowed], false);
    }
    let single = needed.iter().filter(|it| it.scrape.server.is_none()).cloned().collect();
    judge(&found, [&single, allowed], false)?;
    let mut pairs: BTreeMap<Shown, Vec<&Shown>> = BTreeMap::new();
    for sample in allowed.iter().filter(|it| it.scrape.server.is_some()) {
        pairs.entry(sample.with(None, 0)).or_default().push(sample);
    }
    pairs.values().try_for_each(|samples| judge_pair(samples, needed, &found))
}

fn points(data: &Value) -> Vec<(Shown, f64)> {
    let mut found = Vec::new();
    for row in data["result"].as_array().into_iter().flatten() {
        let [tenant, user, series, server] = ["tenant_id", "user", "series", REPLICA_LABEL]
            .map(|name| row["metric"][name].as_str().unwrap_or_default());
        for point in row["values"].as_array().into_iter().flatten() {
            let scrape = Scrape {
                user: user.to_owned(),
                series: series.parse().unwrap_or(usize::MAX),
                time_ms: (point[0].as_f64().unwrap_or(0.0) * 1000.0).round() as i64,
                server: server.parse().ok(),
            };
            let value = point[1].as_str().and_then(|text| text.parse().ok());
            found.push((Shown { tenant: tenant.to_owned(), scrape }, value.unwrap_or(f64::NAN)));
        }
    }
    found
}

/// The samples that a point may come from.
fn sources_of<'s>(point: &Shown, kind: Points, allowed: &'s BTreeSet<Shown>) -> Vec<&'s Shown> {
    let last_ms = point.scrape.time_ms;
    let first_ms = match kind {
        Points::OfEachServer => return Vec::from_iter(allowed.get(point)),
        Points::Deduplicated => last_ms,
        Points::DailySums => last_ms - DAY_MS + 1,
    };
    allowed.range(point.with(None, first_ms)..point.with(None, last_ms + 1)).collect()
}

/// Values are large and random, so a sum identifies its samples.
fn with_sum<'s>(samples: &[&'s Shown], sum: f64) -> Option<Vec<&'s Shown>> {
    let values = Vec::from_iter(samples.iter().map(|it| it.scrape.value()));
    (1..1_u32 << samples.len()).find_map(|set| {
        let chosen = (0..samples.len()).filter(|at| set >> at & 1 == 1);
        let is_equal = chosen.clone().map(|at| values[at]).sum::<f64>() == sum;
        is_equal.then(|| chosen.map(|at| samples[at]).collect())
    })
}

/// Judges a deduplicated series. `samples` are those that its servers may have, by time.
fn judge_pair(
    samples: &[&Shown],
    needed: &BTreeSet<Shown>,
    found: &BTreeSet<Shown>,
) -> Result<(), Violation> {
    let mut shared = Vec::new();
    for first in samples.iter().filter(|it| it.scrape.server == Some(0) && needed.contains(it)) {
        let time_ms = first.scrape.time_ms;
        let Some(second) = needed.get(&first.with(Some(1), time_ms + LAG_MS)) else { continue };
        if found.range(first.with(None, time_ms)..=second.clone()).next().is_none() {
            let text = format!("lacks {first:?} of both servers and does not warn");
            return Err(Violation::new("I37", text));
        }
        shared.extend([*first, second]);
    }
    // A query changes its server only at a gap, and the end of the series may be one.
    let mut second = shared.iter().rev().step_by(2).skip(1);
    match second.find(|it| found.contains(it)).filter(|_| shared == samples) {
        Some(extra) => {
            let times_ms = Vec::from_iter(shared.iter().step_by(2).map(|it| it.scrape.time_ms));
            let text = format!("has {extra:?}, and the first server has no gap in {times_ms:?}");
            Err(Violation::new("I49", text))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `a` to `d` are samples of one sender. `p` to `r` are those of a pair's first server, and
    /// `P` to `R` of its second.
    fn sample(name: char) -> Shown {
        let (user, server, first) = match name {
            'a'..='d' => ("single", None, 'a'),
            'p'..='r' => ("pair", Some(0), 'p'),
            _ => ("pair", Some(1), 'P'),
        };
        let time_ms = (1 + name as i64 - first as i64) * 1_000;
        Shown { tenant: "t".to_owned(), scrape: Scrape::new(user, 0, server, time_ms) }
    }

    /// Each word is a point with the sum of its samples. `a=b` has the value of `b` at `a`.
    fn response(kind: Points, words: &str) -> Value {
        let rows = words.split_whitespace().map(|word| {
            let Scrape { user, server, time_ms, .. } = sample(word.as_bytes()[0].into()).scrape;
            let names = word.rsplit('=').next().unwrap().chars();
            let sum: f64 = names.map(|name| sample(name).scrape.value()).sum();
            let server = server.filter(|_| kind == Points::OfEachServer).map(|it| it.to_string());
            let time_ms = if kind == Points::DailySums { DAY_MS } else { time_ms };
            json!({
                "metric": {"tenant_id": "t", "user": user, "series": "0", REPLICA_LABEL: server},
                "values": [[time_ms as f64 / 1000.0, sum.to_string()]],
            })
        });
        json!({"data": {"result": Vec::from_iter(rows)}})
    }

    fn broken(response: &Value, kind: Points, needed: &str, unsure: &str) -> &'static str {
        let allowed = needed.chars().chain(unsure.chars()).map(sample).collect();
        let expected = Expected { needed: needed.chars().map(sample).collect(), allowed };
        judge_matrix(response, kind, &expected).err().map_or("", |it| it.invariant)
    }

    #[test]
    fn wrong_missing_and_extra_samples_are_found() {
        use Points::{DailySums, Deduplicated, OfEachServer};
        for (kind, needed, unsure, words, invariant) in [
            (Deduplicated, "ab", "c", "a b", ""),
            (Deduplicated, "ab", "c", "a b c", ""),
            (Deduplicated, "ab", "c", "a c", "I37"),
            (Deduplicated, "ab", "c", "a b d", "I41"),
            (Deduplicated, "ab", "c", "a=b b=a", "I49"),
            (Deduplicated, "ab", "c", "a b c=a", "I49"),
            (Deduplicated, "ab", "", "aa b", "I49"),
            (Deduplicated, "ab", "", "a a b", "I49"),
            (Deduplicated, "pPqQ", "", "p q", ""),
            (Deduplicated, "pPqQ", "", "p", "I37"),
            (Deduplicated, "pPqQ", "", "p P q Q", "I49"),
            (Deduplicated, "pPqQ", "", "p=P q", "I49"),
            (Deduplicated, "pPQrR", "q", "p P Q R", ""),
            (OfEachServer, "pPqQ", "", "p q P Q", ""),
            (OfEachServer, "pPqQ", "", "p q", "I37"),
            (DailySums, "abc", "", "abc", ""),
            (DailySums, "abc", "", "ac", "I37"),
            (DailySums, "abc", "", "aabc", "I49"),
            (DailySums, "", "", "abc", "I41"),
            (DailySums, "pPqQ", "", "pq", ""),
            (DailySums, "pPqQ", "", "pPqQ", "I49"),
        ] {
            let found = broken(&response(kind, words), kind, needed, unsure);
            assert_eq!(found, invariant, "{kind:?} of {needed}: {words}");
        }
    }

    #[test]
    fn a_warning_excuses_only_what_is_missing() {
        for (words, invariant) in [("a", ""), ("a=b", "I49"), ("c", "I41")] {
            let mut response = response(Points::Deduplicated, words);
            response["warnings"] = json!(["a node is down"]);
            assert_eq!(broken(&response, Points::Deduplicated, "abpP", ""), invariant, "{words}");
        }
    }

    #[test]
    fn downsampled_data_replaces_no_raw_sample() {
        let mut response = response(Points::Deduplicated, "b=ab");
        response["infos"] = json!(["raw samples may be gone"]);
        for (needed, unsure, invariant) in [("", "ab", ""), ("ab", "", "I37"), ("", "", "I41")] {
            assert_eq!(broken(&response, Points::Deduplicated, needed, unsure), invariant);
        }
    }
}
