//! The file of `--receive.limits-config-file`: Thanos' format, with the names of Mimir beside its
//! own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use config::read_file;
use config::yaml::{self, by_name, count, or_default};
use parking_lot::RwLock;
use proto::TenantName;
use proto::scope::TenantScope;
use serde::Deserialize;
use serde::de::IgnoredAny;
use storage::bucket::compaction::{Retention, Retentions};

use super::blocked_queries::{Blocked, QueryPolicy, milliseconds};
use super::by_tenant::ByTenant;
use super::limits::{LABEL_LIMITS, LabelLimits, TenantLimits};
use super::otlp_file::on_or_off;
use super::pair_settings::PairSettings;
use super::query_limits::{Cores, QueryLimits};
use super::relabel_file::RelabelFile;
use super::retention::{RetentionRules, RetentionSection, TenantRetentions};
use super::rule_limits::{RuleLimits, RulesSection};
use crate::relabel::{RelabelConfigs, Relabeling};

/// Tenants of a node without a limit in the file. Each costs a block in each window.
const TENANTS_MAX: usize = 10_000;

/// The limits of all tenants. They change with their file.
#[derive(Debug, Default)]
pub struct Limits {
    /// The file; empty for none.
    path: PathBuf,
    current: RwLock<Arc<Table>>,
    is_refused: AtomicBool,
    relabel_file: RelabelFile,
    /// `--query.replica-label`, if it is known.
    replica_labels: Option<Vec<String>>,
    /// The labels that queries add to stored series.
    added_labels: Vec<String>,
}

