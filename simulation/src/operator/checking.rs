//! Queries every node, and compares the responses with the model.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hyper::Request;
use serde_json::Value;

use super::client::Call;
use super::judging::{Points, has_warned, judge, judge_matrix};
use super::model::{Expected, Fate, Owner, Shown};
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::client::percent_encoded;
use crate::host::{HTTP_PORT, Host};
use crate::strictness::{self, PARTIAL};
use crate::world::clock::EPOCH_MS;

pub const DAY_MS: i64 = 86_400_000;
/// Imported samples are older than this, and written ones are younger.
pub const HISTORY_END_MS: i64 = EPOCH_MS - DAY_MS;

#[derive(Clone, Copy, Debug)]
pub enum Question {
    /// The raw samples of one tenant or of all, after a time.
    Samples(Option<&'static str>, i64),
    /// All raw samples, with both servers of each HA pair.
    Servers,
    /// The sums of each day of the history, from downsampled blocks.
    History,
    /// [`Question::Servers`] from a Grafana rule, which ignores warnings.
    ServersForAlert,
    /// The values of the label `user`.
    Users(Option<&'static str>),
}

/// A proxy may restrict a question to the first series of each user of this tenant.
type Restriction = Option<&'static str>;

fn is_permitted(restriction: Restriction, shown: &Shown) -> bool {
    restriction.is_none_or(|tenant| shown.tenant == tenant && shown.scrape.series == 0)
}

impl Question {
    fn call(self, restriction: Restriction, host: &Host, now_ms: i64, is_strict: bool) -> Call {
        let (path, tenant) = match self {
            Question::Samples(tenant, after_ms) => {
                let query = percent_encoded(&format!("m[{}ms]", now_ms - after_ms));
                (format!("query?query={query}&time={}", seconds(now_ms)), tenant)
            }
            Question::Servers | Question::ServersForAlert => {
                let query = percent_encoded("m[30d]");
                (format!("query?query={query}&time={}&dedup=false", seconds(now_ms)), None)
            }
            Question::History => {
                let query = "sum by (tenant_id, user, series) (sum_over_time(m[1d]))";
                let [start, end] = [EPOCH_MS - 9 * DAY_MS, HISTORY_END_MS].map(seconds);
                let times = format!("start={start}&end={end}&step=1d&max_source_resolution=1h");
                (format!("query_range?query={}&{times}", percent_encoded(query)), None)
            }
            Question::Users(tenant) => ("label/user/values?limit=0".to_owned(), tenant),
        };
        let tenant = tenant.map(|tenant| format!("&tenant={tenant}")).unwrap_or_default();
        let partial = if is_strict { String::new() } else { format!("&{PARTIAL}") };
        let mut request =
            Request::get(format!("/api/v1/{path}{tenant}{partial}&tenant_label=true"));
        if matches!(self, Question::ServersForAlert) {
            request = request.header("FromAlert", "true");
        }
        if let Some(tenant) = restriction {
            // The selectors overlap.
            let policy = format!("{tenant}:{{series='0'}},{tenant}:{{series=~'0|none',user!=''}}");
            request = request.header("X-Prom-Label-Policy", policy);
        }
        Call::new(host, HTTP_PORT, request, Bytes::new())
    }
}

pub fn seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms / 1000, time_ms % 1000)
}

impl Run {
    /// Asks all nodes side by side, half of the time for a partial response. Returns the warnings
    /// and errors.
    pub(super) fn ask(&mut self, hosts: &[Arc<Host>], all: &[Question]) -> Result<Vec<String>> {
        self.ask_under(None, hosts, all)
    }

    pub(super) fn ask_under(
        &mut self,
        restriction: Restriction,
        hosts: &[Arc<Host>],
        all: &[Question],
    ) -> Result<Vec<String>> {
        let now_ms = self.site.now_ms();
        let asked = hosts.iter().flat_map(|host| all.iter().map(move |q| (host, *q)));
        let asked = Vec::from_iter(asked.map(|(host, question)| {
            let is_alert = matches!(question, Question::ServersForAlert);
            (host, question, is_alert || self.random.percent(50))
        }));
        let calls = asked.iter().map(|(host, question, is_strict)| {
            question.call(restriction, host, now_ms, *is_strict)
        });
        let replies = self.site.send_all(calls.collect())?;
        let mut troubles = Vec::new();
        for ((host, question, is_strict), reply) in asked.into_iter().zip(replies) {
            if !reply.is_success() {
                troubles.push(reply.text());
                continue;
            }
            let response = reply.json();
            if is_strict {
                strictness::judge(&host.name, &response)?;
            }
            let warnings = response["warnings"].as_array().map_or(&[][..], Vec::as_slice);
            troubles.extend(warnings.iter().map(Value::to_string));
            let judged = self.judge(question, restriction, &response);
            judged.map_err(|found| {
                let under =
                    restriction.map(|it| format!(" restricted to {it}")).unwrap_or_default();
                let text = format!("{question:?}{under} on {} {}", host.name, found.evidence);
                Violation::new(found.invariant, text)
            })?;
        }
        Ok(troubles)
    }

