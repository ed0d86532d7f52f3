//! Decodes the frames of a remote read response.

use bytes::{Buf, Bytes};
use prost::Message;
use proto::Labels;
use proto::remote_read::ChunkedReadResponse;
use proto::varint::take_uvarint;
use storage::Chunk;

const DAMAGED: &str = "the node's response is damaged";

/// The series of a response. A long one has several frames in a row.
pub(super) struct Frames {
    rest: Bytes,
    ahead: Option<(Labels, Vec<Chunk>)>,
}

impl Frames {
    pub(super) fn new(body: Bytes) -> Frames {
        Frames { rest: body, ahead: None }
    }

    pub(super) fn next_series(&mut self) -> Result<Option<(Labels, Vec<Chunk>)>, String> {
        while !self.rest.is_empty() {
            let (labels, chunks) = self.frame().ok_or(DAMAGED)?;
            match &mut self.ahead {
                Some((own, all)) if *own == labels => all.extend(chunks),
                Some(_) => return Ok(self.ahead.replace((labels, chunks))),
                None => self.ahead = Some((labels, chunks)),
            }
        }
        Ok(self.ahead.take())
    }

    fn frame(&mut self) -> Option<(Labels, Vec<Chunk>)> {
        let mut rest = &self.rest[..];
        let length = usize::try_from(take_uvarint(&mut rest)?).ok()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        if crc32c::crc32c(rest.get(..length)?) != u32::from_be_bytes(*checksum) {
            return None;
        }
        self.rest.advance(self.rest.len() - rest.len());
        let frame = ChunkedReadResponse::decode(self.rest.split_to(length)).ok()?;
        let [series] = frame.chunked_series.try_into().ok()?;
        let labels = Labels::from_pairs(series.labels.iter().map(|it| (&it.name, &it.value)));
        let chunks = series.chunks.into_iter().map(|chunk| {
            let encoding = u8::try_from(chunk.r#type).ok()?;
            let (min_ms, max_ms) = (chunk.min_time_ms, chunk.max_time_ms);
            Some(Chunk { min_ms, max_ms, encoding, data: chunk.data })
        });
        Some((labels.ok()?, chunks.collect::<Option<_>>()?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::remote_read::{self as pb, ChunkedSeries};
    use proto::varint::put_uvarint;

    use super::*;

    fn body(metrics: &[&str]) -> Vec<u8> {
        let mut body = Vec::new();
        for metric in metrics {
            let labels = vec![pb::Label { name: "__name__".into(), value: (*metric).into() }];
            let series = ChunkedSeries { labels, chunks: vec![pb::Chunk::default()] };
            let frame = ChunkedReadResponse { chunked_series: vec![series], query_index: 0 };
            let message = frame.encode_to_vec();
            put_uvarint(&mut body, message.len() as u64);
            body.extend(crc32c::crc32c(&message).to_be_bytes());
            body.extend(message);
        }
        body
    }

    fn chunk_counts(body: Vec<u8>) -> Result<Vec<usize>, String> {
        let mut frames = Frames::new(body.into());
        let all = std::iter::from_fn(|| frames.next_series().transpose());
        all.map(|series| Ok(series?.1.len())).collect()
    }

    #[test]
    fn the_frames_of_a_series_are_joined() {
        assert_eq!(chunk_counts(body(&["a", "a", "b", "c", "c"])), Ok(vec![2, 1, 2]));
    }

    proptest! {
        #[test]
        fn a_changed_byte_is_an_error(at in 0..40_usize, change in 1..=u8::MAX) {
            let mut body = body(&["a", "b"]);
            body[at] ^= change;
            prop_assert!(chunk_counts(body).is_err());
        }
    }
}
