//! The blocks of a data directory.

mod metas;
mod removal;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use journal::files::Files;
use parking_lot::Mutex;
use proto::TenantName;
use ulid::Ulid;

use super::cache::Cache;
use super::damage::{Damage, DamagedBlocks, is_damage};
use super::inventory::{BlockTimes, Inventory, unless_gone};
use super::verify::verify_block;
use super::{
    Block, BlockMeta, CREATION_SUFFIX, ReadOptions, SelectionCache, TimeFile, at_once,
    merge_series, read_meta,
};
use crate::changes::Changed;
use crate::series::{Selection, SeriesChunks};
use crate::{PackedSeries, StorageError};
use metas::Metas;

/// Suffix of a directory that is being deleted.
pub const DELETION_SUFFIX: &str = ".tmp-for-deletion";
/// File in a block's directory with the name of the bucket that has the block.
const UPLOADED_FILE: &str = "uploaded-to";
/// File with the time of [`LocalBlocks::kept_since_ms`].
const KEPT_SINCE_FILE: &str = "kept-since";
/// Most bytes of index tables in memory for the blocks of a data directory.
pub(crate) const LOCAL_TABLES_BYTES_MAX: usize = 128 << 20;
/// Most blocks that are kept open: each has open files.
const OPEN_BLOCKS_MAX: usize = 256;

/// Removes the blocks that reads must skip.
type ReadFilter = Box<dyn Fn(&mut Vec<Arc<BlockMeta>>) + Send + Sync>;

#[derive(Default)]
struct BlocksState {
    metas: Metas,
    damaged: DamagedBlocks,
    /// Name of the bucket that has the block.
    uploaded: BTreeMap<Ulid, String>,
    /// Damaged blocks whose folders are gone, with the ends of their times.
    missing: BTreeMap<Ulid, i64>,
    /// See [`LocalBlocks::kept_since_ms`].
    kept_since_ms: Option<i64>,
}

/// The blocks of a data directory. Most calls block on the disk.
pub struct LocalBlocks {
    files: Arc<dyn Files>,
    dir: PathBuf,
    options: ReadOptions,
    state: Mutex<BlocksState>,
    open: Cache<Ulid, Block>,
    selections: Option<Arc<SelectionCache>>,
    read_filter: OnceLock<ReadFilter>,
    /// Held while a block is opened. That takes several MiB, which no budget counts, and many
    /// queries may want the same new block.
    opening: Mutex<()>,
    /// Held while a block is being removed, when the list and the disk disagree about it.
    removing: Mutex<()>,
    kept_since: TimeFile,
    inventory: Option<Inventory>,
}

