//! Why a result may be incomplete or inexact, and what each kind of reader does about it. See
//! ADR 0054.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use crate::codes::Code;

/// Most notices of one kind that a query keeps. Each of its pieces may word one differently.
const OF_A_KIND_MAX: usize = 8;
/// Clients look for these words.
const INCOMPLETE: &str = "the answer may be incomplete";
/// Version 0.5 looks for these words.
const COARSER: &str = "raw samples may be gone for some of the time";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Notice {
    /// Nodes, the bucket or an endpoint did not respond in full, for this reason.
    Incomplete(String),
    /// One address leads to different stores, and a call reaches only one of them.
    AlternatingEndpoint { address: String },
    /// An endpoint may have such series or metadata, but is not read.
    EndpointLeftOut { address: String, why: String },
    /// Some data is downsampled, as the reader allows.
    Downsampled,
    /// Some data is downsampled further than the reader allows.
    Coarser { found_ms: i64, allowed_ms: i64 },
    /// The same for another cluster, which takes what it gets for raw samples.
    CoarserForCluster,
    /// An endpoint has sent [`Notice::CoarserForCluster`].
    CoarserAtEndpoint { address: String },
    /// The engine can evaluate the query correctly only on raw samples, which are gone.
    NeedsRaw,
    /// At this resolution a range has too few values for its function.
    ShortRange { found_ms: i64 },
    /// Copies of a downsampled window could not be joined.
    Conflict,
    /// A counter of histograms may count a reset that never happened.
    FalseReset,
    /// A chunk of histograms has counts for more windows than it has values.
    LostWindows,
    /// A reader asked for several aggregates, and gets means in place of all of them.
    OnlyMeans,
    /// Series differ in a default replica label that the flag has replaced.
    NotDeduplicated { label: String },
    /// Two senders with identical labels write to one series.
    InterleavedSenders,
    /// These values of a replica label name shards, and not the servers of an HA pair.
    ShardsMerged { label: String, values: [String; 2] },
    /// The standby of an HA pair has taken over, and its kept requests are being stored.
    Switching,
    /// Series differ only in this label, which the blocks of another system add.
    SplitByLabel { label: String },
    /// The same for a sent tenant label that names the series' own tenant.
    SplitByTenant { label: String },
    /// A cluster that has stopped has left rules or deletions in the directory of the bucket.
    NotRestored { cluster: String },
}

/// The columns of [`Notice::effect`]. A strict reader accepts no partial response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReaderKind {
    Query,
    StrictQuery,
    /// It reads as a strict query does until its group stops waiting.
    Rule,
    /// `--allow-missing-data` lets it accept inexact results.
    Backfill,
    /// Its response has no place for a warning.
    RemoteRead,
    StoreApi,
    /// Thanos makes an error of any warning then.
    StrictStoreApi,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoticeEffect {
    Ignore,
    /// Unlike a warning, an info lets caches keep the response.
    Inform,
    Warn,
    Fail,
}

impl Notice {
    pub(crate) fn effect(&self, reader: ReaderKind) -> NoticeEffect {
        use NoticeEffect::{Fail, Ignore as No, Inform as Info, Warn};
        #[rustfmt::skip]
        let row = match self {
            // Query, strict query, rule, backfill, remote read, StoreAPI, strict StoreAPI.
            Notice::Incomplete(_) =>              [Warn, Fail, Warn, Fail, Fail, Warn, Fail],
            Notice::AlternatingEndpoint { .. } => [Warn, Fail, Warn, Fail, Fail, Warn, Fail],
            Notice::EndpointLeftOut { .. } =>     [No,   No,   No,   No,   No,   No,   No],
            Notice::Downsampled =>                [Info, Info, No,   Fail, No,   No,   No],
            Notice::Coarser { .. } =>             [Info, Info, No,   Fail, No,   Warn, No],
            Notice::CoarserForCluster =>          [No,   No,   No,   No,   No,   Warn, Fail],
            Notice::CoarserAtEndpoint { .. } =>   [Info, Info, No,   Fail, No,   No,   No],
            Notice::NeedsRaw =>                   [Warn, Warn, No,   Fail, No,   No,   No],
            Notice::ShortRange { .. } =>          [Warn, Warn, No,   Fail, No,   No,   No],
            Notice::Conflict =>                   [Warn, Warn, Warn, Fail, No,   Warn, No],
            Notice::FalseReset =>                 [Warn, Warn, Warn, Fail, Fail, Warn, Fail],
            Notice::LostWindows =>                [Warn, Warn, Warn, Fail, Fail, Warn, Fail],
            Notice::OnlyMeans =>                  [Warn, Warn, Warn, Fail, Fail, Warn, Fail],
            Notice::NotDeduplicated { .. } =>     [Warn, Warn, No,   No,   No,   No,   No],
            Notice::InterleavedSenders =>         [Warn, Warn, Warn, Fail, No,   No,   No],
            Notice::ShardsMerged { .. } =>        [Warn, Warn, Warn, Fail, No,   Warn, No],
            Notice::Switching =>                  [Warn, Warn, No,   Fail, No,   Warn, No],
            Notice::SplitByLabel { .. } =>        [Warn, Warn, Warn, Fail, No,   Warn, No],
            Notice::SplitByTenant { .. } =>       [Warn, Warn, No,   No,   No,   Warn, No],
            Notice::NotRestored { .. } =>         [Warn, Warn, No,   Fail, No,   Warn, No],
        };
        row[reader as usize]
    }

