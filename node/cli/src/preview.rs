//! `granary config check --preview`: what relabel rules would do to the series of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use api::responses::rules::RuleGroups;
use config::Config;
use proto::labels::METRIC_NAME;
use proto::{KeyedMap, Labels, Matcher, SeriesId, TenantName};
use query::{Engine, QueryTimes};
use ruler::status::{GroupStatus, RuleKind, RuleStatus};
use serde::de::DeserializeOwned;
use tenants::limits::LabelLimits;
use tenants::limits_file::Limits;
use write::relabeling::{Fate, Relabeler};

use super::CliError;
use super::admin::{ApiResponse, Question};
use super::arguments::NodeFlags;
use super::grid::{Grid, printable};

/// A series is current if it has a sample in this time.
const CURRENT_SECONDS: i64 = 15 * 60;
/// Most series of one metric that are looked at.
const SERIES_MAX: usize = 100_000;
/// Most metrics and rules that are listed for a tenant.
const LISTED_MAX: usize = 50;

/// What a rule reads.
struct Inputs {
    rule: String,
    /// Also those that the query only implies, as `info` does.
    selectors: Vec<Vec<Matcher>>,
    /// The templates that run queries.
    templates: Vec<String>,
}

impl Inputs {
    fn of(group: &GroupStatus, rule: &RuleStatus, tenant_label: &str) -> Inputs {
        let plan = Engine::default().prepare(&rule.query, QueryTimes::Instant(0));
        let requests = plan.iter().flat_map(|plan| plan.requests());
        let mut selectors = Vec::from_iter(requests.map(|request| request.matchers.clone()));
        selectors.iter_mut().for_each(|matchers| matchers.retain(|it| it.name() != tenant_label));
        let annotations = match &rule.kind {
            RuleKind::Alerting { annotations, .. } => Some(annotations.values()),
            RuleKind::Recording => None,
        };
        let texts = rule.labels.values().chain(annotations.into_iter().flatten());
        let templates = texts.filter(|text| text.contains("{{") && text.contains("query"));
        let rule = format!("{}: {}", group.name, rule.name);
        Inputs { rule, selectors, templates: templates.cloned().collect() }
    }

    fn may_have(&self, labels: &Labels) -> bool {
        let matches = |it: &Matcher| it.matches(labels.get(it.name()).unwrap_or(""));
        self.selectors.iter().any(|matchers| matchers.iter().all(matches))
            || self.templates.iter().any(|text| text.contains(labels.metric_name()))
    }
}

/// What happens to the series of one metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    series: u64,
    dropped: u64,
    /// Those that get the labels of another series.
    merged: u64,
    changed: u64,
    invalid: u64,
}

struct Preview {
    relabeler: Relabeler,
    label_limits: LabelLimits,
    /// The rules that read no affected series so far.
    unaffected: Vec<Inputs>,
    affected: Vec<String>,
    metrics: BTreeMap<String, Counts>,
    results: KeyedMap<SeriesId, ()>,
}

impl Preview {
    fn add(&mut self, labels: &Labels) {
        let counts = self.metrics.entry(labels.metric_name().to_owned()).or_default();
        counts.series += 1;
        let fate = self.relabeler.fate_of(labels.as_bytes());
        let (stored, mut is_affected) = match fate {
            Fate::Same => (Some(labels.clone()), false),
            Fate::Changed(changed) => {
                let valid = Labels::from_canonical(changed.to_vec().into()).ok();
                let valid = valid.filter(|labels| {
                    !labels.metric_name().is_empty() && self.label_limits.check(changed).is_ok()
                });
                *if valid.is_some() { &mut counts.changed } else { &mut counts.invalid } += 1;
                (valid, true)
            }
            Fate::Dropped | Fate::Foreign | Fate::Refused(_) => {
                counts.dropped += 1;
                (None, true)
            }
        };
        if stored
            .as_ref()
            .is_some_and(|it| self.results.insert(SeriesId::of(it.as_bytes(), 0), ()).is_some())
        {
            counts.merged += 1;
            is_affected = true;
        }
        if is_affected {
            let reading = self.unaffected.extract_if(.., |inputs| {
                [labels].into_iter().chain(&stored).any(|labels| inputs.may_have(labels))
            });
            self.affected.extend(reading.map(|inputs| inputs.rule));
        }
    }

