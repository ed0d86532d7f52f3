//! Splits the response to a select into messages.

use std::collections::VecDeque;

use bytes::Bytes;
use proto::rpc::{Completeness, SelectResponse};
use storage::PackedSeries;
use storage::packed::PackedGroup;

use crate::sources::wire::{put_chunk, put_series};

pub(crate) const MESSAGE_SERIES_MAX: usize = 1024;
/// A message ends once it has this many bytes. A single chunk may exceed it. Writes share the
/// connection, so messages are short.
pub const MESSAGE_BYTES: usize = 512 << 10;

/// The number of groups from which the size of a message is estimated.
const GROUPS_COUNTED: usize = 16;

/// The responses to the selects of one call, in order.
#[derive(Default)]
pub(crate) struct Responses(VecDeque<(SelectMessages, Completeness)>);

impl Responses {
    pub fn push(&mut self, series: Vec<PackedSeries>, completeness: Completeness) {
        self.0.push_back((SelectMessages::of_packed(series), completeness));
    }

    pub fn has_ended(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes one large message, or several small ones.
    pub fn next_messages(&mut self) -> Vec<SelectResponse> {
        let mut made = Vec::new();
        let mut bytes = 0;
        while let Some((messages, _)) = self.0.front_mut().filter(|_| bytes < MESSAGE_BYTES) {
            let SeriesList { series, is_last } = messages.next_series_list();
            bytes += series.iter().map(Bytes::len).sum::<usize>();
            if !is_last {
                made.push(SelectResponse { series, completeness: None });
                break;
            }
            let completeness = self.0.pop_front().map(|(_, completeness)| completeness);
            made.push(SelectResponse { series, completeness });
        }
        made
    }
}

/// Builds the messages of a response one by one. A series may continue in the next message.
pub(crate) struct SelectMessages {
    parts: VecDeque<PackedSeries>,
    /// The position of the next chunk within the first part.
    group: usize,
    series: usize,
    chunk: usize,
    has_ended: bool,
}

#[derive(Default)]
pub(crate) struct SeriesList {
    pub series: Vec<Bytes>,
    pub is_last: bool,
}

impl SelectMessages {
    pub fn of_packed(parts: Vec<PackedSeries>) -> SelectMessages {
        SelectMessages { parts: parts.into(), group: 0, series: 0, chunk: 0, has_ended: false }
    }

    pub fn next_series_list(&mut self) -> SeriesList {
        let groups = self.parts.iter().flat_map(PackedSeries::groups);
        let bytes = groups.take(GROUPS_COUNTED).map(PackedGroup::bytes).sum::<usize>();
        let mut out = Vec::with_capacity(bytes.min(MESSAGE_BYTES) * 9 / 8);
        let mut starts = vec![0];
        while starts.len() <= MESSAGE_SERIES_MAX && out.len() < MESSAGE_BYTES && !self.has_ended {
            proto::throttle::point();
            if self.put_next(&mut out) {
                starts.push(out.len());
            }
        }
        let out = Bytes::from(out);
        let series = starts.array_windows().map(|[start, end]| out.slice(*start..*end)).collect();
        SeriesList { series, is_last: self.has_ended }
    }

    /// Appends the next series with the chunks that fit. Returns `false` if it appended nothing.
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(part) = self.parts.front() else {
            self.has_ended = true;
            return false;
        };
        let Some(group) = part.groups().get(self.group) else {
            self.parts.pop_front();
            self.group = 0;
            return false;
        };
        if self.series == group.len() {
            (self.group, self.series) = (self.group + 1, 0);
            return false;
        }
        put_series(out, part.pairs(), group, self.series);
        for (number, chunk) in group.chunks(self.series).skip(self.chunk).enumerate() {
            // One chunk at least, however long the labels are.
            if number > 0 && out.len() >= MESSAGE_BYTES {
                self.chunk += number;
                return true;
            }
            put_chunk(out, chunk);
        }
        (self.series, self.chunk) = (self.series + 1, 0);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use proto::{Labels, SeriesId, TenantName, rpc};
    use storage::{Chunk, SeriesChunks};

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
        let mut rest = SelectMessages::of_packed(vec![PackedSeries::pack(series)]);
        std::iter::from_fn(|| (!rest.has_ended).then(|| rest.next_series_list())).collect()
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
