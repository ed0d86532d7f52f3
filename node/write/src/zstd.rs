//! Decompresses a body with zstd, within the limits on its size.

use std::fmt::Display;
use std::io::Read;

use ruzstd::decoding::StreamingDecoder;

use super::WriteError;

/// How every frame begins. No body in snappy's block format does.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The decoder holds back up to a window of its output before the limits can count it. Senders use
/// at most this much unless their body is larger.
const WINDOW_BYTES: usize = 8 << 20;
const STEP_BYTES: usize = 64 << 10;
/// Senders make one frame. Each costs a new decoder, however little it holds.
const FRAMES_MAX: usize = 1_000;

pub(super) fn is_zstd(body: &[u8]) -> bool {
    body.starts_with(&MAGIC)
}

/// `reserve` is told of further bytes before they are kept, and its error ends the work.
/// `bytes_max` is the size at which it fails at the latest.
pub(super) fn decompress(
    mut body: &[u8],
    bytes_max: usize,
    mut reserve: impl FnMut(usize) -> Result<(), WriteError>,
) -> Result<Vec<u8>, WriteError> {
    let mut plain = Vec::new();
    let mut step = vec![0; STEP_BYTES];
    let window_bytes = bytes_max.max(WINDOW_BYTES) as u64;
    for _ in 0..FRAMES_MAX {
        let frame = StreamingDecoder::new_with_max_window_size(&mut body, window_bytes);
        let mut frame = frame.map_err(invalid)?;
        while let read @ 1.. = frame.read(&mut step).map_err(invalid)? {
            reserve(read)?;
            plain.extend_from_slice(&step[..read]);
        }
        let decoder = frame.into_frame_decoder();
        let sent = decoder.get_checksum_from_data();
        if sent.is_some() && sent != decoder.get_calculated_checksum() {
            return Err(invalid("its checksum is wrong"));
        }
        if body.is_empty() {
            return Ok(plain);
        }
    }
    Err(invalid(format_args!("it has more than {FRAMES_MAX} frames")))
}

fn invalid(error: impl Display) -> WriteError {
    WriteError::Invalid(format!(
        "the body is not zstd with a window within --receive.decoded-bytes-max: {error}"
    ))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    fn within(body: &[u8], bytes_max: usize) -> Result<Vec<u8>, WriteError> {
        let mut left = bytes_max;
        decompress(body, bytes_max, |bytes| {
            left = left.checked_sub(bytes).ok_or(WriteError::too_large(String::new()))?;
            Ok(())
        })
    }

    #[test]
    fn a_bomb_ends_at_the_limit_and_a_huge_window_at_once() {
        // 100,000 blocks that each repeat one byte 131,072 times.
        let blocks = [0x02, 0x00, 0x10, b'x'].repeat(100_000);
        let [small, huge] = [0x38, 0xa0].map(|window| [&MAGIC[..], &[0, window], &blocks].concat());
        assert_eq!(within(&small, 1 << 20), Err(WriteError::too_large(String::new())));
        assert!(matches!(within(&huge, 1 << 20), Err(WriteError::Invalid(_))));
    }

    proptest! {
        #[test]
        fn frames_come_back_whole_and_damaged_ones_never_give_other_bytes(
            frames in vec(vec(0..4u8, 1..3_000), 1..3), at: prop::sample::Index, bit in 0..8u8,
        ) {
            let packed =
                frames.iter().map(|it| compress_to_vec(&it[..], CompressionLevel::Fastest));
            let mut body = Vec::from_iter(packed).concat();
            prop_assert!(is_zstd(&body));
            prop_assert_eq!(within(&body, 1 << 20), Ok(frames.concat()));
            prop_assert!(within(&body[..body.len() - 1], 1 << 20).is_err());
            let at = at.index(body.len());
            body[at] ^= 1 << bit;
            prop_assert!(within(&body, 1 << 20).into_iter().all(|plain| plain == frames.concat()));
        }
    }
}
