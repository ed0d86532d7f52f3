//! Finds the stale markers that a revision lacks. Without them, a correction would bring series
//! that have ended back for the lookback of queries.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::HttpResponse;
use cluster::state::SeriesDeletion;
use proto::{Labels, TenantName, is_stale};
use query::Columns;
use serde_json::json;

use super::Call;
use crate::config::millis;
use crate::http::query_api::labels::LabelObject;
use crate::http::query_api::reply::{ApiError, found};
use crate::read::export::ExportRequest;
use crate::read::sources::TimeRange;
use crate::read::{ReadError, Staged};

/// The times of a series' samples, and whether each is a stale marker.
type Times = Vec<(i64, bool)>;

impl Call<'_> {
    /// The markers for some of the times of a correction.
    pub(super) async fn markers(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Staged,
        times: TimeRange,
    ) -> Result<HttpResponse, ApiError> {
        let lookback_ms = millis(self.api.parts().settings.lookback);
        let around = TimeRange {
            start_ms: times.start_ms.saturating_sub(lookback_ms),
            end_ms: times.end_ms.saturating_add(lookback_ms),
        };
        let old = self.times_in(tenant, replacing, None, around).await?;
        let new = self.times_in(tenant, replacing, Some(staged), around).await?;
        let mut all = Vec::new();
        for (labels, new) in &new {
            let old = old.get(labels).map_or(&[][..], Vec::as_slice);
            let mut times_ms = lacking(old, new, replacing.start_ms, lookback_ms);
            times_ms.retain(|time_ms| (times.start_ms..=times.end_ms).contains(time_ms));
            all.extend((!times_ms.is_empty()).then(|| json!([LabelObject(labels), times_ms])));
        }
        found(&all, BTreeSet::new())
    }

    /// Only the samples around ends and pauses, because the others would need too much memory.
    async fn times_in(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Option<Staged>,
        times: TimeRange,
    ) -> Result<BTreeMap<Labels, Times>, ApiError> {
        let lookback_ms = millis(self.api.parts().settings.lookback);
        let is_new = staged.is_some();
        let start_ms = replacing.start_ms;
        let (running, selectors) = self.read_of(tenant, replacing, staged).await?;
        let mut request = ExportRequest::new(selectors, times);
        request.hides_tenant = !self.api.querier.omits_tenant_label;
        request.keeps_deltas = true;
        let read = running.export(request, move |export| {
            let mut all = BTreeMap::new();
            let mut columns = Columns::default();
            for series in export.series() {
                series.read(&mut columns)?;
                let each = columns.timestamps.iter().zip(&columns.values);
                let times = Vec::from_iter(each.map(|(ms, value)| (*ms, is_stale(*value))));
                let kept = if is_new { lasts(&times, lookback_ms) } else { ends(&times, start_ms) };
                let labels = Labels::from_pairs(series.labels());
                let labels = labels.map_err(|error| ReadError::Damaged(error.to_string()))?;
                export.charge(labels.as_bytes().len() + size_of_val(&kept[..]))?;
                all.insert(labels, kept);
            }
            Ok(all)
        });
        Ok(read.await?.items)
    }
}

/// The samples that no other one follows within the lookback.
fn lasts(times: &[(i64, bool)], lookback_ms: i64) -> Times {
    let runs = times.chunk_by(|a, b| b.0 - a.0 <= lookback_ms);
    runs.filter_map(|run| run.last().copied()).collect()
}

/// The stale markers, and the first sample that a correction deletes.
fn ends(times: &[(i64, bool)], start_ms: i64) -> Times {
    let first = times.iter().find(|(time_ms, _)| *time_ms >= start_ms);
    times.iter().filter(|it| it.1 || Some(*it) == first).copied().collect()
}

/// A series that stops without a marker ends where it did before. If it stops at the correction's
/// start, it ends with its first deleted sample.
fn lacking(old: &[(i64, bool)], new: &[(i64, bool)], start_ms: i64, lookback_ms: i64) -> Vec<i64> {
    let each = new.iter().filter(|(_, is_marker)| !is_marker).filter_map(|(last_ms, _)| {
        let reach = last_ms + 1..=last_ms + lookback_ms;
        old.iter().find(|(ms, is_marker)| reach.contains(ms) && (*is_marker || *last_ms < start_ms))
    });
    each.map(|(time_ms, _)| *time_ms).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_that_stops_keeps_its_end() {
        // The correction starts at 100. A negative time has a stale marker.
        let table: [(&[i64], &[i64], &[i64]); 6] = [
            (&[95, -105], &[95], &[105]),
            (&[95, 105, 115], &[95], &[105]),
            (&[95, 105, -115], &[95, 106], &[115]),
            (&[95, -105], &[95, 106, 116], &[]),
            (&[95, 105, -115], &[95, 106, -116], &[]),
            (&[95, 105, 115], &[95, 104], &[]),
        ];
        for (old, new, expected) in table {
            let [old, new] =
                [old, new].map(|all| Vec::from_iter(all.iter().map(|ms| (ms.abs(), *ms < 0))));
            assert_eq!(lacking(&ends(&old, 100), &lasts(&new, 30), 100, 30), expected, "{old:?}");
        }
    }
}
