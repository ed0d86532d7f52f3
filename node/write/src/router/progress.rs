//! Collects the replies to one attempt at a write, and decides what happens to each series.
//!
//! Each node judges by its share of `head_series_limit` whether a tenant gets a new series. It is
//! refused if every node that was asked refuses it. If one of them has it or takes it, the next
//! stage gives the others their copies beyond their shares: a tenant at its limit loses no samples
//! of the series that it has, wherever their owners are by now. Such copies count on owners, and
//! the leader leaves room for them (`cluster/src/lease/shares.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::value::size_text;
use journal::planted;
use proto::NodeId;
use storage::head::{MetricLimit, MetricRefusal};
use tokio::time::{Instant, sleep_until};

use super::stage::{ReplicaReply, Stage};
use super::{Attempt, Router};
use crate::outcome::{Rejections, Unavailable, WriteOutcome};
use crate::replica::{ReplicaError, ReplicaReport};
use crate::request::{Request, Sent, shown};
use crate::tally::Decision;

/// An attempt under way, and what replicas have answered so far. Series are indexes of the request.
pub(super) struct Progress<'a> {
    router: &'a Router,
    attempt: &'a Arc<Attempt>,
    stage: Stage,
    conflicts: &'a mut BTreeSet<(u32, i64)>,
    /// The series that some replica did not store.
    series: BTreeMap<u32, SeriesState>,
    /// Nodes that stored their groups in this stage, apart from what they refused.
    takers: Vec<(NodeId, Vec<usize>)>,
    /// Nodes that refuse the tenant's new series because their heads are nearly full.
    full_heads: BTreeSet<NodeId>,
    /// Whether the tenant may have a refused series once the shares have changed, or may have it
    /// already, which only its owners know.
    needs_larger_share: bool,
    refused: u64,
    last_error: String,
    /// The errors of the nodes that have no room for the tenant.
    without_room: BTreeMap<NodeId, String>,
}

/// Why replicas did not store a series, and what follows from that.
#[derive(Default)]
pub(super) struct SeriesState {
    /// Nodes that had no room for it.
    pub(super) full: BTreeSet<NodeId>,
    /// Nodes that refused it in this stage, as it is beyond their share of the limit.
    over_quota: BTreeSet<NodeId>,
    /// Another node has it, so these nodes accept it beyond their shares.
    pub(super) is_known: bool,
    /// The next stage must send it.
    pub(super) is_due: bool,
    /// Why a node refused it, if its metric is the cause.
    of_metric: Option<MetricRefusal>,
    /// It is new, and the tenant may not have it.
    is_rejected: bool,
    /// A replica does not know it, and it has no canonical labels.
    is_unknown: bool,
}

