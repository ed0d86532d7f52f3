//! The journal: stage, commit, wait, release.

use std::collections::VecDeque;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::error;

use crate::Position;
use crate::error::{JournalError, Result};
use crate::files::Files;
use crate::frame::{FrameHeader, FrameRef, TORN_STREAM};
use crate::options::Options;
use crate::recovery::Recovery;
use crate::spares::SpareFiles;
use crate::staging::{Group, Staging};
use crate::writer::{Live, Writer};

mod open;

pub use open::Replayed;

/// The outcome of commits, for callers that wait for it.
#[derive(Debug, Clone, Default)]
struct Status {
    durable: Position,
    /// A commit found no space while this was the last staged position.
    no_space: Option<(Position, Arc<str>)>,
    failed: Option<Arc<str>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stats {
    /// Segment files that hold frames.
    pub segments: usize,
    /// Spare files ready for new segments.
    pub spare_segments: usize,
    /// Bytes of all files, spare ones included.
    pub bytes: u64,
    pub staged_bytes: u64,
    /// Last durable position.
    pub durable: Position,
    pub last_staged: Position,
}

/// One directory of segments. Share it behind an `Arc`: every method takes `&self`.
///
/// Locks are taken in the order writer, releasing, live segments, spares. Staging is locked alone.
#[derive(Debug)]
pub struct Journal {
    staging: Mutex<Staging>,
    staged: Notify,
    status: watch::Sender<Status>,
    writer: Mutex<Writer>,
    /// What the current segment can still take: a copy that is readable without the writer's lock.
    segment_room_bytes: AtomicU64,
    spares: Arc<SpareFiles>,
    live: Arc<Mutex<VecDeque<Live>>>,
    /// Held while segments are released.
    releasing: Mutex<()>,
    frame_bytes_max: u64,
    dir: PathBuf,
}

impl Journal {
    /// Hands every readable frame to `replay`, in order of position, and makes the journal ready
    /// for new frames. All frames handed over are durable on return. Damage is no error: the
    /// [`Recovery`] reports it. An error of `replay` ends the call.
    pub fn open<E>(
        files: Arc<dyn Files>,
        dir: &Path,
        options: Options,
        replay: &mut dyn FnMut(Position, FrameRef<'_>) -> std::result::Result<(), E>,
    ) -> Result<(Self, Recovery)>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let (replayed, recovery) = Self::read(files, dir, options, replay)?;
        Ok((replayed.open()?, recovery))
    }

    /// The first half of [`Journal::open`]: replays and changes nothing on the disk.
    pub fn read<E>(
        files: Arc<dyn Files>,
        dir: &Path,
        options: Options,
        replay: &mut dyn FnMut(Position, FrameRef<'_>) -> std::result::Result<(), E>,
    ) -> Result<(Replayed, Recovery)>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        Replayed::read(files, dir, options, &mut |position, frame| {
            replay(position, frame).map_err(|error| JournalError::Replay(error.into().into()))
        })
    }

    /// Calls `record` with a durable position of each new segment, before that is reported durable.
    /// If it returns `false`, the next commit calls it again. With that position as
    /// [`Options::position_floor`], a replay notices that the segment is gone.
    pub fn witness(&self, record: impl Fn(Position) -> bool + Send + 'static) {
        self.writer.lock().witness.record = Some(Box::new(record));
    }

    /// Copies a frame into the staging buffer and returns its position. The frame is durable once
    /// [`Journal::durable`] reaches that position.
    ///
    /// # Errors
    /// `Full`, `NoSpace`: retry later. `FrameTooLarge`: reject. `Failed`, `Closed`: never retry.
    pub fn stage(&self, stream: u32, epoch: u64, payload: &[u8]) -> Result<Position> {
        let bytes = payload.len() as u64;
        if bytes > self.frame_bytes_max {
            return Err(JournalError::FrameTooLarge { bytes, limit: self.frame_bytes_max });
        }
        debug_assert_ne!(stream, TORN_STREAM, "this stream is the journal's own");
        let header = FrameHeader::of(stream, epoch, payload);
        let position = self.staging.lock().push(header, payload)?;
        self.staged.notify_one();
        Ok(position)
    }

