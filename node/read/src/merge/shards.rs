//! Finds series in which the merge has treated two shards of a Prometheus as an HA pair.
//!
//! Separating them would be a guess: shards that record a rule each have a part of its result, but
//! shards that scrape the same target have copies. So the reader gets a notice, which says
//! whether their values agree. See ADR 0048. Series that differ only in a dropped tenant label are
//! judged in the same way.

mod agreement;

use std::collections::BTreeMap;

use query::Columns;
use storage::PackedSeries;
use storage::head::ENCODING_EXEMPLARS;
use storage::packed::PackedGroup;

use super::{CopyAt, MergedSeries};
use crate::context::replica_labels::{FIRST_SHARD, shard_of};
use crate::context::{LabelRules, Notice, TimeRange};
use crate::decode::ha_pairs::Server;
use crate::decode::samples::decode;

const RECEIVER_LABEL: &str = "receive_replica";
/// A target that moves to another shard is scraped by both for at most this long.
const HANDOVER_MS_MAX: i64 = 5 * 60_000;
/// After a stale marker, the other server of a pair follows within this time.
const PARTNER_MS_MAX: i64 = 60_000;
/// Values are compared for about a day at a time, which bounds the memory.
const SLICE_MS: u64 = 86_400_000;
const SLICES_MAX: u64 = 64;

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
        (label != RECEIVER_LABEL).then(|| ShardServer { shard: shard_of(value), label, value })
    }

    fn at(self, ms: i64, has_marker: bool) -> ShardSpan<'m> {
        ShardSpan { server: self, start_ms: ms, end_ms: ms, has_marker, step_ms: None }
    }

    fn hidden_in(group: &'m PackedGroup) -> impl Iterator<Item = ShardServer<'m>> {
        group.hidden_labels().iter().filter_map(|(name, value)| ShardServer::of(name, value))
    }
}

/// The server that has these replica labels.
pub(super) fn server(order: u32, labels: &[(String, String)]) -> Server {
    let each = labels.iter().filter_map(|(name, value)| ShardServer::of(name, value));
    let shard = each.filter_map(|server| server.shard.parse().ok()).max().unwrap_or(0);
    Server { order, shard, is_receiver: labels.iter().any(|it| it.0 == RECEIVER_LABEL) }
}

/// Two senders that have one series at the same time.
struct Clash<'m> {
    both: [ShardServer<'m>; 2],
    /// Whether their values agree.
    agrees: bool,
}

/// A time for which one shard has a series without a break.
#[derive(Clone, Copy)]
struct ShardSpan<'m> {
    server: ShardServer<'m>,
    start_ms: i64,
    end_ms: i64,
    has_marker: bool,
    /// The longest distance between its samples so far. It may be that of an hourly rule.
    step_ms: Option<i64>,
}

impl ShardSpan<'_> {
    /// Takes in `next` if that continues it.
    fn absorbs(&mut self, next: &Self) -> bool {
        let gap_ms = self.step_ms.map_or(i64::MAX, |ms| ms.saturating_mul(2).max(HANDOVER_MS_MAX));
        let gap_ms = if self.has_marker { PARTNER_MS_MAX } else { gap_ms };
        let continues = self.server.shard == next.server.shard
            && (self.start_ms..=self.end_ms.saturating_add(gap_ms)).contains(&next.start_ms);
        if continues && next.end_ms >= self.end_ms {
            let step_ms = Some(next.start_ms.saturating_sub(self.end_ms)).filter(|ms| *ms > 0);
            self.step_ms = self.step_ms.max(next.step_ms).max(step_ms);
            (self.end_ms, self.has_marker) = (next.end_ms, next.has_marker);
        }
        continues
    }

    /// Whether the series merely moved from this shard to `next`, where it ends later.
    fn hands_over_to(&self, next: &Self) -> bool {
        let later_ms = next.end_ms.saturating_sub(self.end_ms);
        let is_long_over = later_ms > HANDOVER_MS_MAX;
        // A shard that is removed writes no stale markers. Single samples never overlap.
        let has_lasted = self.end_ms.saturating_sub(self.start_ms) > PARTNER_MS_MAX;
        match self.end_ms.saturating_sub(self.start_ms.max(next.start_ms)) {
            ..0 if has_lasted || is_long_over => true,
            ..=HANDOVER_MS_MAX if has_lasted && !self.has_marker => later_ms > PARTNER_MS_MAX,
            ..=HANDOVER_MS_MAX => self.has_marker && (is_long_over || !next.has_marker),
            _ => false,
        }
    }
}

