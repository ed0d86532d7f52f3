//! `granary series ...`.

use std::collections::BTreeMap;

use api::query_api::deletion::ID_HEADER;
use clap::{Arg, ArgAction, ArgMatches, Command};
use proto::Labels;
use proto::codes::Code;
use query::functions::rfc3339;
use serde::Deserialize;

use super::admin::{ApiResponse, Question};
use super::arguments::{asks_a_node, example, group};
use super::cluster::is_confirmed;
use super::grid::{Grid, printable};
use super::{CliError, chosen, times};

#[derive(Deserialize)]
struct Preview {
    tenant: String,
    start_ms: Option<i64>,
    end_ms: i64,
    final_ms: i64,
    /// `None` if they are too many to count. Then `metrics` has their names.
    series: Option<usize>,
    active_series: Option<usize>,
    #[serde(default)]
    metrics: Vec<String>,
    examples: Vec<BTreeMap<String, String>>,
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    namespace: String,
    group: String,
    name: String,
}

#[derive(Deserialize)]
struct Deletion {
    request_id: String,
    tenant: String,
    selectors: Vec<String>,
    start_ms: Option<i64>,
    end_ms: i64,
    final_ms: i64,
    state: String,
    waits_for: Vec<String>,
    correction: Option<String>,
}

fn tenant(help: &'static str) -> Arg {
    Arg::new("tenant").long("tenant").value_name("NAME").help(help)
}

pub(super) fn command() -> Command {
    let switch = |arg: Arg| arg.action(ArgAction::SetTrue);
    let delete = asks_a_node(Command::new("delete"))
        .about("Hide the samples of some series at once, and erase them after --delete-delay")
        .args([
            Arg::new("SELECTOR").required(true).num_args(1..).help("Selectors of the series"),
            tenant("Tenant of the series").required(true),
            times::argument("start", "First time to delete [default: the earliest]"),
            times::argument("end", "Last time to delete, no later than now [default: now]"),
            Arg::new("tenant_label")
                .long("tenant-label")
                .value_name("BOOL")
                .value_parser(["true", "false"])
                .help(
                    "Whether tenant_id in a selector is the tenant, or else a label that was sent",
                ),
            switch(Arg::new("skip-delay").long("skip-delay"))
                .help("Start erasing at once; the deletion cannot be undone"),
            switch(Arg::new("dry-run").long("dry-run")).help("Only show what would be deleted"),
            switch(Arg::new("allow-empty").long("allow-empty"))
                .help("Delete even if queries find no series, such as from damaged blocks"),
            switch(Arg::new("yes").long("yes")).help("Skip confirmation"),
        ])
        .after_long_help(example("  granary series delete --tenant=team-a '{email=~\".+\"}'"));
    let ls = asks_a_node(Command::new("ls"))
        .about("List deletions of series, and what still has their samples")
        .arg(tenant("Show only the deletions of this tenant"))
        .after_long_help(example("  granary series ls --tenant=team-a"));
    let undo = asks_a_node(Command::new("undo"))
        .about("Take back a deletion or a correction that is still pending")
        .arg(Arg::new("ID").required(true).help("ID of the deletion, from `granary series ls`"))
        .after_long_help(example("  granary series undo 5d1f02aa00c4e1b7"));
    group("series", "Delete series, and undo or follow deletions", "  granary series ls")
        .subcommands([delete, ls, undo])
}

fn question(arguments: &ArgMatches, route: &str, names: &[&str]) -> Result<Question, CliError> {
    let mut question = Question::below_api(arguments, &["admin", "tsdb", route])?;
    for name in names {
        for value in arguments.get_many::<String>(name).into_iter().flatten() {
            let name = match *name {
                "SELECTOR" => "match[]",
                "ID" => "request_id",
                name => name,
            };
            question = question.with(name, value);
        }
    }
    Ok(question)
}

pub(super) fn text_of(arguments: &ArgMatches, now_ms: i64) -> Result<String, CliError> {
    match chosen(arguments) {
        ("delete", arguments) => delete(arguments, now_ms),
        ("undo", arguments) => {
            let question = question(arguments, "cancel_delete_request", &["ID"])?.in_form();
            question.response_header(ID_HEADER)?;
            let id = arguments.get_one::<String>("ID").map_or("", String::as_str);
            Ok(question.outcome(id, "the deletion is undone, and its samples are visible again"))
        }
        (_, arguments) => question(arguments, "delete_series", &["tenant"])?
            .ask(|all: &ApiResponse<Vec<Deletion>>| table(&all.data)),
    }
}

