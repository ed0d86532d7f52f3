//! `granary rules`. `check` and `test` have the files, flags and exit statuses of promtool.

use std::fmt::Write as _;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use cluster::state::GroupKey;
use config::{FILE_BYTES_MAX, read_file};
use rules::{FileGroup, UnknownKeys};
use tenants::stored_group::pack;

use super::{CliError, chosen, finish, print};

mod backfill;
mod junit;
mod list;
mod unit_tests;

/// Exit status if only a lint failed.
const LINT_FAILED: u8 = 3;
const DELAYED_NAME_REMOVAL: &str = "promql-delayed-name-removal";
/// What promtool's `--enable-feature` takes.
const FEATURES: [&str; 5] = [
    DELAYED_NAME_REMOVAL,
    "promql-binop-fill-modifiers",
    "promql-duration-expr",
    "promql-experimental-functions",
    "promql-extended-range-selectors",
];

pub(super) fn command() -> Command {
    let files =
        Arg::new("files").value_name("FILE").num_args(1..).value_parser(value_parser!(PathBuf));
    let unknown = Arg::new("ignore-unknown-fields")
        .long("ignore-unknown-fields")
        .action(ArgAction::SetTrue)
        .help("Ignore unknown keys in rule files");
    let features = Arg::new("enable-feature")
        .long("enable-feature")
        .value_name("NAME")
        .value_delimiter(',')
        .action(ArgAction::Append)
        .help("PromQL features; all but promql-delayed-name-removal are always on");
    let check = Command::new("check")
        .about("Check rule files and PrometheusRule objects")
        .arg(files.clone().help("Rule files [default: standard input]"))
        .arg(
            Arg::new("lint")
                .long("lint")
                .value_parser(["all", "duplicate-rules", "none"])
                .value_delimiter(',')
                .default_value("duplicate-rules")
                .help("Additional checks to run"),
        )
        .arg(
            Arg::new("lint-fatal")
                .long("lint-fatal")
                .action(ArgAction::SetTrue)
                .help("Exit with status 3 if a lint fails"),
        )
        .arg(unknown.clone())
        .arg(features.clone())
        .arg(
            Arg::new("query.lookback-delta")
                .long("query.lookback-delta")
                .value_name("DURATION")
                .help("Accepted for promtool compatibility; has no effect"),
        )
        .after_long_help(
            "Example:\n  granary rules check rules/*.yml\n\nExit status 1: a file is invalid.",
        );
    let files = files.required(true).help("Test files in promtool's format");
    let test = unit_tests::command().args([files, unknown, features]);
    Command::new("rules")
        .about("List, check, test and backfill recording and alerting rules")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list::command(), check, test, backfill::command()])
}

pub(super) fn run(arguments: &ArgMatches, now_ms: fn() -> i64) -> ExitCode {
    let (name, arguments) = chosen(arguments);
    if name == "ls" {
        return finish(list::text_of(arguments).and_then(|text| print(&text)));
    } else if name == "backfill" {
        return finish(backfill::run(arguments, now_ms));
    }
    let files: Vec<&PathBuf> = arguments.get_many("files").into_iter().flatten().collect();
    let unknown = match arguments.get_flag("ignore-unknown-fields") {
        true => UnknownKeys::Ignored,
        false => UnknownKeys::Refused,
    };
    for feature in features(arguments).filter(|name| !name.is_empty() && !FEATURES.contains(name)) {
        eprintln!("WARNING: --enable-feature={feature} is unknown, and changes nothing");
    }
    let status = match name {
        "check" => check(&files, arguments, unknown),
        _ => unit_tests::run(&files, arguments, unknown),
    };
    status.map_or_else(|error| finish(Err(error)), ExitCode::from)
}

fn features(arguments: &ArgMatches) -> impl Iterator<Item = &str> {
    arguments.get_many::<String>("enable-feature").into_iter().flatten().map(String::as_str)
}

fn check(files: &[&PathBuf], arguments: &ArgMatches, unknown: UnknownKeys) -> Result<u8, CliError> {
    let lints = arguments.get_many::<String>("lint").into_iter().flatten();
    let finds_duplicates = lints.into_iter().all(|lint| lint != "none");
    let mut read =
        Vec::from_iter(files.iter().map(|path| (path.display().to_string(), text_of(path))));
    if files.is_empty() {
        read.push(("standard input".to_owned(), standard_input()));
    }
    let is_fatal = arguments.get_flag("lint-fatal");
    let mut has_errors = false;
    let mut has_lints = false;
    for (name, text) in read {
        print(&format!("Checking {name}\n"))?;
        let groups = text.clone().and_then(|it| groups_of(&it, unknown)).and_then(fit_for_nodes);
        has_errors |= groups.is_err();
        report(groups.and_then(|groups| {
            let lints = if finds_duplicates { duplicates_in(&groups) } else { Vec::new() };
            has_lints |= !lints.is_empty();
            if is_fatal && !lints.is_empty() {
                return Err(lints);
            }
            let lints = [lints, super::vmalert::differences(&text?, &groups)].concat();
            lints.iter().for_each(|line| eprintln!("  WARNING: {line}"));
            let count: usize = groups.iter().map(|found| found.group.rules.len()).sum();
            Ok(format!(": {count} rules found"))
        }))?;
    }
    Ok(if has_errors { 1 } else { u8::from(is_fatal && has_lints) * LINT_FAILED })
}

/// promtool takes sizes and intervals of groups that a node refuses. A check that passes them
/// would let a pipeline roll out files that never take effect.
fn fit_for_nodes(groups: Vec<FileGroup>) -> Result<Vec<FileGroup>, Vec<String>> {
    let refusals = groups.iter().filter_map(|FileGroup { group, .. }| {
        let (tenant, namespace) = ("any".to_owned(), "any".to_owned());
        let why = pack(&GroupKey { tenant, namespace, name: group.name.clone() }, group).err()?;
        Some(format!("group {:?}: {why}", group.name))
    });
    let refusals = Vec::from_iter(refusals);
    if refusals.is_empty() { Ok(groups) } else { Err(refusals) }
}

fn duplicates_in(groups: &[FileGroup]) -> Vec<String> {
    let lines = rules::duplicates(groups).into_iter().map(|rule| {
        format!("an earlier rule has the name {} and the labels {:?}", rule.name, rule.labels)
    });
    lines.collect()
}

fn text_of(path: &Path) -> Result<String, Vec<String>> {
    read_file(path).map_err(|error| vec![format!("it cannot be read: {error}")])
}

fn standard_input() -> Result<String, Vec<String>> {
    let mut text = String::new();
    match std::io::stdin().take(FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text) {
        Ok(..=FILE_BYTES_MAX) => Ok(text),
        Ok(_) => Err(vec![format!("it is larger than {FILE_BYTES_MAX} bytes")]),
        Err(error) => Err(vec![format!("it cannot be read: {error}")]),
    }
}

fn groups_of(text: &str, unknown: UnknownKeys) -> Result<Vec<FileGroup>, Vec<String>> {
    let read = rules::read_file(text, unknown);
    read.map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

fn report(outcome: Result<String, Vec<String>>) -> Result<(), CliError> {
    let lines = match outcome {
        Ok(text) => return print(&format!("  SUCCESS{text}\n\n")),
        Err(lines) => lines,
    };
    let mut text = "  FAILED:\n".to_owned();
    for line in lines.iter().flat_map(|failure| failure.lines()) {
        let _ = writeln!(text, "    {line}");
    }
    eprintln!("{text}");
    Ok(())
}
