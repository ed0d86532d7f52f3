//! The files that hold a head's spilled chunks, one for each part. Layout:
//! docs/dev/formats/head-frames.md.
//!
//! A file only grows. The head refers to a chunk in it only after a sync, and removes it only after
//! the drop of its part is durable. A start cuts off what the checkpoint does not refer to.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use journal::Position;
use journal::files::{File, Files, OpenMode};
use parking_lot::Mutex;

use super::Head;
use super::parts::PartId;
use crate::StorageError;
use crate::block::damage::is_damage;

const DIRECTORY: &str = "chunks";
/// Most files, each of which stays open. The chunks of further parts stay in memory.
const FILES_MAX: usize = 64;
/// Two chunks are read together if at most so many bytes lie between them.
const GAP_BYTES_MAX: u64 = 2 << 10;
/// Most bytes of such a read, unless a single chunk is longer.
const READ_BYTES_MAX: u64 = 256 << 10;

/// Gets the time of the last sample that may be lost.
type Recorder = Box<dyn Fn(i64) -> io::Result<()> + Send + Sync>;

pub(crate) struct ChunkFiles {
    files: Arc<dyn Files>,
    dir: PathBuf,
    live: Mutex<BTreeMap<PartId, Arc<ChunkFile>>>,
    /// Files of dropped parts, each with the position that must be durable before it is removed.
    retired: Mutex<Vec<(Position, Arc<ChunkFile>)>>,
    recorder: OnceLock<Recorder>,
}

#[derive(Debug)]
pub struct ChunkFile {
    path: PathBuf,
    /// `None` if it was missing at the start.
    file: Option<Arc<dyn File>>,
    /// That of the synced chunks.
    extent: Mutex<Extent>,
    /// Whether an earlier process wrote it.
    is_inherited: bool,
    /// Whether it was shorter at the start than the checkpoint says.
    is_short: bool,
    /// Whether its damage is on record. From then on it takes no chunks, so the record covers all.
    is_damaged: AtomicBool,
}

/// How far the chunks of a file reach.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// Behind their last byte.
    pub end: u64,
    /// Time of their newest sample.
    pub last_ms: i64,
}

impl Extent {
    pub const EMPTY: Extent = Extent { end: 0, last_ms: i64::MIN };

    pub fn add(&mut self, other: Extent) {
        self.end = self.end.max(other.end);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub offset: u64,
    pub bytes: usize,
    pub checksum: u32,
}

/// Chunks to read once the partition is unlocked. They get adjacent ranges of one buffer.
#[derive(Default)]
pub(crate) struct ChunkReads {
    files: Vec<Arc<ChunkFile>>,
    wanted: Vec<WantedChunk>,
    bytes: usize,
}

struct WantedChunk {
    file: usize,
    place: Place,
    /// Where it begins in the buffer.
    at: usize,
}

/// The outcome of [`ChunkReads::run`].
#[derive(Default)]
pub(crate) struct ReadChunks {
    pub buffer: Vec<u8>,
    /// Where the ranges of damaged chunks begin, ascending. Their damage is on record.
    pub lost: Vec<usize>,
    /// The error of a file that was not known to be damaged.
    pub new_damage: Option<StorageError>,
}

impl Place {
    fn end(&self) -> u64 {
        self.offset + self.bytes as u64
    }

    /// The chunk at the start of `stored`, if its checksum is right.
    fn verified<'a>(&self, stored: &'a [u8]) -> Option<&'a [u8]> {
        let data = stored.get(..self.bytes)?;
        let is_intact = crc32c::crc32c(data) == self.checksum;
        (is_intact || journal::planted!("spilled-chunk-unverified")).then_some(data)
    }
}

impl fmt::Debug for ChunkFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkFiles").field("live", &self.live).finish_non_exhaustive()
    }
}

