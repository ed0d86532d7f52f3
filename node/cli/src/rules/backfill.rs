//! `granary rules backfill`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use journal::files::OsFiles;
use proto::{Labels, TenantName};
use ruler::backfill_client::wire::{Counts, Job, Plan, Replaced, hull};
use ruler::backfill_client::{Backfill, Report, Request, Surroundings, date};
use storage::import::{Importer, Progress, Target};
use storage::{Chunk, StorageError};
use tokio::runtime::Runtime;

use crate::admin::Question;
use crate::arguments::{NodeFlags, example};
use crate::bucket::BucketFlag;
use crate::correction::{CorrectionFlags, Scope, await_backup, label_of, unchanged};
use crate::grid::{Grid, printable};
use crate::import::{ask_node, check_bucket};
use crate::progress::Bar;
use crate::scratch::Scratch;
use crate::times::{self, seconds, time_ms};
use crate::{CliError, notation, print};

/// A request may run several queries, each until `--query.timeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// Evaluate recording rules at the past times that have no result
#[derive(Args)]
#[command(long_about = "\
    Evaluate recording rules at the past times that have no result.\n\n\
    The rules must be loaded in the cluster. A second run goes on where the first one\n\
    stopped.")]
#[command(mut_arg("replace", |replace| replace
    .help("Replace the existing results too, and those of the rules that read them")))]
#[command(mut_args = times::explain, after_long_help = example(
    "  granary rules backfill --tenant=team-a --group=slo \\\n    \
     --start=2026-11-01T00:00:00Z --objstore.config-file=bucket.yml"
))]
pub(crate) struct BackfillFlags {
    /// Tenant of the rules
    #[arg(long, value_name = "NAME")]
    tenant: String,
    /// First time
    #[arg(long, value_name = "TIME")]
    start: String,
    /// Last time [default: each group's last evaluation]
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Only this namespace or file, as `granary rules ls` shows it
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Only this group, and the rules that it reads
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Only the rules that record this metric, and those that they read
    #[arg(long, value_name = "METRIC")]
    rule: Option<String>,
    #[command(flatten)]
    bucket: BucketFlag,
    /// Where blocks are written [default: $TMPDIR, else /tmp]
    #[arg(long, value_name = "PATH")]
    tmp_dir: Option<PathBuf>,
    /// Also fill times that have the metric with more or fewer labels
    #[arg(long)]
    exact_labels: bool,
    /// Also evaluate on samples that are downsampled, or partly late, expired or deleted
    #[arg(long)]
    allow_missing_data: bool,
    /// Only show the rules and their times
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    correction: CorrectionFlags,
}

pub(super) fn run(flags: &BackfillFlags, now_ms: fn() -> i64) -> Result<(), CliError> {
    let tenant = TenantName::literal(&flags.tenant)
        .map_err(|e| CliError::Usage(format!("--tenant: {e}")))?;
    if !flags.dry_run {
        flags.bucket.config()?;
    }
    let cluster = ask_node(&flags.node, &tenant)?;
    let mut backfill = backfill_of(flags, now_ms())?;
    let mut terminal = Terminal { node: &flags.node, uploads: None, bar: Bar::default() };
    let plan = backfill.plan(&mut terminal);
    terminal.bar.clear();
    let mut plan = plan.map_err(|why| CliError::Failed(printable(&why)))?;
    if cluster.retention_ms[0] > 0 {
        keep_within_retention(&mut plan, now_ms() - cluster.retention_ms[0])?;
    }
    let Plan { jobs, mut deletions, missing, refusals, warnings, replaced, .. } = plan;
    if !missing.is_empty() && !backfill.allows_missing {
        let why = printable(&missing.join("; "));
        return Err(CliError::Failed(format!("{why}. --allow-missing-data accepts such results")));
    } else if jobs.is_empty() && refusals.is_empty() {
        let why = "the rules have no evaluation time between --start and --end";
        return Err(CliError::Failed(why.to_owned()));
    }
    missing.iter().chain(&warnings).for_each(|text| eprintln!("warning: {}", printable(text)));
    refusals.iter().for_each(|text| eprintln!("{}", printable(text)));
    let scope = scope_of(flags, &tenant, replaced)?;
    if flags.dry_run {
        print(&table_of_jobs(&jobs))?;
        return scope.iter().try_for_each(Scope::describe).and(outcome(refusals.len()));
    }
    let (bucket, runtime) = flags.bucket.open_to_write()?;
    let tenant_label = cluster.tenant_label;
    if let Some(id) = &cluster.cluster {
        runtime
            .block_on(check_bucket(&bucket, id))
            .map_err(|it| CliError::Failed(it.to_string()))?;
    }
    let begun = scope.as_ref().map(Scope::begin).transpose()?;
    backfill.revision = begun.as_ref().map(|begun| begun.revision.clone());
    deletions.last_ms = begun.iter().map(|it| it.began_ms).fold(deletions.last_ms, i64::max);
    let labels = begun.iter().map(label_of).collect();
    let target = Target { tenant, tenant_label, labels, without: Vec::new() };
    let tell = &mut |progress: Progress<'_>| {
        if let Progress::Warning(text) = progress {
            eprintln!("warning: {}", printable(&text));
        }
    };
    let opened = runtime.block_on(async {
        if let (Some(begun), Some(id)) = (&begun, &cluster.cluster) {
            await_backup(begun, &bucket, id).await?;
        }
        let scratch = Scratch::create(flags.tmp_dir.as_deref(), now_ms())?;
        let importer =
            Importer::open(&bucket, Arc::new(OsFiles), target.clone(), now_ms, tell).await?;
        Ok::<_, StorageError>((importer, scratch))
    });
    let (importer, scratch) = opened.map_err(|error| CliError::Failed(error.to_string()))?;
    terminal.uploads = Some(Uploads { importer, scratch, runtime });
    let report = backfill.carry_out(jobs, deletions, &mut terminal);
    terminal.bar.clear();
    let report = report.map_err(|why| match scope {
        Some(_) => unchanged(printable(&why)),
        None => CliError::Failed(format!("{}; a second run goes on from here", printable(&why))),
    })?;
    print(&table_of_report(&report))?;
    let remarks = report.jobs.iter().flat_map(|(job, counts)| remarks(job, counts));
    for text in remarks.chain(suspect_results(&report).filter(|_| scope.is_none())) {
        eprintln!("warning: {}", printable(&text));
    }
    let lacking = report.jobs.iter().filter(|(_, it)| it.failed + it.deleted_samples > 0);
    let lacking = lacking.count();
    if let (Some(scope), Some(begun)) = (scope, begun) {
        let gap = (lacking > 0).then(|| "Some rules have failed at some times.".to_owned());
        scope.finish(&begun, gap, target, now_ms)?;
    }
    outcome(refusals.len() + lacking)
}

