//! `rules`, `alerts` and `alertmanagers`. Any node asks the evaluators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use proto::Matcher;
use read::TenantScope;
use read::notices::PARTIAL_HINT;
use ruler::Ruler;
use ruler::status::{GroupStatus, RuleKind, RuleStatus, Statuses};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::QueryApi;
use super::params::{Params, invalid, parse_selectors};
use super::reply::{ApiError, found, json_body, respond, written};
use crate::peer::reports::{Gathered, Reporter};
use crate::responses::rules::RuleGroups;

const NO_EVALUATOR: &str =
    "no node evaluates rules now: one needs to be ready, and to have the role rule";
/// How long a strict request waits for groups that move. Those of a killed node need a few seconds.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(20);
const MOVE_PAUSE: Duration = Duration::from_millis(500);

/// The rules of a node, for the HTTP port. Without it there are none.
pub struct RulesApi {
    pub ruler: Arc<Ruler>,
    pub reporter: Arc<Reporter>,
    /// Tenant of a change that names none, where nobody has to log in.
    pub default_tenant: proto::TenantName,
}

type Api = Option<web::Data<RulesApi>>;

/// `rules`
pub(super) async fn groups(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: Api,
) -> HttpResponse {
    respond(api.with_groups(&request, rules, page).await)
}

/// `alerts`
pub(super) async fn alerts(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: Api,
) -> HttpResponse {
    let answer = api.with_groups(&request, rules, |groups, _| {
        let rules = groups.into_iter().flat_map(|group| group.rules);
        let alerts = rules.flat_map(|rule| match rule.kind {
            RuleKind::Alerting { alerts, .. } => alerts.unwrap_or_default(),
            RuleKind::Recording => Vec::new(),
        });
        Ok(std::collections::BTreeMap::from([("alerts", alerts.collect::<Vec<_>>())]))
    });
    respond(answer.await)
}

/// `alertmanagers`: those that this node knows.
pub(super) async fn alertmanagers(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: Api,
) -> HttpResponse {
    let options =
        Params::of(&request, &[]).and_then(|params| api.options_and_omission(&request, &params));
    respond(options.and_then(|(options, omission)| {
        let urls = rules.iter().flat_map(|rules| rules.ruler.alertmanager_urls(&options.scope));
        let active: Vec<_> = urls.map(|url| json!({"url": url})).collect();
        found(
            &json!({"activeAlertmanagers": active, "droppedAlertmanagers": []}),
            BTreeSet::from_iter(omission),
        )
    }))
}

impl QueryApi {
    async fn with_groups<T: Serialize>(
        &self,
        request: &HttpRequest,
        rules: Api,
        answer: impl FnOnce(Vec<GroupStatus>, &Params) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let (options, omission) = self.options_and_omission(request, &params)?;
        let Some(rules) = rules.filter(|rules| {
            !rules.reporter.cluster.state().rules.tenants.is_empty() || rules.ruler.reads_objects()
        }) else {
            return found(&answer(Vec::new(), &params)?, BTreeSet::from_iter(omission));
        };
        let deadline = Instant::now() + MOVE_WAIT_MAX.min(options.timeout);
        loop {
            // The slot bounds how many such answers are in memory.
            let running = self.querier.admit(options.clone()).await?;
            let Gathered { reports, missing } = rules.reporter.gather_rules(&options.scope).await;
            let state = rules.reporter.cluster.state();
            let has_evaluator = !state.rules.evaluators.nodes.is_empty();
            let ruler = rules.ruler.clone();
            let scope = options.scope.clone();
            let merging = running.compute(move || {
                let reports = reports.iter().map(|(_, of)| &of.groups[..]);
                let mut statuses = ruler.merge_reports(&state, &scope, reports);
                // The files may be of any tenant.
                let of_files = ruler.files_warning(&state).filter(|_| scope == TenantScope::All);
                statuses.warnings.extend(of_files);
                statuses
            });
            let Statuses { groups, warnings } = merging.await?;
            let unknown = match groups.iter().filter(|group| group.is_unknown()).count() {
                0 => None,
                _ if !has_evaluator => Some(NO_EVALUATOR.to_owned()),
                count => Some(format!("{count} groups move, or their evaluator did not answer")),
            };
            // If all nodes respond and none evaluates rules, there are no alerts.
            let may_have_alerts = has_evaluator || !missing.is_empty();
            let is_refused =
                options.forbids_partial || may_have_alerts && !options.partial_response;
            match unknown {
                Some(_) if is_refused && may_have_alerts && Instant::now() < deadline => {}
                Some(why) if options.forbids_partial => return Err(ApiError::unavailable(why)),
                Some(why) if is_refused => {
                    return Err(ApiError::unavailable(format!("{why}. {PARTIAL_HINT}")));
                }
                _ => {
                    let body = running.compute(move || {
                        let of_groups = groups.iter().filter_map(|group| group.warning.clone());
                        let all =
                            of_groups.chain(warnings).chain(unknown).chain(omission).collect();
                        written(&answer(groups, &params)?, all)
                    });
                    return body.await?.map(json_body);
                }
            }
            drop((running, groups));
            sleep(MOVE_PAUSE).await;
        }
    }
}

