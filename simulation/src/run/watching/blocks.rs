//! Checks blocks: each is whole (I9), and a local one is deleted only when it is in the bucket
//! (I12) and expired (I14).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use proto::NodeId;
use storage::block::{BlockMeta, META_FILE, ReadOptions};

use super::lists;
use crate::fleet::Fleet;
use crate::host::Host;
use crate::invariants::i04_tenants_apart::check_values;
use crate::invariants::i09_bucket_whole::{Bucket, is_of_deleted_tenant, read_blocks, read_bucket};
use crate::invariants::i12_local_after_bucket::{self, RemovedBlock};
use crate::invariants::i13_merges::check_merged;
use crate::invariants::{i14_retention, missing_from};
use crate::run::SharedState;
use crate::run::durable::{BLOCKS, SeenBlock, read_block};
use crate::violation::Violation;
use crate::world::clock::as_ms;
use crate::world::store::Store;

mod due;

/// Time between two checks of the local blocks, milliseconds.
const LOOK_MS: i64 = 250;
/// Time between two checks of the whole bucket, milliseconds.
const BUCKET_MS: i64 = 30_000;

/// The local blocks as they were when they were first read.
#[derive(Default)]
pub struct SeenBlocks {
    /// Known once a node runs.
    options: Option<ReadOptions>,
    /// By host and ULID.
    blocks: BTreeMap<(usize, String), Arc<SeenBlock>>,
    /// ULIDs by host, with the version of its disk.
    names: BTreeMap<usize, (u64, Vec<String>)>,
}

impl SeenBlocks {
    /// The durable blocks of a host, without later damage.
    pub fn blocks_of(&mut self, index: usize, host: &Host) -> Vec<Arc<SeenBlock>> {
        let names = self.names_of(index, host);
        names.into_iter().filter_map(|name| self.block(index, host, &name)).collect()
    }

    /// ULIDs of the durable blocks of a host.
    pub fn names_of(&mut self, index: usize, host: &Host) -> Vec<String> {
        if self.options.is_none() {
            self.options = host.running().map(|running| ReadOptions {
                tenant_label: host.config.receive.tenant_label.clone(),
                foreign: None,
                cluster_seed: running.cluster.state().cluster_seed.0,
            });
        }
        let version = host.disk.durable_version();
        if let Some((_, names)) = self.names.get(&index).filter(|(of, _)| *of == version) {
            return names.clone();
        }
        let mut names = host.disk.durable_names(Path::new(BLOCKS));
        names.retain(|name| !name.contains('.'));
        self.names.insert(index, (version, names.clone()));
        names
    }

    /// A durable block of a host; `None` if it cannot be read.
    pub fn block(&mut self, index: usize, host: &Host, ulid: &str) -> Option<Arc<SeenBlock>> {
        let key = (index, ulid.to_owned());
        if let Some(block) = self.blocks.get(&key) {
            return Some(block.clone());
        }
        let copy = host.disk.durable_below(&Path::new(BLOCKS).join(ulid));
        let block = Arc::new(read_block(&copy, ulid, self.options.as_ref()?).ok()?);
        self.blocks.insert(key, block.clone());
        Some(block)
    }

    /// Whether another durable block of a host has all samples of one.
    fn has_merged(&mut self, index: usize, host: &Host, block: &SeenBlock) -> bool {
        let others = self.blocks_of(index, host);
        others.iter().any(|other| missing_from(&block.contents, &[&other.contents]).is_empty())
    }

    /// Reads and checks the whole bucket.
    pub fn bucket(&self, store: &Store) -> Result<Bucket, Violation> {
        let Some(options) = &self.options else { return Ok(Bucket::default()) };
        read_bucket(&store.objects(None), options)
    }

    /// Reads and checks the blocks that all other calls leave out.
    pub fn of_deleted_tenant(&self, store: &Store) -> Result<Bucket, Violation> {
        let Some(options) = &self.options else { return Ok(Bucket::default()) };
        read_blocks(&store.objects(None), options, is_of_deleted_tenant)
    }

