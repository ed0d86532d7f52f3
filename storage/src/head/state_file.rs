//! `head.state`: the facts about a head that must be known before its journal is read. There are
//! two copies, written one after the other, so that a damaged sector does not cost the whole head.
//!
//! Layout (little endian): magic `granhead`, u32 version, u32 partitions, u64 window_ms, u64
//! incarnation, u64 position of the last finished checkpoint (0: none), u64 highest position known
//! when that was written, u32 CRC32C of all before.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::Position;
use journal::files::{Files, OpenMode};
use parking_lot::Mutex;

use super::HeadOptions;
use super::options::PARTITIONS_MAX;
use crate::StorageError;

const NAME: &str = "head.state";
const MAGIC: &[u8; 8] = b"granhead";
const VERSION: u32 = 1;
/// The same layout. Releases up to 0.4 refuse it, and would take packed frames for damage.
const VERSION_PACKED: u32 = 2;
const BYTES: usize = 52;
/// Where the second copy begins: in another sector, and another page.
const COPY_AT: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeadState {
    pub partitions: usize,
    pub window_ms: i64,
    /// Random number that was drawn when the directory was created.
    pub incarnation: u64,
    /// Where the replay begins; [`Position::ZERO`] if there was no checkpoint.
    pub checkpoint: Position,
    /// New frames get higher positions than this one.
    pub position_floor: Position,
    /// Whether the journal may have packed frames.
    pub is_packed: bool,
}

impl HeadState {
    pub fn exists(files: &dyn Files, dir: &Path) -> io::Result<bool> {
        files.exists(&dir.join(NAME))
    }

    /// Reads the state of a directory, or writes it for a new one.
    pub fn open(
        files: &dyn Files,
        dir: &Path,
        options: &HeadOptions,
    ) -> Result<HeadState, StorageError> {
        let path = dir.join(NAME);
        if files.exists(&path).map_err(StorageError::failed("reading", path.display()))? {
            let read = files.read(&path);
            let bytes = read.map_err(StorageError::failed("reading", path.display()))?;
            let first = bytes.get(..BYTES).and_then(HeadState::decode);
            let state = first
                .or_else(|| bytes.get(COPY_AT..).and_then(HeadState::decode))
                .ok_or_else(|| {
                    StorageError::corrupt(
                        path.display().to_string(),
                        "both copies have a bad checksum",
                    )
                })?;
            if first.is_none() {
                let error = state.write(files, dir).err().map(|error| error.to_string());
                tracing::warn!(path = %path.display(), error, "one of two copies is damaged");
            }
            return state.check_window(options);
        }
        let state = HeadState {
            partitions: options.partitions,
            window_ms: options.window_ms,
            incarnation: options.incarnation,
            checkpoint: Position::ZERO,
            position_floor: Position::ZERO,
            is_packed: false,
        };
        state.write(files, dir)?;
        Ok(state)
    }

    fn check_window(self, options: &HeadOptions) -> Result<HeadState, StorageError> {
        if self.window_ms == options.window_ms {
            return Ok(self);
        }
        Err(StorageError::Invalid(format!(
            "the data directory has windows of {} ms and {} ms are asked for \
             (--tsdb.min-block-duration): it cannot change while the directory is in use",
            self.window_ms, options.window_ms
        )))
    }

    /// Replaces the state. Durable on return.
    pub fn write(&self, files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(NAME);
        write_copies(files, dir, &path, &self.encode())
            .map_err(StorageError::failed("writing", path.display()))
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        let version = if self.is_packed { VERSION_PACKED } else { VERSION };
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&(self.partitions as u32).to_le_bytes());
        out.extend_from_slice(&self.window_ms.to_le_bytes());
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.extend_from_slice(&self.checkpoint.0.to_le_bytes());
        out.extend_from_slice(&self.position_floor.0.to_le_bytes());
        let crc = crc32c::crc32c(&out);
        out.extend_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Option<HeadState> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        let whole = bytes.len() == BYTES && crc32c::crc32c(body) == u32::from_le_bytes(*crc);
        if !whole || !body.starts_with(MAGIC) {
            return None;
        }
        let partitions = usize::try_from(u32_at(body, 12)?).ok()?;
        let is_valid = partitions.is_power_of_two() && partitions <= PARTITIONS_MAX;
        let version = u32_at(body, 8)?;
        if ![VERSION, VERSION_PACKED].contains(&version) || !is_valid {
            return None;
        }
        Some(HeadState {
            partitions,
            window_ms: i64::try_from(u64_at(body, 16)?).ok()?,
            incarnation: u64_at(body, 24)?,
            checkpoint: Position(u64_at(body, 32)?),
            position_floor: Position(u64_at(body, 40)?),
            is_packed: version == VERSION_PACKED,
        })
    }
}