impl ChunkFiles {
    /// Opens the files of the parts in `extents`, and removes all others. Needs no free space.
    pub fn open(
        files: Arc<dyn Files>,
        head_dir: &Path,
        extents: &BTreeMap<PartId, Extent>,
    ) -> io::Result<ChunkFiles> {
        let dir = head_dir.join(DIRECTORY);
        let mut live = BTreeMap::new();
        for (id, extent) in extents {
            let file = ChunkFile::inherit(&*files, dir.join(name_of(*id)), *extent)?;
            live.insert(*id, Arc::new(file));
        }
        if files.exists(&dir)? {
            for entry in files.list(&dir)?.iter().filter(|entry| !entry.is_dir) {
                if part_of(&entry.name).is_some_and(|id| !extents.contains_key(&id)) {
                    files.remove_file(&dir.join(&entry.name))?;
                }
            }
        }
        let live = Mutex::new(live);
        Ok(ChunkFiles { files, dir, live, retired: Mutex::default(), recorder: OnceLock::new() })
    }

    pub fn get(&self, id: PartId) -> Option<Arc<ChunkFile>> {
        self.live.lock().get(&id).cloned()
    }

    /// Those of the parts, in their order, that have a file or can get one.
    pub fn accepting(&self, mut parts: Vec<PartId>) -> Vec<PartId> {
        let live = self.live.lock();
        let mut room = FILES_MAX.saturating_sub(live.len());
        parts.retain(|id| match live.get(id) {
            Some(file) => file.accepts_chunks(),
            None => room.checked_sub(1).map(|left| room = left).is_some(),
        });
        parts
    }

    /// The file of a part. A new one has a durable name on return.
    pub fn get_or_create(&self, id: PartId) -> io::Result<Arc<ChunkFile>> {
        if let Some(file) = self.get(id) {
            return Ok(file);
        }
        let path = self.dir.join(name_of(id));
        self.files.create_dir_durable(&self.dir)?;
        let file = Some(self.files.open(&path, OpenMode::CREATE)?);
        let file = Arc::new(ChunkFile::new(path, file));
        if !journal::planted!("chunk-file-name-unsynced") {
            // The first call may have created the directory, and failed to sync its name.
            self.files.sync_dir(journal::files::parent(&self.dir))?;
            self.files.sync_dir(&self.dir)?;
        }
        self.live.lock().insert(id, file.clone());
        Ok(file)
    }

    /// Records that a part is dropped by frames up to this position.
    pub fn retire(&self, id: PartId, dropped: Position) {
        let file = self.live.lock().remove(&id);
        self.retired.lock().extend(file.map(|file| (dropped, file)));
    }

    /// Removes the files of the parts whose drop is durable. Durable on return.
    pub fn remove_retired(&self, durable: Position) -> Result<(), StorageError> {
        let failed = StorageError::failed("removing files from", self.dir.display());
        let is_due = |dropped| dropped <= durable || journal::planted!("chunk-file-removed-early");
        let mut retired = self.retired.lock();
        while let Some(at) = retired.iter().position(|(dropped, _)| is_due(*dropped)) {
            let removed = self.files.remove_file(&retired[at].1.path);
            match removed.and_then(|()| self.files.sync_dir(&self.dir)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
                _ => drop(retired.swap_remove(at)),
            }
        }
        Ok(())
    }

    /// The parts whose file an earlier process wrote. After damage to the journal, such a file may
    /// have series that the head does not know.
    pub fn inherited(&self) -> Vec<PartId> {
        self.live.lock().iter().filter(|(_, file)| file.is_inherited).map(|(id, _)| *id).collect()
    }

    pub fn bytes(&self) -> u64 {
        let live: u64 = self.live.lock().values().map(|file| file.end()).sum();
        live + self.retired.lock().iter().map(|(_, file)| file.end()).sum::<u64>()
    }

