//! Removes the zeros of start timestamps that would lie among the samples of their series.

use std::collections::BTreeSet;

use proto::record::HistogramColumns;
use proto::{KeyedMap, SeriesId};

use super::{Mark, MarkKind, Request};

impl Request {
    /// The series that have an added zero.
    pub(crate) fn started(&self) -> BTreeSet<usize> {
        let starts = self.marks.iter().filter(|mark| mark.kind.is_start());
        starts.map(|mark| mark.series as usize).collect()
    }

    /// Keeps an added zero only if its series has no later sample, either in the cluster or earlier
    /// in the request. `newest` has the newest stored timestamp of each of the
    /// [`Request::started`] series.
    pub(crate) fn drop_late_starts(&mut self, mut newest: KeyedMap<SeriesId, i64>) {
        let mut dropped = vec![false; self.marks.len()];
        let mut first = vec![0];
        let mut timestamps = Vec::with_capacity(self.timestamps.len());
        let mut values = Vec::with_capacity(self.values.len());
        let mut histograms = HistogramColumns::default();
        for (series, id) in self.ids.iter().enumerate() {
            let mut newest_ms = newest.get_mut(id);
            for at in self.first[series] as usize..self.first[series + 1] as usize {
                let time_ms = self.timestamps[at];
                match self
                    .late_start(Mark::new(series, time_ms, MarkKind::Zero, at), &mut newest_ms)
                {
                    Some(mark) => dropped[mark] = true,
                    None => {
                        timestamps.push(time_ms);
                        values.push(self.values[at]);
                    }
                }
            }
            first.push(timestamps.len() as u32);
            for at in self.histograms.of_series(series) {
                let time_ms = self.histograms.timestamps()[at];
                let sample = Mark::new(series, time_ms, MarkKind::EmptyHistogram, at);
                match self.late_start(sample, &mut newest_ms) {
                    Some(mark) => dropped[mark] = true,
                    None => histograms.extend(series, &self.histograms, at..at + 1),
                }
            }
        }
        let mut dropped = dropped.into_iter();
        self.marks.retain(|_| dropped.next() == Some(false));
        self.first = first;
        self.timestamps = timestamps;
        self.values = values;
        self.histograms = histograms;
    }

    /// The index of the sample's mark if it is an added zero before the newest sample. Also
    /// advances the newest time of the series.
    fn late_start(&self, sample: Mark, newest_ms: &mut Option<&mut i64>) -> Option<usize> {
        let newest_ms = newest_ms.as_deref_mut()?;
        if sample.time_ms >= *newest_ms {
            *newest_ms = sample.time_ms;
            return None;
        }
        self.marks.binary_search(&sample).ok()
    }
}
