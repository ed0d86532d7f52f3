//! Saves lists of a bucket's blocks in the bucket, so that one node lists it for all.
//!
//! `granary/<cluster>/list/<ulid>` is a part with the blocks of some ULIDs: JSON lines, LZ4. A
//! *root* names all parts of a list. No key is used twice: a part that has changed gets a new one.
//! Nodes keep copies on their disks, so a start needs no request if nothing has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::access::is_refusal;
use super::arrivals::Arrivals;
use super::listing::{KnownLabels, ListedBlock, Listing, ulid_texts};
use super::owner::path_of;
use super::upload::put;
use super::vanished::Vanished;
use super::{CacheDir, failed, unless_gone};
use crate::StorageError;
use crate::block::damage::is_damage;
use crate::block::ulid_text;

/// Most blocks of a part.
const PART_BLOCKS_MAX: usize = 4_096;
/// A part ends after a block whose ULID has as many zeros at its end. So it ends there in the next
/// list, too, and few parts change.
const PART_END_ZEROS: u32 = 11;
/// Parts that are read at once.
const READS_MAX: usize = 8;
/// Most objects that are deleted for one list, which waits for that.
const DELETIONS_MAX: usize = 64;
/// Most objects that are read in search of the newest list.
const SEARCHED_MAX: usize = 1_000;
/// How long objects stay that no list names any more, in seconds. A slow node may still read them.
const UNUSED_S: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListKey {
    /// The end of its path.
    #[serde(with = "ulid_text")]
    pub ulid: Ulid,
    /// CRC32C of its bytes.
    pub crc32c: u32,
}

#[derive(Serialize, Deserialize)]
struct Root {
    parts: Vec<ListKey>,
    #[serde(with = "ulid_texts")]
    partial: BTreeSet<Ulid>,
    #[serde(default, with = "ulid_texts", skip_serializing_if = "BTreeSet::is_empty")]
    indexed: BTreeSet<Ulid>,
    #[serde(default, skip_serializing_if = "Vanished::is_default")]
    vanished: Vanished,
    #[serde(default, skip_serializing_if = "Arrivals::is_default")]
    arrivals: Arrivals,
}

/// A part that this node has saved or loaded.
struct ListPart {
    key: ListKey,
    blocks: Vec<Arc<ListedBlock>>,
}

/// The parts of the last list, which need neither be written nor read again.
#[derive(Default)]
struct Last {
    root: Option<ListKey>,
    partial: BTreeSet<Ulid>,
    indexed: BTreeSet<Ulid>,
    vanished: Vanished,
    arrivals: Arrivals,
    parts: Vec<Arc<ListPart>>,
}

pub struct SavedLists {
    store: Arc<dyn ObjectStore>,
    cluster: String,
    copies: CacheDir,
    keeps_copies: bool,
    last: Mutex<Arc<Last>>,
    /// Of all loaded parts: among thousands of tenants, few blocks of one part have equal labels.
    labels: Arc<Mutex<KnownLabels>>,
    /// Since when this node knows that no list names an object, in seconds since 1970.
    unused: Mutex<BTreeMap<ObjectPath, i64>>,
}

impl SavedLists {
    pub fn new(store: Arc<dyn ObjectStore>, cluster: String, copies: CacheDir) -> SavedLists {
        SavedLists {
            store,
            cluster,
            copies,
            keeps_copies: true,
            last: Mutex::default(),
            labels: Arc::default(),
            unused: Mutex::default(),
        }
    }

    /// Leaves the disk alone.
    #[must_use]
    pub fn without_copies(self) -> SavedLists {
        SavedLists { keeps_copies: false, ..self }
    }

    /// Makes the next list be written whole: the bucket may be another one by now.
    pub fn forget(&self) {
        *self.last.lock() = Arc::default();
    }

