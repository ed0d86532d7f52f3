//! `granary pairs`.

use clap::{Arg, ArgAction, ArgMatches, Command};
use serde::Deserialize;

use super::CliError;
use super::admin::Question;
use super::command::{asks_a_node, example};
use super::grid::{Grid, printable};
use crate::http::overview::pairs::{PairRow, PairState, Saving, TenantPairs};

#[derive(Deserialize)]
struct Pairs {
    time_ms: i64,
    nodes_missing: usize,
    #[serde(default)]
    warnings: Vec<String>,
    tenants: Vec<TenantPairs>,
    savings_error: Option<String>,
}

pub(super) fn command() -> Command {
    asks_a_node(Command::new("pairs"))
        .about("Show the elected server of each HA pair, or what an election would save")
        .args([
            Arg::new("tenant").long("tenant").value_name("NAME").help("Show only this tenant"),
            Arg::new("no-savings")
                .long("no-savings")
                .action(ArgAction::SetTrue)
                .help("Skip the estimate, which reads the labels of all series in memory"),
        ])
        .after_long_help(example("  granary pairs --tenant=team-a"))
}

pub(super) fn text_of(arguments: &ArgMatches) -> Result<String, CliError> {
    let tenant = arguments.get_one::<String>("tenant").map_or("", String::as_str);
    let savings = (!arguments.get_flag("no-savings")).to_string();
    Question::get(arguments, &["pairs"])?.with("tenant", tenant).with("savings", &savings).ask(text)
}

fn text(all: &Pairs) -> String {
    let mut text = table(all);
    text.extend(warnings(all).iter().map(|line| format!("warning: {}\n", printable(line))));
    text.extend(all.tenants.iter().filter_map(|row| Some(advice(row, row.saving.as_ref()?))));
    text
}

fn table(all: &Pairs) -> String {
    if all.tenants.iter().all(|row| row.pairs.is_empty()) {
        return "no HA pair has an elected server\n".to_owned();
    }
    let headings = ["TENANT", "PAIR", "STATE", "ELECTED", "STANDBYS", "SWITCHES", "LAST SWITCH"];
    let mut grid = Grid::new(&headings);
    for row in &all.tenants {
        for pair in &row.pairs {
            let standbys = pair.standbys.iter();
            let standbys = standbys.map(|it| server(&it.name, it.last_request_ms, all.time_ms));
            grid.row(vec![
                row.tenant.clone(),
                pair.name.escape_debug().to_string(),
                state(pair),
                server(&pair.elected, pair.last_request_ms, all.time_ms),
                Vec::from_iter(standbys).join(", "),
                pair.switches.to_string(),
                pair.last_switch_ms.map(|ms| ago(all.time_ms - ms)).unwrap_or_default(),
            ]);
        }
    }
    grid.render()
}

fn state(pair: &PairRow) -> String {
    let successor = pair.successor.as_deref().unwrap_or_default().escape_debug();
    match pair.state {
        PairState::StoredOnce => "stored once".to_owned(),
        PairState::Switching => format!("switching to {successor}"),
        PairState::StoredTwice => "stored twice".to_owned(),
        PairState::TargetMissing => "target missing".to_owned(),
        PairState::Unknown => "?".to_owned(),
    }
}

/// Escapes also cover the characters that reverse the direction of a line.
fn server(name: &str, last_request_ms: Option<i64>, now_ms: i64) -> String {
    let last = last_request_ms.map_or("no request".to_owned(), |ms| ago(now_ms - ms));
    format!("{} ({last})", name.escape_debug())
}

fn ago(ms: i64) -> String {
    match ms.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds}s ago"),
        seconds @ 120..7_200 => format!("{}m ago", seconds / 60),
        seconds => format!("{}h ago", seconds / 3_600),
    }
}

fn warnings(all: &Pairs) -> Vec<String> {
    let mut lines = Vec::new();
    for TenantPairs { tenant, pairs, doubled, .. } in &all.tenants {
        for PairRow { name, problems, .. } in pairs {
            lines.extend(problems.iter().map(|it| format!("HA pair {name:?} of {tenant}: {it}")));
        }
        lines.extend(doubled.iter().map(|it| {
            format!("{tenant}, {} ({}): {}", ago(all.time_ms - it.last_ms), it.reason, it.message)
        }));
    }
    if all.nodes_missing > 0 {
        let nodes = all.nodes_missing;
        lines
            .push(format!("nodes that did not respond, and may have stored both servers: {nodes}"));
    }
    lines.extend(all.savings_error.iter().map(|error| format!("no estimate of savings: {error}")));
    lines.extend(all.warnings.iter().cloned());
    lines
}

fn advice(row: &TenantPairs, saving: &Saving) -> String {
    let Saving { series, series_saved, limits, obstacle, .. } = saving;
    let although = if row.accept_ha_samples { ", although it has accept_ha_samples" } else { "" };
    let mut lines = vec![format!(
        "{} stores HA pairs twice{although}. Storing them once would save about {series_saved} of \
         its {series} series ({:.0}%).",
        row.tenant,
        100.0 * *series_saved as f64 / (*series).max(1) as f64
    )];
    lines.extend(obstacle.iter().map(|obstacle| format!("Do not switch it on yet: {obstacle}.")));
    if let Some(limits) = limits {
        lines.push("Read docs/how-to/ha-pairs.md, and add this to the limits file:".to_owned());
        lines.extend(limits.lines().map(str::to_owned));
    }
    "\n".to_owned() + &String::from_iter(lines.iter().map(|line| printable(line) + "\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pairs_problems_and_savings_are_shown_with_harmless_names() {
        let pair = json!({
            "name": "e\u{1b}[2J\u{202e}", "state": "stored_twice", "elected": "a\n",
            "last_request_ms": 599_000, "switches": 3, "switches_last_hour": 1,
            "last_switch_ms": 0, "problems": ["no\u{7} twin"],
            "standbys": [{"name": "b", "last_request_ms": 590_000, "differs": true}],
        });
        let doubled = json!({
            "kind": "doubled", "reason": "not_twins", "count": 2, "last_ms": 595_000, "message": "why",
        });
        let saving = json!({
            "series": 210, "series_saved": 100, "ha_replica_label": "r", "limits": "write:\n  x\n",
        });
        let all = json!({"time_ms": 600_000, "nodes_missing": 0, "tenants": [
            {"tenant": "t", "accept_ha_samples": true, "pairs": [pair], "doubled": [doubled]},
            {"tenant": "u", "accept_ha_samples": false, "pairs": [], "doubled": [], "saving": saving},
        ]});
        let wanted = r#"TENANT  PAIR                STATE         ELECTED       STANDBYS     SWITCHES  LAST SWITCH
t       e\u{1b}[2J\u{202e}  stored twice  a\n (1s ago)  b (10s ago)  3         10m ago
warning: HA pair "e\u{1b}[2J\u{202e}" of t: no? twin
warning: t, 5s ago (not_twins): why

u stores HA pairs twice. Storing them once would save about 100 of its 210 series (48%).
Read docs/how-to/ha-pairs.md, and add this to the limits file:
write:
  x
"#;
        assert_eq!(text(&serde_json::from_value(all).unwrap()), wanted);
    }
}
