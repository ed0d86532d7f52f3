//! The last vote and the last entry that this node acknowledged, in the file `acknowledged` beside
//! the journal.
//!
//! At the end of the journal, damage looks like a write that a power cut tore before it was
//! acknowledged. The mark tells them apart: entries that the mark has and the journal lacks were
//! lost.
//!
//! It is a file of slots ([`journal::files::slots`]) that hold JSON.

use std::io;
use std::path::Path;

use journal::files::Files;
use journal::files::slots::{SlotFile, SlotKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::types::{LogId, Vote};

const KIND: SlotKind = SlotKind { magic: b"GRAK", slot_bytes: 4096 };

/// The vote and the last entry that were acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    pub vote: Option<Vote>,
    pub last: Option<LogId>,
}

#[derive(Debug)]
pub(crate) struct MarkFile {
    written: Mutex<(SlotFile, Option<Mark>)>,
}

impl MarkFile {
    /// Opens or creates the file at its full size, so that later writes need no space. An
    /// unreadable file is replaced by an empty one: an intact log needs no mark, and a damaged log
    /// without a mark stops the node.
    pub fn open(files: &dyn Files, path: &Path) -> io::Result<MarkFile> {
        let (file, json) = match SlotFile::open(files, path, KIND) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, "the mark of the Raft log cannot be read");
                files.remove_file(path)?;
                SlotFile::open(files, path, KIND)?
            }
            opened => opened?,
        };
        let mark = json.map(|json| serde_json::from_slice(&json)).transpose()?;
        Ok(MarkFile { written: Mutex::new((file, mark)) })
    }

    /// The last mark, if there is one.
    pub fn read(&self) -> Option<Mark> {
        self.written.lock().1.clone()
    }

    /// Makes a mark durable. After an error the node must stop.
    pub fn write(&self, mark: &Mark) -> io::Result<()> {
        let mut written = self.written.lock();
        if written.1.as_ref() == Some(mark) {
            return Ok(());
        }
        written.0.write(&serde_json::to_vec(mark)?)?;
        written.1 = Some(mark.clone());
        Ok(())
    }
}
