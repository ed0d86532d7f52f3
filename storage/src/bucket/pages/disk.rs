//! Keeps pages of the bucket on the local disk, also over restarts.
//!
//! A page is a file with room for each slot and its checksum. Nothing is synced, and no error
//! reaches a reader: a slot that is missing or fails its checksum comes from the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use journal::files::OpenMode;
use parking_lot::Mutex;
use ulid::Ulid;

use super::{PAGE_BYTES, PageKey, SLOT_BYTES, pages_of, slots_of};
use crate::bucket::CacheDir;

/// The cache takes at most a tenth as much as is free, so it shrinks when the disk fills up.
const FREE_SHARE: u64 = 10;
/// Most bytes that wait for the disk. The cache skips what comes beyond them.
const WAITING_BYTES_MAX: usize = 16 << 20;
const CHECKSUM_BYTES: usize = 4;

pub struct DiskPages {
    cache: CacheDir,
    bytes_max: u64,
    state: Mutex<DiskState>,
}

#[derive(Default)]
struct DiskState {
    /// When each page was last used.
    used: BTreeMap<PageKey, u64>,
    by_use: BTreeMap<u64, PageKey>,
    clock: u64,
    /// Pages whose files must go.
    dropped: BTreeSet<PageKey>,
    waiting: Vec<Slots>,
    waiting_bytes: usize,
    /// How often blocks were forgotten. A write that began before may have the wrong bytes.
    forgotten: u64,
    /// The value of `forgotten` up to which the files are gone.
    removed: u64,
    /// Whether a thread changes files. Only one does at a time.
    is_writing: bool,
}

/// Neighbouring slots of a page.
struct Slots {
    key: PageKey,
    first: u64,
    bytes: Bytes,
}

impl DiskState {
    fn touch(&mut self, key: PageKey) {
        self.clock += 1;
        if let Some(before) = self.used.insert(key, self.clock) {
            self.by_use.remove(&before);
        }
        self.by_use.insert(self.clock, key);
    }

    fn drop_page(&mut self, key: PageKey) {
        if let Some(used) = self.used.remove(&key) {
            self.by_use.remove(&used);
        }
        self.dropped.insert(key);
    }
}

impl DiskPages {
    /// Finds the pages of earlier processes. Blocks while it lists them.
    pub fn open(cache: CacheDir, bytes_max: u64) -> Arc<DiskPages> {
        let mut state = DiskState::default();
        for entry in cache.files.list(&cache.dir).unwrap_or_default() {
            key_of(&entry.name).into_iter().for_each(|key| state.touch(key));
        }
        Arc::new(DiskPages { cache, bytes_max, state: Mutex::new(state) })
    }

    /// Most bytes that the pages take on the disk.
    pub fn bytes(&self) -> u64 {
        self.state.lock().used.len() as u64 * PAGE_BYTES
    }

    /// Starts to write what waits, and to remove the pages that have no room. Call it from time to
    /// time: other files may have filled the disk.
    pub fn tidy(self: &Arc<Self>) {
        if !std::mem::replace(&mut self.state.lock().is_writing, true) {
            let disk = self.clone();
            self.cache.blocking.start(move || disk.write_waiting());
        }
    }

    /// The bytes of neighbouring slots, if the disk has all of them.
    pub(super) async fn read(self: Arc<Self>, key: PageKey, range: Range<u64>) -> Option<Bytes> {
        {
            let mut state = self.state.lock();
            state.used.get(&key)?;
            state.touch(key);
        }
        let disk = self.clone();
        self.cache.blocking.run(move || disk.read_file(key, &range)).await?
    }

    /// Queues slots from `offset` of their object on for the next [`DiskPages::tidy`].
    pub(super) fn queue(&self, key: PageKey, offset: u64, bytes: Bytes) {
        let mut state = self.state.lock();
        if state.waiting_bytes < WAITING_BYTES_MAX {
            state.waiting_bytes += bytes.len();
            state.waiting.push(Slots { key, first: offset / SLOT_BYTES, bytes });
        }
    }

