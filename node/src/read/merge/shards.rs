//! Finds series in which the merge has treated two shards of a Prometheus as an HA pair.
//!
//! Separating them would be a guess: shards that record a rule each have a part of its result, but
//! shards that scrape the same target have copies. So the reader gets a warning. See ADR 0048.

use std::collections::BTreeMap;

use storage::chunk::{
    ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, HistogramIter, decode_chunk_into,
};
use storage::head::ENCODING_EXEMPLARS;
use storage::packed::PackedGroup;
use storage::{ChunkView, PackedSeries};

use super::{CopyAt, MergedSeries};
use crate::read::context::replica_labels::{FIRST_SHARD, shard_of};
use crate::read::context::{LabelRules, Notice};

/// A target that moves to another shard is scraped by both for at most this long.
const HANDOVER_MS_MAX: i64 = 5 * 60_000;

/// The server that a replica label names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShardServer<'m> {
    shard: &'m str,
    label: &'m str,
    value: &'m str,
}

impl<'m> ShardServer<'m> {
    fn of(label: &'m str, value: &'m str) -> Option<ShardServer<'m>> {
        // Thanos Receive nodes hold copies, even if their names look like those of shards.
        (label != "receive_replica").then(|| ShardServer { shard: shard_of(value), label, value })
    }

    fn hidden_in(group: &'m PackedGroup) -> impl Iterator<Item = ShardServer<'m>> {
        group.hidden_labels().iter().filter_map(|(name, value)| ShardServer::of(name, value))
    }
}

/// The times at which one shard has a series.
struct ShardSpan<'m> {
    server: ShardServer<'m>,
    start_ms: i64,
    last: ChunkView<'m>,
}

impl ShardSpan<'_> {
    /// Whether the series merely moved from this shard to `next`, where it ends later.
    fn hands_over_to(&self, next: &ShardSpan<'_>) -> bool {
        let overlap_ms = self.last.max_ms.saturating_sub(self.start_ms.max(next.start_ms));
        let is_long_over = next.last.max_ms.saturating_sub(self.last.max_ms) > HANDOVER_MS_MAX;
        let are_spans = self.start_ms < self.last.max_ms && next.start_ms < next.last.max_ms;
        match overlap_ms {
            // A shard that is removed writes no stale markers. Single samples never overlap.
            ..0 if is_long_over || are_spans => true,
            ..=HANDOVER_MS_MAX => is_ended(self.last) && (is_long_over || !is_ended(next.last)),
            _ => false,
        }
    }
}

/// Whether the chunk's last sample is a stale marker.
fn is_ended(chunk: ChunkView<'_>) -> bool {
    if [ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM].contains(&chunk.encoding) {
        let samples = HistogramIter::new(chunk.encoding, chunk.data).into_iter().flatten();
        return matches!(samples.map_while(Result::ok).last(), Some((_, None)));
    }
    let mut values = Vec::new();
    let decoded =
        decode_chunk_into(chunk, chunk.max_ms, chunk.max_ms, &mut Vec::new(), &mut values);
    decoded.is_ok() && values.pop().is_some_and(proto::is_stale)
}

