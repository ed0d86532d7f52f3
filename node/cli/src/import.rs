//! `granary import`.

mod dependents;
mod filters;
mod input;
mod report;
mod sources;
mod victoria;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::responses::bucket::{BucketOverview, ImportRules};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use config::value::{label_name, labels};
use journal::files::OsFiles;
use proto::TenantName;
use proto::openmetrics::{TimeOptions, TimeUnit};
use storage::StorageError;
use storage::bucket::Marker;
use storage::import::{ExportOptions, Importer, Progress, SORT_BYTES, Target, TextOptions};
use storage::objstore::Bucket;

use super::admin::Question;
use super::arguments::{asks_a_node, example};
use super::bucket::{config_argument, open_bucket_to_write, warn};
use super::correction::{self, Scope, unchanged};
use super::grid::printable;
use super::scratch::Scratch;
use super::{CliError, print, times};
use report::Report;
use sources::Source;

/// A later sample has a wrong timestamp. It would never expire.
const AHEAD_MS_MAX: i64 = 24 * 3_600_000;
const UNITS: [(&str, TimeUnit); 4] = [
    ("s", TimeUnit::Seconds),
    ("ms", TimeUnit::Milliseconds),
    ("us", TimeUnit::Microseconds),
    ("ns", TimeUnit::Nanoseconds),
];

const ROUNDED: &str = "VictoriaMetrics rounds values with more than 12 digits. Where imported \
    samples meet written ones, changes() counts that as a change";

pub(super) fn command() -> Command {
    let arguments = [
        Arg::new("PATH")
            .required(true)
            .num_args(1..)
            .value_parser(value_parser!(PathBuf))
            .help("Prometheus data directory, snapshot or block; text or gzip file; - for stdin"),
        Arg::new("from")
            .long("from")
            .value_name("SYSTEM")
            .value_parser(["mimir", "cortex", "victoriametrics"])
            .help("PATH is a bucket file or directory; for VictoriaMetrics, a URL or an export"),
        config_argument(),
        Arg::new("tenant")
            .long("tenant")
            .value_name("NAME")
            .required_unless_present("from")
            .help("Target tenant [default with --from: each tenant of the source]"),
        Arg::new("source-tenant")
            .long("source-tenant")
            .value_name("OLD[=NEW]")
            .action(ArgAction::Append)
            .requires("from")
            .help("Only this tenant or account, optionally with a new name; repeatable"),
        times::argument("start", "First time; blocks are imported whole").requires("narrowed"),
        times::argument("end", "End of the times [default: now]").requires("narrowed"),
        Arg::new("match")
            .long("match")
            .value_name("SELECTOR")
            .action(ArgAction::Append)
            .requires("narrowed")
            .help("Only these series of a running VictoriaMetrics, or to replace; repeatable"),
        Arg::new("reread")
            .long("reread")
            .action(ArgAction::SetTrue)
            .requires("from")
            .help("Also read the days or blocks that an earlier run has imported"),
        Arg::new("source.http.config.file")
            .long("source.http.config.file")
            .value_name("PATH")
            .requires("from")
            .help("Credentials for VictoriaMetrics, in promtool's format"),
        Arg::new("keep-rule-results")
            .long("keep-rule-results")
            .action(ArgAction::SetTrue)
            .help("Also import results of times for which the cluster evaluates the same rules"),
        Arg::new("dry-run")
            .long("dry-run")
            .action(ArgAction::SetTrue)
            .help("Only show the tenants, times and bytes that would be imported"),
        Arg::new("label")
            .long("label")
            .value_name("NAME=VALUE")
            .action(ArgAction::Append)
            .help("A label for all series that lack it; may be given again"),
        Arg::new("without-label")
            .long("without-label")
            .value_name("LABEL")
            .action(ArgAction::Append)
            .help("External label of Thanos blocks to drop; repeatable"),
        Arg::new("receive.tenant-label-name")
            .long("receive.tenant-label-name")
            .value_name("LABEL")
            .env("GRANARY_RECEIVE_TENANT_LABEL_NAME")
            .help("The cluster's tenant label [default: that of --node, else tenant_id]"),
        Arg::new("timestamp-unit")
            .long("timestamp-unit")
            .value_name("UNIT")
            .value_parser(UNITS.map(|(name, _)| name))
            .help("Unit of the timestamps in a file [default: detected]"),
        Arg::new("default-timestamp")
            .long("default-timestamp")
            .value_name("SECONDS")
            .value_parser(value_parser!(u32))
            .help("Unix time for samples in a file that have no timestamp"),
        Arg::new("tmp-dir")
            .long("tmp-dir")
            .value_name("PATH")
            .value_parser(value_parser!(PathBuf))
            .help(
                "Where samples are sorted and blocks are relabeled [default: $TMPDIR, else /tmp]",
            ),
    ];
    asks_a_node(Command::new("import").args(arguments))
        .args(correction::arguments("Replace the stored samples of --match from --start to --end"))
        .mut_arg("replace", |replace| replace.requires_all(["match", "start", "end", "node"]))
        .group(ArgGroup::new("narrowed").args(["from", "replace"]).multiple(true))
        .about("Import the history of Prometheus, Mimir, Cortex or VictoriaMetrics")
        .long_about(
            "Import the history of Prometheus, Mimir, Cortex or VictoriaMetrics.\n\n\
             The source can keep running. A second run with the same tenant and labels\n\
             uploads only what is missing from the bucket.",
        )
        .mut_arg("node", |node| {
            node.default_value(None::<&str>)
                .help("Node to check the bucket, retention and rules against")
        })
        .mut_arg("output", |output| output.hide(true))
        .after_long_help(example(
            "  granary import --objstore.config-file=bucket.yml --tenant=team-a \\\n    \
             --label=cluster=eu /var/lib/prometheus/data\n  \
             granary import --objstore.config-file=bucket.yml --from=mimir mimir-bucket.yml",
        ))
}

