//! Hides the samples of deleted and expired series from all readers.
//!
//! The node that evaluates a query removes them from what the sources return. So it does not matter
//! what a source knows of a deletion, or which disk it was restored from.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::ClusterState;
use cluster::state::{Effect, REVISION_LABEL};
use proto::labels::split_label;
use proto::tombstones::Tombstones;
use proto::{Matcher, TenantName};
use query::ask_all;
use storage::erase::TenantTombstones;
use storage::{PackedSeries, Selection};

use super::fanout::{Answer, Fanout};
use super::queryable::is_small;
use super::sources::TimeRange;
use super::{Notice, ReadError};

mod cutoffs;
mod dividing;

use dividing::divide;

type Parts = Vec<Vec<PackedSeries>>;
/// For each tenant, the deleted ranges of the series that a read has lost or trimmed.
type Changed = Vec<(TenantName, BTreeSet<(i64, i64)>)>;

/// Lets a read see a tenant as it will be once a correction is finished.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    tenant: TenantName,
    tombstones: Arc<Tombstones>,
}

impl Staged {
    pub(crate) fn of(
        state: &ClusterState,
        tenant: &TenantName,
        revision: &str,
    ) -> Result<Staged, String> {
        let staging = state.staging(tenant.as_str(), revision);
        let staging = staging.ok_or_else(|| format!("no correction {revision:?} is under way"))?;
        Ok(Staged { tenant: tenant.clone(), tombstones: state.tombstones_after(staging) })
    }
}

/// A time in which series with deleted ranges may have other samples.
#[derive(Debug, PartialEq, Eq)]
struct Zone {
    start_ms: i64,
    end_ms: i64,
    /// Whether only some of the series are deleted in it, so that their chunks must tell.
    is_mixed: bool,
}

/// The times outside of all ranges, and those that are inside some but not all.
fn zones(ranges: &BTreeSet<(i64, i64)>, selection: &Selection) -> Vec<Zone> {
    let mut ranges = ranges.clone();
    ranges.retain(|(start, end)| *start <= selection.end_ms && *end >= selection.start_ms);
    let starts = ranges.iter().map(|(start_ms, _)| i128::from(*start_ms));
    let ends = ranges.iter().map(|(_, end_ms)| i128::from(*end_ms));
    let (Some(first_start), Some(last_start)) = (starts.clone().min(), starts.max()) else {
        return Vec::new();
    };
    let (first_end, last_end) = (ends.clone().min().unwrap_or(0), ends.max().unwrap_or(0));
    let mixed = match last_start <= first_end {
        true => vec![(first_start, last_start - 1, true), (first_end + 1, last_end, true)],
        false => vec![(first_start, last_end, true)],
    };
    let outside = [(i128::MIN, first_start - 1, false), (last_end + 1, i128::MAX, false)];
    let zones = outside.into_iter().chain(mixed).filter_map(|(start_ms, end_ms, is_mixed)| {
        let start_ms = i64::try_from(start_ms.max(selection.start_ms.into())).ok()?;
        let end_ms = i64::try_from(end_ms.min(selection.end_ms.into())).ok()?;
        (start_ms <= end_ms).then_some(Zone { start_ms, end_ms, is_mixed })
    });
    zones.collect()
}

impl<T> Answer<T> {
    pub(super) fn add(&mut self, Answer { parts, mut warnings }: Answer<T>) {
        self.parts.extend(parts);
        warnings.retain(|warning| !self.warnings.contains(warning));
        self.warnings.extend(warnings);
    }
}

impl Fanout {
    /// The selected series of the cluster without their deleted samples, not merged yet.
    pub(super) async fn own_series(
        &self,
        selection: &Selection,
    ) -> Result<Answer<Vec<PackedSeries>>, ReadError> {
        if selection.labels_only {
            return self.series_without_chunks(selection).await;
        }
        let (answer, changed) = self.without_deleted(selection, Effect::Hidden).await?;
        if changed.is_empty() || !selection.latest_only {
            return Ok(answer);
        }
        // The latest sample that is not deleted may be in an earlier chunk.
        drop(answer);
        let all = Selection { latest_only: false, ..selection.clone() };
        Ok(self.without_deleted(&all, Effect::Hidden).await?.0)
    }