    fn text(&self, tenant: &TenantName) -> String {
        let total = |of: fn(&Counts) -> u64| self.metrics.values().map(of).sum::<u64>();
        let mut text = format!(
            "\ntenant {tenant}: of {} current series, {} would be dropped, {} changed, {} merged \
             with others and {} rejected as invalid\n",
            total(|it| it.series),
            total(|it| it.dropped),
            total(|it| it.changed),
            total(|it| it.merged),
            total(|it| it.invalid),
        );
        let harm = |it: &Counts| (it.dropped + it.merged + it.invalid, it.changed);
        let mut metrics = Vec::from_iter(self.metrics.iter().filter(|(_, it)| harm(it) != (0, 0)));
        metrics.sort_by_key(|(_, counts)| std::cmp::Reverse(harm(counts)));
        if metrics.is_empty() {
            return text;
        }
        let mut grid = Grid::new(&["METRIC", "SERIES", "DROPPED", "CHANGED", "MERGED", "INVALID"]);
        for (name, it) in metrics.iter().take(LISTED_MAX) {
            let counts = [it.series, it.dropped, it.changed, it.merged, it.invalid];
            grid.row([(*name).clone()].into_iter().chain(counts.map(|n| n.to_string())).collect());
        }
        text += &grid.render();
        text += &more(metrics.len(), "metrics");
        if total(|it| it.merged) > 0 {
            text += "Merged series are not added up: their samples interleave, or conflict.\n";
        }
        match self.affected.len() {
            0 => text += "No rule reads these series.\n",
            _ => text += "These rules read some of these series:\n",
        }
        for rule in self.affected.iter().take(LISTED_MAX) {
            let _ = writeln!(text, "  {}", printable(rule));
        }
        text + &more(self.affected.len(), "rules")
    }
}

fn more(count: usize, what: &str) -> String {
    match count.saturating_sub(LISTED_MAX) {
        0 => String::new(),
        more => format!("and {more} more {what}\n"),
    }
}

/// Reads the current series and rules of a cluster.
struct Reader<'a> {
    node: &'a NodeFlags,
    start: String,
    warnings: BTreeSet<String>,
}

impl Reader<'_> {
    fn get<T: DeserializeOwned>(
        &mut self,
        path: &[&str],
        params: &[(&str, &str)],
    ) -> Result<T, CliError> {
        let question = Question::below_api(self.node, path)?.with("start", &self.start);
        let question = question.with("count_as_read", "false").with("tenant_label", "true");
        let question = params.iter().fold(question, |question, (name, it)| question.with(name, it));
        let response: ApiResponse<T> = question.answer_of()?;
        self.warnings.extend(response.warnings);
        Ok(response.data)
    }

    fn preview(
        &mut self,
        relabeler: Relabeler,
        label_limits: LabelLimits,
        tenant: &str,
        label: &str,
    ) -> Result<Preview, CliError> {
        let of_tenant = ("tenant", tenant);
        // Every node has the definitions, even if an evaluator is down.
        let params = [of_tenant, ("exclude_alerts", "true"), ("partial_response", "true")];
        let RuleGroups { groups, .. } = self.get(&["rules"], &params)?;
        let rules = groups.iter().flat_map(|group| group.rules.iter().map(move |it| (group, it)));
        let mut preview = Preview {
            relabeler,
            label_limits,
            unaffected: Vec::new(),
            affected: Vec::new(),
            metrics: BTreeMap::new(),
            results: KeyedMap::default(),
        };
        // Rules write these, and their results are not relabelled.
        let mut recorded = BTreeSet::from(["ALERTS", "ALERTS_FOR_STATE"]);
        for (group, rule) in rules {
            if matches!(rule.kind, RuleKind::Recording) {
                recorded.insert(&rule.name);
            }
            preview.unaffected.push(Inputs::of(group, rule, label));
        }
        let names: Vec<String> = self.get(&["label", METRIC_NAME, "values"], &[of_tenant])?;
        let limit = SERIES_MAX.to_string();
        for name in names.iter().filter(|name| !recorded.contains(name.as_str())) {
            let selector = format!("{{{METRIC_NAME}={}}}", serde_json::Value::from(name.as_str()));
            let params = [of_tenant, ("match[]", &selector), ("dedup", "false"), ("limit", &limit)];
            for mut pairs in self.get::<Vec<BTreeMap<String, String>>>(&["series"], &params)? {
                // The sender's own label of that name shows with a prefix.
                pairs.remove(label);
                let sent = pairs.remove(&format!("exported_{label}"));
                pairs.extend(sent.map(|value| (label.to_owned(), value)));
                Labels::from_pairs(pairs).iter().for_each(|labels| preview.add(labels));
            }
        }
        Ok(preview)
    }
}

pub(super) fn text_of(
    node: &NodeFlags,
    config: &Config,
    limits: &Limits,
    now_ms: i64,
) -> Result<String, CliError> {
    let start = (now_ms / 1000 - CURRENT_SECONDS).to_string();
    let mut reader = Reader { node, start, warnings: BTreeSet::new() };
    let label = &config.receive.tenant_label;
    let mut text = String::new();
    for name in reader.get::<Vec<String>>(&["label", label, "values"], &[])? {
        let Ok(tenant) = TenantName::new(&name) else { continue };
        let relabeler = Relabeler::new(tenant.clone(), limits);
        if !relabeler.is_idle() {
            text +=
                &reader.preview(relabeler, limits.of(&tenant).labels, &name, label)?.text(&tenant);
        }
    }
    if text.is_empty() {
        text += "no tenant with current series has relabel rules\n";
    }
    let file = limits.relabel_file();
    if let Some(label) = file.split_label().filter(|label| file.rules().reads(label)) {
        let _ = writeln!(
            text,
            "warning: the preview is wrong for rules that read {label}, because that label is not \
             stored (--receive.split-tenant-label-name)"
        );
    }
    for warning in reader.warnings {
        let _ = writeln!(text, "warning: the preview may lack series: {}", printable(&warning));
    }
    Ok(text)
}