impl MergedSeries {
    /// Returns a notice if two shards have the same series at the same time.
    pub(super) fn merged_shards(&self, rules: &LabelRules) -> Option<Notice> {
        if self.further.is_empty() {
            return None;
        }
        // For each part, maps the numbers of its replica label pairs to servers.
        let servers = Vec::from_iter(self.parts.iter().map(|part| {
            let pairs = (0u32..).zip(part.pairs().texts()).filter(|(_, it)| rules.is_replica(it.0));
            BTreeMap::from_iter(pairs.filter_map(|(number, (name, value))| {
                Some((number, ShardServer::of(name, value)?))
            }))
        }));
        let hidden =
            self.parts.iter().flat_map(PackedSeries::groups).flat_map(ShardServer::hidden_in);
        let mut all = servers.iter().flat_map(BTreeMap::values).copied().chain(hidden);
        if all.all(|server| server.shard == FIRST_SHARD) {
            return None;
        }
        let mut spans = Vec::new();
        self.series.iter().filter(|series| !series.further.is_empty()).find_map(|series| {
            proto::throttle::point();
            spans.clear();
            let further = &self.further[series.further.start as usize..series.further.end as usize];
            for copy in further.iter().chain([&series.first]) {
                let group = self.group(*copy);
                let numbers = group.numbers(copy.index as usize).iter();
                let own = numbers.filter_map(|it| servers[copy.part as usize].get(it)).copied();
                if let Some(server) = own.chain(ShardServer::hidden_in(group)).max() {
                    self.extend_spans(&mut spans, *copy, server);
                }
            }
            spans.sort_by_key(|span| span.last.max_ms);
            let [one, other] = spans.array_windows().find(|[a, b]| !a.hands_over_to(b))?;
            let both = [one.server.min(other.server), one.server.max(other.server)];
            let values = both.map(|server| server.value.to_owned());
            Some(Notice::ShardsMerged { label: both[1].label.to_owned(), values })
        })
    }

    fn extend_spans<'m>(
        &'m self,
        spans: &mut Vec<ShardSpan<'m>>,
        copy: CopyAt,
        server: ShardServer<'m>,
    ) {
        for chunk in self.chunks(copy).filter(|chunk| chunk.encoding != ENCODING_EXEMPLARS) {
            let Some(span) = spans.iter_mut().find(|it| it.server.shard == server.shard) else {
                spans.push(ShardSpan { server, start_ms: chunk.min_ms, last: chunk });
                continue;
            };
            span.start_ms = span.start_ms.min(chunk.min_ms);
            span.last = std::cmp::max_by_key(span.last, chunk, |it| it.max_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::{Labels, STALE_NAN_BITS, SeriesId, TenantName};
    use query::{Interner, Workers};
    use storage::SeriesChunks;

    use super::super::merge;
    use super::*;

    /// Each character is a minute, with a sample, a stale marker `x`, or nothing.
    fn series(replica: &str, minutes: &str) -> SeriesChunks {
        let samples = (0..).zip(minutes.chars()).filter(|(_, it)| *it != ' ').map(|(at, it)| {
            (at * 60_000, if it == 'x' { f64::from_bits(STALE_NAN_BITS) } else { 1.0 })
        });
        SeriesChunks {
            tenant: TenantName::new("a").unwrap(),
            id: SeriesId(0),
            labels: Labels::from_pairs([("__name__", "m"), ("replica", replica)]).unwrap(),
            chunks: Vec::from_iter(storage::chunk::encode(samples).unwrap()),
        }
    }

    #[test]
    fn only_shards_that_have_a_series_at_the_same_time_are_named() {
        let rules = LabelRules { replica_labels: vec!["replica".to_owned()], ..<_>::default() };
        for (replica, first, second, warns) in [
            ("k8s-0", "1111", "1111", true),
            ("k8s-0", "1", " 1", true),
            ("k8s-0", "11x", "11x", true),
            ("k8s-0", "1111111x", "1111111111111111", true),
            ("k8s-0", "111x", "  111", false),
            ("k8s-0", "111", "    111111", false),
            ("k8s-0", "111", "   11", false),
            ("k8s-shard-1-1", "1111", "1111", false),
            ("", "1111", "1111", false),
        ] {
            let both = [series(replica, first), series("k8s-shard-1-0", second)];
            let parts = vec![PackedSeries::pack(both)];
            let merged =
                merge(parts, &rules, &mut Interner::default(), Workers::one(), &Arc::default());
            let notice = merged.unwrap().merged_shards(&rules);
            assert_eq!(notice.is_some(), warns, "{replica}: {first:?} and {second:?}");
        }
    }
}
