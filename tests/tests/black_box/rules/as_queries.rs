//! A team's queries give what Prometheus gives, also where they join raw and summed series.

use std::collections::{BTreeMap, BTreeSet};

use ::query::syntax::{Expr, ExprKind, parse};
use proto::{Labels, Matcher};
use tests::clock::now_ms;
use tests::http::{self, Framing, Request};
use tests::prometheus::Prometheus;
use tests::promql::compare::{Reply, compare};
use tests::query::{form_text, seconds};
use tests::samples::Written;
use tests::{ClusterPlan, parts, write};

use super::*;
use crate::users::digest_of;

/// Each user's token is its name.
fn users() -> String {
    let each = [("team", "team"), ("rules", "default-tenant")].map(|(name, tenant)| {
        format!(
            "- {{username: {name}, bearer_token_sha256: '{}', tenants: [{tenant}], \
             permissions: [read, write]}}\n",
            digest_of(name)
        )
    });
    format!("users:\n{}", each.concat())
}

fn selectors_in(expr: &Expr, all: &mut Vec<Vec<Matcher>>) {
    if let ExprKind::Selector(selector) | ExprKind::Range { selector, .. } = &expr.kind {
        all.push(selector.matchers.clone());
    }
    expr.children().for_each(|child| selectors_in(child, all));
}

/// A series that the selector probably matches, with the labels by which the rules join.
fn series_for(matchers: &[Matcher]) -> Labels {
    let common = ["cluster", "instance", "namespace", "node", "pod"];
    let mut pairs = BTreeMap::from(common.map(|name| (name, "x")));
    for matcher in matchers {
        let mut values = matcher.set_matches().unwrap_or_default();
        values.extend([matcher.value(), "x", "500"]);
        let value = values.into_iter().find(|value| matcher.matches(value));
        pairs.insert(matcher.name(), value.unwrap_or_default());
    }
    Labels::from_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty())).unwrap()
}

fn data_for(texts: &[String], end_ms: i64) -> Vec<Written> {
    let mut selectors = Vec::new();
    texts.iter().for_each(|text| selectors_in(&parse(text).unwrap(), &mut selectors));
    let all = BTreeSet::from_iter(selectors.iter().map(|matchers| series_for(matchers)));
    let each = all.into_iter().zip(1..).map(|(labels, slope)| {
        let samples = (1..=90).map(|n| (end_ms - (90 - n) * 30_000, (n * slope) as f64));
        (labels, samples.collect())
    });
    each.collect()
}

fn evaluate(server: SocketAddr, text: &str, time_ms: i64) -> Reply {
    let form = form_text(&[("query", text.to_owned()), ("time", seconds(time_ms))]);
    let path = &format!("/api/v1/query?{form}");
    let headers = &[("Authorization", "Bearer team")];
    let request = Request { method: "GET", path, headers, body: &[], framing: Framing::Length };
    Reply::of_body(&http::send(server, &request).unwrap().body)
}

#[test]
fn the_rules_of_kube_prometheus_give_a_team_what_prometheus_gives() {
    let Some(files) = parts::data("KUBE_PROMETHEUS_DIR") else { return };
    let Some(program) = parts::program("prometheus3") else { return };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.yml");
    std::fs::write(&file, users()).unwrap();
    let prometheus = Prometheus::receiver(&program, folder.path());
    // The node loads the files only to list their expressions.
    let plan = ClusterPlan::of(1).flag(&format!("--rule-file={}/*Rule.yaml", files.display()));
    let cluster = plan.flag(&format!("--http.config={}", file.display())).start();
    let at = &cluster.nodes[0].at;
    let texts = wait_for("all rules", LIMIT, || {
        let listed =
            ask_by_get(at.http, "/api/v1/rules", &[], &[("Authorization", "Bearer rules")])?;
        let groups = listed.data["groups"].as_array().into_iter().flatten();
        let rules = groups.flat_map(|group| group["rules"].as_array().into_iter().flatten());
        let texts = Vec::from_iter(rules.map(|rule| rule["query"].as_str().unwrap().to_owned()));
        if texts.len() == 234 { Ok(texts) } else { Err(format!("{} rules", texts.len())) }
    });

    let end_ms = now_ms() - 60_000;
    let series = data_for(&texts, end_ms);
    prometheus.write(&series);
    let body = &write::body(&series);
    let headers = &[("Authorization", "Bearer team")];
    let path = "/api/v1/receive";
    let request = Request { method: "POST", path, headers, body, framing: Framing::Length };
    wait_for("a write", LIMIT, || {
        let response = http::send(at.write, &request)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });

    let mut filled = 0;
    for text in &texts {
        let [ours, theirs] = [at.http, prometheus.address].map(|it| evaluate(it, text, end_ms + 1));
        assert_eq!(compare(&ours, &theirs, false), Ok(()), "{text}");
        filled += usize::from(theirs.series_len().is_some_and(|len| len > 0));
    }
    println!("{filled} of {} results have series", texts.len());
    assert!(filled >= 100, "only {filled} results have series");
}