impl LocalBlocks {
    /// Reads the metas of all blocks in a directory. Creates the directory if it is missing, and
    /// removes blocks that an earlier run left half written or half deleted. A block with an
    /// unreadable meta stays on the disk but is missing in answers; see [`LocalBlocks::damaged`].
    pub fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        options: ReadOptions,
    ) -> Result<LocalBlocks, StorageError> {
        let failed = StorageError::failed("open the blocks in", dir.display());
        files.create_dir_durable(dir).map_err(&failed)?;
        let mut state = BlocksState::default();
        for entry in files.list(dir).map_err(&failed)? {
            if is_leftover(&entry.name) {
                tracing::info!(directory = entry.name, "removing what an earlier run left");
                match removal::remove_entry(files.as_ref(), &dir.join(&entry.name)) {
                    // Such as a block that was restored as root. It is never read.
                    Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                        tracing::warn!(%error, "an unfinished block stays on the disk");
                    }
                    removed => removed.map_err(&failed)?,
                }
            } else if let Ok(ulid) = Ulid::from_string(&entry.name) {
                let block = dir.join(&entry.name);
                state.add(ulid, read_own_meta(files.as_ref(), &block), &options);
                // If this file cannot be read, the block is uploaded again.
                let bucket = files.read(&block.join(UPLOADED_FILE)).ok().map(String::from_utf8);
                state.uploaded.extend(bucket.and_then(Result::ok).map(|bucket| (ulid, bucket)));
            }
        }
        files.sync_dir(dir).map_err(&failed)?;
        let kept_since = TimeFile::new(files.clone(), dir.join(KEPT_SINCE_FILE));
        state.kept_since_ms = kept_since.read();
        let state = Mutex::new(state);
        let open = Cache::new(LOCAL_TABLES_BYTES_MAX, OPEN_BLOCKS_MAX);
        let opening = Mutex::new(());
        let dir = dir.to_owned();
        Ok(LocalBlocks {
            files,
            dir,
            options,
            state,
            open,
            selections: None,
            read_filter: OnceLock::new(),
            opening,
            removing: Mutex::new(()),
            kept_since,
            inventory: None,
        })
    }

    /// Records in another folder which blocks exist. A block that is recorded there and has no
    /// folder counts as damaged.
    pub fn with_inventory(mut self, dir: &Path) -> Result<LocalBlocks, StorageError> {
        let inventory = Inventory::open(self.files.clone(), dir.to_owned())
            .map_err(StorageError::failed("open the inventory in", dir.display()))?;
        let state = self.state.get_mut();
        for (ulid, times) in inventory.list() {
            if !state.metas.all().contains_key(&ulid) && !state.damaged.has(ulid) {
                state.add_missing(ulid, times);
            }
        }
        state.metas.all().values().for_each(|meta| inventory.add(meta));
        Ok(LocalBlocks { inventory: Some(inventory), ..self })
    }

    /// The revision of the inventory; 0 without one.
    pub(crate) fn revision(&self) -> u64 {
        self.inventory.as_ref().map_or(0, Inventory::revision)
    }

    /// An inventory before this revision may lack any blocks that end by `end_ms`. One missing
    /// block then stands for them, which warns, heals and expires like any other.
    pub(crate) fn require_revision(&self, revision: u64, end_ms: i64) -> Result<(), StorageError> {
        let outdated = self.inventory.as_ref().filter(|it| it.revision() < revision);
        let Some(inventory) = outdated else { return Ok(()) };
        let ulid = Ulid::from_parts(0, revision.into());
        let times = (i64::MIN, end_ms);
        self.state.lock().add_missing(ulid, times);
        let recorded = inventory.create(ulid, times).and_then(|()| inventory.raise(revision));
        recorded.map_err(StorageError::failed("record missing blocks of", self.dir.display()))
    }

    /// Keeps the series that reads select.
    #[must_use]
    pub fn with_selections(self, cache: Arc<SelectionCache>) -> LocalBlocks {
        LocalBlocks { selections: Some(cache), ..self }
    }

    /// The cache of [`LocalBlocks::with_selections`].
    pub fn selections(&self) -> Option<&Arc<SelectionCache>> {
        self.selections.as_ref()
    }

    /// The damaged blocks whose folders were gone at the start, with the ends of their times.
    pub fn missing(&self) -> BTreeMap<Ulid, i64> {
        self.state.lock().missing.clone()
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn path(&self, ulid: Ulid) -> PathBuf {
        self.dir.join(ulid.to_string())
    }

    /// All blocks, sorted by ULID.
    pub fn list(&self) -> Vec<Arc<BlockMeta>> {
        self.state.lock().metas.all().values().cloned().collect()
    }

    /// The meta of a block, unless it is gone or cannot be read.
    pub fn meta(&self, ulid: Ulid) -> Option<Arc<BlockMeta>> {
        self.state.lock().metas.all().get(&ulid).cloned()
    }

    /// The blocks that were merged into this one, or else the block itself.
    pub fn sources_of(&self, ulid: Ulid) -> Vec<Ulid> {
        self.meta(ulid).map_or_else(|| vec![ulid], |meta| meta.origins().collect())
    }

    pub fn of_tenant(&self, tenant: &TenantName) -> Vec<Ulid> {
        self.state.lock().metas.of_tenant(tenant)
    }

    /// For each tenant with blocks, the last time that one of them covers.
    pub fn last_times_ms(&self) -> BTreeMap<TenantName, i64> {
        self.state.lock().metas.last_times_ms()
    }

    /// About how much memory the list of blocks takes.
    pub fn held_bytes(&self) -> u64 {
        self.state.lock().metas.held_bytes()
    }

    /// Blocks that are damaged, and why. Selections skip them.
    pub fn damaged(&self) -> Vec<(Ulid, String)> {
        self.state.lock().damaged.list()
    }

    /// Damaged blocks that may have samples of a selection. If there are any, an answer to the
    /// selection may lack samples. Call it after the selection, which may find more of them.
    pub fn damaged_for(&self, selection: &Selection) -> Vec<(Ulid, String)> {
        self.state.lock().damaged.list_for(selection)
    }

    /// Damaged blocks that may have samples of these times, and why.
    pub fn damaged_within(&self, start_ms: i64, end_ms: i64) -> Vec<(Ulid, String)> {
        self.state.lock().damaged.list_within(start_ms, end_ms)
    }

    /// Last time of a sample that one of these damaged blocks may have; `i64::MAX` if that is
    /// unknown.
    pub fn last_damaged_ms(&self, blocks: &BTreeSet<Ulid>) -> Option<i64> {
        self.state.lock().damaged.last_ms(blocks)
    }

    /// Reads a whole block and verifies all checksums. Damage counts from then on; see
    /// [`LocalBlocks::damaged`].
    pub async fn verify(&self, ulid: Ulid) {
        // Other errors say nothing of the block.
        let _ = self.check(ulid).await;
    }

    /// [`LocalBlocks::verify`], which succeeds only if the block is whole.
    pub async fn check(&self, ulid: Ulid) -> Result<(), StorageError> {
        let meta = self.meta(ulid);
        let meta = meta.ok_or_else(|| StorageError::Invalid(format!("{ulid} is gone")))?;
        let verified = verify_block(&*self.files, &self.path(ulid), &meta).await;
        if let Some(error) = verified.as_ref().err().filter(|error| is_damage(error)) {
            self.note_damage(&meta, error);
        }
        verified.map(drop)
    }

    /// Adds a block that was written into the directory.
    pub fn add(&self, ulid: Ulid) -> Result<Arc<BlockMeta>, StorageError> {
        let meta = Arc::new(read_meta(self.files.as_ref(), &self.path(ulid))?);
        if let Some(inventory) = &self.inventory {
            inventory.add(&meta);
            if let Err(error) = inventory.raise(0) {
                tracing::warn!(block = %ulid, %error, "the inventory's revision was not replaced");
            }
        }
        self.state.lock().metas.insert(meta.clone(), &self.options);
        Ok(meta)
    }

    /// No sample since this time has left the disk. Older ones may be in the bucket only, because
    /// their blocks were deleted here, or because this node is younger. `i64::MAX` before the first
    /// [`LocalBlocks::keep_since`].
    pub fn kept_since_ms(&self) -> i64 {
        self.state.lock().kept_since_ms.unwrap_or(i64::MAX)
    }

    /// Records durably that samples before this time may be missing here. Call it before deleting
    /// blocks.
    pub fn keep_since(&self, time_ms: i64) -> Result<(), StorageError> {
        let known = self.state.lock().kept_since_ms;
        if known.is_some_and(|known| known >= time_ms) {
            return Ok(());
        }
        self.set_kept_since(time_ms)
    }

    /// Like [`LocalBlocks::keep_since`], but also replaces a later time that was only a guess.
    pub fn set_kept_since(&self, time_ms: i64) -> Result<(), StorageError> {
        self.kept_since.write(time_ms)?;
        let mut state = self.state.lock();
        state.kept_since_ms = Some(time_ms);
        // Reads now take other blocks from the bucket, and those may reach far beyond this time.
        state.metas.changes.add_everything();
        Ok(())
    }

    /// See [`ChangeLog::since`](crate::changes::ChangeLog::since). `None` while
    /// [a filter](LocalBlocks::filter_reads) hides a selected block, since no log follows that.
    pub fn changes_since(&self, token: Option<u64>, selection: &Selection) -> Option<Changed> {
        let state = self.state.lock();
        let changed = state.metas.changes.since(token, selection);
        let mut metas = state.metas.select(selection);
        drop(state);
        let count = metas.len();
        self.read_filter.get().into_iter().for_each(|filter| filter(&mut metas));
        (metas.len() == count).then_some(changed)
    }

    /// Records durably that a bucket has the whole block. The bucket alone does not show it later,
    /// since a compactor may merge the block and delete it.
    pub fn note_uploaded(&self, ulid: Ulid, bucket: &str) -> Result<(), StorageError> {
        let path = self.path(ulid).join(UPLOADED_FILE);
        let written = self.files.write_atomic(&path, bucket.as_bytes());
        // This process knows it even on a full disk.
        self.state.lock().uploaded.insert(ulid, bucket.to_owned());
        written.map_err(StorageError::failed("write", path.display()))
    }

    /// Whether a block was uploaded to this bucket, now or in an earlier run.
    pub fn is_uploaded(&self, ulid: Ulid, bucket: &str) -> bool {
        self.state.lock().uploaded.get(&ulid).is_some_and(|noted| noted == bucket)
    }

    /// Removes the record of [`LocalBlocks::note_uploaded`], so that the block is uploaded again.
    pub fn forget_uploaded(&self, ulid: Ulid) -> Result<(), StorageError> {
        if self.state.lock().uploaded.remove(&ulid).is_none() {
            return Ok(());
        }
        let path = self.path(ulid).join(UPLOADED_FILE);
        let removed = unless_gone(self.files.remove_file(&path));
        removed.map_err(StorageError::failed("remove", path.display()))
    }

    /// Opens a block, unless it is open already.
    pub fn block(&self, ulid: Ulid) -> Result<Arc<Block>, StorageError> {
        if let Some(block) = self.open.get(&ulid) {
            return Ok(block);
        }
        let _opening = self.opening.lock();
        if let Some(block) = self.open.get(&ulid) {
            return Ok(block);
        }
        let dir = self.path(ulid);
        let Block { reader } = Block::open_dir(self.files.as_ref(), &dir, &self.options)?;
        let block = Arc::new(Block { reader: reader.with_selections(self.selections.clone()) });
        self.open.put(ulid, block.clone(), block.tables_bytes());
        Ok(block)
    }

    /// The selected series of all blocks, sorted by tenant and labels; see [`Block::select`].
    /// Damaged blocks are skipped; see [`LocalBlocks::damaged_for`].
    pub fn select(&self, selection: &Selection) -> Result<Vec<SeriesChunks>, StorageError> {
        let answers = self.select_packed(selection)?.into_iter();
        Ok(merge_series(answers.flat_map(|(_, packed)| packed.into_series()).collect()))
    }

    /// The selected series of each block that is not damaged, packed.
    pub(crate) fn select_packed(
        &self,
        selection: &Selection,
    ) -> Result<Vec<(Ulid, PackedSeries)>, StorageError> {
        self.select_others(selection, BTreeSet::new())
    }

    /// The same without the blocks that the caller has `read` itself.
    pub fn select_others(
        &self,
        selection: &Selection,
        read: BTreeSet<Ulid>,
    ) -> Result<Vec<(Ulid, PackedSeries)>, StorageError> {
        let select = |block: &Block| Ok((block.meta().ulid, block.select_packed(selection)?));
        self.ask_each(selection, read, select)
    }

    /// The blocks of a selection's time and tenants, also damaged ones.
    pub fn blocks_for(&self, selection: &Selection) -> BTreeSet<Ulid> {
        self.metas_for(selection).iter().map(|meta| meta.ulid).collect()
    }

    /// Label names of the selected series of all blocks, except damaged ones.
    pub fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError> {
        let mut names = BTreeSet::new();
        self.ask_each(selection, BTreeSet::new(), |block| {
            let new = at_once(block.reader.label_names(selection, &names))?;
            selection.add_texts(&mut names, new)
        })?;
        Ok(names)
    }

    /// Values of a label of the selected series of all blocks, except damaged ones.
    pub fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError> {
        self.add_label_values(name, selection, BTreeSet::new())
    }

    /// The same, added to known values. Those need no proof that they have samples in the time.
    pub fn add_label_values(
        &self,
        name: &str,
        selection: &Selection,
        mut values: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, StorageError> {
        self.ask_each(selection, BTreeSet::new(), |block| {
            let new = at_once(block.reader.label_values(name, selection, &values))?;
            selection.add_texts(&mut values, new)
        })?;
        Ok(values)
    }

    /// Calls `ask` for each block of the selection's time and tenants that was not `asked` yet, and
    /// skips damaged ones.
    fn ask_each<T>(
        &self,
        selection: &Selection,
        mut asked: BTreeSet<Ulid>,
        mut ask: impl FnMut(&Block) -> Result<T, StorageError>,
    ) -> Result<Vec<T>, StorageError> {
        let mut answers = Vec::new();
        loop {
            let mut has_lost_one = false;
            for meta in self.metas_for(selection).iter().filter(|meta| asked.insert(meta.ulid)) {
                proto::throttle::point();
                match self.block(meta.ulid).and_then(|block| ask(&block)) {
                    Ok(answer) => answers.push(answer),
                    Err(_) if self.meta(meta.ulid).is_none() => has_lost_one = true,
                    Err(error) if is_damage(&error) => self.note_damage(meta, &error),
                    Err(error) => return Err(error),
                }
            }
            // A block that was deleted meanwhile may have been merged into a new one.
            if !has_lost_one {
                return Ok(answers);
            }
        }
    }

    fn note_damage(&self, meta: &BlockMeta, error: &StorageError) {
        let damage = Damage::of(meta, &self.options, error);
        let mut state = self.state.lock();
        if state.metas.all().contains_key(&meta.ulid) {
            state.damaged.add(meta.ulid, damage);
        }
    }

    /// Lets `filter` remove blocks from those of each selection. Only the first call counts.
    pub fn filter_reads(&self, filter: impl Fn(&mut Vec<Arc<BlockMeta>>) + Send + Sync + 'static) {
        self.read_filter.get_or_init(|| Box::new(filter));
    }

    fn metas_for(&self, selection: &Selection) -> Vec<Arc<BlockMeta>> {
        let mut metas = self.state.lock().metas.select(selection);
        if let Some(filter) = self.read_filter.get() {
            filter(&mut metas);
        }
        metas
    }
}

impl BlocksState {
    fn add_missing(&mut self, ulid: Ulid, times: BlockTimes) {
        let (min_time, max_time) = times;
        let why = match min_time {
            i64::MIN => {
                "it stands for blocks that may be missing, since block-inventory is older than \
                 head, as in a copy of a running node's files"
            }
            _ => "its folder is gone",
        };
        let times = Some((min_time, max_time.saturating_sub(1)));
        self.damaged.add(ulid, Damage::new(why.to_owned(), times, None));
        self.missing.insert(ulid, max_time);
    }

    fn add(&mut self, ulid: Ulid, meta: Result<BlockMeta, StorageError>, options: &ReadOptions) {
        let meta = match meta {
            Ok(meta) => meta,
            Err(error) => return self.damaged.add(ulid, Damage::unknown(&error)),
        };
        let foreign = options.foreign.as_ref();
        if let Err(error) = meta.tenant(&options.tenant_label, foreign) {
            self.damaged.add(ulid, Damage::of(&meta, options, &error));
        }
        self.metas.insert(Arc::new(meta), options);
    }
}

fn read_own_meta(files: &dyn Files, dir: &Path) -> Result<BlockMeta, StorageError> {
    let meta = read_meta(files, dir)?;
    meta.check_result().map(|()| meta)
}

fn is_leftover(name: &str) -> bool {
    let stem = name.strip_suffix(CREATION_SUFFIX).or_else(|| name.strip_suffix(DELETION_SUFFIX));
    stem.is_some_and(|stem| Ulid::from_string(stem).is_ok())
}
