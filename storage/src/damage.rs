//! Remembers over restarts that journal frames or spilled chunks were damaged.
//!
//! The replay finds a damaged frame only until its segment is deleted. The samples of the frame are
//! still missing after that. So this node must report its answers as incomplete until the bucket
//! has what all other replicas have, or until it no longer keeps data of that time.
//!
//! The file `head/damage` is a file of slots ([`journal::files::slots`]); docs/dev/formats/slots.md
//! has the layout of a slot.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use journal::files::Files;
use journal::files::slots::{SlotFile, SlotKind};
use journal::{Damage, Position};
use parking_lot::Mutex;
use proto::codes::Code;
use ulid::Ulid;

use crate::block::BlockMeta;
use crate::head::Head;

const KIND: SlotKind = SlotKind { magic: b"GRDM", slot_bytes: 4096 };

/// Why damage makes a node's response incomplete.
pub enum Cause<'a> {
    Frames(u64),
    ChunkFile,
    Block(Ulid, &'a str),
}

impl fmt::Display for Cause<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Code::DamagedData.tag(match self {
            Cause::Frames(frames) => format!("{frames} frames of its journal are damaged"),
            Cause::ChunkFile => "a file in its directory head/chunks is damaged".to_owned(),
            Cause::Block(ulid, why) => format!("its block {ulid} is damaged: {why}"),
        }))
    }
}

/// How long a node keeps its data.
#[derive(Clone, Copy, Debug)]
pub struct Kept {
    /// How long samples stay; `None` if for ever.
    pub lasts: Option<Duration>,
    /// When the oldest block begins. Blocks stay longer while the bucket lacks them.
    pub oldest_ms: Option<i64>,
}

impl Kept {
    /// The clock may be wrong, so only the time until the newest block counts as passed.
    pub fn of(blocks: &[Arc<BlockMeta>], retention_ms: i64, window_ms: i64, now_ms: i64) -> Kept {
        let newest_ms = blocks.iter().map(|block| block.max_time).max();
        let untrusted_ms = newest_ms.map(|newest_ms| now_ms.saturating_sub(newest_ms).max(0));
        let with_margin = |margin_ms| Kept::span(retention_ms.saturating_add(margin_ms), window_ms);
        Kept {
            lasts: untrusted_ms.map(with_margin),
            oldest_ms: blocks.iter().map(|block| block.min_time).min(),
        }
    }

    /// For a node without any samples. No block confirms its clock, but that clock has expired all
    /// other samples already.
    pub fn of_empty(retention_ms: i64, window_ms: i64) -> Kept {
        Kept { lasts: Some(Kept::span(retention_ms, window_ms)), oldest_ms: None }
    }

    fn span(retention_ms: i64, window_ms: i64) -> Duration {
        Duration::from_millis(retention_ms.saturating_add(2 * window_ms).unsigned_abs())
    }

    /// Whether the node keeps no data of this time any more.
    fn is_past(self, at_ms: i64, now_ms: i64) -> bool {
        let Some(lasts) = self.lasts else { return false };
        let lasts_ms = i64::try_from(lasts.as_millis()).unwrap_or(i64::MAX);
        now_ms > at_ms.saturating_add(lasts_ms) && self.oldest_ms.is_none_or(|from| from > at_ms)
    }
}

/// If there is no head in `dir`, records that its samples are missing. The record is there before a
/// new head is: after a crash nothing else would tell.
pub fn record_lost_head(files: Arc<dyn Files>, dir: &Path, now_ms: i64) -> io::Result<()> {
    if Head::exists(&*files, dir)? {
        return Ok(());
    }
    tracing::error!("the directory \"head\" or its head.state is gone: samples may be missing");
    files.create_dir_durable(dir)?;
    let any = Position(1);
    let all =
        Damage { segment: 0, offset: 0, bytes: 0, first: any, last: any, maybe_unsynced: false };
    let kept = Kept { lasts: None, oldest_ms: None };
    JournalDamage::open(files, dir.join("damage"), &[all], now_ms, kept).map(|_| ())
}

/// What a slot of the file says.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// Frames that are missing at least.
    frames: u64,
    /// When they were last found, milliseconds since 1970.
    at_ms: i64,
    /// The bucket has the samples of missing frames up to this one.
    healed: Position,
    /// How many of `frames` stand for a damaged chunk file.
    chunk_files: u64,
    /// Time of the last sample in those files.
    chunks_until_ms: i64,
}

impl Record {
    fn lost_chunks_ms(&self) -> Option<i64> {
        (self.chunk_files > 0).then_some(self.chunks_until_ms)
    }

    /// Lost chunks may have been ahead of the time at which they were found.
    fn has_expired(&self, kept: Kept, now_ms: i64) -> bool {
        kept.is_past(self.lost_chunks_ms().map_or(self.at_ms, |ms| ms.max(self.at_ms)), now_ms)
    }
}

/// The frames that this node's journal lacks.
#[derive(Debug)]
pub struct JournalDamage {
    files: Arc<dyn Files>,
    path: PathBuf,
    state: Mutex<DamageState>,
}