    /// The metas of all blocks of the bucket, by ULID.
    pub fn metas(&self, store: &Store) -> BTreeMap<String, BlockMeta> {
        let objects = store.objects(None).into_iter();
        let objects = objects
            .filter(|(path, bytes)| path.ends_with(META_FILE) && !is_of_deleted_tenant(bytes));
        let metas = objects.filter_map(|(path, bytes)| {
            let (ulid, _) = path.split_once('/').filter(|(_, name)| *name == META_FILE)?;
            Some((ulid.to_owned(), BlockMeta::parse(META_FILE, &bytes).ok()?))
        });
        metas.collect()
    }

    /// Reads these blocks of the bucket.
    pub fn bucket_with(
        &self,
        store: &Store,
        ulids: &BTreeSet<String>,
    ) -> Result<Bucket, Violation> {
        let Some(options) = &self.options else { return Ok(Bucket::default()) };
        let mut objects = store.objects(None);
        objects.retain(|path, _| path.split_once('/').is_some_and(|(id, _)| ulids.contains(id)));
        read_bucket(&objects, options)
    }

    /// Reads and checks the blocks of the bucket that these nodes uploaded.
    pub fn bucket_of(&self, store: &Store, nodes: &BTreeSet<NodeId>) -> Result<Bucket, Violation> {
        let mut own = BTreeSet::new();
        for (path, bytes) in &store.objects(None) {
            let Some((ulid, META_FILE)) = path.split_once('/') else { continue };
            if writer_of(bytes).is_some_and(|id| nodes.iter().any(|node| node.to_string() == id)) {
                own.insert(ulid.to_owned());
            }
        }
        self.bucket_with(store, &own)
    }
}

/// The node that wrote a `meta.json`.
fn writer_of(meta: &Bytes) -> Option<String> {
    let meta = BlockMeta::parse(META_FILE, meta).ok()?;
    Some(meta.extension()?.get("node")?.as_str()?.to_owned())
}

#[derive(Default)]
pub struct BlockWatch {
    looked_ms: i64,
    bucket_read_ms: i64,
    /// ULIDs on each host at the last check.
    present: BTreeMap<usize, Vec<String>>,
    due: due::DueWatch,
    /// Most that cluster time can be ahead of true time, milliseconds.
    ahead_ms: i64,
}

