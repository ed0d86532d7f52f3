//! `granary compare`: sends the same queries to the old system and to granary.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use query::syntax::parse_duration_ms;
use ruler::backfill_client::date;

use self::queries::{Query, Variables};
use self::results::{Leniency, Outcome};
use self::systems::Systems;
use super::admin::saved_session;
use super::arguments::NodeFlags;
use super::grid::printable;
use super::remote::{Remote, naming, url_of};
use super::times::{self, time_ms};
use super::{CliError, print, runtime};

mod causes;
mod queries;
mod results;
mod systems;

const TENANT_LABEL: &str = "tenant_id";
/// The newest samples reach the two systems at different times.
const SETTLED_MS: i64 = 300_000;
const LENGTH_MS: i64 = 3_600_000;
const STEPS: i64 = 60;

/// Send the same queries to another system and to granary, and print the differences
#[derive(Args)]
#[command(group = ArgGroup::new("input").args(["files", "query"]).multiple(true).required(true))]
#[command(mut_args = times::explain, after_long_help = "\
    Example:\n  granary compare --old=http://mimir:8080/prometheus --tenant=team-a rules.yml\n\n\
    Exit status 1: a query differs or fails, or none has a result.")]
pub(super) struct CompareFlags {
    /// Rule file, JSON of a Grafana dashboard, or text with a query on each line
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// A query; repeatable
    #[arg(long)]
    query: Vec<String>,
    /// Prometheus API of the old system, as in a Grafana data source
    #[arg(long, value_name = "URL")]
    old: String,
    /// Credentials for the old system, in promtool's format
    #[arg(long = "old.http.config.file", value_name = "PATH")]
    old_login_file: Option<String>,
    /// Tenant [default: all]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Tenant header for the old system [default: --tenant]
    #[arg(long, value_name = "NAME")]
    old_tenant: Option<String>,
    /// First time [default: an hour before --end]
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Last time [default: 5 minutes ago]
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Time between the compared points [default: a 60th of the range]
    #[arg(long, value_name = "DURATION")]
    step: Option<String>,
    /// Relative difference up to which values are equal
    #[arg(long, value_name = "FRACTION", default_value = "1e-9")]
    tolerance: f64,
    /// Label to ignore in results, as tenant_id is with --tenant; repeatable
    #[arg(long, value_name = "LABEL")]
    ignore_label: Vec<String>,
    /// Value of a dashboard variable; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    var: Vec<String>,
    #[command(flatten)]
    node: NodeFlags,
}

/// The times at which results are compared.
#[derive(Clone, Copy)]
struct Times {
    start_ms: i64,
    end_ms: i64,
    step_ms: i64,
}

impl Times {
    fn of(flags: &CompareFlags, now_ms: i64) -> Result<Times, CliError> {
        let end_ms = time_ms("end", flags.end.as_deref(), now_ms)?.unwrap_or(now_ms - SETTLED_MS);
        let start_ms =
            time_ms("start", flags.start.as_deref(), now_ms)?.unwrap_or(end_ms - LENGTH_MS);
        let step_ms = match &flags.step {
            Some(text) => parse_duration_ms(text).ok().filter(|ms| *ms > 0 && ms % 1_000 == 0),
            None => Some(((end_ms - start_ms) / STEPS / 15_000).max(1) * 15_000),
        };
        let why = "--step must be whole seconds with a unit, such as 30s or 5m";
        let step_ms = step_ms.ok_or_else(|| CliError::Usage(why.to_owned()))?;
        // Query frontends move other times to multiples of the step.
        let start_ms = start_ms + (-start_ms).rem_euclid(step_ms);
        let end_ms = end_ms - end_ms.rem_euclid(step_ms);
        if start_ms > end_ms {
            return Err(CliError::Usage("no --step is between --start and --end".to_owned()));
        }
        Ok(Times { start_ms, end_ms, step_ms })
    }

    /// Each system knows some of these parameters, and ignores the others.
    fn form(self, query: &str) -> Vec<(&'static str, String)> {
        let times = [("start", self.start_ms), ("end", self.end_ms), ("step", self.step_ms)];
        let texts = [
            ("query", query),
            ("partial_response", "false"),
            ("deny_partial_response", "1"),
            ("nocache", "1"),
            ("count_as_read", "false"),
        ];
        let times = times.map(|(name, ms)| (name, (ms / 1_000).to_string()));
        times.into_iter().chain(texts.map(|(name, text)| (name, text.to_owned()))).collect()
    }
}