    /// The newest list of which the bucket has all parts. A replica of the bucket may lack some.
    pub async fn newest(&self) -> Result<Option<Listing>, StorageError> {
        let folder = path_of(&self.cluster, "list");
        let objects: Vec<_> = self
            .store
            .list(Some(&folder))
            .try_collect()
            .await
            .map_err(|e| failed("list", &folder, e))?;
        let ulids = objects.iter().filter_map(|object| object.location.filename()?.parse().ok());
        for ulid in BTreeSet::from_iter(ulids).into_iter().rev().take(SEARCHED_MAX) {
            let bytes = match self.fetch(ulid).await {
                Err(error) if is_damage(&error) || is_refusal(&error) => continue,
                bytes => bytes?,
            };
            let key = ListKey { ulid, crc32c: crc32c::crc32c(&bytes) };
            if serde_json::from_slice::<Root>(&bytes).is_err() {
                continue;
            }
            match self.load(key).await {
                Ok(None) => {}
                // The folder can be listed, so a part was archived.
                Err(error) if is_refusal(&error) => {}
                loaded => return loaded,
            }
        }
        Ok(None)
    }

    /// The last list of which this disk has a copy. It may be that of another bucket.
    pub async fn last_copy(&self) -> Result<Option<Listing>, StorageError> {
        let CacheDir { files, dir, .. } = self.copies.clone();
        let root = self.copies.blocking.run(move || {
            let entries = files.list(&dir).ok()?;
            let ulids = entries.iter().filter_map(|entry| entry.name.parse::<Ulid>().ok());
            BTreeSet::from_iter(ulids).into_iter().rev().find_map(|ulid| {
                let bytes = files.read(&dir.join(ulid.to_string())).ok()?;
                let key = ListKey { ulid, crc32c: crc32c::crc32c(&bytes) };
                serde_json::from_slice::<Root>(&bytes).is_ok().then_some(key)
            })
        });
        let Some(key) = root.await.flatten() else { return Ok(None) };
        // A separate reader, so that the next saved list does not rely on the parts of this one.
        let reader = SavedLists::new(self.store.clone(), self.cluster.clone(), self.copies.clone());
        reader.without_copies().load(key).await
    }

    /// Saves a list. `draw` gives new ULIDs.
    pub async fn save(
        &self,
        listing: &Listing,
        draw: impl Fn() -> Ulid + Send + Sync,
    ) -> Result<ListKey, StorageError> {
        let last = self.last.lock().clone();
        let mut parts = Vec::new();
        let mut written = Vec::new();
        for blocks in split(listing) {
            let mut same = last.parts.iter().find(|part| part.blocks == blocks);
            if journal::planted!("keep-changed-part") {
                same = same.or(last.parts.first());
            }
            if let Some(same) = same {
                parts.push(same.clone());
                continue;
            }
            let (key, bytes) = self.write(draw(), encode(&blocks)?).await?;
            written.push((key.ulid, bytes));
            parts.push(Arc::new(ListPart { key, blocks }));
        }
        let is_same = written.is_empty()
            && parts.len() == last.parts.len()
            && listing.partial == last.partial
            && listing.indexed == last.indexed
            && listing.vanished == last.vanished
            && listing.arrivals == last.arrivals;
        if let Some(root) = last.root.filter(|_| is_same) {
            return Ok(root);
        }
        let keys = parts.iter().map(|part| part.key).collect();
        let root = Root {
            parts: keys,
            partial: listing.partial.clone(),
            indexed: listing.indexed.clone(),
            vanished: listing.vanished.clone(),
            arrivals: listing.arrivals.clone(),
        };
        let json = serde_json::to_vec(&root);
        let json = json.map_err(|error| StorageError::Invalid(error.to_string()))?;
        let (key, bytes) = self.write(draw(), json.into()).await?;
        let Root { partial, indexed, vanished, arrivals, .. } = root;
        written.push((key.ulid, bytes));
        self.keep(Last { root: Some(key), partial, indexed, vanished, arrivals, parts }, written)
            .await;
        Ok(key)
    }

    /// Loads a list that a node has saved; `None` if it is lost. The next one that is saved needs
    /// nothing of it then.
    pub async fn load(&self, key: ListKey) -> Result<Option<Listing>, StorageError> {
        match self.load_whole(key).await {
            Err(error) if is_damage(&error) => {
                tracing::warn!(%error, "a list of the bucket's blocks cannot be read");
                *self.last.lock() = Arc::default();
                Ok(None)
            }
            loaded => loaded.map(Some),
        }
    }

