//! The file of `--receive.limits-config-file`: Thanos' format, with the names of Mimir beside its
//! own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use proto::TenantName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use storage::bucket::compaction::{Retention, Retentions};

use super::blocked_queries::{Blocked, QueryPolicy, milliseconds};
use super::by_tenant::ByTenant;
use super::limits::{LABEL_LIMITS, LabelLimits, TenantLimits, WriteSettings};
use super::otlp_file::on_or_off;
use super::query_limits::{Cores, QueryLimits};
use super::relabel_file::RelabelFile;
use super::retention::{RetentionSection, TenantRetentions};
use super::rule_limits::{RuleLimits, RulesSection};
use crate::config::read_file;
use crate::config::yaml::{self, by_name, count, or_default};
use crate::relabel::{RelabelConfigs, Relabeling};
use crate::scope::TenantScope;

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
}

#[derive(Debug, Default)]
struct Table {
    /// The file as it was read.
    text: String,
    max_tenants: Option<usize>,
    writes: ByTenant<WriteSettings>,
    relabelings: ByTenant<Arc<Relabeling>>,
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
    /// These settings where the entry has any, and the others elsewhere.
    fn over(&self, others: &WriteSettings) -> WriteSettings {
        WriteSettings {
            limits: self.limits_over(&others.limits),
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
        }
    }

    fn limits_over(&self, others: &TenantLimits) -> TenantLimits {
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
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn fixed(text: &str) -> Result<Limits, String> {
        let table = parse(text.to_owned())?;
        Ok(Limits { current: RwLock::new(Arc::new(table)), ..Limits::default() })
    }

    /// Reads the file; without one, the defaults count.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn open(path: &Path) -> Result<Limits, String> {
        let limits = Limits { path: path.to_owned(), ..Limits::default() };
        limits.reload()?;
        Ok(limits)
    }

    /// Adds the relabel rules for all tenants.
    pub(crate) fn with_relabel_file(self, relabel_file: RelabelFile) -> Limits {
        Limits { relabel_file, ..self }
    }

    pub(crate) fn relabel_file(&self) -> &RelabelFile {
        &self.relabel_file
    }

    /// The tenant's `metric_relabel_configs`.
    pub(crate) fn relabeling(&self, tenant: &TenantName) -> Arc<Relabeling> {
        self.current.read().relabelings.of(tenant).clone()
    }

