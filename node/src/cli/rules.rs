//! `granary rules`. `check` and `test` have the files, flags and exit statuses of promtool.

use std::fmt::Write as _;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use proto::matcher::Replacement;
use rules::unit_tests::{Test, TestFile};
use rules::{FileGroup, UnknownKeys};

use super::{CliError, chosen, finish, print};
use crate::config::{FILE_BYTES_MAX, matching_in, read_file, rfc3339_ms};

mod list;

/// Exit status if only a lint failed.
const LINT_FAILED: u8 = 3;

pub(super) fn command() -> Command {
    let files =
        Arg::new("files").value_name("FILE").num_args(1..).value_parser(value_parser!(PathBuf));
    let unknown = Arg::new("ignore-unknown-fields")
        .long("ignore-unknown-fields")
        .action(ArgAction::SetTrue)
        .help("Skip keys that rule files do not have");
    let check = Command::new("check")
        .about("Check rule files and PrometheusRule objects")
        .arg(files.clone().help("The files; without any, standard input"))
        .arg(
            Arg::new("lint")
                .long("lint")
                .value_parser(["all", "duplicate-rules", "none"])
                .value_delimiter(',')
                .default_value("duplicate-rules")
                .help("What else to look for"),
        )
        .arg(
            Arg::new("lint-fatal")
                .long("lint-fatal")
                .action(ArgAction::SetTrue)
                .help("End with status 3 if a lint fails"),
        )
        .arg(unknown.clone())
        .after_long_help(
            "Example:\n  granary rules check rules/*.yml\n\nExit status 1: a file is wrong.",
        );
    let test = Command::new("test")
        .about("Run unit tests of rules")
        .arg(files.required(true).help("Test files in the format of promtool"))
        .arg(
            Arg::new("run")
                .long("run")
                .value_name("REGEX")
                .action(ArgAction::Append)
                .help("Run only the tests whose names match; may be repeated"),
        )
        .arg(
            Arg::new("diff")
                .long("diff")
                .action(ArgAction::SetTrue)
                .help("For promtool's scripts: failures always show both sides"),
        )
        .arg(unknown)
        .after_long_help(
            "Example:\n  granary rules test tests/*.yml\n\nExit status 1: a test failed.",
        );
    Command::new("rules")
        .about("List, check and test recording and alerting rules")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list::command(), check, test])
}

pub(super) fn run(arguments: &ArgMatches) -> ExitCode {
    let (name, arguments) = chosen(arguments);
    if name == "ls" {
        return finish(list::text_of(arguments).and_then(|text| print(&text)));
    }
    let files: Vec<&PathBuf> = arguments.get_many("files").into_iter().flatten().collect();
    let unknown = match arguments.get_flag("ignore-unknown-fields") {
        true => UnknownKeys::Ignored,
        false => UnknownKeys::Refused,
    };
    let status = match name {
        "check" => check(&files, arguments, unknown),
        _ => test(&files, arguments, unknown),
    };
    status.map_or_else(|error| finish(Err(error)), ExitCode::from)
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
        let groups = text.and_then(|text| groups_of(&text, unknown));
        has_errors |= groups.is_err();
        report(groups.and_then(|groups| {
            let lints = if finds_duplicates { duplicates_in(&groups) } else { Vec::new() };
            has_lints |= !lints.is_empty();
            if is_fatal && !lints.is_empty() {
                return Err(lints);
            }
            lints.iter().for_each(|line| eprintln!("  WARNING: {line}"));
            let count: usize = groups.iter().map(|found| found.group.rules.len()).sum();
            Ok(format!(": {count} rules found"))
        }))?;
    }
    Ok(if has_errors { 1 } else { u8::from(is_fatal && has_lints) * LINT_FAILED })
}

fn duplicates_in(groups: &[FileGroup]) -> Vec<String> {
    let lines = rules::duplicates(groups).into_iter().map(|rule| {
        format!("an earlier rule has the name {} and the labels {:?}", rule.name, rule.labels)
    });
    lines.collect()
}

fn test(files: &[&PathBuf], arguments: &ArgMatches, unknown: UnknownKeys) -> Result<u8, CliError> {
    let patterns = arguments.get_many::<String>("run").into_iter().flatten();
    let pattern = Vec::from_iter(patterns.map(String::as_str)).join("|");
    let mut names = Replacement::anywhere(&pattern, "")
        .map_err(|error| CliError::Usage(format!("--run: {error}")))?;
    let mut has_failed = false;
    for path in files {
        print(&format!("Testing {}\n", path.display()))?;
        let count = test_file(path, unknown, &mut names);
        has_failed |= count.is_err();
        report(count.map(|count| format!(": {count} tests")))?;
    }
    Ok(has_failed.into())
}

/// Returns the number of tests that ran.
fn test_file(
    path: &Path,
    unknown: UnknownKeys,
    names: &mut Replacement<'_>,
) -> Result<usize, Vec<String>> {
    let file = TestFile::read(&text_of(path)?).map_err(|error| vec![error])?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let mut groups = Vec::new();
    for pattern in &file.rule_files {
        let paths = matching_in(directory, pattern).map_err(|e| vec![e])?;
        if paths.is_empty() {
            eprintln!("  WARNING: no file matches {pattern:?} of rule_files");
        }
        for path in paths {
            let found = text_of(&path).and_then(|text| groups_of(&text, unknown));
            let named = |line| format!("{}: {line}", path.display());
            groups.extend(found.map_err(|lines| Vec::from_iter(lines.into_iter().map(named)))?);
        }
    }
    let groups = Vec::from_iter(groups.iter().map(|found| &found.group));
    let mut count = 0;
    let mut failures = Vec::new();
    for (number, test) in (1..).zip(&file.tests).filter(|(_, t)| names.expand(&t.name, |_| {})) {
        count += 1;
        let failed = start_ms(test).map_or_else(|e| vec![e], |ms| file.run(test, &groups, ms));
        let name = if test.name.is_empty() { String::new() } else { format!(" {:?}", test.name) };
        failures.extend(failed.iter().map(|failure| format!("test {number}{name}: {failure}")));
    }
    if failures.is_empty() { Ok(count) } else { Err(failures) }
}

fn start_ms(test: &Test) -> Result<i64, String> {
    let Some(text) = &test.start_timestamp else { return Ok(0) };
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 1e12);
    let start_ms = seconds.map(|seconds| (seconds * 1000.0).round() as i64);
    let wrong = || format!("start_timestamp is {text:?}, neither Unix seconds nor RFC 3339");
    start_ms.or_else(|| rfc3339_ms(text)).ok_or_else(wrong)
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
