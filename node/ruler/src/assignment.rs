//! Keeps a runner going for each group of this node, for as long as the node has a lease.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterState;
use cluster::state::{Evaluators, GroupKey, Rules};
use config::millis;
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use proto::TenantName;
use telemetry::metrics::ActorLabels;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::Ruler;
use super::board::Entry;
use super::definition::{Definition, Parsed};
use super::outcome::Evaluated;
use super::runner::{Orders, Runner};

/// Time between two looks at the agreed state and the lease.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Pause of a group after a panic.
const PANIC_PAUSE: Duration = Duration::from_secs(10);
/// A group is behind if it has not finished a time so long after it, waits aside.
const BEHIND_MS: i64 = 2 * 60_000;

struct Running {
    /// `None` removes the group.
    orders: watch::Sender<Option<Arc<Definition>>>,
    abort: AbortHandle,
}

struct Assignment<'r> {
    ruler: &'r Ruler,
    /// The rules that the runners follow.
    followed: Rules,
    parsed: Parsed,
    running: BTreeMap<GroupKey, Running>,
    runners: FuturesUnordered<BoxFuture<'r, ()>>,
}

impl Ruler {
    pub(super) async fn keep_assigning(&self) {
        // The first panic must show as an increase.
        self.metrics.actor_failures.get_or_create(&ActorLabels { actor: "rules" }).inc_by(0);
        let mut assignment = Assignment {
            ruler: self,
            followed: Rules::default(),
            parsed: Parsed::default(),
            running: BTreeMap::new(),
            runners: FuturesUnordered::new(),
        };
        let mut checks = interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = checks.tick() => assignment.follow(),
                Some(()) = assignment.runners.next() => {}
            }
        }
    }

    /// Whether this node may write for a group, and send its alerts.
    pub(super) fn evaluates(&self, key: &GroupKey) -> bool {
        let own = Some(self.cluster.node_id());
        self.cluster.lease().valid() && self.cluster.state().rules.evaluators.of(key) == own
    }

    /// For each tenant, the groups that are behind here. The leader adds those that have no
    /// evaluator.
    pub(super) fn groups_behind(&self, state: &ClusterState, now_ms: i64) -> BTreeMap<String, i64> {
        let mut counts: BTreeMap<String, i64> =
            state.rules.tenants.keys().map(|tenant| (tenant.clone(), 0)).collect();
        let mut count = |key: &GroupKey| *counts.entry(key.tenant.clone()).or_default() += 1;
        let groups = self.board.groups.lock();
        for (key, entry) in groups.iter() {
            let wait_ms = self.wait_ms(&entry.shown.definition);
            if now_ms - entry.next_ms > BEHIND_MS.saturating_add(wait_ms) {
                count(key);
            }
        }
        if self.cluster.leads() && state.rules.evaluators.nodes.is_empty() {
            state.rules.all().for_each(|(key, _)| count(&key));
        }
        counts
    }

    /// A panic in one rule ends no other group, and no node.
    async fn run_group(&self, orders: Orders) {
        while AssertUnwindSafe(Runner::run(self, orders.clone())).catch_unwind().await.is_err() {
            self.metrics.actor_failures.get_or_create(&ActorLabels { actor: "rules" }).inc();
            sleep(PANIC_PAUSE).await;
        }
    }
}

impl Assignment<'_> {
    fn follow(&mut self) {
        let ruler = self.ruler;
        let state = ruler.cluster.state();
        let rules = &state.rules;
        // Without a lease another node may have gone on: what this one remembers is outdated.
        let Some(now_ms) = ruler.now_ms().filter(|_| ruler.ingester.is_some()) else {
            self.followed = Rules::default();
            return self.end(|_| true, rules);
        };
        if rules.evaluators == self.followed.evaluators && rules.tenants == self.followed.tenants {
            return;
        }
        let own = Some(ruler.cluster.node_id());
        self.end(|key| rules.evaluators.of(key) != own || rules.get(key).is_none(), rules);
        for (name, groups) in &rules.tenants {
            let is_same = rules.evaluators == self.followed.evaluators
                && self.followed.tenants.get(name) == Some(groups);
            let has_own =
                !is_same && rules.of(name).any(|(key, _)| rules.evaluators.of(&key) == own);
            let Some(tenant) = TenantName::new(name).ok().filter(|_| has_own) else { continue };
            for definition in self.parsed.define(rules, &tenant, millis(ruler.config.interval)) {
                self.assign(definition, &rules.evaluators, now_ms);
            }
        }
        self.followed = rules.clone();
    }

    /// A group that is removed ends its series first.
    fn end(&mut self, is_over: impl Fn(&GroupKey) -> bool, rules: &Rules) {
        for (key, running) in self.running.extract_if(.., |key, _| is_over(key)) {
            self.ruler.board.groups.lock().remove(&key);
            match rules.get(&key) {
                Some(_) => running.abort.abort(),
                None => drop(running.orders.send_replace(None)),
            }
        }
    }

    fn assign(&mut self, definition: Arc<Definition>, evaluators: &Evaluators, now_ms: i64) {
        let key = definition.key.clone();
        if evaluators.of(&key) != Some(self.ruler.cluster.node_id()) {
            return;
        }
        if let Some(running) = self.running.get(&key) {
            running.orders.send_replace(Some(definition));
            return;
        }
        let shown = Arc::new(Evaluated::new(definition.clone()));
        self.ruler
            .board
            .groups
            .lock()
            .insert(key.clone(), Entry { shown, reported: None, next_ms: now_ms, obstacle: None });
        let (orders, received) = watch::channel(Some(definition));
        let (runner, abort) = abortable(self.ruler.run_group(received));
        self.runners.push(runner.map(drop).boxed());
        self.running.insert(key, Running { orders, abort });
    }
}
