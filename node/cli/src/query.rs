//! `granary query`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use ruler::backfill_client::date;
use serde::Deserialize;
use serde_json::Value;

use super::admin::{ApiResponse, Question};
use super::arguments::{example, node_arguments, output};
use super::grid::{Grid, printable};
use super::times::{self, seconds, time_ms};
use super::{CliError, notation, partial, print};

/// The node's `--query.timeout` ends a query earlier.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3_600);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Points of a series without `--step`.
const STEPS: i64 = 250;
const HEADINGS: [&str; 3] = ["series", "time", "value"];

#[derive(Deserialize)]
struct Response {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    infos: Vec<String>,
}

type Point = (f64, Value);

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Vector(Vec<Series>),
    Matrix(Vec<Series>),
    Scalar(Point),
    String(Point),
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    value: Option<Point>,
    histogram: Option<Point>,
    #[serde(default)]
    values: Vec<Point>,
    #[serde(default)]
    histograms: Vec<Point>,
}

pub(super) fn command() -> Command {
    let arguments = [
        Arg::new("QUERY").required(true).help("PromQL expression"),
        Arg::new("tenant").long("tenant").value_name("NAME").help("Tenant [default: all]"),
        times::argument("time", "Time of an instant query [default: now]").conflicts_with("start"),
        times::argument("start", "First time of a range query"),
        times::argument("end", "Its last time [default: now]").requires("start"),
        Arg::new("step")
            .long("step")
            .value_name("DURATION")
            .requires("start")
            .help("Time between its points [default: a 250th of the range]"),
        partial::argument(),
    ];
    Command::new("query")
        .about("Run a PromQL query, and print the result as a table, JSON or CSV")
        .args(arguments)
        .args(node_arguments())
        .arg(output(&["table", "json", "csv"]))
        .after_long_help(example(
            "  granary query 'count(up) by (tenant_id)'\n  \
             granary query --tenant=team-a --start=-1d --step=1h -o csv 'sum(up)'",
        ))
}

pub(super) fn run(arguments: &ArgMatches, now_ms: i64) -> Result<(), CliError> {
    let text = |name: &str| arguments.get_one::<String>(name).cloned();
    let time = |name: &str| time_ms(arguments, name, now_ms);
    if text("tenant").is_some_and(|tenant| tenant.is_empty()) {
        return Err(CliError::Usage("--tenant is empty".to_owned()));
    }
    let mut form = vec![("query", text("QUERY")), ("tenant", text("tenant"))];
    let start_ms = time("start")?;
    if let Some(start_ms) = start_ms {
        let end_ms = time("end")?.unwrap_or(now_ms);
        let step = text("step").unwrap_or(((end_ms - start_ms) / STEPS / 1_000).max(1).to_string());
        let range = [("start", seconds(start_ms)), ("end", seconds(end_ms)), ("step", step)];
        form.extend(range.map(|(name, value)| (name, Some(value))));
    }
    form.push(("time", time("time")?.map(seconds)));
    let path = if start_ms.is_some() { "query_range" } else { "query" };
    let mut question = Question::below_api(arguments, &[path])?;
    for (name, value) in form.iter().filter_map(|(name, value)| Some((name, value.as_ref()?))) {
        question = question.with(name, value);
    }
    let question = partial::apply(arguments, question).in_form().waiting(RESPONSE_TIMEOUT);
    let (body, response): (_, Response) =
        question.text_and_answer().map_err(partial::naming_flag)?;
    let rows = rows(response.data);
    let unknown = text("tenant").filter(|tenant| rows.is_empty() && is_unknown(arguments, tenant));
    print(&match text("output").as_deref() {
        Some("json") => format!("{}\n", body.trim_end()),
        Some("csv") => csv(rows),
        _ => table(rows),
    })?;
    if let Some(tenant) = unknown {
        eprintln!("note: the tenant {} has no series at any time", printable(&tenant));
    }
    response.warnings.iter().for_each(|text| eprintln!("warning: {}", printable(text)));
    response.infos.iter().for_each(|text| eprintln!("note: {}", printable(text)));
    Ok(())
}

/// Whether the name of a tenant is probably a typo.
fn is_unknown(arguments: &ArgMatches, tenant: &str) -> bool {
    let names = Question::below_api(arguments, &["labels"]).and_then(|question| {
        let question = question.with("tenant", tenant).with("limit", "1");
        question.waiting(LOOKUP_TIMEOUT).answer_of::<ApiResponse<Vec<String>>>()
    });
    names.is_ok_and(|names| names.data.is_empty() && names.warnings.is_empty())
}

fn rows(data: Data) -> Vec<[String; 3]> {
    let all = match data {
        Data::Vector(all) | Data::Matrix(all) => all,
        Data::Scalar(point) => return vec![row("scalar", point)],
        Data::String((time, text)) => return vec![row("string", (time, text.to_string().into()))],
    };
    let mut rows = Vec::new();
    for Series { metric, value, histogram, values, histograms } in all {
        let series = notation::series(metric.iter().map(|(name, value)| (&**name, &**value)));
        let mut points = [values, histograms].concat();
        points.extend(value.into_iter().chain(histogram));
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        rows.extend(points.into_iter().map(|point| row(&series, point)));
    }
    rows
}

fn row(series: &str, (time_s, value): Point) -> [String; 3] {
    let time_ms = (time_s * 1e3).round() as i64;
    let time = match time_ms.rem_euclid(1_000) {
        0 => date(time_ms),
        ms => date(time_ms).replace('Z', &format!(".{ms:03}Z")),
    };
    let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    [notation::escaped(series), time, notation::escaped(&value)]
}

fn table(rows: Vec<[String; 3]>) -> String {
    if rows.is_empty() {
        return "no series\n".to_owned();
    }
    let mut grid = Grid::new(&["SERIES", "TIME", "VALUE"]);
    rows.into_iter().for_each(|row| grid.row(row.into()));
    grid.render()
}

/// A series is one cell, so a spreadsheet takes no label for a number, a date or a formula.
fn csv(rows: Vec<[String; 3]>) -> String {
    let mut text = format!("{}\n", HEADINGS.join(","));
    for row in rows {
        text += &format!("{}\n", row.map(csv_cell).join(","));
    }
    text
}

pub(super) fn csv_cell(cell: String) -> String {
    match cell.contains([',', '"', '\r', '\n']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell.trim_start_matches('+').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_cell_is_a_formula_and_labels_stay_text() {
        let matrix = json!([{
            "metric": {"__name__": "=1+1", "v": "1.10"},
            "values": [[2, "+Inf"]],
            "histograms": [[1.5, {"count": "1"}]],
        }]);
        for (kind, result, expected) in [
            (
                "matrix",
                matrix,
                r#""{""=1+1"",v=""1.10""}",1970-01-01T00:00:01.500Z,"{""count"":""1""}"
"{""=1+1"",v=""1.10""}",1970-01-01T00:00:02Z,Inf"#,
            ),
            ("vector", json!([{"metric": {}, "value": [0, "-1"]}]), "{},1970-01-01T00:00:00Z,-1"),
            (
                "vector",
                json!([{"metric": {"v": "\u{1b}[2J\u{9b}"}, "value": [0, "1"]}]),
                r#""{v=""\u001b[2J\u009b""}",1970-01-01T00:00:00Z,1"#,
            ),
            ("string", json!([0, "=A1"]), r#"string,1970-01-01T00:00:00Z,"""=A1""""#),
        ] {
            let data = serde_json::from_value(json!({"resultType": kind, "result": result}));
            assert_eq!(csv(rows(data.unwrap())), format!("series,time,value\n{expected}\n"));
        }
    }
}