    async fn without_deleted(
        &self,
        selection: &Selection,
        effect: Effect,
    ) -> Result<(Answer<Vec<PackedSeries>>, Changed), ReadError> {
        // Before the read: a deletion may be done by its end, and have left what was read.
        let tombstones = self.tombstones(selection, effect);
        let unlisted = self.unlisted_correction(selection, &tombstones)?;
        let Answer { parts, mut warnings } = self.stored_series(selection).await?;
        warnings.extend(unlisted);
        let mut tombstones = Vec::from_iter(tombstones);
        // Label calls ignore cutoffs to stay fast.
        if effect == Effect::Hidden {
            let (cutoffs, overtaken) = self.cutoffs(selection)?;
            tombstones.extend(cutoffs);
            warnings.extend(overtaken);
        }
        tombstones
            .retain(|(tenant, own)| parts.iter().flatten().any(|part| part.may_match(tenant, own)));
        let (mut parts, changed) = if tombstones.is_empty() {
            (parts, Changed::new())
        } else if parts.iter().all(|part| is_small(part, &self.slot)) {
            hide(parts, &tombstones, selection)?
        } else {
            let selection = selection.clone();
            self.compute(move || hide(parts, &tombstones, &selection)).await??
        };
        // A revision continues the series whose samples it replaces.
        parts.iter_mut().flatten().for_each(|part| part.drop_label(REVISION_LABEL));
        Ok((Answer { parts, warnings }, changed))
    }

    fn tombstones(&self, selection: &Selection, effect: Effect) -> TenantTombstones {
        let mut all = self.sources.views.tombstones(&selection.tenants, effect);
        let staged = self.slot.staged().filter(|it| selection.takes_tenant(&it.tenant));
        all.extend(staged.map(|it| (it.tenant.clone(), it.tombstones.clone())));
        all
    }

