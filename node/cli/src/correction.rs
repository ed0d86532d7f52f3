//! What `import --replace` and `rules backfill --replace` share: they begin a correction, upload
//! its revision, show what would change, and finish it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::responses::bucket::ListRequested;
use api::responses::deletions::{
    BegunCorrection, CorrectionCounts, CorrectionGaps, DeletionPreview, LabelPairs,
};
use blocks::backup::SavedBackup;
use clap::Args;
use cluster::state::{Backup, REVISION_LABEL};
use journal::files::OsFiles;
use proto::labels::METRIC_NAME;
use proto::{Labels, STALE_NAN_BITS, TenantName};
use ruler::backfill_client::{HOUR_MS, date};
use storage::bucket::ClusterRecord;
use storage::import::{Importer, Progress, Target};
use storage::objstore::Bucket;
use storage::{Chunk, StorageError, chunk};

use super::admin::{ApiResponse, Question};
use super::arguments::NodeFlags;
use super::bucket::BucketFlag;
use super::cluster::is_confirmed;
use super::grid::printable;
use super::scratch::Scratch;
use super::times::seconds;
use super::{CliError, notation, print};

const EXAMPLES_MAX: usize = 10;
const PAUSE: Duration = Duration::from_millis(500);
/// So many pauses are enough for a backup, or for a list of the bucket.
const PAUSES_MAX: u32 = 1_200;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// By day, so that no block is too long for compaction.
type Markers = BTreeMap<i64, BTreeMap<Labels, Vec<Chunk>>>;

#[derive(Args)]
pub(super) struct CorrectionFlags {
    // Each command has its own help for it.
    #[arg(long)]
    pub replace: bool,
    /// Also delete the samples for which there are no new ones
    #[arg(long, requires = "replace")]
    drop_unreplaced: bool,
    /// Skip confirmation
    #[arg(long, requires = "replace")]
    yes: bool,
}

/// The samples that a correction replaces.
pub(super) struct Scope<'a> {
    pub node: &'a NodeFlags,
    pub bucket: &'a BucketFlag,
    pub tmp_dir: Option<&'a Path>,
    pub flags: &'a CorrectionFlags,
    pub tenant: TenantName,
    pub selectors: Vec<String>,
    pub times: Range<i64>,
}

#[derive(Default)]
struct Review {
    /// The stale markers that the revision lacks.
    markers: Markers,
    /// The series that lose samples without a replacement, and the first such time.
    holes: BTreeMap<LabelPairs, i64>,
}

/// The external label of a revision's blocks.
pub(super) fn label_of(begun: &BegunCorrection) -> (String, String) {
    (REVISION_LABEL.to_owned(), begun.revision.clone())
}

