//! Imports from a running VictoriaMetrics, one day at a time.
//!
//! The last block of a day has one more source, which says that the day is done. Its name includes
//! a hash of a few minutes' samples, so another server at the same address does not count as
//! imported. See docs/dev/adr/0051.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::BufRead;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::LocalBoxStream;
use journal::files::Files;
use proto::{Labels, Sample, SeriesId, greater_value, same_value};
use ulid::Ulid;

use self::line::{LINE_BYTES_MAX, Parser};
pub use self::saved::accounts_in;
use super::series::NewBlock;
use super::text::CHUNK_SAMPLES;
use super::{DAY_MS, Importer, Progress, derived};
use crate::block::{BlockFile, BlockMeta};
use crate::{Chunk, StorageError, chunk};

mod line;
mod saved;

const PROBE_MS: i64 = 300_000;
const PROBE_SERIES_MAX: usize = 1 << 20;
/// Senders may still deliver later samples, so their day is read again by the next run.
const SETTLED_MS: i64 = 12 * 3_600_000;
/// What a series and a chunk take in memory beside their bytes.
const ENTRY_BYTES: usize = 128;

/// The export API of one account.
pub trait Exporter {
    /// Tells it apart from others: its address and selectors.
    fn name(&self) -> &str;

    /// The JSON lines with all samples of these times. They may have a few more. An error ends the
    /// import.
    fn export(&self, times: Range<i64>) -> LocalBoxStream<'_, Result<Bytes, String>>;
}

/// What is imported of a running VictoriaMetrics, and how.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// In milliseconds.
    pub times: Range<i64>,
    /// An empty folder for the blocks of one day. The caller removes it.
    pub scratch: PathBuf,
    /// Memory for the series of one block.
    pub block_bytes: usize,
}

impl ExportOptions {
    pub fn new(times: Range<i64>, scratch: &Path) -> ExportOptions {
        ExportOptions { times, scratch: scratch.to_owned(), block_bytes: 192 << 20 }
    }
}

/// Why a day is not imported.
enum Stop {
    /// The other days may be sound.
    Damaged(String),
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Stop {
        Stop::Failed(error)
    }
}

fn wrong_line(why: impl Display) -> Stop {
    Stop::Damaged(format!("has a wrong line: {why}"))
}

struct Reader<'r> {
    exporter: &'r dyn Exporter,
    parser: Parser,
}

impl Reader<'_> {
    /// Passes each line with samples of these times: its labels, those samples, and its length.
    async fn read(
        &mut self,
        times: Range<i64>,
        mut visit: impl FnMut(Labels, &mut Vec<Sample>, usize) -> Result<(), StorageError>,
    ) -> Result<(), Stop> {
        let mut stream = self.exporter.export(times.clone());
        let mut text = Vec::new();
        while let Some(next) = stream.next().await {
            let next = next.map_err(StorageError::Invalid)?;
            let mut bytes = &next[..];
            while !bytes.is_empty() {
                bytes.read_until(b'\n', &mut text).expect("memory can be read");
                if !text.ends_with(b"\n") && text.len() <= LINE_BYTES_MAX {
                    break;
                }
                let labels = self.parser.line(&text).map_err(wrong_line)?;
                let samples = &mut self.parser.samples;
                samples.retain(|sample| times.contains(&sample.timestamp_ms));
                if let Some(labels) = labels.filter(|_| !samples.is_empty()) {
                    visit(labels, samples, text.len())?;
                }
                text.clear();
            }
        }
        if text.is_empty() {
            return Ok(());
        }
        Err(wrong_line(self.parser.line(&text).err().unwrap_or("it has no end".to_owned())))
    }

    /// Reads the minutes in the middle of a day.
    async fn probe(&mut self, day: &Range<i64>) -> Result<Probe, Stop> {
        let start_ms = day.start.max(day.start.midpoint(day.end) - PROBE_MS / 2);
        let times = start_ms..day.end.min(start_ms + PROBE_MS);
        let scale = (day.end - day.start) as f64 / (times.end - times.start) as f64;
        let mut probe = Probe::default();
        let read = self.read(times, |labels, samples, line_bytes| {
            remove_copies(samples);
            let seed = hash_of(&labels);
            probe.series.insert(seed);
            if probe.series.len() > PROBE_SERIES_MAX {
                probe.series.pop_last();
            }
            // The order of the lines varies.
            for Sample { timestamp_ms, value } in samples.iter() {
                let hash = SeriesId::of(&value.to_le_bytes(), seed ^ *timestamp_ms as u64).0;
                probe.hash = probe.hash.wrapping_add(hash);
            }
            let sample_bytes = samples.len() * (15 + samples[0].value.to_string().len());
            probe.samples += samples.len() as f64 * scale;
            probe.bytes += line_bytes as f64 + sample_bytes as f64 * (scale - 1.0);
            Ok(())
        });
        read.await?;
        Ok(probe)
    }
}