fn delete(arguments: &ArgMatches, now_ms: i64) -> Result<String, CliError> {
    let skips_delay = arguments.get_flag("skip-delay");
    let ask = || {
        let names = ["SELECTOR", "tenant", "tenant_label"];
        let mut question = question(arguments, "delete_series", &names)?;
        for name in ["start", "end"] {
            let Some(text) = arguments.get_one::<String>(name) else { continue };
            // By default it ends at the node's own time, which may be behind ours.
            if name == "end" && text == "now" {
                continue;
            }
            // The API accepts more times, such as 0.
            let time_ms = times::parse(text, now_ms);
            question = question.with(name, &time_ms.map_or_else(|| text.clone(), times::seconds));
        }
        Ok::<_, CliError>(question.with("skip_delay", &skips_delay.to_string()).in_form())
    };
    let preview = ask()?.with("dry_run", "true");
    if arguments.get_flag("dry-run") {
        return preview.ask(|found: &ApiResponse<Preview>| found.text(skips_delay));
    }
    let found: ApiResponse<Preview> = preview.answer_of()?;
    if found.data.series == Some(0)
        && !found.warnings.iter().any(|warning| is_about_own_series(warning))
        && !arguments.get_flag("allow-empty")
    {
        let (tenant, end) = (printable(&found.data.tenant), time(found.data.end_ms));
        return Err(CliError::Failed(format!(
            "no matching series of tenant {tenant} has samples in the range that ends at {end}; \
             nothing was deleted. --allow-empty erases what journals and damaged blocks may still \
             have"
        )));
    }
    eprint!("{}", found.text(skips_delay));
    if !arguments.get_flag("yes") && !is_confirmed()? {
        return Err(CliError::Failed("nothing was deleted; --yes skips the question".to_owned()));
    }
    let question = ask()?;
    let id = printable(&question.response_header(ID_HEADER)?);
    let next = match skips_delay {
        true => "`granary series ls` shows the progress of erasing".to_owned(),
        false => format!("undo it with `granary series undo {id}`"),
    };
    Ok(question.outcome(&id, &format!("deletion {id} has hidden the samples; {next}")))
}

/// A deletion does not reach other stores, so their warnings do not make its preview incomplete.
fn is_about_own_series(warning: &str) -> bool {
    !Code::NotDeleted.is_in(warning)
}

fn time(ms: i64) -> String {
    rfc3339(ms.div_euclid(1000))
}

impl ApiResponse<Preview> {
    fn text(&self, skips_delay: bool) -> String {
        let Preview { tenant, start_ms, end_ms, final_ms, metrics, examples, rules, .. } =
            &self.data;
        let series = self.data.series.map_or("very many".to_owned(), |count| count.to_string());
        let from = start_ms.map(|ms| format!(" from {}", time(ms))).unwrap_or_default();
        let mut text = format!(
            "This deletes the samples of {series} series of tenant {}{from} until {}:\n",
            printable(tenant),
            time(*end_ms)
        );
        for labels in examples.iter().filter_map(|pairs| Labels::from_pairs(pairs).ok()) {
            text += &format!("  {}\n", printable(&labels.to_string()));
        }
        match self.data.series {
            Some(count) if count > examples.len() => {
                text += &format!("  and {} more\n", count - examples.len());
            }
            Some(_) => {}
            None => {
                let metrics = printable(&metrics.join(", "));
                text +=
                    &format!("  more than one query can list (--query.max-bytes), of {metrics}\n");
                text += "Later samples are kept: stop the sender or add a relabel rule first.\n";
            }
        }
        if !rules.is_empty() {
            text += "These rules read them. Their results stay, unless a selector matches those:\n";
        }
        for Rule { namespace, group, name } in rules {
            text += &format!("  {}\n", printable(&format!("{name} in {namespace}/{group}")));
        }
        if let Some(active_series @ 1..) = self.data.active_series {
            text += &format!(
                "{active_series} matching series had samples in the last two minutes. Later samples \
                 are kept, with their labels:\nstop the sender or add a relabel rule first.\n"
            );
        }
        for warning in &self.warnings {
            let meaning = if is_about_own_series(warning) { "more series may match: " } else { "" };
            text += &format!("warning: {meaning}{}\n", printable(warning));
        }
        text + &match skips_delay {
            true => "The deletion cannot be undone.\n".to_owned(),
            false => format!("The deletion can be undone until {}.\n", time(*final_ms)),
        }
    }
}

fn table(deletions: &[Deletion]) -> String {
    if deletions.is_empty() {
        return "no series have been deleted\n".to_owned();
    }
    let mut grid = Grid::new(&["ID", "TENANT", "STATE", "UNDO UNTIL", "START", "END", "SELECTORS"]);
    let mut waits = String::new();
    for deletion in deletions {
        let Deletion { request_id: id, tenant, state, .. } = deletion;
        let state = match deletion.correction.as_deref() {
            Some("staging") if state == "undone" => continue,
            Some("staging") => &format!("{state} (unfinished correction)"),
            Some("replacing") => &format!("{state} (correction)"),
            Some(_) => &format!("{state} (undone correction)"),
            None => state,
        };
        let can_undo = ["pending", "pending (correction)"].contains(&state.as_str());
        let undo = if can_undo { time(deletion.final_ms) } else { String::new() };
        let times = [deletion.start_ms.map(time).unwrap_or_default(), time(deletion.end_ms)];
        let cells = [id.clone(), tenant.clone(), state.clone(), undo].into_iter().chain(times);
        grid.row(cells.chain([deletion.selectors.join(" or ")]).collect());
        if !deletion.waits_for.is_empty() {
            waits += &format!("\n{} waits for:\n", printable(id));
        }
        deletion.waits_for.iter().for_each(|what| waits += &format!("- {}\n", printable(what)));
    }
    grid.render() + &waits
}
