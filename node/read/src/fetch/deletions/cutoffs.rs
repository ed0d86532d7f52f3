//! The cutoffs of retention rules. A cutoff is a tombstone for the samples of some series before a
//! midnight, and it moves every day.

use std::sync::Arc;

use proto::TenantName;
use storage::Selection;

use super::Hiding;
use crate::context::{Notice, NoticeEffect, ReadContext, ReadError};

/// A read of downsampled data includes neighbouring windows.
const NEIGHBOURS_MS: i64 = 86_400_000;

/// The cutoffs that may hide something selected, and the notice of a read that they do not cover.
/// Call it after the read, since a source may have erased more meanwhile.
pub(super) fn of(
    context: &ReadContext,
    selection: &Selection,
) -> Result<(Vec<Hiding>, Vec<Notice>), ReadError> {
    let states = context.request.state.as_ref().zip(context.sources.views.state());
    let Some((first, newest)) = states else { return Ok(Default::default()) };
    let pending = Notice::PendingCutoff { tenant: String::new() };
    let hides_pending = pending.effect(context.request.reader) != NoticeEffect::Avoid;
    let is_selected = |name: &str| selection.tenants.iter().all(|it| it.matches(name));
    let start_ms = selection.start_ms.saturating_sub(NEIGHBOURS_MS);
    // Pending cutoffs come last, so that they warn only if they hide more than the settled ones.
    let all = first.settled_cutoffs(is_selected).map(|it| (it, false));
    let all = all
        .chain(first.unsettled_cutoffs(is_selected).filter(|_| hides_pending).map(|it| (it, true)));
    let near = all.filter(|((_, it), _)| it.overlaps(start_ms, i64::MAX));
    let near = near.filter_map(|((name, it), is_pending)| {
        Some(Hiding { tenant: TenantName::new(name).ok()?, tombstones: it.clone(), is_pending })
    });
    let is_overtaken = !Arc::ptr_eq(first, &newest)
        && newest.cutoffs(is_selected).any(|(tenant, cutoffs)| {
            cutoffs.overlaps(start_ms, i64::MAX)
                && match hides_pending {
                    true => newest.erases_more_than(first, tenant),
                    false => newest.erases_more_than_settled(first, tenant),
                }
        });
    let why = "retention rules have let samples expire during the query; try again";
    let overtaken = is_overtaken.then(|| Notice::Incomplete(why.to_owned()));
    Ok((near.collect(), context.accept_missing(overtaken, false)?))
}

#[cfg(test)]
mod tests {
    use cluster::ClusterState;
    use cluster::state::{Cutoffs, RetentionRule};
    use proto::Matcher;
    use serde_json::json;

    use super::*;
    use crate::context::ReaderKind;
    use crate::fakes::{FakeViews, fanout, sources};

    const DAY_MS: i64 = 86_400_000;

    /// Tenant `a` keeps `up` for a week, with final and pending cutoffs as of these days.
    fn state(final_day: i64, pending_day: Option<i64>) -> Arc<ClusterState> {
        state_with(final_day, pending_day, &[])
    }

    fn state_with(
        final_day: i64,
        pending_day: Option<i64>,
        shorter: &[usize],
    ) -> Arc<ClusterState> {
        let rules = [RetentionRule::new(&[Matcher::equal("__name__", "up")], Some(7))];
        let pending = pending_day.map(|day| {
            json!({"cutoffs": Cutoffs::at(&rules, day * DAY_MS), "final_ms": 0, "shorter": shorter})
        });
        let finals = [Cutoffs::at(&rules, final_day * DAY_MS)];
        let mut state = json!(ClusterState::default());
        state["cutoffs"] = json!({"a": {"finals": finals, "pending": pending}});
        Arc::new(serde_json::from_value(state).unwrap())
    }

    fn query_on(views: &Arc<FakeViews>) -> ReadContext {
        let mut sources = sources(1, 1, Vec::new());
        sources.views = views.clone();
        fanout(sources, u64::MAX).pipeline().context
    }

    /// The first day that is shown, and whether the read warns.
    fn read(query: &ReadContext, start_day: i64) -> (Option<i64>, bool) {
        let selection = Selection { start_ms: start_day * DAY_MS, ..Selection::default() };
        let (cutoffs, warnings) = of(query, &selection).unwrap();
        let last_ms = cutoffs.iter().filter_map(|it| it.tombstones.last_ms()).max();
        (last_ms.map(|ms| (ms + 1) / DAY_MS), !warnings.is_empty())
    }

    #[tokio::test]
    async fn a_query_keeps_its_cutoffs_and_warns_once_samples_after_them_may_be_erased() {
        let view = sources(1, 1, Vec::new()).views.view();
        let views = Arc::new(FakeViews::with_state(view, state(100, None)));
        let early = query_on(&views);
        assert_eq!(read(&early, 0), (Some(93), false));
        assert_eq!(early.request.cutoffs_hash(), query_on(&views).request.cutoffs_hash());

        *views.state.lock() = Some(state(100, Some(101)));
        let late = query_on(&views);
        assert_eq!([read(&early, 0), read(&late, 0)], [(Some(93), false), (Some(94), false)]);
        assert_ne!(early.request.cutoffs_hash(), late.request.cutoffs_hash());

        *views.state.lock() = Some(state(101, None));
        assert_eq!([read(&early, 0), read(&late, 0)], [(Some(93), true), (Some(94), false)]);
        assert_eq!(read(&early, 99), (None, false));
    }

    #[tokio::test]
    async fn a_rule_ignores_a_shortening_until_it_is_final_and_is_then_told_to_try_again() {
        let view = sources(1, 1, Vec::new()).views.view();
        let views = Arc::new(FakeViews::with_state(view, state_with(100, Some(105), &[0])));
        let query = query_on(&views);
        let mut rule = query_on(&views);
        Arc::make_mut(&mut rule.request).reader = ReaderKind::Rule;
        assert_eq!([read(&query, 0), read(&rule, 0)], [(Some(98), false), (Some(93), false)]);

        *views.state.lock() = Some(state(105, None));
        assert_eq!([read(&query, 0), read(&rule, 0)], [(Some(98), false), (Some(93), true)]);
    }
}
