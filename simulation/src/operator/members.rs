//! Ordinary work: restarts, drains, routes and outages of the bucket.

use std::sync::Arc;

use cluster::MemberState;
use proto::NodeId;

use super::checking::Question;
use super::model::Fate;
use super::site::{AHEAD_MS, DELAY_MS, SETTLED_MS};
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::host::Host;
use crate::world::disk::CrashKind;
use crate::world::store::{BucketFault, Store};

impl Run {
    /// Writes samples that only the disks have, and returns the question for them.
    fn write_recent(&mut self) -> Result<Question> {
        // After a takeover or a removal, queries read the bucket a little ahead.
        self.site.pass(AHEAD_MS + 1_000)?;
        let after_ms = self.site.now_ms() - 1;
        self.write_now()?;
        Ok(Question::Samples(self.random.percent(50).then_some(TENANTS[0]), after_ms))
    }

    /// I43: on ready nodes, a query that needs only the disks has no warning.
    fn check_undisturbed(&mut self, question: Question, during: &str) -> Result<()> {
        let ready = self.site.nodes.iter().filter(|host| host.is_ready());
        let ready = Vec::from_iter(ready.cloned());
        match self.ask(&ready, &[question])?.first() {
            Some(trouble) => Err(Violation::new("I43", format!("{during}: {trouble}")).into()),
            None => Ok(()),
        }
    }

    pub(super) fn restart_in_turn(&mut self) -> Result<()> {
        let recent = self.write_recent()?;
        for host in self.site.nodes.clone() {
            self.site.stop(&host, CrashKind::ProcessKill);
            self.site.start(&host);
            let until_ms = self.site.deadline_ms();
            while !host.is_ready() {
                if self.site.copies > 1 {
                    self.check_undisturbed(recent, "during a rolling restart")?;
                }
                self.site.pass_before(until_ms, 700, "a restarted node is not ready")?;
            }
            self.check_undisturbed(recent, "after a restart")?;
        }
        Ok(())
    }

    pub(super) fn cut_power(&mut self) -> Result<()> {
        self.write_now()?;
        let pending = self.pending();
        let disks = self.site.stop_all();
        self.site.pass(if pending.is_empty() { 1_000 } else { DELAY_MS })?;
        self.site.start_all(&disks);
        self.site.wait_until_ready()?;
        // One that was about to become final may do so.
        let state = self.site.state();
        let young = state.series_deletions().filter(|it| {
            pending.contains(&it.selectors[0])
                && self.site.now_ms() - it.created_ms < DELAY_MS * 3 / 2
        });
        self.undo_after_outage(young.flat_map(|it| it.selectors.clone()).collect())
    }

    pub(super) fn lose_bucket_briefly(&mut self) -> Result<()> {
        let recent = self.write_recent()?;
        self.site.store.fail(BucketFault::Unreachable, 100);
        self.site.pass(22_000)?;
        self.check_undisturbed(recent, "while the bucket is down")?;
        if self.sometimes(50, "with a restart") {
            self.site.crash_one_soon()?;
            self.site.wait_until_ready()?;
            self.check_undisturbed(recent, "after a restart without the bucket")?;
        }
        self.check()?;
        self.site.store.heal();
        self.site.pass(SETTLED_MS)
    }

    /// A query node joins, and is removed again. Its bucket is empty, down, or an old copy, or it
    /// goes down while the node's list is still recent.
    pub(super) fn start_blind_node(&mut self) -> Result<()> {
        if self.site.nodes.len() == 1 {
            return self.lose_bucket_briefly();
        }
        let mut bucket = Store::new(0, self.site.trace.clone());
        let misses_import = self.sometimes(40, "that it loses before an import");
        if misses_import {
            bucket = self.site.store.with_own_faults();
        } else if self.sometimes(50, "on an old copy") {
            bucket.become_copy_of(&self.site.store.objects(None));
            self.import()?;
            self.write_some()?;
        } else if self.sometimes(50, "that it cannot reach") {
            bucket.fail(BucketFault::Unreachable, 100);
        }
        let name = self.site.new_name("query");
        let founders = Vec::from_iter(self.site.nodes.iter().map(|host| host.name.as_str()));
        let mut config = self.site.config(&name, &founders);
        config.roles.receive = false;
        config.roles.compact = false;
        config.roles.rule = false;
        let host = self.site.new_host(config, bucket.clone());
        self.site.fleet.add(host.clone());
        self.site.pass(2 * SETTLED_MS)?;
        if misses_import {
            bucket.fail(BucketFault::Unreachable, 100);
            for tenant in TENANTS {
                self.import_for(tenant)?;
                // Listed blocks of the other tenant would fail the read, which warns anyway.
                self.ask(std::slice::from_ref(&host), &[Question::Samples(Some(tenant), 0)])?;
            }
        }
        self.check()?;
        self.check_undisturbed(Question::History, "beside a node without the bucket")?;
        self.ask(std::slice::from_ref(&host), &[Question::History, Question::Users(None)])?;
        let id = id_of(&host);
        self.site.stop(&host, CrashKind::ProcessKill);
        self.remove_members(id)?;
        self.site.wait_for("a query node stays", |site| site.state().members.len() == 3)
    }

