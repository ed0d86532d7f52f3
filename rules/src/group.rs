//! Groups and rules that are checked and ready to be evaluated.

use std::collections::BTreeMap;

use proto::labels::{METRIC_NAME, check_label};
use proto::{Labels, MatchOp, Matcher};
use query::syntax::parse_duration_ms;
use query::{Engine, QueryTimes};

use crate::alerts::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE, ALERTS_KEPT_SINCE};
use crate::file::{Mistakes, RuleError, UnknownKeys};
use crate::fixed_labels::FixedLabels;
use crate::metricsql::feature_of;
use crate::sources;
use crate::spec::{GROUP_KEYS, GroupSpec, RULE_KEYS, RuleSpec, check_keys};
use crate::template::Template;

/// Longest duration, as in Go: 292 years. So sums of times cannot overflow.
const DURATION_MS_MAX: i64 = i64::MAX / 1_000_000;

/// Rules that are evaluated in order, at the same times.
#[derive(Debug)]
pub struct Group {
    pub name: String,
    /// Time between two evaluations; `None` for the default.
    pub interval_ms: Option<i64>,
    /// Queries and results are so much earlier than the evaluation.
    pub query_offset_ms: i64,
    pub limit: Option<usize>,
    pub rules: Vec<Rule>,
    /// What it was made of.
    pub spec: GroupSpec,
}

/// A recording or alerting rule.
#[derive(Debug)]
pub struct Rule {
    /// Name of the metric or the alert.
    pub name: String,
    /// Its query, as it was written.
    pub expr: String,
    /// The same as Prometheus prints it.
    pub query: String,
    /// Labels of the rule and of its group. Those of an alert are templates.
    pub labels: BTreeMap<String, String>,
    /// `None` for a recording rule.
    pub alerting: Option<Alerting>,
    selectors: Vec<Vec<Matcher>>,
    fixed: FixedLabels,
}

/// What only an alerting rule has.
#[derive(Debug)]
pub struct Alerting {
    /// An alert is pending for so long.
    pub for_ms: i64,
    /// An alert fires for so long after the query has lost it.
    pub keep_firing_for_ms: i64,
    pub annotations: BTreeMap<String, Template>,
    pub(crate) labels: BTreeMap<String, Template>,
}

impl Group {
    /// Checks a group that was stored.
    ///
    /// # Errors
    /// At least one.
    pub fn new(spec: GroupSpec) -> Result<Group, Vec<RuleError>> {
        Group::checked(spec, 0, UnknownKeys::Ignored, Mistakes::Tolerated)
    }

    pub(crate) fn checked(
        spec: GroupSpec,
        line: u64,
        unknown: UnknownKeys,
        mistakes: Mistakes,
    ) -> Result<Group, Vec<RuleError>> {
        let group = Some(spec.name.clone());
        let mut errors = Vec::new();
        let mut rules = Vec::new();
        for (number, rule) in (1..).zip(&spec.rules) {
            let checked = Rule::new(&rule.value, &spec.labels, unknown).and_then(|rule| {
                match (rule.template_mistake(), mistakes) {
                    (Some(mistake), Mistakes::Refused) => Err(mistake),
                    _ => Ok(rule),
                }
            });
            match checked {
                Ok(rule) => rules.push(rule),
                Err(message) => {
                    let line = rule.referenced.line();
                    let rule = Some((number, name_of(&rule.value).to_owned()));
                    errors.push(RuleError { line, group: group.clone(), rule, message });
                }
            }
        }
        match Group::with_rules(spec, rules, unknown) {
            Ok(group) if errors.is_empty() => return Ok(group),
            Ok(_) => {}
            Err(message) => errors.insert(0, RuleError { line, group, rule: None, message }),
        }
        Err(errors)
    }

