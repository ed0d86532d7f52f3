//! The samples that a receiver may lack, by their cause.

use std::collections::{BTreeMap, BTreeSet};

use proto::Labels;
use ruler::backfill_client::date;
use serde::{Deserialize, Serialize};

use super::watch::Span;
use crate::grid::printable;
use crate::notation;

/// Further causes are counted together.
const CAUSES_MAX: usize = 20;
/// Series that are named for a cause.
const SERIES_MAX: usize = 20;
const SERIES_CHARS_MAX: usize = 1_000;
/// A receiver's texts for one cause begin alike, and go on with a series or a time. Those of
/// granary differ only in the limit that they name.
const KEY_LETTERS: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Refused,
    Uncertain,
    /// They count as stored, but some other receivers would drop them.
    Risky,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Loss {
    kind: Kind,
    why: String,
    samples: u64,
    first_ms: i64,
    last_ms: i64,
    series: BTreeSet<String>,
    has_more_series: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Losses(BTreeMap<String, Loss>);

impl Losses {
    /// Counts the samples of a series at these times, and returns their number.
    pub(super) fn add(
        &mut self,
        kind: Kind,
        why: &str,
        labels: &Labels,
        times_ms: impl Iterator<Item = i64>,
    ) -> u64 {
        let mut times_ms = times_ms.peekable();
        if times_ms.peek().is_none() {
            return 0;
        }
        let loss = self.entry(kind, why);
        let before = loss.samples;
        for time_ms in times_ms {
            loss.samples += 1;
            loss.first_ms = loss.first_ms.min(time_ms);
            loss.last_ms = loss.last_ms.max(time_ms);
        }
        if !loss.has_more_series {
            let series = format!("{:.SERIES_CHARS_MAX$}", notation::series(labels.iter()));
            loss.has_more_series =
                loss.series.len() == SERIES_MAX && !loss.series.contains(&series);
            loss.series.extend((!loss.has_more_series).then_some(series));
        }
        loss.samples - before
    }

    /// For samples whose series are unknown.
    pub(super) fn add_unnamed(&mut self, kind: Kind, why: &str, span: Span) {
        let loss = self.entry(kind, why);
        loss.samples += span.samples;
        loss.first_ms = loss.first_ms.min(span.first_ms);
        loss.last_ms = loss.last_ms.max(span.last_ms);
    }

    fn entry(&mut self, kind: Kind, why: &str) -> &mut Loss {
        let letters =
            String::from_iter(why.chars().filter(|c| c.is_alphabetic()).take(KEY_LETTERS));
        let mut words = why.split(|c: char| !c.is_alphanumeric() && c != '_');
        let limit = words.rfind(|word| word.starts_with("max_")).unwrap_or_default();
        let mut key = format!("{kind:?} {letters} {limit}");
        let mut why = why;
        if self.0.len() >= CAUSES_MAX && !self.0.contains_key(&key) {
            key = format!("{kind:?}");
            why = "other causes";
        }
        self.0.entry(key).or_insert_with(|| Loss {
            kind,
            why: why.to_owned(),
            samples: 0,
            first_ms: i64::MAX,
            last_ms: i64::MIN,
            series: BTreeSet::new(),
            has_more_series: false,
        })
    }

    pub(super) fn samples(&self, kind: Kind) -> u64 {
        self.0.values().filter(|loss| loss.kind == kind).map(|loss| loss.samples).sum()
    }

    /// The causes that `earlier` lacks.
    pub(super) fn new_causes<'a>(&'a self, earlier: &'a Losses) -> impl Iterator<Item = &'a str> {
        let new = self.0.iter().filter(|(key, _)| !earlier.0.contains_key(*key));
        new.map(|(_, loss)| loss.why.as_str())
    }

    pub(super) fn warnings(&self) -> String {
        let mut text = String::new();
        for Loss { kind, why, samples, first_ms, last_ms, series, has_more_series } in
            self.0.values()
        {
            let times = match first_ms <= last_ms {
                // They must work as --start and --end, which is exclusive.
                true => format!(" from {} to {}", date(*first_ms), date(*last_ms + 1_000)),
                false => String::new(),
            };
            let fate = match kind {
                Kind::Refused => "were refused",
                Kind::Uncertain => "are in doubt",
                Kind::Risky => "were accepted, but check them",
            };
            text += &format!("warning: {samples} samples{times} {fate}: {}\n", printable(why));
            text.extend(series.iter().map(|series| format!("  {}\n", notation::escaped(series))));
            text.extend(has_more_series.then_some("  and other series\n"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_stay_exact_while_names_and_causes_are_bounded() {
        let mut losses = Losses::default();
        for number in 0..1_000 {
            let labels = Labels::from_pairs([("__name__", format!("m{number}"))]).unwrap();
            let why = format!("{} at {number}", "x".repeat(number % 30));
            assert_eq!(losses.add(Kind::Refused, &why, &labels, 0..3), 3);
        }
        assert_eq!([Kind::Refused, Kind::Uncertain].map(|kind| losses.samples(kind)), [3_000, 0]);
        assert_eq!(losses.warnings().lines().count(), (CAUSES_MAX + 1) * (SERIES_MAX + 2));
    }
}
