//! Plans the jobs in the bucket from this node's list, flags and clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::Cluster;
use cluster::state::NodeSettings;
use config::{CompactMode, Config, millis};
use env::Env;
use parking_lot::Mutex;
use proto::TenantName;
use rand::SeedableRng;
use rand::rngs::StdRng;
use storage::block::TimeFile;
use storage::bucket::compaction::{
    Erasure, Job, RANGE_MS, Retention, Retentions, Rules, expired_local_blocks, other_compactor,
    plan_jobs,
};
use storage::survey::ForeignSummary;
use tenants::limits_file::Limits;

use super::agreed::{deleted_tenants, leased_ms};
use super::expiry::ExpiryClock;
use super::jobs::{Resources, Running, Staging};
use super::permit::{Obstacle, PlanJobs};
use super::shipping::{Shipping, kept_min};

mod cutoffs;
mod expired_on_disk;
mod expiry_reports;
mod rounds;

use expired_on_disk::Hiding;
use expiry_reports::LastRound;
pub use rounds::Rounds;

/// File with the time by which blocks in the bucket expire.
const EXPIRY_FILE: &str = "bucket-expiry-time";

pub struct Compactor {
    cluster: Cluster,
    shipping: Arc<Shipping>,
    limits: Arc<Limits>,
    resources: Resources,
    mode: CompactMode,
    retention: Retention,
    range_ms: i64,
    /// This node's own; see [`Compactor::agreed_delete_delay`].
    delete_delay: Duration,
    /// See [`kept_min`].
    kept_min: Duration,
    disk_retention: Duration,
    replica_labels: Vec<String>,
    staging: Arc<Staging>,
    part_bytes: u64,
    clock: Mutex<ExpiryClock>,
    random: Mutex<StdRng>,
    /// The tenant of the job that is running.
    running: Running<String>,
    last_round: Mutex<LastRound>,
}

/// The jobs that are due in the whole cluster.
pub struct Plan {
    pub jobs: Vec<Job>,
    pub rules: Rules,
    /// Of the retentions in `rules`.
    checksum: u64,
    /// When an operator confirmed the deletions that skip the delay.
    confirmed_ms: Option<i64>,
    keeps_expired: bool,
}

impl Compactor {
    pub(super) fn new(
        config: &Config,
        env: &Env,
        cluster: &Cluster,
        shipping: Arc<Shipping>,
        staging: Arc<Staging>,
    ) -> Compactor {
        let compact = config.compact;
        let time = TimeFile::new(env.files.clone(), config.tsdb.path.join(EXPIRY_FILE));
        let retention = compact.retention();
        let range_ms = config.debug.compact_range.map_or(RANGE_MS, millis);
        let hiding = Hiding {
            cluster: cluster.clone(),
            limits: env.limits.clone(),
            retention,
            tenant_label: config.receive.tenant_label.clone(),
            range_ms_max: 7 * range_ms,
        };
        shipping.local().filter_reads(move |metas| hiding.apply(metas));
        Compactor {
            cluster: cluster.clone(),
            shipping,
            limits: env.limits.clone(),
            resources: Resources::new(config, env),
            mode: compact.mode,
            retention,
            range_ms,
            delete_delay: compact.delete_delay.max(kept_min(config)),
            kept_min: kept_min(config),
            disk_retention: config.tsdb.retention,
            replica_labels: config.query.replica_labels.clone(),
            staging,
            part_bytes: config.store.part_bytes,
            clock: Mutex::new(ExpiryClock::open(time, None)),
            random: Mutex::new(StdRng::seed_from_u64(env.seed ^ 0x6a6f_6273)),
            running: Running::default(),
            last_round: Mutex::default(),
        }
    }

    /// What this node reports to the others.
    pub fn reported_retention(&self) -> u64 {
        NodeSettings::bucket_retention_of(self.retention_checksum(), self.delete_delay)
    }