    fn with_rules(
        spec: GroupSpec,
        rules: Vec<Rule>,
        unknown: UnknownKeys,
    ) -> Result<Group, String> {
        if unknown == UnknownKeys::Refused {
            check_keys(&spec.unknown, &GROUP_KEYS)?;
        }
        if spec.name.is_empty() {
            return Err("a group needs a name".to_owned());
        }
        sources::check(&spec, &rules)?;
        if unknown == UnknownKeys::Refused {
            sources::check_literal(&spec)?;
        }
        let strategy = spec.partial_response_strategy.as_deref().unwrap_or_default();
        if !["", "warn", "abort"].contains(&strategy.to_lowercase().as_str()) {
            return Err(format!("partial_response_strategy is {strategy:?}, not warn or abort"));
        }
        check_labels(&spec.labels)?;
        let offset = spec.query_offset.as_ref().or(spec.evaluation_delay.as_ref());
        Ok(Group {
            name: spec.name.clone(),
            interval_ms: Some(duration("interval", spec.interval.as_ref())?).filter(|ms| *ms > 0),
            query_offset_ms: duration("query_offset", offset)?,
            limit: spec.limit.and_then(|limit| limit.try_into().ok()).filter(|limit| *limit > 0),
            rules,
            spec,
        })
    }

    pub fn has_alerts(&self) -> bool {
        self.rules.iter().any(|rule| rule.alerting.is_some())
    }
}

impl Rule {
    fn new(
        spec: &RuleSpec,
        of_group: &BTreeMap<String, String>,
        unknown: UnknownKeys,
    ) -> Result<Rule, String> {
        if unknown == UnknownKeys::Refused {
            check_keys(&spec.unknown, &RULE_KEYS)?;
        }
        if spec.record.is_empty() == spec.alert.is_empty() {
            return Err("a rule needs either record or alert".to_owned());
        }
        spec.check_metadata(unknown)?;
        if spec.expr.trim().is_empty() {
            return Err("expr is missing".to_owned());
        }
        // As in Prometheus, only a query that does not parse keeps its file from loading.
        let plan = Engine::default().prepare(&spec.expr, QueryTimes::Instant(0));
        let parsed = query::syntax::parse(&spec.expr).map_err(|mistake| {
            let error = plan.as_ref().err().map_or(mistake.message, ToString::to_string);
            match feature_of(&spec.expr, &error) {
                Some(feature) if feature.ends_with("holt_winters") => {
                    format!("expr: {error}; since Prometheus 3, it is double_exponential_smoothing")
                }
                Some(feature) => format!("expr: {error}; {feature} is MetricsQL, not PromQL"),
                None => format!("expr: {error}"),
            }
        })?;
        check_labels(&spec.labels)?;
        check_label(METRIC_NAME, name_of(spec)).map_err(|error| error.to_string())?;
        let mut labels = of_group.clone();
        labels.extend(spec.labels.clone());
        let selectors = plan.iter().flat_map(|plan| plan.requests()).map(|it| it.matchers.clone());
        Ok(Rule {
            name: name_of(spec).to_owned(),
            expr: spec.expr.clone(),
            query: parsed.to_string(),
            alerting: Alerting::of(spec, &labels)?,
            selectors: selectors.collect(),
            fixed: FixedLabels::of(plan.as_ref().map_or(&parsed, |plan| plan.expr())),
            labels,
        })
    }

    /// A changed group passes the state of a rule on to the one with the same identity.
    pub fn identity(&self) -> (&str, bool, &BTreeMap<String, String>) {
        (&self.name, self.alerting.is_some(), &self.labels)
    }

    pub fn metrics(&self) -> Vec<&str> {
        match self.alerting {
            Some(_) => vec![ALERTS, ALERTS_FOR_STATE, ALERTS_KEPT_SINCE],
            None => vec![&self.name],
        }
    }

    /// Whether its query, or one of its templates, may select series of a metric.
    pub fn may_read(&self, metric: &str) -> bool {
        self.may_read_with(metric, |_| true)
    }

    /// Whether its query selects a metric by its exact name.
    pub(crate) fn names_metric(&self, metric: &str) -> bool {
        self.selectors.iter().flatten().any(|it| *it == Matcher::equal(METRIC_NAME, metric))
    }

    /// Whether its query selects a metric by a name or a pattern that leaves out other metrics.
    pub fn selects_by_name(&self, metric: &str) -> bool {
        self.selectors.iter().any(|matchers| {
            let names = || matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
            names().all(|it| it.matches(metric)) && names().any(|it| !it.matches("any other name"))
        })
    }

    /// The values that its selectors demand of a label with `=`.
    pub fn selected_values(&self, label: &str) -> impl Iterator<Item = &str> {
        let all = self.selectors.iter().flatten();
        all.filter(move |it| it.name() == label && it.op() == MatchOp::Equal).map(Matcher::value)
    }

