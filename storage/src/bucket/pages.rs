//! Reads objects of the bucket by ranges, and keeps what it read in memory and on [`disk`].
//!
//! An object is cut into pages of 1 MiB, and a page into slots. Only the slots that a read needs
//! are fetched, and short gaps between them. Several readers share one request. When the cache is
//! full, the page that was used least recently goes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt, Shared, TryFutureExt, WeakShared, try_join_all};
use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::limit::LimitStore;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use ulid::Ulid;

use super::{failed, object_path};
use crate::StorageError;
use crate::block::source::Source;
use disk::DiskPages;
use silence::Silence;

pub(super) mod disk;
mod silence;

/// Most requests at once.
const REQUESTS_MAX: usize = 64;
/// Most pages that one read waits for at once.
const PAGES_AT_ONCE: usize = 16;
const PAGE_BYTES: u64 = 1 << 20;
const SLOT_BYTES: u64 = 64 << 10;
/// Longest gap that is read along: half a megabyte costs less than another request.
const GAP_SLOTS_MAX: u64 = (512 << 10) / SLOT_BYTES;
/// What a page without slots takes in memory, or a bit more.
const PAGE_OVERHEAD_BYTES: usize = 512;

/// The block, the number of the file in it, and the number of the page.
type PageKey = (Ulid, u32, u64);
/// All that wait for a request get the same bytes or error.
type Fetch = BoxFuture<'static, Result<Bytes, Arc<object_store::Error>>>;

/// A request for neighbouring slots.
#[derive(Clone)]
struct Request {
    range: Range<u64>,
    bytes: Shared<Fetch>,
}

enum Slot {
    There(Bytes),
    /// Under way, unless all that waited for the request have gone.
    Requested(Range<u64>, WeakShared<Fetch>),
}

#[derive(Default)]
struct Page {
    slots: BTreeMap<u64, Slot>,
    bytes: usize,
    used: u64,
}

#[derive(Default)]
struct PagesState {
    pages: BTreeMap<PageKey, Page>,
    /// Pages by the time of their last use.
    by_use: BTreeMap<u64, PageKey>,
    clock: u64,
    bytes: usize,
    /// How often pages were forgotten. What was requested before may have the wrong bytes.
    forgotten: u64,
}

pub(crate) struct Pages {
    store: Arc<LimitStore<Arc<dyn ObjectStore>>>,
    bytes_max: usize,
    state: Mutex<PagesState>,
    disk: Option<Arc<DiskPages>>,
    /// Without it, a read waits until the store gives up.
    silence: Option<Arc<Silence>>,
}

pub(crate) struct PagedFile {
    pages: Arc<Pages>,
    ulid: Ulid,
    number: u32,
    path: ObjectPath,
    size: u64,
}

/// A part of a wanted range that lies in one page.
struct PagePart {
    /// Index of the wanted range.
    at: usize,
    range: Range<u64>,
}

impl Pages {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, bytes_max: usize) -> Pages {
        let store = Arc::new(LimitStore::new(store, REQUESTS_MAX));
        Pages { store, bytes_max, state: Mutex::default(), disk: None, silence: None }
    }

    /// The same for queries. They do not wait for a bucket that is known to hang.
    pub(super) fn for_queries(store: Arc<dyn ObjectStore>, bytes_max: usize) -> Pages {
        Pages { silence: Some(Silence::new(store.clone())), ..Pages::new(store, bytes_max) }
    }

    /// An empty cache like this one that keeps its pages on disk, too.
    pub(super) fn with_disk(&self, disk: Arc<DiskPages>) -> Pages {
        Pages {
            store: self.store.clone(),
            bytes_max: self.bytes_max,
            state: Mutex::default(),
            disk: Some(disk),
            silence: self.silence.clone(),
        }
    }

    /// The file `name` of a block, which has `size` bytes. Each file of a block needs its own
    /// `number`.
    pub(crate) fn file(
        self: &Arc<Pages>,
        ulid: Ulid,
        name: &str,
        number: u32,
        size: u64,
    ) -> Source {
        let path = object_path(ulid, name);
        Source::Paged(PagedFile { pages: self.clone(), ulid, number, path, size })
    }

    /// Forgets what was read of a block.
    pub(super) fn forget(&self, ulid: Ulid) {
        let mut state = self.state.lock();
        let of_block = state.pages.range(pages_of(ulid));
        let keys: Vec<PageKey> = of_block.map(|(key, _)| *key).collect();
        state.forgotten += 1;
        keys.into_iter().for_each(|key| state.remove(key));
        self.disk.iter().for_each(|disk| disk.forget(ulid));
    }

    /// Reads a range of a block's file from the bucket, past the caches.
    pub(super) async fn get_range(
        &self,
        ulid: Ulid,
        path: &ObjectPath,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        let request = self.store.get_range(path, range);
        match &self.silence {
            Some(silence) => silence.guard(ulid, path, request).await,
            None => request.await,
        }
    }

    /// Reads neighbouring slots from the disk, or else from the bucket.
    async fn load(
        self: Arc<Pages>,
        key: PageKey,
        path: ObjectPath,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        let Some(disk) = &self.disk else { return self.get_range(key.0, &path, range).await };
        if let Some(bytes) = disk.clone().read(key, range.clone()).await {
            return Ok(bytes);
        }
        let forgotten = self.state.lock().forgotten;
        let bytes = self.get_range(key.0, &path, range.clone()).await?;
        // The lock keeps `forget` from coming between the check and the queue.
        let state = self.state.lock();
        if state.forgotten == forgotten && bytes.len() as u64 == range.end - range.start {
            disk.queue(key, range.start, bytes.clone());
        }
        drop(state);
        disk.tidy();
        Ok(bytes)
    }
}

