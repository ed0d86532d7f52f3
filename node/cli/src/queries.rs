//! `granary queries ...`.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use query::syntax::{duration_text, parse};
use serde::Deserialize;
use telemetry::tracking::top::TopQuery;
use telemetry::tracking::{ActiveQuery, Description};

use super::admin::Question;
use super::arguments::{asks_a_node, example, group};
use super::grid::{Grid, printable};
use super::{CliError, chosen};

/// The values of `--by`, and the lists that they choose.
const ORDERS: [(&str, &str); 5] = [
    ("time", "topBySumDuration"),
    ("cpu", "topBySumCpu"),
    ("average", "topByAvgDuration"),
    ("memory", "topByAvgMemoryUsage"),
    ("count", "topByCount"),
];
const WHO: [&str; 5] = ["TENANT", "USER", "DASHBOARD", "PANEL", "QUERY"];

#[derive(Deserialize)]
struct Active {
    data: Vec<ActiveQuery>,
    total: usize,
    nodes_missing: usize,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Top {
    nodes_missing: usize,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(flatten)]
    lists: serde_json::Map<String, serde_json::Value>,
}

fn list(name: &'static str) -> Command {
    asks_a_node(Command::new(name)).args([
        Arg::new("tenant")
            .long("tenant")
            .value_name("NAME")
            .help("Show only the queries of this tenant"),
        Arg::new("dashboard")
            .long("dashboard")
            .value_name("UID")
            .help("Show only the queries of this Grafana dashboard"),
        Arg::new("panel")
            .long("panel")
            .value_name("ID")
            .help("Show only the queries of this Grafana panel"),
    ])
}

pub(super) fn command() -> Command {
    let ls = list("ls")
        .about("List the queries that are running or waiting on any node")
        .after_long_help(example("  granary queries ls --tenant=team-a"));
    let by = Arg::new("by")
        .long("by")
        .value_name("MEASURE")
        .help("What to sort by; time and cpu are totals over all runs");
    let top = list("top")
        .about("List the most expensive recent queries of all nodes")
        .args([
            by.value_parser(PossibleValuesParser::new(ORDERS.map(|(name, _)| name)))
                .default_value("time"),
            Arg::new("since")
                .long("since")
                .value_name("DURATION")
                .help("How far to look back, at most 1h")
                .default_value("10m"),
            Arg::new("limit")
                .long("limit")
                .value_name("COUNT")
                .help("How many queries to list")
                .default_value("20"),
        ])
        .after_long_help(example("  granary queries top --dashboard=k8s-pods --panel=7"));
    let cancel = asks_a_node(Command::new("cancel"))
        .about("Cancel a running query on whichever node runs it")
        .arg(Arg::new("ID").required(true).help("ID of the query, from `granary queries ls`"))
        .after_long_help(example("  granary queries cancel 5d1f02aa00c4e1b7"));
    group("queries", "Find and cancel expensive queries", "  granary queries top")
        .subcommands([ls, top, cancel])
}

pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    let (name, arguments) = chosen(arguments);
    let value = |name| arguments.get_one::<String>(name).map_or("", String::as_str);
    if name == "cancel" {
        let question = Question::post(arguments, &["queries", value("ID"), "cancel"])?;
        return question.ask(|query: &ActiveQuery| format!("canceled {}\n", one_line(&query.of)));
    }
    let route = if name == "ls" { "active_queries" } else { "top_queries" };
    let mut question = Question::below_api(arguments, &["status", route])?;
    for filter in ["tenant", "dashboard", "panel"] {
        question = question.with(filter, value(filter));
    }
    if name == "ls" {
        return question.ask(active_table);
    }
    let order = ORDERS.iter().find(|(name, _)| *name == value("by")).unwrap_or(&ORDERS[0]).1;
    let question = question.with("maxLifetime", value("since")).with("topN", value("limit"));
    question.ask(|top: &Top| top_table(top, order))
}

/// The query on one line, as `blocked_queries` matches it.
fn one_line(of: &Description) -> String {
    let text = parse(&of.query).map_or_else(|_| of.query.clone(), |expr| expr.to_string());
    match of.api.as_str() {
        "query" | "query_range" => printable(&text),
        api => printable(format!("{api}: {text}").trim_end_matches([':', ' '])),
    }
}

fn with_who(mut cells: Vec<String>, of: &Description) -> Vec<String> {
    cells.extend([of.tenants_text(), of.user.clone(), of.dashboard.clone(), of.panel.clone()]);
    cells.push(one_line(of));
    cells
}

fn seconds(seconds: f64) -> String {
    format!("{seconds:.2}s")
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1}MiB", bytes as f64 / f64::from(1 << 20))
}

fn range(ms: u64) -> String {
    if ms == 0 { String::new() } else { duration_text((ms / 1000 * 1000) as i64) }
}

fn missing_note(nodes: usize, warnings: &[String]) -> String {
    let of_nodes = (nodes > 0)
        .then(|| format!("the queries of {nodes} nodes that did not respond are missing"));
    of_nodes.iter().chain(warnings).map(|text| format!("warning: {}\n", printable(text))).collect()
}

fn active_table(active: &Active) -> String {
    let own = ["ID", "NODE", "STATE", "TIME", "CPU", "MEMORY", "RANGE"];
    let mut grid = Grid::new(&[&own[..], &WHO].concat());
    for query in &active.data {
        let cells = vec![
            query.id.clone(),
            query.node.clone(),
            query.state.clone(),
            seconds(query.seconds),
            seconds(query.cpu_seconds),
            mebibytes(query.memory_bytes),
            range(query.end.unwrap_or(0).abs_diff(query.start.unwrap_or(0))),
        ];
        grid.row(with_who(cells, &query.of));
    }
    let text = match active.total.saturating_sub(active.data.len()) {
        _ if active.data.is_empty() => "no query is running\n".to_owned(),
        0 => grid.render(),
        more => format!("{}and {more} newer queries\n", grid.render()),
    };
    text + &missing_note(active.nodes_missing, &active.warnings)
}

fn top_table(top: &Top, order: &str) -> String {
    let rows = top.lists.get(order).and_then(|rows| Vec::<TopQuery>::deserialize(rows).ok());
    let rows = rows.unwrap_or_default();
    let own = ["COUNT", "FAILED", "TIME", "AVERAGE", "CPU", "MEMORY", "RANGE"];
    let mut grid = Grid::new(&[&own[..], &WHO].concat());
    for query in &rows {
        let cells = vec![
            query.count.to_string(),
            query.failures.to_string(),
            seconds(query.sum_duration_seconds),
            seconds(query.avg_duration_seconds),
            seconds(query.sum_cpu_seconds),
            mebibytes(query.avg_memory_bytes),
            range(query.time_range_seconds.saturating_mul(1000)),
        ];
        grid.row(with_who(cells, &query.of));
    }
    let text = if rows.is_empty() {
        "no such query has ended in that time; `granary queries ls` lists those that are running\n"
            .into()
    } else {
        grid.render()
    };
    text + &missing_note(top.nodes_missing, &top.warnings)
}