    /// Records the files that were deleted or shortened as damaged. An open file can still be read
    /// after that, but not after the next start.
    pub fn record_missing(&self) -> Result<(), StorageError> {
        let live: Vec<_> = self.live.lock().values().cloned().collect();
        for file in live {
            let is_missing = match self.files.len(&file.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => true,
                bytes => bytes.is_ok_and(|bytes| bytes < file.end()),
            };
            if is_missing || file.is_short {
                let path = file.path.display().to_string();
                self.record(&file, StorageError::corrupt(path, "it is missing or too short"))?;
            }
        }
        Ok(())
    }

    /// Records the damage of a file, unless that is done. Returns the error if it was news.
    fn record(
        &self,
        file: &ChunkFile,
        damage: StorageError,
    ) -> Result<Option<StorageError>, StorageError> {
        if file.is_damaged.load(Ordering::SeqCst) {
            return Ok(None);
        }
        let Some(recorder) = self.recorder.get() else { return Err(damage) };
        tracing::error!(error = %damage, "samples of the head are lost on this disk");
        let mut recorded_ms = None;
        // A spill may add chunks until it sees the flag.
        loop {
            let last_ms = file.extent.lock().last_ms;
            if recorded_ms.replace(last_ms) == Some(last_ms) {
                break;
            }
            if !journal::planted!("chunk-damage-unrecorded") {
                let failed = StorageError::failed("recording damage to", file.path.display());
                recorder(last_ms).map_err(failed)?;
            }
            file.is_damaged.store(true, Ordering::SeqCst);
        }
        Ok(Some(damage))
    }
}

fn name_of(id: PartId) -> String {
    format!("{}.{}", id.window_start_ms, id.number)
}

fn part_of(name: &str) -> Option<PartId> {
    let (window_start_ms, number) = name.split_once('.')?;
    Some(PartId { window_start_ms: window_start_ms.parse().ok()?, number: number.parse().ok()? })
}

impl ChunkFile {
    fn new(path: PathBuf, file: Option<Arc<dyn File>>) -> ChunkFile {
        let is_damaged = AtomicBool::new(false);
        let extent = Mutex::new(Extent::EMPTY);
        ChunkFile { path, file, extent, is_inherited: false, is_short: false, is_damaged }
    }

    fn inherit(files: &dyn Files, path: PathBuf, extent: Extent) -> io::Result<ChunkFile> {
        let end = extent.end;
        let file = match files.open(&path, OpenMode::READ_WRITE) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let bytes = file.as_ref().map_or(Ok(0), |file| file.len())?;
        if let Some(file) = file.as_ref().filter(|_| bytes > end) {
            file.set_len(end)?;
        }
        let is_short = bytes < end;
        let extent = Mutex::new(extent);
        Ok(ChunkFile { extent, is_inherited: true, is_short, ..ChunkFile::new(path, file) })
    }

    pub fn end(&self) -> u64 {
        self.extent.lock().end
    }

    pub(crate) fn accepts_chunks(&self) -> bool {
        !self.is_short && !self.is_damaged.load(Ordering::SeqCst)
    }

    fn handle(&self) -> io::Result<&dyn File> {
        self.file.as_deref().ok_or_else(|| ErrorKind::NotFound.into())
    }

    pub fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.handle()?.write_all_at(bytes, offset)
    }

    /// Makes the chunks of `written` durable. After an error they must be written again.
    pub fn sync(&self, written: Extent) -> io::Result<()> {
        if !journal::planted!("chunk-file-unsynced") {
            self.handle()?.sync_data()?;
        }
        self.extent.lock().add(written);
        Ok(())
    }

    /// Frees the space of writes that failed, which the journal may need.
    pub(crate) fn discard_unsynced(&self) {
        // If this fails too, the next spill or start overwrites them.
        let _ = self.handle().and_then(|file| file.set_len(self.end()));
    }

    fn read_range(&self, range: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        out.resize((range.end - range.start) as usize, 0);
        self.handle()?.read_exact_at(out, range.start)
    }

    /// Reads a chunk into `buffer`, and verifies it.
    pub fn read<'a>(
        &self,
        place: Place,
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], StorageError> {
        let read = self.read_range(place.offset..place.end(), buffer);
        read.map_err(StorageError::failed("reading", self.path.display()))?;
        place.verified(buffer).ok_or_else(|| {
            let reason = format!("the chunk at byte {} has a wrong checksum", place.offset);
            StorageError::corrupt(self.path.display().to_string(), reason)
        })
    }
}

