//! The frames of the Raft log in its journal, and their replay.
//!
//! A frame's payload is `version (1) | kind (1) | JSON`. An *image* is the whole log in one frame.
//! It replaces all frames before it: older segments can be released, and damage in them does not
//! matter.

use std::collections::BTreeMap;
use std::io;

use journal::{Damage, Position, Recovery};
use openraft::entry::RaftEntry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::mark::Mark;
use super::types::{Entry, LogId, Vote};
use crate::error::{ClusterError, Result};

/// Stream of the Raft log within its journal.
pub(crate) const STREAM: u32 = 0;
const VERSION: u8 = 1;
const KIND_VOTE: u8 = 1;
const KIND_COMMITTED: u8 = 2;
const KIND_ENTRY: u8 = 3;
const KIND_TRUNCATE: u8 = 4;
const KIND_IMAGE: u8 = 5;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogImage {
    pub vote: Option<Vote>,
    /// The last entry known to be committed.
    pub committed: Option<LogId>,
    /// The last entry that was purged.
    pub purged: Option<LogId>,
    /// Entries after the purged one, by index, without holes.
    pub entries: BTreeMap<u64, Entry>,
}

impl LogImage {
    /// Id of the last entry, purged ones included.
    pub fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, e)| e.log_id()).or(self.purged)
    }

    /// Whether the log has exactly this entry, or purged it last.
    pub fn contains(&self, id: &LogId) -> bool {
        let entry = self.entries.get(&id.index).map(|e| e.log_id());
        entry.as_ref() == Some(id) || self.purged.as_ref() == Some(id)
    }

    /// Removes entries from `index` on.
    pub(crate) fn truncate_from(&mut self, index: u64) {
        self.entries.split_off(&index);
    }

    /// Removes entries up to `id`, which becomes the purged one.
    pub fn purge(&mut self, id: LogId) {
        self.entries = self.entries.split_off(&(id.index + 1));
        if self.purged < Some(id) {
            self.purged = Some(id);
        }
    }

    /// Whether the entries follow each other and the purged one.
    fn is_whole(&self) -> bool {
        let mut next = self.purged.map(|id| id.index + 1);
        self.entries.keys().all(|index| {
            let follows = next.is_none_or(|n| n == *index);
            next = Some(index + 1);
            follows
        })
    }

    fn apply(&mut self, frame: Frame) {
        match frame {
            Frame::Vote(vote) => self.vote = Some(vote),
            Frame::Committed(id) => self.committed = id,
            Frame::Entry(entry) => {
                self.entries.insert(entry.log_id().index, *entry);
            }
            Frame::Truncate(index) => self.truncate_from(index),
            Frame::Image(image) => *self = *image,
        }
    }
}

#[derive(Debug)]
pub enum Frame {
    /// The node voted, or saw a new term.
    Vote(Vote),
    /// Entries up to here are committed.
    Committed(Option<LogId>),
    Entry(Box<Entry>),
    /// Entries from this index on were removed.
    Truncate(u64),
    Image(Box<LogImage>),
}

pub(crate) fn vote(vote: &Vote) -> io::Result<Vec<u8>> {
    encode(KIND_VOTE, vote)
}

pub(crate) fn committed(id: &Option<LogId>) -> io::Result<Vec<u8>> {
    encode(KIND_COMMITTED, id)
}

pub(crate) fn entry(entry: &Entry) -> io::Result<Vec<u8>> {
    encode(KIND_ENTRY, entry)
}

pub(crate) fn truncate(index: u64) -> io::Result<Vec<u8>> {
    encode(KIND_TRUNCATE, &index)
}

pub(crate) fn image(image: &LogImage) -> io::Result<Vec<u8>> {
    encode(KIND_IMAGE, image)
}

fn encode<T: Serialize>(kind: u8, value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = vec![VERSION, kind];
    serde_json::to_writer(&mut bytes, value)?;
    Ok(bytes)
}