    async fn load_whole(&self, key: ListKey) -> Result<Listing, StorageError> {
        let last = self.last.lock().clone();
        if last.root != Some(key) {
            let (root, is_new) = self.read(key).await?;
            let root_of = |error: serde_json::Error| {
                StorageError::corrupt(self.path(key.ulid).as_ref(), error.to_string())
            };
            let Root { parts: keys, partial, indexed, vanished, arrivals } =
                serde_json::from_slice(&root).map_err(root_of)?;
            let mut written = Vec::from_iter(is_new.then_some((key.ulid, root)));
            let mut known = BTreeMap::new();
            for part in &last.parts {
                known.insert(part.key, part.clone());
            }
            let mut reads = Vec::new();
            for key in keys {
                reads.push(self.part(key, known.remove(&key)));
            }
            let mut reads = stream::iter(reads).buffered(READS_MAX);
            let mut parts = Vec::new();
            while let Some((part, new)) = reads.try_next().await? {
                written.extend(new.map(|bytes| (part.key.ulid, bytes)));
                parts.push(part);
            }
            drop(reads);
            self.keep(
                Last { root: Some(key), partial, indexed, vanished, arrivals, parts },
                written,
            )
            .await;
        }
        let last = self.last.lock().clone();
        let blocks = last.parts.iter().flat_map(|part| &part.blocks);
        let blocks = blocks.map(|block| (block.ulid, block.clone())).collect();
        Ok(Listing {
            blocks,
            partial: last.partial.clone(),
            indexed: last.indexed.clone(),
            vanished: last.vanished.clone(),
            arrivals: last.arrivals.clone(),
        })
    }

    /// A part, and its bytes if this disk has no copy yet.
    async fn part(
        &self,
        key: ListKey,
        known: Option<Arc<ListPart>>,
    ) -> Result<(Arc<ListPart>, Option<Bytes>), StorageError> {
        if let Some(part) = known {
            return Ok((part, None));
        }
        let (bytes, is_new) = self.read(key).await?;
        let path = self.path(key.ulid);
        let encoded = bytes.clone();
        let labels = self.labels.clone();
        let decoded =
            self.copies.blocking.run(move || decode(path.as_ref(), &encoded, &labels)).await;
        let blocks = decoded.ok_or_else(|| StorageError::Invalid("no thread".to_owned()))??;
        Ok((Arc::new(ListPart { key, blocks }), is_new.then_some(bytes)))
    }

    /// Deletes objects that no list has named for a day, and notices if the last list is lost.
    /// `objects` are all that clusters keep in the bucket, with the seconds since 1970 when they
    /// were written.
    pub(super) async fn clean(&self, objects: &[(ObjectPath, i64)]) -> Result<(), StorageError> {
        let newest_s = objects.iter().map(|(_, written_s)| *written_s).max().unwrap_or_default();
        let last = self.last.lock().clone();
        let parts = last.parts.iter().map(|part| part.key);
        let used: BTreeSet<_> = parts.chain(last.root).map(|key| self.path(key.ulid)).collect();
        let folder = path_of(&self.cluster, "list");
        let before = std::mem::take(&mut *self.unused.lock());
        let paths = objects.iter().map(|(path, _)| path);
        if paths.clone().filter(|path| used.contains(path)).count() < used.len() {
            self.forget();
        }
        let unused: BTreeMap<ObjectPath, i64> = paths
            .filter(|path| path.prefix_matches(&folder) && !used.contains(path))
            .map(|path| (path.clone(), before.get(path).copied().unwrap_or(newest_s)))
            .collect();
        self.unused.lock().clone_from(&unused);
        let mut expired = unused;
        expired.retain(|_, since_s| *since_s + UNUSED_S < newest_s);
        for path in expired.keys().take(DELETIONS_MAX) {
            unless_gone(self.store.delete(path).await)
                .map_err(|error| failed("delete", path, error))?;
        }
        Ok(())
    }

    fn path(&self, ulid: Ulid) -> ObjectPath {
        path_of(&self.cluster, &format!("list/{ulid}"))
    }