impl ChunkReads {
    /// Adds a chunk, and returns its range of the buffer.
    pub fn add(&mut self, file: &Arc<ChunkFile>, place: Place) -> Range<usize> {
        let known = self.files.iter().position(|known| Arc::ptr_eq(known, file));
        let file = known.unwrap_or_else(|| {
            self.files.push(file.clone());
            self.files.len() - 1
        });
        let at = self.bytes;
        self.wanted.push(WantedChunk { file, place, at });
        self.bytes += place.bytes;
        at..self.bytes
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads all chunks, neighbors in a file together.
    pub fn run(mut self, all: &ChunkFiles) -> Result<ReadChunks, StorageError> {
        self.wanted.sort_unstable_by_key(|chunk| (chunk.file, chunk.place.offset));
        let mut read = ReadChunks { buffer: vec![0; self.bytes], ..ReadChunks::default() };
        let mut together = Vec::new();
        let mut alone = Vec::new();
        let mut rest = self.wanted.as_slice();
        while let [first, ..] = rest {
            let (run, others) = rest.split_at(neighbors(rest));
            rest = others;
            let file = &self.files[first.file];
            let range = first.place.offset..run[run.len() - 1].place.end();
            if file.read_range(range, &mut together).is_err() {
                together.clear();
            }
            for WantedChunk { place, at, .. } in run {
                let stored = together.get((place.offset - first.place.offset) as usize..);
                // On its own, a chunk may be readable although a neighbor is not.
                let data = stored.and_then(|stored| place.verified(stored));
                match data.map_or_else(|| file.read(*place, &mut alone), Ok) {
                    Ok(data) => read.buffer[*at..*at + data.len()].copy_from_slice(data),
                    Err(error) if is_damage(&error) => {
                        read.new_damage = all.record(file, error)?.or(read.new_damage);
                        read.lost.push(*at);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        read.lost.sort_unstable();
        Ok(read)
    }
}

/// How many of the sorted chunks, from the first one on, are read together.
fn neighbors(chunks: &[WantedChunk]) -> usize {
    let start = chunks[0].place.offset;
    let joining = chunks.windows(2).take_while(|pair| {
        pair[0].file == pair[1].file
            && pair[1].place.offset <= pair[0].place.end() + GAP_BYTES_MAX
            && pair[1].place.end() - start <= READ_BYTES_MAX
    });
    1 + joining.count()
}

impl Head {
    /// Lets reads go on without damaged chunks. Before the first one is left out of a response or a
    /// block, `record` must durably note that this node lacks samples up to the time that it gets.
    /// It is called at once for files that were missing or short at the start. Without it, such
    /// reads fail.
    ///
    /// # Errors
    /// `Io`: `record` failed.
    pub fn record_lost_chunks_with(
        &self,
        record: impl Fn(i64) -> io::Result<()> + Send + Sync + 'static,
    ) -> Result<(), StorageError> {
        self.chunk_files.recorder.get_or_init(|| Box::new(record));
        self.chunk_files.record_missing()
    }

    /// Number of chunk files in which damage was found and recorded.
    pub fn damaged_chunk_files(&self) -> usize {
        self.damaged_parts().len()
    }

    /// The parts of those files. Further damage to them is not recorded, so the record must stay
    /// until they are cut.
    pub fn damaged_parts(&self) -> Vec<PartId> {
        let files = self.chunk_files.live.lock();
        let damaged = files.iter().filter(|(_, file)| file.is_damaged.load(Ordering::SeqCst));
        damaged.map(|(id, _)| *id).collect()
    }

    pub fn spilled_bytes(&self) -> u64 {
        self.chunk_files.bytes()
    }
}
