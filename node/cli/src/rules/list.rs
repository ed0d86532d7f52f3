//! `granary rules ls`.

use api::responses::rules::RuleGroups;
use clap::Args;
use ruler::status::{GroupStatus, RuleKind};

use crate::CliError;
use crate::admin::{ApiResponse, Question};
use crate::arguments::{AdminFlags, example};
use crate::grid::{Grid, printable};

/// List the groups with their evaluators, errors and late senders
#[derive(Args)]
#[command(after_long_help = example("  granary rules ls --tenant=team-a"))]
pub(crate) struct RuleListFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Show only this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

pub(super) fn text_of(flags: &RuleListFlags) -> Result<String, CliError> {
    // The list shows which groups lack an evaluator.
    Question::below_api(&flags.admin, &["rules"])?
        .with("exclude_alerts", "true")
        .with("partial_response", "true")
        .with_all("tenant", &flags.tenant)
        .ask(flags.admin.output, table)
}

fn table(answer: &ApiResponse<RuleGroups>) -> String {
    let mut grid =
        Grid::new(&["TENANT", "GROUP", "RULES", "FIRING", "EVALUATOR", "LAST", "NAMESPACE"]);
    let mut remarks = answer.warnings.clone();
    for group in &answer.data.groups {
        let GroupStatus { tenant, name, rules, .. } = group;
        let firing = rules
            .iter()
            .filter(
                |rule| matches!(&rule.kind, RuleKind::Alerting { state, .. } if state == "firing"),
            )
            .count();
        let last = Some(&group.last_evaluation).filter(|time| !time.starts_with("0001"));
        grid.row(vec![
            tenant.clone(),
            name.clone(),
            rules.len().to_string(),
            firing.to_string(),
            group.evaluator.clone(),
            last.cloned().unwrap_or_default(),
            group.file.clone(),
        ]);
        remarks.extend(troubles(group).map(|trouble| format!("{tenant}, {name}: {trouble}")));
    }
    let table = if answer.data.groups.is_empty() { "no rules\n".to_owned() } else { grid.render() };
    table + &remarks.iter().map(|remark| printable(remark) + "\n").collect::<String>()
}

fn troubles(group: &GroupStatus) -> impl Iterator<Item = String> {
    let waits = (!group.waits_for.is_empty()).then(|| format!("waits: {}", group.waits_for));
    let late = (group.data_lag > 0.0)
        .then(|| format!("{} s of data were missing for {:?}", group.data_lag, group.late_labels));
    let unsent = group
        .lacks_alertmanager
        .then(|| format!("{} has no Alertmanager for its alerts", group.evaluator));
    let failed = group.rules.iter().filter(|rule| !rule.last_error.is_empty());
    waits
        .into_iter()
        .chain(late)
        .chain(unsent)
        .chain(failed.map(|rule| format!("{}: {}", rule.name, rule.last_error)))
}