fn hash_of(labels: &Labels) -> u64 {
    SeriesId::of(labels.as_bytes(), 0).0 as u64
}

/// A hash of some samples, and estimates for their day.
#[derive(Default)]
struct Probe {
    hash: u128,
    /// Hashes of their series, which the export of the day must have too.
    series: BTreeSet<u64>,
    samples: f64,
    bytes: f64,
}

/// Writes the series of a day as blocks, which each fit into memory.
struct Blocks<'b> {
    files: Arc<dyn Files>,
    options: &'b ExportOptions,
    pending: BTreeMap<Labels, Vec<Chunk>>,
    pending_bytes: usize,
    /// Each with the folder that it is in.
    written: Vec<(PathBuf, BlockMeta)>,
    conflicts: u64,
}

impl Blocks<'_> {
    fn add(&mut self, labels: Labels, samples: &mut Vec<Sample>) -> Result<(), StorageError> {
        self.conflicts += remove_copies(samples);
        self.pending_bytes += ENTRY_BYTES + 2 * labels.as_bytes().len();
        let chunks = self.pending.entry(labels).or_default();
        for samples in samples.chunks(CHUNK_SAMPLES) {
            let encoded = chunk::encode(samples.iter().map(|it| (it.timestamp_ms, it.value)));
            let chunk = encoded.ok().flatten().expect("a chunk holds 120 samples");
            self.pending_bytes += ENTRY_BYTES + chunk.data.len();
            chunks.push(chunk);
        }
        if self.pending_bytes >= self.options.block_bytes { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), StorageError> {
        let dir = day_folder(self.options).join(self.written.len().to_string());
        self.files.create_dir_all(&dir).map_err(StorageError::failed("create", dir.display()))?;
        let mut block = NewBlock::create(self.files.clone(), &dir)?;
        for (labels, chunks) in std::mem::take(&mut self.pending) {
            block.add(&labels, chunks)?;
        }
        self.pending_bytes = 0;
        self.written.extend(block.finish()?.map(|meta| (dir, meta)));
        Ok(())
    }
}

/// A cluster exports each of its copies. Returns how many of them had another value.
fn remove_copies(samples: &mut Vec<Sample>) -> u64 {
    let mut conflicts = 0;
    samples.sort_by_key(|sample| sample.timestamp_ms);
    samples.dedup_by(|next, kept| {
        let is_copy = next.timestamp_ms == kept.timestamp_ms;
        if is_copy {
            conflicts += u64::from(!same_value(kept.value, next.value));
            kept.value = greater_value(kept.value, next.value);
        }
        is_copy
    });
    conflicts
}

fn day_folder(options: &ExportOptions) -> PathBuf {
    options.scratch.join("day")
}

