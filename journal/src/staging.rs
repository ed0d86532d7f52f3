//! Frames that wait for a commit, in the groups in which they will be written.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::Position;
use crate::error::{JournalError, Result};
use crate::frame::{FrameHeader, append_frame, framed_bytes};
use crate::options::Options;

/// Group buffers kept for reuse.
const SPARE_BUFFERS_MAX: usize = 4;

/// Frames that are written and synced together.
#[derive(Debug)]
pub(crate) struct Group {
    /// Whole frames. Their salted checksums are added when they are written.
    pub bytes: Vec<u8>,
    /// Bytes of the frames, without the padding of the group.
    pub frames_bytes: u64,
    pub first: Position,
    pub last: Position,
}

impl Group {
    /// Whether another frame may join. None may follow the padding, which a group has after a write
    /// that found no space.
    fn has_room_for(&self, frame_bytes: u64, group_bytes_max: u64) -> bool {
        let is_padded = self.bytes.len() as u64 != self.frames_bytes;
        !is_padded && self.frames_bytes + frame_bytes <= group_bytes_max
    }
}

/// Whether new frames are accepted.
#[derive(Debug)]
enum Gate {
    Open,
    /// The disk is full. The next successful commit opens the gate again.
    NoSpace(Arc<str>),
    Closed,
    Failed(Arc<str>),
}

#[derive(Debug)]
pub(crate) struct Staging {
    groups: VecDeque<Group>,
    spare_buffers: Vec<Vec<u8>>,
    /// Bytes of `groups` and of the group that a commit has taken.
    bytes: u64,
    last: Position,
    gate: Gate,
    staged_bytes_max: u64,
    group_bytes_max: u64,
}

impl Staging {
    pub fn new(options: &Options, last: Position) -> Self {
        Self {
            groups: VecDeque::new(),
            spare_buffers: Vec::new(),
            bytes: 0,
            last,
            gate: Gate::Open,
            staged_bytes_max: options.staged_bytes_max,
            group_bytes_max: options.group_bytes_max,
        }
    }

    pub fn last(&self) -> Position {
        self.last
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.gate, Gate::Closed)
    }

    /// Whether the journal failed: it writes nothing any more.
    pub(crate) fn is_failed(&self) -> bool {
        matches!(self.gate, Gate::Failed(_))
    }

    pub fn close(&mut self) {
        if !self.is_failed() {
            self.gate = Gate::Closed;
        }
    }

    /// Copies a frame in and numbers it. `header.position` is set here.
    pub fn push(&mut self, mut header: FrameHeader, payload: &[u8]) -> Result<Position> {
        self.check_gate()?;
        let bytes = framed_bytes(payload.len() as u64);
        if self.bytes + bytes > self.staged_bytes_max {
            return Err(JournalError::Full { staged: self.bytes, limit: self.staged_bytes_max });
        }
        header.position = self.last.next();
        let group = self.group_for(bytes, header.position);
        append_frame(&mut group.bytes, &header, payload);
        group.frames_bytes = group.bytes.len() as u64;
        group.last = header.position;
        self.bytes += bytes;
        self.last = header.position;
        Ok(self.last)
    }

    fn check_gate(&self) -> Result<()> {
        match &self.gate {
            Gate::Open => Ok(()),
            Gate::NoSpace(cause) => Err(JournalError::NoSpace(cause.clone())),
            Gate::Closed => Err(JournalError::Closed),
            Gate::Failed(cause) => Err(JournalError::Failed(cause.clone())),
        }
    }

    fn group_for(&mut self, bytes: u64, first: Position) -> &mut Group {
        let newest = self.groups.back();
        if !newest.is_some_and(|group| group.has_room_for(bytes, self.group_bytes_max)) {
            let bytes = self.spare_buffers.pop().unwrap_or_default();
            self.groups.push_back(Group { bytes, frames_bytes: 0, first, last: first });
        }
        self.groups.back_mut().expect("a group was pushed if there was none")
    }

    /// The oldest group, or `None` when nothing waits. Return it with `written` or `put_back`.
    pub fn take(&mut self) -> Result<Option<Group>> {
        match &self.gate {
            Gate::Failed(cause) => Err(JournalError::Failed(cause.clone())),
            Gate::Open | Gate::NoSpace(_) | Gate::Closed => Ok(self.groups.pop_front()),
        }
    }

    /// Releases a group that is durable.
    pub fn written(&mut self, group: Group) {
        self.bytes -= group.frames_bytes;
        if matches!(self.gate, Gate::NoSpace(_)) {
            self.gate = Gate::Open;
        }
        let keep = group.bytes.capacity() as u64 <= 2 * self.group_bytes_max;
        if keep && self.spare_buffers.len() < SPARE_BUFFERS_MAX {
            let mut buffer = group.bytes;
            buffer.clear();
            self.spare_buffers.push(buffer);
        }
    }

    /// Puts back a group that found no space, as the oldest. New frames are refused until it fits.
    pub(crate) fn put_back(&mut self, group: Group, cause: Arc<str>) {
        self.groups.push_front(group);
        if matches!(self.gate, Gate::Open | Gate::NoSpace(_)) {
            self.gate = Gate::NoSpace(cause);
        }
    }

    /// Drops all staged frames: none of them will become durable.
    pub fn fail(&mut self, cause: Arc<str>) {
        self.gate = Gate::Failed(cause);
        self.groups.clear();
        self.bytes = 0;
    }
}
