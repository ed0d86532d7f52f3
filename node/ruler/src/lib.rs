//! Evaluates the rule groups that the cluster gives this node, and sends their alerts.
//!
//! Raft says who evaluates, samples say how far: see `docs/dev/adr/0029-rules-in-the-cluster.md`.
//! Everything here runs on one thread, so rules cannot take the threads of writes.
//!
//! `assignment` starts and ends a `runner` for each group, which asks its `source` and hands its
//! results to `results`. Runners show their state on the `board`, which `notifier` and `status`
//! read. `reporting` tells the cluster of this node and its files, and `objects` of the
//! PrometheusRule objects.
//!
//! A runner follows its `schedule`, which begins with a `takeover`. It retries `deferred` rules in
//! the background, and leaves the series of removed rules to `endings`. `waits` decides how long a
//! query waits for late samples, and `missed` finds the times at which it gave up too early. These
//! also count for the `readers` of its results. `backfill` evaluates past times on request.

use std::sync::Arc;
use std::time::Duration;

use cluster::Cluster;
use config::{Config, RuleObjectsConfig, RulesConfig, millis};
use env::error::NodeError;
use env::readiness::Readiness;
use env::{Env, Kubernetes};
use futures::FutureExt;
use read::Querier;
use read::rule_queries::ParsedQueries;
use telemetry::metrics::Metrics;
use tenants::source_tenants::{DISABLED, SourceTenants};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;
use write::Ingester;

use self::board::Board;
use self::objects::ObjectsView;
use self::source::Turns;

mod absence;
pub mod alertmanagers;
mod assignment;
pub mod backfill;
pub mod backfill_client;
mod board;
mod deferred;
mod definition;
mod endings;
mod handed_over;
mod inherited_timers;
mod links;
mod missed;
mod notifier;
pub mod objects;
mod outcome;
mod readers;
mod readiness_report;
mod results;
mod runner;
mod schedule;
mod source;
pub mod status;
mod takeover;
mod waits;

/// The metrics that each group writes beside the results of its rules.
pub const OF_GROUPS: [&str; 2] = [definition::FINISHED, definition::WAITING];

/// How long a node that stops tries to tell the cluster.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

pub struct Ruler {
    cluster: Cluster,
    env: Env,
    config: RulesConfig,
    objects_config: RuleObjectsConfig,
    /// `None` without `--rules.kubernetes`.
    kubernetes: Option<Arc<dyn Kubernetes>>,
    objects: ObjectsView,
    node_name: String,
    accept_age_ms: i64,
    /// `--rules.tenant-federation`.
    is_federated: bool,
    querier: Querier,
    /// `None` without the role `rule`.
    ingester: Option<Arc<Ingester>>,
    readiness: Arc<Readiness>,
    metrics: Arc<Metrics>,
    turns: Turns,
    parsed: Arc<ParsedQueries>,
    board: Board,
    backfills: Semaphore,
    /// Whether the node stops.
    stop: watch::Sender<bool>,
}

pub struct RulerParts {
    pub cluster: Cluster,
    /// One with [`slots`] of its own.
    pub querier: Querier,
    pub ingester: Option<Arc<Ingester>>,
    pub readiness: Arc<Readiness>,
    pub kubernetes: Option<Arc<dyn Kubernetes>>,
}

/// Queries of rules that run at the same time.
pub fn slots(config: &Config) -> u64 {
    (config.query.concurrent_max as u64 / 4).max(4)
}

pub struct RulerThread {
    ruler: Arc<Ruler>,
    ended: oneshot::Receiver<()>,
}

impl Ruler {
    pub fn new(config: &Config, env: &Env, parts: RulerParts) -> Arc<Ruler> {
        Arc::new(Ruler {
            cluster: parts.cluster,
            env: env.clone(),
            config: config.rules.clone(),
            objects_config: config.rule_objects.clone(),
            kubernetes: parts.kubernetes,
            objects: ObjectsView::default(),
            node_name: config.node_name.clone(),
            accept_age_ms: millis(config.receive.accept_age),
            is_federated: config.federates_rules,
            metrics: parts.querier.parts.metrics.clone(),
            querier: parts.querier,
            ingester: parts.ingester.filter(|_| config.roles.rule),
            readiness: parts.readiness,
            turns: Turns::among(slots(config)),
            parsed: Arc::default(),
            board: Board::default(),
            backfills: Semaphore::new(backfill::CONCURRENT_MAX),
            stop: watch::Sender::new(false),
        })
    }

    pub fn start(self: &Arc<Ruler>) -> Result<RulerThread, NodeError> {
        self.metrics.rule_files_valid.set(1);
        self.metrics.alertmanager_files_valid.set(1);
        let (end, ended) = oneshot::channel();
        let ruler = self.clone();
        let work = async move {
            ruler.run().await;
            drop(ruler);
            let _ = end.send(());
        };
        let started = self.env.threads.spawn("rules", work.boxed());
        started.map_err(|error| NodeError::Internal(format!("no thread for rules: {error}")))?;
        Ok(RulerThread { ruler: self.clone(), ended })
    }

    async fn run(&self) {
        let mut stop = self.stop.subscribe();
        tokio::select! {
            biased;
            _ = stop.wait_for(|is_told| *is_told) => {}
            () = self.keep_reporting() => {}
            () = self.keep_objects() => {}
            () = self.keep_notifying() => {}
            () = self.keep_assigning() => {}
            () = self.keep_ending() => {}
            () = self.keep_marking_readers() => {}
        }
        // Without it the others go on when the lease of this node has ended.
        let _ = timeout(FAREWELL_MAX, self.withdraw()).await;
    }

    /// Cluster time; `None` without a lease, and while rules would run at a wrong time.
    fn now_ms(&self) -> Option<i64> {
        let lease = self.cluster.lease();
        let is_wrong = self.cluster.health().is_time_wrong(&self.cluster.voters());
        lease.cluster_time_ms().filter(|_| lease.valid() && !is_wrong)
    }

    /// Whether a group that this user has sent may read these tenants now.
    pub fn check_author(&self, sources: &SourceTenants, author: &str) -> Result<(), String> {
        if !self.is_federated {
            return Err(DISABLED.to_owned());
        }
        sources.check_author(author, self.env.users.named(author).as_deref())
    }

    fn tenant_label(&self) -> &str {
        &self.querier.parts.tenant_label
    }
}

impl RulerThread {
    /// Ends all evaluations, and hands the groups to the other nodes.
    pub async fn stop(mut self) {
        self.ruler.stop.send_replace(true);
        let _ = (&mut self.ended).await;
    }
}

impl Drop for RulerThread {
    fn drop(&mut self) {
        self.ruler.stop.send_replace(true);
    }
}
