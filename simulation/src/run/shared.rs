//! The state that the harness and the clients share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::{NodeId, TenantName};

use super::deleting::DeletedValues;
use super::health::Health;
use super::owners::{Owners, Table};
use crate::history::{Exemplars, History};
use crate::host::Host;
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::violation::Violation;
use crate::workload::{Outcome, Push, Workload};

/// Share of acks that are checked on the disks at once, percent.
const URGENT_ACKS_PERCENT: u64 = 4;
/// How long after the beginning of a fault all acks are checked, milliseconds.
const FAULT_FRESH_MS: i64 = 5_000;

/// States that some runs should reach.
pub const SOMETIMES: [&str; 35] = [
    "answer of PromQL exact",
    "blocks merged",
    "blocks merged by a node",
    "blocks merged on a disk",
    "chunks packed on a disk",
    "conflict answered 400",
    "damaged block healed",
    "exemplars had to be shown",
    "late part cut",
    "leader changed",
    "local block removed",
    "node back after a removal",
    "node joined",
    "other number of copies",
    "push sent again and taken",
    "push taken by OTLP",
    "query complete with a node down",
    "query evaluated on several nodes",
    "query flagged incomplete",
    "query had to be complete, but for its replicas",
    "replica removed",
    "silent node removed",
    "snapshot installed",
    "start with a torn tail",
    "start with damaged frames",
    "start with damaged spilled chunks",
    "start with spilled chunks",
    "tenant deleted",
    "tenant deleted beside its job",
    "tenant got other nodes",
    "tenant moved",
    "tenant placed",
    "went on after a full disk",
    "window cut",
    "write refused for want of a lease",
];

/// The same for the profile `zones` alone.
pub const WITH_ZONES: [&str; 2] =
    ["readers began to count zones", "readers stopped counting zones"];

/// An acknowledged push. Samples that can never be accepted do not count.
pub struct Acked {
    pub push: Push,
    /// When the client got the answer.
    pub at_ms: i64,
    /// Whether to check at once that it is durable.
    pub is_urgent: bool,
}

pub struct SharedState {
    pub workload: Workload,
    pub history: History,
    pub exemplars: Exemplars,
    /// All hosts, also those that joined later.
    pub hosts: Vec<Arc<Host>>,
    pub trace: SharedTrace,
    /// Number of pushes by the status of their answer; 0 is no answer.
    pub statuses: BTreeMap<u16, u64>,
    /// Whether the next query that has the choice asks for a partial response.
    pub asks_for_partial: bool,
    /// Queries without a usable answer.
    pub queries_lost: u64,
    /// Number of hosts that founded the cluster.
    pub founders: usize,
    /// Acks that are still to be checked on the disks.
    pub acked: Vec<Acked>,
    pub health: Health,
    /// Tenants that may have samples in any ring.
    pub moved: BTreeSet<TenantName>,
    pub deleted_values: DeletedValues,
    owners: Owners,
    /// Decides which acks are urgent.
    random: Random,
    /// Number of faults so far.
    faults: u64,
    /// When the last fault began.
    fault_began_ms: i64,
    checks: BTreeMap<&'static str, u64>,
    sometimes: BTreeMap<&'static str, u64>,
    violation: Option<Violation>,
    clients_run: bool,
    /// Pushes without an answer yet.
    in_flight: usize,
}

impl SharedState {
    /// The state before clients may start.
    pub fn new(workload: Workload, hosts: Vec<Arc<Host>>, trace: SharedTrace) -> SharedState {
        let founders = hosts.len();
        SharedState {
            workload,
            history: History::default(),
            exemplars: Exemplars::default(),
            hosts,
            trace,
            statuses: BTreeMap::new(),
            asks_for_partial: false,
            queries_lost: 0,
            founders,
            acked: Vec::new(),
            health: Health::default(),
            moved: BTreeSet::new(),
            deleted_values: DeletedValues::new(),
            owners: Owners::default(),
            random: Random::new(0x6163_6b73),
            faults: 0,
            fault_began_ms: i64::MIN,
            checks: BTreeMap::new(),
            sometimes: BTreeMap::new(),
            violation: None,
            clients_run: false,
            in_flight: 0,
        }
    }

    pub fn start_clients(&mut self) {
        self.clients_run = true;
    }

    /// Clients finish their current requests and begin no others.
    pub fn stop_clients(&mut self) {
        self.clients_run = false;
    }

    /// Whether clients may begin requests.
    pub fn clients_run(&self) -> bool {
        self.clients_run
    }

    /// Whether a node is starting.
    pub fn is_any_starting(&self) -> bool {
        self.hosts.iter().any(|host| host.is_starting())
    }