impl MergedSeries {
    /// Returns a notice if two shards have the same series at the same time. Values that differ in
    /// one series outweigh all that agree.
    pub(super) fn merged_shards(&self, rules: &LabelRules) -> Option<Notice> {
        self.further.first()?;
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
        let clash = self.clash(|copy| {
            let group = self.group(copy);
            let numbers = group.numbers(copy.index as usize).iter();
            let own = numbers.filter_map(|it| servers[copy.part as usize].get(it)).copied();
            own.chain(ShardServer::hidden_in(group)).max()
        });
        clash.map(|Clash { both, agrees }| {
            let label = both[1].label.to_owned();
            let values = both.map(|server| server.value.to_owned());
            match agrees {
                true => Notice::ShardsAgree { label, values },
                false => Notice::ShardsMerged { label, values },
            }
        })
    }

    /// Returns a notice if a series was sent both with and without its own tenant's label at the
    /// same time.
    pub(super) fn merged_own_name(&self, rules: &LabelRules) -> Option<Notice> {
        self.further.first().filter(|_| rules.hides_tenant && !rules.keeps_own_name)?;
        let label = rules.tenant_label.as_str();
        let numbers = Vec::from_iter(self.parts.iter().map(|part| {
            let own = (label, part.groups().first()?.tenant().as_str());
            (0u32..).zip(part.pairs().texts()).find(|it| it.1 == own).map(|it| it.0)
        }));
        numbers.iter().flatten().next()?;
        let clash = self.clash(|copy| {
            let of_series = self.group(copy).numbers(copy.index as usize);
            let has_label = numbers[copy.part as usize].is_some_and(|it| of_series.contains(&it));
            let shard = if has_label { label } else { "" };
            Some(ShardServer { shard, label, value: "" })
        });
        clash.map(|it| Notice::OwnNameMerged { label: label.to_owned(), agrees: it.agrees })
    }

