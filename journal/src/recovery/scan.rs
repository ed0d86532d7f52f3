//! Scans all segments for readable frames. Positions have no gaps, so they show which frames are
//! missing.

use std::sync::Arc;

use tracing::warn;

use super::reader::SegmentReader;
use super::{Damage, Recovery};
use crate::Position;
use crate::error::{JournalError, Result};
use crate::files::File;
use crate::frame::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, FrameRef, TORN_STREAM};
use crate::options::{Options, Progress};
use crate::segment::{DATA_OFFSET, SegmentHeader};

/// Bytes that are searched for a frame at a time.
const SEARCH_BYTES: u64 = 16 << 10;

/// A segment file, opened for reading.
#[derive(Debug)]
pub(crate) struct FoundSegment {
    pub sequence: u64,
    pub bytes: u64,
    pub file: Arc<dyn File>,
    /// `None` when both copies are damaged.
    pub header: Option<SegmentHeader>,
}

/// A readable frame and where it is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundFrame {
    /// Index into the list of segments found.
    pub segment: usize,
    pub offset: u64,
    pub header: FrameHeader,
}

/// Receives each readable frame.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Position, FrameRef<'_>) -> Result<()>;

/// An offset in one of the segments found.
#[derive(Debug, Clone, Copy)]
struct Location {
    segment: usize,
    offset: u64,
}

#[derive(Debug)]
pub(crate) struct Scan<'a> {
    found: &'a [FoundSegment],
    progress: &'a Progress,
    segment_bytes: u64,
    needed_from: Position,
    position_floor: Position,
    pub recovery: Recovery,
    /// The position that must come next; `None` before the first header.
    pub expected: Option<Position>,
    /// Frames up to this position are known to be durable.
    pub synced: Position,
    /// Frames after `synced`, which may be in the page cache only.
    pub unsynced: Vec<FoundFrame>,
    /// First position of each segment, as far as known.
    pub firsts: Vec<Position>,
    /// Where the last readable frame ends.
    last_end: Location,
    /// Bytes of the segments before the current one.
    bytes_before: u64,
}

impl<'a> Scan<'a> {
    pub fn new(found: &'a [FoundSegment], options: &'a Options) -> Self {
        let progress = options.progress.as_ref();
        progress.begin(found.iter().map(|segment| segment.bytes).sum());
        Self {
            found,
            progress,
            segment_bytes: options.segment_bytes,
            needed_from: options.needed_from,
            position_floor: options.position_floor,
            recovery: Recovery { segments: found.len() as u64, ..Recovery::default() },
            expected: None,
            synced: Position::ZERO,
            unsynced: Vec::new(),
            firsts: Vec::new(),
            last_end: Location { segment: 0, offset: DATA_OFFSET },
            bytes_before: 0,
        }
    }

    /// Scans all segments, oldest first.
    pub fn run(&mut self, sink: Sink<'_>) -> Result<()> {
        for (index, segment) in self.found.iter().enumerate() {
            if crate::planted!("stop-replay-at-damage") && !self.recovery.damaged.is_empty() {
                break;
            }
            self.enter(index, segment);
            if let Some(header) = segment.header {
                self.scan_segment(index, &header, sink)?;
            }
            self.bytes_before += segment.bytes;
            self.progress.advance_to(self.bytes_before);
        }
        self.finish();
        Ok(())
    }

    /// Reports what is missing between the end of the previous segment and the start of this one.
    fn enter(&mut self, index: usize, segment: &FoundSegment) {
        let Some(header) = segment.header else {
            warn!(segment = segment.sequence, "both headers of a journal segment are damaged");
            self.firsts.push(self.expected.unwrap_or_default());
            self.last_end = Location { segment: index, offset: 0 };
            return;
        };
        self.firsts.push(header.first);
        self.synced = self.synced.max(header.first.previous());
        self.forget_synced();
        let expected = self.expected.unwrap_or_else(|| self.lowest_before(index, header.first));
        if header.first > expected && index == 0 {
            self.missing_until(expected, header.first, self.last_end.offset);
        } else if header.first > expected {
            self.missing(expected, header.first);
        }
        self.expected = Some(self.expected.unwrap_or_default().max(header.first));
        self.last_end = Location { segment: index, offset: DATA_OFFSET };
    }

