//! Plays Thanos' compactor: it merges blocks of the bucket, marks those that it merged, and deletes
//! them later.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use blocks::shipping::kept_min;
use config::Config;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use storage::block::{BlockMeta, BlockSpec, Compaction, META_FILE, write_block};
use storage::chunk::ChunkWriter;
use ulid::Ulid;

use super::SharedState;
use super::watching::SeenBlocks;
use crate::random::Random;
use crate::violation::Violation;
use crate::workload::histogram::value_of;
use crate::world::clock::as_ms;
use crate::world::store::Store;

/// Pause between two merges, milliseconds.
const EVERY_MS: i64 = 10_000;
/// How long merged blocks stay at least, milliseconds.
const DELETE_AFTER_MS_MIN: i64 = 120_000;
/// Most blocks that are merged at once.
const SOURCES_MAX: usize = 6;
/// How often lists lack a merged block for a while, percent.
const LATE_PERCENT: u64 = 50;
/// The label in which the copies of the nodes differ.
const REPLICA_LABEL: &str = "receive_replica";

pub struct Compactor {
    random: Random,
    /// Whether this run has one.
    is_there: bool,
    next_ms: i64,
    /// How long merged blocks stay: longer than nodes use an old list.
    delete_after_ms: i64,
    /// Merged blocks, and when they go.
    merged: Vec<(i64, String)>,
}

impl Compactor {
    pub fn new(seed: u64, config: &Config) -> Compactor {
        let mut random = Random::new(seed ^ 0x636f_6d70);
        let is_there = random.percent(50);
        let delete_after_ms = as_ms(kept_min(config)).max(DELETE_AFTER_MS_MIN);
        Compactor { random, is_there, next_ms: 0, delete_after_ms, merged: Vec::new() }
    }

    /// Merges and deletes what is due.
    pub fn act(
        &mut self,
        now_ms: i64,
        store: &Store,
        seen: &SeenBlocks,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        if !self.is_there || now_ms < self.next_ms {
            return Ok(());
        }
        self.next_ms = now_ms + EVERY_MS;
        let is_due = |(at_ms, _): &(i64, String)| *at_ms <= now_ms;
        let (due, later) = std::mem::take(&mut self.merged).into_iter().partition(is_due);
        self.merged = later;
        let due: Vec<(i64, String)> = due;
        due.iter().for_each(|(_, ulid)| store.remove_block(ulid));
        let mut metas = seen.metas(store);
        metas.retain(|ulid, _| !self.merged.iter().any(|(_, merged)| merged == ulid));
        let Some(sources) = choose(&metas) else { return Ok(()) };
        let ulids: BTreeSet<String> = sources.iter().map(|meta| meta.ulid.to_string()).collect();
        let bucket = seen.bucket_with(store, &ulids)?;
        let time_ms = u64::try_from(now_ms).unwrap_or(0);
        let ulid = Ulid::from_parts(time_ms, self.random.bits().into());
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let mut labels = sources[0].thanos.clone().unwrap_or_default().labels;
        labels.remove(REPLICA_LABEL);
        let mut series = Vec::new();
        for (key, samples) in &bucket.contents {
            let mut writer = ChunkWriter::default();
            samples.iter().for_each(|(t, bits)| writer.push(*t, &value_of(*bits)));
            series.push((key.labels.clone(), writer.finish()));
        }
        series.sort_by(|(a, _), (b, _)| a.cmp(b));
        let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
        let written = write_block(files.clone(), Path::new("/"), spec, series);
        let written = written.expect("a block can be written to memory");
        let Some(meta) = written.map(|meta| merged_meta(meta, &sources)) else { return Ok(()) };
        let is_late = shared.clients_run() && self.random.percent(LATE_PERCENT);
        for name in ["chunks/000001", "index"] {
            let bytes = files.read(&Path::new("/").join(ulid.to_string()).join(name));
            store.write(&format!("{ulid}/{name}"), bytes.expect("it was written"), now_ms, is_late);
        }
        store.write(&format!("{ulid}/{META_FILE}"), meta.to_json(), now_ms, is_late);
        if is_late {
            shared.health.unlisted_ms.extend(meta.sources().map(|source| (source, now_ms)));
        }
        for source in ulids {
            let mark = serde_json::json!({
                "id": source, "version": 1, "deletion_time": now_ms / 1_000,
            });
            // Lists show it at once, even if they lack the merged block.
            store.write_seen(&format!("{source}/deletion-mark.json"), mark.to_string().into());
            self.merged.push((now_ms + self.delete_after_ms, source));
        }
        shared.sometimes("blocks merged");
        Ok(())
    }
}

/// The oldest blocks with equal labels but for the replica's.
fn choose(metas: &BTreeMap<String, BlockMeta>) -> Option<Vec<BlockMeta>> {
    let mut groups: BTreeMap<_, Vec<&BlockMeta>> = BTreeMap::new();
    for meta in metas.values() {
        let mut labels = meta.thanos.clone().unwrap_or_default().labels;
        labels.remove(REPLICA_LABEL);
        groups.entry(labels).or_default().push(meta);
    }
    let largest = groups.into_values().max_by_key(Vec::len)?;
    let mut sources: Vec<BlockMeta> = largest.into_iter().cloned().collect();
    sources.sort_by_key(|meta| (meta.min_time, meta.ulid));
    sources.truncate(SOURCES_MAX);
    (sources.len() > 1).then_some(sources)
}

/// The meta as Thanos writes it: with the extensions of the first source.
pub fn merged_meta(mut meta: BlockMeta, sources: &[BlockMeta]) -> BlockMeta {
    let all: BTreeSet<Ulid> = sources.iter().flat_map(BlockMeta::sources).collect();
    let level = sources.iter().map(|meta| meta.compaction.level).max().unwrap_or(1) + 1;
    let sources_of_all = all.iter().map(Ulid::to_string).collect();
    meta.compaction = Compaction { level, sources: sources_of_all };
    let thanos = meta.thanos.get_or_insert_default();
    thanos.source = "compactor".to_owned();
    thanos.extensions = sources[0].thanos.clone().unwrap_or_default().extensions;
    meta
}