impl<'a> Progress<'a> {
    /// Sends the request to its owners.
    pub(super) fn start(
        router: &'a Router,
        attempt: &'a Arc<Attempt>,
        conflicts: &'a mut BTreeSet<(u32, i64)>,
    ) -> Progress<'a> {
        Progress {
            router,
            attempt,
            stage: Stage::first(router, attempt),
            conflicts,
            series: BTreeMap::new(),
            full_heads: BTreeSet::new(),
            takers: Vec::new(),
            needs_larger_share: false,
            refused: 0,
            last_error: "no answer".to_owned(),
            without_room: BTreeMap::new(),
        }
    }

    /// Sends, asks fallbacks and counts until enough copies are durable; returns how many.
    pub(super) async fn until_durable(&mut self, deadline: Instant) -> Result<usize, Unavailable> {
        let mut fewest = usize::MAX;
        loop {
            match self.stage.tally.decision() {
                Decision::Durable { copies } => {
                    fewest = fewest.min(copies);
                    if self.judge_new_series() {
                        if self.series.values().any(|state| state.is_due) {
                            self.ask_other_nodes()?;
                            continue;
                        }
                        // Only now, so that the leader counts all copies of the accepted series
                        // before it hands out the rest of the limit.
                        if self.needs_larger_share {
                            let tenant = self.attempt.request.tenant.clone();
                            return Err(Unavailable::ShareTooSmall(tenant));
                        }
                        return Ok(fewest);
                    }
                }
                // The other replies tell whether `max_tenants` refuses the tenant for long.
                Decision::Exhausted
                    if !self.without_room.is_empty() && !self.stage.unanswered.is_empty() => {}
                Decision::Exhausted => return Err(self.exhausted()),
                Decision::Waiting => {}
            }
            let slow_at = self.stage.slow_at;
            tokio::select! {
                biased;
                Some(reply) = self.stage.replies.recv() => {
                    if self.stage.unanswered.remove(&reply.node) {
                        self.router.slow.answered(reply.node);
                    }
                    self.record(reply);
                }
                () = sleep_until(deadline) => return Err(self.too_late()),
                () = sleep_until(slow_at.unwrap_or(deadline)), if slow_at.is_some() => {
                    self.stage.slow_at = None;
                    for node in std::mem::take(&mut self.stage.unanswered) {
                        self.router.slow.missed(node);
                    }
                    let asks = self.stage.tally.slow();
                    self.stage.send(self.router, self.attempt, asks);
                }
            }
        }
    }

    /// A node without room for a series is no copy of it: the next stage asks other nodes.
    fn ask_other_nodes(&mut self) -> Result<(), Unavailable> {
        self.stage = Stage::elsewhere(self.router, self.attempt, &self.series)?;
        self.series.values_mut().for_each(|state| state.is_due = false);
        self.takers.clear();
        Ok(())
    }

    /// Decides on the series that nodes refused because of their shares. `false` while an owner
    /// that may have one of them has time to answer.
    fn judge_new_series(&mut self) -> bool {
        let Attempt { request, view, .. } = &**self.attempt;
        let start = proto::ids::tenant_start(view.seed);
        let routes = request.routes();
        let group_of = |series: u32| {
            &view.ring.groups[view.ring.group_of(routes[series as usize], start, view.width)]
        };
        let is_awaited = |series: &u32| {
            group_of(*series).owners.iter().any(|owner| self.stage.unanswered.contains(owner))
        };
        let mut refused = self.series.iter().filter(|(_, state)| !state.over_quota.is_empty());
        if refused.any(|(series, _)| is_awaited(series)) {
            return false;
        }
        for (&series, state) in &mut self.series {
            let nodes = std::mem::take(&mut state.over_quota);
            if nodes.is_empty() {
                continue;
            }
            let mut others = self
                .takers
                .iter()
                .filter(|(node, _)| !nodes.contains(node) && !state.full.contains(node));
            if others.any(|(_, groups)| self.stage.contents.has(groups, series)) {
                state.is_known = true;
                state.is_due = true;
                continue;
            }
            let is_new = group_of(series).owners.iter().any(|node| nodes.contains(node));
            let is_final = state.of_metric.is_some()
                || !self.full_heads.is_disjoint(&nodes)
                || self.router.routing.is_used_up(&request.tenant);
            state.is_due = false;
            state.is_rejected = is_new && is_final;
            self.needs_larger_share |= !state.is_rejected;
        }
        true
    }

    fn record(&mut self, reply: ReplicaReply) {
        let node = reply.node;
        let durable = reply.result.is_ok();
        match reply.result {
            Ok(report) => {
                self.takers.push((node, reply.groups.clone()));
                self.record_report(node, report);
            }
            Err(error @ ReplicaError::TooManyTenants(_)) => {
                self.last_error = format!("node {node}: {error}, and other nodes are down");
                self.without_room.insert(node, format!("node {node}: {error}"));
            }
            Err(error) => self.last_error = format!("node {node}: {error}"),
        }
        let asks = self.stage.tally.answer(node, &reply.groups, durable);
        self.stage.send(self.router, self.attempt, asks);
    }

    fn record_report(&mut self, node: NodeId, report: ReplicaReport) {
        self.conflicts.extend(report.conflicts);
        for (series, refusal) in report.metric_refusals {
            self.series.entry(series).or_default().of_metric = Some(refusal);
        }
        for series in report.unknown {
            self.series.entry(series).or_default().is_unknown = true;
        }
        if report.over_share {
            self.full_heads.insert(node);
        }
        for series in report.over_quota {
            self.series.entry(series).or_default().over_quota.insert(node);
        }
        self.refused = self.refused.max(report.refused);
        if !report.over_limit.is_empty() {
            let count = report.over_limit.len();
            self.last_error = format!("node {node}: its head has no room for {count} series");
        }
        for series in report.over_limit {
            let state = self.series.entry(series).or_default();
            state.is_due = true;
            state.full.insert(node);
        }
    }

    /// Counts what can never be accepted. Returns the series that must be written under their real
    /// ids.
    pub(super) fn settle(self, outcome: &mut WriteOutcome) -> Option<Request> {
        let request = &self.attempt.request;
        if planted!("hide-conflicts") {
            self.conflicts.clear();
        }
        let mut rejections = Rejections::default();
        let mut lost = Sent::default();
        let mut last: Option<(u32, Sent)> = None;
        for (series, timestamp) in self.conflicts.iter().copied() {
            // Any sent value beats an added zero, and a total of deltas replaces an earlier one.
            // The sender did nothing wrong.
            let mut is_added = request.is_added(series, timestamp);
            if planted!("added-zero-conflicts") {
                is_added = false;
            }
            if is_added {
                continue;
            }
            rejections.add_conflict(timestamp, || request.name_of(series as usize));
            last.take_if(|(of, _)| *of != series);
            let (_, sent) = last.get_or_insert_with(|| (series, request.sent_of(series as usize)));
            lost.add(Sent { samples: 1, histograms: u64::from(sent.histograms == sent.samples) });
        }
        if self.refused > 0 {
            let count = self.refused;
            rejections.metadata.add(count, || {
                format!(
                    "metadata of {count} metric families: the tenant has too much, or memory is \
                     nearly full (--head.bytes-max)"
                )
            });
        }
        for (series, state) in self.series.iter().filter(|(_, state)| state.is_rejected) {
            let sent = request.sent_of(*series as usize);
            let tenant = &request.tenant;
            lost.add(sent);
            if let Some(refusal) = state.of_metric {
                let why = || why_metric_is_limited(request, *series, refusal);
                rejections.add_for(refusal.limit.key(), sent.samples, why);
                continue;
            }
            let reason = if self.full_heads.is_empty() { "head_series_limit" } else { "head_full" };
            rejections.add_for(reason, sent.samples, || match !self.full_heads.is_empty() {
                true => format!(
                    "{tenant} has its share of the memory for series, which is nearly full \
                     (--head.bytes-max={}): new ones are refused",
                    size_text(self.router.options.head_bytes_max)
                ),
                false => format!(
                    "{tenant} has as many series as it may have (head_series_limit): new ones are \
                     refused"
                ),
            });
        }
        let mut reencoded = None;
        let unknown = self.series.iter().filter(|(_, state)| state.is_unknown);
        let unknown: BTreeSet<u32> = unknown.map(|(series, _)| *series).collect();
        if !unknown.is_empty() {
            let seed = self.attempt.view.seed;
            let mut found = request.reencoded(&unknown, seed, &self.router.aliases);
            let invalid = std::mem::take(&mut found.rejections);
            let all = unknown.iter().map(|series| request.sent_of(*series as usize));
            let histograms = all.map(|sent| sent.histograms).sum::<u64>() - found.sent().histograms;
            lost.add(Sent { samples: invalid.count, histograms });
            rejections.merge(invalid);
            reencoded = Some(found).filter(|found| found.series() > 0);
        }
        outcome.samples = outcome.samples.saturating_sub(lost.samples);
        outcome.histograms = outcome.histograms.saturating_sub(lost.histograms);
        outcome.rejections.merge(rejections);
        reencoded
    }

    fn exhausted(&self) -> Unavailable {
        let needed = self.attempt.view.ring.ack_copies;
        match self.lasting_error().cloned() {
            Some(last) => Unavailable::TooManyTenants { needed, last },
            None => Unavailable::Exhausted { needed, last: self.last_error.clone() },
        }
    }

    /// The error of `max_tenants`, unless the return of a node that has the tenant would end it.
    fn lasting_error(&self) -> Option<&String> {
        let ring = &self.attempt.view.ring;
        let mut owners = ring.groups.iter().flat_map(|group| &group.owners);
        let is_lasting = self.without_room.len() >= ring.ack_copies
            && owners.any(|owner| self.without_room.contains_key(owner));
        self.without_room.values().next().filter(|_| is_lasting)
    }

    fn too_late(&self) -> Unavailable {
        if self.lasting_error().is_some() {
            return self.exhausted();
        }
        Unavailable::Deadline {
            needed: self.attempt.view.ring.ack_copies,
            seconds: self.router.options.request_timeout.as_secs(),
            last: self.last_error.clone(),
        }
    }
}

fn why_metric_is_limited(request: &Request, series: u32, refusal: MetricRefusal) -> String {
    let labels = request.canonical_labels(series as usize).unwrap_or_else(proto::Labels::empty);
    let metric = shown(labels.metric_name().as_bytes());
    let label = refusal.label.and_then(|at| labels.iter().nth(at.into()));
    let cause = label.map_or_else(String::new, |(name, _)| {
        format!("; the label {} has the most new values", shown(name.as_bytes()))
    });
    let state = match refusal.limit {
        MetricLimit::Exploding => "is exploding, and the tenant is near its head_series_limit",
        _ => "has as many series as it may have",
    };
    format!(
        "the metric {metric} of {} {state} ({}), so its new series are refused{cause}",
        request.tenant,
        refusal.limit.key()
    )
}
