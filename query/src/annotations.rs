//! Warnings and infos about the result of a query, with their positions in its text.

mod note;
mod raised;

pub(crate) use note::{HistogramOperation, Note, NoteSet};
pub(crate) use raised::RaisedBuckets;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::syntax::{line_column, quote};
use raised::RaisedOfMetric;

/// Most warnings, and most infos, of a result. Further ones are only counted.
pub(crate) const ANNOTATIONS_MAX: usize = 100;

/// The annotations of one query. Each text occurs once, with the position where it came up first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Annotations {
    warnings: Texts,
    infos: Texts,
    overlaps: Vec<StartOverlaps>,
    raised: Vec<RaisedOfMetric>,
}

/// Start timestamps of a metric that overlap with the sample before.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StartOverlaps {
    metric: String,
    place: String,
    count: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Texts {
    /// Texts without their places, and their indexes.
    seen: BTreeMap<String, usize>,
    texts: Vec<String>,
    left_out: usize,
}

impl Texts {
    /// Adds `full_text`, unless an annotation with the same `text` is there.
    fn add(&mut self, text: &str, full_text: impl FnOnce() -> String) {
        if self.seen.contains_key(text) {
            return;
        }
        if self.texts.len() < ANNOTATIONS_MAX {
            self.seen.insert(text.to_owned(), self.texts.len());
            self.texts.push(full_text());
        } else {
            self.left_out += 1;
        }
    }

    fn merge(&mut self, other: Texts) {
        let mut seen = Vec::from_iter(other.seen);
        seen.sort_by_key(|(_, index)| *index);
        for ((text, _), full_text) in seen.into_iter().zip(other.texts) {
            self.add(&text, || full_text);
        }
        self.left_out += other.left_out;
    }

    fn into_texts(mut self, kind: &str) -> Vec<String> {
        if self.left_out > 0 {
            self.texts.push(format!("{} more {kind} annotations omitted", self.left_out));
        }
        self.texts
    }
}

impl Annotations {
    /// Adds a warning about byte `at` of the query.
    pub(crate) fn warn(&mut self, query: &str, at: usize, text: &str) {
        self.warnings.add(text, || placed("warning", query, at, text));
    }

    /// Adds an info about byte `at` of the query.
    pub(crate) fn info(&mut self, query: &str, at: usize, text: &str) {
        self.infos.add(text, || placed("info", query, at, text));
    }

    /// Adds the notes of a computation at byte `at` of the query.
    pub(crate) fn add_all(&mut self, query: &str, at: usize, set: NoteSet, metric: &str) {
        for note in set.notes {
            self.note(query, at, note, metric);
        }
        if set.start_overlaps > 0 {
            self.add_overlaps(place(query, at), metric, set.start_overlaps);
        }
    }

    /// Adds a note about byte `at` of the query.
    pub(crate) fn note(&mut self, query: &str, at: usize, note: Note, metric: &str) {
        match note.is_warning() {
            true => self.warn(query, at, &note.text(metric)),
            false => self.info(query, at, &note.text(metric)),
        }
    }

    fn add_overlaps(&mut self, place: String, metric: &str, count: usize) {
        match self.overlaps.iter_mut().find(|overlaps| overlaps.metric == metric) {
            Some(overlaps) => overlaps.count += count,
            None => {
                let metric = metric.to_owned();
                self.overlaps.push(StartOverlaps { metric, place, count });
            }
        }
    }

    /// Adds the info that buckets of a classic histogram had to be raised.
    pub(crate) fn add_raised(
        &mut self,
        query: &str,
        at: usize,
        metric: &str,
        time_ms: i64,
        buckets: RaisedBuckets,
    ) {
        match self.raised.iter_mut().find(|raised| raised.metric == metric) {
            Some(raised) => raised.add(time_ms, buckets, 1),
            None => {
                let place = place(query, at);
                self.raised.push(RaisedOfMetric::new(metric.to_owned(), place, time_ms, buckets));
            }
        }
    }