pub(super) fn run(flags: &CompareFlags, now_ms: i64) -> Result<(), CliError> {
    let times = Times::of(flags, now_ms)?;
    let mut queries = queries_of(flags, times)?;
    let recorded = queries.iter().filter_map(|it| Some((it.records.clone()?, it.place.clone())));
    let recorded = BTreeMap::from_iter(recorded);
    let mut seen = BTreeSet::new();
    queries.retain(|query| seen.insert((query.text.clone(), query.omits_tenant_label)));
    let leniency = leniency_of(flags)?;
    let tenant = single_tenant(flags).cloned();
    let [old, new] = remotes(flags)?;
    let runtime = runtime()?;
    let systems = Systems { old, new, tenant, times, leniency };
    runtime.block_on(systems.check_series())?;
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for query in &queries {
        let mut outcome = runtime.block_on(systems.compare(query))?;
        if let Outcome::Different(lines) = &mut outcome
            && !lines.iter().any(|line| line == systems::LABEL_MATTERS)
        {
            lines.extend(runtime.block_on(systems.language_as_cause(query)));
        }
        *counts.entry(outcome.word()).or_default() += 1;
        if query.unset.is_empty() {
            print(&report(&query.place, &query.text, &outcome))?;
        }
    }
    for (metric, place) in recorded {
        if let Some((text, outcome)) = runtime.block_on(systems.compare_recorded(&metric))? {
            *counts.entry(outcome.word()).or_default() += 1;
            print(&report(&format!("{place}, its recorded series"), &text, &outcome))?;
        }
    }
    print(&report_unset(&queries))?;
    let count = |word: &str| counts.get(word).copied().unwrap_or(0);
    let [equal, different, failed, empty] = ["equal", "different", "failed", "empty"].map(count);
    print(&format!(
        "{} to {}: {equal} equal, {different} different, {failed} failed, {empty} empty in both\n",
        date(times.start_ms),
        date(times.end_ms)
    ))?;
    match (different + failed, equal) {
        (0, 0) => Err(CliError::Failed("no query has a result: see --tenant and --start".into())),
        (0, _) => Ok(()),
        (count, _) => Err(CliError::Failed(format!("{count} of the queries differ or fail"))),
    }
}

/// One list for all queries, because a dashboard uses a few variables in hundreds of them.
fn report_unset(queries: &[Query]) -> String {
    let mut users: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Query { place, unset, .. } in queries {
        unset.iter().for_each(|name| users.entry(name).or_default().push(place));
    }
    if users.is_empty() {
        return String::new();
    }
    let lines = users.iter().map(|(name, places)| {
        format!("  --var={name}=VALUE for {}, first in {}\n", places.len(), printable(places[0]))
    });
    let count = queries.iter().filter(|query| !query.unset.is_empty()).count();
    format!(
        "failed: {count} of the queries have variables without a value\n{}",
        String::from_iter(lines)
    )
}

fn report(place: &str, query: &str, outcome: &Outcome) -> String {
    let details = match outcome {
        Outcome::Equal => return String::new(),
        Outcome::Empty => &[],
        Outcome::Different(lines) | Outcome::Failed(lines) => &lines[..],
    };
    let query = Vec::from_iter(query.split_whitespace()).join(" ");
    let lines = [&query].into_iter().chain(details).map(|it| format!("  {}\n", printable(it)));
    format!("{}: {}\n{}", outcome.word(), printable(place), String::from_iter(lines))
}

/// Only the header can name several tenants.
fn single_tenant(flags: &CompareFlags) -> Option<&String> {
    flags.tenant.as_ref().filter(|tenant| !tenant.contains('|'))
}

fn queries_of(flags: &CompareFlags, times: Times) -> Result<Vec<Query>, CliError> {
    let mut variables = Variables::default();
    for text in &flags.var {
        let why = || CliError::Usage(format!("--var={} is not NAME=VALUE", printable(text)));
        let (name, value) = text.split_once('=').ok_or_else(why)?;
        variables.add(name, value);
    }
    variables.add_times(times.step_ms, times.start_ms..times.end_ms);
    variables.tenants.extend(flags.tenant.iter().flat_map(|it| it.split('|')).map(String::from));
    let mut all = Vec::from_iter(flags.query.iter().map(|it| variables.query("--query", it)));
    for path in &flags.files {
        let found = queries::of_file(path, &variables);
        all.extend(found.map_err(|why| CliError::Usage(format!("{}: {why}", path.display())))?);
    }
    Ok(all)
}

fn leniency_of(flags: &CompareFlags) -> Result<Leniency, CliError> {
    let tolerance = flags.tolerance;
    if !(0.0..1.0).contains(&tolerance) {
        return Err(CliError::Usage("--tolerance is a fraction below 1: 0.01 means 1%".to_owned()));
    }
    let mut labels = BTreeSet::from_iter(flags.ignore_label.iter().cloned());
    labels.extend(single_tenant(flags).map(|_| TENANT_LABEL.to_owned()));
    Ok(Leniency { tolerance, labels, ..Leniency::default() })
}

/// The old system and granary.
fn remotes(flags: &CompareFlags) -> Result<[Remote; 2], CliError> {
    let NodeFlags { node, login } = &flags.node;
    let old = url_of("--old", &flags.old)?;
    let new = url_of("--node", node)?;
    if old == new && flags.old_tenant.is_none() {
        return Err(CliError::Usage("--old and --node are the same server".to_owned()));
    }
    let headers = naming(flags.old_tenant.as_deref().or(flags.tenant.as_deref()))?;
    let old = Remote::new(old, headers, "old.http.config.file", flags.old_login_file.as_deref())?;
    let mut headers = naming(flags.tenant.as_deref())?;
    headers.extend(saved_session(&new));
    let new = Remote::new(new, headers, "http.config.file", login.login_file.as_deref())?;
    Ok([old, new])
}
