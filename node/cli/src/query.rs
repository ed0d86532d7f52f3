//! `granary query`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use ruler::backfill_client::date;
use serde::Deserialize;
use serde_json::Value;

use super::admin::{ApiResponse, Question};
use super::arguments::{NodeFlags, RowOutput, example};
use super::grid::{Grid, printable};
use super::partial::PartialFlag;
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

/// Run a PromQL query, and print the result as a table, JSON or CSV
#[derive(Parser)]
#[command(mut_args = times::explain, after_long_help = example(
    "  granary query 'count(up) by (tenant_id)'\n  \
     granary query --tenant=team-a --start=-1d --step=1h -o csv 'sum(up)'"
))]
pub(super) struct QueryFlags {
    /// PromQL expression
    query: String,
    /// Tenant [default: all]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Time of an instant query [default: now]
    #[arg(long, value_name = "TIME", conflicts_with = "start")]
    time: Option<String>,
    /// First time of a range query
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Its last time [default: now]
    #[arg(long, value_name = "TIME", requires = "start")]
    end: Option<String>,
    /// Time between its points [default: a 250th of the range]
    #[arg(long, value_name = "DURATION", requires = "start")]
    step: Option<String>,
    #[command(flatten)]
    partial: PartialFlag,
    #[command(flatten)]
    node: NodeFlags,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: RowOutput,
}

pub(super) fn run(flags: &QueryFlags, now_ms: i64) -> Result<(), CliError> {
    let tenant = flags.tenant.as_deref();
    if tenant == Some("") {
        return Err(CliError::Usage("--tenant is empty".to_owned()));
    }
    let question = match time_ms("start", flags.start.as_deref(), now_ms)? {
        Some(start_ms) => {
            let end_ms = time_ms("end", flags.end.as_deref(), now_ms)?.unwrap_or(now_ms);
            let step = ((end_ms - start_ms) / STEPS / 1_000).max(1).to_string();
            Question::below_api(&flags.node, &["query_range"])?
                .with("start", &seconds(start_ms))
                .with("end", &seconds(end_ms))
                .with("step", flags.step.as_ref().unwrap_or(&step))
        }
        None => {
            let time = time_ms("time", flags.time.as_deref(), now_ms)?.map(seconds);
            Question::below_api(&flags.node, &["query"])?.with_all("time", time)
        }
    };
    let question = question.with("query", &flags.query).with_all("tenant", tenant);
    let question = flags.partial.apply(question).in_form().waiting(RESPONSE_TIMEOUT);
    let (body, response): (_, Response) =
        question.text_and_answer().map_err(partial::naming_flag)?;
    let rows = rows(response.data);
    let unknown = tenant.filter(|tenant| rows.is_empty() && is_unknown(&flags.node, tenant));
    print(&match flags.output {
        RowOutput::Json => format!("{}\n", body.trim_end()),
        RowOutput::Csv => csv(rows),
        RowOutput::Table => table(rows),
    })?;
    if let Some(tenant) = unknown {
        eprintln!("note: the tenant {} has no series at any time", printable(tenant));
    }
    response.warnings.iter().for_each(|text| eprintln!("warning: {}", printable(text)));
    response.infos.iter().for_each(|text| eprintln!("note: {}", printable(text)));
    Ok(())
}

/// Whether the name of a tenant is probably a typo.
fn is_unknown(node: &NodeFlags, tenant: &str) -> bool {
    let names = Question::below_api(node, &["labels"]).and_then(|question| {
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
