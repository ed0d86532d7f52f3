//! Checks the list of the bucket's blocks that the nodes share (I10).

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::state::BucketList;
use futures::FutureExt;
use journal::Blocking;
use journal::files::memory::MemoryFiles;
use storage::bucket::{CacheDir, ListKey, SavedLists};
use ulid::Ulid;

use super::removals::newest_state;
use crate::fleet::Fleet;
use crate::invariants::i10_bucket_list::{check_blocks, check_whole};
use crate::run::SharedState;
use crate::violation::Violation;
use crate::world::store::Store;

/// The newest list that a node knows of.
pub fn newest_list(fleet: &Fleet) -> Option<BucketList> {
    newest_state(fleet).bucket_list.clone()
}

/// Checks the newest list. `blocks` must be in it.
pub fn check(
    fleet: &Fleet,
    store: &Store,
    blocks: &BTreeSet<String>,
    shared: &mut SharedState,
) -> Result<(), Violation> {
    let state = newest_state(fleet);
    let Some(list) = &state.bucket_list else { return Ok(()) };
    let ulid = Ulid::from_string(&list.key).unwrap_or_default();
    // After a recovery the state still names the last list of the former cluster.
    let mut clusters = [state.cluster_id, state.former_cluster_id].into_iter().flatten();
    let loaded = clusters.find_map(|cluster| {
        let files = Arc::<MemoryFiles>::default();
        let copies = CacheDir { files, dir: "/".into(), blocking: Blocking::inline() };
        let lists = SavedLists::new(store.truth(), cluster.to_string(), copies);
        let loaded = lists.load(ListKey { ulid, crc32c: list.crc32c }).now_or_never();
        loaded.expect("a store in memory never waits").ok().flatten()
    });
    let listed = loaded.map(|listing| listing.ulids().map(|ulid| ulid.to_string()).collect());
    check_whole(&list.key, listed.as_ref())?;
    shared.checked("I10");
    check_blocks(&listed.unwrap_or_default(), blocks)
}
