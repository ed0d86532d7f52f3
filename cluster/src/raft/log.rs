//! Raft's log and vote in a journal of their own.
//!
//! The whole log is in memory, too: snapshots keep it short. A vote is durable before `save_vote`
//! returns, entries before their callback is called. After a purge the log is written as one image
//! and older segments are released.
//!
//! Before the node acknowledges a vote or an entry, it writes a mark beside the journal. If the log
//! ends before its mark after a start, it was damaged: it is *recovering* until a leader has sent
//! the lost entries again. Until then the node votes only for candidates that have these entries,
//! and does not ask for votes. So it counts in elections exactly as if it still had them.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use journal::files::Files;
use journal::{Blocking, Journal, JournalError, Options, Position};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, RaftTypeConfig};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::frames::{self, LogImage, Replay, Replayed, STREAM};
use super::mark::{Mark, MarkFile};
use super::types::{LogId, TypeConfig, Vote};
use crate::error::Result;

/// Number of unused segments that are kept ready.
const SPARE_SEGMENTS_MAX: usize = 1;
/// An append gets no further entry once it has so many bytes of rules.
const APPEND_BYTES: usize = 64 << 10;

/// Time between two attempts while the disk is full.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_millis(200);

/// The file of the mark, beside the journal's directory.
const MARK_NAME: &str = "acknowledged";

#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Size of a segment file. An image of the log must fit into half of it.
    pub segment_bytes: u64,
    /// Size of a file that is deleted when the disk is full, so that the control plane goes on.
    pub ballast_bytes: u64,
    /// Seed of the journal's salt, a new one at each start.
    pub salt_seed: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions { segment_bytes: 4 << 20, ballast_bytes: 4 << 20, salt_seed: 0 }
    }
}

/// The log. Clones share it.
#[derive(Clone, Debug)]
pub struct RaftLog {
    shared: Arc<Shared>,
    waits_for_space: bool,
}

struct Shared {
    journal: Arc<Journal>,
    image: Mutex<LogImage>,
    mark: MarkFile,
    lost_through: Mutex<Option<LogId>>,
    blocking: Blocking,
    fatal: watch::Sender<Option<String>>,
    image_bytes_max: u64,
}

impl Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("last", &self.image.lock().last()).finish_non_exhaustive()
    }
}

impl RaftLog {
    /// Opens the journal in `dir` and replays it. A later disk failure is sent to `fatal`.
    pub fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        options: LogOptions,
        blocking: Blocking,
        fatal: watch::Sender<Option<String>>,
    ) -> Result<RaftLog> {
        let image_bytes_max = options.segment_bytes / 2;
        let options = Options {
            segment_bytes: options.segment_bytes,
            ballast_bytes: options.ballast_bytes,
            spare_segments_max: SPARE_SEGMENTS_MAX,
            salt_seed: options.salt_seed,
            ..Options::default()
        };
        let mut replay = Replay::default();
        let take = &mut |at, frame: journal::FrameRef<'_>| replay.take(at, frame.payload);
        let marks = files.clone();
        let (journal, recovery) = Journal::read(files, dir, options, take)?;
        let mark = MarkFile::open(&*marks, &dir.with_file_name(MARK_NAME))?;
        let replayed = replay.finish(&recovery, mark.read().as_ref())?;
        let journal = Arc::new(open_journal(journal, &replayed, image_bytes_max)?);
        if let Err(error) = journal.prepare_next(None) {
            tracing::warn!(%error, "the next segment of the Raft log could not be prepared");
        }
        let shared = Shared {
            journal,
            image: Mutex::new(replayed.log),
            mark,
            lost_through: Mutex::new(replayed.lost_through),
            blocking,
            fatal,
            image_bytes_max,
        };
        let log = RaftLog { shared: Arc::new(shared), waits_for_space: true };
        log.shared.mark.write(&log.next_mark())?;
        Ok(log)
    }

    /// The same log for a command, to which a full disk is an error.
    pub(super) fn without_waiting(self) -> RaftLog {
        RaftLog { waits_for_space: false, ..self }
    }

    /// The last entry that this log acknowledged and lost; `None` if nothing is lost.
    pub(crate) fn lost_through(&self) -> Option<LogId> {
        *self.shared.lost_through.lock()
    }

    /// The mark for the log as it is in memory. It includes lost entries, so that the log is still
    /// recovering after a restart.
    fn next_mark(&self) -> Mark {
        let image = self.shared.image.lock();
        let mut vote = image.vote;
        if journal::planted!("vote-unsaved") {
            vote = self.shared.mark.read().and_then(|mark| mark.vote);
        }
        Mark { vote, last: image.last().max(self.lost_through()) }
    }

    /// Ends the recovery if the log has the lost entries again.
    fn end_recovery(&self) {
        let last = self.shared.image.lock().last();
        let recovered =
            self.shared.lost_through.lock().take_if(|lost_through| last >= Some(*lost_through));
        if let Some(lost_through) = recovered {
            tracing::info!(%lost_through, "the Raft log has recovered its lost entries");
        }
    }

    /// Whether the log has exactly this entry, or purged it last.
    pub fn contains(&self, id: &LogId) -> bool {
        self.shared.image.lock().contains(id)
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_pristine(&self) -> bool {
        *self.shared.image.lock() == LogImage::default()
    }

    pub(super) fn with_image<T>(&self, look: impl FnOnce(&LogImage) -> T) -> T {
        look(&self.shared.image.lock())
    }

    fn stage(&self, payload: &[u8]) -> io::Result<Position> {
        self.shared.journal.stage(STREAM, 0, payload).map_err(|e| self.failed(&e))
    }

    fn failed(&self, error: &dyn std::error::Error) -> io::Error {
        let text = format!("the Raft log failed: {error}");
        self.shared.fatal.send_replace(Some(text.clone()));
        io::Error::other(text)
    }

    /// Waits until the journal up to `end` and then the mark are on disk. On a full disk it waits
    /// for space: the other nodes go on meanwhile.
    async fn commit(&self, end: Position, mark: Mark) -> io::Result<()> {
        let mut is_logged = false;
        loop {
            let shared = self.shared.clone();
            let mark = mark.clone();
            let shortage = self.block(move || match commit_through(&shared.journal, end) {
                Err(JournalError::NoSpace(cause)) => Ok(Some(cause)),
                Err(error) => Err(io::Error::other(error)),
                Ok(()) => shared.mark.write(&mark).map(|()| None),
            });
            let Some(cause) = shortage.await? else { return Ok(()) };
            if !self.waits_for_space {
                return Err(io::Error::other(JournalError::NoSpace(cause)));
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::error!(%cause, "Raft waits for space on the disk");
            }
            tokio::time::sleep(FULL_DISK_RETRY).await;
        }
    }

    /// Runs work that waits for the disk. Its failure is fatal.
    async fn block<T, F>(&self, work: F) -> io::Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> io::Result<T> + Send + 'static,
    {
        let done = self.shared.blocking.run(work).await;
        done.unwrap_or_else(|| Err(io::Error::other("the blocking work was dropped")))
            .map_err(|error| self.failed(&error))
    }
}