    /// The warning of a read that hides what a correction has replaced, and may lack its revision.
    fn unlisted_correction(
        &self,
        selection: &Selection,
        tombstones: &TenantTombstones,
    ) -> Result<Vec<String>, ReadError> {
        let times = TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms };
        let each = tombstones.keys().filter_map(|it| self.sources.views.corrected_ms(it, times));
        let Some(corrected_ms) = each.max() else { return Ok(Vec::new()) };
        if self.sources.bucket.as_ref().is_some_and(|it| it.list_version().0 >= corrected_ms) {
            return Ok(Vec::new());
        }
        let why = "this node has not listed the bucket since some samples were corrected";
        self.accept_missing([Notice::Incomplete(why.to_owned())], false)
    }

    /// Such a read does not show when a series has samples. So each series with a deleted range is
    /// dropped, and comes back if further reads find it outside of that range.
    async fn series_without_chunks(
        &self,
        selection: &Selection,
    ) -> Result<Answer<Vec<PackedSeries>>, ReadError> {
        let tombstones = self.tombstones(selection, Effect::Stored);
        let (mut answer, changed) = self.without_deleted(selection, Effect::Stored).await?;
        let mut reads = Vec::new();
        for (tenant, ranges) in &changed {
            let gates = tombstones.get(tenant).into_iter().flat_map(|own| own.gates());
            for gated in gates.map(|gate| self.narrowed_to(tenant, [gate.clone()], selection)) {
                reads.extend(zones(ranges, selection).into_iter().map(|zone| Selection {
                    start_ms: zone.start_ms,
                    end_ms: zone.end_ms,
                    labels_only: !zone.is_mixed,
                    latest_only: false,
                    ..gated.clone()
                }));
            }
        }
        let asked = reads.iter().map(|read| self.without_deleted(read, Effect::Stored));
        for (mut more, _) in ask_all(asked.collect()).await? {
            more.parts.iter_mut().flatten().for_each(PackedSeries::drop_chunks);
            answer.add(more);
        }
        Ok(answer)
    }

    /// Values of a stored label, or the stored label names if `name` is "", of the series that have
    /// samples which are not deleted.
    pub(super) async fn own_strings(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Answer<BTreeSet<String>>, ReadError> {
        if name == REVISION_LABEL {
            return Ok(Answer { parts: Vec::new(), warnings: Vec::new() });
        }
        let mut answer = self.visible_strings(name, selection).await?;
        for part in answer.parts.iter_mut().filter(|_| name.is_empty()) {
            part.remove(REVISION_LABEL);
        }
        Ok(answer)
    }

    async fn visible_strings(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Answer<BTreeSet<String>>, ReadError> {
        let mut tombstones = self.tombstones(selection, Effect::Stored);
        tombstones.retain(|_, own| own.overlaps(selection.start_ms, selection.end_ms));
        if tombstones.is_empty() {
            return self.stored_strings(name, selection).await;
        }
        let names = tombstones.keys().map(TenantName::to_string).collect();
        let others = self.without(names, selection.tenants.clone());
        let mut unaffected = vec![Selection { tenants: others, ..selection.clone() }];
        unaffected.retain(|_| self.scope.payer().is_none());
        let mut gated = Vec::new();
        for (tenant, own) in &tombstones {
            let mut divided = divide(self.narrowed_to(tenant, [], selection), own);
            unaffected.append(&mut divided.visible);
            gated.append(&mut divided.mixed);
        }
        let mut answer = Answer { parts: Vec::new(), warnings: Vec::new() };
        let asked = unaffected.iter().map(|selection| self.stored_strings(name, selection));
        ask_all(asked.collect()).await?.into_iter().for_each(|more| answer.add(more));
        let asked = gated.iter().map(|selection| self.series_without_chunks(selection));
        for Answer { parts, warnings } in ask_all(asked.collect()).await? {
            let name = name.to_owned();
            let parts = vec![self.compute(move || strings_in(&parts, &name)).await?];
            answer.add(Answer { parts, warnings });
        }
        Ok(answer)
    }

    fn narrowed_to(
        &self,
        tenant: &TenantName,
        matchers: impl IntoIterator<Item = Matcher>,
        selection: &Selection,
    ) -> Selection {
        let mut selection = selection.clone();
        // The last matcher says who pays for the read.
        selection.tenants.insert(0, Matcher::equal(&self.tenant_label, tenant.as_str()));
        selection.matchers.extend(matchers);
        selection
    }
}

fn hide(
    mut parts: Parts,
    tombstones: &[(TenantName, Arc<Tombstones>)],
    selection: &Selection,
) -> Result<(Parts, Changed), ReadError> {
    let mut changed = Changed::new();
    for (tenant, own) in tombstones {
        let mut ranges = BTreeSet::new();
        for part in parts.iter_mut().flatten() {
            ranges.append(&mut part.hide(tenant, own, selection)?);
        }
        changed.extend((!ranges.is_empty()).then(|| (tenant.clone(), ranges)));
    }
    Ok((parts, changed))
}

/// The pairs of a part include those of hidden series, so this goes by the series.
fn strings_in(parts: &Parts, wanted: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for part in parts.iter().flatten() {
        let mut is_used = vec![false; part.pairs().len()];
        for group in part.groups() {
            let numbers = (0..group.len()).flat_map(|index| group.numbers(index));
            numbers.for_each(|number| is_used[*number as usize] = true);
        }
        for (number, _) in (0..).zip(is_used).filter(|(_, is_used)| *is_used) {
            let Some(([name, value], _)) = split_label(part.pairs().bytes_of(number)) else {
                continue;
            };
            if wanted.is_empty() || wanted.as_bytes() == name {
                let text = if wanted.is_empty() { name } else { value };
                found.insert(String::from_utf8_lossy(text).into_owned());
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_time_that_some_series_may_have_is_in_one_zone(
            drawn in btree_set((0..30_i64, 0..20_i64), 1..4),
            start_ms in 0..25_i64,
        ) {
            let ranges = BTreeSet::from_iter(drawn.iter().map(|(at, more)| (*at, at + more)));
            let selection = Selection { start_ms, end_ms: start_ms + 25, ..Selection::default() };
            let near = ranges.iter().filter(|r| r.0 <= selection.end_ms && r.1 >= start_ms);
            let near = Vec::from_iter(near);
            let zones = zones(&ranges, &selection);
            for time_ms in start_ms..=selection.end_ms {
                let inside = near.iter().filter(|r| (r.0..=r.1).contains(&time_ms)).count();
                let found = zones.iter().filter(|z| (z.start_ms..=z.end_ms).contains(&time_ms));
                let found = Vec::from_iter(found);
                prop_assert_eq!(found.len(), usize::from(inside < near.len()));
                prop_assert!(inside == 0 || found.iter().all(|zone| zone.is_mixed));
            }
        }
    }

    #[test]
    fn the_usual_deletion_needs_one_more_read_of_labels() {
        let selection = Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() };
        let after = Zone { start_ms: 8, end_ms: i64::MAX, is_mixed: false };
        assert_eq!(zones(&[(i64::MIN, 7)].into(), &selection), [after]);
    }
}
