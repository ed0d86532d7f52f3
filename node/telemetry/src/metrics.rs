//! The node's metrics, as `/metrics` prints them. Their names begin with `granary_`, except for the
//! standard ones of the process, and end with the unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use proto::TenantName;
use storage::objstore::CountedRequest;
use tokio::time::Instant;

use crate::tracking::Tracker;
use activity::Activity;
use kinds::{bytes, plain, query_seconds, seconds, whole_seconds};
use labeled::{Claim, Labeled};
use tenants::LimitsOf;

mod activity;
mod kinds;
mod labeled;
mod labels;
pub mod placement;
mod process;
mod queries;
mod rules;
mod tenants;

pub use activity::Reason;
pub use labels::{
    ActorLabels, AlertmanagerLabels, CodeLabels, EndpointLabels, FileLabels, HandlerLabels,
    IssuerLabels, KindLabels, ListenerLabels, LiveLabels, PeerLabels, ReplicaLabels, RequestLabels,
    ResultLabels, RingLabels, TenantLabels,
};
pub use labels::{BucketRequestLabels, EvaluationLabels, JobLabels, WorkerLabels};
pub use process::{BudgetLabels, BuildLabels};
pub use tenants::ShownLimits;
pub use tenants::{LimitedMetricLabels, RefusalLabels, StoredLabels};