    pub(super) fn retention_checksum(&self) -> u64 {
        self.limits.retention_checksum(self.retention)
    }

    /// The longest delete delay of all members, so that the flag of one node cannot shorten it.
    pub fn agreed_delete_delay(&self) -> Duration {
        self.cluster.state().longest_delete_delay(self.retention_checksum()).max(self.delete_delay)
    }

    /// Whether a job is running whose tenant `matches`.
    pub(crate) fn is_running(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.running.any(|tenant| matches(tenant))
    }

    /// What jobs do to the blocks of others once the bucket is owned. The call blocks.
    pub fn foreign_summaries(&self) -> BTreeMap<TenantName, ForeignSummary> {
        let index = self.shipping.index();
        let (retentions, _) = self.limits.retentions(self.retention);
        let deleted = deleted_tenants(&self.cluster.state());
        let now_ms = self.cluster.lease().cluster_time_ms().unwrap_or(0);
        index.listing().foreign_summaries(&index.options(), &retentions, &deleted, now_ms)
    }

    /// How long the bucket keeps the blocks of a tenant.
    pub fn retention_of(&self, tenant: &TenantName) -> Retention {
        self.retentions().of(tenant)
    }

    pub fn retentions(&self) -> Retentions {
        self.limits.retentions(self.retention).0
    }

    /// Whether flags or limits file ask for a retention.
    fn has_retention(&self) -> bool {
        let (retentions, _) = self.limits.retentions(self.retention);
        self.retention != Retention::default() || !retentions.tenants.is_empty()
    }

    /// Why no job runs in the bucket.
    pub fn why_idle(&self) -> Option<String> {
        self.check_plan(self.cluster.state().settings.owns_foreign).err()
    }

    /// Why the blocks of others cannot be handed over now.
    pub fn why_not_own(&self) -> Option<String> {
        self.check_plan(true).err()
    }

    /// Cluster time, if jobs may be planned.
    fn check_plan(&self, of_any: bool) -> Result<i64, String> {
        self.shipping.listings().custody().check::<PlanJobs>().map_err(|refusal| refusal.why)?;
        let now_ms = self.cluster.lease().cluster_time_ms().unwrap_or(0);
        let other = other_compactor(&self.shipping.index().listing(), of_any, now_ms);
        other.filter(|_| self.mode != CompactMode::On).map_or(Ok(now_ms), |block| {
            Err(format!(
                "another compactor made the block {block} within three days; if it has stopped, \
                 wait or set --compact=on"
            ))
        })
    }

    /// Plans from the current list. The call blocks.
    ///
    /// # Errors
    /// Why no job may run.
    pub fn plan(&self) -> Result<Plan, String> {
        let (rules, checksum) = self.rules()?;
        let state = self.cluster.state();
        let found = state.findings_in_bucket_of(self.cluster.node_id()).into_iter();
        let mut erasure = Erasure {
            blocks: found.flat_map(|found| &found.blocks).flat_map(|id| id.parse()).collect(),
            expired: self.last_round.lock().with_expired.keys().copied().collect(),
            delay_ms: millis(self.kept_min),
            ..Erasure::default()
        };
        let confirmed = state.confirmation().into_iter().flat_map(|it| &it.blocks);
        erasure.confirmed = confirmed.flat_map(|id| id.parse()).collect();
        erasure.keeps_expired = self.why_expired_stay().is_some();
        let jobs = plan_jobs(&self.shipping.index().listing(), &rules, &erasure);
        let confirmed_ms = state.confirmation().map(|it| it.time_ms);
        Ok(Plan { jobs, rules, checksum, confirmed_ms, keeps_expired: erasure.keeps_expired })
    }

    /// Cluster time that never jumps ahead. Without jobs, nothing keeps that clock running.
    pub(super) fn guarded_ms(&self, now_ms: i64) -> i64 {
        let has_jobs = self.cluster.state().compactors().next().is_some();
        if has_jobs { self.clock.lock().advance(now_ms) } else { now_ms }
    }