#[derive(Debug, Default)]
struct Table {
    text: String,
    max_tenants: Option<usize>,
    writes: ByTenant<TenantLimits>,
    relabelings: ByTenant<Arc<Relabeling>>,
    pairs: ByTenant<PairSettings>,
    reads: ByTenant<(QueryLimits, QueryPolicy)>,
    retentions: TenantRetentions,
    rules: ByTenant<RuleLimits>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    #[serde(deserialize_with = "or_default")]
    write: WriteLimits,
    #[serde(deserialize_with = "or_default")]
    read: ReadLimits,
    #[serde(deserialize_with = "or_default")]
    retention: RetentionSection,
    #[serde(deserialize_with = "or_default")]
    rules: RulesSection,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReadLimits {
    #[serde(deserialize_with = "or_default")]
    default: ReadEntry,
    #[serde(deserialize_with = "by_name")]
    tenants: BTreeMap<String, ReadEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReadEntry {
    #[serde(deserialize_with = "count")]
    max_concurrent_queries: Option<u64>,
    #[serde(deserialize_with = "count")]
    max_fetched_chunk_bytes_per_query: Option<u64>,
    max_query_cores: Option<Cores>,
    #[serde(deserialize_with = "milliseconds")]
    max_total_query_length: Option<i64>,
    blocked_queries: Option<Vec<Blocked>>,
}

impl ReadEntry {
    /// These settings where the entry has any, and the others elsewhere.
    fn over(self, others: &(QueryLimits, QueryPolicy)) -> (QueryLimits, QueryPolicy) {
        let (limits, policy) = others;
        let own = QueryLimits {
            max_concurrent_queries: self.max_concurrent_queries,
            max_fetched_chunk_bytes_per_query: self.max_fetched_chunk_bytes_per_query,
            max_query_cores: self.max_query_cores,
        };
        let policy = QueryPolicy {
            blocked: self.blocked_queries.map_or_else(|| policy.blocked.clone(), Arc::from),
            length_ms_max: self.max_total_query_length.unwrap_or(policy.length_ms_max),
        };
        (own.over(*limits), policy)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WriteLimits {
    #[serde(deserialize_with = "or_default")]
    global: Global,
    #[serde(deserialize_with = "or_default")]
    default: Entry,
    #[serde(deserialize_with = "by_name")]
    tenants: BTreeMap<String, Entry>,
}

/// Limits of each node. 0 means "no limit".
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Global {
    #[serde(deserialize_with = "count")]
    max_tenants: Option<usize>,
    // With these Thanos limits the requests of a node, and asks another Prometheus for series.
    max_concurrency: Option<IgnoredAny>,
    meta_monitoring_url: Option<IgnoredAny>,
    meta_monitoring_http_client: Option<IgnoredAny>,
    meta_monitoring_limit_query: Option<IgnoredAny>,
}

/// What the file says of a tenant. 0 means "no limit".
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(deserialize_with = "count")]
    head_series_limit: Option<u64>,
    #[serde(deserialize_with = "count")]
    max_global_series_per_metric: Option<u64>,
    #[serde(deserialize_with = "on_or_off")]
    limit_exploding_metrics: Option<bool>,
    metric_relabel_configs: Option<RelabelConfigs>,
    #[serde(deserialize_with = "count")]
    ingestion_rate: Option<u64>,
    #[serde(deserialize_with = "count")]
    ingestion_burst_size: Option<u64>,
    #[serde(deserialize_with = "count")]
    max_label_names_per_series: Option<usize>,
    #[serde(deserialize_with = "count")]
    max_label_name_length: Option<usize>,
    #[serde(deserialize_with = "count")]
    max_label_value_length: Option<usize>,
    #[serde(deserialize_with = "count")]
    max_labels_size_bytes: Option<usize>,
    #[serde(deserialize_with = "count")]
    max_native_histogram_buckets: Option<usize>,
    /// Here 0 means "none", as in Prometheus, Thanos and Mimir.
    #[serde(deserialize_with = "count")]
    max_exemplars: Option<u64>,
    #[serde(deserialize_with = "count")]
    ingestion_tenant_shard_size: Option<usize>,
    #[serde(deserialize_with = "on_or_off")]
    start_timestamps: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    accept_ha_samples: Option<bool>,
    ha_cluster_label: Option<String>,
    ha_replica_label: Option<String>,
    #[serde(deserialize_with = "or_default")]
    request: RequestEntry,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RequestEntry {
    #[serde(deserialize_with = "count")]
    size_bytes_limit: Option<usize>,
    #[serde(deserialize_with = "count")]
    series_limit: Option<usize>,
    #[serde(deserialize_with = "count")]
    samples_limit: Option<usize>,
}

impl Entry {
    fn pairs_over(&self, others: &PairSettings) -> PairSettings {
        let [cluster, replica] =
            [&self.ha_cluster_label, &self.ha_replica_label].map(|it| it.as_deref().map(Arc::from));
        PairSettings {
            is_on: self.accept_ha_samples.unwrap_or(others.is_on),
            cluster_label: cluster.unwrap_or_else(|| others.cluster_label.clone()),
            replica_label: replica.unwrap_or_else(|| others.replica_label.clone()),
        }
    }

    /// These settings where the entry has any, and the others elsewhere.
    fn over(&self, others: &TenantLimits) -> TenantLimits {
        let labels = &others.labels;
        TenantLimits {
            series_max: match self.head_series_limit {
                Some(0) => u64::MAX,
                given => given.unwrap_or(others.series_max),
            },
            rate_max: match self.ingestion_rate {
                Some(0) => u64::MAX,
                given => given.unwrap_or(others.rate_max),
            },
            burst_max: match self.ingestion_burst_size {
                Some(0) => None,
                given => given.or(others.burst_max),
            },
            request_bytes_max: limit(self.request.size_bytes_limit, others.request_bytes_max),
            request_series_max: limit(self.request.series_limit, others.request_series_max),
            request_samples_max: limit(self.request.samples_limit, others.request_samples_max),
            histogram_buckets_max: limit(
                self.max_native_histogram_buckets,
                others.histogram_buckets_max,
            ),
            exemplars_max: self.max_exemplars.unwrap_or(others.exemplars_max),
            start_timestamps: self.start_timestamps.or(others.start_timestamps),
            shard_size: match self.ingestion_tenant_shard_size {
                Some(0) => Some(usize::MAX),
                given => given.or(others.shard_size),
            },
            metric_series_max: (self.max_global_series_per_metric.or(others.metric_series_max))
                .filter(|limit| *limit > 0),
            limits_exploding_metrics: self
                .limit_exploding_metrics
                .unwrap_or(others.limits_exploding_metrics),
            labels: LabelLimits {
                names_max: limit(self.max_label_names_per_series, labels.names_max),
                name_bytes_max: limit(self.max_label_name_length, labels.name_bytes_max),
                value_bytes_max: limit(self.max_label_value_length, labels.value_bytes_max),
                bytes_max: limit(self.max_labels_size_bytes, labels.bytes_max)
                    .min(LABEL_LIMITS.bytes_max),
            },
        }
    }
}

/// A limit of the file, where 0 means none, or else `other`.
pub(super) fn limit(given: Option<usize>, other: usize) -> usize {
    match given {
        Some(0) => usize::MAX,
        given => given.unwrap_or(other),
    }
}

impl Limits {
    /// Limits without a file.
    pub fn fixed(text: &str) -> Result<Limits, String> {
        let limits = Limits::default();
        limits.replace(text.to_owned())?;
        Ok(limits)
    }

    /// Reads the file; without one, the defaults count.
    pub fn open(path: &Path) -> Result<Limits, String> {
        let limits = Limits { path: path.to_owned(), ..Limits::default() };
        limits.reload()?;
        Ok(limits)
    }

    pub fn with_relabel_file(self, relabel_file: RelabelFile) -> Limits {
        Limits { relabel_file, ..self }
    }

    /// From now on, each `ha_replica_label` must be among these labels of `--query.replica-label`.
    pub fn deduplicating(self, replica_labels: &[String]) -> Result<Limits, String> {
        Limits { replica_labels: Some(replica_labels.to_vec()), ..self }.checked()
    }

    /// From now on, no retention rule may match these labels.
    pub fn showing(self, added_labels: Vec<String>) -> Result<Limits, String> {
        Limits { added_labels, ..self }.checked()
    }

    /// What would be wrong with a file that has only these lines.
    pub fn check_lines(&self, lines: &str) -> Result<(), String> {
        self.check_labels(&parse(lines.to_owned())?)
    }

    /// Whether only queries add a label, so that no rule sees it.
    pub fn is_added(&self, label: &str) -> bool {
        self.added_labels.iter().any(|name| name == label)
    }

    fn checked(self) -> Result<Limits, String> {
        self.check_labels(&self.current.read()).map_err(|why| format!("{}: {why}", self.flag()))?;
        Ok(self)
    }

    fn check_labels(&self, table: &Table) -> Result<(), String> {
        table.retentions.check_labels(&self.added_labels)?;
        let of_queries = self.replica_labels.as_deref();
        table.pairs.default.check(of_queries).map_err(|why| format!("write.default: {why}"))?;
        table.pairs.tenants.iter().try_for_each(|(tenant, own)| {
            own.check(of_queries).map_err(|why| format!("tenant {tenant}: {why}"))
        })
    }

    fn flag(&self) -> String {
        format!("--receive.limits-config-file={}", self.path.display())
    }

    pub fn relabel_file(&self) -> &RelabelFile {
        &self.relabel_file
    }

    /// The tenant's `metric_relabel_configs`.
    pub fn relabeling(&self, tenant: &TenantName) -> Arc<Relabeling> {
        self.current.read().relabelings.of(tenant).clone()
    }

    /// Reads the file again; whether it has changed. After an error the old limits stay.
    pub fn reload(&self) -> Result<bool, String> {
        let reloaded = self.read_again();
        self.is_refused.store(reloaded.is_err(), Ordering::Relaxed);
        reloaded
    }

    /// Whether the last reload has failed.
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    fn read_again(&self) -> Result<bool, String> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let flag = self.flag();
        let text = read_file(&self.path).map_err(|e| format!("{flag}: {e}"))?;
        let current = self.current.read().clone();
        // A node may start with an empty file, as Thanos does.
        if text == current.text || text.trim().is_empty() && current.text.is_empty() {
            return Ok(false);
        }
        self.replace(text).map_err(|error| format!("{flag}: {error}"))?;
        Ok(true)
    }

    /// Takes the limits of another text.
    ///
    /// # Errors
    /// What is wrong with it. Then the old limits stay.
    pub fn replace(&self, text: String) -> Result<(), String> {
        let table = parse(text)?;
        self.check_labels(&table)?;
        *self.current.write() = Arc::new(table);
        Ok(())
    }

    /// `max_tenants`: tenants that may have series in the head of a node.
    pub fn tenants_max(&self) -> usize {
        limit(self.current.read().max_tenants, TENANTS_MAX)
    }

    /// The file that counts, as it was read; `None` without one.
    pub fn text(&self) -> Option<String> {
        let text = self.current.read().text.clone();
        (!text.is_empty()).then_some(text)
    }

    pub fn of(&self, tenant: &TenantName) -> TenantLimits {
        *self.current.read().writes.of(tenant)
    }

    /// How a tenant's HA pairs are named, if it has `accept_ha_samples`.
    pub fn of_pairs(&self, tenant: &TenantName) -> Option<PairSettings> {
        Some(self.current.read().pairs.of(tenant)).filter(|own| own.is_on).cloned()
    }

    /// The default `ingestion_tenant_shard_size`, and the tenants that have another one.
    pub fn shard_sizes(&self) -> (Option<usize>, BTreeMap<String, usize>) {
        let writes = &self.current.read().writes;
        let default = writes.default.shard_size;
        let others = writes.tenants.iter().filter(|(_, own)| own.shard_size != default);
        let others = others.filter_map(|(tenant, own)| Some((tenant.to_string(), own.shard_size?)));
        (default, others.collect())
    }

    /// How long the bucket keeps blocks, with the flags' `default`; and a checksum of that.
    pub fn retentions(&self, default: Retention) -> (Retentions, u64) {
        let current = self.current.read();
        (current.retentions.over(default), current.retentions.checksum(default))
    }

    /// That checksum alone.
    pub fn retention_checksum(&self, default: Retention) -> u64 {
        self.current.read().retentions.checksum(default)
    }

    /// The retention rules, and their share of that checksum.
    pub fn retention_rules(&self) -> (Arc<RetentionRules>, u64) {
        let retentions = &self.current.read().retentions;
        (retentions.rules.clone(), retentions.rules_checksum)
    }

    pub fn of_rules(&self, tenant: &TenantName) -> RuleLimits {
        *self.current.read().rules.of(tenant)
    }

    pub fn of_queries(&self, tenant: &TenantName) -> QueryLimits {
        self.current.read().reads.of(tenant).0
    }

    /// What refuses the queries of a reader: the policy of each of its tenants, or the default one
    /// if it may read all.
    pub fn policies(&self, scope: &TenantScope) -> Vec<QueryPolicy> {
        let reads = &self.current.read().reads;
        let own = scope.named().map(|tenant| reads.of(tenant));
        let all = own.chain((*scope == TenantScope::All).then_some(&reads.default));
        all.map(|(_, policy)| policy).filter(|policy| !policy.is_empty()).cloned().collect()
    }
}

fn parse(text: String) -> Result<Table, String> {
    if text.trim().is_empty() {
        return Err(
            "it is empty, as if somebody were writing it: `write: {}` lifts all limits".to_owned()
        );
    }
    let file: File = yaml::document(&text)?;
    let global = file.write.global;
    let of_thanos = [
        global.max_concurrency,
        global.meta_monitoring_url,
        global.meta_monitoring_http_client,
        global.meta_monitoring_limit_query,
    ];
    if of_thanos.iter().any(Option::is_some) {
        tracing::warn!(
            "max_concurrency and meta_monitoring_* in --receive.limits-config-file change nothing"
        );
    }
    let WriteLimits { default, mut tenants, .. } = file.write;
    let own_rules = tenants
        .iter_mut()
        .filter_map(|(name, entry)| Some((name.clone(), entry.metric_relabel_configs.take()?)));
    let mut compiled = BTreeMap::new();
    let default_rules = default.metric_relabel_configs.clone().unwrap_or_default();
    let default_rules = compile(default_rules, "default", &mut compiled)?;
    let relabelings = ByTenant::parse(default_rules, own_rules, |name, configs, _| {
        compile(configs, name, &mut compiled)
    })?;
    let entries = tenants.iter().map(|(name, entry)| (name.clone(), entry));
    let default_pairs = default.pairs_over(&PairSettings::default());
    let pairs =
        ByTenant::parse(default_pairs, entries, |_, entry, default| Ok(entry.pairs_over(default)))?;
    let default = default.over(&TenantLimits::default());
    let writes = ByTenant::parse(default, tenants, |_, entry, default| Ok(entry.over(default)))?;
    let default = file.read.default.over(&Default::default());
    let reads =
        ByTenant::parse(default, file.read.tenants, |_, entry, default| Ok(entry.over(default)))?;
    let max_tenants = global.max_tenants;
    let retentions = file.retention.parse()?;
    let rules = file.rules.parse()?;
    Ok(Table { text, max_tenants, writes, relabelings, pairs, reads, retentions, rules })
}

/// Many tenants may share their rules through a YAML anchor, so equal ones are compiled once.
fn compile(
    configs: RelabelConfigs,
    owner: &str,
    compiled: &mut BTreeMap<RelabelConfigs, Arc<Relabeling>>,
) -> Result<Arc<Relabeling>, String> {
    if let Some(known) = compiled.get(&configs) {
        return Ok(known.clone());
    }
    let rules = configs.clone().compile("series");
    let rules = rules.map_err(|why| format!("metric_relabel_configs of {owner}: {why}"))?;
    Ok(compiled.entry(configs).or_insert(rules.into()).clone())
}

#[cfg(test)]
mod tests;