    /// The lowest position that the segments before the first readable header can have held. If
    /// there are none: the first position that is needed.
    fn lowest_before(&self, index: usize, first: Position) -> Position {
        if index == 0 {
            let needed = self.needed_from;
            return if needed == Position::ZERO { first } else { needed.min(first) };
        }
        let lost: u64 = self.found[..index].iter().map(|segment| self.size(segment)).sum();
        Position(first.0.saturating_sub(lost / FRAME_HEADER_BYTES).max(1)).min(first)
    }

    /// Reports as many frames as missing at the end, so that their positions are not used again.
    fn skip(&mut self, frames: u64) {
        if frames > 0 {
            let first = self.expected.unwrap_or_default().max(Position(1));
            let next = Position(first.0.saturating_add(frames));
            self.missing(first, next);
            self.expected = Some(next);
        }
    }

    /// The least that the segment's size can have been before the file was cut short.
    fn size(&self, segment: &FoundSegment) -> u64 {
        segment.bytes.max(self.segment_bytes)
    }

    /// The first position that belongs to a later segment.
    fn until(&self, index: usize) -> Position {
        let later = self.found[index + 1..].iter().find_map(|segment| segment.header);
        later.map_or(Position(u64::MAX), |header| header.first)
    }

    fn scan_segment(&mut self, index: usize, header: &SegmentHeader, sink: Sink<'_>) -> Result<()> {
        let until = self.until(index);
        let mut reader = SegmentReader::new(self.found[index].file.clone())?;
        let mut torn_end = DATA_OFFSET;
        let mut offset = DATA_OFFSET;
        while let Some((at, frame)) = self.next_frame(&mut reader, offset, header.salt, until)? {
            offset = at;
            let end = offset + frame.frame_bytes();
            if self.deliver(&mut reader, index, offset, &frame, sink)? {
                offset = end;
                self.progress.advance_to(self.bytes_before + offset);
            } else {
                torn_end = torn_end.max(end);
                offset += FRAME_ALIGN;
            }
        }
        if index + 1 == self.found.len() && self.last_end.segment == index {
            self.recovery.torn_tail_bytes = torn_end.saturating_sub(self.last_end.offset);
        }
        Ok(())
    }

    /// The first frame header from `offset` on with a position and length that are possible, and
    /// its offset. Behind the last frame, this searches the whole rest of the file.
    fn next_frame(
        &self,
        reader: &mut SegmentReader,
        mut offset: u64,
        salt: u64,
        until: Position,
    ) -> Result<Option<(u64, FrameHeader)>> {
        let positions = self.expected.unwrap_or_default()..until;
        let file_bytes = reader.file_bytes();
        while offset + FRAME_HEADER_BYTES <= file_bytes {
            let length = SEARCH_BYTES.min(file_bytes - offset);
            let Some(bytes) = reader.get(offset, length)? else { break };
            for header in bytes.windows(FRAME_HEADER_BYTES as usize).step_by(FRAME_ALIGN as usize) {
                let frame = FrameHeader::decode_if(header, salt, |frame| {
                    positions.contains(&frame.position)
                        && frame.synced < frame.position
                        && frame.frame_bytes() <= file_bytes - offset
                });
                if let Some(frame) = frame {
                    return Ok(Some((offset, frame)));
                }
                offset += FRAME_ALIGN;
            }
        }
        Ok(None)
    }