pub(super) fn run(arguments: &ArgMatches, now_ms: fn() -> i64) -> Result<(), CliError> {
    let (bucket, runtime) = open_bucket_to_write(arguments)?;
    let mut sources = Vec::new();
    for (tenant, source) in sources::of(arguments, &runtime, now_ms())? {
        let mut rules = ask_node(arguments, &tenant)?;
        rules.iter_mut().for_each(|rules| filters::find_earlier(arguments, &tenant, rules));
        sources.push((rules, tenant, source));
    }
    let (rules, tenant, _) = &sources[0];
    let mut target = target(arguments, tenant.clone(), rules.as_ref())?;
    let is_dry = arguments.get_flag("dry-run");
    let cluster = rules.as_ref().and_then(|rules| rules.cluster.as_deref());
    if let Some(cluster) = cluster {
        runtime.block_on(check_bucket(&bucket, cluster)).map_err(|error| failed_plainly(&error))?;
    }
    let mut replaced = None;
    if let Some(rules) = rules.as_ref().filter(|_| arguments.get_flag("replace")) {
        if sources.iter().any(|(_, other, _)| other != tenant) {
            return Err(CliError::Usage("--replace takes one tenant: see --source-tenant".into()));
        }
        replaced = Some(filters::replacing(arguments, tenant, rules, now_ms())?);
    }
    let scope = replaced.as_ref().map(|(scope, _)| scope);
    let begun = scope.filter(|_| !is_dry).map(Scope::begin).transpose()?;
    target.labels.extend(begun.iter().map(|begun| begun.label()));
    let mut has_samples = false;
    let mut hidden = Ok(());
    let report = RefCell::new(Report::new(now_ms(), is_dry, arguments.contains_id("from")));
    let imported = runtime.block_on(async {
        if let (Some(begun), Some(cluster)) = (&begun, cluster) {
            begun.await_backup(&bucket, cluster).await?;
        }
        let tell = &mut |progress: Progress<'_>| report.borrow_mut().tell(progress);
        let mut importer =
            Importer::open(&bucket, Arc::new(OsFiles), target.clone(), now_ms, tell).await?;
        if is_dry {
            importer.make_dry();
        }
        if arguments.get_flag("reread") {
            importer.reread();
        }
        for (rules, tenant, source) in &sources {
            let retention_ms = rules.as_ref().map(|rules| rules.retention_ms);
            report.borrow_mut().begin(
                tenant,
                retention_ms,
                matches!(source, Source::Server { .. }),
            );
            importer.switch_to(tenant).await?;
            importer.set_sieve(match &replaced {
                Some((_, sieve)) => sieve.clone(),
                None => filters::plain(arguments, &bucket, tenant, rules.as_ref()).await?,
            });
            import(&mut importer, source, arguments, now_ms()).await?;
            has_samples |= importer.sifted().times_ms.is_some();
            let warn = &mut |text| report.borrow_mut().tell(Progress::Warning(text));
            hidden = hidden.clone().and(filters::review(importer.sifted(), warn));
        }
        Ok::<(), StorageError>(())
    });
    let report = report.into_inner();
    report.end_line();
    warn(&bucket);
    let is_rounded = matches!(sources[0].2, Source::Server { .. } | Source::SavedExport { .. });
    if is_rounded && report.has_blocks() {
        eprintln!("warning: {ROUNDED}");
    }
    if imported.is_ok() || report.has_blocks() {
        print(&report.summary(scope.is_some()))?;
    }
    imported.map_err(|error| match error {
        _ if begun.is_some() => unchanged(failed_plainly(&error)),
        StorageError::Bucket { .. } => {
            CliError::Failed(format!("{error}; a second run goes on here"))
        }
        _ => failed_plainly(&error),
    })?;
    report.outcome().and(hidden.map_err(CliError::Failed))?;
    match (scope, begun) {
        (Some(scope), Some(begun)) => {
            let why = "the source has no samples of --match between --start and --end";
            has_samples.then_some(()).ok_or_else(|| unchanged(why))?;
            let metrics = scope.metrics();
            scope.finish(&begun, None, target, now_ms)?;
            dependents::warn(arguments, scope, &(&metrics | &scope.metrics()), now_ms());
            Ok(())
        }
        (scope, _) => scope.map_or(Ok(()), Scope::describe),
    }
}