#[derive(Debug)]
struct DamageState {
    record: Record,
    /// The last missing frame that the replay found.
    last: Position,
    /// Last time of a sample in a missing frame.
    until_ms: i64,
}

impl JournalDamage {
    /// Records what a replay found. Frames of earlier replays count as well, while the node keeps
    /// data of their time. The same frame may have been found in both, so this takes the larger of
    /// the two numbers and not the sum.
    pub fn open(
        files: Arc<dyn Files>,
        path: PathBuf,
        found: &[Damage],
        now_ms: i64,
        kept: Kept,
    ) -> io::Result<JournalDamage> {
        let (mut file, known) = match SlotFile::open(&*files, &path, KIND) {
            // Damage was written to this file, so there was at least one frame.
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                files.remove_file(&path)?;
                let lost = Record { frames: 1, at_ms: now_ms, ..Record::default() };
                (SlotFile::open(&*files, &path, KIND)?.0, Some(lost))
            }
            opened => opened.map(|(file, bytes)| (file, bytes.as_deref().and_then(decode)))?,
        };
        let mut record = known.unwrap_or_default();
        if record.has_expired(kept, now_ms) {
            record = Record { frames: 0, chunk_files: 0, ..record };
        }
        // What was never fsynced was never acknowledged: a torn last group hides nothing.
        let synced = found.iter().filter(|damage| !damage.maybe_unsynced);
        let missing = synced.map(|damage| damage.last).filter(|last| *last > record.healed);
        let missing: Vec<Position> = missing.collect();
        if !missing.is_empty() {
            record.at_ms = now_ms;
            record.frames = record.frames.max(record.chunk_files + missing.len() as u64);
        }
        if record.frames > 0 {
            write(&mut file, record)?;
        }
        let last = missing.into_iter().max().unwrap_or_default().max(record.healed);
        let state = Mutex::new(DamageState { record, last, until_ms: i64::MAX });
        Ok(JournalDamage { files, path, state })
    }

    /// Records that a chunk file with samples up to `last_ms` is damaged, which counts as one more
    /// frame. Durable on return.
    pub fn add_chunk_file(&self, last_ms: i64, now_ms: i64) -> io::Result<()> {
        let mut state = self.state.lock();
        let before = state.record;
        let record = Record {
            frames: before.frames + 1,
            at_ms: now_ms,
            chunk_files: before.chunk_files + 1,
            chunks_until_ms: before.lost_chunks_ms().map_or(last_ms, |ms| ms.max(last_ms)),
            ..before
        };
        write(&mut SlotFile::open(&*self.files, &self.path, KIND)?.0, record)?;
        state.record = record;
        Ok(())
    }

    /// What is damaged, for a warning about the node.
    pub fn description(&self) -> String {
        match self.state.lock().record {
            Record { frames, chunk_files: 0, .. } => Cause::Frames(frames).to_string(),
            _ => Cause::ChunkFile.to_string(),
        }
    }

    /// How many frames are missing at least.
    pub fn frames(&self) -> u64 {
        self.state.lock().record.frames
    }

    /// Last time of a sample in a missing frame; `None` if no frame is missing.
    pub fn until_ms(&self) -> Option<i64> {
        let state = self.state.lock();
        let has_lost_frames = state.record.frames > state.record.chunk_files;
        has_lost_frames.then_some(state.until_ms).max(state.record.lost_chunks_ms())
    }

    /// Says that no sample after this time was taken before the replay. The first call counts.
    pub fn limit(&self, until_ms: i64) {
        let mut state = self.state.lock();
        if state.until_ms == i64::MAX {
            state.until_ms = until_ms;
        }
    }

    /// Whether the node keeps no data of the time of the missing frames any more.
    pub fn has_expired(&self, kept: Kept, now_ms: i64) -> bool {
        self.state.lock().record.has_expired(kept, now_ms)
    }

    /// Forgets the missing frames, since the bucket has their samples. The next replay may find
    /// them again.
    pub fn heal(&self) -> io::Result<()> {
        self.heal_up_to(u64::MAX)
    }

    /// The same, unless more than `frames` are missing by now.
    pub fn heal_up_to(&self, frames: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.record.frames > frames {
            return Ok(());
        }
        let record = Record { frames: 0, chunk_files: 0, healed: state.last, ..state.record };
        write(&mut SlotFile::open(&*self.files, &self.path, KIND)?.0, record)?;
        state.record = record;
        Ok(())
    }
}

/// Writes both slots, as the disk may damage one of them.
fn write(file: &mut SlotFile, record: Record) -> io::Result<()> {
    let fields = [
        record.frames,
        record.at_ms.cast_unsigned(),
        record.healed.0,
        record.chunk_files,
        record.chunks_until_ms.cast_unsigned(),
    ];
    let bytes = fields.map(u64::to_le_bytes).concat();
    file.write(&bytes)?;
    file.write(&bytes)
}