impl PagesState {
    /// The page, which counts as used now.
    fn page(&mut self, key: PageKey) -> &mut Page {
        self.clock += 1;
        let page = self.pages.entry(key).or_insert_with(|| {
            self.bytes += PAGE_OVERHEAD_BYTES;
            Page { bytes: PAGE_OVERHEAD_BYTES, ..Page::default() }
        });
        self.by_use.remove(&page.used);
        page.used = self.clock;
        self.by_use.insert(self.clock, key);
        page
    }

    fn remove(&mut self, key: PageKey) {
        if let Some(page) = self.pages.remove(&key) {
            self.by_use.remove(&page.used);
            self.bytes -= page.bytes;
        }
    }

    /// Keeps the slots of a request that has ended.
    fn keep(&mut self, key: PageKey, slots: impl Iterator<Item = (u64, Bytes)>, bytes_max: usize) {
        let page = self.page(key);
        let mut added = 0;
        for (slot, bytes) in slots {
            if !matches!(page.slots.get(&slot), Some(Slot::There(_))) {
                added += bytes.len();
                page.slots.insert(slot, Slot::There(bytes));
            }
        }
        page.bytes += added;
        self.bytes += added;
        while self.bytes > bytes_max
            && let Some((_, oldest)) = self.by_use.first_key_value()
        {
            self.remove(*oldest);
        }
    }
}

impl PagedFile {
    pub(crate) fn name(&self) -> &str {
        self.path.as_ref()
    }