    /// Adds a warning of a source as it is.
    pub(crate) fn add_source_warning(&mut self, text: &str) {
        self.warnings.add(text, || text.to_owned());
    }

    /// Adds an info of a source as it is.
    pub(crate) fn add_source_info(&mut self, text: &str) {
        self.infos.add(text, || text.to_owned());
    }

    /// Adds the annotations of another piece of the query.
    pub(crate) fn merge(&mut self, other: Annotations) {
        self.warnings.merge(other.warnings);
        self.infos.merge(other.infos);
        for StartOverlaps { metric, place, count } in other.overlaps {
            self.add_overlaps(place, &metric, count);
        }
        other.raised.into_iter().for_each(|raised| self.merge_raised(raised));
    }

    fn merge_raised(&mut self, other: RaisedOfMetric) {
        match self.raised.iter_mut().find(|raised| raised.metric == other.metric) {
            Some(raised) => raised.merge(&other),
            None => self.raised.push(other),
        }
    }

    /// Whether it has any that name no step.
    pub(crate) fn has_texts(&self) -> bool {
        !self.warnings.texts.is_empty() || !self.infos.texts.is_empty()
    }

    /// Whether it has all of those of `other`.
    pub(crate) fn repeat(&self, other: &Annotations) -> bool {
        let both = [(&self.warnings, &other.warnings), (&self.infos, &other.infos)];
        both.iter().all(|(own, other)| other.seen.keys().all(|text| own.seen.contains_key(text)))
    }

    /// Whether it has no count over all steps. `are_of_steps` says that raised buckets have the
    /// times of steps.
    pub(crate) fn are_divisible(&self, are_of_steps: bool) -> bool {
        self.overlaps.is_empty()
            && self.warnings.left_out + self.infos.left_out == 0
            && (are_of_steps || self.raised.is_empty())
    }

    /// Those that name one of these steps.
    pub(crate) fn of_steps(&self, times_ms: RangeInclusive<i64>) -> Annotations {
        let raised = self.raised.iter().filter_map(|it| it.within(times_ms.clone())).collect();
        Annotations { raised, ..Annotations::default() }
    }

    /// About how much memory it takes.
    pub(crate) fn bytes(&self) -> usize {
        let texts = self.warnings.texts.iter().chain(&self.infos.texts);
        texts.map(|text| 2 * text.len()).chain(self.raised.iter().map(RaisedOfMetric::bytes)).sum()
    }

    /// Returns the warnings, then the infos, each in order of appearance.
    pub(crate) fn into_texts(mut self) -> (Vec<String>, Vec<String>) {
        for raised in std::mem::take(&mut self.raised) {
            self.infos.add(&raised.text(), || raised.full_text());
        }
        for StartOverlaps { metric, place, count } in std::mem::take(&mut self.overlaps) {
            let times = if count > 1 { format!(" ({count} occurrences)") } else { String::new() };
            let text = "sample has start time that overlaps with previous sample timestamp";
            let name = quote(metric.as_bytes());
            self.warnings.add(&format!("{text} for metric {name}"), || {
                format!("PromQL warning: {text} for metric {name}{times} ({place})")
            });
        }
        (self.warnings.into_texts("warning"), self.infos.into_texts("info"))
    }
}

fn placed(kind: &str, query: &str, at: usize, text: &str) -> String {
    format!("PromQL {kind}: {text} ({})", place(query, at))
}

fn place(query: &str, at: usize) -> String {
    let (line, column) = line_column(query, at);
    format!("{line}:{column}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_placed_counted_and_unique() {
        let mut notes = Annotations::default();
        notes.warn("a\n b", 3, "odd");
        notes.warn("a\n b", 0, "odd");
        for i in 0..ANNOTATIONS_MAX + 3 {
            notes.info("a", 0, &i.to_string());
        }
        let (warnings, infos) = notes.into_texts();
        assert_eq!(warnings, ["PromQL warning: odd (2:2)"]);
        assert_eq!(infos.len(), ANNOTATIONS_MAX + 1);
        assert_eq!(infos[ANNOTATIONS_MAX], "3 more info annotations omitted");
    }
}