/// The error may quote a line of a binary file.
fn failed_plainly(error: &StorageError) -> CliError {
    CliError::Failed(Vec::from_iter(error.to_string().lines().map(printable)).join("\n"))
}

async fn import(
    importer: &mut Importer<'_>,
    source: &Source,
    arguments: &ArgMatches,
    now_ms: i64,
) -> Result<(), StorageError> {
    let parent = arguments.get_one::<PathBuf>("tmp-dir").cloned();
    let scratch = Scratch::create(&parent.unwrap_or_else(std::env::temp_dir), now_ms);
    // Most blocks of a directory need no copy, so a read-only machine can import them.
    if let Ok(scratch) = &scratch {
        importer.set_scratch(scratch.path());
    }
    match source {
        Source::Path(path) if !input::is_stdin(path) && path.is_dir() => {
            importer.directory(path).await
        }
        Source::Path(path) | Source::SavedExport { path, .. } => {
            let scratch = scratch?;
            let options = text_options(arguments, scratch.path(), now_ms)?;
            let name = if input::is_stdin(path) { "stdin".into() } else { path.to_string_lossy() };
            let input = &mut input::open(path, &name)?;
            match source {
                Source::SavedExport { account, .. } => {
                    importer.saved_export(&name, input, account.as_deref(), &options).await
                }
                _ => importer.text(&name, input, &options).await,
            }
        }
        Source::Folder { bucket, folder, writer, times } => {
            importer.folder(bucket, folder, *writer, times.clone(), scratch?.path()).await
        }
        Source::Server { server, times } => {
            let scratch = scratch?;
            importer.export(server, &ExportOptions::new(times.clone(), scratch.path())).await
        }
    }
}

fn text_options(
    arguments: &ArgMatches,
    scratch: &Path,
    now_ms: i64,
) -> Result<TextOptions, StorageError> {
    let unit = arguments.get_one::<String>("timestamp-unit");
    let default_s = arguments.get_one::<u32>("default-timestamp");
    let times = TimeOptions {
        unit: unit.and_then(|unit| UNITS.iter().find(|(name, _)| name == unit)).map(|row| row.1),
        default_ms: default_s.map(|seconds| i64::from(*seconds) * 1_000),
        latest_ms: now_ms + AHEAD_MS_MAX,
    };
    if times.default_ms > Some(times.latest_ms) {
        return Err(StorageError::Invalid("--default-timestamp is in the future".to_owned()));
    }
    Ok(TextOptions { times, scratch: scratch.to_owned(), sort_bytes: SORT_BYTES })
}

pub(super) fn ask_node(
    arguments: &ArgMatches,
    tenant: &TenantName,
) -> Result<Option<ImportRules>, CliError> {
    if !arguments.contains_id("node") {
        return Ok(None);
    }
    let question = Question::get(arguments, &["bucket"])?.with("tenant", tenant.as_str());
    let why = match question.answer_of::<BucketOverview>()?.import {
        Some(rules) if !rules.deleting => return Ok(Some(rules)),
        Some(_) => format!("{tenant} is being deleted: wait for the end in `granary tenant ls`"),
        None => "the node of --node has no bucket".to_owned(),
    };
    Err(CliError::Failed(why))
}

pub(super) async fn check_bucket(bucket: &Bucket, cluster: &str) -> Result<(), StorageError> {
    for marker in [Marker::Owner, Marker::Private] {
        if marker.written_ms(bucket.store().as_ref(), cluster).await?.is_some() {
            return Ok(());
        }
    }
    Err(StorageError::Invalid(format!(
        "the cluster of --node does not use {}: give the nodes' --objstore.config-file",
        bucket.name()
    )))
}

fn target(
    arguments: &ArgMatches,
    tenant: TenantName,
    rules: Option<&ImportRules>,
) -> Result<Target, CliError> {
    let given = arguments.get_one::<String>("receive.tenant-label-name");
    let of_nodes = rules.map(|rules| &rules.tenant_label);
    let tenant_label = label_name(of_nodes.or(given).map_or("tenant_id", String::as_str))
        .map_err(|why| CliError::Usage(format!("--receive.tenant-label-name {why}")))?;
    let mut all = BTreeMap::new();
    for text in arguments.get_many::<String>("label").into_iter().flatten() {
        let pairs = labels(text).map_err(|why| CliError::Usage(format!("--label={text} {why}")))?;
        for (name, value) in pairs {
            if name == tenant_label || all.insert(name.clone(), value).is_some() {
                let text = format!("the label {name} is set twice, by --label or --tenant");
                return Err(CliError::Usage(text));
            }
        }
    }
    let without = arguments.get_many::<String>("without-label").into_iter().flatten();
    Ok(Target { tenant, tenant_label, labels: all, without: without.cloned().collect() })
}
