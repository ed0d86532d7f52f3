//! Splits an answer into messages.

use bytes::Bytes;
use prost::Message;
use storage::{Chunk, SeriesChunks};

use crate::read::convert::{chunk_out, series_out};

/// Most series in one message.
pub const MESSAGE_SERIES_MAX: usize = 1024;
/// A message ends once it has this many bytes. A single chunk may exceed it. Writes share the
/// connection, so messages are short.
pub const MESSAGE_BYTES: usize = 512 << 10;
/// Bytes of a series or chunk on the wire, without labels and data.
const ENTRY_BYTES: usize = 48;

/// The messages of an answer, made one by one. A series that does not fit into one message
/// continues in the next.
pub struct Messages {
    series: Box<dyn Iterator<Item = SeriesChunks> + Send>,
    /// A series whose last chunks did not fit.
    rest: Option<(SeriesChunks, std::vec::IntoIter<Chunk>)>,
    has_ended: bool,
}

/// The encoded series of one message.
#[derive(Default)]
pub struct SeriesList {
    pub series: Vec<Bytes>,
    pub is_last: bool,
}

impl Messages {
    /// Messages with these series.
    pub fn new(
        series: impl IntoIterator<Item = SeriesChunks, IntoIter: Send + 'static>,
    ) -> Messages {
        Messages { series: Box::new(series.into_iter()), rest: None, has_ended: false }
    }

    /// Whether the last message was made.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    fn next_series(&mut self) -> Option<(SeriesChunks, std::vec::IntoIter<Chunk>)> {
        self.rest.take().or_else(|| {
            let mut series = self.series.next()?;
            let chunks = std::mem::take(&mut series.chunks).into_iter();
            Some((series, chunks))
        })
    }

    /// Makes the next message.
    pub fn next_series_list(&mut self) -> SeriesList {
        let mut message = SeriesList::default();
        let mut bytes = 0;
        while message.series.len() < MESSAGE_SERIES_MAX && bytes < MESSAGE_BYTES {
            let Some((series, mut chunks)) = self.next_series() else {
                self.has_ended = true;
                return SeriesList { is_last: true, ..message };
            };
            proto::throttle::point();
            let mut out = series_out(&series);
            bytes += out.labels.len() + ENTRY_BYTES;
            while bytes < MESSAGE_BYTES
                && let Some(chunk) = chunks.next()
            {
                bytes += chunk.data.len() + ENTRY_BYTES;
                out.chunks.push(chunk_out(chunk));
            }
            message.series.push(out.encode_to_vec().into());
            if chunks.len() > 0 {
                self.rest = Some((series, chunks));
            }
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::{Labels, SeriesId, TenantName, rpc};

    fn series(name: &str, chunks: usize, bytes: usize) -> SeriesChunks {
        SeriesChunks {
            tenant: TenantName::new("a").unwrap(),
            id: SeriesId(7),
            labels: Labels::from_pairs([("__name__", name)]).unwrap(),
            chunks: (0..chunks)
                .map(|n| Chunk {
                    min_ms: n as i64,
                    max_ms: n as i64,
                    encoding: 1,
                    data: Bytes::from(vec![0; bytes]),
                })
                .collect(),
        }
    }

    fn messages_of(series: Vec<SeriesChunks>) -> Vec<SeriesList> {
        let mut rest = Messages::new(series);
        std::iter::from_fn(|| (!rest.has_ended()).then(|| rest.next_series_list())).collect()
    }

    #[test]
    fn messages_are_bounded_and_lose_nothing() {
        let many: Vec<_> = (0..3000).map(|n| series(&format!("m{n}"), 1, 10)).collect();
        let messages = messages_of(many);
        assert_eq!(messages.iter().map(|m| m.series.len()).sum::<usize>(), 3000);
        assert!(messages.iter().all(|m| m.series.len() <= MESSAGE_SERIES_MAX));
        let (last, others) = messages.split_last().unwrap();
        assert!(last.is_last && others.iter().all(|m| !m.is_last));
    }

    #[test]
    fn a_large_series_is_spread_over_messages() {
        let messages = messages_of(vec![series("m", 10, MESSAGE_BYTES / 2)]);
        assert_eq!(messages.len(), 6);
        let series = messages.into_iter().flat_map(|m| m.series);
        let chunks = series.flat_map(|s| rpc::SeriesChunks::decode(s).unwrap().chunks);
        let times: Vec<i64> = chunks.map(|chunk| chunk.min_ms).collect();
        assert_eq!(times, (0..10).collect::<Vec<_>>());
    }

    #[test]
    fn an_empty_answer_has_one_message() {
        let messages = messages_of(Vec::new());
        assert_eq!(messages.len(), 1);
        assert!(messages[0].is_last);
    }
}
