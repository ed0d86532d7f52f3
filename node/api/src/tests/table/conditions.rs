//! The rows of the table: a node in each condition.
//!
//! Tenant `a` has two series. Conditions affect `m_early`, whose sample is a minute before
//! midnight. They leave `m_late` alone, whose sample is a minute after it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster::state::{Cutoffs, REVISION_LABEL, RetentionRule, SeriesDeletion};
use cluster::{ClusterState, WallClock};
use config::QueryConfig;
use journal::Blocking;
use proto::tombstones::{Tombstone, Tombstones};
use proto::{Matcher, NodeId, TenantName};
use read::context::{
    Admission, BucketReader, BucketShare, Completeness, Notice, ReadError, TenantScope, TimeRange,
};
use read::evaluation::{Querier, QueryParts, ResultCache};
use serde_json::json;
use storage::changes::{ChangeLog, Changed};
use storage::erase::TenantTombstones;
use storage::{PackedSeries, Selection};
use telemetry::tracking::Question;
use tenants::label_policy::{Allowed, LabelPolicy};
use ulid::Ulid;

use crate::fakes::{FakeRemotes, FakeReplica, FakeViews, sources};

const DAY_MS: i64 = 86_400_000;
const MIDNIGHT_MS: i64 = 100 * DAY_MS;
pub(super) const NOW_MS: i64 = MIDNIGHT_MS + 120_000;

listed! {
    /// What may change the response to a read.
    Condition {
        Healthy,
        NodeDown,
        /// It arises only in lookups of metadata, and in previews.
        EndpointLeftOut,
        Downsampled,
        Coarser,
        CoarserForCluster,
        CoarserAtEndpoint,
        NeedsRaw,
        ShortRange,
        Conflict,
        FalseReset,
        LostWindows,
        OnlyMeans,
        NotDeduplicated,
        InterleavedSenders,
        ShardsAgree,
        ShardsMerged,
        ServersDisagree,
        SplitByLabel,
        SplitByTenant,
        NotRestored,
        Deletion,
        Correction,
        FinalCutoff,
        /// The next day of unchanged retention rules, which is pending for a minute.
        DailyCutoff,
        /// That of a shortened retention, which can still be withdrawn.
        PendingCutoff,
        BlocksCutOff,
        AccessPolicy,
        SentTenantLabel,
        NamesMetric,
        ReturnsMetric,
        SelectsEverything,
        IgnoresUsage,
    }
}

/// A node, and what its readers ask it for.
pub(super) struct TableNode {
    pub querier: Arc<Querier>,
    pub selector: &'static str,
    /// The label whose values are looked up, beside the metric name.
    pub label: Option<&'static str>,
    pub policy: Option<LabelPolicy>,
}

/// What a node keeps when its condition changes.
#[derive(Default)]
pub(super) struct Memory {
    pub cache: Option<Arc<ResultCache>>,
    pub changes: Arc<ChangeLog>,
}

impl TableNode {
    pub(super) fn scope() -> TenantScope {
        TenantScope::Only([tenant()].into())
    }

    pub(super) fn counts_as_read(&self, metric: &str) -> bool {
        let tracker = &self.querier.parts.metrics.tracker;
        let mut report = tracker.report(&TableNode::scope(), &Question::Reads).reads;
        report.of_metrics(vec![metric.to_owned()])[0].1.count > 0
    }
}

fn tenant() -> TenantName {
    TenantName::new("a").unwrap()
}

impl Condition {
    /// The peer raises this notice. The tests of the code that detects it have the real cause.
    pub(super) fn injected(self) -> Option<Notice> {
        let label = "l".to_owned();
        Some(match self {
            Condition::EndpointLeftOut => {
                Notice::EndpointLeftOut { address: label.clone(), why: label }
            }
            Condition::Downsampled => Notice::Downsampled,
            Condition::Coarser => Notice::Coarser { found_ms: 300_000, allowed_ms: 0 },
            Condition::CoarserForCluster => Notice::CoarserForCluster,
            Condition::CoarserAtEndpoint => Notice::CoarserAtEndpoint { address: label },
            Condition::NeedsRaw => Notice::NeedsRaw,
            Condition::ShortRange => Notice::ShortRange { found_ms: 300_000 },
            Condition::Conflict => Notice::Conflict,
            Condition::FalseReset => Notice::FalseReset,
            Condition::LostWindows => Notice::LostWindows,
            Condition::OnlyMeans => Notice::OnlyMeans,
            Condition::NotDeduplicated => Notice::NotDeduplicated { label },
            Condition::InterleavedSenders => Notice::InterleavedSenders,
            Condition::ServersDisagree => Notice::ServersDisagree { series: label },
            Condition::SplitByLabel => Notice::SplitByLabel { label },
            Condition::SplitByTenant => Notice::SplitByTenant { label },
            _ => return None,
        })
    }

