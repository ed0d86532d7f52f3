//! Imports samples in text as blocks of two days. It reads the whole text before it uploads
//! anything, so that a wrong line leaves nothing to undo.

use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use journal::files::OpenMode;
use proto::openmetrics::{LINE_BYTES_MAX, Parser, TimeOptions, TimeUnit};

use super::runs::{Sorted, Sorter};
use super::series::NewBlock;
use super::{Importer, Progress};
use crate::block::BlockMeta;
use crate::{Chunk, StorageError, chunk};

/// [`TextOptions::sort_bytes`] outside of tests.
pub const SORT_BYTES: usize = 96 << 20;

/// Reading stops after so many wrong lines.
const ERRORS_MAX: usize = 10;
const REPORT_EVERY_LINES: u64 = 1 << 16;
pub(super) const CHUNK_SAMPLES: usize = 120;

#[derive(Clone, Debug)]
pub struct TextOptions {
    /// How its timestamps are read.
    pub times: TimeOptions,
    /// An empty folder for sorted samples and for two blocks. The caller removes it.
    pub scratch: PathBuf,
    /// Memory for the samples that are sorted at once.
    pub sort_bytes: usize,
}

impl Importer<'_> {
    /// Imports a text in a format of [`proto::openmetrics`]. `name` stands for it in errors.
    ///
    /// # Errors
    /// `Invalid` with the first wrong lines.
    pub async fn text(
        &mut self,
        name: &str,
        input: &mut dyn BufRead,
        options: &TextOptions,
    ) -> Result<(), StorageError> {
        let sorted = self.sort(name, input, options)?;
        self.import_sorted(name, sorted, &options.scratch).await
    }

    pub(super) async fn import_sorted(
        &mut self,
        name: &str,
        mut sorted: Sorted,
        scratch: &Path,
    ) -> Result<(), StorageError> {
        if sorted.ranges.is_empty() {
            return Err(StorageError::Invalid(format!("{name} has no samples")));
        }
        (self.report)(Progress::Found(sorted.ranges.len()));
        for range in sorted.ranges.clone() {
            let local = self.write_block(&mut sorted, range, scratch)?;
            self.import_new(&local, scratch).await?;
        }
        self.warn_of_conflicts(sorted.conflicts);
        Ok(())
    }

    pub(super) fn warn_of_conflicts(&mut self, conflicts: u64) {
        if conflicts > 0 {
            (self.report)(Progress::Warning(format!(
                "{conflicts} samples differ from another one with their series and millisecond; \
                 one value is kept, of positive ones the greatest"
            )));
        }
    }

    pub(super) fn count_line(&mut self, number: u64) {
        if number.is_multiple_of(REPORT_EVERY_LINES) {
            (self.report)(Progress::Lines(number));
        }
    }

    pub(super) fn sorter(&self, options: &TextOptions) -> Result<Sorter, StorageError> {
        let path = options.scratch.join("runs");
        let failed = StorageError::failed("sort the samples in", path.display());
        let file = self.files.open(&path, OpenMode::CREATE_NEW).map_err(&failed)?;
        // Without a name it is gone with the process, even after Ctrl-C.
        self.files.remove_file(&path).map_err(&failed)?;
        Ok(Sorter::new(file, options.sort_bytes))
    }

    fn sort(
        &mut self,
        name: &str,
        input: &mut dyn BufRead,
        options: &TextOptions,
    ) -> Result<Sorted, StorageError> {
        let failed = StorageError::failed("sort the samples in", options.scratch.display());
        let mut sorter = self.sorter(options)?;
        let mut parser = Parser::new(options.times);
        let mut errors = Vec::new();
        let mut exemplars = 0;
        let mut nans = 0;
        let mut line = Vec::new();
        let mut number = 0;
        while errors.len() < ERRORS_MAX {
            number += 1;
            let read = read_line(input, &mut line, LINE_BYTES_MAX);
            read.map_err(|error| StorageError::io(format!("read line {number} of {name}"), error))?;
            if line.is_empty() {
                break;
            }
            let added = parser.line(&line).and_then(|found| {
                let Some(found) = found else { return Ok(()) };
                exemplars += u64::from(found.has_exemplar);
                nans += u64::from(found.sample.value.is_nan());
                sorter.add(found.series, found.sample)
            });
            if let Err(error) = added {
                errors.push(format!("{name}:{number}: {error}"));
            }
            // The rest of that line may never end.
            if line.len() > LINE_BYTES_MAX {
                break;
            }
            sorter.make_room().map_err(&failed)?;
            self.count_line(number);
        }
        if !errors.is_empty() {
            let lines = errors.join("\n");
            let text = format!("nothing of {name} is imported; its first wrong lines:\n{lines}");
            return Err(StorageError::Invalid(text));
        }
        if let Some(unit) = parser.guessed_unit().filter(|unit| *unit != TimeUnit::Seconds) {
            (self.report)(Progress::Warning(format!("the timestamps are read as {unit}")));
        }
        if exemplars > 0 {
            let text = format!("{exemplars} exemplars are left out: blocks hold none");
            (self.report)(Progress::Warning(text));
        }
        if nans > 0 {
            (self.report)(Progress::Warning(format!(
                "{nans} samples are NaN, and make sums and averages NaN. `promtool tsdb dump` \
                 writes stale markers that way: import the blocks instead, or remove those lines"
            )));
        }
        sorter.finish().map_err(&failed)
    }

    /// Writes the block of a range. Returns its meta, with a hash of its samples as the ULID.
    fn write_block(
        &self,
        sorted: &mut Sorted,
        range: i64,
        scratch: &Path,
    ) -> Result<BlockMeta, StorageError> {
        let mut block = NewBlock::create(self.files.clone(), scratch)?;
        let mut content = Content::default();
        while let Some(labels) = sorted
            .next_series(range, |sample| content.push(sample.timestamp_ms, sample.value))
            .map_err(StorageError::failed("read sorted samples in", scratch.display()))?
        {
            content.end_chunk();
            block.add(&labels, std::mem::take(&mut content.chunks))?;
        }
        Ok(block.finish()?.expect("only ranges with samples are written"))
    }
}

/// Reads a line with its break, or one byte more than a line may have. It is empty at the end.
pub(super) fn read_line(
    input: &mut dyn BufRead,
    line: &mut Vec<u8>,
    bytes_max: usize,
) -> io::Result<usize> {
    line.clear();
    input.take(bytes_max as u64 + 1).read_until(b'\n', line)
}

#[derive(Default)]
struct Content {
    samples: Vec<(i64, f64)>,
    chunks: Vec<Chunk>,
}

impl Content {
    fn push(&mut self, timestamp_ms: i64, value: f64) {
        self.samples.push((timestamp_ms, value));
        if self.samples.len() == CHUNK_SAMPLES {
            self.end_chunk();
        }
    }

    fn end_chunk(&mut self) {
        let encoded = chunk::encode(self.samples.drain(..)).expect("a chunk holds 120 samples");
        self.chunks.extend(encoded);
    }
}
