//! Hides the samples of deleted and expired series from all readers.
//!
//! The node that evaluates a query removes them from what the sources return. So it does not matter
//! what a source knows of a deletion, or which disk it was restored from.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use cluster::state::{Effect, REVISION_LABEL};
use proto::labels::split_label;
use proto::tombstones::Tombstones;
use proto::{Matcher, TenantName};
use query::ask_all;
use storage::erase::TenantTombstones;
use storage::{PackedSeries, Selection};

use super::{SeriesResult, Stage, StringsResult};
use crate::context::{Fetched, Notice, ReadContext, ReadError, TimeRange};

mod cutoffs;
mod selections;

use selections::divide;

/// Tombstones of one tenant, each with the deleted ranges of the series that it has changed.
type HiddenRanges = Vec<(Hiding, BTreeSet<(i64, i64)>)>;

struct Hiding {
    tenant: TenantName,
    tombstones: Arc<Tombstones>,
    /// Whether they are the cutoffs of a shortened retention that can still be withdrawn.
    is_pending: bool,
}

pub(crate) struct WithoutDeleted<S>(pub S);

#[async_trait]
impl<S: Stage> Stage for WithoutDeleted<S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        if selection.labels_only {
            return self.series_without_chunks(context, selection).await;
        }
        let (fetched, changed) = self.read(context, selection, Effect::Hidden).await?;
        if changed.is_empty() || !selection.latest_only {
            return Ok(fetched);
        }
        // The latest sample that is not deleted may be in an earlier chunk.
        drop(fetched);
        let all = Selection { latest_only: false, ..selection.clone() };
        Ok(self.read(context, &all, Effect::Hidden).await?.0)
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        if name == REVISION_LABEL {
            return Ok(Fetched::default());
        }
        let mut fetched = self.visible_strings(context, name, of).await?;
        if name.is_empty() {
            fetched.retain(|name| name != REVISION_LABEL);
        }
        Ok(fetched)
    }
}

impl<S: Stage> WithoutDeleted<S> {
    /// Reads once, and hides the samples of the deletions that have this effect.
    async fn read(
        &self,
        context: &ReadContext,
        selection: &Selection,
        effect: Effect,
    ) -> Result<(Fetched<PackedSeries>, HiddenRanges), ReadError> {
        // Before the read: a deletion may be done by its end, and have left what was read.
        let tombstones = tombstones(context, selection, effect);
        let unlisted = unlisted_correction(context, selection, &tombstones)?;
        let Fetched { parts, mut notices } = self.0.series(context, selection).await?;
        notices.extend(unlisted);
        let each = tombstones.into_iter();
        let mut all = Vec::from_iter(each.map(|(tenant, tombstones)| Hiding {
            tenant,
            tombstones,
            is_pending: false,
        }));
        // Lookups ignore the cutoffs of retention rules to stay fast.
        if effect == Effect::Hidden {
            let (cutoffs, overtaken) = cutoffs::of(context, selection)?;
            all.extend(cutoffs);
            notices.extend(overtaken);
        }
        all.retain(|it| parts.iter().any(|part| part.may_match(&it.tenant, &it.tombstones)));
        let (mut parts, changed) = if all.is_empty() {
            (parts, HiddenRanges::new())
        } else if context.slot.may_compute_inline(parts.iter().map(PackedSeries::len).sum()) {
            hide(parts, all, selection)?
        } else {
            let selection = selection.clone();
            context.compute(move || hide(parts, all, &selection)).await??
        };
        for (Hiding { tenant, is_pending, .. }, ranges) in &changed {
            if *is_pending && ranges.iter().any(|(_, last_ms)| *last_ms >= selection.start_ms) {
                notices.push(Notice::PendingCutoff { tenant: tenant.to_string() });
            }
        }
        // A correction stores its samples with this label. They continue the corrected series.
        parts.iter_mut().for_each(|part| part.drop_label(REVISION_LABEL));
        Ok((Fetched { parts, notices }, changed))
    }

    /// Without chunks, a read does not show when a series has samples. So each series with a
    /// deleted range is dropped, and comes back if further reads find it outside of that range.
    async fn series_without_chunks(&self, context: &ReadContext, of: &Selection) -> SeriesResult {
        let (mut fetched, changed) = self.read(context, of, Effect::Stored).await?;
        let mut reads = Vec::new();
        for (Hiding { tenant, tombstones, .. }, ranges) in &changed {
            for gated in tombstones.gates().map(|it| narrowed_to(context, tenant, [it.clone()], of))
            {
                reads.extend(zones(ranges, of).into_iter().map(|zone| Selection {
                    start_ms: zone.start_ms,
                    end_ms: zone.end_ms,
                    labels_only: !zone.is_mixed,
                    latest_only: false,
                    ..gated.clone()
                }));
            }
        }
        let asked = reads.iter().map(|read| self.read(context, read, Effect::Stored));
        for (mut more, _) in ask_all(asked.collect()).await? {
            more.parts.iter_mut().for_each(PackedSeries::drop_chunks);
            fetched.add(more);
        }
        Ok(fetched)
    }

