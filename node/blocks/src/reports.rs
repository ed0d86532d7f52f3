//! The lines in which logs and commands report what is missing or going to be deleted.

use cluster::ClusterState;
use cluster::state::DeletionPhase;
use query::functions::rfc3339;
use storage::block::ReadOptions;
use storage::bucket::Listing;

const LINES_MAX: usize = 50;

pub(super) fn time(time_ms: i64) -> String {
    rfc3339(time_ms.div_euclid(1_000))
}

/// A line for each deletion of series that is not done.
pub(super) fn deletions_of_series(state: &ClusterState) -> impl Iterator<Item = String> {
    state.series_deletions().filter_map(|deletion| {
        let (id, tenant) = (&deletion.id, &deletion.tenant);
        let what = format!("the series of the deletion {id} of tenant {tenant}");
        match deletion.phase {
            DeletionPhase::Pending if deletion.is_of_revision() => Some(format!(
                "the new samples of a correction of tenant {tenant} that was abandoned or undone \
                 ({id}), at {}",
                time(deletion.final_ms)
            )),
            DeletionPhase::Pending if deletion.correction.is_some() => Some(format!(
                "the old samples that the correction {id} of tenant {tenant} has replaced, at {}; \
                 `granary series undo {id}` brings them back, and deletes the new ones",
                time(deletion.final_ms)
            )),
            DeletionPhase::Pending => Some(format!(
                "{what}, at {}; `granary series undo {id}` keeps them",
                time(deletion.final_ms)
            )),
            DeletionPhase::Erasing => Some(format!("{what}, now: it is final")),
            _ => None,
        }
    })
}

/// A line for each tenant whose retention rules have let samples expire.
pub(super) fn expired_series(state: &ClusterState) -> impl Iterator<Item = String> {
    state.cutoffs(|_| true).filter_map(|(tenant, cutoffs)| {
        Some(format!(
            "the samples of tenant {tenant} that its retention rules cover, up to {}. Rules that \
             were removed only hide theirs",
            time(cutoffs.last_ms()? + 1)
        ))
    })
}

/// The first lines, and the number of the others.
pub(super) fn shortened(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    let more = lines.len().saturating_sub(LINES_MAX);
    lines.truncate(LINES_MAX);
    lines.extend((more > 0).then(|| format!("and {more} more")));
    lines
}

/// A line for each tenant with blocks that have vanished.
pub(super) fn missing_blocks(listing: &Listing, options: &ReadOptions) -> Vec<String> {
    shortened(listing.vanished_by_tenant(options).into_iter().map(|(tenant, amount)| {
        format!(
            "{} blocks of tenant {tenant} between {} and {}, which `granary bucket show` names. \
             Queries fail until they are back, or until `granary bucket claim` accepts the loss",
            amount.blocks,
            time(amount.from_ms),
            time(amount.until_ms)
        )
    }))
}
