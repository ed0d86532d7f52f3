//! `granary rules test`.

use std::path::{Path, PathBuf};

use clap::Args;
use config::{matching_in, rfc3339_ms};
use proto::matcher::Replacement;
use rules::UnknownKeys;
use rules::unit_tests::{RunOptions, Test, TestFile};

use super::junit::{Case, Report, Suite};
use super::{DELAYED_NAME_REMOVAL, SyntaxFlags, groups_of, report, text_of};
use crate::{CliError, print};

/// Run unit tests of rules
#[derive(Args)]
#[command(after_long_help = "\
    Example:\n  granary rules test tests/*.yml\n\nExit status 1: a test failed.")]
pub(crate) struct TestFlags {
    /// Run only the tests whose names match; may be repeated
    #[arg(long, value_name = "REGEX")]
    run: Vec<String>,
    /// Write a JUnit XML report to this file; overwrites only XML files
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print each sample of the input and of the rules
    #[arg(long)]
    debug: bool,
    /// Accepted for promtool compatibility; has no effect
    #[arg(long = "diff")]
    _diff: bool,
    /// Test files in promtool's format
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    syntax: SyntaxFlags,
}

pub(super) fn run(flags: &TestFlags) -> Result<u8, CliError> {
    flags.syntax.warn_of_unknown_features();
    let pattern = flags.run.join("|");
    let mut names = Replacement::anywhere(&pattern, "")
        .map_err(|error| CliError::Usage(format!("--run: {error}")))?;
    let debug: fn(&str) = |line| eprintln!("  DEBUG: {line}");
    let options = RunOptions {
        start_ms: 0,
        delayed_name_removal: flags.syntax.features.iter().any(|name| name == DELAYED_NAME_REMOVAL),
        debug: flags.debug.then_some(debug),
    };
    let junit = flags.junit.as_deref().map(Report::create).transpose()?;
    let mut has_failed = false;
    let mut suites = Vec::new();
    for path in &flags.files {
        print(&format!("Testing {}\n", path.display()))?;
        let cases = run_file(path, flags.syntax.unknown_keys(), &mut names, options);
        let outcome = cases.as_ref().map_err(Clone::clone).and_then(|cases| outcome_of(cases));
        has_failed |= outcome.is_err();
        report(outcome)?;
        suites.push(Suite { name: path.display().to_string(), cases });
    }
    junit.map(|junit| junit.write(&suites)).transpose()?;
    Ok(has_failed.into())
}

fn outcome_of(cases: &[Case]) -> Result<String, Vec<String>> {
    let lines = cases.iter().flat_map(|Case { number, name, failures }| {
        let name = if name.is_empty() { String::new() } else { format!(" {name:?}") };
        failures.iter().map(move |failure| format!("test {number}{name}: {failure}"))
    });
    let lines = Vec::from_iter(lines);
    if lines.is_empty() { Ok(format!(": {} tests", cases.len())) } else { Err(lines) }
}

/// Returns the tests that ran, or why none could.
fn run_file(
    path: &Path,
    unknown: UnknownKeys,
    names: &mut Replacement<'_>,
    options: RunOptions,
) -> Result<Vec<Case>, Vec<String>> {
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
    let mut cases = Vec::new();
    for (number, test) in (1..).zip(&file.tests).filter(|(_, t)| names.expand(&t.name, |_| {})) {
        if let Some(debug) = options.debug {
            debug(format!("test {number} {}", test.name).trim_end());
        }
        let failures = match start_ms(test) {
            Ok(start_ms) => file.run(test, &groups, RunOptions { start_ms, ..options }),
            Err(error) => vec![error],
        };
        cases.push(Case { number, name: test.name.clone(), failures });
    }
    Ok(cases)
}

fn start_ms(test: &Test) -> Result<i64, String> {
    let Some(text) = &test.start_timestamp else { return Ok(0) };
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 1e12);
    let start_ms = seconds.map(|seconds| (seconds * 1000.0).round() as i64);
    let wrong = || format!("start_timestamp is {text:?}, neither Unix seconds nor RFC 3339");
    start_ms.or_else(|| rfc3339_ms(text)).ok_or_else(wrong)
}
