//! Writes groups of frames into the current segment, and begins the next one.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::Position;
use crate::error::{JournalError, Result};
use crate::files::{File, Files, NO_DESCRIPTOR, OpenMode};
use crate::frame::{SECTOR_BYTES, seal};
use crate::options::Options;
use crate::segment::{DATA_OFFSET, SegmentHeader, SegmentName};
use crate::spares::{Spare, SpareFiles};
use crate::staging::Group;
use crate::witness::Witness;

/// A segment with frames.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Live {
    pub sequence: u64,
    pub bytes: u64,
    /// Frames before this position are in earlier segments.
    pub first: Position,
    /// Its header is lost. The file stays as evidence until it is released.
    pub damaged: bool,
}

/// The segment that takes the next group.
#[derive(Debug)]
struct Active {
    file: Arc<dyn File>,
    sequence: u64,
    salt: u64,
    offset: u64,
    bytes: u64,
    /// Whether the file was reserved for starts.
    is_for_starts: bool,
}

#[derive(Debug)]
pub(crate) struct Writer {
    files: Arc<dyn Files>,
    dir: PathBuf,
    salt_seed: u64,
    sync: bool,
    active: Option<Active>,
    spares: Arc<SpareFiles>,
    live: Arc<Mutex<VecDeque<Live>>>,
    pub witness: Witness,
}

impl Writer {
    pub fn new(
        files: Arc<dyn Files>,
        dir: PathBuf,
        options: &Options,
        spares: Arc<SpareFiles>,
        live: Arc<Mutex<VecDeque<Live>>>,
    ) -> Self {
        Self {
            files,
            dir,
            salt_seed: options.salt_seed,
            sync: options.sync,
            active: None,
            spares,
            live,
            witness: Witness::default(),
        }
    }

    /// Writes a group and syncs it. Every frame up to `synced` is durable already. After `NoSpace`
    /// the same group may be written again; any other error is final.
    pub fn write(&mut self, group: &mut Group, synced: Position) -> Result<()> {
        if self.active.as_ref().is_some_and(|active| active.is_for_starts) {
            // The file is no longer reserved for starts once it has new frames: replace it first.
            self.spares.prepare_for_starts().map_err(spares_error)?;
        }
        let bytes = padded_bytes(group);
        match &self.active {
            Some(active) if active.offset + bytes <= active.bytes => self.append(group, synced),
            _ => {
                let spare = self.spares.take().map_err(spares_error)?;
                self.begin(spare, group, group.first, synced)
            }
        }?;
        if let Some(active) = self.active.as_ref().filter(|_| self.sync) {
            self.witness.written(active.sequence, group.last);
        }
        Ok(())
    }

    /// Ends the current segment: the next group begins a new one.
    pub fn retire(&mut self) {
        self.active = None;
    }

    /// Bytes that the current segment can still take.
    pub fn room_bytes(&self) -> u64 {
        self.active.as_ref().map_or(0, |active| active.bytes.saturating_sub(active.offset))
    }

    fn append(&mut self, group: &mut Group, synced: Position) -> Result<()> {
        let Some(active) = &mut self.active else {
            return Err(JournalError::Failed("no segment is open".into()));
        };
        seal_and_pad(group, active.salt, synced);
        active.file.write_all_at(&group.bytes, active.offset).map_err(write_error)?;
        sync_data(self.sync, active.file.as_ref())?;
        active.offset += group.bytes.len() as u64;
        Ok(())
    }

    /// Begins a segment with a group; its first position is `first`. The file is renamed only after
    /// header and group are synced, so that every segment has a header.
    pub fn begin(
        &mut self,
        spare: Spare,
        group: &mut Group,
        first: Position,
        synced: Position,
    ) -> Result<()> {
        let spare = self.number_last(spare)?;
        let begun = self.begin_in(spare, group, first, synced);
        if let Err(JournalError::NoSpace(_)) = &begun {
            self.spares.put_back(spare);
        }
        let active = begun?;
        let Spare { sequence, .. } = spare;
        self.live.lock().push_back(Live { sequence, bytes: active.bytes, first, damaged: false });
        self.active = Some(active);
        Ok(())
    }

