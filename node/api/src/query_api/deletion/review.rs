//! Compares the times of each series before and after a correction. That finds the samples which it
//! would delete without a replacement, and the stale markers that its revision lacks.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::HttpResponse;
use cluster::state::SeriesDeletion;
use config::millis;
use proto::{Labels, TenantName, is_stale};
use query::Columns;
use read::export::{Export, ExportRequest};
use read::sources::TimeRange;
use read::{ReadError, ReaderKind, Staged};

use super::Call;
use crate::query_api::reply::{ApiError, found};
use crate::responses::deletions::{CorrectionGaps, pairs_of};

/// The times of a series' samples, and whether each is a stale marker.
type Times = [(i64, bool)];

/// Old values with no marker or long pause in between. All their times would take too much memory.
#[derive(Debug)]
struct Stretch {
    first_ms: i64,
    last_ms: i64,
    marker_ms: Option<i64>,
}

#[derive(Clone, Copy)]
struct Review {
    corrected: TimeRange,
    /// The share of those times that this request covers.
    own: TimeRange,
    lookback_ms: i64,
}

impl Call<'_> {
    pub(super) async fn review(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Staged,
        own: TimeRange,
    ) -> Result<HttpResponse, ApiError> {
        let lookback_ms = millis(self.api.parts().settings.lookback);
        let corrected = TimeRange { start_ms: replacing.start_ms, end_ms: replacing.end_ms };
        let review = Review { corrected, own, lookback_ms };
        let around = TimeRange {
            start_ms: own.start_ms.saturating_sub(lookback_ms),
            end_ms: own.end_ms.saturating_add(lookback_ms),
        };
        let (running, selectors) = self.read_of(tenant, replacing, None).await?;
        let mut request = ExportRequest::new(selectors, around);
        request.hides_tenant = !self.api.querier.omits_tenant_label(ReaderKind::Query);
        request.keeps_deltas = true;
        let old = running.export(request.clone(), move |export| review.old_series(export)).await?;
        drop(running);
        let (running, _) = self.read_of(tenant, replacing, Some(staged)).await?;
        let outcome = running.export(request, move |export| review.outcome(old.items, export));
        found(&outcome.await?.items, BTreeSet::new())
    }
}

/// `visit` returns the bytes that it keeps beside the labels.
fn each_series(
    export: &Export,
    mut visit: impl FnMut(Labels, &Times) -> usize,
) -> Result<(), ReadError> {
    let mut columns = Columns::default();
    for series in export.series() {
        series.read(&mut columns)?;
        let each = columns.timestamps.iter().zip(&columns.values);
        let times = Vec::from_iter(each.map(|(ms, value)| (*ms, is_stale(*value))));
        let labels = Labels::from_pairs(series.labels());
        let labels = labels.map_err(|error| ReadError::Damaged(error.to_string()))?;
        export.charge(labels.as_bytes().len() + visit(labels, &times))?;
    }
    Ok(())
}

/// Whether a sample is missing before this time, judging by the last interval.
fn is_late(time_ms: i64, before: &Times) -> bool {
    before
        .last_chunk()
        .is_none_or(|[(a_ms, _), (b_ms, _)]| 2 * (time_ms - b_ms) > 3 * (b_ms - a_ms))
}

impl Review {
    fn old_series(self, export: &Export) -> Result<BTreeMap<Labels, Vec<Stretch>>, ReadError> {
        let mut all = BTreeMap::new();
        each_series(export, |labels, times| {
            size_of_val(all.entry(labels).or_insert(self.stretches(times)).as_slice())
        })?;
        Ok(all)
    }

    fn outcome(
        self,
        mut old: BTreeMap<Labels, Vec<Stretch>>,
        new: &Export,
    ) -> Result<CorrectionGaps, ReadError> {
        let mut markers = Vec::new();
        let mut holes = Vec::new();
        each_series(new, |labels, new| {
            let old = old.remove(&labels).unwrap_or_default();
            let times_ms = self.markers(&old, new);
            markers.extend((!times_ms.is_empty()).then(|| (pairs_of(&labels), times_ms.clone())));
            holes.extend(self.hole_ms(&old, new).map(|ms| (pairs_of(&labels), ms)));
            size_of_val(times_ms.as_slice())
        })?;
        for (labels, old) in &old {
            holes.extend(self.hole_ms(old, &[]).map(|ms| (pairs_of(labels), ms)));
        }
        Ok(CorrectionGaps { markers, holes })
    }

    fn is_corrected(self, time_ms: i64) -> bool {
        (self.corrected.start_ms..=self.corrected.end_ms).contains(&time_ms)
    }

    fn stretches(self, times: &Times) -> Vec<Stretch> {
        let runs = times.chunk_by(|a, b| {
            let is_on_one_side = self.is_corrected(a.0) == self.is_corrected(b.0);
            !a.1 && b.0 - a.0 <= self.lookback_ms && (b.1 || is_on_one_side)
        });
        let each = runs.filter_map(|run| {
            let last_ms = run.iter().rfind(|(_, is_marker)| !is_marker)?.0;
            let marker_ms = run.last().filter(|(_, is_marker)| *is_marker).map(|it| it.0);
            Some(Stretch { first_ms: run[0].0, last_ms, marker_ms })
        });
        each.collect()
    }