fn scope_of<'a>(
    flags: &'a BackfillFlags,
    tenant: &TenantName,
    replaced: Option<Replaced>,
) -> Result<Option<Scope<'a>>, CliError> {
    let Replaced { metrics, start_ms, end_ms } = match replaced {
        None if flags.correction.replace => {
            return Err(unchanged("the node has not said what it would replace"));
        }
        None => return Ok(None),
        Some(replaced) if replaced.metrics.is_empty() => return Err(unchanged("see above")),
        Some(replaced) => replaced,
    };
    let selectors =
        vec![format!("{{__name__=~{}}}", notation::quoted(&notation::any_metric(&metrics)))];
    Ok(Some(Scope {
        node: &flags.node,
        bucket: &flags.bucket,
        tmp_dir: flags.tmp_dir.as_deref(),
        flags: &flags.correction,
        tenant: tenant.clone(),
        selectors,
        times: start_ms..end_ms,
    }))
}

fn backfill_of(flags: &BackfillFlags, now_ms: i64) -> Result<Backfill, CliError> {
    let mut parameters = vec![("tenant", flags.tenant.clone())];
    for (name, value) in
        [("namespace", &flags.namespace), ("group", &flags.group), ("rule", &flags.rule)]
    {
        match value {
            // An unset variable of a script must not widen the backfill.
            Some(value) if value.is_empty() => {
                return Err(CliError::Usage(format!("--{name} is empty")));
            }
            value => parameters.extend(value.clone().map(|value| (name, value))),
        }
    }
    parameters.extend(flags.correction.replace.then(|| ("replace", "true".to_owned())));
    for (name, text) in [("start", Some(&*flags.start)), ("end", flags.end.as_deref())] {
        parameters.extend(time_ms(name, text, now_ms)?.map(|ms| (name, seconds(ms))));
    }
    Ok(Backfill {
        parameters,
        has_exact_labels: flags.exact_labels,
        allows_missing: flags.allow_missing_data,
        revision: None,
    })
}

/// Raw results from before `oldest_ms` would be deleted at once.
fn keep_within_retention(plan: &mut Plan, oldest_ms: i64) -> Result<(), CliError> {
    let why = format!("the tenant keeps no raw samples from before {}", date(oldest_ms));
    if plan.start_ms < oldest_ms {
        return Err(CliError::Failed(format!(
            "{why}: give a later --start, or see --retention.resolution-raw and the limits file"
        )));
    } else if plan.read_from_ms < oldest_ms {
        plan.missing.push(format!("the rules read from {} on, but {why}", date(plan.read_from_ms)));
    }
    for job in plan.jobs.iter_mut().filter(|job| job.first_ms < oldest_ms) {
        job.first_ms = oldest_ms + (job.first_ms - oldest_ms).rem_euclid(job.interval_ms);
    }
    Ok(())
}

