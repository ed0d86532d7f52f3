//! Damage at rest: flipped bits, zeroed sectors, truncated files.

use std::io;
use std::path::{Path, PathBuf};

use journal::files::{Files, parent};
use storage::block::{CREATION_SUFFIX, DELETION_SUFFIX};
use ulid::Ulid;

use super::Disk;
use super::barrier::is_within;
use crate::random::Random;

/// A kind of file that can be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// The head's journal.
    Journal,
    /// The whole folder of that journal.
    JournalFolder,
    /// Chunks that the head has spilled.
    Spilled,
    /// Chunks of a local block.
    Chunks,
    /// The index of a local block.
    Index,
    /// `meta.json` of a local block.
    Meta,
    /// The whole folder of a local block.
    BlockFolder,
    RaftLog,
}

/// Damage that was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damaged {
    pub path: PathBuf,
    /// Whether a checksum covers every damaged byte.
    pub is_checked: bool,
    pub words: String,
}

const SECTOR_BYTES: u64 = 512;
/// Most offsets that are tried to find one with content.
const OFFSETS_MAX: usize = 16;
/// Bytes at the start of a chunks file without a checksum.
const CHUNKS_HEADER_BYTES: u64 = 8;

impl Area {
    fn has(self, path: &Path) -> bool {
        let is_spare = path.extension().is_some_and(|extension| extension == "free");
        match self {
            Area::Journal => is_within(path, "head") && !is_within(path, "chunks") && !is_spare,
            Area::Spilled => is_within(path, "head") && is_within(path, "chunks"),
            Area::JournalFolder => is_within(path, "head") && is_within(path, "journal"),
            Area::Chunks => is_within(path, "blocks") && is_within(path, "chunks"),
            Area::Index => is_within(path, "blocks") && path.ends_with("index"),
            Area::Meta | Area::BlockFolder => {
                is_within(path, "blocks") && path.ends_with("meta.json")
            }
            Area::RaftLog => is_within(path, "raft") && is_within(path, "log") && !is_spare,
        }
    }
}

impl Disk {
    /// Whether there is a file of an area.
    pub fn has_files(&self, area: Area) -> bool {
        !self.files_of(area).is_empty()
    }

    /// The files of an area that are not empty, with their sizes.
    fn files_of(&self, area: Area) -> Vec<(PathBuf, u64)> {
        let mut files = self.memory.all_files();
        files.retain(|(path, bytes)| area.has(path) && *bytes > 0);
        files
    }

    /// Damages a file of an area, if there is one.
    pub fn damage(&self, area: Area, random: &mut Random) -> Option<Damaged> {
        let files = self.files_of(area);
        if files.is_empty() {
            return None;
        }
        let (path, bytes) = &files[random.index(files.len())];
        if matches!(area, Area::BlockFolder | Area::JournalFolder) {
            let folder = parent(path);
            self.memory.remove_dir_all(folder).ok()?;
            self.memory.sync_dir(parent(folder)).ok()?;
            let words = format!("{} is removed", folder.display());
            return Some(Damaged { path: path.clone(), is_checked: false, words });
        }
        let offset = self.offset_of_content(path, *bytes, random);
        let shown = path.display();
        self.count("damage at rest");
        let words = match random.below(4) {
            0 => {
                let from = offset - offset % SECTOR_BYTES;
                self.memory.zero(path, from, SECTOR_BYTES);
                format!("the sector at {from} of {shown} is zero")
            }
            1 if area != Area::Journal && area != Area::RaftLog => {
                self.memory.truncate(path, offset);
                format!("{shown} is cut to {offset} of {bytes} bytes")
            }
            _ => {
                let bit = random.below(8);
                self.memory.flip(path, offset, 1 << bit);
                format!("bit {bit} of byte {offset} of {shown} turned over")
            }
        };
        let is_checked = area == Area::Chunks && offset >= CHUNKS_HEADER_BYTES;
        Some(Damaged { path: path.clone(), is_checked, words })
    }

    /// Copies each block to a directory such as a failed cut, a failed removal or damage leaves.
    pub(crate) fn leave_copies_of_blocks(&self) -> io::Result<()> {
        let suffixes = [CREATION_SUFFIX, DELETION_SUFFIX, ".damaged"].into_iter().cycle();
        for ((meta, _), suffix) in self.files_of(Area::Meta).into_iter().zip(suffixes) {
            let block = parent(&meta);
            let name = block.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let Ok(ulid) = Ulid::from_string(name) else { continue };
            let copy = block.with_file_name(format!("{}{suffix}", Ulid(ulid.0 ^ 1)));
            self.memory.create_dir_durable(&copy)?;
            for file in ["index", "meta.json"] {
                self.memory
                    .write_atomic(&copy.join(file), &self.memory.read(&block.join(file))?)?;
            }
        }
        Ok(())
    }

    /// An offset with content if 16 tries find one, because segments are filled with zeros in
    /// advance and groups of frames end with zeros. Else the last byte with content.
    fn offset_of_content(&self, path: &Path, bytes: u64, random: &mut Random) -> u64 {
        let content = self.memory.read(path).unwrap_or_default();
        let used = content.iter().rposition(|byte| *byte != 0).map_or(bytes, |at| at as u64 + 1);
        for _ in 0..OFFSETS_MAX {
            let offset = random.below(used.max(1));
            if content.get(offset as usize).is_some_and(|byte| *byte != 0) {
                return offset;
            }
        }
        used.saturating_sub(1)
    }
}