    /// Whether every push was answered or given up.
    pub fn is_idle(&self) -> bool {
        self.in_flight == 0
    }

    /// Records that a push is sent.
    pub fn sent(&mut self, push: &Push, node: &str, now_ms: i64) {
        self.in_flight += 1;
        self.history.sent(push, node, now_ms);
        self.record_exemplars(push, Outcome::Unknown, now_ms);
        self.record_owners(now_ms);
    }

    fn record_owners(&mut self, now_ms: i64) {
        // After a fault, conflicts are not checked.
        if self.faults > 0 {
            return;
        }
        let running = self.hosts.iter().filter_map(|host| host.running());
        let states: Vec<_> = running.map(|running| running.cluster.state()).collect();
        for tenant in self.workload.tenants() {
            let tables = states.iter().filter_map(|state| Table::of(state, &tenant.name));
            if self.owners.observe(&tenant.name, tables.collect()) {
                self.history.owners_changed(&tenant.name, now_ms);
            }
        }
    }

    fn record_exemplars(&mut self, push: &Push, outcome: Outcome, now_ms: i64) {
        if push.samples.iter().any(|sample| sample.has_exemplar) {
            let nodes = self.members().into_iter().flatten().collect();
            self.exemplars.record(push, outcome, &nodes, now_ms);
        }
    }

    /// The nodes in all hashrings, as each running node knows them.
    pub fn members(&self) -> Vec<BTreeSet<NodeId>> {
        let running = self.hosts.iter().filter_map(|host| host.running());
        let states = running.map(|running| running.cluster.state());
        states
            .map(|s| s.hashrings.values().flat_map(|ring| &ring.nodes).copied().collect())
            .collect()
    }

    /// Records and checks the outcome of a push.
    pub fn settled(&mut self, push: &Push, node: &str, outcome: Outcome, now_ms: i64) {
        self.in_flight -= 1;
        let status = match outcome {
            Outcome::Status(status) => status,
            Outcome::Unknown => 0,
        };
        let number = push.number;
        let kind = push.kind;
        self.trace.event(format!("push {number} ({kind}) to {node}: {status}"));
        *self.statuses.entry(status).or_default() += 1;
        let judged = self.history.settled(push, outcome, now_ms);
        self.keep_violation(judged);
        self.record_owners(now_ms);
        if matches!(outcome, Outcome::Status(200..=299)) && self.faults == 0 {
            let judged = self.history.check_conflicts(push, now_ms);
            self.keep_violation(judged);
        }
        self.record_exemplars(push, outcome, now_ms);
        self.workload.settle(push, outcome);
        if matches!(outcome, Outcome::Status(200..=299 | 400)) {
            self.record_ack(push, now_ms);
        }
    }

    /// Chooses the acks to check on the disks: all shortly after a fault began, else a few.
    fn record_ack(&mut self, push: &Push, now_ms: i64) {
        let is_urgent = self.random.percent(URGENT_ACKS_PERCENT);
        if is_urgent || now_ms < self.fault_began_ms.saturating_add(FAULT_FRESH_MS) {
            self.acked.push(Acked { push: push.clone(), at_ms: now_ms, is_urgent });
        }
    }

    /// Records the number of faults so far.
    pub fn record_faults(&mut self, faults: u64, now_ms: i64) {
        if faults > self.faults {
            self.faults = faults;
            self.fault_began_ms = now_ms;
        }
    }

    /// Counts a check of an invariant.
    pub fn checked(&mut self, invariant: &'static str) {
        *self.checks.entry(invariant).or_default() += 1;
    }

    /// How often each invariant was checked.
    pub fn checks(&self) -> &BTreeMap<&'static str, u64> {
        &self.checks
    }

    /// Counts that a run reached one of the states in [`SOMETIMES`].
    pub fn sometimes(&mut self, what: &'static str) {
        assert!(
            SOMETIMES.contains(&what) || WITH_ZONES.contains(&what),
            "{what:?} is missing in SOMETIMES"
        );
        *self.sometimes.entry(what).or_default() += 1;
    }

    /// How often the run reached each state.
    pub fn all_sometimes(&self) -> &BTreeMap<&'static str, u64> {
        &self.sometimes
    }

    /// Keeps the first violation, which ends the run after this tick.
    pub fn keep_violation(&mut self, checked: Result<(), Violation>) {
        if let Err(violation) = checked {
            self.violation.get_or_insert(violation);
        }
    }

    pub fn take_violation(&mut self) -> Option<Violation> {
        self.violation.take()
    }
}