    pub(super) fn is_about_usage(self) -> bool {
        use Condition::{IgnoresUsage, NamesMetric, ReturnsMetric, SelectsEverything};
        matches!(self, NamesMetric | ReturnsMetric | SelectsEverything | IgnoresUsage)
    }

    /// With `is_split`, the engine divides even a small query into pieces.
    pub(super) fn node(self, is_split: bool) -> TableNode {
        self.node_with(is_split, &Memory::default())
    }

    pub(super) fn node_with(self, is_split: bool, memory: &Memory) -> TableNode {
        let selector = match self {
            Condition::ReturnsMetric => r#"{job="x"}"#,
            Condition::SelectsEverything => r#"{__name__=~".+"}"#,
            Condition::IgnoresUsage => r#"{__name__=~"m_early|m_late", __ignore_usage__=""}"#,
            _ => r#"{__name__=~"m_early|m_late"}"#,
        };
        let allowed = Allowed { tenants: TenantScope::All, matchers: vec![is("late", "1")] };
        let mut querier = Querier::new(self.parts(memory));
        querier.cache = memory.cache.clone();
        TableNode {
            querier: Arc::new(if is_split { querier.splitting_all() } else { querier }),
            selector,
            label: (self == Condition::SentTenantLabel).then_some("exported_tenant_id"),
            policy: (self == Condition::AccessPolicy).then(|| LabelPolicy::of([allowed])),
        }
    }

    fn parts(self, memory: &Memory) -> QueryParts {
        let changes = memory.changes.clone();
        let own = FakeReplica { changes: changes.clone(), ..self.replica() };
        // These come with other samples. The cache must notice all other conditions without that.
        if self.injected().is_some()
            || matches!(
                self,
                Condition::SentTenantLabel | Condition::ShardsAgree | Condition::ShardsMerged
            )
        {
            changes.add(&tenant(), MIDNIGHT_MS..=NOW_MS);
        }
        // With one copy of each sample, a read needs both nodes.
        let mut sources = sources(2, 1, vec![(1, own)]);
        let peer = FakeReplica { notice: self.injected(), changes, ..FakeReplica::default() };
        let peers = [(NodeId(2), peer)].into_iter().filter(|_| self != Condition::NodeDown);
        sources.remote = Arc::new(FakeRemotes(peers.collect()));
        let views = FakeViews::with_state(sources.views.view(), self.state());
        sources.views = Arc::new(FakeViews { tombstones: self.tombstones(), ..views });
        sources.bucket = Some(Arc::new(EmptyBucket(self, memory.changes.clone())));
        QueryParts {
            sources,
            clock: Arc::new(StoppedClock),
            blocking: Blocking::inline(),
            tenant_label: "tenant_id".to_owned(),
            tenant_header: "X-Team".to_owned(),
            settings: QueryConfig {
                replica_labels: vec!["prometheus_replica".to_owned()],
                timeout: Duration::from_secs(60),
                lookback: Duration::from_secs(300),
                samples_max: 1_000_000,
                bytes_max: 8 << 20,
                ..QueryConfig::default()
            },
            admission: Admission::of_queries(2, 8 << 20, 1),
            limits: Arc::default(),
            metrics: Arc::default(),
            workers: query::Workers::one(),
        }
    }

    fn replica(self) -> FakeReplica {
        let early = vec![("__name__", "m_early"), ("early", "1"), ("job", "x")];
        let mut late = vec![("__name__", "m_late"), ("job", "x"), ("late", "1")];
        let mut all = vec![("a", early.clone(), MIDNIGHT_MS - 60_000)];
        match self {
            Condition::Correction => late.push((REVISION_LABEL, "1")),
            Condition::SentTenantLabel => late.push(("tenant_id", "c1")),
            Condition::ShardsAgree | Condition::ShardsMerged => {
                let other = [&late[..], &[("prometheus_replica", "k8s-shard-1-0")]].concat();
                all.push(("a", other, MIDNIGHT_MS + 60_000));
                late.push(("prometheus_replica", "k8s-0"));
            }
            _ => {}
        }
        all.push(("a", late, MIDNIGHT_MS + 60_000));
        all.push(("b", [&early[..], &[("foreign", "1")]].concat(), NOW_MS));
        let mut replica = FakeReplica::default();
        for (tenant, labels, time_ms) in all {
            let differs =
                self == Condition::ShardsMerged && labels.iter().any(|it| it.1 == "k8s-0");
            replica.add(tenant, &labels, &[(time_ms, if differs { 2.0 } else { 1.0 })]);
            replica.add_exemplar(tenant, &labels, time_ms);
        }
        replica
    }
}