    /// The same as [`Rule::may_read`] for the series of a recording rule of `group`, as far as
    /// their labels are known.
    pub fn may_read_results_of(&self, other: &Rule, group: &Group) -> bool {
        self.may_read_with(&other.name, |matcher| {
            let name = matcher.name();
            if let Some(value) = other.labels.get(name) {
                return value.is_empty() || matcher.matches(value);
            }
            // Queries add some labels, such as the tenant. Those that tell rules apart are not so.
            let mut alike = group.rules.iter().filter(|rule| rule.name == other.name);
            let is_missing = other.fixed.lacks(name)
                && !matcher.matches("")
                && alike.any(|rule| rule.labels.contains_key(name) || rule.fixed.restricts(name));
            !is_missing && !other.fixed.contradicts(matcher)
        })
    }

    fn may_read_with(&self, metric: &str, may_match: impl Fn(&Matcher) -> bool) -> bool {
        let alerting = self.alerting.iter();
        let mut templates = alerting.flat_map(|a| a.labels.values().chain(a.annotations.values()));
        let is_selected = self.selectors.iter().any(|matchers| {
            matchers.iter().all(|matcher| match matcher.name() {
                METRIC_NAME => matcher.matches(metric),
                _ => may_match(matcher),
            })
        });
        is_selected || templates.any(|template| template.may_read(metric))
    }

    /// The first mistake in its templates that Prometheus rejects, if it was tolerated.
    pub fn template_mistake(&self) -> Option<String> {
        let alerting = self.alerting.as_ref()?;
        let kinds = [("label", &alerting.labels), ("annotation", &alerting.annotations)];
        kinds.into_iter().find_map(|(kind, templates)| {
            templates
                .iter()
                .find_map(|(name, of)| Some(format!("{kind} {name}: {}", of.mistake()?)))
        })
    }

    /// Whether an alert with these labels may be of this rule.
    pub(crate) fn may_raise(&self, labels: &Labels) -> bool {
        self.alerting.as_ref().is_some_and(|alerting| {
            let mut fixed = alerting.labels.iter().filter(|(_, template)| template.is_plain());
            labels.get(ALERT_NAME) == Some(&self.name)
                && fixed.all(|(name, own)| {
                    name == ALERT_NAME || labels.get(name).unwrap_or_default() == own.text()
                })
        })
    }
}

impl Alerting {
    fn of(spec: &RuleSpec, labels: &BTreeMap<String, String>) -> Result<Option<Alerting>, String> {
        let for_ms = duration("for", spec.r#for.as_ref())?;
        let keep_firing_for_ms = duration("keep_firing_for", spec.keep_firing_for.as_ref())?;
        if spec.alert.is_empty() {
            if for_ms > 0 || keep_firing_for_ms > 0 || !spec.annotations.is_empty() {
                return Err(
                    "only an alert may have for, keep_firing_for and annotations".to_owned()
                );
            }
            if spec.record.contains(['{', '}']) {
                return Err("record is the name of a metric: put its labels into labels".to_owned());
            }
            return Ok(None);
        }
        if spec.annotations.contains_key("") {
            return Err("an annotation has no name".to_owned());
        }
        Ok(Some(Alerting {
            for_ms,
            keep_firing_for_ms,
            labels: templates("label", labels)?,
            annotations: templates("annotation", &spec.annotations)?,
        }))
    }
}

fn name_of(spec: &RuleSpec) -> &str {
    if spec.alert.is_empty() { &spec.record } else { &spec.alert }
}

fn templates(
    kind: &str,
    texts: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Template>, String> {
    let all = texts.iter().map(|(name, text)| {
        let template = Template::new(text).map_err(|error| format!("{kind} {name}: {error}"))?;
        Ok((name.clone(), template))
    });
    all.collect()
}

fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    if labels.contains_key(METRIC_NAME) {
        return Err(format!("labels may not have {METRIC_NAME}"));
    }
    Labels::from_pairs(labels).map(drop).map_err(|error| format!("labels: {error}"))
}

/// 0 if it is not given.
pub(crate) fn duration(key: &str, text: Option<&String>) -> Result<i64, String> {
    let Some(text) = text else { return Ok(0) };
    let parsed = parse_duration_ms(text).ok().filter(|ms| *ms <= DURATION_MS_MAX);
    parsed.ok_or_else(|| format!("{key} is {text:?}, not a duration such as 90s, 5m or 1h30m"))
}
