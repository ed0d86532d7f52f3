//! `granary rules ls`.

use std::collections::BTreeMap;

use clap::{Arg, ArgMatches, Command};
use serde::Deserialize;

use crate::CliError;
use crate::admin::Question;
use crate::arguments::{asks_a_node, example};
use crate::grid::{Grid, printable};

#[derive(Deserialize)]
struct RulesResponse {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Data {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    tenant: String,
    file: String,
    name: String,
    evaluator: String,
    last_evaluation: String,
    data_lag: f64,
    late_labels: BTreeMap<String, String>,
    waits_for: String,
    lacks_alertmanager: bool,
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    name: String,
    state: String,
    last_error: String,
}

pub(super) fn command() -> Command {
    asks_a_node(Command::new("ls"))
        .about("List the groups with their evaluators, errors and late senders")
        .arg(Arg::new("tenant").long("tenant").value_name("NAME").help("Show only this tenant"))
        .after_long_help(example("  granary rules ls --tenant=team-a"))
}

pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    // The list shows which groups lack an evaluator.
    let mut question = Question::below_api(arguments, &["rules"])?
        .with("exclude_alerts", "true")
        .with("partial_response", "true");
    if let Some(tenant) = arguments.get_one::<String>("tenant") {
        question = question.with("tenant", tenant);
    }
    question.ask(table)
}

fn table(answer: &RulesResponse) -> String {
    let mut grid =
        Grid::new(&["TENANT", "GROUP", "RULES", "FIRING", "EVALUATOR", "LAST", "NAMESPACE"]);
    let mut remarks = answer.warnings.clone();
    for group in &answer.data.groups {
        let Group { tenant, name, rules, .. } = group;
        let firing = rules.iter().filter(|rule| rule.state == "firing").count();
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

fn troubles(group: &Group) -> impl Iterator<Item = String> {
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