fn outcome(lacking: usize) -> Result<(), CliError> {
    match lacking {
        0 => Ok(()),
        _ => Err(CliError::Failed(format!("{lacking} of the rules are not complete; see above"))),
    }
}

fn table_of_jobs(jobs: &[Job]) -> String {
    let mut grid = Grid::new(&["PASS", "GROUP", "METRIC", "FIRST", "LAST", "TIMES"]);
    for job in jobs {
        let Job { pass, group, metric, first_ms, last_ms, .. } = job.clone();
        let pass = (pass + 1).to_string();
        let times = job.steps().to_string();
        grid.row(vec![pass, group, metric, date(first_ms), date(last_ms), times]);
    }
    grid.render()
}

fn table_of_report(report: &Report) -> String {
    let mut grid = Grid::new(&["GROUP", "METRIC", "FILLED", "PRESENT", "EMPTY", "FAILED"]);
    for (job, counts) in &report.jobs {
        let rules = job.rules.len() as u64;
        let known = [counts.filled, counts.present + counts.other, counts.failed];
        let empty = (job.steps().unsigned_abs() * rules).saturating_sub(known.iter().sum());
        let numbers = [known[0], known[1], empty, known[2]].map(|number| number.to_string());
        grid.row([job.group.clone(), job.metric.clone()].into_iter().chain(numbers).collect());
    }
    grid.render()
}

fn remarks(job: &Job, counts: &Counts) -> impl Iterator<Item = String> {
    let metric = &job.metric;
    let other = counts.other_series.as_ref().filter(|_| counts.other > 0).map(|series| {
        format!(
            "{metric}: {} times are left as they are, because they have series with other labels, \
             such as {series}. --exact-labels fills them too, and sums then count both",
            counts.other
        )
    });
    let deleted = Some(counts.deleted_samples).filter(|count| *count > 0).map(|count| {
        format!(
            "{metric}: {count} results are left out, because a deletion covers them: see \
             `granary series ls`, or record them with another name or label"
        )
    });
    let failed = counts.failure.as_ref().map(|why| format!("{metric} has failed, first at {why}"));
    let reader = job.reader.as_ref().filter(|_| other.is_some() || failed.is_some());
    let reader = reader.map(|name| format!("{name} was filled from {metric} as it is now"));
    [other, deleted, failed, reader].into_iter().flatten()
}

/// About results that were recorded while their input had none, or while samples were late.
fn suspect_results(report: &Report) -> impl Iterator<Item = String> {
    report.jobs.iter().filter_map(|(job, counts)| {
        let (first_ms, last_ms) = counts.spans.present?;
        let mut suspect = counts.spans.incomplete;
        let mut lacked = suspect.map(|_| "late samples".to_owned());
        for (input, had) in &report.jobs {
            let read = job.inputs.get(&input.metric).zip(had.spans.filled);
            let Some((reach_ms, filled)) = read else {
                continue;
            };
            let both = (filled.0.max(first_ms), last_ms.min(filled.1.saturating_add(*reach_ms)));
            if both.0 <= both.1 {
                suspect = hull(suspect, Some(both));
                lacked = Some(format!("those of {}", input.metric));
            }
        }
        let ((start_ms, end_ms), lacked) = suspect.zip(lacked)?;
        Some(format!(
            "{0} keeps its earlier results, which may lack {lacked}. To correct them, run this with \
             --replace --rule={0} --start={1} --end={2}",
            job.metric,
            date(start_ms),
            date(end_ms + 1_000)
        ))
    })
}

struct Uploads<'u> {
    importer: Importer<'u>,
    scratch: Scratch,
    runtime: Runtime,
}

struct Terminal<'t, 'u> {
    node: &'t NodeFlags,
    uploads: Option<Uploads<'u>>,
    bar: Bar,
}

impl Surroundings for Terminal<'_, '_> {
    fn ask(&mut self, request: &Request<'_>) -> Result<(u16, Vec<u8>), String> {
        let new = if request.is_post { Question::post } else { Question::get };
        let question = new(self.node, &Vec::from_iter(request.path.split('/')));
        let question = request.parameters.iter().fold(question, |question, (name, value)| {
            question.map(|question| question.with(name, value))
        });
        question.and_then(|it| it.exchange(RESPONSE_TIMEOUT)).map_err(|error| error.to_string())
    }

    fn store(&mut self, series: BTreeMap<Labels, Vec<Chunk>>) -> Result<(), String> {
        let Uploads { importer, scratch, runtime } = self.uploads.as_mut().ok_or("no bucket")?;
        runtime.block_on(importer.series(series, scratch.path())).map_err(|it| it.to_string())
    }

    fn pause(&mut self, length: Duration) {
        std::thread::sleep(length);
    }

    fn show(&mut self, done: f64, what: &str) {
        self.bar.show(done, what);
    }

    fn show_wait(&mut self, done: f64, what: &str) {
        self.bar.show_wait(done, what);
    }
}
