//! The frame: one staged payload with its header. Layout: docs/dev/formats/journal.md.

use std::fmt;

/// Bytes before the payload.
pub(crate) const FRAME_HEADER_BYTES: u64 = 40;
/// Frames start at multiples of this.
pub(crate) const FRAME_ALIGN: u64 = 8;
/// Stream of an empty frame that stands for one that a torn write lost.
pub(crate) const TORN_STREAM: u32 = u32::MAX;
/// Groups start at multiples of this, so that a write never touches a sector with durable frames.
pub(crate) const SECTOR_BYTES: u64 = 512;

const HEADER: usize = FRAME_HEADER_BYTES as usize;

/// Number of a frame in its journal, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

impl Position {
    /// Before every frame.
    pub const ZERO: Self = Self(0);

    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The position before this one, or [`Position::ZERO`].
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A replayed frame with right checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameRef<'a> {
    /// The caller's number for the source of the frame, such as a head partition.
    pub stream: u32,
    /// The epoch that the caller staged it with.
    pub epoch: u64,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub payload_bytes: u32,
    pub stream: u32,
    pub position: Position,
    pub epoch: u64,
    /// Frames up to this position were durable when this one was written.
    pub synced: Position,
    pub payload_crc: u32,
}

/// Bytes that a payload takes on the disk with its header and padding.
pub(crate) fn framed_bytes(payload_bytes: u64) -> u64 {
    (FRAME_HEADER_BYTES + payload_bytes).next_multiple_of(FRAME_ALIGN)
}

impl FrameHeader {
    /// The header of a payload without a position.
    pub fn of(stream: u32, epoch: u64, payload: &[u8]) -> Self {
        Self {
            payload_bytes: payload.len() as u32,
            stream,
            position: Position::ZERO,
            epoch,
            synced: Position::ZERO,
            payload_crc: crc32c::crc32c(payload),
        }
    }

    /// The header of the frame that stands for the lost one at `position`.
    pub fn torn(position: Position) -> Self {
        Self { position, ..Self::of(TORN_STREAM, 0, &[]) }
    }

    /// Bytes of the whole frame on the disk.
    pub(crate) fn frame_bytes(&self) -> u64 {
        framed_bytes(u64::from(self.payload_bytes))
    }

    /// Encodes all but the salted checksum, which `seal` adds when the segment is known.
    fn encode(&self) -> [u8; HEADER] {
        let mut out = [0; HEADER];
        out[0..4].copy_from_slice(&self.payload_bytes.to_le_bytes());
        out[4..8].copy_from_slice(&self.stream.to_le_bytes());
        out[8..16].copy_from_slice(&self.position.0.to_le_bytes());
        out[16..24].copy_from_slice(&self.epoch.to_le_bytes());
        out[24..32].copy_from_slice(&self.synced.0.to_le_bytes());
        out[32..36].copy_from_slice(&self.payload_crc.to_le_bytes());
        out
    }

    /// Reads a header that is possible, and whose checksum is right under `salt`. The checksum
    /// comes last: a replay tries each eighth byte of the old frames in a recycled file.
    #[inline]
    pub(crate) fn decode_if(
        bytes: &[u8],
        salt: u64,
        is_possible: impl Fn(&Self) -> bool,
    ) -> Option<Self> {
        let bytes: &[u8; HEADER] = bytes.get(..HEADER)?.try_into().ok()?;
        let header = Self::decode_unchecked(bytes);
        let is_possible = header.position > Position::ZERO && is_possible(&header);
        (is_possible && header_crc(bytes, salt) == u32_at(bytes, 36)).then_some(header)
    }

    #[inline]
    fn decode_unchecked(bytes: &[u8; HEADER]) -> Self {
        Self {
            payload_bytes: u32_at(bytes, 0),
            stream: u32_at(bytes, 4),
            position: Position(u64_at(bytes, 8)),
            epoch: u64_at(bytes, 16),
            synced: Position(u64_at(bytes, 24)),
            payload_crc: u32_at(bytes, 32),
        }
    }

    /// Whether the payload has the length and checksum of the header.
    pub fn matches(&self, payload: &[u8]) -> bool {
        if payload.len() as u64 != u64::from(self.payload_bytes) {
            return false;
        }
        if crate::planted!("accept-wrong-checksum") {
            return true;
        }
        crc32c::crc32c(payload) == self.payload_crc
    }
}

/// Appends an unsealed frame to a buffer whose length is a multiple of [`FRAME_ALIGN`].
pub(crate) fn append_frame(buffer: &mut Vec<u8>, header: &FrameHeader, payload: &[u8]) {
    debug_assert_eq!(buffer.len() as u64 % FRAME_ALIGN, 0);
    buffer.extend_from_slice(&header.encode());
    buffer.extend_from_slice(payload);
    buffer.resize(buffer.len().next_multiple_of(FRAME_ALIGN as usize), 0);
}

/// Sets `synced` and the salted checksum of every frame in a group made by `append_frame`.
pub(crate) fn seal(group: &mut [u8], salt: u64, synced: Position) {
    let mut rest = group;
    while rest.len() >= HEADER {
        let bytes = framed_bytes(u64::from(u32_at(rest, 0))) as usize;
        rest[24..32].copy_from_slice(&synced.0.to_le_bytes());
        let crc = header_crc(&rest[..HEADER], salt);
        rest[36..40].copy_from_slice(&crc.to_le_bytes());
        rest = &mut rest[bytes..];
    }
    debug_assert!(rest.is_empty(), "a group is whole frames");
}

fn header_crc(header: &[u8], salt: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), &header[..36])
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes make a u32"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes make a u64"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_has_these_bytes() {
        // CRC-32C of "hello".
        let payload_crc = 0x9a71_bb4c;
        assert_eq!(crc32c::crc32c(b"hello"), payload_crc);
        let header = FrameHeader {
            payload_bytes: 5,
            stream: 3,
            position: Position(9),
            epoch: 0x0a0b,
            synced: Position::ZERO,
            payload_crc,
        };
        let mut group = Vec::new();
        append_frame(&mut group, &header, b"hello");
        seal(&mut group, 0x0102, Position(8));
        let golden = [
            5, 0, 0, 0, 3, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0x0b, 0x0a, 0, 0, 0, 0, 0, 0, 8, 0, 0,
            0, 0, 0, 0, 0, 0x4c, 0xbb, 0x71, 0x9a, 0, 0, 0, 0, b'h', b'e', b'l', b'l', b'o', 0, 0,
            0,
        ];
        assert_eq!(group[..36], golden[..36]);
        assert_eq!(group[40..], golden[40..]);
        let salted = crc32c::crc32c(&[&[2, 1, 0, 0, 0, 0, 0, 0], &group[..36]].concat());
        assert_eq!(u32_at(&group, 36), salted);
        let decoded = FrameHeader::decode_if(&group, 0x0102, |_| true).unwrap();
        assert_eq!(decoded, FrameHeader { synced: Position(8), ..header });
        assert_eq!(FrameHeader::decode_if(&group, 0x0103, |_| true), None, "another salt");
    }
}
