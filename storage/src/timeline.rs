//! Blocks as an operator sees them: their times and sizes, and spans of many of them.

use std::collections::BTreeMap;

use proto::TenantName;
use serde::Serialize;
use ulid::Ulid;

use crate::block::BlockMeta;

/// Most spans of one resolution.
const SPANS_MAX: usize = 64;
/// A block ends with its last sample, so neighbours are a scrape interval apart. No query sees a
/// gap that is shorter than its default lookback.
const GAP_MS_MAX: i64 = 5 * 60 * 1_000;

pub type Timeline = BTreeMap<TenantName, Vec<BlockSummary>>;

/// Whether a block holds its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BlockState {
    /// It can be read, and stays.
    Ok,
    Marked,
    /// It cannot be read.
    Damaged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    pub ulid: Ulid,
    pub span: Span,
    pub state: BlockState,
}

/// Blocks of one resolution without a gap between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    /// The time that each sample stands for; 0 if they are raw.
    pub resolution_ms: i64,
    pub from_ms: i64,
    /// End, exclusive.
    pub to_ms: i64,
    pub blocks: u64,
    /// Size of their files.
    pub bytes: u64,
    /// Their highest compaction level; 0 if it is unknown.
    pub level: u32,
}

impl BlockSummary {
    pub fn of(meta: &BlockMeta, state: BlockState) -> BlockSummary {
        let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
        let span = Span {
            resolution_ms: meta.resolution_ms(),
            from_ms: meta.min_time,
            to_ms: meta.max_time,
            blocks: 1,
            bytes: files.filter_map(|file| file.size_bytes).fold(0, u64::saturating_add),
            level: meta.compaction.level,
        };
        BlockSummary { ulid: meta.ulid, span, state }
    }
}

impl Span {
    fn join(&mut self, later: &Span) {
        self.to_ms = self.to_ms.max(later.to_ms);
        self.blocks += later.blocks;
        self.bytes = self.bytes.saturating_add(later.bytes);
        self.level = self.level.max(later.level);
    }
}

/// Joins neighbours of one resolution and level. The result is sorted by resolution and time.
pub fn joined(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable_by_key(|span| (span.resolution_ms, span.level, span.from_ms));
    join_where(&mut spans, |earlier, later| {
        (earlier.resolution_ms, earlier.level) == (later.resolution_ms, later.level)
            && later.from_ms <= earlier.to_ms.saturating_add(GAP_MS_MAX)
    });
    spans.sort_unstable_by_key(|span| (span.resolution_ms, span.from_ms, span.level));
    spans.chunk_by(|a, b| a.resolution_ms == b.resolution_ms).flat_map(thinned).collect()
}

/// If the spans are too many, joins those that begin in the same slice of their time.
fn thinned(spans: &[Span]) -> Vec<Span> {
    let mut thinned = spans.to_vec();
    if let [first, .., last] = spans
        && spans.len() > SPANS_MAX
    {
        let slice_ms = last.from_ms.abs_diff(first.from_ms) / SPANS_MAX as u64 + 1;
        join_where(&mut thinned, |earlier, later| {
            earlier.from_ms.abs_diff(first.from_ms) / slice_ms
                == later.from_ms.abs_diff(first.from_ms) / slice_ms
        });
    }
    thinned
}

fn join_where(spans: &mut Vec<Span>, belong_together: impl Fn(&Span, &Span) -> bool) {
    spans.dedup_by(|later, earlier| {
        let joins = belong_together(earlier, later);
        if joins {
            earlier.join(later);
        }
        joins
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn block(resolution_ms: i64, level: u32, hours: std::ops::Range<i64>) -> Span {
        let from_ms = hours.start * HOUR_MS;
        let to_ms = hours.end * HOUR_MS - 15_000;
        Span { resolution_ms, from_ms, to_ms, blocks: 1, bytes: 10, level }
    }

    #[test]
    fn gaps_levels_and_resolutions_end_a_span() {
        let spans = joined(vec![
            block(0, 1, 6..8),
            block(300_000, 2, 0..4),
            block(0, 1, 4..6),
            block(0, 1, 4..5),
            block(0, 2, 0..4),
            block(0, 1, 10..12),
        ]);
        let copies = Span { blocks: 3, bytes: 30, ..block(0, 1, 4..8) };
        assert_eq!(
            spans,
            [block(0, 2, 0..4), copies, block(0, 1, 10..12), block(300_000, 2, 0..4)]
        );
    }

    #[test]
    fn many_spans_become_few_and_keep_their_sums() {
        let mut blocks: Vec<_> = (0..1_000).map(|n| block(0, 1, 2 * n..2 * n + 1)).collect();
        assert_eq!(joined(blocks.clone()).len(), SPANS_MAX);
        blocks.push(Span { from_ms: i64::MIN, to_ms: i64::MAX, ..block(0, 3, 0..1) });
        let spans = joined(blocks);
        assert!(spans.len() <= SPANS_MAX);
        assert_eq!(spans.iter().map(|span| span.blocks).sum::<u64>(), 1_001);
        assert_eq!(spans.iter().map(|span| span.bytes).sum::<u64>(), 10_010);
    }
}