/// Most tenants with metrics of their own.
const TENANTS_MAX: usize = 1_000;
/// The label of all others.
const OTHER_TENANTS: &str = "<other>";
/// Least time between two log lines about one kind of counted event.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Declares all metrics. An entry makes a field of [`Metrics`], whose documentation is the help
/// text, and registers it.
macro_rules! metrics {
    ($($field:ident: $kind:ty = $register:ident($name:literal, $help:literal);)*) => {
        /// The node's metrics. Counters count where things happen; gauges are set when `/metrics`
        /// is read.
        pub struct Metrics {
            registry: Registry,
            /// The tenants that have a label.
            tenants: Mutex<Labeled>,
            /// When each kind of event was logged last.
            logged: Mutex<BTreeMap<&'static str, Instant>>,
            activity: Mutex<Activity>,
            /// The reasons of all refusals so far.
            reasons: Mutex<BTreeSet<Reason>>,
            limits: OnceLock<LimitsOf>,
            budgets: Mutex<BTreeMap<&'static str, process::Budget>>,
            pub tracker: Arc<Tracker>,
            $(#[doc = $help] pub $field: $kind,)*
        }

        impl Default for Metrics {
            fn default() -> Metrics {
                let mut registry = Registry::default();
                $(let $field = $register(&mut registry, $name, $help);)*
                Metrics {
                    registry,
                    tenants: Mutex::default(),
                    logged: Mutex::default(),
                    activity: Mutex::default(),
                    reasons: Mutex::default(),
                    limits: OnceLock::new(),
                    budgets: Mutex::default(),
                    tracker: Arc::default(),
                    $($field,)*
                }
            }
        }
    };
}

metrics! {
    requests: Family<RequestLabels, Counter> =
        plain("granary_http_requests", "HTTP requests by handler and code");
    incomplete_answers: Family<HandlerLabels, Counter> = plain(
        "granary_query_incomplete_answers",
        "Answers with the warning that they may be incomplete, by handler"
    );
    left_out: Family<KindLabels, Counter> = plain(
        "granary_receive_left_out",
        "Exemplars and metadata entries that were not stored, by kind"
    );
    query_parts: Family<ResultLabels, Counter> = plain(
        "granary_query_parts",
        "Parts of queries that were sent to other nodes, by result"
    );
    result_cache_queries: Family<ResultLabels, Counter> = plain(
        "granary_result_cache_queries",
        "Range queries that have reused cached steps, or the reason why not"
    );
    result_cache_reused: Counter =
        plain("granary_result_cache_reused_steps", "Steps that came from the result cache");
    result_cache_evaluated: Counter =
        plain("granary_result_cache_evaluated_steps", "Steps that the result cache lacked");
    result_cache_bytes: Gauge = bytes("granary_result_cache", "Memory for cached results");
    query_seconds: Family<HandlerLabels, Histogram, fn() -> Histogram> =
        query_seconds("granary_query_duration", "Time until a query's response began, by handler");
    write_seconds: Histogram =
        seconds("granary_receive_request_duration", "Time that write requests took");
    samples_acknowledged: Counter =
        plain("granary_receive_samples_acknowledged", "Samples acknowledged to clients");
    samples_rejected: Counter =
        plain("granary_receive_samples_rejected", "Samples that can never be accepted");
    samples_conflicting: Counter = plain(
        "granary_receive_samples_conflicting",
        "Rejected samples whose timestamp had another value"
    );
    samples_discarded: Counter =
        plain("granary_receive_samples_discarded", "All other rejected samples");
    requests_dropped: Family<CodeLabels, Counter> = plain(
        "granary_receive_requests_dropped",
        "Write requests that were refused as a whole and are not sent again, by code"
    );
    tenant_samples: Family<TenantLabels, Counter> =
        plain("granary_tenant_samples", "Samples acknowledged, by tenant");
    tenant_rejected_samples: Family<TenantLabels, Counter> = plain(
        "granary_tenant_rejected_samples",
        "Samples that can never be accepted, by tenant"
    );
    tenant_dropped_samples: Family<TenantLabels, Counter> = plain(
        "granary_tenant_relabel_dropped_samples",
        "Samples that relabel rules dropped, by tenant"
    );
    tenant_stored_bytes: Family<StoredLabels, Gauge> =
        bytes("granary_tenant_stored", "Size of blocks on this disk or in the bucket, by tenant");
    tenant_limited_metrics: Family<LimitedMetricLabels, Gauge> = plain(
        "granary_tenant_limited_metric_series",
        "Series on this node of a metric whose new series were refused in the last 5 minutes"
    );
    tenant_series: Family<TenantLabels, Gauge> =
        plain("granary_tenant_series", "Series in this node's memory, by tenant");
    tenant_counted_series: Family<TenantLabels, Gauge> = plain(
        "granary_tenant_counted_series",
        "Series in this node's memory that count against head_series_limit, by tenant"
    );
    tenant_role: Family<placement::RoleLabels, Gauge> =
        plain("granary_tenant_role", "1 for each tenant that lives on this node, by its role");
    tenant_series_limit: Family<TenantLabels, Gauge> =
        plain("granary_tenant_series_limit", "head_series_limit over all nodes, by tenant");
    tenant_rate_limit: Family<TenantLabels, Gauge> =
        plain("granary_tenant_ingestion_rate_limit", "ingestion_rate over all nodes, by tenant");
    tenant_refusals: Family<RefusalLabels, Counter> = plain(
        "granary_tenant_refusals",
        "Rejected samples and refused requests, by tenant, kind and reason"
    );
    tenant_queries: Family<TenantLabels, Counter> =
        plain("granary_tenant_queries", "Queries that ran, by tenant");
    tenant_query_seconds: Family<TenantLabels, Counter<f64, AtomicU64>> =
        plain("granary_tenant_query_seconds", "Time that queries ran, by tenant");
    tenant_query_cpu_seconds: Family<TenantLabels, Counter<f64, AtomicU64>> = plain(
        "granary_tenant_query_cpu_seconds",
        "CPU time of queries and rules, by tenant"
    );
    single_copy_acks: Counter = plain(
        "granary_receive_single_copy_acks",
        "Write requests acknowledged with one durable copy"
    );
    replications: Family<ResultLabels, Counter> =
        plain("granary_receive_replications", "Batches that replicas answered, by result");
    forwarded_bytes: Counter = bytes("granary_receive_forwarded", "Records sent to peers");
    cut_failures: Counter = plain(
        "granary_head_cut_failures",
        "Attempts to cut a part of the head into blocks that failed"
    );
    uploads: Family<ResultLabels, Counter> =
        plain("granary_shipper_uploads", "Uploads of blocks, by result");
    backup_failing: Gauge =
        plain("granary_backup_failing", "Whether the last backup of the cluster's state failed");
    upload_last_success_seconds: Gauge = plain(
        "granary_shipper_last_successful_upload_timestamp_seconds",
        "When the upload queue was last empty"
    );
    blocks_unshipped: Gauge =
        plain("granary_blocks_unshipped", "Local blocks that are not in the bucket yet");
    ring_disks_spare: Family<RingLabels, Gauge> = plain(
        "granary_ring_disks_spare",
        "Disks that may be lost now without losing a sample, if a hashring keeps several copies"
    );
    ring_zone_aware: Family<RingLabels, Gauge> = plain(
        "granary_ring_zone_aware",
        "1 if the failure domain of a hashring is the zone, 0 if it has zones but counts nodes"
    );
    placement_load: Gauge = plain(
        "granary_placement_load",
        "Series of the tenants that this node owns, as the leader weighs them"
    );
    ring_writable: Family<RingLabels, Gauge> =
        plain("granary_ring_writable", "1 if a hashring with tenants takes writes");
    ring_replication_factor: Family<RingLabels, Gauge> =
        plain("granary_ring_replication_factor", "Copies that a hashring keeps of each new sample");
    ring_replicas: Family<ReplicaLabels, Gauge> =
        plain("granary_ring_replicas", "Replicas of a hashring by state");
    ring_loss: Family<RingLabels, Gauge> = plain(
        "granary_ring_loss",
        "1 if a hashring may have lost acknowledged samples, until that is accepted"
    );
    flush_blocks_left: Gauge = plain(
        "granary_flush_blocks_left",
        "Blocks that must be in the bucket before a lost or leaving replica is removed"
    );
    blocks_local: Gauge = plain("granary_blocks_local", "Local blocks");
    blocks_damaged: Gauge =
        plain("granary_blocks_damaged", "Local blocks that cannot be read, or not whole");
    blocks_unreadable: Gauge = plain(
        "granary_blocks_unreadable_in_bucket",
        "Local blocks past their retention that stay, as they cannot be read from the bucket"
    );
    compaction_jobs: Family<JobLabels, Counter> =
        plain("granary_compaction_jobs", "Jobs in the bucket and on disk, by kind and result");
    compaction_backlog: Gauge =
        plain("granary_compaction_backlog_jobs", "Jobs in the bucket that wait for this node");
    compaction_set_aside: Gauge =
        plain("granary_compaction_blocks_set_aside", "Blocks that jobs could not read");
    compaction_written: Counter =
        plain("granary_compaction_written_bytes", "Bytes of the blocks that jobs have written");
    bucket_requests: Family<BucketRequestLabels, Counter> =
        plain("granary_bucket_requests", "Requests to the bucket, by operation and result");
    bucket_read: Counter = bytes("granary_bucket_read", "Objects read from the bucket");
    bucket_written: Counter = bytes("granary_bucket_written", "Objects written to the bucket");
    bucket_blocks: Gauge = plain("granary_bucket_blocks", "Blocks in the bucket, also marked ones");
    bucket_expired: Gauge =
        bytes("granary_bucket_expired", "Expired blocks that wait for --delete-delay");
    bucket_cut_off: Gauge = bytes(
        "granary_bucket_shortened_retention",
        "Blocks that a shorter retention is about to delete, or still hides"
    );
    blocks_cut_off: Gauge = bytes(
        "granary_blocks_shortened_retention",
        "Local blocks that a shorter --tsdb.retention deletes after --delete-delay"
    );
    retention_rules_pending: Gauge = plain(
        "granary_retention_rules_pending",
        "Tenants whose changed retention rules erase samples after --delete-delay"
    );
    bucket_trash: Gauge =
        bytes("granary_bucket_trash", "Blocks of deleted tenants that wait for --delete-delay");
    bucket_contested: Gauge =
        plain("granary_bucket_contested", "Whether two clusters with one ID have used the bucket");
    lists_bytes: Gauge =
        bytes("granary_block_lists", "Memory for the lists of local blocks and of the bucket");
    selections_bytes: Gauge =
        bytes("granary_selection_cache", "Memory for the series that queries selected in blocks");
    selection_hits: Counter =
        plain("granary_selection_cache_hits", "Selections in a block that were cached");
    selection_misses: Counter =
        plain("granary_selection_cache_misses", "Selections in a block that read its index");
    tenants_deleting: Gauge = plain("granary_tenants_deleting", "Tenants that are being deleted");
    series_erasing: Gauge =
        plain("granary_series_deletions_erasing", "Deletions of series that are final and not done");
    disk_cache_bytes: Gauge =
        plain("granary_bucket_disk_cache_bytes", "Most disk space that cached pages take now");
    bucket_list_age: Gauge = whole_seconds(
        "granary_bucket_list_age",
        "Age of the list of the bucket's blocks, or time since the start without one"
    );
    rule_evaluations: Family<EvaluationLabels, Counter> =
        plain("granary_rule_evaluations", "Evaluations of rule groups, by tenant and result");
    rule_template_failures: Family<TenantLabels, Counter> =
        plain("granary_rule_template_failures", "Labels and annotations whose template failed");
    rule_wait_seconds: Histogram =
        seconds("granary_rule_wait", "Time that evaluations waited for samples that were due");
    rule_groups_behind: Family<TenantLabels, Gauge> =
        plain("granary_rule_groups_behind", "Groups that are behind, or have no evaluator");
    rule_incomplete_start: Family<TenantLabels, Gauge> =
        plain("granary_rule_incomplete_start_timestamp_seconds", "First of the latest times that rules recorded from incomplete data");
    rule_incomplete_end: Family<TenantLabels, Gauge> =
        plain("granary_rule_incomplete_end_timestamp_seconds", "Last time that rules recorded from incomplete data");
    rule_groups_unsent: Gauge = plain("granary_rule_groups_unsent", "Groups whose alerts fire, and have no Alertmanager");
    rule_files_valid: Gauge =
        plain("granary_rule_files_valid", "0 while this node's rule files are broken or refused");
    rule_objects_refused: Family<TenantLabels, Gauge> =
        plain("granary_rule_objects_refused", "PrometheusRule objects whose newest version is not in effect");
    rule_objects_failing_seconds: Gauge =
        whole_seconds("granary_rule_objects_failing", "For how long the PrometheusRule objects cannot be read");
    alertmanager_files_valid: Gauge = plain(
        "granary_alertmanager_files_valid",
        "0 while a file of this node's Alertmanagers is broken"
    );
    alertmanager_failing_seconds: Family<AlertmanagerLabels, Gauge> =
        whole_seconds("granary_alertmanager_failing", "For how long an Alertmanager takes no alerts");
    alertmanager_refusals: Counter =
        plain("granary_alertmanager_refusals", "Requests that an Alertmanager refused as invalid");
    actor_restarts: Counter = plain("granary_actor_restarts", "Restarts of actors");
    actor_failures: Family<ActorLabels, Counter> =
        plain("granary_actor_failures", "Failures of an actor's workers, by actor");
    worker_passes: Family<WorkerLabels, Counter> =
        plain("granary_worker_passes", "Passes that a background worker has finished, by worker");
    head_series: Gauge = plain("granary_head_series", "Series in the head");
    head_bytes: Gauge =
        plain("granary_head_bytes", "Memory for series and their newest samples, in bytes");
    head_spilled_bytes: Gauge =
        bytes("granary_head_spilled", "Size of the files with the closed chunks of the head");
    head_samples_appended: Gauge =
        plain("granary_head_appended_samples", "Samples appended to the head since start");
    lease_valid: Gauge = plain("granary_lease_valid", "1 if this node holds a lease");
    ready: Gauge = plain("granary_ready", "1 if this node is ready");
    peer_unreachable: Family<PeerLabels, Gauge> =
        plain("granary_peer_unreachable", "1 for each node that this one should reach, and cannot");
    clock_offset: Gauge =
        whole_seconds("granary_clock_offset", "How far this node's clock is ahead of cluster time");
    disk_full: Gauge = plain("granary_disk_full", "1 while the journal has no space for samples");
    members_live: Gauge = plain("granary_members_live", "Members that are alive");
    members_drained: Gauge =
        plain("granary_members_drained", "Members that the cluster has removed after a drain");
    voters: Family<LiveLabels, Gauge> =
        plain("granary_voters", "Members that vote in Raft, by whether they are alive");
    raft_log_recovering: Gauge = plain(
        "granary_raft_log_recovering",
        "1 if the Raft log was damaged and lacks entries that it had acknowledged"
    );
    journal_damaged_frames: Gauge = plain(
        "granary_journal_damaged_frames",
        "Journal frames that were found damaged and whose time is still kept"
    );
    journal_bytes: Gauge =
        bytes("granary_journal", "Size of the journal's files, those ready for use included");
    files_differ: Family<FileLabels, Gauge> = plain(
        "granary_files_differ",
        "Nodes whose file of users, limits, rules or secrets is another one than the leader's"
    );
    files_refused: Family<FileLabels, Gauge> = plain(
        "granary_files_refused",
        "1 while this node refuses a changed file and uses its last valid version"
    );
    issuer_failing_seconds: Family<IssuerLabels, Gauge> =
        whole_seconds("granary_issuer_failing", "For how long an issuer's keys cannot be fetched");
    endpoint_up: Family<EndpointLabels, Gauge> =
        plain("granary_endpoint_up", "0 while another store that queries read is down");
    token_retries: Counter =
        plain("granary_token_retries", "Writes that got a 503 because their JWT was not accepted");
    tls_certificate_expiry: Family<ListenerLabels, Gauge> = whole_seconds(
        "granary_tls_certificate_expiry",
        "When the certificate of a port ends, in Unix time"
    );
    disk_free_bytes: Gauge = bytes(
        "granary_disk_free",
        "Free space on the disk with the data directory; at 0 writes are refused"
    );
    build_info: Family<BuildLabels, Gauge> = plain("granary_build_info", "1, with the version");
    memory_limit: Gauge = bytes("granary_memory_limit", "The value of --memory.limit");
    memory_budget: Family<BudgetLabels, Gauge> =
        bytes("granary_memory_budget", "Size of a share of the memory");
    memory_used: Family<BudgetLabels, Gauge> =
        bytes("granary_memory_used", "What is in use of a share of the memory");
    process_cpu_seconds: Counter<f64, AtomicU64> =
        whole_seconds("process_cpu", "User and system CPU time");
    process_resident_memory: Gauge = bytes("process_resident_memory", "Resident memory");
    process_virtual_memory: Gauge = bytes("process_virtual_memory", "Virtual memory");
    process_open_fds: Gauge = plain("process_open_fds", "Open file descriptors");
    process_max_fds: Gauge = plain("process_max_fds", "Limit on open file descriptors");
    process_threads: Gauge = plain("process_threads", "Threads");
    process_start_time: Gauge = whole_seconds("process_start_time", "Start, in Unix time");
}

impl Metrics {
    /// The label of a tenant that has series or rules.
    pub fn tenant_labels(&self, tenant: &TenantName) -> TenantLabels {
        if !self.tenants.lock().is_resident(tenant) {
            let limits = self.limits.get().map(|limits_of| limits_of(tenant));
            let has_limit = limits.is_some_and(|limits| limits.series_max < u64::MAX);
            return self
                .claim_label(tenant, if has_limit { Claim::Limited } else { Claim::Resident });
        }
        TenantLabels { tenant: tenant.to_string() }
    }

    /// The label of a name that a request has used. There may be no such tenant.
    fn visitor_labels(&self, tenant: &TenantName) -> TenantLabels {
        self.claim_label(tenant, Claim::Visitor)
    }

    fn claim_label(&self, tenant: &TenantName, claim: Claim) -> TenantLabels {
        let has_label = self.tenants.lock().claim(tenant, claim);
        TenantLabels { tenant: if has_label { tenant.as_str() } else { OTHER_TENANTS }.to_owned() }
    }

    /// Removes the series of a deleted tenant, which makes room for those of another one.
    pub fn forget_tenant(&self, tenant: &TenantName) {
        self.tenants.lock().remove(tenant);
        let labels = TenantLabels { tenant: tenant.to_string() };
        for family in [&self.tenant_samples, &self.tenant_rejected_samples, &self.tenant_queries] {
            family.remove(&labels);
        }
        for family in [&self.tenant_series, &self.tenant_series_limit, &self.tenant_rate_limit] {
            family.remove(&labels);
        }
        self.tenant_dropped_samples.remove(&labels);
        self.tracker.forget(tenant);
        self.forget_refusals(tenant);
        self.forget_evaluations(tenant);
        self.tenant_query_seconds.remove(&labels);
        self.tenant_query_cpu_seconds.remove(&labels);
    }

    pub fn count_job(&self, kind: &'static str, is_done: bool) {
        let result = if is_done { "success" } else { "failure" };
        self.compaction_jobs.get_or_create(&JobLabels { kind, result }).inc();
    }

    pub fn count_pass(&self, worker: &'static str) {
        self.worker_passes.get_or_create(&WorkerLabels { worker }).inc();
    }

    /// Counts a record that was sent to a replica.
    pub fn count_copy(&self, is_durable: bool) {
        let result = if is_durable { "durable" } else { "unavailable" };
        self.replications.get_or_create(&ResultLabels { result }).inc();
    }

    pub fn count_bucket_request(&self, request: CountedRequest) {
        let CountedRequest { operation, has_failed, bytes } = request;
        let result = if has_failed { "failure" } else { "success" };
        self.bucket_requests.get_or_create(&BucketRequestLabels { operation, result }).inc();
        if operation == "put" { &self.bucket_written } else { &self.bucket_read }.inc_by(bytes);
    }

    pub fn count_refused(&self, tenant: &TenantName, samples: usize) {
        let labels = self.visitor_labels(tenant);
        self.tenant_rejected_samples.get_or_create(&labels).inc_by(samples as u64);
    }

    pub fn set_tenant_series(&self, all: Vec<(TenantName, u64)>) {
        let mut series: BTreeMap<String, i64> = BTreeMap::new();
        for tenant in self.tenants.lock().iter() {
            series.insert(tenant.to_string(), 0);
        }
        for (tenant, count) in all {
            *series.entry(self.tenant_labels(&tenant).tenant).or_default() += count as i64;
        }
        for (tenant, count) in series {
            self.tenant_series.get_or_create(&TenantLabels { tenant }).set(count);
        }
    }

    pub fn count_request(&self, handler: &'static str, code: u16) {
        self.requests.get_or_create(&RequestLabels { handler, code }).inc();
    }

    /// Returns whether to log this event. Clients can cause it with each request, so most are
    /// only counted.
    pub fn take_log_turn(&self, event: &'static str) -> bool {
        let mut logged = self.logged.lock();
        let is_due = logged.get(event).is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            logged.insert(event, Instant::now());
        }
        is_due
    }

    /// The page of `/metrics` in the OpenMetrics text format.
    pub fn page(&self) -> Result<String, std::fmt::Error> {
        self.refresh_limits();
        self.refresh_process();
        let mut page = String::new();
        encode(&mut page, &self.registry)?;
        Ok(page)
    }
}

#[cfg(test)]
mod tests;