/// Reads a frame.
pub fn decode(payload: &[u8]) -> std::result::Result<Frame, String> {
    let [version, kind, json @ ..] = payload else { return Err("cut short".to_owned()) };
    if *version != VERSION {
        return Err(format!("frame version {version} is not known, {VERSION} is"));
    }
    match *kind {
        KIND_VOTE => Ok(Frame::Vote(parse(json)?)),
        KIND_COMMITTED => Ok(Frame::Committed(parse(json)?)),
        KIND_ENTRY => Ok(Frame::Entry(parse(json)?)),
        KIND_TRUNCATE => Ok(Frame::Truncate(parse(json)?)),
        KIND_IMAGE => Ok(Frame::Image(parse(json)?)),
        other => Err(format!("frame kind {other} is not known")),
    }
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> std::result::Result<T, String> {
    serde_json::from_slice(json).map_err(|e| e.to_string())
}

#[derive(Debug, Default)]
pub(crate) struct Replay {
    frames: Vec<(Position, Frame)>,
}

impl Replay {
    /// Adds a frame. An image replaces all frames before it.
    pub fn take(&mut self, at: Position, payload: &[u8]) -> std::result::Result<(), String> {
        let frame = decode(payload).map_err(|e| format!("frame {}: {e}", at.0))?;
        if matches!(frame, Frame::Image(_)) {
            self.frames.clear();
        }
        self.frames.push((at, frame));
        Ok(())
    }

    /// The log of all frames, and the acknowledged entries that it lacks.
    ///
    /// Damage before the last image is harmless. Any other damage ends the log there, and the mark
    /// says whether acknowledged entries were lost: not if a crash tore the last group before it
    /// was synced.
    ///
    /// # Errors
    /// There is no mark, and the damage is more than such a torn end.
    pub fn finish(self, recovery: &Recovery, mark: Option<&Mark>) -> Result<Replayed> {
        let image = self.frames.first().filter(|(_, f)| matches!(f, Frame::Image(_)));
        let from = image.map_or(Position::ZERO, |(at, _)| *at);
        let matters: Vec<_> = recovery.damaged.iter().filter(|d| d.last > from).collect();
        if let Some(damage) = matters.iter().find(|d| mark.is_none() && !d.maybe_unsynced) {
            return Err(beyond_repair(damage));
        }
        let end = matters.iter().map(|d| d.first).min();
        let mut log = LogImage::default();
        for (at, frame) in self.frames {
            if end.is_none_or(|end| at < end) {
                log.apply(frame);
            }
        }
        if !log.is_whole() {
            let indexes: Vec<u64> = log.entries.keys().copied().collect();
            return Err(ClusterError::Damaged(format!(
                "the Raft log has holes: {indexes:?}; replace this node by an empty one"
            )));
        }
        let vote = mark.and_then(|mark| mark.vote).filter(|vote| log.vote < Some(*vote));
        log.vote = vote.or(log.vote);
        let lost_through = mark.and_then(|mark| mark.last).filter(|last| log.last() < Some(*last));
        let must_rewrite = end.is_some() || vote.is_some() || lost_through.is_some();
        Ok(Replayed { log, lost_through, must_rewrite })
    }
}

#[derive(Debug)]
pub(crate) struct Replayed {
    /// The log up to the first damage, with the last vote.
    pub log: LogImage,
    /// The last acknowledged entry, if the log lost it.
    pub lost_through: Option<LogId>,
    /// Whether the journal on disk differs from this log.
    pub must_rewrite: bool,
}

fn beyond_repair(damage: &Damage) -> ClusterError {
    let Damage { first, last, segment, .. } = damage;
    ClusterError::Damaged(format!(
        "the Raft log is damaged and nothing says what it had acknowledged: positions {} to {} of \
         segment {segment:016x}.seg are unreadable; replace this node by an empty one",
        first.0, last.0
    ))
}