fn page(mut groups: Vec<GroupStatus>, params: &Params) -> Result<RuleGroups, ApiError> {
    let filter = Filter::of(params)?;
    let limit = params.number("group_limit")?.map(|limit| usize::try_from(limit).unwrap_or(0));
    if limit == Some(0) {
        return Err(invalid("group_limit", "it must be greater than 0"));
    }
    if let Some(token) = params.get("group_next_token") {
        let at =
            groups.iter().position(|group| token_of(group) == token).filter(|_| limit.is_some());
        let why = "it needs group_limit, and its group must still be there";
        groups.drain(..at.ok_or_else(|| invalid("group_next_token", why))?);
    }
    groups.retain_mut(|group| filter.apply(group));
    let rest = groups.split_off(limit.unwrap_or(usize::MAX).min(groups.len()));
    Ok(RuleGroups { groups, group_next_token: rest.first().map(token_of) })
}

fn token_of(group: &GroupStatus) -> String {
    format!("{:032x}", group.key().hash())
}

struct Filter<'p> {
    params: &'p Params,
    /// `None` for both kinds of rules.
    wants_alerting: Option<bool>,
    excludes_alerts: bool,
    selectors: Vec<Vec<Matcher>>,
}

impl Filter<'_> {
    fn of(params: &Params) -> Result<Filter<'_>, ApiError> {
        let wants_alerting = match params.get("type").map(str::to_lowercase).as_deref() {
            None => None,
            Some("alert") => Some(true),
            Some("record") => Some(false),
            Some(_) => return Err(invalid("type", "it is neither alert nor record")),
        };
        let selectors = parse_selectors(&params.selector_texts()?)?;
        Ok(Filter {
            params,
            wants_alerting,
            excludes_alerts: params.flag("exclude_alerts", false)?,
            selectors,
        })
    }

    /// Mimir's clients leave out the brackets of `name`.
    fn allows(&self, name: &str, value: &str) -> bool {
        let asked = || self.params.all(name).chain(self.params.all(name.trim_end_matches("[]")));
        asked().next().is_none() || asked().any(|asked| asked == value)
    }

    /// Removes what was not asked for; returns whether a rule is left.
    fn apply(&self, group: &mut GroupStatus) -> bool {
        group.rules.retain(|rule| self.takes(rule));
        for rule in group.rules.iter_mut().filter(|_| self.excludes_alerts) {
            if let RuleKind::Alerting { alerts, .. } = &mut rule.kind {
                *alerts = None;
            }
        }
        !group.rules.is_empty()
            && self.allows("rule_group[]", &group.name)
            && self.allows("file[]", &group.file)
    }

    /// As in Prometheus, a label whose value is a template counts as missing.
    fn takes(&self, rule: &RuleStatus) -> bool {
        let is_alerting = matches!(rule.kind, RuleKind::Alerting { .. });
        let mut selectors = self.selectors.iter();
        let is_selected = selectors.any(|matchers| {
            matchers.iter().all(|matcher| {
                let value = rule.labels.get(matcher.name()).filter(|value| !value.contains("{{"));
                matcher.matches(value.map_or("", String::as_str))
            })
        });
        self.wants_alerting.is_none_or(|wanted| wanted == is_alerting)
            && self.allows("rule_name[]", &rule.name)
            && (is_selected || self.selectors.is_empty())
    }
}