fn is(name: &str, value: &str) -> Matcher {
    Matcher::equal(name, value)
}

#[derive(Debug)]
struct StoppedClock;

impl WallClock for StoppedClock {
    fn now_ms(&self) -> i64 {
        NOW_MS
    }
}

impl Condition {
    fn tombstones(self) -> TenantTombstones {
        let matchers = match self {
            Condition::Deletion => vec![is("early", "1")],
            // It replaces all series of the job by those of its revision.
            Condition::Correction => vec![is("job", "x"), is(REVISION_LABEL, "")],
            _ => return TenantTombstones::new(),
        };
        let all = Tombstones::new(vec![Tombstone::new("d", matchers, i64::MIN, NOW_MS)]);
        [(tenant(), Arc::new(all))].into()
    }

    fn state(self) -> Arc<ClusterState> {
        let mut state = json!(ClusterState::default());
        if matches!(self, Condition::Deletion | Condition::Correction) {
            let deletion =
                SeriesDeletion { tenant: tenant().to_string(), ..SeriesDeletion::default() };
            state["series_deletions"] = json!({"tenants": {"a": {"deletions": [deletion]}}});
        }
        let rules = [RetentionRule::new(&[is("job", "x")], Some(7))];
        let [yesterday, today] = [6, 7].map(|days| Cutoffs::at(&rules, NOW_MS + days * DAY_MS));
        let (finals, shorter) = match self {
            Condition::FinalCutoff => (vec![today.clone()], None),
            Condition::DailyCutoff => (vec![yesterday], Some(vec![])),
            Condition::PendingCutoff => (vec![], Some(vec![0])),
            _ => return Arc::new(serde_json::from_value(state).unwrap()),
        };
        let pending = shorter.map(|it| json!({"cutoffs": today, "final_ms": 0, "shorter": it}));
        state["cutoffs"] = json!({"a": {"finals": finals, "pending": pending}});
        Arc::new(serde_json::from_value(state).unwrap())
    }
}

struct EmptyBucket(Condition, Arc<ChangeLog>);

type Selected = Result<(Vec<PackedSeries>, Completeness), ReadError>;

#[async_trait]
impl BucketReader for EmptyBucket {
    fn version(&self) -> u64 {
        0
    }

    fn unrestored_cluster(&self, _: i64) -> Option<String> {
        (self.0 == Condition::NotRestored).then(|| "lost".to_owned())
    }

    fn cut_off_tenant(&self, _: &Selection) -> Option<TenantName> {
        (self.0 == Condition::BlocksCutOff).then(tenant)
    }

    fn changes(&self, selection: &Selection, since: Option<u64>) -> Option<Changed> {
        Some(self.1.since(since, selection))
    }

    fn list_version(&self) -> (i64, u64) {
        (0, 0)
    }

    fn has_lost_list(&self) -> bool {
        false
    }

    fn why_no_queries(&self) -> Option<String> {
        None
    }

    fn pool(&self, _: &Selection, _: BucketShare) -> Option<Blocking> {
        None
    }

    fn times_of(&self, _: &Selection, _: BucketShare) -> Option<TimeRange> {
        None
    }

    fn mixed_sources(&self, _: &Selection) -> BTreeSet<Ulid> {
        BTreeSet::new()
    }

    fn completeness(&self, _: &Selection, _: BucketShare) -> Completeness {
        Completeness::complete()
    }

    async fn select(&self, _: &Selection, _: BucketShare, _: &BTreeSet<Ulid>) -> Selected {
        Ok((Vec::new(), Completeness::complete()))
    }

    async fn select_only(&self, _: &Selection, _: BucketShare, _: &BTreeSet<Ulid>) -> Selected {
        Ok((Vec::new(), Completeness::complete()))
    }

    async fn labels(
        &self,
        _: &str,
        _: &Selection,
        _: BucketShare,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError> {
        Ok((BTreeSet::new(), Completeness::complete()))
    }
}