    /// The first time at which the series had a value, and has no new one nearby.
    fn hole_ms(self, old: &[Stretch], new: &Times) -> Option<i64> {
        old.iter().find_map(|stretch| {
            let mut open_ms = stretch.first_ms.max(self.own.start_ms);
            for (time_ms, _) in new.iter().filter(|(_, is_marker)| !is_marker) {
                // A value beyond the border stands only for a scrape with another phase.
                let reach_ms = self.lookback_ms / if self.is_corrected(*time_ms) { 1 } else { 5 };
                if time_ms - reach_ms <= open_ms {
                    open_ms = open_ms.max(time_ms + reach_ms + 1);
                }
            }
            (open_ms <= stretch.last_ms.min(self.own.end_ms)).then_some(open_ms)
        })
    }

    /// A series pauses where it did before, unless it has new samples there. It also ends at a
    /// border of the correction if it does not go on beyond it, as after a change of its labels.
    fn markers(self, old: &[Stretch], new: &Times) -> Vec<i64> {
        let pauses = old.iter().enumerate().filter_map(|(at, stretch)| {
            Some(stretch.marker_ms?..old.get(at + 1).map_or(i64::MAX, |next| next.first_ms))
        });
        let first = old.array_windows().find(|[before, it]| {
            before.marker_ms.is_none()
                && before.last_ms < self.corrected.start_ms
                && self.is_corrected(it.first_ms)
                && new.iter().all(|(ms, _)| !(self.corrected.start_ms..it.first_ms).contains(ms))
        });
        let ends = first.map(|[_, it]| it.first_ms..i64::MAX).into_iter().chain(pauses);
        let lacking = ends.filter(|pause| {
            let (before, after) = new.split_at(new.partition_point(|it| it.0 < pause.start));
            let Some((last_ms, false)) = before.last() else { return false };
            let shown_until_ms = last_ms + self.lookback_ms;
            (self.own.start_ms..=self.own.end_ms.min(shown_until_ms)).contains(&pause.start)
                && after.first().is_none_or(|(next_ms, _)| {
                    *next_ms > shown_until_ms || *next_ms >= pause.end && is_late(*next_ms, before)
                })
        });
        lacking
            .map(|pause| pause.start)
            .chain(self.end_ms(new).filter(|_| old.is_empty()))
            .collect()
    }

    /// When the next sample is due of a series that stops with the correction.
    fn end_ms(self, new: &Times) -> Option<i64> {
        let [.., (before_ms, _), (last_ms, false)] = *new else { return None };
        let due_ms = last_ms + (last_ms - before_ms).min(self.lookback_ms);
        (last_ms <= self.own.end_ms && due_ms > self.corrected.end_ms).then_some(due_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: TimeRange = TimeRange { start_ms: 100, end_ms: 199 };
    const REVIEW: Review = Review { corrected: HOUR, own: HOUR, lookback_ms: 30 };

    /// A negative time has a stale marker.
    fn times(text: &str) -> Vec<(i64, bool)> {
        let each = text.split_whitespace().map(|word| word.parse::<i64>().unwrap());
        each.map(|ms| (ms.abs(), ms < 0)).collect()
    }

    #[test]
    fn a_series_keeps_its_ends_and_does_not_outlast_the_correction() {
        for (old, new, expected) in [
            ("95 -105", "95", Some(105)),
            ("95 105 115", "95", Some(105)),
            ("95 105 -115", "95 106", Some(115)),
            ("95 -105", "95 106 116", None),
            ("95 105 -115", "95 106 -116", None),
            ("95 105 115", "95 104", None),
            ("105 -110 125", "105 125", Some(110)),
            ("105 -110 125", "105 115 125", None),
            ("125 -130 135", "105 125 145", None),
            ("", "185 195", Some(205)),
            ("", "175 185", None),
            ("185 195", "185 195", None),
            ("205", "185 195 205", None),
        ] {
            let found = REVIEW.markers(&REVIEW.stretches(&times(old)), &times(new));
            assert_eq!(found, expected.as_slice(), "{old} to {new}");
        }
    }

    #[test]
    fn old_samples_without_a_new_one_nearby_are_a_hole() {
        for (old, new, expected) in [
            ("95 120 145 170 195 220", "95 110 150 190 220", None),
            ("95 120 145 170 195 220", "95 220", Some(120)),
            ("95 120 145 170 195 220", "95 -120 220", Some(120)),
            ("95 120 145 170 195 220", "95 110 190 220", Some(141)),
            ("100 125 150", "140 150", Some(100)),
            ("198 203", "203", None),
            ("100 190", "101 191", None),
            ("95 -105 205", "95 205", None),
        ] {
            let found = REVIEW.hole_ms(&REVIEW.stretches(&times(old)), &times(new));
            assert_eq!(found, expected, "{old} to {new}");
        }
    }
}