    /// The worst case of two senders in one series. `sender_of` says who has sent a copy.
    fn clash<'m>(
        &self,
        sender_of: impl Fn(CopyAt) -> Option<ShardServer<'m>>,
    ) -> Option<Clash<'m>> {
        let mut agreeing = None;
        for index in (0..self.len()).filter(|at| !self.series[*at].further.is_empty()) {
            proto::throttle::point();
            let copies = self.copies(index).filter_map(|copy| Some((sender_of(copy)?, copy)));
            let copies = Vec::from_iter(copies);
            if copies.iter().all(|it| it.0.shard == copies[0].0.shard) {
                continue;
            }
            let spans = self.shard_spans(&copies);
            let all = spans.array_windows().filter(|[a, b]| a.server.shard != b.server.shard);
            for [one, other] in all.filter(|[a, b]| !a.hands_over_to(b)) {
                let both = [one.server.min(other.server), one.server.max(other.server)];
                if !self.shards_agree(&copies, [one, other]) {
                    return Some(Clash { both, agrees: false });
                }
                agreeing.get_or_insert(Clash { both, agrees: true });
            }
        }
        agreeing
    }

    /// Compares the values where two spans meet. The first one does not end later.
    fn shards_agree(
        &self,
        copies: &[(ShardServer<'_>, CopyAt)],
        both: [&ShardSpan<'_>; 2],
    ) -> bool {
        let begun_ms = both[0].start_ms.max(both[1].start_ms);
        let first_ms = begun_ms.min(both[0].end_ms).saturating_sub(HANDOVER_MS_MAX);
        let last_ms = begun_ms.max(both[0].end_ms).saturating_add(HANDOVER_MS_MAX);
        let length_ms = last_ms.abs_diff(first_ms);
        let slices = (length_ms / SLICE_MS).clamp(1, SLICES_MAX);
        (0..slices).all(|slice| {
            let [start_ms, end_ms] = [slice, slice + 1]
                .map(|at| first_ms.saturating_add_unsigned(length_ms / slices * at));
            let [one, other] = both.map(|span| {
                let own = copies.iter().filter(|it| it.0.shard == span.server.shard);
                let chunks = own.flat_map(|it| self.chunks(it.1));
                let chunks = chunks.filter(|chunk| chunk.encoding != ENCODING_EXEMPLARS);
                agreement::points(chunks, TimeRange { start_ms, end_ms })
            });
            agreement::agree(&one, &other)
        })
    }

    /// In the order of their ends. Only chunks that are near another shard's times are decoded.
    fn shard_spans<'m>(&self, copies: &[(ShardServer<'m>, CopyAt)]) -> Vec<ShardSpan<'m>> {
        let times = Vec::from_iter(copies.iter().filter_map(|(server, copy)| {
            let start_ms = self.chunks(*copy).map(|it| it.min_ms).min()?;
            let end_ms = self.chunks(*copy).map(|it| it.max_ms).max()?;
            Some((server.shard, start_ms.saturating_sub(HANDOVER_MS_MAX), end_ms))
        }));
        let mut spans = Vec::new();
        let mut samples = Columns::default();
        for &(server, copy) in copies {
            for chunk in self.chunks(copy).filter(|chunk| chunk.encoding != ENCODING_EXEMPLARS) {
                samples.clear();
                let is_near =
                    times.iter().any(|it| it.0 != server.shard && chunk.overlaps(it.1, it.2));
                if is_near && decode(chunk, TimeRange::ALWAYS, &mut samples).is_ok() {
                    let each = samples.timestamps.iter().zip(&samples.values);
                    spans.extend(each.map(|(ms, value)| server.at(*ms, proto::is_stale(*value))));
                } else {
                    spans
                        .push(ShardSpan { end_ms: chunk.max_ms, ..server.at(chunk.min_ms, false) });
                }
                spans.dedup_by(|next, last| last.absorbs(next));
            }
        }
        spans.sort_by_key(|span| (span.server.shard, span.start_ms));
        spans.dedup_by(|next, last| last.absorbs(next));
        spans.sort_by_key(|span| span.end_ms);
        spans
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

    /// Each character is a minute, with a digit, a stale marker `x`, or nothing.
    fn series(replica: &str, minutes: &str) -> SeriesChunks {
        let samples = (0..).zip(minutes.chars()).filter(|(_, it)| *it != ' ').map(|(at, it)| {
            (at * 60_000, it.to_digit(10).map_or(f64::from_bits(STALE_NAN_BITS), f64::from))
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
            ("k8s-0", "111x          111", "    111111111x", false),
            ("k8s-0", "111x    111", "    111x", false),
            ("k8s-0", "111x   11111111111", "   111111111111111", true),
            ("k8s-0", "1111          111", "    1111111111", false),
            ("k8s-0", "11111", "   111111", false),
            ("k8s-0", "1               1               1", "        1               1", true),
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

    #[test]
    fn a_series_with_its_own_tenants_label_hides_no_other_series() {
        let rules =
            LabelRules { tenant_label: "team".to_owned(), hides_tenant: true, ..<_>::default() };
        for (value, without, with, expected) in [
            ("a", "1111", "2222", Some(false)),
            ("a", "1111", "1111", Some(true)),
            ("a", "111x", "   222", None),
            ("b", "1111", "2222", None),
        ] {
            let both = [("", without), (value, with)].map(|(value, minutes)| SeriesChunks {
                labels: Labels::from_pairs([("__name__", "m"), ("team", value)]).unwrap(),
                ..series("", minutes)
            });
            let parts = vec![PackedSeries::pack(both)];
            let merged =
                merge(parts, &rules, &mut Interner::default(), Workers::one(), &Arc::default());
            let label = "team".to_owned();
            let expected = expected.map(|agrees| Notice::OwnNameMerged { label, agrees });
            assert_eq!(merged.unwrap().merged_own_name(&rules), expected, "{without} {with}");
        }
    }

    #[test]
    fn a_difference_in_one_series_or_on_one_day_outweighs_all_that_agree() {
        let rules = LabelRules { replica_labels: vec!["replica".to_owned()], ..<_>::default() };
        let days = "1".repeat(3 * 1440);
        let once = format!("{}2{}", &days[..2000], &days[2001..]);
        for (last, do_agree) in [(&days, true), (&once, false)] {
            let all = [("a", "k8s-0", &days), ("b", "k8s-0", last)];
            let others = ["a", "b"].map(|name| (name, "k8s-shard-1-0", &days));
            let all = all.into_iter().chain(others).map(|(name, replica, minutes)| SeriesChunks {
                labels: Labels::from_pairs([("__name__", name), ("replica", replica)]).unwrap(),
                ..series(replica, minutes)
            });
            let parts = vec![PackedSeries::pack(all)];
            let merged =
                merge(parts, &rules, &mut Interner::default(), Workers::one(), &Arc::default());
            let notice = merged.unwrap().merged_shards(&rules).unwrap();
            assert_eq!(matches!(notice, Notice::ShardsAgree { .. }), do_agree, "{notice}");
        }
    }
}