    /// The names or values of the series that have samples which are not deleted.
    async fn visible_strings(
        &self,
        context: &ReadContext,
        name: &str,
        selection: &Selection,
    ) -> StringsResult {
        let mut tombstones = tombstones(context, selection, Effect::Stored);
        tombstones.retain(|_, own| own.overlaps(selection.start_ms, selection.end_ms));
        if tombstones.is_empty() {
            return self.0.strings(context, name, selection).await;
        }
        let names = tombstones.keys().map(TenantName::to_string).collect();
        let others = context.without(names, selection.tenants.clone());
        let mut unaffected = vec![Selection { tenants: others, ..selection.clone() }];
        unaffected.retain(|_| context.request.scope.payer().is_none());
        let mut gated = Vec::new();
        for (tenant, own) in &tombstones {
            let mut divided = divide(narrowed_to(context, tenant, [], selection), own);
            unaffected.append(&mut divided.visible);
            gated.append(&mut divided.mixed);
        }
        let mut fetched = self.0.strings_of_all(context, name, &unaffected).await?;
        let asked = gated.iter().map(|selection| self.series_without_chunks(context, selection));
        for Fetched { parts, notices } in ask_all(asked.collect()).await? {
            let name = name.to_owned();
            let parts = vec![context.compute(move || strings_in(&parts, &name)).await?];
            fetched.add(Fetched { parts, notices });
        }
        Ok(fetched)
    }
}

fn tombstones(context: &ReadContext, selection: &Selection, effect: Effect) -> TenantTombstones {
    let mut all = context.sources.views.tombstones(&selection.tenants, effect);
    let staged = context.request.staged.as_ref().filter(|it| selection.takes_tenant(&it.tenant));
    all.extend(staged.map(|it| (it.tenant.clone(), it.tombstones.clone())));
    all
}

/// A correction hides the old samples at once, but this node finds the new ones only when it has
/// listed the bucket again.
fn unlisted_correction(
    context: &ReadContext,
    selection: &Selection,
    tombstones: &TenantTombstones,
) -> Result<Vec<Notice>, ReadError> {
    let times = TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms };
    let each = tombstones.keys().filter_map(|it| context.sources.views.corrected_ms(it, times));
    let Some(corrected_ms) = each.max() else { return Ok(Vec::new()) };
    if context.sources.list_version().is_some_and(|(listed_ms, _)| listed_ms >= corrected_ms) {
        return Ok(Vec::new());
    }
    let why = "this node has not listed the bucket since some samples were corrected";
    context.accept_missing([Notice::Incomplete(why.to_owned())], false)
}

fn narrowed_to(
    context: &ReadContext,
    tenant: &TenantName,
    matchers: impl IntoIterator<Item = Matcher>,
    selection: &Selection,
) -> Selection {
    let mut selection = selection.clone();
    // The last matcher says who pays for the read.
    let tenant_label = &context.request.labels.tenant_label;
    selection.tenants.insert(0, Matcher::equal(tenant_label, tenant.as_str()));
    selection.matchers.extend(matchers);
    selection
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

fn hide(
    mut parts: Vec<PackedSeries>,
    all: Vec<Hiding>,
    selection: &Selection,
) -> Result<(Vec<PackedSeries>, HiddenRanges), ReadError> {
    let mut changed = HiddenRanges::new();
    for it in all {
        let mut ranges = BTreeSet::new();
        for part in &mut parts {
            ranges.append(&mut part.hide(&it.tenant, &it.tombstones, selection)?);
        }
        changed.extend((!ranges.is_empty()).then_some((it, ranges)));
    }
    Ok((parts, changed))
}

/// The pairs of a part include those of hidden series, so this goes by the series.
fn strings_in(parts: &[PackedSeries], wanted: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for part in parts {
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
    use proto::tombstones::Tombstone;

    use super::*;
    use crate::context::Staged;
    use crate::fetch::fakes::{FakeStage, context_with, labels_in, selection};

    #[tokio::test]
    async fn a_series_is_listed_only_for_the_times_in_which_it_has_samples_left() {
        let deleted = Tombstone::new("d", vec![Matcher::equal("job", "x")], i64::MIN, 10);
        let tombstones = Arc::new(Tombstones::new(vec![deleted]));
        let staged = Staged { tenant: TenantName::new("a").unwrap(), tombstones };
        let context = context_with(|it| it.staged = Some(staged));
        let mut inner = FakeStage::default();
        inner.notices.push(Notice::OnlyMeans);
        inner.replica.add("a", &[("__name__", "gone"), ("job", "x")], &[(5, 1.0)]);
        inner.replica.add("a", &[("__name__", "cut"), ("job", "x")], &[(5, 1.0), (15, 1.0)]);
        let stage = WithoutDeleted(inner);
        for (end_ms, labels_only) in [(10, false), (10, true), (20, false), (20, true)] {
            let of = Selection { end_ms, labels_only, ..selection(r#"{job="x"}"#) };
            let fetched = stage.series(&context, &of).await.unwrap();
            assert_eq!(fetched.notices, [Notice::OnlyMeans]);
            assert_eq!(labels_in(fetched), [r#"cut{job="x"}"#][..usize::from(end_ms > 10)]);
            let names = stage.strings(&context, "__name__", &of).await.unwrap().parts;
            assert_eq!(Vec::from_iter(names.iter().flatten()), ["cut"][..usize::from(end_ms > 10)]);
        }
    }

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
