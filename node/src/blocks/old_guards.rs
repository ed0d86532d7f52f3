//! The guards that the table of permits replaces. A debug build of the simulator checks that both
//! agree.

use std::sync::LazyLock;

use super::Blocks;
use super::backup::Phase;
use super::permit::*;

/// On real threads the facts may change between two looks, so only a simulated node compares.
static IS_SIMULATOR: LazyLock<bool> =
    LazyLock::new(|| std::env::current_exe().is_ok_and(|path| path.ends_with("simulation")));

pub(crate) fn compare(blocks: &Blocks) {
    let Some(shipping) = blocks.shipping().filter(|_| *IS_SIMULATOR) else { return };
    let listings = shipping.listings();
    let state = blocks.cluster.state();
    let node = blocks.cluster.node_id();
    let lease =
        blocks.cluster.lease().valid() && blocks.cluster.lease().cluster_time_ms().is_some();
    let phase = listings.backups.phase();
    let marked =
        listings.why_foreign().is_none() && matches!(phase, Phase::Watching | Phase::Owner);
    let owner = phase == Phase::Owner && listings.why_foreign().is_none();
    let alone = listings.why_shared().is_none();
    let sole = owner && alone && !listings.was_contested_within(2 * listings.backups.period());
    let fresh = listings.why_stale().is_none();
    let has_jobs = state.compactors().next().is_some();
    let timed = state.shares_settings() && has_jobs && fresh && lease;
    let flushing = state.flush_wanted(node).is_some();
    let no_loss = state.ring_with(node).is_none_or(|ring| ring.loss.is_none());
    agrees::<Upload>(blocks, marked);
    agrees::<ActAsOwner>(blocks, lease && owner);
    agrees::<PlanJobs>(blocks, timed && alone);
    agrees::<RunJob>(blocks, timed && sole);
    agrees::<ClearBucket>(blocks, lease && sole);
    agrees::<DeleteTenant>(blocks, fresh && marked);
    agrees::<DeleteSeries>(blocks, listings.is_compared());
    agrees::<ClearTenants>(blocks, lease && listings.why_behind().is_none());
    agrees::<CleanDisk>(blocks, lease);
    agrees::<DropDamaged>(blocks, lease && no_loss && fresh);
    agrees::<PlanMerges>(blocks, lease && state.shares_settings() && !flushing && fresh);
    agrees::<Replace>(blocks, !flushing);
    // Without jobs, the table is stricter: it wants a fresh list there too.
    let known = if has_jobs { timed } else { fresh };
    let visible = !listings.has_lost_list() && listings.is_seen_by_all();
    agrees::<Expire>(blocks, lease && known && visible);
}

fn agrees<A: Action>(blocks: &Blocks, old: bool) {
    let new = blocks.custody().check::<A>();
    if new.is_ok() != old {
        // A supervisor would hide a panic.
        eprintln!("the guards disagree on {}: {new:?}", std::any::type_name::<A>());
        std::process::abort();
    }
}