    pub(super) fn forget(&self, ulid: Ulid) {
        let mut state = self.state.lock();
        let keys: Vec<PageKey> = state.used.range(pages_of(ulid)).map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| state.drop_page(key));
        state.waiting.retain(|slots| slots.key.0 != ulid);
        state.waiting_bytes = state.waiting.iter().map(|slots| slots.bytes.len()).sum();
        state.forgotten += 1;
    }

    /// Forgets the pages of all other blocks, also those that earlier processes have read.
    pub fn keep_only(self: &Arc<Self>, blocks: &BTreeSet<Ulid>) {
        let cached: BTreeSet<Ulid> = self.state.lock().used.keys().map(|key| key.0).collect();
        cached.difference(blocks).for_each(|ulid| self.forget(*ulid));
        self.tidy();
    }

    /// Whether the files of all forgotten pages are gone.
    pub fn is_tidy(&self) -> bool {
        let state = self.state.lock();
        state.removed == state.forgotten
    }

    fn write_waiting(&self) {
        loop {
            let pages_max = self.pages_max();
            self.remove_beyond(pages_max);
            let mut state = self.state.lock();
            let Some(slots) = state.waiting.pop() else {
                state.is_writing = false;
                return;
            };
            state.waiting_bytes -= slots.bytes.len();
            let is_new = !state.used.contains_key(&slots.key);
            let forgotten = state.forgotten;
            drop(state);
            if pages_max == 0 {
                continue;
            }
            let written = self.write_file(&slots, is_new);
            if let Err(error) = &written {
                tracing::debug!(%error, "a page of the bucket is not cached on disk");
            }
            let mut state = self.state.lock();
            if written.is_ok() && state.forgotten == forgotten {
                state.dropped.remove(&slots.key);
                state.touch(slots.key);
            } else {
                state.drop_page(slots.key);
            }
        }
    }

    fn pages_max(&self) -> u64 {
        // The folder itself comes with the first page.
        let free = self.cache.files.free_bytes(journal::files::parent(&self.cache.dir));
        self.bytes_max.min(free.unwrap_or(u64::MAX) / FREE_SHARE) / PAGE_BYTES
    }

    /// Removes the pages that were dropped, and those that were used least recently.
    fn remove_beyond(&self, pages_max: u64) {
        let mut state = self.state.lock();
        while state.used.len() as u64 > pages_max
            && let Some((_, oldest)) = state.by_use.pop_first()
        {
            state.drop_page(oldest);
        }
        let (dropped, forgotten) = (std::mem::take(&mut state.dropped), state.forgotten);
        drop(state);
        for key in dropped {
            if let Err(error) = self.cache.files.remove_file(&self.path(key)) {
                tracing::debug!(%error, "a cached page stays until the next start");
            }
        }
        self.state.lock().removed = forgotten;
    }

    fn write_file(&self, slots: &Slots, is_new: bool) -> io::Result<()> {
        self.cache.files.create_dir_all(&self.cache.dir)?;
        let file = self.cache.files.open(&self.path(slots.key), OpenMode::CREATE)?;
        if is_new {
            // The file of a forgotten page may still be there.
            file.set_len(0)?;
        }
        let mut stored = Vec::new();
        for (slot, bytes) in (slots.first..).zip(slots.bytes.chunks(SLOT_BYTES as usize)) {
            stored.extend_from_slice(&checksum(slots.key, slot, bytes));
            stored.extend_from_slice(bytes);
        }
        file.write_all_at(&stored, offset_of(slots.first))
    }

    fn read_file(&self, key: PageKey, range: &Range<u64>) -> Option<Bytes> {
        let slots = slots_of(range);
        let length = (range.end - range.start) as usize;
        let mut stored = vec![0; length + slots.clone().count() * CHECKSUM_BYTES];
        let file = self.cache.files.open(&self.path(key), OpenMode::READ).ok()?;
        file.read_exact_at(&mut stored, offset_of(slots.start)).ok()?;
        let mut read = Vec::with_capacity(length);
        for (slot, stored) in slots.zip(stored.chunks(CHECKSUM_BYTES + SLOT_BYTES as usize)) {
            let (expected, bytes) = stored.split_at(CHECKSUM_BYTES);
            if checksum(key, slot, bytes) != expected {
                return None;
            }
            read.extend_from_slice(bytes);
        }
        Some(read.into())
    }

    fn path(&self, key: PageKey) -> PathBuf {
        self.cache.dir.join(format!("{}-{}-{}", key.0, key.1, key.2))
    }
}

