//! `granary queries ...`.

use api::responses::queries::{ActiveQueries, Coverage, TopQueries};
use clap::{Args, Subcommand, ValueEnum};
use query::syntax::{duration_text, parse};
use telemetry::tracking::{ActiveQuery, Description};

use super::CliError;
use super::admin::Question;
use super::arguments::{AdminFlags, example};
use super::grid::{Grid, printable};

const WHO: [&str; 5] = ["TENANT", "USER", "DASHBOARD", "PANEL", "QUERY"];

/// Find and cancel expensive queries
#[derive(Subcommand)]
#[command(after_long_help = example("  granary queries top"))]
pub(super) enum QueriesCommand {
    /// List the queries that are running or waiting on any node
    #[command(after_long_help = example("  granary queries ls --tenant=team-a"))]
    Ls(ListFlags),
    /// List the most expensive recent queries of all nodes
    #[command(after_long_help = example("  granary queries top --dashboard=k8s-pods --panel=7"))]
    Top {
        #[command(flatten)]
        list: ListFlags,
        /// What to sort by; time and cpu are totals over all runs
        #[arg(long, value_name = "MEASURE", default_value = "time")]
        by: Measure,
        /// How far to look back, at most 1h
        #[arg(long, value_name = "DURATION", default_value = "10m")]
        since: String,
        /// How many queries to list
        #[arg(long, value_name = "COUNT", default_value = "20")]
        limit: String,
    },
    /// Cancel a running query on whichever node runs it
    #[command(after_long_help = example("  granary queries cancel 5d1f02aa00c4e1b7"))]
    Cancel {
        #[command(flatten)]
        admin: AdminFlags,
        /// ID of the query, from `granary queries ls`
        id: String,
    },
}

#[derive(Args)]
pub(super) struct ListFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Show only the queries of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Show only the queries of this Grafana dashboard
    #[arg(long, value_name = "UID")]
    dashboard: Option<String>,
    /// Show only the queries of this Grafana panel
    #[arg(long, value_name = "ID")]
    panel: Option<String>,
}

impl ListFlags {
    fn question(&self, route: &str) -> Result<Question, CliError> {
        Ok(Question::below_api(&self.admin, &["status", route])?
            .with_all("tenant", &self.tenant)
            .with_all("dashboard", &self.dashboard)
            .with_all("panel", &self.panel))
    }
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Measure {
    Time,
    Cpu,
    Average,
    Memory,
    Count,
}

pub(super) fn text_of(command: QueriesCommand) -> Result<String, CliError> {
    match command {
        QueriesCommand::Ls(list) => {
            list.question("active_queries")?.ask(list.admin.output, active_table)
        }
        QueriesCommand::Top { list, by, since, limit } => (list.question("top_queries")?)
            .with("maxLifetime", &since)
            .with("topN", &limit)
            .ask(list.admin.output, |top: &TopQueries| top_table(top, by)),
        QueriesCommand::Cancel { admin, id } => {
            Question::post(&admin, &["queries", &id, "cancel"])?
                .ask(admin.output, |query: &ActiveQuery| {
                    format!("canceled {}\n", one_line(&query.of))
                })
        }
    }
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

fn missing_note(Coverage { nodes_missing: nodes, warnings, .. }: &Coverage) -> String {
    let of_nodes = (*nodes > 0)
        .then(|| format!("the queries of {nodes} nodes that did not respond are missing"));
    of_nodes.iter().chain(warnings).map(|text| format!("warning: {}\n", printable(text))).collect()
}

fn active_table(active: &ActiveQueries) -> String {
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
    text + &missing_note(&active.coverage)
}

fn top_table(top: &TopQueries, by: Measure) -> String {
    let order = match by {
        Measure::Time => "topBySumDuration",
        Measure::Cpu => "topBySumCpu",
        Measure::Average => "topByAvgDuration",
        Measure::Memory => "topByAvgMemoryUsage",
        Measure::Count => "topByCount",
    };
    let rows = top.lists.get(order).map_or(&[][..], Vec::as_slice);
    let own = ["COUNT", "FAILED", "TIME", "AVERAGE", "CPU", "MEMORY", "RANGE"];
    let mut grid = Grid::new(&[&own[..], &WHO].concat());
    for query in rows {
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
    text + &missing_note(&top.coverage)
}
