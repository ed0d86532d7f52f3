//! `granary import`.

mod dependents;
mod filters;
mod flags;
mod input;
mod report;
mod sources;
mod victoria;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::responses::bucket::{BucketOverview, ImportRules};
use config::value::{label_name, labels};
use journal::files::OsFiles;
use proto::TenantName;
use proto::openmetrics::{TimeOptions, TimeUnit};
use storage::StorageError;
use storage::bucket::Marker;
use storage::import::{ExportOptions, Importer, Progress, SORT_BYTES, Target, TextOptions};
use storage::objstore::Bucket;

use super::admin::Question;
use super::arguments::NodeFlags;
use super::bucket::warn;
use super::correction::{Scope, await_backup, label_of, unchanged};
use super::grid::printable;
use super::scratch::Scratch;
use super::{CliError, print};
pub(super) use flags::ImportFlags;
use flags::TimestampUnit;
use report::Report;
use sources::Source;

/// A later sample has a wrong timestamp. It would never expire.
const AHEAD_MS_MAX: i64 = 24 * 3_600_000;

const ROUNDED: &str = "VictoriaMetrics rounds values with more than 12 digits. Where imported \
    samples meet written ones, changes() counts that as a change";

pub(super) fn run(flags: &ImportFlags, now_ms: fn() -> i64) -> Result<(), CliError> {
    let (bucket, runtime) = flags.bucket.open_to_write()?;
    let node = flags.node();
    let mut sources = Vec::new();
    for (tenant, source) in sources::of(flags, &runtime, now_ms())? {
        let mut rules = node.as_ref().map(|node| ask_node(node, &tenant)).transpose()?;
        if let Some((node, rules)) = node.as_ref().zip(rules.as_mut())
            && !flags.keep_rule_results
            && !flags.correction.replace
        {
            filters::find_earlier(node, &tenant, rules);
        }
        sources.push((rules, tenant, source));
    }
    let (rules, tenant, _) = &sources[0];
    let mut target = target(flags, tenant.clone(), rules.as_ref())?;
    let is_dry = flags.dry_run;
    let cluster = rules.as_ref().and_then(|rules| rules.cluster.as_deref());
    if let Some(cluster) = cluster {
        runtime.block_on(check_bucket(&bucket, cluster)).map_err(|error| failed_plainly(&error))?;
    }
    let mut replaced = None;
    if let (Some(node), Some(rules), true) = (&node, rules, flags.correction.replace) {
        if sources.iter().any(|(_, other, _)| other != tenant) {
            return Err(CliError::Usage("--replace takes one tenant: see --source-tenant".into()));
        }
        replaced = Some(filters::replacing(flags, node, tenant, rules, now_ms())?);
    }
    let scope = replaced.as_ref().map(|(scope, _)| scope);
    let begun = scope.filter(|_| !is_dry).map(Scope::begin).transpose()?;
    target.labels.extend(begun.iter().map(label_of));
    let mut has_samples = false;
    let mut hidden = Ok(());
    let report = RefCell::new(Report::new(now_ms(), is_dry, flags.from.is_some()));
    let imported = runtime.block_on(async {
        if let (Some(begun), Some(cluster)) = (&begun, cluster) {
            await_backup(begun, &bucket, cluster).await?;
        }
        let tell = &mut |progress: Progress<'_>| report.borrow_mut().tell(progress);
        let mut importer =
            Importer::open(&bucket, Arc::new(OsFiles), target.clone(), now_ms, tell).await?;
        if is_dry {
            importer.make_dry();
        }
        if flags.reread {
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
                None => filters::plain(flags, &bucket, tenant, rules.as_ref()).await?,
            });
            import(&mut importer, source, flags, now_ms()).await?;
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
            dependents::warn(scope, &(&metrics | &scope.metrics()), now_ms());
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
    flags: &ImportFlags,
    now_ms: i64,
) -> Result<(), StorageError> {
    let scratch = Scratch::create(flags.tmp_dir.as_deref(), now_ms);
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
            let options = text_options(flags, scratch.path(), now_ms)?;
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
    flags: &ImportFlags,
    scratch: &Path,
    now_ms: i64,
) -> Result<TextOptions, StorageError> {
    let times = TimeOptions {
        unit: flags.timestamp_unit.map(|unit| match unit {
            TimestampUnit::S => TimeUnit::Seconds,
            TimestampUnit::Ms => TimeUnit::Milliseconds,
            TimestampUnit::Us => TimeUnit::Microseconds,
            TimestampUnit::Ns => TimeUnit::Nanoseconds,
        }),
        default_ms: flags.default_timestamp.map(|seconds| i64::from(seconds) * 1_000),
        latest_ms: now_ms + AHEAD_MS_MAX,
    };
    if times.default_ms > Some(times.latest_ms) {
        return Err(StorageError::Invalid("--default-timestamp is in the future".to_owned()));
    }
    Ok(TextOptions { times, scratch: scratch.to_owned(), sort_bytes: SORT_BYTES })
}

pub(super) fn ask_node(node: &NodeFlags, tenant: &TenantName) -> Result<ImportRules, CliError> {
    let question = Question::get(node, &["bucket"])?.with("tenant", tenant.as_str());
    let why = match question.answer_of::<BucketOverview>()?.import {
        Some(rules) if !rules.deleting => return Ok(rules),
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
    flags: &ImportFlags,
    tenant: TenantName,
    rules: Option<&ImportRules>,
) -> Result<Target, CliError> {
    let given = flags.tenant_label.as_ref();
    let of_nodes = rules.map(|rules| &rules.tenant_label);
    let tenant_label = label_name(of_nodes.or(given).map_or("tenant_id", String::as_str))
        .map_err(|why| CliError::Usage(format!("--receive.tenant-label-name {why}")))?;
    let mut all = BTreeMap::new();
    for text in &flags.label {
        let pairs = labels(text).map_err(|why| CliError::Usage(format!("--label={text} {why}")))?;
        for (name, value) in pairs {
            if name == tenant_label || all.insert(name.clone(), value).is_some() {
                let text = format!("the label {name} is set twice, by --label or --tenant");
                return Err(CliError::Usage(text));
            }
        }
    }
    Ok(Target { tenant, tenant_label, labels: all, without: flags.without_label.clone() })
}
