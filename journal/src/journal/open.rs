//! Opening a journal: list the files, replay them, make the last group durable, number the spares.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{Journal, Status};
use crate::Position;
use crate::error::{JournalError, Result};
use crate::files::{Files, OpenMode};
use crate::frame::{FrameHeader, append_frame};
use crate::options::Options;
use crate::recovery::Recovery;
use crate::recovery::scan::{FoundFrame, FoundSegment, Scan, Sink, reread};
use crate::segment::{SegmentHeader, SegmentName};
use crate::spares::SpareFiles;
use crate::staging::{Group, Staging};
use crate::writer::{Live, Writer};

/// A journal that was replayed; nothing on the disk has changed yet.
#[derive(Debug)]
pub struct Replayed {
    files: Arc<dyn Files>,
    dir: PathBuf,
    options: Options,
    names: Vec<(SegmentName, u64)>,
    found: Vec<FoundSegment>,
    firsts: Vec<Position>,
    unsynced: Vec<FoundFrame>,
    /// Every frame up to here is known to be durable.
    synced: Position,
    /// Position of the last readable frame.
    last_read: Position,
    /// The highest position that may have been used.
    last: Position,
}

impl Replayed {
    pub(super) fn read(
        files: Arc<dyn Files>,
        dir: &Path,
        options: Options,
        sink: Sink<'_>,
    ) -> Result<(Replayed, Recovery)> {
        let options = options.resolved()?;
        files.create_dir_durable(dir)?;
        let names = segment_names(files.as_ref(), dir)?;
        let found = open_segments(files.as_ref(), dir, &names)?;
        let mut scan = Scan::new(&found, &options);
        scan.run(sink)?;
        let expected = scan.expected.unwrap_or_default().max(options.position_floor.next());
        let Scan { firsts, unsynced, synced, recovery, .. } = scan;
        let last_read = recovery.last;
        let last = expected.previous();
        let dir = dir.to_owned();
        let replayed = Replayed {
            files,
            dir,
            options,
            names,
            found,
            firsts,
            unsynced,
            synced,
            last_read,
            last,
        };
        Ok((replayed, recovery))
    }

    /// Makes the journal ready for new frames. All replayed frames are durable on return.
    pub fn open(self) -> Result<Journal> {
        let WriteSide { spares, live, mut writer } = self.write_side()?;
        let mut must_carry_over = !self.unsynced.is_empty();
        if crate::planted!("trust-page-cache") {
            must_carry_over = false;
        }
        if must_carry_over {
            self.carry_over(&spares, &mut writer)?;
            drop_superseded(&spares, &live, self.synced.next())?;
        }
        // Positions may skip numbers between segments only.
        if self.last_read != self.last {
            writer.retire();
        }
        let last = self.last;
        Ok(self.journal(WriteSide { spares, live, writer }, last))
    }

    /// Opens the journal with one new frame that replaces all replayed ones: the caller's frame
    /// contains all that they did. It is durable on return and needs no free space.
    ///
    /// # Errors
    /// `FrameTooLarge`: use [`Replayed::open`] instead.
    pub fn open_with(self, stream: u32, epoch: u64, payload: &[u8]) -> Result<Journal> {
        let bytes = payload.len() as u64;
        let limit = self.options.frame_bytes_max;
        if bytes > limit {
            return Err(JournalError::FrameTooLarge { bytes, limit });
        }
        let WriteSide { spares, live, mut writer } = self.write_side()?;
        let position = self.last.next();
        let header = FrameHeader { position, ..FrameHeader::of(stream, epoch, payload) };
        let mut group =
            Group { bytes: Vec::new(), frames_bytes: 0, first: position, last: position };
        append_frame(&mut group.bytes, &header, payload);
        group.frames_bytes = group.bytes.len() as u64;
        writer.begin(spares.take_for_start()?, &mut group, position, self.last)?;
        let journal = self.journal(WriteSide { spares, live, writer }, position);
        journal.release(position)?;
        Ok(journal)
    }

    fn write_side(&self) -> Result<WriteSide> {
        let live = self.live_segments();
        let void = void_segments(&live);
        let spares =
            SpareFiles::open(self.files.clone(), &self.dir, &self.options, &self.names, &void)?;
        spares.keep_ballast(self.options.ballast_bytes)?;
        let spares = Arc::new(spares);
        let live = Arc::new(Mutex::new(
            live.into_iter().filter(|segment| !void.contains(&segment.sequence)).collect(),
        ));
        let files = self.files.clone();
        let dir = self.dir.clone();
        let writer = Writer::new(files, dir, &self.options, spares.clone(), live.clone());
        Ok(WriteSide { spares, live, writer })
    }