impl Importer<'_> {
    /// Imports the days that earlier runs have not finished. A day is uploaded once all of it is
    /// read. One that is damaged is refused, and does not stop the others.
    ///
    /// # Errors
    /// The server, the bucket or the disk has failed.
    pub async fn export(
        &mut self,
        exporter: &dyn Exporter,
        options: &ExportOptions,
    ) -> Result<(), StorageError> {
        // Each run reads the newest day again.
        self.has_warned_of_overlap = true;
        let mut reader = Reader { exporter, parser: Parser::default() };
        let Range { start: start_ms, end: end_ms } = options.times;
        let dir = day_folder(options);
        for number in start_ms.div_euclid(DAY_MS)..=(end_ms - 1).div_euclid(DAY_MS) {
            let day = start_ms.max(number * DAY_MS)..end_ms.min((number + 1) * DAY_MS);
            self.files
                .create_dir_all(&dir)
                .map_err(StorageError::failed("create", dir.display()))?;
            match self.day(&mut reader, day.clone(), options).await {
                Ok(()) => {}
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Damaged(why)) => {
                    (self.report)(Progress::Found(1));
                    (self.report)(Progress::Refused(format!(
                        "the export from {} to {} in Unix time {why}",
                        day.start / 1_000,
                        day.end / 1_000
                    )));
                }
            }
            self.files
                .remove_dir_all(&dir)
                .map_err(StorageError::failed("remove", dir.display()))?;
        }
        self.pass_warnings(&mut reader.parser);
        Ok(())
    }

    fn pass_warnings(&mut self, parser: &mut Parser) {
        parser.warnings.drain(..).for_each(|text| (self.report)(Progress::Warning(text)));
    }

    async fn day(
        &mut self,
        reader: &mut Reader<'_>,
        day: Range<i64>,
        options: &ExportOptions,
    ) -> Result<(), Stop> {
        let probe = reader.probe(&day).await?;
        self.pass_warnings(&mut reader.parser);
        let name = format!("{} {} {}", reader.exporter.name(), day.end, probe.hash);
        let mark = derived(Ulid::from_parts(day.start.unsigned_abs(), 0), name.as_bytes());
        let mut outline = BlockMeta {
            ulid: mark,
            min_time: day.start,
            max_time: day.end,
            ..BlockMeta::default()
        };
        outline.stats.num_samples = probe.samples as u64;
        let mut meta = self.meta_for(&outline)?;
        let is_known = probe.samples > 0.0;
        if is_known && !self.rereads && self.inventory.has_source(meta.ulid) {
            (self.report)(Progress::Found(1));
            self.skip(&outline);
        } else if !self.is_dry {
            let is_settled = day.end + SETTLED_MS <= (self.now_ms)();
            let mark = (is_known && is_settled).then_some(mark);
            self.read_day(reader, day, probe.series, mark, options).await?;
        } else if is_known {
            let file =
                BlockFile { rel_path: "export".into(), size_bytes: Some(probe.bytes as u64) };
            meta.thanos.get_or_insert_default().files.push(file);
            (self.report)(Progress::Found(1));
            (self.report)(Progress::Begun(&outline));
            self.record(&meta);
        }
        Ok(())
    }

    async fn read_day(
        &mut self,
        reader: &mut Reader<'_>,
        day: Range<i64>,
        mut expected: BTreeSet<u64>,
        mark: Option<Ulid>,
        options: &ExportOptions,
    ) -> Result<(), Stop> {
        let mut blocks = Blocks {
            files: self.files.clone(),
            options,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            written: Vec::new(),
            conflicts: 0,
        };
        let mut lines = 0;
        let read = reader.read(day, |labels, samples, _| {
            lines += 1;
            self.count_line(lines);
            expected.remove(&hash_of(&labels));
            blocks.add(labels, samples)
        });
        read.await?;
        if journal::planted!("broken-export-is-whole") {
            expected.clear();
        }
        if !expected.is_empty() {
            return Err(Stop::Damaged(format!(
                "lacks {} series that the server had a moment ago. A proxy may have cut it short: \
                 run the import again",
                expected.len()
            )));
        }
        blocks.write()?;
        if let Some(((_, last), mark)) = blocks.written.last_mut().zip(mark) {
            // The bucket may have the same samples without the mark.
            last.ulid = derived(last.ulid, &mark.to_bytes());
            last.compaction.sources = [last.ulid, mark].map(|it| it.to_string()).into();
        }
        (self.report)(Progress::Found(blocks.written.len()));
        for (dir, local) in &blocks.written {
            self.import_new(local, dir).await?;
        }
        self.warn_of_conflicts(blocks.conflicts);
        Ok(())
    }
}