    /// Such a notice takes effect in its read, which may then be tried in another way.
    pub(crate) fn is_missing_data(&self) -> bool {
        self.effect(ReaderKind::StrictQuery) == NoticeEffect::Fail
    }

    /// Whether raw samples are gone for some of the time.
    pub(crate) fn is_coarser(&self) -> bool {
        matches!(self, Notice::Coarser { .. } | Notice::CoarserAtEndpoint { .. })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Notice::Incomplete(why) => write!(f, "{INCOMPLETE}: {why}"),
            Notice::AlternatingEndpoint { address } => write!(
                f,
                "{INCOMPLETE}: endpoint {address} leads to different stores, and each call reaches \
                 only one of them; give each store its own address"
            ),
            Notice::EndpointLeftOut { address, why } => write!(f, "endpoint {address} {why}"),
            Notice::Downsampled => f.write_str(
                "the result uses downsampled data and may be approximate. While raw samples are \
                 kept, max_source_resolution=0s is exact",
            ),
            Notice::Coarser { found_ms, allowed_ms } => write!(
                f,
                "{COARSER}: the answer uses data with a resolution of {} s; max_source_resolution \
                 and the range allow {} s",
                found_ms / 1000,
                allowed_ms / 1000
            ),
            Notice::CoarserForCluster => f.write_str(&Code::OnlyDownsampled.tag(format_args!(
                "{COARSER}: other clusters may get only the mean of each downsampled window, so \
                 sums, counts, extremes and rates can be wrong; query this cluster directly"
            ))),
            Notice::CoarserAtEndpoint { address } => {
                write!(f, "{COARSER}: endpoint {address} has sent downsampled data")
            }
            Notice::NeedsRaw => f.write_str(
                "the result may be far off: this query needs raw samples, and only downsampled \
                 data is left for some of the time; apply rate or increase directly to the counter",
            ),
            Notice::ShortRange { found_ms } => write!(
                f,
                "points may be missing or far off: only data with a resolution of {} s is left for \
                 some of the time; use a range of at least three times that, and a subquery step \
                 no shorter than the resolution",
                found_ms / 1000
            ),
            Notice::Conflict => f.write_str(
                "counts, sums and averages may lack samples: a series has overlapping copies that \
                 differ, and downsampled ones cannot be joined. Each window comes from the copy \
                 with the most samples, so a rate can be inexact too. While raw samples are kept, \
                 max_source_resolution=0s is exact",
            ),
            Notice::FalseReset => f.write_str(
                "the rate of a native histogram may be far too high: Thanos has downsampled it \
                 after a reset or a change of its schema, and its blocks can then count resets \
                 that never happened. While raw samples are kept, max_source_resolution=0s is exact",
            ),
            Notice::LostWindows => f.write_str(
                "a native histogram lacks samples: Thanos has lost some of them in downsampling, \
                 as it does when the zero threshold changes. While raw samples are kept, \
                 max_source_resolution=0s is exact",
            ),
            Notice::OnlyMeans => f.write_str(
                "a downsampled series has the mean of each window in place of the requested \
                 aggregates, because its chunks cannot be sent as they are stored. Ask for the \
                 sum, the minimum, the maximum or the counter alone",
            ),
            Notice::NotDeduplicated { label } => write!(
                f,
                "HA pairs may count twice: stored series have the label {label}, but \
                 --query.replica-label replaces the default replica labels and does not name it; \
                 add --query.replica-label={label} to deduplicate them"
            ),
            Notice::InterleavedSenders => f.write_str(
                "rates may be inexact: two senders with identical labels seem to write to the same \
                 series; give each its own value of a replica label (--query.replica-label)",
            ),
            Notice::ShardsMerged { label, values: [first, second] } => write!(
                f,
                "shards are merged as if they were an HA pair: series of {first} and {second} \
                 differ only in {label}, so only one of them counts; give each shard an external \
                 label of its own"
            ),
            Notice::Switching => f.write_str(
                "the newest samples may be missing: an HA pair is changing its elected server; try \
                 again in a few seconds",
            ),
            Notice::SplitByLabel { label } => write!(
                f,
                "series may be split or count twice: some differ only in {label}, an external \
                 label of blocks from another system. If they are the same series, add {label} to \
                 --query.replica-label"
            ),
            Notice::SplitByTenant { label } => write!(
                f,
                "series may be split or count twice: some differ only in {label}, which names \
                 their own tenant. If they are results of Thanos Ruler, adopt its blocks for a \
                 tenant that its rules do not read"
            ),
            Notice::NotRestored { cluster } => write!(
                f,
                "the result may have deleted or uncorrected samples, or lack those of rules: the \
                 cluster {cluster} has left deletions or rules in the bucket. Run `granary cluster \
                 restore {cluster}`, or `granary bucket claim {cluster}` to give up its rules"
            ),
        }
    }
}