/// Earlier releases wrote fewer fields.
fn decode(bytes: &[u8]) -> Option<Record> {
    let mut fields = bytes.as_chunks().0.iter().map(|field| u64::from_le_bytes(*field));
    Some(Record {
        frames: fields.next()?,
        at_ms: fields.next()?.cast_signed(),
        healed: Position(fields.next().unwrap_or(0)),
        chunk_files: fields.next().unwrap_or(0),
        chunks_until_ms: fields.next().unwrap_or(0).cast_signed(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use journal::files::memory::MemoryFiles;

    const HOUR_MS: i64 = 3_600_000;

    /// Missing frames that end at these positions.
    fn damages(last: &[u64]) -> Vec<Damage> {
        let positions = last.iter().copied().map(Position);
        let damages = positions.map(|last| Damage {
            segment: 1,
            offset: 0,
            bytes: 1,
            first: last,
            last,
            maybe_unsynced: false,
        });
        damages.collect()
    }

    fn open(
        files: &Arc<MemoryFiles>,
        found: &[u64],
        now_ms: i64,
        oldest_ms: Option<i64>,
    ) -> JournalDamage {
        let kept = Kept { lasts: Some(Duration::from_secs(7_200)), oldest_ms };
        JournalDamage::open(files.clone(), "/damage".into(), &damages(found), now_ms, kept).unwrap()
    }

    #[test]
    fn other_nodes_recognize_each_cause() {
        for cause in [Cause::Frames(1), Cause::ChunkFile, Cause::Block(Ulid::nil(), "bad index")] {
            let text = cause.to_string();
            assert!(Code::DamagedData.is_in(&text), "{text}");
        }
    }

    #[test]
    fn damage_is_remembered_until_the_data_of_its_time_is_gone() {
        let files = Arc::new(MemoryFiles::default());
        let start =
            |found: &[u64], now_ms, oldest_ms| open(&files, found, now_ms, oldest_ms).frames();
        assert_eq!(start(&[], 0, None), 0);
        assert_eq!(start(&[7, 9], HOUR_MS, None), 2);
        assert_eq!(start(&[], 2 * HOUR_MS, Some(9 * HOUR_MS)), 2, "the segment is deleted");
        assert!(files.flip("/damage".as_ref(), 25, 1));
        assert_eq!(start(&[9], 2 * HOUR_MS, None), 2, "one slot is enough");
        assert_eq!(start(&[], 4 * HOUR_MS, None), 2);
        let oldest_ms = Some(2 * HOUR_MS);
        assert_eq!(start(&[], 5 * HOUR_MS, oldest_ms), 2, "a block of that time is still there");
        assert_eq!(start(&[], 5 * HOUR_MS, Some(3 * HOUR_MS)), 0, "no data of that time is kept");
        for slot in [0, 4096] {
            assert!(files.flip("/damage".as_ref(), slot + 25, 1));
        }
        assert_eq!(start(&[], 5 * HOUR_MS, None), 1, "a damaged file counts as one frame");
    }

    #[test]
    fn a_chunk_file_that_is_damaged_during_a_healing_is_not_forgotten() {
        let files = Arc::new(MemoryFiles::default());
        let damage = open(&files, &[5], 0, None);
        damage.limit(70);
        damage.add_chunk_file(75, 80).unwrap();
        assert_eq!(damage.until_ms(), Some(75));
        damage.heal_up_to(1).unwrap();
        let damage = open(&files, &[], 90, None);
        assert_eq!(damage.frames(), 2);
        assert!(damage.description().contains("head/chunks"));
        damage.heal_up_to(2).unwrap();
        assert_eq!(open(&files, &[], 90, None).frames(), 0);
    }

    #[test]
    fn a_damaged_chunk_file_leaves_later_times_complete_also_after_a_restart() {
        let files = Arc::new(MemoryFiles::default());
        open(&files, &[], 0, None).add_chunk_file(-5, 80).unwrap();
        assert_eq!(open(&files, &[], 90, None).until_ms(), Some(-5));
        assert_eq!(open(&files, &[7], 90, None).until_ms(), Some(i64::MAX));
    }

    #[test]
    fn lost_chunks_that_were_ahead_expire_by_their_own_time() {
        let files = Arc::new(MemoryFiles::default());
        open(&files, &[], 0, None).add_chunk_file(HOUR_MS, 0).unwrap();
        assert_eq!(open(&files, &[], 3 * HOUR_MS, None).frames(), 1);
        assert_eq!(open(&files, &[], 4 * HOUR_MS, None).frames(), 0);
    }

    #[test]
    fn healed_frames_count_no_more_and_later_ones_do() {
        let files = Arc::new(MemoryFiles::default());
        let damage = open(&files, &[5, 9], 0, None);
        assert_eq!(damage.until_ms(), Some(i64::MAX), "the time is not known yet");
        damage.limit(70);
        damage.limit(80);
        assert_eq!(damage.until_ms(), Some(70));
        damage.heal().unwrap();
        assert_eq!((damage.frames(), damage.until_ms()), (0, None));
        assert_eq!(open(&files, &[5, 9], 0, None).frames(), 0, "the replay finds them again");
        assert_eq!(open(&files, &[9, 12], 0, None).frames(), 1);
    }
}
