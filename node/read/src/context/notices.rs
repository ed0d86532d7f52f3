//! Why a result may be incomplete or inexact, and what each kind of reader does about it. See
//! ADR 0054.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use proto::codes::Code;

/// Most notices of one kind that a query keeps. Each of its pieces may word one differently.
const OF_A_KIND_MAX: usize = 8;
/// Clients look for these words.
const INCOMPLETE: &str = "the answer may be incomplete";
/// Ends an error that the request could have turned into a warning. The web UI and the commands
/// look for the name of the parameter.
pub const PARTIAL_HINT: &str = "To get the result with a warning, set partial_response=true";
const COARSER: &str = "raw samples may be gone for some of the time";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Notice {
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
    /// These values of a replica label name shards, and not the servers of an HA pair. Their
    /// samples look like copies, as of a target that both scrape.
    ShardsAgree { label: String, values: [String; 2] },
    /// The same, but their samples differ, as do the parts of a recorded sum.
    ShardsMerged { label: String, values: [String; 2] },
    /// A counter would show a false reset or jump where an export changes its server.
    ServersDisagree { series: String },
    /// Series differ only in this label, which the blocks of another system add.
    SplitByLabel { label: String },
    /// The same for a sent tenant label that names the series' own tenant.
    SplitByTenant { label: String },
    /// A cluster that has stopped has left rules or deletions in the directory of the bucket.
    NotRestored { cluster: String },
    /// A shortened retention rule hides samples, and can still be withdrawn.
    PendingCutoff { tenant: String },
    /// A shortened retention has expired whole blocks, which are not deleted yet.
    BlocksCutOff { tenant: String },
    /// Two series differ only in a sent tenant label that names their own tenant, which is dropped.
    OwnNameMerged { label: String, agrees: bool },
}

/// Who reads. The order is that of the columns of [`effects`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReaderKind {
    /// PromQL and lookups over HTTP.
    Query,
    /// The same for a client that ignores warnings, such as Grafana's alert rules or KEDA. It would
    /// also act on a mistyped retention, of which a query only warns.
    Unattended,
    /// A warning becomes the rule's last error.
    Rule,
    /// A warning stops the command, unless it has `--allow-missing-data`.
    Backfill,
    /// `granary export`. A warning stops the command, unless a flag allows it.
    Export,
    /// Its response has no place for a warning.
    RemoteRead,
    /// Nor has this one.
    Federation,
    StoreApi,
    /// A call that refuses partial responses, for which Thanos makes an error of any warning.
    StrictStoreApi,
    /// The node's own checks and previews. They do not count as reads.
    Maintenance,
}