    /// Tells the uploads which local blocks the bucket no longer wants. Returns whether that is
    /// known: if not, an expired block would look like one that the bucket has lost.
    pub(super) fn find_expired(&self) -> bool {
        let shipping = &self.shipping;
        let refusal = shipping.listings().custody().check::<PlanJobs>().err();
        if refusal.is_some_and(|it| matches!(it.obstacle, Obstacle::StaleList | Obstacle::NoLease))
        {
            return false;
        }
        let expired = self.rules().map(|(rules, _)| {
            expired_local_blocks(&shipping.local().list(), &shipping.index().listing(), &rules)
        });
        shipping.set_expired(expired.unwrap_or_default());
        true
    }

    /// Stops reporting vanished blocks that are past their retention. That needs no jobs: with
    /// `--compact=off`, a lifecycle rule may do the deleting.
    pub fn excuse_expired(&self) {
        if !self.shipping.index().vanished().is_empty()
            && let Some(now_ms) = leased_ms(&self.cluster)
        {
            let (rules, _) = self.rules_at(now_ms, self.guarded_ms(now_ms));
            self.shipping.index().excuse_expired(&rules);
        }
    }

    /// The rules of now, and the checksum of their retentions.
    fn rules(&self) -> Result<(Rules, u64), String> {
        let now_ms = self.check_plan(self.cluster.state().settings.owns_foreign)?;
        let guarded_ms = self.clock.lock().advance(now_ms);
        Ok(self.rules_at(now_ms, guarded_ms))
    }

    fn rules_at(&self, now_ms: i64, guarded_ms: i64) -> (Rules, u64) {
        let state = self.cluster.state();
        let (retentions, checksum) = self.limits.retentions(self.retention);
        let index = self.shipping.index();
        let rules = Rules {
            options: Arc::unwrap_or_clone(index.options()),
            replica_labels: self.replica_labels.clone(),
            owns_foreign: state.settings.owns_foreign && self.shipping.listings().has_agreed_rule(),
            deleted: deleted_tenants(&state),
            retentions,
            is_retention_agreed: state.agrees_on_retention(checksum),
            range_ms: self.range_ms,
            delete_delay_ms: self.delay_of_marks_ms(guarded_ms),
            now_ms,
            guarded_ms,
        };
        (rules, checksum)
    }

    /// The delete delay. No mark is due, however old, until it has passed since it was restarted.
    fn delay_of_marks_ms(&self, guarded_ms: i64) -> i64 {
        let delay_ms = millis(self.agreed_delete_delay());
        let has_passed =
            self.cluster.state().delays_from_ms().saturating_add(delay_ms) <= guarded_ms;
        if has_passed { delay_ms } else { i64::MAX }
    }

    /// Whether the settings behind a plan still hold.
    fn holds(&self, plan: &Plan) -> bool {
        let state = self.cluster.state();
        self.retention_checksum() == plan.checksum
            && state.agrees_on_retention(plan.checksum) == plan.rules.is_retention_agreed
            && state.settings.owns_foreign == plan.rules.owns_foreign
            && self.delay_of_marks_ms(plan.rules.guarded_ms) <= plan.rules.delete_delay_ms
            && deleted_tenants(&state) == plan.rules.deleted
            && state.confirmation().map(|it| it.time_ms) == plan.confirmed_ms
            && self.why_expired_stay().is_some() == plan.keeps_expired
    }

    /// Only the cost depends on the choice: a job that runs twice does no harm.
    fn is_own(&self, tenant: &str, start_ms: i64) -> bool {
        let own = self.cluster.node_id();
        let live = self.cluster.lease().live();
        let state = self.cluster.state();
        let shares = !self.shipping.is_private();
        let able = state.compactors().filter(|id| *id == own || shares && live.contains(id));
        able.max_by_key(|id| Job::weight_at(tenant, start_ms, id.0)) == Some(own)
    }
}
