//! Sorts more samples than memory holds: sorted runs go to a file, and are merged from there.
//!
//! A run is a row of groups, in the order of their keys. A group has the number of its range (8
//! bytes), the length of its labels (4), the number of its samples (4), the labels, and timestamp
//! and value of each sample (16), in the order of time. The file never outlives the process.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::sync::Arc;

use journal::files::File;
use proto::openmetrics::{LineError, SeriesText};
use proto::{KeyedMap, Labels, Sample, greater_value, same_value};

use crate::bucket::compaction::RANGE_MS;

/// What a series takes beside its text and its labels.
const SERIES_BYTES: usize = 160;
const WRITE_BYTES: usize = 1 << 20;
/// The buffers of all runs together, while they are merged.
const READ_BYTES: usize = 32 << 20;

/// The number of a range of [`RANGE_MS`], and a series.
pub(super) type Key = (i64, Labels);

/// Collects samples in any order.
pub(super) struct Sorter {
    file: Arc<dyn File>,
    runs: Vec<Range<u64>>,
    ranges: BTreeSet<i64>,
    memory_bytes_max: usize,
    /// Indexes of `series`, by the two parts of a [`SeriesText`].
    numbers: KeyedMap<Option<&'static str>, KeyedMap<Box<str>, u32>>,
    series: Vec<Labels>,
    series_bytes: usize,
    samples: Vec<(u32, Sample)>,
}

impl Sorter {
    pub(super) fn new(file: Arc<dyn File>, memory_bytes_max: usize) -> Sorter {
        Sorter {
            file,
            runs: Vec::new(),
            ranges: BTreeSet::new(),
            memory_bytes_max,
            numbers: KeyedMap::default(),
            series: Vec::new(),
            series_bytes: 0,
            samples: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, series: SeriesText<'_>, sample: Sample) -> Result<(), LineError> {
        let numbers = self.numbers.entry(series.bound_label).or_default();
        let number = match numbers.get(series.text) {
            Some(number) => *number,
            None => {
                let labels = series.labels()?;
                let number = self.series.len() as u32;
                self.series_bytes += SERIES_BYTES + series.text.len() + 2 * labels.as_bytes().len();
                self.series.push(labels);
                numbers.insert(series.text.into(), number);
                number
            }
        };
        self.samples.push((number, sample));
        Ok(())
    }

    pub(super) fn add_series(&mut self, labels: Labels, samples: &[Sample]) {
        let number = self.series.len() as u32;
        self.series_bytes += SERIES_BYTES + 2 * labels.as_bytes().len();
        self.series.push(labels);
        self.samples.extend(samples.iter().map(|sample| (number, *sample)));
    }

    /// Writes a run if the memory is full.
    pub(super) fn make_room(&mut self) -> io::Result<()> {
        if self.series_bytes + size_of_val(self.samples.as_slice()) < self.memory_bytes_max {
            return Ok(());
        }
        self.write_run()
    }

    fn write_run(&mut self) -> io::Result<()> {
        let series = self.take_sorted_series();
        self.samples.sort_unstable_by_key(|(rank, s)| (range_of(s), *rank, s.timestamp_ms));
        let start = self.runs.last().map_or(0, |run| run.end);
        let mut end = start;
        let mut bytes = Vec::new();
        for group in self.samples.chunk_by(|a, b| a.0 == b.0 && range_of(&a.1) == range_of(&b.1)) {
            let range = range_of(&group[0].1);
            let labels = series[group[0].0 as usize].as_bytes();
            self.ranges.insert(range);
            bytes.extend(range.to_le_bytes());
            bytes.extend((labels.len() as u32).to_le_bytes());
            bytes.extend((group.len() as u32).to_le_bytes());
            bytes.extend(labels);
            for (_, sample) in group {
                bytes.extend(sample.timestamp_ms.to_le_bytes());
                bytes.extend(sample.value.to_le_bytes());
                if bytes.len() >= WRITE_BYTES {
                    self.file.write_all_at(&bytes, end)?;
                    end += bytes.len() as u64;
                    bytes.clear();
                }
            }
        }
        self.file.write_all_at(&bytes, end)?;
        self.runs.push(start..end + bytes.len() as u64);
        self.samples.clear();
        Ok(())
    }

    /// Gives the samples the indexes of their series in the result. Two spellings of a series
    /// become one.
    fn take_sorted_series(&mut self) -> Vec<Labels> {
        self.numbers.clear();
        self.series_bytes = 0;
        let mut numbered: Vec<(Labels, usize)> = self.series.drain(..).zip(0..).collect();
        numbered.sort_unstable();
        let mut ranks = vec![0; numbered.len()];
        let mut sorted: Vec<Labels> = Vec::new();
        for (labels, number) in numbered {
            if sorted.last() != Some(&labels) {
                sorted.push(labels);
            }
            ranks[number] = sorted.len() as u32 - 1;
        }
        self.samples.iter_mut().for_each(|(number, _)| *number = ranks[*number as usize]);
        sorted
    }

    pub(super) fn finish(mut self) -> io::Result<Sorted> {
        self.write_run()?;
        let buffer_bytes = (READ_BYTES / self.runs.len()).clamp(1 << 10, 1 << 20);
        let runs = self.runs.into_iter().map(|rest| Run {
            bytes: BufReader::with_capacity(buffer_bytes, Span { file: self.file.clone(), rest }),
            samples_left: 0,
        });
        let mut sorted = Sorted {
            runs: runs.collect(),
            keys: BinaryHeap::new(),
            ranges: self.ranges,
            conflicts: 0,
        };
        (0..sorted.runs.len()).try_for_each(|number| sorted.read_key(number))?;
        Ok(sorted)
    }
}

fn range_of(sample: &Sample) -> i64 {
    sample.timestamp_ms.div_euclid(RANGE_MS)
}

/// All samples, by range, series and time.
pub(super) struct Sorted {
    runs: Vec<Run>,
    /// The next group of each run that has one.
    keys: BinaryHeap<Reverse<(Key, usize)>>,
    /// The ranges that have samples.
    pub(super) ranges: BTreeSet<i64>,
    /// Samples so far that had another value than one with their series and time.
    pub(super) conflicts: u64,
}

impl Sorted {
    /// Calls `visit` for the samples of the next series in a range, one for each time, and returns
    /// the series. Ranges must be asked for in order.
    pub(super) fn next_series(
        &mut self,
        range: i64,
        mut visit: impl FnMut(Sample),
    ) -> io::Result<Option<Labels>> {
        let first = self.keys.peek().map(|Reverse((key, _))| key.clone());
        let Some(key) = first.filter(|key| key.0 == range) else { return Ok(None) };
        let mut numbers = Vec::new();
        while self.keys.peek().is_some_and(|Reverse((next, _))| *next == key) {
            numbers.extend(self.keys.pop().map(|Reverse((_, number))| number));
        }
        let mut heads = BinaryHeap::new();
        for number in numbers {
            heads.extend(self.read_sample(number)?);
        }
        let mut held: Option<Sample> = None;
        while let Some(Reverse((timestamp_ms, bits, number))) = heads.pop() {
            let value = f64::from_bits(bits);
            match &mut held {
                Some(held) if held.timestamp_ms == timestamp_ms => {
                    self.conflicts += u64::from(!same_value(held.value, value));
                    held.value = greater_value(held.value, value);
                }
                _ => held.replace(Sample { timestamp_ms, value }).into_iter().for_each(&mut visit),
            }
            heads.extend(self.read_sample(number)?);
        }
        held.into_iter().for_each(visit);
        Ok(Some(key.1))
    }