impl ReaderKind {
    /// Whether `partial_response=true` turns all errors of its column into warnings.
    pub fn has_choice(self) -> bool {
        matches!(self, ReaderKind::Query | ReaderKind::Unattended)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeEffect {
    /// The reader's data is right all the same, or it never gets this notice.
    Ignore,
    /// Unlike a warning, an info lets caches keep the response.
    Inform,
    Warn,
    Fail,
    /// The stage that would raise the notice gives this reader the right data instead.
    Avoid,
}

/// A result that is known to be wrong is an error. A reader that cannot carry a warning must get
/// right data or an error.
#[rustfmt::skip]
fn effects(notice: &Notice) -> [NoticeEffect; 10] {
    use Notice::*;
    use NoticeEffect::{Avoid as Fix, Fail, Ignore as No, Inform as Info, Warn};
    match notice {
        // These take effect in their read; see `ReadContext::accept_missing`.
        Incomplete(_) | AlternatingEndpoint { .. } => [No; 10],
        EndpointLeftOut { .. } => [Warn; 10],
        //                           Query Unatt Rule  Backf Expor Remot Feder Store Stric Maint
        Downsampled =>              [Info, Info, No,   Warn, No,   No,   No,   No,   No,   No],
        Coarser { .. } =>           [Info, Info, No,   Warn, Warn, No,   No,   Warn, No,   No],
        CoarserForCluster =>        [No,   No,   No,   No,   No,   No,   No,   Warn, Fail, No],
        CoarserAtEndpoint { .. } => [Info, Info, No,   Warn, Warn, No,   No,   No,   No,   No],
        NeedsRaw =>                 [Fail, Fail, Warn, Warn, No,   No,   No,   No,   No,   No],
        ShortRange { .. } =>        [Fail, Fail, Warn, Warn, No,   No,   No,   No,   No,   No],
        Conflict =>                 [Fail, Fail, Warn, Warn, Warn, Fail, Fail, Warn, Fail, No],
        FalseReset =>               [Fail, Fail, Warn, Warn, Fail, Fail, Fail, Warn, Fail, No],
        LostWindows =>              [Fail, Fail, Warn, Warn, Fail, Fail, Fail, Warn, Fail, No],
        OnlyMeans =>                [Fail, Fail, Warn, Warn, Fail, Fail, Fail, Warn, Fail, No],
        OwnNameMerged { agrees: true, .. } |
        ShardsAgree { .. } =>       [Warn, Fail, Warn, Warn, Warn, Fail, Fail, Warn, Fail, No],
        OwnNameMerged { agrees: false, .. } |
        ShardsMerged { .. } =>      [Fail, Fail, Warn, Warn, Warn, Fail, Fail, Warn, Fail, No],
        NotRestored { .. } =>       [Fail, Fail, Warn, Warn, Warn, Fail, Fail, Warn, Fail, No],
        // The operator has asked for a shorter retention.
        PendingCutoff { .. } =>     [Warn, Fix,  Fix,  Fix,  Fix,  Fix,  Fix,  Warn, Fix,  Fix],
        BlocksCutOff { .. } =>      [Warn, Fail, Fail, Warn, Warn, Fail, No,   Warn, Fail, No],
        // Readers that say that they compute rates get a continuous counter.
        ServersDisagree { .. } =>   [No,   No,   No,   No,   Warn, No,   No,   No,   No,   No],
        // These are guesses about the senders. Each series has the samples that were sent.
        NotDeduplicated { .. } =>   [Warn, Warn, No,   No,   No,   No,   No,   No,   No,   No],
        InterleavedSenders =>       [Warn, Warn, Warn, Warn, No,   No,   No,   No,   No,   No],
        SplitByLabel { .. } =>      [Warn, Warn, Warn, Warn, No,   No,   No,   Warn, No,   No],
        SplitByTenant { .. } =>     [Warn, Warn, No,   No,   No,   No,   No,   Warn, No,   No],
    }
}

impl Notice {
    pub(crate) fn effect(&self, reader: ReaderKind) -> NoticeEffect {
        effects(self)[reader as usize]
    }

    /// A read that fails for missing data may be tried again in another way.
    pub fn is_missing_data(&self) -> bool {
        matches!(self, Notice::Incomplete(_) | Notice::AlternatingEndpoint { .. })
    }

    /// Whether raw samples are gone for some of the time.
    pub fn is_coarser(&self) -> bool {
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
                 data is left for some of the time; apply rate or increase directly to a counter, \
                 and use avg_over_time instead of integral",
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
            Notice::ShardsAgree { label, values: [first, second] } => write!(
                f,
                "shards are merged as if they were an HA pair, and their values agree: series of \
                 {first} and {second} differ only in {label}, so only one of them counts; give \
                 each shard an external label of its own. dedup=false reads them apart"
            ),
            Notice::ShardsMerged { label, values: [first, second] } => write!(
                f,
                "shards are merged as if they were an HA pair: series of {first} and {second} \
                 differ only in {label}, so only one of them counts; give each shard an external \
                 label of its own. dedup=false reads them apart"
            ),
            Notice::OwnNameMerged { label, .. } => write!(
                f,
                "two series are merged, so only one of them counts: they differ only in a {label} \
                 that names their own tenant, which is dropped; give their senders another label. \
                 tenant_label=true reads them apart"
            ),
            Notice::ServersDisagree { series } => write!(
                f,
                "rates would be wrong, because two senders disagree on the counter {series}"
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
            Notice::PendingCutoff { tenant } => write!(
                f,
                "older samples are hidden: the retention rules of tenant {tenant} were shortened. \
                 `granary status` shows until when correcting them brings the samples back"
            ),
            Notice::BlocksCutOff { tenant } => write!(
                f,
                "older samples are missing: the retention of tenant {tenant} was shortened. Raise \
                 it to bring them back, or run `granary retention apply` to delete them now"
            ),
        }
    }
}

/// The notices of one query, each once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notices(BTreeSet<Notice>);

impl Notices {
    pub fn add(&mut self, notice: Notice) {
        let of_its_kind = self.iter().filter(|it| discriminant(*it) == discriminant(&notice));
        if of_its_kind.count() < OF_A_KIND_MAX {
            self.0.insert(notice);
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Notice> {
        self.0.iter()
    }

    pub fn retain(&mut self, keeps: impl FnMut(&Notice) -> bool) {
        self.0.retain(keeps);
    }

    pub fn with(
        &self,
        effect: NoticeEffect,
        reader: ReaderKind,
    ) -> impl DoubleEndedIterator<Item = &Notice> {
        self.iter().filter(move |it| it.effect(reader) == effect)
    }

    pub fn write(&self, reader: ReaderKind, warnings: &mut Vec<String>, infos: &mut Vec<String>) {
        for effect in [NoticeEffect::Warn, NoticeEffect::Fail] {
            warnings.extend(self.with(effect, reader).map(Notice::to_string));
        }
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
        use ReaderKind::{RemoteRead, Rule, StrictStoreApi, Unattended};
        for notice in [Notice::Downsampled, Notice::Coarser { found_ms: 300_000, allowed_ms: 0 }] {
            let found = [Unattended, Rule, RemoteRead, StrictStoreApi].map(|it| notice.effect(it));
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
            Vec::from_iter(all.with(NoticeEffect::Fail, ReaderKind::Query)),
            [&Notice::Conflict]
        );
    }

    #[test]
    fn older_clusters_find_their_words() {
        let text = Notice::CoarserForCluster.to_string();
        assert!(text.starts_with("raw samples may be gone for some of the time"), "{text}");
    }
}