    async fn write(&self, ulid: Ulid, bytes: Bytes) -> Result<(ListKey, Bytes), StorageError> {
        put(self.store.as_ref(), &self.path(ulid), bytes.clone()).await?;
        Ok((ListKey { ulid, crc32c: crc32c::crc32c(&bytes) }, bytes))
    }

    /// Reads an object from this disk or from the bucket; whether it was the bucket.
    async fn read(&self, key: ListKey) -> Result<(Bytes, bool), StorageError> {
        let is_whole = move |bytes: &[u8]| crc32c::crc32c(bytes) == key.crc32c;
        let CacheDir { files, dir, .. } = self.copies.clone();
        let copy = dir.join(key.ulid.to_string());
        let copy = self.copies.blocking.run(move || files.read(&copy).ok()).await.flatten();
        if let Some(copy) = copy.filter(|bytes| is_whole(bytes)) {
            return Ok((copy.into(), false));
        }
        let bytes = self.fetch(key.ulid).await?;
        match is_whole(&bytes) {
            true => Ok((bytes, true)),
            false => {
                Err(StorageError::corrupt(self.path(key.ulid).as_ref(), "its checksum is wrong"))
            }
        }
    }

    async fn fetch(&self, ulid: Ulid) -> Result<Bytes, StorageError> {
        let path = self.path(ulid);
        let object = self.store.get(&path).await.map_err(|e| failed("read", &path, e))?;
        object.bytes().await.map_err(|e| failed("read", &path, e))
    }

    /// Remembers a list, and keeps copies of its objects on this disk.
    async fn keep(&self, last: Last, written: Vec<(Ulid, Bytes)>) {
        let keys = last.parts.iter().map(|part| part.key).chain(last.root);
        let used: BTreeSet<String> = keys.map(|key| key.ulid.to_string()).collect();
        *self.last.lock() = Arc::new(last);
        self.labels.lock().forget_unused();
        if !self.keeps_copies {
            return;
        }
        let CacheDir { files, dir, .. } = self.copies.clone();
        let kept = self.copies.blocking.run(move || {
            files.create_dir_all(&dir)?;
            for (ulid, bytes) in written {
                files.write_atomic(&dir.join(ulid.to_string()), &bytes)?;
            }
            for entry in files.list(&dir)?.iter().filter(|entry| !used.contains(&entry.name)) {
                files.remove_file(&dir.join(&entry.name))?;
            }
            Ok::<_, std::io::Error>(())
        });
        if let Some(Err(error)) = kept.await {
            tracing::warn!(%error, "the next start reads the list of blocks from the bucket");
        }
    }
}

fn split(listing: &Listing) -> Vec<Vec<Arc<ListedBlock>>> {
    let mut parts = vec![Vec::new()];
    for block in listing.blocks.values() {
        let part = parts.last_mut().expect("there is always one");
        part.push(block.clone());
        if block.ulid.0.trailing_zeros() >= PART_END_ZEROS || part.len() >= PART_BLOCKS_MAX {
            parts.push(Vec::new());
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

fn encode(blocks: &[Arc<ListedBlock>]) -> Result<Bytes, StorageError> {
    let mut lines = Vec::new();
    for block in blocks {
        let written = serde_json::to_writer(&mut lines, block.as_ref());
        written.map_err(|error| StorageError::Invalid(error.to_string()))?;
        lines.push(b'\n');
    }
    Ok(lz4_flex::block::compress_prepend_size(&lines).into())
}

/// The checksum was right, so the length at the front is, too.
fn decode(
    name: &str,
    bytes: &[u8],
    labels: &Mutex<KnownLabels>,
) -> Result<Vec<Arc<ListedBlock>>, StorageError> {
    let lines = lz4_flex::block::decompress_size_prepended(bytes);
    let lines = lines.map_err(|error| StorageError::corrupt(name, error.to_string()))?;
    let mut blocks = Vec::new();
    for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let mut block: ListedBlock = serde_json::from_slice(line)
            .map_err(|error| StorageError::corrupt(name, error.to_string()))?;
        labels.lock().share(&mut block);
        blocks.push(Arc::new(block));
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests;