    /// Time, value and run of a run's next sample. After the last one of a group it reads the next
    /// key.
    fn read_sample(&mut self, number: usize) -> io::Result<Option<Reverse<(i64, u64, usize)>>> {
        let run = &mut self.runs[number];
        if run.samples_left == 0 {
            return self.read_key(number).map(|()| None);
        }
        run.samples_left -= 1;
        let timestamp_ms = i64::from_le_bytes(run.take()?);
        Ok(Some(Reverse((timestamp_ms, u64::from_le_bytes(run.take()?), number))))
    }

    fn read_key(&mut self, number: usize) -> io::Result<()> {
        let run = &mut self.runs[number];
        if run.bytes.buffer().is_empty() && run.bytes.get_ref().rest.is_empty() {
            return Ok(());
        }
        let range = i64::from_le_bytes(run.take()?);
        let mut labels = vec![0; u32::from_le_bytes(run.take()?) as usize];
        run.samples_left = u32::from_le_bytes(run.take()?);
        run.bytes.read_exact(&mut labels)?;
        let labels = Labels::from_canonical(labels.into()).map_err(io::Error::other)?;
        self.keys.push(Reverse(((range, labels), number)));
        Ok(())
    }
}

struct Run {
    bytes: BufReader<Span>,
    /// Of the group whose key was read last.
    samples_left: u32,
}

impl Run {
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.bytes.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

struct Span {
    file: Arc<dyn File>,
    rest: Range<u64>,
}

impl Read for Span {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.rest.end - self.rest.start).min(buffer.len() as u64) as usize;
        self.file.read_exact_at(&mut buffer[..length], self.rest.start)?;
        self.rest.start += length as u64;
        Ok(length)
    }
}
