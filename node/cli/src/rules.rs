//! `granary rules`. `check` and `test` have the files, flags and exit statuses of promtool.

use std::fmt::Write as _;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use cluster::state::GroupKey;
use config::{FILE_BYTES_MAX, read_file};
use rules::{FileGroup, UnknownKeys};
use tenants::stored_group::pack;

use super::{CliError, finish, print};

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

/// List, check, test and backfill recording and alerting rules
#[derive(Subcommand)]
pub(super) enum RulesCommand {
    Ls(list::RuleListFlags),
    Check(RuleCheckFlags),
    Test(unit_tests::TestFlags),
    Backfill(backfill::BackfillFlags),
}

/// Check rule files and PrometheusRule objects
#[derive(Args)]
#[command(after_long_help = "\
    Example:\n  granary rules check rules/*.yml\n\nExit status 1: a file is invalid.")]
pub(super) struct RuleCheckFlags {
    /// Rule files [default: standard input]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Additional checks to run
    #[arg(long, value_delimiter = ',', default_value = "duplicate-rules")]
    #[arg(value_parser = ["all", "duplicate-rules", "none"])]
    lint: Vec<String>,
    /// Exit with status 3 if a lint fails
    #[arg(long)]
    lint_fatal: bool,
    #[command(flatten)]
    syntax: SyntaxFlags,
    /// Accepted for promtool compatibility; has no effect
    #[arg(long = "query.lookback-delta", value_name = "DURATION")]
    _lookback_delta: Option<String>,
}

#[derive(Args)]
struct SyntaxFlags {
    /// Ignore unknown keys in rule files
    #[arg(long)]
    ignore_unknown_fields: bool,
    /// PromQL features; all but promql-delayed-name-removal are always on
    #[arg(long = "enable-feature", value_name = "NAME", value_delimiter = ',')]
    features: Vec<String>,
}

impl SyntaxFlags {
    fn unknown_keys(&self) -> UnknownKeys {
        if self.ignore_unknown_fields { UnknownKeys::Ignored } else { UnknownKeys::Refused }
    }

    fn warn_of_unknown_features(&self) {
        let named = self.features.iter().filter(|name| !name.is_empty());
        for feature in named.filter(|name| !FEATURES.contains(&name.as_str())) {
            eprintln!("WARNING: --enable-feature={feature} is unknown, and changes nothing");
        }
    }
}

pub(super) fn run(command: RulesCommand, now_ms: fn() -> i64) -> ExitCode {
    let status = match command {
        RulesCommand::Ls(flags) => list::text_of(&flags).and_then(|it| print(&it)).map(|()| 0),
        RulesCommand::Check(flags) => check(&flags),
        RulesCommand::Test(flags) => unit_tests::run(&flags),
        RulesCommand::Backfill(flags) => backfill::run(&flags, now_ms).map(|()| 0),
    };
    status.map_or_else(|error| finish(Err(error)), ExitCode::from)
}

fn check(flags: &RuleCheckFlags) -> Result<u8, CliError> {
    flags.syntax.warn_of_unknown_features();
    let files = &flags.files;
    let unknown = flags.syntax.unknown_keys();
    let finds_duplicates = flags.lint.iter().all(|lint| lint != "none");
    let mut read =
        Vec::from_iter(files.iter().map(|path| (path.display().to_string(), text_of(path))));
    if files.is_empty() {
        read.push(("standard input".to_owned(), standard_input()));
    }
    let is_fatal = flags.lint_fatal;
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