    /// Writes and syncs the oldest group of staged frames (at most `group_bytes_max`). Returns the
    /// last durable position. Does nothing when nothing is staged. Blocks on the disk; callers
    /// queue up, but one driver is enough.
    ///
    /// # Errors
    /// `NoSpace`: the frames stay staged and `stage` refuses new ones; retry in a while.
    /// `Failed`: no staged frame will become durable; restart.
    pub fn commit(&self) -> Result<Position> {
        let mut writer = self.writer.lock();
        let durable = self.durable();
        let Some(mut group) = self.staging.lock().take()? else { return Ok(durable) };
        let written = writer.write(&mut group, durable);
        self.segment_room_bytes.store(writer.room_bytes(), Ordering::Relaxed);
        match written {
            Ok(()) => Ok(self.committed(group)),
            Err(JournalError::NoSpace(cause)) => {
                if crate::planted!("call-full-disk-durable") {
                    return Ok(self.committed(group));
                }
                Err(self.no_space(group, cause))
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn committed(&self, group: Group) -> Position {
        let durable = group.last;
        self.staging.lock().written(group);
        self.status.send_modify(|status| {
            status.durable = durable;
            status.no_space = None;
        });
        durable
    }

    fn no_space(&self, group: Group, cause: Arc<str>) -> JournalError {
        let last = {
            let mut staging = self.staging.lock();
            staging.put_back(group, cause.clone());
            staging.last()
        };
        self.status.send_modify(|status| status.no_space = Some((last, cause.clone())));
        JournalError::NoSpace(cause)
    }

    fn failed(&self, error: &JournalError) -> JournalError {
        let cause: Arc<str> = match error {
            JournalError::Failed(cause) => cause.clone(),
            other => other.to_string().into(),
        };
        error!(dir = %self.dir.display(), %cause, "journal failed");
        self.staging.lock().fail(cause.clone());
        self.status.send_modify(|status| status.failed = Some(cause.clone()));
        self.staged.notify_one();
        JournalError::Failed(cause)
    }

    /// Every position up to this one survives a crash.
    pub fn durable(&self) -> Position {
        self.status.borrow().durable
    }

    /// Whether frames are refused because the disk is full.
    pub fn is_out_of_space(&self) -> bool {
        self.status.borrow().no_space.is_some()
    }

    /// The position of the newest staged frame.
    pub fn last_staged(&self) -> Position {
        self.staging.lock().last()
    }

    /// Returns when `position` is durable. Dropping the future is harmless.
    ///
    /// # Errors
    /// `NoSpace`, `Failed`: never acknowledge the frame. It may still become durable: after
    /// `NoSpace` with a later commit, after `Failed` with a restart.
    pub async fn wait_durable(&self, position: Position) -> Result<()> {
        let mut status = self.status.subscribe();
        loop {
            if let Some(outcome) = status.borrow_and_update().outcome(position) {
                return outcome;
            }
            if status.changed().await.is_err() {
                return Err(JournalError::Closed);
            }
        }
    }

    /// For the driver: returns `true` when a frame waits for a commit. Returns `false` when none
    /// ever will, because the journal failed, or is closed and everything is written.
    pub async fn wait_staged(&self) -> bool {
        loop {
            let notified = self.staged.notified();
            {
                let staging = self.staging.lock();
                if !staging.is_empty() {
                    return true;
                }
                if staging.is_closed() || staging.is_failed() {
                    return false;
                }
            }
            notified.await;
        }
    }

    /// Refuses new frames from now on. Staged frames can still be committed.
    pub fn close(&self) {
        self.staging.lock().close();
        self.staged.notify_one();
    }

    /// Whether the files for the next segment and for the next starts are ready.
    pub fn is_prepared(&self) -> bool {
        self.spares.is_prepared()
    }

    /// Prepares the files for the next segment and for the next starts, if they are not ready. The
    /// driver calls it after commits, on a thread that may block; otherwise the commit that fills a
    /// segment has to do this work. `pause` is called between writes, so that others can use the
    /// disk, unless a commit waits for the segment.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: the journal still works; retry in a while.
    pub fn prepare_next(&self, pause: Option<&dyn Fn()>) -> Result<()> {
        self.spares.prepare(pause)
    }

    /// Recycles the segments in which every frame is older than `before`, and returns how many they
    /// were. The newest segment always stays.
    ///
    /// # Errors
    /// `Io`: the journal still works; a later call continues.
    pub fn release(&self, before: Position) -> Result<usize> {
        self.release_by(before, SpareFiles::recycle)
    }

    /// The first step to get rid of the bytes of old frames: replaces the spare files, which may be
    /// recycled segments, and begins a new segment. Then stage whatever is still needed, and call
    /// [`Journal::erase`]. Nothing may be released in between.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: the journal still works; retry in a while.
    pub fn start_afresh(&self, pause: Option<&dyn Fn()>) -> Result<()> {
        let first_new = {
            let _writer = self.writer.lock();
            self.spares.abandon()
        };
        self.spares.remove_below(first_new)?;
        self.spares.prepare(pause)?;
        self.writer.lock().retire();
        Ok(())
    }

    /// Like [`Journal::release`], but removes the files instead of recycling them.
    ///
    /// # Errors
    /// `Io`: the journal still works; a later call continues.
    pub fn erase(&self, before: Position) -> Result<usize> {
        self.release_by(before, SpareFiles::remove_segment)
    }

    fn release_by(
        &self,
        before: Position,
        dispose: fn(&SpareFiles, u64) -> Result<()>,
    ) -> Result<usize> {
        let _releasing = self.releasing.lock();
        let mut released = 0;
        loop {
            let oldest = {
                let live = self.live.lock();
                let (Some(oldest), Some(next)) = (live.front(), live.get(1)) else {
                    return Ok(released);
                };
                let mut is_needed = next.first > before;
                if crate::planted!("release-one-segment-too-many") {
                    is_needed = oldest.first >= before;
                }
                if is_needed {
                    return Ok(released);
                }
                *oldest
            };
            dispose(&self.spares, oldest.sequence)?;
            self.live.lock().pop_front();
            released += 1;
        }
    }

    /// About how many bytes of frames fit until the disk is full. `None` if the disk does not say.
    pub fn room_bytes(&self) -> Option<u64> {
        let later = self.spares.room_bytes()?;
        Some(self.segment_room_bytes.load(Ordering::Relaxed).saturating_add(later))
    }

    pub fn stats(&self) -> Stats {
        let (segments, live_bytes) = {
            let live = self.live.lock();
            (live.len(), live.iter().map(|segment| segment.bytes).sum::<u64>())
        };
        let durable = self.durable();
        let staging = self.staging.lock();
        Stats {
            segments,
            spare_segments: self.spares.count(),
            bytes: live_bytes + self.spares.bytes(),
            staged_bytes: staging.bytes(),
            durable,
            last_staged: staging.last(),
        }
    }
}

impl Status {
    fn outcome(&self, position: Position) -> Option<Result<()>> {
        if position <= self.durable {
            return Some(Ok(()));
        }
        if let Some(cause) = &self.failed {
            return Some(Err(JournalError::Failed(cause.clone())));
        }
        match &self.no_space {
            Some((last, cause)) if position <= *last => {
                Some(Err(JournalError::NoSpace(cause.clone())))
            }
            _ => None,
        }
    }
}