/// Raises the stored floor of positions, so that a journal that was removed counts as damage.
pub(crate) fn floor_recorder(
    state: Arc<Mutex<HeadState>>,
    files: Arc<dyn Files>,
    dir: PathBuf,
) -> impl Fn(Position) -> bool + Send {
    move |durable| {
        let mut state = state.lock();
        state.position_floor = state.position_floor.max(durable);
        let written = state.write(&*files, &dir);
        written.inspect_err(|error| tracing::warn!(%error, "a segment is not recorded")).is_ok()
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Writes an existing file in place, because that works on a full disk: only after this write can
/// the journal release segments and their space.
fn write_copies(files: &dyn Files, dir: &Path, path: &Path, copy: &[u8]) -> io::Result<()> {
    files.create_dir_durable(dir)?;
    if files.exists(path)? {
        return write_in_place(files, path, copy);
    }
    let mut both = copy.to_vec();
    both.resize(COPY_AT, 0);
    both.extend_from_slice(copy);
    files.write_atomic(path, &both)
}

/// A torn write damages a copy: never begin with the only whole one.
fn write_in_place(files: &dyn Files, path: &Path, copy: &[u8]) -> io::Result<()> {
    let bytes = files.read(path)?;
    let is_second_whole = bytes.get(COPY_AT..).and_then(HeadState::decode).is_some();
    let order = if is_second_whole { [0, COPY_AT] } else { [COPY_AT, 0] };
    let file = files.open(path, OpenMode::READ_WRITE)?;
    for offset in order {
        file.write_all_at(copy, offset as u64)?;
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use journal::files::memory::{Crash, MemoryFiles};

    #[test]
    fn a_full_disk_and_a_crash_leave_the_old_state_or_the_new_one() {
        let dir = Path::new("/data");
        let options = HeadOptions::default();
        for (operations, damaged) in (0..6).flat_map(|n| [None, Some(0), Some(1)].map(|d| (n, d))) {
            let files = MemoryFiles::default();
            let old = HeadState::open(&files, dir, &options).unwrap();
            if let Some(copy) = damaged {
                files.flip(&dir.join(NAME), copy * COPY_AT as u64 + 20, 1);
            }
            files.set_capacity_bytes(Some(0));
            let new = HeadState { checkpoint: Position(9), ..old };
            files.cut_power_after(operations);
            let written = new.write(&files, dir);
            files.crash(Crash::Torn { seed: operations });
            let found = HeadState::open(&files, dir, &options).unwrap();
            assert!(found == new || found == old && written.is_err(), "{operations} {damaged:?}");
            assert!(operations < 4 || written.is_ok(), "the disk is full: {written:?}");
        }
    }

    #[test]
    fn the_first_partitions_stay_and_damage_is_noticed() {
        let files = MemoryFiles::default();
        let dir = Path::new("/data");
        let options = HeadOptions { partitions: 4, incarnation: 9, ..HeadOptions::default() };
        let state = HeadState::open(&files, dir, &options).unwrap();
        let other = HeadOptions { partitions: 16, incarnation: 1, ..options.clone() };
        assert_eq!(HeadState::open(&files, dir, &other).unwrap(), state);
        let window = HeadOptions { window_ms: 60_000, ..options.clone() };
        let error = HeadState::open(&files, dir, &window).unwrap_err().to_string();
        assert!(error.contains("--tsdb.min-block-duration"), "{error}");
        let path = dir.join(NAME);
        files.flip(&path, 20, 1);
        assert_eq!(HeadState::open(&files, dir, &options).unwrap(), state);
        files.flip(&path, COPY_AT as u64 + 20, 1);
        assert_eq!(HeadState::open(&files, dir, &options).unwrap(), state, "the first was healed");
        files.flip(&path, 20, 1);
        let error = HeadState::open(&files, dir, &options).unwrap_err();
        assert!(matches!(error, StorageError::Corrupt { .. }));
    }
}