impl BlockWatch {
    /// Checks new and deleted blocks, and from time to time the whole bucket.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
        store: &Store,
    ) -> Result<(), Violation> {
        self.ahead_ms = ahead_ms(fleet, self.ahead_ms);
        for ulid in store.take_new_blocks() {
            check_new(&ulid, shared, seen, store)?;
        }
        let now_ms = fleet.now_ms();
        if now_ms < self.looked_ms + LOOK_MS {
            return Ok(());
        }
        let before_ms = std::mem::replace(&mut self.looked_ms, now_ms);
        self.check_times(fleet, shared)?;
        for (index, host) in fleet.hosts.iter().enumerate() {
            let names = seen.names_of(index, host);
            let before = self.present.insert(index, names.clone()).unwrap_or_default();
            for ulid in names.iter().filter(|ulid| !before.contains(ulid)) {
                let is_late = seen.block(index, host, ulid).is_some_and(|block| block.is_late);
                shared.sometimes(if is_late { "late part cut" } else { "window cut" });
                if seen.block(index, host, ulid).is_some_and(|block| block.is_packed) {
                    shared.sometimes("chunks packed on a disk");
                }
            }
            let damaged_ms = shared.health.hosts[index].damaged_ms;
            let is_damaged = damaged_ms.is_some_and(|damaged_ms| damaged_ms >= before_ms);
            for ulid in before.iter().filter(|ulid| !names.contains(ulid)) {
                let Some(block) = seen.blocks.remove(&(index, ulid.clone())) else { continue };
                // Such a block is of the tenant that is deleted.
                if block.contents.is_empty() {
                    continue;
                }
                if has_set_aside(host, ulid) {
                    shared.sometimes("damaged block healed");
                } else if seen.has_merged(index, host, &block) {
                    shared.sometimes("blocks merged on a disk");
                } else if !is_damaged {
                    let removed = RemovedBlock {
                        node: host.name.clone(),
                        ulid: ulid.clone(),
                        at_ms: now_ms,
                        contents: block.contents.clone(),
                        max_time_ms: block.max_time_ms,
                    };
                    let retention_ms = as_ms(host.config.tsdb.retention);
                    self.check_removed(&removed, retention_ms, store, seen, shared)?;
                }
            }
        }
        if now_ms >= self.bucket_read_ms + BUCKET_MS {
            self.read_bucket(now_ms, shared, seen, store)?;
            lists::check(fleet, store, &BTreeSet::new(), shared)?;
        }
        self.due.look(fleet, shared, seen)
    }

    /// Checks cluster time as the nodes know it.
    fn check_times(&self, fleet: &Fleet, shared: &mut SharedState) -> Result<(), Violation> {
        for host in &fleet.hosts {
            if let Some(running) = host.running() {
                i14_retention::check_time(&host.name, running.cluster_ahead_ms(), self.ahead_ms)?;
                shared.checked("I14");
            }
        }
        Ok(())
    }

    /// Reads and checks the whole bucket.
    pub fn read_bucket(
        &mut self,
        now_ms: i64,
        shared: &mut SharedState,
        seen: &SeenBlocks,
        store: &Store,
    ) -> Result<(), Violation> {
        self.bucket_read_ms = now_ms;
        let bucket = seen.bucket(store)?;
        check_values(shared.workload.tenants(), "the bucket", &bucket.contents)?;
        shared.checked("I9");
        Ok(())
    }

    fn check_removed(
        &self,
        removed: &RemovedBlock,
        retention_ms: i64,
        store: &Store,
        seen: &SeenBlocks,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        shared.sometimes("local block removed");
        let cluster_ms_max = removed.at_ms + self.ahead_ms;
        i14_retention::check_removed(removed, cluster_ms_max, retention_ms)?;
        shared.checked("I14");
        shared.checked("I12");
        let Some(options) = &seen.options else { return Ok(()) };
        let own = store.objects(Some(&removed.ulid));
        let own = read_bucket(&own, options)?;
        if i12_local_after_bucket::check(removed, &own.contents).is_ok() {
            return Ok(());
        }
        i12_local_after_bucket::check(removed, &seen.bucket(store)?.contents)
    }
}

/// Whether the node has set a damaged block aside. Samples of it that were never acknowledged may
/// be gone.
fn has_set_aside(host: &Host, ulid: &str) -> bool {
    host.disk.durable_names(Path::new(BLOCKS)).contains(&format!("{ulid}.damaged"))
}

/// How far cluster time can be ahead of true time with the current clocks, and at least `known_ms`.
/// It is the median of the voters' clocks, or the lower of two. So one clock alone counts only if
/// its node votes alone.
fn ahead_ms(fleet: &Fleet, known_ms: i64) -> i64 {
    let mut offsets: Vec<i64> = fleet.hosts.iter().map(|host| host.clock.offset_ms()).collect();
    offsets.sort_unstable_by(|a, b| b.cmp(a));
    let nth = |place: usize| offsets.get(place).copied().unwrap_or(0).max(0);
    // Asking for the voters is slow, and this runs after every tick.
    if nth(0) <= known_ms {
        return known_ms;
    }
    let mut running = fleet.hosts.iter().filter_map(|host| host.running());
    let is_alone = running.any(|running| running.cluster.voters().len() == 1);
    nth(usize::from(!is_alone)).max(known_ms)
}

/// Checks that a new block of the bucket is whole at once.
fn check_new(
    ulid: &str,
    shared: &mut SharedState,
    seen: &SeenBlocks,
    store: &Store,
) -> Result<(), Violation> {
    let Some(options) = &seen.options else { return Ok(()) };
    let bucket = read_bucket(&store.objects(Some(ulid)), options)?;
    for result in bucket.blocks.values().filter(|meta| meta.is_result()) {
        shared.sometimes("blocks merged by a node");
        let sources = result.compaction.sources.iter().cloned().collect();
        check_merged(result, &bucket.contents, &seen.bucket_with(store, &sources)?)?;
        shared.checked("I13");
    }
    shared.checked("I9");
    Ok(())
}