/// The notices of one query, each once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notices(BTreeSet<Notice>);

impl Notices {
    pub(crate) fn add(&mut self, notice: Notice) {
        let of_its_kind = self.iter().filter(|it| discriminant(*it) == discriminant(&notice));
        if !self.contains(&notice) && of_its_kind.count() < OF_A_KIND_MAX {
            self.0.insert(notice);
        }
    }

    pub(crate) fn contains(&self, notice: &Notice) -> bool {
        self.0.contains(notice)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Notice> {
        self.0.iter()
    }

    pub(crate) fn retain(&mut self, keeps: impl FnMut(&Notice) -> bool) {
        self.0.retain(keeps);
    }

    /// Those that have yet to take this effect. Missing data is in the warnings of its read.
    pub(crate) fn with(
        &self,
        effect: NoticeEffect,
        reader: ReaderKind,
    ) -> impl DoubleEndedIterator<Item = &Notice> {
        self.iter().filter(move |it| it.effect(reader) == effect && !it.is_missing_data())
    }

    pub(crate) fn write(
        &self,
        reader: ReaderKind,
        warnings: &mut Vec<String>,
        infos: &mut Vec<String>,
    ) {
        warnings.extend(self.with(NoticeEffect::Warn, reader).map(Notice::to_string));
        infos.extend(self.with(NoticeEffect::Inform, reader).map(Notice::to_string));
    }
}

impl FromIterator<Notice> for Notices {
    fn from_iter<I: IntoIterator<Item = Notice>>(notices: I) -> Notices {
        let mut all = Notices::default();
        notices.into_iter().for_each(|notice| all.add(notice));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downsampled_data_fails_and_warns_no_strict_reader() {
        use ReaderKind::{RemoteRead, Rule, StrictQuery, StrictStoreApi};
        for notice in [Notice::Downsampled, Notice::Coarser { found_ms: 300_000, allowed_ms: 0 }] {
            let found = [StrictQuery, Rule, RemoteRead, StrictStoreApi].map(|it| notice.effect(it));
            assert_eq!(
                found,
                [
                    NoticeEffect::Inform,
                    NoticeEffect::Ignore,
                    NoticeEffect::Ignore,
                    NoticeEffect::Ignore
                ]
            );
        }
    }

    #[test]
    fn many_notices_of_one_kind_do_not_displace_another() {
        let many = (0..100).map(|piece| Notice::Incomplete(format!("piece {piece}")));
        let all = Notices::from_iter(many.chain([Notice::Conflict, Notice::Conflict]));
        assert_eq!(all.iter().count(), OF_A_KIND_MAX + 1);
        assert_eq!(
            Vec::from_iter(all.with(NoticeEffect::Warn, ReaderKind::Query)),
            [&Notice::Conflict]
        );
    }

    #[test]
    fn older_clusters_find_their_words() {
        let text = Notice::CoarserForCluster.to_string();
        assert!(text.starts_with("raw samples may be gone for some of the time"), "{text}");
    }
}