/// Opens the journal for writing and writes the replayed log as one image, which makes all older
/// segments superfluous. So a start frees as much space as it takes and can be repeated on a full
/// disk.
fn open_journal(
    journal: journal::Replayed,
    replayed: &Replayed,
    bytes_max: u64,
) -> Result<Journal> {
    match (&replayed.lost_through, replayed.must_rewrite) {
        (Some(lost_through), _) => tracing::error!(
            %lost_through,
            "the Raft log is damaged and lost entries; a leader has to send them again"
        ),
        (None, true) => tracing::warn!("the end of the Raft log was torn; it is written anew"),
        (None, false) => {}
    }
    let image = frames::image(&replayed.log)?;
    let is_small = image.len() as u64 <= bytes_max;
    if replayed.must_rewrite || is_small && replayed.log != LogImage::default() {
        return Ok(journal.open_with(STREAM, 0, &image)?);
    }
    Ok(journal.open()?)
}

fn commit_through(journal: &Journal, end: Position) -> journal::Result<()> {
    while journal.commit()? < end {}
    Ok(())
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<<TypeConfig as RaftTypeConfig>::Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let image = self.shared.image.lock();
        Ok(image.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    /// A follower has less than a heartbeat to take them.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<<TypeConfig as RaftTypeConfig>::Entry>> {
        let mut bytes = 0;
        let image = self.shared.image.lock();
        let entries = image.entries.range(start..end).map(|(_, entry)| entry);
        let fitting = entries.take_while(|entry| {
            let has_room = bytes < APPEND_BYTES;
            if let EntryPayload::Normal(change) = &entry.payload {
                bytes += change.large_bytes();
            }
            has_room
        });
        Ok(fitting.cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.image.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let image = self.shared.image.lock();
        Ok(LogState { last_purged_log_id: image.purged, last_log_id: image.last() })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if journal::planted!("vote-unsaved") {
            self.shared.image.lock().vote = Some(*vote);
            return Ok(());
        }
        let at = self.stage(&frames::vote(vote)?)?;
        self.commit(at, Mark { vote: Some(*vote), ..self.next_mark() }).await?;
        self.shared.image.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Not synced: the next entry or vote syncs it. If it is lost, the node only applies entries
        // a little later after a restart.
        self.stage(&frames::committed(&committed)?)?;
        self.shared.image.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.image.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = <TypeConfig as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut end = Position::ZERO;
        for entry in entries {
            end = self.stage(&frames::entry(&entry)?)?;
            self.shared.image.lock().entries.insert(entry.log_id().index, entry);
        }
        if journal::planted!("raft-entry-unsaved") {
            self.end_recovery();
            done.io_completed(Ok(()));
            return Ok(());
        }
        let written = self.commit(end, self.next_mark()).await;
        if written.is_ok() {
            self.end_recovery();
        }
        done.io_completed(written);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        let at = self.stage(&frames::truncate(from)?)?;
        self.shared.image.lock().truncate_from(from);
        let shared = self.shared.clone();
        let mark = self.next_mark();
        // The mark first: it must not claim entries that the log drops.
        let first = mark.clone();
        self.block(move || shared.mark.write(&first)).await?;
        self.commit(at, mark).await
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        let bytes = {
            let mut image = self.shared.image.lock();
            image.purge(id);
            if journal::planted!("purge-whole-raft-log") {
                let last = image.last().unwrap_or(id);
                image.purge(last);
            }
            frames::image(&image)?
        };
        if bytes.len() as u64 > self.shared.image_bytes_max {
            // Harmless: after a restart the purged entries are in the log again.
            let has = bytes.len();
            let limit = self.shared.image_bytes_max;
            tracing::warn!(has, limit, "the Raft log is too large to be written as one image");
            return Ok(());
        }
        let at = self.stage(&bytes)?;
        self.commit(at, self.next_mark()).await?;
        self.end_recovery();
        if let Err(error) = self.shared.journal.release(at) {
            tracing::warn!(%error, "old segments of the Raft log stay for now");
        }
        Ok(())
    }
}