    /// Reads the file again; whether it has changed. After an error the old limits stay.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn reload(&self) -> Result<bool, String> {
        let reloaded = self.read_again();
        self.is_refused.store(reloaded.is_err(), Ordering::Relaxed);
        reloaded
    }

    /// Whether the last reload has failed.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    fn read_again(&self) -> Result<bool, String> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let flag = format!("--receive.limits-config-file={}", self.path.display());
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
        *self.current.write() = Arc::new(parse(text)?);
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

    /// The limits of a tenant.
    pub fn of(&self, tenant: &TenantName) -> TenantLimits {
        self.of_writes(tenant).limits
    }

    /// The limits of a tenant, and its other settings for writes.
    pub(crate) fn of_writes(&self, tenant: &TenantName) -> WriteSettings {
        *self.current.read().writes.of(tenant)
    }

    /// The default `ingestion_tenant_shard_size`, and the tenants that have another one.
    pub(crate) fn shard_sizes(&self) -> (Option<usize>, BTreeMap<String, usize>) {
        let writes = &self.current.read().writes;
        let default = writes.default.shard_size;
        let others = writes.tenants.iter().filter(|(_, own)| own.shard_size != default);
        let others = others.filter_map(|(tenant, own)| Some((tenant.to_string(), own.shard_size?)));
        (default, others.collect())
    }

    /// How long the bucket keeps blocks, with the flags' `default`; and a checksum of that.
    pub(crate) fn retentions(&self, default: Retention) -> (Retentions, u64) {
        let current = self.current.read();
        (current.retentions.over(default), current.retentions.checksum(default))
    }

    /// That checksum alone.
    pub(crate) fn retention_checksum(&self, default: Retention) -> u64 {
        self.current.read().retentions.checksum(default)
    }

    /// The limits of a tenant's rules.
    pub(crate) fn of_rules(&self, tenant: &TenantName) -> RuleLimits {
        *self.current.read().rules.of(tenant)
    }

    /// The limits of a tenant's queries.
    pub fn of_queries(&self, tenant: &TenantName) -> QueryLimits {
        self.current.read().reads.of(tenant).0
    }

    /// What refuses the queries of a reader: the policy of each of its tenants, or the default one
    /// if it may read all.
    pub(crate) fn policies(&self, scope: &TenantScope) -> Vec<QueryPolicy> {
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
    let default = default.over(&WriteSettings::default());
    let writes = ByTenant::parse(default, tenants, |_, entry, default| Ok(entry.over(default)))?;
    let default = file.read.default.over(&Default::default());
    let reads =
        ByTenant::parse(default, file.read.tenants, |_, entry, default| Ok(entry.over(default)))?;
    let max_tenants = global.max_tenants;
    let retentions = file.retention.parse()?;
    let rules = file.rules.parse()?;
    Ok(Table { text, max_tenants, writes, relabelings, reads, retentions, rules })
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
mod tests {
    use super::*;

    fn of(table: &Table, tenant: &str) -> TenantLimits {
        let tenant = TenantName::new(tenant).unwrap();
        table.writes.of(&tenant).limits
    }

    #[test]
    fn a_tenant_has_its_own_limits_and_else_the_default_ones() {
        let table = parse(
            "write:\n  global: {max_concurrency: 30, max_tenants: 5}\n  \
             default: {head_series_limit: 1000, request: {samples_limit: 50}}\n  \
             tenants:\n    a: {head_series_limit: 0, request: {series_limit: 7}}\n    \
             b: {max_label_names_per_series: 30, ingestion_rate: 100}\n"
                .to_owned(),
        );
        let table = table.unwrap();
        assert_eq!((of(&table, "x").series_max, of(&table, "x").request_samples_max), (1000, 50));
        let a = of(&table, "a");
        assert_eq!((a.series_max, a.request_series_max, a.request_samples_max), (u64::MAX, 7, 50));
        let b = of(&table, "b");
        assert_eq!((b.labels.names_max, b.rate_max, b.burst_samples()), (30, 100, 2_000));
        assert_eq!(table.max_tenants, Some(5));
        assert_eq!(Limits::default().tenants_max(), TENANTS_MAX);
        assert_eq!(of(&parse("write: {}".to_owned()).unwrap(), "x"), TenantLimits::default());
    }

    #[test]
    fn files_of_thanos_mean_the_same() {
        let text = "\u{feff}write:\r\n  global:\r\n  default:\r\n    request:\r\n      \
                    size_bytes_limit: 1e+07\r\n  tenants:\r\n    \
                    01: &small {head_series_limit: 1_000, request: }\r\n    \
                    1: {<<: *small, head_series_limit: 2.5e3}\r\n    \
                    no: {<<: *small, ingestion_rate: 5}\r\n    2024.10: *small\r\n    idle:\r\n\
                    read:\r\n  default: {max_fetched_chunk_bytes_per_query: 1e+09}\r\n---\r\n";
        let table = parse(text.to_owned()).unwrap();
        let series =
            ["01", "1", "no", "2024.10", "2024.1", "idle"].map(|t| of(&table, t).series_max);
        assert_eq!(series, [1000, 2500, 1000, 1000, u64::MAX, u64::MAX]);
        assert_eq!(of(&table, "no").rate_max, 5);
        assert_eq!(of(&table, "01").request_bytes_max, 10_000_000);
        assert_eq!(table.reads.default.0.max_fetched_chunk_bytes_per_query, Some(1_000_000_000));
        for text in ["write:", "write:\n  tenants:\n", "read:\n  tenants:\n  default:", "# none"] {
            assert_eq!(
                of(&parse(text.to_owned()).unwrap(), "a"),
                TenantLimits::default(),
                "{text}"
            );
        }
    }

    #[test]
    fn a_tenant_may_override_start_timestamps() {
        let tenants = "tenants: {a: {start_timestamps: off}, b: {}}";
        for (default, inherited) in [("{}", None), ("{start_timestamps: yes}", Some(true))] {
            let limits =
                Limits::fixed(&format!("write: {{default: {default}, {tenants}}}")).unwrap();
            let found = ["a", "b", "c"].map(|t| limits.of_writes(&TenantName::new(t).unwrap()));
            assert_eq!(found.map(|of| of.start_timestamps), [Some(false), inherited, inherited]);
        }
    }

    #[test]
    fn a_shard_size_of_zero_means_all_nodes() {
        let tenants = "{a: {ingestion_tenant_shard_size: 6}, b: {ingestion_tenant_shard_size: 0}}";
        let limits = Limits::fixed(&format!("write: {{tenants: {tenants}}}")).unwrap();
        let expected = [("a".to_owned(), 6), ("b".to_owned(), usize::MAX)];
        assert_eq!(limits.shard_sizes(), (None, expected.into()));
    }

    #[test]
    fn all_tenants_may_share_an_anchor() {
        let mut text = "write:\n  default: &d {head_series_limit: 7}\n  tenants:\n".to_owned();
        for tenant in 0..TENANTS_MAX {
            let entry = if tenant % 2 == 0 { "*d" } else { "{<<: *d}" };
            text += &format!("    t{tenant}: {entry}\n");
        }
        assert_eq!(parse(text).unwrap().writes.tenants.len(), TENANTS_MAX);
    }

    #[test]
    fn an_empty_file_lifts_no_limit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("limits.yml");
        std::fs::write(&path, "\n").unwrap();
        let limits = Limits::open(&path).unwrap();
        std::fs::write(&path, "write: {default: {head_series_limit: 7}}").unwrap();
        assert_eq!(limits.reload(), Ok(true));
        let tenant = TenantName::new("a").unwrap();
        for text in ["", "\n"] {
            std::fs::write(&path, text).unwrap();
            assert!(limits.reload().unwrap_err().contains("empty"));
            assert_eq!(limits.of(&tenant).series_max, 7);
        }
        std::fs::write(&path, "write: {}").unwrap();
        assert_eq!(limits.reload(), Ok(true));
        assert_eq!(limits.of(&tenant), TenantLimits::default());
    }

    #[test]
    fn limits_on_queries_are_a_section_of_their_own() {
        let limits = Limits::fixed(
            "read:\n  default: {max_concurrent_queries: 4}\n  \
             tenants: {a: {max_fetched_chunk_bytes_per_query: 1000}}\n",
        );
        let limits = limits.unwrap();
        for (tenant, bytes) in [("a", Some(1000)), ("b", None)] {
            let found = limits.of_queries(&TenantName::new(tenant).unwrap());
            assert_eq!(found.max_concurrent_queries, Some(4));
            assert_eq!(found.max_fetched_chunk_bytes_per_query, bytes);
        }
    }

    #[test]
    fn unknown_keys_and_tenants_are_named() {
        for (text, part) in [
            ("write: {default: {ingestion_rat: 5}}", "ingestion_rat"),
            ("read: {default: {max_query_cores: -1}}", "give 0.01 to 10000"),
            ("write: {tenants: {a/b: {}}}", "a/b"),
            ("read: {tenants: {a/b: {}}}", "a/b"),
            ("read: {default: {head_series_limit: 5}}", "head_series_limit"),
            ("write: {global: {max_tenant: 5}}", "max_tenant"),
            (
                "write: {tenants: {a: {metric_relabel_configs: [{}]}}}",
                "of a: step 1: its action needs",
            ),
        ] {
            let error = parse(text.to_owned()).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
