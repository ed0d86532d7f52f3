//! Brings the history of Prometheus, Mimir, Cortex and VictoriaMetrics into the bucket.
//!
//! The sources of an imported block follow from its own sources, or its samples, and from its
//! external labels, and so does its ULID. The bucket itself shows what is done, also after merges,
//! and an import with other labels shares nothing with it. See docs/dev/adr/0026.

mod directory;
mod local;
mod mimir;
mod relabel;
mod repair;
mod runs;
mod series;
mod sieve;
mod text;
mod victoria;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::{SeriesId, TenantName};
use ulid::Ulid;

use crate::StorageError;
use crate::block::{BlockMeta, Downsample, META_FILE, ThanosMeta, tagged_as_import};
use crate::bucket::imported::{Inventory, LastDeletion};
use crate::bucket::object_path;
use crate::bucket::upload::{put, put_file, size_of, verify_size};
use crate::objstore::Bucket;
use local::OpenBlock;

pub use mimir::{Folder, Writer, folders};
pub use sieve::{Sieve, Sifted};
pub use text::{SORT_BYTES, TextOptions};
pub use victoria::{ExportOptions, Exporter, accounts_in};

/// `thanos.source` of an imported block.
const SOURCE: &str = "import";
const OVERLAP: &str = "an earlier import into this tenant covers the same times. An import \
    replaces nothing: where both have a sample of a series at one time, queries return the greater \
    value. To correct values, import them with --replace";
const DAY_MS: i64 = 86_400_000;
const PART_BYTES: u64 = 16 << 20;
/// An older unfinished upload is not resumed: nodes may look for blocks of that age only once an
/// hour.
const RESUMED_MS_MAX: u64 = 3 * 3_600_000;

/// Whose samples are imported.
#[derive(Clone, Debug)]
pub struct Target {
    pub tenant: TenantName,
    /// Name of the external label that holds it.
    pub tenant_label: String,
    /// Labels that all series get, unless they have their own of that name. They replace a block's
    /// external labels of the same name.
    pub labels: BTreeMap<String, String>,
    /// External labels of a block that are dropped.
    pub without: Vec<String>,
}

/// What an import reports while it runs.
#[derive(Debug)]
pub enum Progress<'a> {
    /// So many lines of a text are read.
    Lines(u64),
    /// So many more blocks were found.
    Found(usize),
    /// A block is verified and uploaded next.
    Begun(&'a BlockMeta),
    /// So many bytes of that block are in the bucket, of so many.
    Sent(u64, u64),
    /// That block is in the bucket now, with this meta.
    Imported(&'a BlockMeta),
    /// The bucket had the samples of this block already.
    Present(&'a BlockMeta),
    /// A block cannot be imported, for this reason. The import goes on.
    Refused(String),
    /// The blocks end at this time, and Prometheus has later samples in its write-ahead log.
    LeftInWal(i64),
    /// Something else that the operator should know.
    Warning(String),
}

/// An import under way. Its calls block between awaits.
pub struct Importer<'a> {
    bucket: &'a Bucket,
    files: Arc<dyn Files>,
    target: Target,
    inventory: Inventory,
    /// See [`Importer::set_scratch`].
    scratch: Option<PathBuf>,
    sieve: Sieve,
    sifted: Sifted,
    has_warned_of_overlap: bool,
    is_dry: bool,
    rereads: bool,
    now_ms: fn() -> i64,
    report: &'a mut dyn FnMut(Progress<'_>),
}