    /// Gives the spare a new number if a segment has a higher one: segments must come into use in
    /// the order of their numbers. A start that had to make its own file used a number above those
    /// of the older spares.
    fn number_last(&self, spare: Spare) -> Result<Spare> {
        let newest = self.live.lock().iter().map(|segment| segment.sequence).max();
        if newest.is_some_and(|newest| newest > spare.sequence) {
            return self.spares.renumber(spare);
        }
        Ok(spare)
    }

    fn begin_in(
        &self,
        spare: Spare,
        group: &mut Group,
        first: Position,
        synced: Position,
    ) -> Result<Active> {
        let bytes = spare.bytes.max(DATA_OFFSET + padded_bytes(group));
        let header = SegmentHeader::new(spare.sequence, self.salt_seed, first, bytes);
        let idle = SegmentName::Spare(spare.sequence).path(&self.dir);
        let file = self.files.open(&idle, OpenMode::READ_WRITE).map_err(write_error)?;
        seal_and_pad(group, header.salt, synced);
        file.write_all_at(&header.encode_area(), 0).map_err(write_error)?;
        file.write_all_at(&group.bytes, DATA_OFFSET).map_err(write_error)?;
        sync_data(self.sync, file.as_ref())?;
        self.rename(&idle, &SegmentName::Live(spare.sequence).path(&self.dir))?;
        let offset = DATA_OFFSET + group.bytes.len() as u64;
        let is_for_starts = spare.is_for_starts;
        Ok(Active {
            file,
            sequence: spare.sequence,
            salt: header.salt,
            offset,
            bytes,
            is_for_starts,
        })
    }

    /// Gives a spare file the name of a segment, durably.
    fn rename(&self, idle: &Path, live: &Path) -> Result<()> {
        self.files.rename(idle, live).map_err(fatal)?;
        if crate::planted!("segment-name-unsynced") {
            return Ok(());
        }
        if !self.sync {
            return Ok(());
        }
        match self.files.sync_dir(&self.dir) {
            Err(error) if error.kind() == NO_DESCRIPTOR => {
                // The directory was not even opened: the group can be written again.
                self.files.rename(live, idle).map_err(fatal)?;
                Err(write_error(error))
            }
            synced => synced.map_err(fatal),
        }
    }
}

fn padded_bytes(group: &Group) -> u64 {
    group.frames_bytes.next_multiple_of(SECTOR_BYTES)
}

fn seal_and_pad(group: &mut Group, salt: u64, synced: Position) {
    group.bytes.truncate(group.frames_bytes as usize);
    seal(&mut group.bytes, salt, synced);
    group.bytes.resize(padded_bytes(group) as usize, 0);
}

fn sync_data(sync: bool, file: &dyn File) -> Result<()> {
    if crate::planted!("never-sync-segments") {
        return Ok(());
    }
    if !sync {
        return Ok(());
    }
    let mut synced = file.sync_data();
    if crate::planted!("repeat-failed-fsync") {
        synced = synced.or_else(|_| file.sync_data()).or_else(|_| file.sync_data());
    }
    synced.map_err(fatal)
}

/// Keeps `NoSpace`: the same bytes can be written to the same offset later. All else is final.
fn write_error(error: io::Error) -> JournalError {
    match JournalError::from(error) {
        JournalError::Io(error) => JournalError::Failed(error.to_string().into()),
        other => other,
    }
}

fn fatal(error: io::Error) -> JournalError {
    JournalError::Failed(error.to_string().into())
}

fn spares_error(error: JournalError) -> JournalError {
    match error {
        JournalError::NoSpace(_) => error,
        other => JournalError::Failed(other.to_string().into()),
    }
}
