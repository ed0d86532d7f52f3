//! `granary usage`.

use std::time::Duration;

use api::query_api::usage::preview::Preview;
use api::query_api::usage::{Row, Totals, UsageReport};
use clap::Args;
use proto::labels::METRIC_NAME;
use ruler::backfill_client::date;

use super::admin::{ApiResponse, Question};
use super::arguments::{NodeFlags, RowOutput, example};
use super::grid::{Grid, printable};
use super::partial::PartialFlag;
use super::times::{self, seconds, time_ms};
use super::{CliError, notation, partial, print};

/// The node's `--query.timeout` ends a report earlier.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3_600);
const CSV_HEADINGS: &str = "tenant,value,active_series,memory_bytes,block_series,bytes,\
    uncompacted_bytes,downsampled_bytes,last_query,rules\n";

/// Show what series cost, who reads them, and what a rule would save
#[derive(Args)]
#[command(mut_args = times::explain, after_long_help = example(
    "  granary usage --unused=30d\n  \
     granary usage --tenant=team-a --keep=7d '{__name__=~\"debug_.*\"}'"
))]
pub(super) struct UsageFlags {
    /// Only the series that match [default: all]
    selector: Option<String>,
    /// Tenant [default: all]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// tenant, metric or a label's name [default: metric]
    #[arg(long, value_name = "WHAT")]
    by: Option<String>,
    /// Only metrics that nothing has read, or not for this long
    #[arg(long, value_name = "AGE", require_equals = true)]
    unused: Option<Option<String>>,
    /// Order of rows
    #[arg(long, value_name = "ORDER", value_parser = ["bytes", "series", "read", "name"])]
    sort: Option<String>,
    /// Most rows [default: 20 in a table, otherwise 100000]
    #[arg(long, value_name = "ROWS")]
    limit: Option<String>,
    /// Only samples from this time
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Only samples before this time
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Preview a retention for the selector
    #[arg(long, value_name = "PERIOD", requires = "selector")]
    keep: Option<String>,
    /// Preview a rule that drops these series
    #[arg(long, requires = "selector", conflicts_with = "keep")]
    drop: bool,
    #[command(flatten)]
    partial: PartialFlag,
    #[command(flatten)]
    node: NodeFlags,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: RowOutput,
}

pub(super) fn run(flags: &UsageFlags, now_ms: i64) -> Result<(), CliError> {
    if flags.output == RowOutput::Csv && (flags.drop || flags.keep.is_some()) {
        return Err(CliError::Usage("a preview is a table or JSON, not CSV".to_owned()));
    }
    let mut question = Question::below_api(&flags.node, &["status", "usage"])?;
    let limit = if flags.output == RowOutput::Table { "20" } else { "0" };
    for (flag, name, text) in [
        ("tenant", "tenant", flags.tenant.as_deref()),
        ("by", "by", flags.by.as_deref()),
        ("sort", "sort", flags.sort.as_deref()),
        ("limit", "limit", flags.limit.as_deref().or(Some(limit))),
        ("keep", "keep", flags.keep.as_deref()),
        ("SELECTOR", "match[]", flags.selector.as_deref()),
        ("unused", "unused_for", flags.unused.as_ref().and_then(Option::as_deref)),
    ] {
        if text == Some("") {
            return Err(CliError::Usage(format!("{flag} is empty")));
        }
        question = question.with_all(name, text);
    }
    let question = (flags.partial.apply(question))
        .with_all("start", time_ms("start", flags.start.as_deref(), now_ms)?.map(seconds))
        .with_all("end", time_ms("end", flags.end.as_deref(), now_ms)?.map(seconds))
        .with("unused", &flags.unused.is_some().to_string())
        .with("drop", &flags.drop.to_string());
    let (body, response): (_, ApiResponse<UsageReport>) =
        question.waiting(RESPONSE_TIMEOUT).text_and_answer().map_err(partial::naming_flag)?;
    let report = &response.data;
    print(&match flags.output {
        RowOutput::Json => body,
        RowOutput::Csv => csv(report),
        RowOutput::Table => table(report) + &summary(report),
    })?;
    if report.rows.len() < report.rows_matched {
        eprintln!("note: {} of {} rows; see --limit", report.rows.len(), report.rows_matched);
    }
    if let Some(since) = unused_since(report).filter(|_| flags.unused.is_some()) {
        eprintln!("note: these metrics are unused since {since}");
    }
    if flags.start.is_some() {
        eprintln!(
            "note: the bytes are those that are still stored of these times. For the samples and \
             series of a past month, load the recording rules in deploy/alerts/usage.yaml"
        );
    }
    if flags.end.is_some() {
        eprintln!("note: --end applies to blocks; active series and memory are those of today");
    }
    response.warnings.iter().for_each(|text| eprintln!("warning: {}", printable(text)));
    Ok(())
}