impl<'a> Importer<'a> {
    /// Lists the bucket. `now_ms` gives milliseconds since 1970.
    ///
    /// # Errors
    /// Also if the nodes name their tenants by another label.
    pub async fn open(
        bucket: &'a Bucket,
        files: Arc<dyn Files>,
        target: Target,
        now_ms: fn() -> i64,
        report: &'a mut dyn FnMut(Progress<'_>),
    ) -> Result<Importer<'a>, StorageError> {
        let inventory = Inventory::of(bucket, &target.tenant, now_ms()).await?;
        let names = &inventory.label_names_of_nodes;
        if !names.is_empty() && !names.contains(&target.tenant_label) {
            return Err(StorageError::Invalid(format!(
                "the blocks of the nodes have no label {:?}, but {names:?}: give \
                 --receive.tenant-label-name as the nodes have it",
                target.tenant_label
            )));
        }
        if !inventory.is_used {
            let name = bucket.name();
            report(Progress::Warning(format!(
                "no cluster has used {name} yet; is it the right one?"
            )));
        }
        warn_of_deletion(&target.tenant, inventory.deletion, report);
        Ok(Importer {
            bucket,
            files,
            target,
            inventory,
            scratch: None,
            sieve: Sieve::default(),
            sifted: Sifted::default(),
            has_warned_of_overlap: false,
            is_dry: false,
            rereads: false,
            now_ms,
            report,
        })
    }

    /// Goes on with another tenant, without listing the bucket again.
    ///
    /// # Errors
    /// The bucket has failed.
    pub async fn switch_to(&mut self, tenant: &TenantName) -> Result<(), StorageError> {
        if *tenant != self.target.tenant {
            self.inventory = self.inventory.again(self.bucket, tenant, (self.now_ms)()).await?;
            self.target.tenant = tenant.clone();
            warn_of_deletion(tenant, self.inventory.deletion, self.report);
        }
        Ok(())
    }

    /// From now on, blocks are reported as imported but are not uploaded.
    pub fn make_dry(&mut self) {
        self.is_dry = true;
    }

    /// From now on, what earlier runs have imported from other systems is read again.
    pub fn reread(&mut self) {
        self.rereads = true;
    }

    /// Names an empty folder for a copy of one block, which the caller removes. Without one,
    /// [`Importer::directory`] refuses a block whose series have an external label of their own.
    pub fn set_scratch(&mut self, folder: &Path) {
        self.scratch = Some(folder.to_owned());
    }

    /// The meta that a block gets in the bucket, but for its files and the time in its ULID.
    ///
    /// # Errors
    /// The block names another tenant.
    fn meta_for(&self, local: &BlockMeta) -> Result<BlockMeta, StorageError> {
        let labels = self.labels_for(local)?;
        let key = self.key_for(&labels);
        let mut meta = local.clone();
        meta.ulid = derived(local.ulid, &key);
        meta.compaction.sources = local.origins().map(|s| derived(s, &key).to_string()).collect();
        meta.thanos = Some(ThanosMeta {
            version: 1,
            labels,
            downsample: Downsample { resolution: local.resolution_ms() },
            source: SOURCE.to_owned(),
            index_stats: local.thanos.clone().unwrap_or_default().index_stats,
            ..ThanosMeta::default()
        });
        Ok(meta)
    }

    /// What tells this import of a block apart from others.
    fn key_for(&self, labels: &BTreeMap<String, String>) -> Vec<u8> {
        let mut key = serde_json::to_vec(labels).expect("a map of texts can be written");
        // Else Thanos would delete it as a duplicate of the deleted tenant's block in the trash.
        let LastDeletion { began_ms, ended_ms, .. } = self.inventory.deletion;
        key.extend([began_ms, ended_ms].into_iter().flatten().flat_map(i64::to_le_bytes));
        key
    }

    fn labels_for(&self, local: &BlockMeta) -> Result<BTreeMap<String, String>, StorageError> {
        let Target { tenant, tenant_label, labels: given, without } = &self.target;
        let mut labels = local.thanos.clone().unwrap_or_default().labels;
        labels.retain(|name, value| !without.contains(name) && !value.is_empty());
        // A copy of a bucket has the blocks of many tenants.
        if let Some(named) = labels.get(tenant_label)
            && TenantName::of_label(named).as_ref() != Ok(tenant)
        {
            return Err(StorageError::Invalid(format!(
                "it belongs to the tenant {named:?}; --without-label={tenant_label} gives it to \
                 {tenant}"
            )));
        }
        if local.is_of_nodes() {
            // They only tell nodes apart.
            labels.clear();
        }
        labels.extend(given.clone());
        labels.insert(tenant_label.clone(), tenant.to_string());
        Ok(labels)
    }

    /// Whether the bucket has the samples of the block `local`, which gets `meta` there.
    fn has(&self, local: &BlockMeta, meta: &BlockMeta) -> bool {
        // Prometheus itself never splits a block by series.
        self.inventory.has_block(meta) || local.thanos.is_none() && self.inventory.has_parents(meta)
    }

    /// Returns the block that is uploaded for a verified one, and changes `meta` to fit it. That is
    /// a copy below `scratch` if an external label would replace a series' own.
    async fn keeping_own_labels(
        &self,
        block: OpenBlock,
        meta: &mut BlockMeta,
        scratch: Option<&Path>,
    ) -> Result<OpenBlock, StorageError> {
        let thanos = meta.thanos.get_or_insert_default();
        let mut external = thanos.labels.clone();
        external.remove(&self.target.tenant_label);
        let contested = block.contested(external).await?;
        let Some(name) = contested.keys().next() else { return Ok(block) };
        let scratch = scratch.ok_or_else(|| {
            StorageError::Invalid(format!(
                "series have their own label {name}, so the block must be copied: give a \
                 writable --tmp-dir"
            ))
        })?;
        let copy = relabel::with_labels(block, &contested, &self.files, scratch, |_, all| Ok(all));
        let (dir, copy) =
            copy.await?.ok_or_else(|| StorageError::Invalid("it has no samples".into()))?;
        thanos.labels.retain(|name, _| !contested.contains_key(name));
        self.open_copy(&dir, copy, meta).await
    }

    /// Opens and removes the copy of a block, and changes `meta` to fit it.
    async fn open_copy(
        &self,
        dir: &Path,
        copy: BlockMeta,
        meta: &mut BlockMeta,
    ) -> Result<OpenBlock, StorageError> {
        let block = OpenBlock::verified(self.files.as_ref(), dir, &copy).await;
        // Its files stay open.
        self.files.remove_dir_all(dir).map_err(StorageError::failed("remove", dir.display()))?;
        let thanos = meta.thanos.get_or_insert_default();
        thanos.index_stats = copy.thanos.unwrap_or_default().index_stats;
        // The writer cannot count the samples of downsampled chunks.
        if thanos.downsample.resolution == 0 {
            meta.stats.num_samples = copy.stats.num_samples;
        }
        meta.stats.num_series = copy.stats.num_series;
        meta.stats.num_chunks = copy.stats.num_chunks;
        block
    }

    /// Uploads the files of a verified block, then `meta`, which [`Importer::meta_for`] made.
    async fn upload(&mut self, block: OpenBlock, mut meta: BlockMeta) -> Result<(), StorageError> {
        let Some(block) = self.sift(block, &mut meta).await? else { return Ok(()) };
        let store = self.bucket.store().as_ref();
        if !self.has_warned_of_overlap && self.inventory.overlaps(&meta) {
            self.has_warned_of_overlap = true;
            (self.report)(Progress::Warning(OVERLAP.to_owned()));
        }
        meta.ulid = self.dated(meta.ulid);
        block.describe(meta.thanos.get_or_insert_default());
        if self.is_dry {
            self.record(&meta);
            return Ok(());
        }
        let all_bytes = meta.file_bytes().values().sum();
        let mut sent_bytes = 0;
        for file in &block.files {
            (self.report)(Progress::Sent(sent_bytes, all_bytes));
            let path = object_path(meta.ulid, &file.name);
            if size_of(store, &path).await? != Some(file.bytes) {
                put_file(store, &path, file.file.as_ref(), file.bytes, PART_BYTES).await?;
            }
            sent_bytes += file.bytes;
        }
        let path = object_path(meta.ulid, META_FILE);
        let json = meta.to_json();
        let length = json.len() as u64;
        put(store, &path, json.into()).await?;
        verify_size(store, &path, length).await?;
        self.record(&meta);
        Ok(())
    }

    fn record(&mut self, imported: &BlockMeta) {
        self.inventory.add(imported);
        (self.report)(Progress::Imported(imported));
    }

    /// The ULID of an unfinished upload of this block, or else a new one. Most lists of the nodes
    /// look only at ULIDs of the last hours or days.
    fn dated(&self, ulid: Ulid) -> Ulid {
        let from_ms = self.inventory.from_ms.unsigned_abs();
        let now_ms = u64::try_from((self.now_ms)()).unwrap_or(0).max(from_ms);
        let first = Ulid::from_parts(now_ms.saturating_sub(RESUMED_MS_MAX).max(from_ms), 0);
        let mut recent = self.inventory.partial.range(first..).copied();
        let begun = recent.find(|partial| partial.random() == ulid.random());
        begun.unwrap_or(Ulid::from_parts(now_ms, ulid.random()))
    }
}

fn warn_of_deletion(
    tenant: &TenantName,
    deletion: LastDeletion,
    report: &mut dyn FnMut(Progress<'_>),
) {
    if deletion.goes_on() {
        report(Progress::Warning(format!(
            "by the cluster's last backup, the tenant {tenant} is being deleted, which would \
                 take this import too: check `granary tenant ls`, and run this again afterwards"
        )));
    } else if deletion.is_unsure {
        report(Progress::Warning(format!(
            "a granary/*/backup.json in the bucket cannot be read. If the tenant {tenant} was \
                 deleted before, check that `granary bucket trash` does not list this import"
        )));
    }
}

/// The name of a block under the external labels in `key`. A change of this function would make
/// the next run import everything again.
fn derived(ulid: Ulid, key: &[u8]) -> Ulid {
    let hash = SeriesId::of(&[&ulid.to_bytes(), key].concat(), 0).0;
    tagged_as_import(Ulid::from_parts(ulid.timestamp_ms(), hash))
}

#[cfg(test)]
mod tests;