    fn journal(self, write_side: WriteSide, last: Position) -> Journal {
        Journal {
            staging: Mutex::new(Staging::new(&self.options, last)),
            staged: Notify::new(),
            status: watch::Sender::new(Status { durable: last, ..Status::default() }),
            segment_room_bytes: AtomicU64::new(write_side.writer.room_bytes()),
            writer: Mutex::new(write_side.writer),
            spares: write_side.spares,
            live: write_side.live,
            releasing: Mutex::default(),
            frame_bytes_max: self.options.frame_bytes_max,
            dir: self.dir,
        }
    }

    fn live_segments(&self) -> VecDeque<Live> {
        let segments = self.found.iter().zip(&self.firsts);
        let live = segments.map(|(segment, first)| Live {
            sequence: segment.sequence,
            bytes: segment.bytes,
            first: *first,
            damaged: segment.header.is_none(),
        });
        live.collect()
    }

    /// Writes the frames that may be in the page cache only into a new segment. Syncing their old
    /// file again would prove nothing: a sync that failed before the restart has marked its pages
    /// clean without writing them.
    fn carry_over(&self, spares: &SpareFiles, writer: &mut Writer) -> Result<()> {
        let first = self.synced.next();
        let mut group = Group { bytes: Vec::new(), frames_bytes: 0, first, last: self.last_read };
        let mut next = first.max(self.options.position_floor.next());
        for frame in &self.unsynced {
            debug_assert!(frame.header.position > self.synced, "synced frames were forgotten");
            // A later start would take a gap below durable frames for damage.
            while next < frame.header.position {
                append_frame(&mut group.bytes, &FrameHeader::torn(next), &[]);
                next = next.next();
            }
            next = frame.header.position.next();
            append_frame(&mut group.bytes, &frame.header, &reread(&self.found, frame)?);
        }
        group.frames_bytes = group.bytes.len() as u64;
        writer.begin(spares.take_for_start()?, &mut group, first, self.synced)
    }
}

struct WriteSide {
    spares: Arc<SpareFiles>,
    live: Arc<Mutex<VecDeque<Live>>>,
    writer: Writer,
}

fn segment_names(files: &dyn Files, dir: &Path) -> Result<Vec<(SegmentName, u64)>> {
    let entries = files.list(dir)?;
    let mut names: Vec<_> = entries
        .iter()
        .filter(|entry| !entry.is_dir)
        .filter_map(|entry| Some((SegmentName::parse(&entry.name)?, entry.bytes)))
        .collect();
    names.sort_by_key(|(name, _)| name.sequence());
    Ok(names)
}

fn open_segments(
    files: &dyn Files,
    dir: &Path,
    names: &[(SegmentName, u64)],
) -> Result<Vec<FoundSegment>> {
    let mut first = Position::ZERO;
    let mut found = Vec::new();
    for (name, bytes) in names {
        let SegmentName::Live(sequence) = *name else { continue };
        let file = files.open(&name.path(dir), OpenMode::READ)?;
        let header = SegmentHeader::read(file.as_ref(), sequence)?;
        // A segment without a header sorts like the segment before it.
        first = header.map_or(first, |header| header.first);
        found.push((first, FoundSegment { sequence, bytes: *bytes, file, header }));
    }
    // Earlier builds could give a segment a lower number than older segments have.
    found.sort_by_key(|(first, _)| *first);
    Ok(found.into_iter().map(|(_, segment)| segment).collect())
}

/// Segments whose frames are all in the newest one: a start wrote them again and crashed before it
/// recycled these. Their files may be the only ones that this start can use.
fn void_segments(live: &VecDeque<Live>) -> Vec<u64> {
    let Some(newest) = live.back().filter(|newest| !newest.damaged) else { return Vec::new() };
    let older = live.iter().rev().skip(1);
    let void = older.take_while(|segment| segment.first >= newest.first && !segment.damaged);
    void.map(|segment| segment.sequence).collect()
}

/// Recycles segments all of whose frames are in the segment that begins at `first`.
fn drop_superseded(
    spares: &SpareFiles,
    live: &Mutex<VecDeque<Live>>,
    first: Position,
) -> Result<()> {
    let mut live = live.lock();
    let newest = live.pop_back();
    while let Some(superseded) =
        live.pop_back_if(|segment| segment.first >= first && !segment.damaged)
    {
        spares.recycle(superseded.sequence)?;
    }
    live.extend(newest);
    Ok(())
}