fn unused_since(report: &UsageReport) -> Option<String> {
    let since_ms = report.unused_since_ms?;
    let (count, unit) = match (report.time_ms - since_ms).max(0) / 60_000 {
        minutes @ ..120 => (minutes, "minutes"),
        minutes @ ..2_880 => (minutes / 60, "hours"),
        minutes => (minutes / 1_440, "days"),
    };
    Some(format!("{} ({count} {unit})", date(since_ms)))
}

fn size(bytes: u64) -> String {
    match bytes.max(1).ilog2() as usize / 10 {
        0 => format!("{bytes} B"),
        power => {
            let number = bytes as f64 / (1_u64 << (10 * power)) as f64;
            format!("{number:.1} {}iB", &" KMGTPE"[power..=power])
        }
    }
}

fn table(report: &UsageReport) -> String {
    if report.rows.is_empty() {
        return "no series\n".to_owned();
    }
    let label = report.label.as_deref().map(|it| if it == METRIC_NAME { "metric" } else { it });
    let label = label.map(|label| printable(&label.to_uppercase()));
    let mut headings = vec!["TENANT"];
    headings.extend(label.as_deref());
    headings.extend(["ACTIVE", "MEMORY", "PER BLOCK", "STORED", "SHARE"]);
    headings.extend(report.reads_since_ms.iter().flat_map(|_| ["LAST QUERY", "RULES"]));
    let mut grid = Grid::new(&headings);
    for Row { tenant, value, amount, memory_bytes, readers } in &report.rows {
        let mut cells = vec![tenant.clone()];
        cells.extend(label.as_ref().map(|_| value.clone()));
        cells.extend([
            amount.active_series.to_string(),
            memory_bytes.map(size).unwrap_or_default(),
            amount.block_series.to_string(),
            size(amount.bytes),
            format!("{:.1}%", 100.0 * amount.bytes as f64 / report.totals.bytes.max(1) as f64),
        ]);
        if let Some(readers) = readers {
            let first = readers.rules.first().map_or("", |rule| rule);
            let more = if readers.rules.len() > 1 { " and others" } else { "" };
            cells.push(readers.last_query_ms.map(date).unwrap_or_default());
            cells.push(format!("{first}{more}"));
        }
        grid.row(cells);
    }
    grid.render()
}

fn summary(report: &UsageReport) -> String {
    let totals = &report.totals;
    let place = if report.source == "bucket" { "in the bucket" } else { "on disks, with copies" };
    let stored = size(totals.bytes);
    let mut text = format!("\n{} active series, and {stored} {place}.\n", totals.active_series);
    let since = unused_since(report).unwrap_or_default();
    let unused = format!("of that is in unused metrics, which nothing has read since {since}");
    for (bytes, what) in [
        (totals.unused_bytes.unwrap_or(0), unused.as_str()),
        (totals.uncompacted_bytes, "of that is not compacted yet, and includes copies"),
        (totals.marked_bytes, "more is in blocks that are marked for deletion"),
        (totals.deleted_bytes, "more is in deleted series that are not erased yet"),
    ] {
        text.extend((bytes > 0).then(|| format!("{} {what}.\n", size(bytes))));
    }
    if report.rows.iter().any(|row| row.memory_bytes > Some(0)) {
        text += "Memory is an estimate for one copy.\n";
    }
    text.extend(report.reads_since_ms.map(date).map(|since| {
        format!("Reads are known since {since}. A read counts for the metrics that it names or returns, \
                 unless it selects everything.\n")
    }));
    text.extend(report.preview.as_ref().map(|preview| preview_text(preview, totals, &since)));
    text
}