fn key_of(name: &str) -> Option<PageKey> {
    let (ulid, rest) = name.split_once('-')?;
    let (file, page) = rest.split_once('-')?;
    Some((ulid.parse().ok()?, file.parse().ok()?, page.parse().ok()?))
}

/// Where a slot lies in the file of its page.
fn offset_of(slot: u64) -> u64 {
    slot % (PAGE_BYTES / SLOT_BYTES) * (SLOT_BYTES + CHECKSUM_BYTES as u64)
}

/// Covers the slot's address too, so the bytes of another block never pass. It is never zero, as a
/// hole in the file is.
fn checksum(key: PageKey, slot: u64, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let parts: [&[u8]; 4] = [&key.0.to_bytes(), &key.1.to_le_bytes(), &slot.to_le_bytes(), bytes];
    parts.into_iter().fold(0, crc32c::crc32c_append).max(1).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use journal::Blocking;
    use journal::files::Files;
    use journal::files::memory::MemoryFiles;

    use super::*;

    fn open(files: &Arc<MemoryFiles>, pages: u64) -> Arc<DiskPages> {
        let files = files.clone();
        let cache = CacheDir { files, dir: "/pages".into(), blocking: Blocking::inline() };
        DiskPages::open(cache, pages * PAGE_BYTES)
    }

    fn key(block: u128) -> PageKey {
        (Ulid(block), 0, 0)
    }

    fn put(disk: &Arc<DiskPages>, block: u128) {
        disk.queue(key(block), SLOT_BYTES, Bytes::from_static(b"bytes"));
        disk.tidy();
    }

    fn has(disk: &Arc<DiskPages>, block: u128) -> bool {
        let read = disk.clone().read(key(block), SLOT_BYTES..SLOT_BYTES + 5);
        read.now_or_never().unwrap().inspect(|bytes| assert_eq!(bytes, "bytes")).is_some()
    }

    #[test]
    fn holes_damage_and_files_of_other_blocks_are_misses() {
        let files = Arc::<MemoryFiles>::default();
        let disk = open(&files, 9);
        (1..=4).for_each(|block| put(&disk, block));
        assert_eq!(disk.read_file(key(1), &(0..SLOT_BYTES)), None);
        assert!(files.flip(&disk.path(key(2)), offset_of(1) + 6, 1));
        files.rename(&disk.path(key(3)), &disk.path(key(4))).unwrap();
        assert_eq!([1, 2, 3, 4].map(|block| has(&disk, block)), [true, false, false, false]);
    }

    #[test]
    fn the_page_that_was_used_least_recently_goes() {
        let files = Arc::<MemoryFiles>::default();
        let disk = open(&files, 2);
        put(&disk, 1);
        put(&disk, 2);
        assert!(has(&disk, 1));
        put(&disk, 3);
        let restarted = open(&files, 2);
        assert_eq!([1, 2, 3].map(|block| has(&restarted, block)), [true, false, true]);
    }

    #[test]
    fn a_disk_that_fills_up_gets_its_space_back() {
        let files = Arc::<MemoryFiles>::default();
        let disk = open(&files, 9);
        put(&disk, 1);
        files.set_capacity_bytes(Some(5 * PAGE_BYTES));
        put(&disk, 2);
        assert_eq!(files.all_files(), []);
    }

    #[test]
    fn a_forgotten_block_leaves_the_disk_and_the_queue() {
        let files = Arc::<MemoryFiles>::default();
        let disk = open(&files, 9);
        put(&disk, 1);
        disk.queue(key(1), 0, Bytes::from_static(b"wrong"));
        disk.forget(Ulid(1));
        assert!(!has(&disk, 1) && !disk.is_tidy());
        disk.tidy();
        assert_eq!(files.all_files(), []);
        disk.state.lock().is_writing = true;
        assert!(disk.is_tidy(), "a thread that has nothing to remove does not matter");
    }
}