/// A cluster that is restored from an older backup would show the revision beside the old
/// samples, so nothing may be uploaded before this returns.
pub(super) async fn await_backup(
    begun: &BegunCorrection,
    bucket: &Bucket,
    cluster: &str,
) -> Result<(), StorageError> {
    for pauses in 0..PAUSES_MAX {
        if pauses == 10 {
            eprintln!("waiting for the cluster's backup, which takes a minute after a restart");
        }
        let saved = saved_state(bucket, cluster).await?.series_deletions;
        if saved.iter().any(|it| it.staged_revision() == Some(&begun.revision)) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(StorageError::Invalid("the cluster saves no backup: see `granary status`".to_owned()))
}

/// A cluster's last backup.
pub(super) async fn saved_state(bucket: &Bucket, cluster: &str) -> Result<Backup, StorageError> {
    let backup = ClusterRecord::Backup.read::<SavedBackup>(bucket.store().as_ref(), cluster);
    Ok(backup.await?.map(|saved| saved.state).unwrap_or_default())
}

impl Scope<'_> {
    fn question(&self) -> Result<Question, CliError> {
        let question = Question::below_api(self.node, &["admin", "tsdb", "delete_series"])?;
        Ok(question.with("tenant", self.tenant.as_str()).in_form().waiting(RESPONSE_TIMEOUT))
    }

    fn request(&self) -> Result<Question, CliError> {
        Ok(self
            .question()?
            .with("replace", "true")
            .with_all("match[]", &self.selectors)
            .with("start", &seconds(self.times.start))
            .with("end", &seconds(self.times.end - 1)))
    }

    fn heading(&self) -> String {
        format!(
            "of tenant {} from {} until {}",
            self.tenant,
            date(self.times.start),
            date(self.times.end)
        )
    }

    /// The metrics that have samples here, as far as the user may read them.
    pub(super) fn metrics(&self) -> BTreeSet<String> {
        let found = Question::below_api(self.node, &["label", METRIC_NAME, "values"]);
        let found = found.and_then(|question| {
            question
                .with_all("match[]", &self.selectors)
                .with("tenant", self.tenant.as_str())
                .with("count_as_read", "false")
                .with("start", &seconds(self.times.start))
                .with("end", &seconds(self.times.end - 1))
                // Some names are better advice than none.
                .with("partial_response", "true")
                .answer_of::<ApiResponse<BTreeSet<String>>>()
        });
        found.map(|found| found.data).unwrap_or_default()
    }

    /// For `--dry-run`.
    pub(super) fn describe(&self) -> Result<(), CliError> {
        let found: ApiResponse<DeletionPreview> =
            self.request()?.with("dry_run", "true").answer_of()?;
        let series = found.data.series.map_or("very many".into(), |it| it.to_string());
        print(&format!("would replace {series} series {}\n", self.heading()))
    }

    pub(super) fn begin(&self) -> Result<BegunCorrection, CliError> {
        Ok(self.request()?.answer_of::<ApiResponse<BegunCorrection>>()?.data)
    }

    /// Returns the time from which a list has all that was uploaded.
    fn request_list(&self) -> Result<i64, CliError> {
        let question = Question::post(self.node, &["bucket", "compact"])?;
        let listed: ListRequested = question.answer_of().map_err(unchanged)?;
        listed.since_ms.ok_or_else(|| unchanged("the node has no lease"))
    }

    fn step(
        &self,
        begun: &BegunCorrection,
        listed_ms: i64,
        is_dry: bool,
    ) -> Result<Question, CliError> {
        let question = self.question()?.with("revision", &begun.revision);
        Ok(question.with("listed_ms", &listed_ms.to_string()).with("dry_run", &is_dry.to_string()))
    }

    fn review(&self, begun: &BegunCorrection, listed_ms: i64) -> Result<Review, CliError> {
        let mut review = Review::default();
        for start_ms in self.times.clone().step_by(HOUR_MS as usize) {
            let body = insist(|| {
                let question = self.step(begun, listed_ms, true)?.with("start", &seconds(start_ms));
                Ok(question.with("end", &seconds(start_ms + HOUR_MS - 1)))
            })?;
            let found: ApiResponse<CorrectionGaps> =
                serde_json::from_slice(&body).map_err(|it| CliError::Failed(it.to_string()))?;
            for (pairs, time_ms) in found.data.holes {
                review.holes.entry(pairs).or_insert(time_ms);
            }
            for (pairs, times_ms) in found.data.markers {
                let labels =
                    Labels::from_pairs(pairs).map_err(|it| CliError::Failed(it.to_string()))?;
                let marker = f64::from_bits(STALE_NAN_BITS);
                let chunk = chunk::encode(times_ms.into_iter().map(|time_ms| (time_ms, marker)));
                let day = review.markers.entry(start_ms / (24 * HOUR_MS)).or_default();
                day.entry(labels).or_default().extend(chunk.ok().flatten());
            }
        }
        Ok(review)
    }

    fn store(&self, markers: Markers, target: Target, now_ms: fn() -> i64) -> Result<(), CliError> {
        let (bucket, runtime) = self.bucket.open_to_write()?;
        let stored = runtime.block_on(async {
            let scratch = Scratch::create(self.tmp_dir, now_ms())?;
            let tell = &mut |_: Progress<'_>| ();
            let mut importer =
                Importer::open(&bucket, Arc::new(OsFiles), target, now_ms, tell).await?;
            for series in markers.into_values() {
                importer.series(series, scratch.path()).await?;
            }
            Ok::<_, StorageError>(())
        });
        stored.map_err(|error| CliError::Failed(error.to_string()))
    }

    /// Shows what would change, asks, and replaces the samples. `gap` says which times of the
    /// revision are empty.
    pub(super) fn finish(
        &self,
        begun: &BegunCorrection,
        gap: Option<String>,
        target: Target,
        now_ms: fn() -> i64,
    ) -> Result<(), CliError> {
        let mut listed_ms = self.request_list()?;
        let body = insist(|| self.step(begun, listed_ms, true)).map_err(unchanged)?;
        let found: ApiResponse<CorrectionCounts> = serde_json::from_slice(&body)
            .map_err(|error| unchanged(format!("the node's response is invalid: {error}")))?;
        let CorrectionCounts { series_before, series_after, cutoff_ms } = found.data;
        let Review { markers, holes } = self.review(begun, listed_ms).map_err(unchanged)?;
        eprintln!("This replaces {series_before} series {} with {series_after}.", self.heading());
        if let Some(time) = cutoff_ms.map(date) {
            eprintln!(
                "warning: a retention rule may hide and erase new samples before {time}. To keep \
                 them, run this again once all nodes are up without that rule"
            );
        }
        if !holes.is_empty() {
            eprintln!("{} series lose samples without a replacement, such as:", holes.len());
        }
        for (labels, time_ms) in holes.iter().take(EXAMPLES_MAX) {
            let series = notation::series(labels.iter().map(|(name, value)| (&**name, &**value)));
            eprintln!("  {} at {}", printable(&series), date(*time_ms));
        }
        gap.iter().for_each(|gap| eprintln!("{gap}"));
        if (!holes.is_empty() || gap.is_some()) && !self.flags.drop_unreplaced {
            return Err(unchanged("narrow the choice, or delete those too with --drop-unreplaced"));
        }
        if !self.flags.yes && !is_confirmed()? {
            return Err(unchanged("--yes skips the question"));
        }
        if !markers.is_empty() {
            let target = Target { labels: [label_of(begun)].into(), ..target };
            self.store(markers, target, now_ms).map_err(unchanged)?;
            listed_ms = self.request_list()?;
        }
        let id = printable(&begun.revision);
        insist(|| self.step(begun, listed_ms, false)).map_err(|error| {
            let advice = "the samples were replaced only if `granary series ls` has the ID";
            CliError::Failed(format!("{error}; {advice} {id}"))
        })?;
        print(&format!("the samples are replaced; undo that with `granary series undo {id}`\n"))
    }
}

/// For an error before a correction is finished.
pub(super) fn unchanged(why: impl ToString) -> CliError {
    CliError::Failed(format!("nothing was replaced: {}", why.to_string()))
}

/// Repeats a step while the node lists the bucket or has no leader.
fn insist(step: impl Fn() -> Result<Question, CliError>) -> Result<Vec<u8>, CliError> {
    let mut pauses = 0;
    loop {
        match step()?.exchange(RESPONSE_TIMEOUT)? {
            (200..300, body) => return Ok(body),
            (503, _) if pauses < PAUSES_MAX => std::thread::sleep(PAUSE),
            (status, body) => return Err(step()?.refused(status, &body)),
        }
        pauses += 1;
    }
}
