//! Spare segment files: filled with zeros in advance, recycled after release, two of them reserved
//! for starts. And the ballast, a file that is deleted when the disk is full.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tracing::warn;

use crate::error::Result;
use crate::files::{File, Files, OpenMode};
use crate::options::Options;
use crate::segment::SegmentName;

mod stock;

pub(crate) use stock::Spare;
use stock::{Pool, Stock};

/// Bytes of zeros per write. Linux caches a file in pieces as large as its first writes, and each
/// commit then counts as a write of a whole piece.
const ZEROS_BYTES: u64 = 64 << 10;
/// Bytes of zeros between two pauses.
const STEP_BYTES: u64 = 2 << 20;
const BALLAST_NAME: &str = "ballast";
/// Name of a file until it is full of zeros. No segment has this number.
const UNFINISHED: SegmentName = SegmentName::Spare(0);

/// Called between the writes of a file that no commit waits for.
pub(crate) type Pause<'a> = &'a dyn Fn();

/// Spare files of one journal, and the numbers for new ones. A file gets a new number each time
/// that it is recycled; no number is used twice.
///
/// Locks are taken in the order making, naming, stock. The stock is never locked during I/O.
#[derive(Debug)]
pub(crate) struct SpareFiles {
    files: Arc<dyn Files>,
    dir: PathBuf,
    stock: Mutex<Stock>,
    /// Held while a new file is written.
    making: Mutex<()>,
    /// Held from numbering a file until it is in stock, so that the stock stays in order.
    naming: Mutex<()>,
    /// Commits that wait for a new file.
    waiting: AtomicUsize,
}