    /// Hands the frame to `sink`. Returns `false` if its payload is damaged.
    fn deliver(
        &mut self,
        reader: &mut SegmentReader,
        index: usize,
        offset: u64,
        frame: &FrameHeader,
        sink: Sink<'_>,
    ) -> Result<bool> {
        let at = offset + FRAME_HEADER_BYTES;
        let payload = reader.get(at, u64::from(frame.payload_bytes))?;
        let Some(payload) = payload.filter(|payload| frame.matches(payload)) else {
            return Ok(false);
        };
        let expected = self.expected.unwrap_or_default();
        if frame.position > expected {
            self.missing_until(expected, frame.position, offset);
        }
        self.expected = Some(frame.position.next());
        self.last_end = Location { segment: index, offset: offset + frame.frame_bytes() };
        self.recovery.last = frame.position;
        self.synced = self.synced.max(frame.synced);
        self.forget_synced();
        self.unsynced.push(FoundFrame { segment: index, offset, header: *frame });
        if frame.stream == TORN_STREAM {
            return Ok(true);
        }
        self.recovery.frames += 1;
        self.recovery.bytes += u64::from(frame.payload_bytes);
        sink(frame.position, FrameRef { stream: frame.stream, epoch: frame.epoch, payload })?;
        Ok(true)
    }

    fn forget_synced(&mut self) {
        let synced = self.synced;
        self.unsynced.retain(|frame| frame.header.position > synced);
    }

    /// Reports frames that were between the last readable one and the end of its segment, or in a
    /// file that is gone.
    fn missing(&mut self, expected: Position, next: Position) {
        let end = self.found.get(self.last_end.segment).map_or(0, |segment| segment.bytes);
        self.missing_until(expected, next, end);
    }

    /// Reports the frames from `expected` to before `next`, whose bytes end at `end`.
    fn missing_until(&mut self, expected: Position, next: Position, end: u64) {
        // Such as after a released segment that an incremental backup has kept.
        if next <= self.needed_from {
            return;
        }
        let Location { segment, offset } = self.last_end;
        let damage = Damage {
            segment: self.found.get(segment).map_or(0, |segment| segment.sequence),
            offset,
            bytes: end.saturating_sub(offset),
            first: expected,
            last: next.previous(),
            maybe_unsynced: false,
        };
        let Damage { segment, offset, bytes, .. } = damage;
        warn!(segment, offset, bytes, "journal frames are damaged");
        self.recovery.damaged.push(damage);
    }

    /// Reports frames behind the end that are known to have been durable, even if no file is left.
    fn check_end(&mut self) {
        let first = self.expected.unwrap_or_default().max(self.needed_from);
        if self.needed_from > Position::ZERO && first <= self.position_floor {
            self.missing(first, self.position_floor.next());
        }
    }

    /// Reports what the last segment can have lost, and marks damage that may be a torn write.
    fn finish(&mut self) {
        if let Some(last) = self.found.last() {
            let lost = match last.header {
                None => self.size(last).saturating_sub(DATA_OFFSET),
                Some(header) => header.bytes.saturating_sub(last.bytes),
            };
            self.skip(lost / FRAME_HEADER_BYTES);
        }
        self.check_end();
        let durable = self.synced.max(self.position_floor);
        for damage in &mut self.recovery.damaged {
            damage.maybe_unsynced = damage.first > durable;
        }
        self.recovery.synced = self.synced;
    }
}

/// Reads the payload of a frame again.
pub(crate) fn reread(found: &[FoundSegment], frame: &FoundFrame) -> Result<Vec<u8>> {
    let mut payload = vec![0; frame.header.payload_bytes as usize];
    let segment = &found[frame.segment];
    segment.file.read_exact_at(&mut payload, frame.offset + FRAME_HEADER_BYTES)?;
    if frame.header.matches(&payload) {
        return Ok(payload);
    }
    let position = frame.header.position;
    let text = format!("frame {position} of segment {} reads differently", segment.sequence);
    Err(JournalError::Failed(text.into()))
}