    pub(super) fn route(&mut self) -> Result<()> {
        let tenant = self.random.pick(TENANTS);
        self.site.command(&match self.random.percent(60) {
            true => format!("/api/v1/granary/tenants/{tenant}/route?hashring=default"),
            false => format!("/api/v1/granary/tenants/{tenant}/unroute"),
        })?;
        self.write_some()
    }

    /// Drains a node, and cancels that or lets it join again.
    pub(super) fn drain(&mut self) -> Result<()> {
        let recent = self.write_recent()?;
        let host = self.site.any_node();
        let Some(id) = id_of(&host) else { return Ok(()) };
        if !self.site.try_command(&format!("/api/v1/granary/nodes/{id}/drain"))?.is_success() {
            return Ok(());
        }
        let path = format!("/api/v1/granary/nodes/{id}/undrain");
        if self.sometimes(30, "undrain") && self.site.try_command(&path)?.is_success() {
            return self.site.wait_until_ready();
        }
        let until_ms = self.site.deadline_ms();
        while self.site.state().members.contains_key(&id) {
            self.site.pass_before(until_ms, 3_000, "a drain does not end")?;
            self.check_undisturbed(recent, "during a drain")?;
        }
        self.site.stop(&host, CrashKind::ProcessKill);
        self.site.start(&host);
        self.site.wait_until_ready()
    }

    /// A disk is given up as lost, and turns up again.
    pub(super) fn remove_and_rejoin(&mut self) -> Result<()> {
        if self.site.nodes.len() == 1 {
            return self.restart_in_turn();
        }
        let host = self.site.any_node();
        // Only then are tenants placed on some of the nodes.
        let is_large = self.site.copies == 1 && self.sometimes(60, "among five nodes");
        let added = if is_large { self.add_nodes(2)? } else { Vec::new() };
        self.write_now()?;
        let id = id_of(&host);
        self.site.stop(&host, CrashKind::PowerCut);
        self.remove_members(id)?;
        let left = 2 + added.len();
        self.site.wait_for("a lost node stays", |site| site.state().members.len() == left)?;
        self.check()?;
        // Otherwise its first upload would end what the next query must show.
        self.site.store.fail(BucketFault::Slow, 50);
        self.site.start(&host);
        self.site.wait_until_ready()?;
        let on_disks = self.model.samples.values().any(|fate| *fate == Fate::OnDisks);
        self.note(format!("with samples that only disks have: {on_disks}"));
        self.site.command("/api/v1/granary/ring/default/accept-loss")?;
        for tenant in TENANTS {
            let after_ms = self.site.now_ms() - 2 * DELAY_MS;
            self.ask(&self.site.nodes.clone(), &[Question::Samples(Some(tenant), after_ms)])?;
        }
        self.site.store.heal();
        added.iter().try_for_each(|host| self.drain_for_good(host))
    }

    fn add_nodes(&mut self, count: usize) -> Result<Vec<Arc<Host>>> {
        let mut added = Vec::new();
        for _ in 0..count {
            let name = self.site.new_name("added");
            let founders = Vec::from_iter(self.site.nodes.iter().map(|host| host.name.as_str()));
            let config = self.site.config(&name, &founders);
            let host = self.site.new_host(config, self.site.store.clone());
            self.site.fleet.add(host.clone());
            self.site.wait_for("a new node is not ready", |_| host.is_ready())?;
            added.push(host);
        }
        self.write_now()?;
        self.site.pass(2 * SETTLED_MS).map(|()| added)
    }

    fn drain_for_good(&mut self, host: &Arc<Host>) -> Result<()> {
        let Some(id) = id_of(host) else { return Ok(()) };
        self.site.command(&format!("/api/v1/granary/nodes/{id}/drain"))?;
        self.site
            .wait_for("a drain does not end", |site| !site.state().members.contains_key(&id))?;
        self.site.stop(host, CrashKind::ProcessKill);
        Ok(())
    }

    /// Says that the disks of these members are gone, until the cluster knows.
    pub(super) fn remove_members(&mut self, ids: impl IntoIterator<Item = NodeId>) -> Result<()> {
        let until_ms = self.site.deadline_ms();
        for id in ids {
            while self.site.state().members.get(&id).is_some_and(|it| it.state != MemberState::Lost)
            {
                self.site.pass_before(until_ms, 1_000, "a node cannot be removed")?;
                self.site.try_command(&format!("/api/v1/granary/nodes/{id}/remove"))?;
            }
        }
        Ok(())
    }
}

fn id_of(host: &Arc<Host>) -> Option<NodeId> {
    host.running().map(|node| node.cluster.node_id())
}