impl SpareFiles {
    /// Gives every spare file found a new number: it may hold frames that were written under the
    /// old one. The segments in `void` hold no frame that is still needed; they become spares.
    pub fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        options: &Options,
        found: &[(SegmentName, u64)],
        void: &[u64],
    ) -> Result<Self> {
        // The previous process may have been killed before it synced the name of a segment.
        files.sync_dir(dir)?;
        let highest = found.iter().map(|(name, _)| name.sequence()).max().unwrap_or(0);
        let stock = Stock::new(options, highest.saturating_add(1));
        let idle = found.iter().filter(|(name, _)| match name {
            SegmentName::Live(sequence) => void.contains(sequence),
            SegmentName::Spare(_) => true,
        });
        let mut idle: Vec<_> = idle.copied().collect();
        // The start takes the first file, which therefore needs the lowest number.
        idle.sort_by_key(|(_, bytes)| *bytes != stock.start_bytes);
        let spares = Self {
            files,
            dir: dir.to_owned(),
            stock: Mutex::new(stock),
            making: Mutex::default(),
            naming: Mutex::default(),
            waiting: AtomicUsize::default(),
        };
        for (name, bytes) in idle {
            if name == UNFINISHED {
                spares.files.remove_file(&name.path(dir))?;
            } else {
                spares.keep_or_remove(name, bytes)?;
            }
        }
        Ok(spares)
    }

    /// Files ready for use, without those for starts.
    pub fn count(&self) -> usize {
        self.stock.lock().spares.len()
    }

    /// Whether the next segment and the files for starts are ready.
    pub fn is_prepared(&self) -> bool {
        let stock = self.stock.lock();
        !stock.lacks_for_starts() && !stock.spares.is_empty()
    }

    pub fn bytes(&self) -> u64 {
        self.stock.lock().bytes()
    }

    /// Bytes of the segments that fit into the spares and the free space. `None` if the disk does
    /// not say how much is free.
    pub fn room_bytes(&self) -> Option<u64> {
        let free = self.files.free_bytes(&self.dir)?;
        let stock = self.stock.lock();
        let segment_bytes = stock.bytes_of(Pool::Spares);
        let segments = stock.spares.len() as u64 + free / segment_bytes;
        Some(segments.saturating_mul(segment_bytes))
    }

    /// A spare for new frames. Makes one if none is ready.
    pub fn take(&self) -> Result<Spare> {
        loop {
            if let Some(spare) = self.take_existing(Stock::take)? {
                return Ok(spare);
            }
            self.hurry(|| self.prepare(None))?;
        }
    }

    /// A spare for the frames that a start writes again.
    pub(crate) fn take_for_start(&self) -> Result<Spare> {
        loop {
            if let Some(spare) = self.take_existing(Stock::take_for_start)? {
                return Ok(spare);
            }
            self.make(Pool::Starts, None)?;
        }
    }

    /// Skips files that an operator deleted.
    fn take_existing(&self, take: fn(&mut Stock) -> Option<Spare>) -> Result<Option<Spare>> {
        loop {
            let Some(spare) = take(&mut self.stock.lock()) else { return Ok(None) };
            let path = SegmentName::Spare(spare.sequence).path(&self.dir);
            if self.files.exists(&path).inspect_err(|_| self.put_back(spare))? {
                return Ok(Some(spare));
            }
            warn!(path = %path.display(), "a spare file of the journal was deleted");
        }
    }

    /// Gives a spare the highest number.
    pub(crate) fn renumber(&self, spare: Spare) -> Result<Spare> {
        let sequence = self.stock.lock().number();
        let renamed = self.rename(SegmentName::Spare(spare.sequence), SegmentName::Spare(sequence));
        if renamed.is_err() {
            self.put_back(spare);
        }
        renamed.map(|()| Spare { sequence, ..spare })
    }

    /// Puts back a spare that could not be used.
    pub(crate) fn put_back(&self, spare: Spare) {
        self.stock.lock().put_back(spare);
    }

    /// Makes the files for the next starts, if one is missing. A commit waits for it.
    pub(crate) fn prepare_for_starts(&self) -> Result<()> {
        if self.stock.lock().lacks_for_starts() {
            return self.hurry(|| {
                let _making = self.making.lock();
                self.make_for_starts(None)
            });
        }
        Ok(())
    }

    /// Makes the files for the next starts and one spare, as far as they are missing.
    pub fn prepare(&self, pause: Option<Pause<'_>>) -> Result<()> {
        let _making = self.making.lock();
        self.make_for_starts(pause)?;
        if self.count() == 0 {
            self.make(Pool::Spares, pause)?;
        }
        Ok(())
    }

    /// Does work for which a commit waits. Meanwhile no write of zeros pauses.
    fn hurry(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let done = work();
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        done
    }

    /// Turns a released segment into a spare, or removes it. Durable on return, so that segments
    /// disappear oldest first and leave no gap.
    pub(crate) fn recycle(&self, sequence: u64) -> Result<()> {
        let _naming = self.naming.lock();
        let name = SegmentName::Live(sequence);
        match self.files.len(&name.path(&self.dir)) {
            // An earlier call renamed or removed it and could not sync the directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(self.files.sync_dir(&self.dir)?)
            }
            bytes => self.keep_or_remove(name, bytes?),
        }
    }

    /// Removes a released segment, durably.
    pub(crate) fn remove_segment(&self, sequence: u64) -> Result<()> {
        match self.files.remove_file(&SegmentName::Live(sequence).path(&self.dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        Ok(self.files.sync_dir(&self.dir)?)
    }

    /// Stops using the present spares. Returns a number above theirs, and below all later ones.
    pub fn abandon(&self) -> u64 {
        let _naming = self.naming.lock();
        self.stock.lock().clear()
    }

    /// Removes the files of abandoned spares, durably.
    pub(crate) fn remove_below(&self, first_kept: u64) -> Result<()> {
        for entry in self.files.list(&self.dir)? {
            if let Some(name @ SegmentName::Spare(sequence)) = SegmentName::parse(&entry.name)
                && name != UNFINISHED
                && sequence < first_kept
            {
                self.files.remove_file(&name.path(&self.dir))?;
            }
        }
        Ok(self.files.sync_dir(&self.dir)?)
    }

    fn keep_or_remove(&self, name: SegmentName, bytes: u64) -> Result<()> {
        let pool = self.stock.lock().pool_for(bytes);
        match pool {
            Some(pool) => self.keep(name, pool),
            None => {
                self.files.remove_file(&name.path(&self.dir))?;
                Ok(self.files.sync_dir(&self.dir)?)
            }
        }
    }

    /// Puts a file in stock under a new number. It may be written to only when its name is durable.
    fn keep(&self, name: SegmentName, pool: Pool) -> Result<()> {
        let sequence = self.stock.lock().number();
        self.rename(name, SegmentName::Spare(sequence))?;
        self.stock.lock().add(sequence, pool);
        Ok(())
    }

    /// Renames a file durably. After an error the file has its old name, under which the caller
    /// finds it again.
    fn rename(&self, from: SegmentName, to: SegmentName) -> Result<()> {
        let from = from.path(&self.dir);
        let to = to.path(&self.dir);
        self.files.rename(&from, &to)?;
        if let Err(error) = self.files.sync_dir(&self.dir) {
            self.files.rename(&to, &from)?;
            return Err(error.into());
        }
        Ok(())
    }

    fn make_for_starts(&self, pause: Option<Pause<'_>>) -> Result<()> {
        while self.stock.lock().lacks_for_starts() {
            self.make(Pool::Starts, pause)?;
        }
        Ok(())
    }

    fn make(&self, pool: Pool, pause: Option<Pause<'_>>) -> Result<()> {
        let path = UNFINISHED.path(&self.dir);
        let bytes = self.stock.lock().bytes_of(pool);
        while let Err(error) = self.write_zeros(&path, OpenMode::CREATE, bytes, pause) {
            if !is_full(&error) || !self.make_room_for(pool)? {
                return Err(error.into());
            }
        }
        let _naming = self.naming.lock();
        self.keep(UNFINISHED, pool).inspect_err(|_| self.remove_unfinished(&path))
    }

    /// Removes a file that could not be finished: the next attempt needs its space.
    fn remove_unfinished(&self, path: &Path) {
        if let Err(error) = self.files.remove_file(path) {
            warn!(%error, "an unfinished file of the journal stays until the next start");
        }
    }

    /// Deletes a file to make room on a full disk: first the ballast, then, for a start, a spare.
    /// Answers `false` if there is none left.
    fn make_room_for(&self, pool: Pool) -> Result<bool> {
        let has_ballast = std::mem::take(&mut self.stock.lock().has_ballast);
        let path = if has_ballast {
            self.dir.join(BALLAST_NAME)
        } else if pool == Pool::Starts
            && let Some(spare) = self.stock.lock().spares.pop_back()
        {
            SegmentName::Spare(spare).path(&self.dir)
        } else {
            return Ok(false);
        };
        warn!(path = %path.display(), "the disk is full: deleting a spare file of the journal");
        match self.files.remove_file(&path) {
            // An operator was faster.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        self.files.sync_dir(&self.dir)?;
        Ok(true)
    }

    /// Writes a file full of zeros and syncs it. Removes it on error.
    fn write_zeros(
        &self,
        path: &Path,
        mode: OpenMode,
        bytes: u64,
        pause: Option<Pause<'_>>,
    ) -> io::Result<()> {
        // Other writers need the last free bytes: do not even begin.
        if let Some(free) = self.files.free_bytes(&self.dir).filter(|free| *free < bytes) {
            let path = path.display();
            let text = format!("no space for {path}: it needs {bytes} bytes, {free} are free");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let file = self.files.open(path, mode)?;
        self.fill(file.as_ref(), bytes, pause).inspect_err(|_| self.remove_unfinished(path))
    }

    fn fill(&self, file: &dyn File, bytes: u64, pause: Option<Pause<'_>>) -> io::Result<()> {
        file.set_len(0)?;
        let zeros = vec![0; ZEROS_BYTES.min(bytes) as usize];
        for offset in (0..bytes).step_by(ZEROS_BYTES as usize) {
            let length = ZEROS_BYTES.min(bytes - offset) as usize;
            file.write_all_at(&zeros[..length], offset)?;
            let end = offset + length as u64;
            if let Some(pause) = pause.filter(|_| end == bytes || end.is_multiple_of(STEP_BYTES))
                && self.waiting.load(Ordering::SeqCst) == 0
            {
                // Sync after each step, or the next commit's sync would wait for all of them.
                file.sync_data()?;
                pause();
            }
        }
        file.sync_all()
    }

    /// Makes the ballast file if it is missing or too small; removes it if `bytes` is 0. A full
    /// disk is no error here.
    pub(crate) fn keep_ballast(&self, bytes: u64) -> Result<()> {
        let path = self.dir.join(BALLAST_NAME);
        let found_bytes = if self.files.exists(&path)? { self.files.len(&path)? } else { 0 };
        if bytes == 0 && found_bytes > 0 {
            self.files.remove_file(&path)?;
        }
        let has_ballast = bytes > 0 && (found_bytes >= bytes || self.make_ballast(&path, bytes)?);
        self.stock.lock().has_ballast = has_ballast;
        Ok(())
    }

    fn make_ballast(&self, path: &Path, bytes: u64) -> Result<bool> {
        match self.write_zeros(path, OpenMode::CREATE, bytes, None) {
            Ok(()) => {
                self.files.sync_dir(&self.dir)?;
                Ok(true)
            }
            Err(error) if is_full(&error) => {
                warn!(%error, "no space for the journal's ballast");
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