    /// Its size in bytes, as it was listed.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Reads ranges. The result takes no more memory than their bytes.
    pub(crate) async fn read_all(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StorageError> {
        let lengths = ranges.iter().map(|range| (range.end - range.start) as usize);
        let mut read: Vec<BytesMut> = lengths.map(BytesMut::zeroed).collect();
        let pages = by_page(ranges).into_iter().map(|(page, parts)| async move {
            let slots = self.slots(page, &parts).await?;
            Ok::<_, StorageError>((parts, slots))
        });
        let mut pages = stream::iter(pages).buffer_unordered(PAGES_AT_ONCE);
        while let Some((parts, slots)) = pages.try_next().await? {
            for PagePart { at, range } in parts {
                let start = ranges[at].start;
                for slot in slots_of(&range) {
                    let bytes = &slots[&slot];
                    let slot_start = slot * SLOT_BYTES;
                    let from = range.start.max(slot_start);
                    let until = range.end.min(slot_start + bytes.len() as u64);
                    read[at][(from - start) as usize..(until - start) as usize].copy_from_slice(
                        &bytes[(from - slot_start) as usize..(until - slot_start) as usize],
                    );
                }
            }
        }
        Ok(read.into_iter().map(BytesMut::freeze).collect())
    }

    /// The slots of a page that these parts lie in.
    async fn slots(
        &self,
        page: u64,
        parts: &[PagePart],
    ) -> Result<BTreeMap<u64, Bytes>, StorageError> {
        let needed: BTreeSet<u64> = parts.iter().flat_map(|part| slots_of(&part.range)).collect();
        let key = (self.ulid, self.number, page);
        let mut there = BTreeMap::new();
        let forgotten = self.pages.state.lock().forgotten;
        let requests = self.requests(key, &needed, &mut there);
        let fetched = try_join_all(requests.into_iter().map(|request| self.fetch(request))).await?;
        for (range, bytes) in fetched {
            let slots = slots_of(&range).map(|slot| {
                let from = (slot * SLOT_BYTES - range.start) as usize;
                (slot, bytes.slice(from..bytes.len().min(from + SLOT_BYTES as usize)))
            });
            there.extend(slots.clone());
            let mut state = self.pages.state.lock();
            if state.forgotten == forgotten {
                state.keep(key, slots, self.pages.bytes_max);
            }
        }
        Ok(there)
    }

    /// The requests that bring the needed slots, but for those that are `there`. They may be under
    /// way already.
    fn requests(
        &self,
        key: PageKey,
        needed: &BTreeSet<u64>,
        there: &mut BTreeMap<u64, Bytes>,
    ) -> Vec<Request> {
        let mut state = self.pages.state.lock();
        let page = state.page(key);
        let mut requests: Vec<Request> = Vec::new();
        let mut missing: Vec<Range<u64>> = Vec::new();
        for slot in needed {
            match page.slots.get(slot) {
                Some(Slot::There(bytes)) => {
                    there.insert(*slot, bytes.clone());
                    continue;
                }
                Some(Slot::Requested(range, bytes)) => {
                    if let Some(bytes) = bytes.upgrade() {
                        if requests.last().is_none_or(|last| last.range != *range) {
                            requests.push(Request { range: range.clone(), bytes });
                        }
                        continue;
                    }
                }
                None => {}
            }
            match missing.last_mut().filter(|run| *slot <= run.end + GAP_SLOTS_MAX) {
                Some(run) => run.end = slot + 1,
                None => missing.push(*slot..slot + 1),
            }
        }
        for run in missing {
            let request = self.request(key, &run);
            for slot in run {
                if !matches!(page.slots.get(&slot), Some(Slot::There(_)))
                    && let Some(bytes) = request.bytes.downgrade()
                {
                    page.slots.insert(slot, Slot::Requested(request.range.clone(), bytes));
                }
            }
            requests.push(request);
        }
        requests
    }

    /// A new request for neighbouring slots, which nobody has sent yet.
    fn request(&self, key: PageKey, slots: &Range<u64>) -> Request {
        let range = slots.start * SLOT_BYTES..self.size.min(slots.end * SLOT_BYTES);
        let bytes = self.pages.clone().load(key, self.path.clone(), range.clone());
        let bytes = bytes.map_err(Arc::new);
        Request { range, bytes: bytes.boxed().shared() }
    }

    async fn fetch(&self, request: Request) -> Result<(Range<u64>, Bytes), StorageError> {
        let Request { range, bytes } = request;
        let bytes = bytes.await.map_err(|error| failed("read", &self.path, own_error(error)))?;
        if bytes.len() as u64 != range.end - range.start {
            let Range { start, end } = range;
            let reason = format!("{} bytes came of those from {start} to {end}", bytes.len());
            return Err(StorageError::corrupt(self.name(), reason));
        }
        Ok((range, bytes))
    }
}

/// Cuts ranges at the ends of pages.
fn by_page(ranges: &[Range<u64>]) -> BTreeMap<u64, Vec<PagePart>> {
    let mut pages: BTreeMap<u64, Vec<PagePart>> = BTreeMap::new();
    for (at, range) in ranges.iter().enumerate() {
        let mut start = range.start;
        while start < range.end {
            let page = start / PAGE_BYTES;
            let end = range.end.min((page + 1) * PAGE_BYTES);
            pages.entry(page).or_default().push(PagePart { at, range: start..end });
            start = end;
        }
    }
    pages
}

fn pages_of(ulid: Ulid) -> RangeInclusive<PageKey> {
    (ulid, 0, 0)..=(ulid, u32::MAX, u64::MAX)
}

fn slots_of(range: &Range<u64>) -> Range<u64> {
    range.start / SLOT_BYTES..range.end.div_ceil(SLOT_BYTES)
}

/// An error of its own for one of those that share it.
fn own_error(error: Arc<object_store::Error>) -> object_store::Error {
    match &*error {
        object_store::Error::NotFound { path, .. } => {
            object_store::Error::NotFound { path: path.clone(), source: Box::new(error) }
        }
        object_store::Error::PermissionDenied { path, .. } => {
            object_store::Error::PermissionDenied { path: path.clone(), source: Box::new(error) }
        }
        _ => object_store::Error::Generic { store: "bucket", source: Box::new(error) },
    }
}