    fn expected(
        &self,
        tenant: Option<&str>,
        times: Range<i64>,
        restriction: Restriction,
    ) -> Expected {
        let mut expected = self.model.expected(tenant, times);
        expected.needed.retain(|shown| is_permitted(restriction, shown));
        expected.allowed.retain(|shown| is_permitted(restriction, shown));
        expected
    }

    fn judge(
        &self,
        question: Question,
        restriction: Restriction,
        response: &Value,
    ) -> std::result::Result<(), Violation> {
        let (kind, tenant, times) = match question {
            Question::Samples(tenant, after_ms) => {
                (Points::Deduplicated, tenant, after_ms + 1..i64::MAX)
            }
            Question::Servers | Question::ServersForAlert => {
                (Points::OfEachServer, None, 0..i64::MAX)
            }
            Question::History => (Points::DailySums, None, 0..HISTORY_END_MS),
            Question::Users(tenant) => {
                let Expected { needed, allowed } = self.expected(tenant, 0..i64::MAX, restriction);
                let [needed, mut allowed]: [BTreeSet<_>; 2] =
                    [needed, allowed].map(|all| all.into_iter().map(|it| it.scrape.user).collect());
                // Label calls ignore retention rules.
                let model = &self.model;
                let expired = model.samples.keys().filter(|it| {
                    let is_wanted =
                        tenant.or(restriction).is_none_or(|own| it.owner == Owner::Tenant(own));
                    is_wanted && model.is_cut_off(it) && !model.is_deleted(it)
                });
                allowed.extend(expired.map(|sample| sample.scrape.user.clone()));
                let found = response["data"].as_array().into_iter().flatten();
                let found = found.filter_map(Value::as_str).map(str::to_owned).collect();
                return judge(&found, [&needed, &allowed], has_warned(response));
            }
        };
        judge_matrix(response, kind, &self.expected(tenant, times, restriction))
    }

    /// Checks all responses once. They may warn.
    pub(super) fn check(&mut self) -> Result<Vec<String>> {
        let tenant = self.random.pick(TENANTS);
        let long_ago_ms = EPOCH_MS - 30 * DAY_MS;
        let questions = [
            Question::Servers,
            Question::Samples(Some(tenant), long_ago_ms),
            Question::History,
            Question::Users(self.random.percent(50).then_some(tenant)),
        ];
        let nodes = self.site.nodes.clone();
        let mut troubles = self.ask(&nodes, &questions)?;
        let restricted =
            [Question::Samples(None, long_ago_ms), Question::History, Question::Users(None)];
        troubles.extend(self.ask_under(Some(tenant), &nodes[..1], &restricted)?);
        Ok(troubles)
    }

    /// Checks until no response warns.
    pub(super) fn check_complete(&mut self) -> Result<()> {
        let until_ms = self.site.deadline_ms();
        while let Some(trouble) = self.check()?.pop() {
            self.site.pass_before(until_ms, 3_000, &format!("a query still gets {trouble}"))?;
        }
        let state = self.site.state();
        let found = state.rules.all().map(|(key, _)| (key.tenant, key.name)).collect();
        let groups = &self.model.rule_groups;
        let needed = groups.iter().filter(|(_, is_set)| **is_set).map(|(key, _)| key.clone());
        Ok(judge(&found, [&needed.collect(), &groups.keys().cloned().collect()], false)?)
    }

    /// Accepts what is at risk as lost, after a check that responses without it warn.
    pub(super) fn accept_loss(&mut self) -> Result<()> {
        self.site.wait_until_ready()?;
        self.check()?;
        self.model.change(Fate::AtRisk, Fate::Unsure);
        let until_ms = self.site.deadline_ms();
        loop {
            let troubles = self.check()?;
            let names = |text: &str| troubles.iter().any(|trouble| trouble.contains(text));
            if names("accept-loss") {
                self.site.command("/api/v1/granary/ring/default/accept-loss")?;
            } else if names("accept the loss with") {
                self.note("accept vanished blocks");
                self.site.try_command("/api/v1/granary/bucket/claim")?;
            }
            let Some(trouble) = troubles.last() else { return Ok(()) };
            self.site.pass_before(until_ms, 3_000, &format!("a query still gets {trouble}"))?;
        }
    }
}