/// Why the newest blocks may not show what a drop rule saves.
fn caveat(totals: &Totals) -> &'static str {
    if totals.active_series == 0 {
        "None of these series is being written now.\n"
    } else if totals.bytes == 0 {
        "No block has these series yet, so the real saving is unknown.\n"
    } else if totals.bytes == totals.uncompacted_bytes {
        "That includes copies, which compaction would merge.\n"
    } else {
        ""
    }
}

fn preview_text(preview: &Preview, totals: &Totals, since: &str) -> String {
    let Preview { readers, lines, .. } = preview;
    let saved = size(preview.saved_bytes.or(preview.saved_bytes_per_day).unwrap_or(0));
    let mut text = match preview.cutoff_ms.map(date) {
        Some(cutoff) => format!(
            "\nThis retention hides their samples before {cutoff}, and frees {saved} in blocks \
             that end by then. Later blocks follow as they age.\n"
        ),
        None => format!("\nA drop rule saves {saved} a day, judging by the newest blocks.\n"),
    };
    text.extend(preview.saved_bytes_per_day.map(|_| caveat(totals)));
    text.extend(preview.notes.iter().map(|note| printable(note) + "\n"));
    text += &match readers.last_query_ms.map(date) {
        Some(time) => format!("A query last read these metrics at {time}.\n"),
        None => format!("No query is known to have read these metrics since {since}.\n"),
    };
    let mut rules = Vec::from_iter(readers.rules.iter().map(|rule| printable(rule)));
    rules.extend(readers.more_rules.then(|| "and others".to_owned()));
    text += &match rules.is_empty() {
        true => "No rule reads them.\n".to_owned(),
        false => format!("These rules may read them: {}.\n", rules.join(", ")),
    };
    format!("{text}Nothing was changed. To apply it, merge this into the limits file:\n\n{lines}")
}

/// A label's value, or its selector if a spreadsheet could take it for a number or a formula.
fn name_cell(label: &str, value: &str) -> String {
    let is_plain = value.chars().next().is_none_or(|first| first.is_alphabetic() || first == '_');
    let selector = || notation::series([(label, value)].into_iter());
    let text = if is_plain { value.to_owned() } else { selector() };
    text.replace(char::is_control, "?")
}

fn csv(report: &UsageReport) -> String {
    let mut text = CSV_HEADINGS.to_owned();
    for Row { tenant, value, amount, memory_bytes, readers } in &report.rows {
        let readers = readers.as_ref();
        let cells = [
            name_cell("tenant", tenant),
            name_cell(report.label.as_deref().unwrap_or_default(), value),
            amount.active_series.to_string(),
            memory_bytes.map(|bytes| bytes.to_string()).unwrap_or_default(),
            amount.block_series.to_string(),
            amount.bytes.to_string(),
            amount.uncompacted_bytes.to_string(),
            amount.downsampled_bytes.to_string(),
            readers.and_then(|it| it.last_query_ms).map(date).unwrap_or_default(),
            readers.map(|it| serde_json::json!(it.rules).to_string()).unwrap_or_default(),
        ];
        text += &format!("{}\n", cells.map(super::query::csv_cell).join(","));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        let row = Row { tenant: "007".to_owned(), value: "=1,1".to_owned(), ..Row::default() };
        let report = UsageReport { label: Some("v".into()), rows: vec![row], ..Default::default() };
        let line = r#""{tenant=""007""}","{v=""=1,1""}",0,,0,0,0,0,,"#;
        assert_eq!(csv(&report), format!("{CSV_HEADINGS}{line}\n"));
        assert_eq!(["team-a", ""].map(|value| name_cell("v", value)), ["team-a", ""]);
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!([0, 1023, 1536, u64::MAX].map(size), ["0 B", "1023 B", "1.5 KiB", "16.0 EiB"]);
    }
}
