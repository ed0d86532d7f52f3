//! An append-only journal in segment files with checksums. The sample WAL and the Raft log are
//! both built on it. [`files`] is the seam to the disk for everything that granary stores.
//!
//! ```
//! # use std::{path::Path, sync::Arc};
//! use journal::{Journal, JournalError, Options, files::memory::MemoryFiles};
//!
//! let files = Arc::new(MemoryFiles::default());
//! let options = Options { segment_bytes: 1 << 16, ..Options::default() };
//! let dir = Path::new("/data/journal");
//! let (journal, recovery) = Journal::open(files, dir, options, &mut |_position, _frame| {
//!     Ok::<(), JournalError>(())
//! })?;
//! assert_eq!(recovery.frames, 0);
//! let position = journal.stage(7, 1, b"what must not be lost")?;
//! assert!(journal.durable() < position);
//! journal.commit()?;
//! assert_eq!(journal.durable(), position);
//! # Ok::<(), JournalError>(())
//! ```
//!
//! Any number of threads may stage frames. One driver calls [`Journal::commit`] in a loop and
//! sleeps in [`Journal::wait_staged`]. A caller awaits [`Journal::wait_durable`] before it
//! acknowledges a frame.
//!
//! # What holds
//! - A position is reported durable only after its frame and the name of its file were synced.
//!   From then on, replay hands the frame over, unchanged and in order, or reports it as damaged.
//! - A failed sync is never repeated, nor a write that failed for any reason but lack of space.
//!   The journal then refuses everything ([`JournalError::Failed`]) until it is opened again.
//! - All frames that replay handed over are durable when `open` returns. The last group may be in
//!   the page cache only, so `open` writes it to a new file and syncs that.
//! - Opening needs no free space, however often it is repeated: two files are reserved for it, and
//!   nothing else is written while one of them is missing.
//! - Opening fails if the disk does not answer a read: cutting the journal there could lose
//!   durable frames.
//! - Replay may hand over frames that were staged and never acknowledged.

mod blocking;
mod error;
pub mod files;
mod frame;
mod journal;
mod options;
pub mod planted;
mod recovery;
mod segment;
mod spares;
mod staging;
mod witness;
mod writer;

pub use blocking::Blocking;
pub use error::{JournalError, Result};
pub use frame::{FrameRef, Position};
pub use journal::{Journal, Replayed, Stats};
pub use options::{Options, Progress};
pub use recovery::{Damage, Recovery};
