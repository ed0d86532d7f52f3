//! Deletions of series and of tenants.

use std::collections::BTreeSet;

use cluster::state::DeletionPhase;
use storage::bucket::DELETION_MARK_FILE;

use super::checking::seconds;
use super::model::{Deletion, Fate, Owner};
use super::site::SETTLED_MS;
use super::stored::judge_blocks;
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::client::percent_encoded;
use crate::error::SimulationError;
use crate::world::clock::EPOCH_MS;
use crate::world::store::BucketFault;

impl Run {
    /// Deletes a user or some of its samples, often beside slow jobs and a kill.
    pub(super) fn delete_series(&mut self) -> Result<()> {
        let Some(deletion) = self.draw_deletion() else { return Ok(()) };
        let has_faults = self.sometimes(40, "under faults");
        if has_faults {
            let copied = self.site.any_node().disk.leave_copies_of_blocks();
            copied.map_err(|error| SimulationError::Stuck(format!("copying blocks: {error}")))?;
            self.site.store.fail(BucketFault::Slow, 30);
        }
        let Deletion { tenant, selector, start_ms, end_ms, .. } = deletion.clone();
        let skips_delay = self.sometimes(30, "skip the delay");
        self.note(format!("{selector} of {tenant} in {start_ms}..={end_ms}"));
        self.site.command(&format!(
            "/api/v1/admin/tsdb/delete_series?tenant={tenant}&match[]={}&start={}&end={}\
             &skip_delay={skips_delay}",
            percent_encoded(&selector),
            seconds(start_ms),
            seconds(end_ms),
        ))?;
        self.model.deletions.push(deletion);
        // A sender retries an old sample, before all nodes know of the deletion.
        let late_ms = self.random.between(start_ms.max(EPOCH_MS), end_ms);
        self.write(tenant, late_ms)?;
        self.check()?;
        if has_faults {
            self.site.crash_one_soon()?;
            self.site.store.heal();
            self.site.wait_until_ready()?;
        }
        if self.sometimes(15, "make it final") {
            self.site.command(&format!("/api/v1/admin/tsdb/clean_tombstones?tenant={tenant}"))?;
        }
        self.wait_for_backup()
    }

    fn draw_deletion(&mut self) -> Option<Deletion> {
        let model = &self.model;
        let shown = model.samples.keys().filter(|sample| !model.is_deleted(sample));
        let users =
            shown.filter_map(|it| Some((model.tenant_of(it.owner)?, it.scrape.user.clone())));
        let users = Vec::from_iter(BTreeSet::from_iter(users));
        let (tenant, user) = users.get(self.random.index(users.len()))?.clone();
        let last_ms = self.site.now_ms() - 500;
        let mut start_ms = 0;
        let mut end_ms = last_ms;
        if !user.contains('-') && self.random.percent(50) {
            start_ms = self.random.between(EPOCH_MS, last_ms);
            end_ms = self.random.between(start_ms, last_ms);
        }
        let series = self.random.percent(30).then_some(1);
        let of_user = match self.random.percent(50) {
            true => format!("user={user:?}"),
            false => format!("user=~\"{user}.*\""),
        };
        let of_series = series.map(|it| format!(",series=\"{it}\"")).unwrap_or_default();
        let selector = format!("{{{of_user}{of_series},n!=\"{last_ms}\"}}");
        Some(Deletion { tenant, user, series, start_ms, end_ms, selector })
    }

    /// Waits until the bucket's backup has the deletions and rules of the state.
    pub(super) fn wait_for_backup(&mut self) -> Result<()> {
        let generation = self.site.state().generation();
        // The next one may have begun before the change. Without a change there may be none.
        let until_ms = self.site.now_ms() + 4 * SETTLED_MS;
        self.site.wait_for("", |site| {
            site.state().generation() > generation + 1 || site.now_ms() > until_ms
        })?;
        self.site.pass(500)
    }

    /// The selectors of the deletions that can be undone.
    pub(super) fn pending(&self) -> Vec<String> {
        let state = self.site.state();
        let pending = state.series_deletions().filter(|it| it.phase == DeletionPhase::Pending);
        let pending = pending.filter(|it| !it.is_of_revision());
        let soon_ms = self.site.now_ms() + 2_000;
        pending.filter(|it| it.final_ms > soon_ms).flat_map(|it| it.selectors.clone()).collect()
    }

    pub(super) fn undo_some(&mut self) -> Result<()> {
        let Some(selector) = self.pending().pop() else { return Ok(()) };
        self.undo(&selector).map(drop)
    }

    /// Returns whether it was in time.
    pub(super) fn undo(&mut self, selector: &str) -> Result<bool> {
        let state = self.site.state();
        // A request that was sent again has made several.
        for deletion in state.series_deletions().filter(|it| it.selectors == [selector]) {
            let path = "/api/v1/admin/tsdb/cancel_delete_request";
            if !self.site.try_command(&format!("{path}?request_id={}", deletion.id))?.is_success() {
                return Ok(false);
            }
        }
        self.note(format!("undo {selector}"));
        self.model.undo(selector);
        self.wait_for_backup().map(|()| true)
    }

    /// I42: an outage does not use up the time to undo a deletion that was pending before it.
    pub(super) fn undo_after_outage(&mut self, mut pending: Vec<String>) -> Result<()> {
        match pending.pop() {
            Some(selector) if !self.undo(&selector)? => {
                let text = format!("the deletion of {selector} became final during an outage");
                Err(Violation::new("I42", text).into())
            }
            _ => Ok(()),
        }
    }

    /// I41: once all deletions are done, no block has their samples, and only their records have
    /// the labels of erased users.
    pub(super) fn await_erasure(&mut self) -> Result<()> {
        if self.model.deletions.is_empty() {
            return Ok(());
        }
        for tenant in TENANTS {
            self.site.command(&format!("/api/v1/admin/tsdb/clean_tombstones?tenant={tenant}"))?;
        }
        self.own()?;
        // After a restart the expiry clock may lag by the whole run, and goes at double speed.
        let until_ms = self.site.deadline_ms() + (self.site.now_ms() - EPOCH_MS) / 2;
        loop {
            let state = self.site.state();
            let has_ended = |phase| matches!(phase, DeletionPhase::Done | DeletionPhase::Undone);
            if state.series_deletions().all(|deletion| has_ended(deletion.phase)) {
                break;
            }
            // A disk that is lost during an upload leaves this to the operator.
            let left = state.findings_in_buckets().flat_map(|(_, found)| found.left.values());
            for line in left.flatten().filter(|line| line.contains("without a meta.json")) {
                let blocks = line.split([' ', ',', ':']).filter(|word| word.len() == 26);
                blocks.for_each(|block| self.remove_abandoned(block));
            }
            let disks = Vec::from_iter(state.findings_on_disks().map(|(_, found)| &found.left));
            let bucket = Vec::from_iter(state.findings_in_buckets().map(|(_, found)| &found.left));
            self.site.pass_before(
                until_ms,
                2_000,
                &format!("erasing waits: {disks:?} {bucket:?}"),
            )?;
        }
        let model = &self.model;
        let kept =
            model.samples.keys().filter(|it| !model.is_deleted(it)).chain(model.buried.keys());
        let kept = BTreeSet::from_iter(kept.map(|sample| &sample.scrape.user));
        let users = model.deletions.iter().map(|deletion| &deletion.user);
        let erased = Vec::from_iter(users.filter(|user| !kept.contains(user)));
        let files = self.site.stored_files();
        // The trash may have the same samples of an earlier tenant of that name.
        judge_blocks(&files, model, |it, _| {
            model.is_deleted(it) && !model.buried.contains_key(it)
        })?;
        for (path, bytes) in files {
            let mut erased = erased.iter();
            if let Some(user) =
                erased.find(|it| bytes.windows(it.len()).any(|w| w == it.as_bytes()))
            {
                let text = format!("all deletions are done, and {path} has the label {user}");
                return Err(Violation::new("I41", text).into());
            }
        }
        self.wait_for_backup()
    }

    fn remove_abandoned(&self, block: &str) {
        let objects = self.site.store.objects(Some(block));
        let mut nodes = self.site.nodes.iter().filter_map(|host| host.running());
        let is_local =
            nodes.any(|node| node.blocks.list().iter().any(|m| m.ulid.to_string() == block));
        if !is_local && !objects.keys().any(|path| path.ends_with("meta.json")) {
            self.site.store.remove_block(block);
        }
    }

    /// Deletes a tenant. Often the next one of its name gets the same samples again.
    pub(super) fn delete_tenant(&mut self) -> Result<()> {
        let drawn = self.random.pick(TENANTS);
        let last = self.model.deletions.last().map(|deletion| deletion.tenant);
        let tenant = last.filter(|_| self.random.percent(60)).unwrap_or(drawn);
        self.note(tenant);
        if self.sometimes(30, "beside slow jobs") {
            self.site.store.fail(BucketFault::Slow, 30);
            self.write_now()?;
            let pause_ms = self.random.between(0, 10_000);
            self.site.pass(pause_ms)?;
        }
        let found = self.site.command(&format!("/api/v1/granary/tenants/{tenant}/delete"))?.json();
        let own = self.model.samples.keys().filter(|it| it.owner == Owner::Tenant(tenant));
        let times = own.filter(|it| it.scrape.server.is_none()).map(|it| it.scrape.time_ms);
        let times = BTreeSet::from_iter(times.filter(|time_ms| *time_ms > EPOCH_MS));
        self.model.delete_tenant(tenant);
        if self.sometimes(15, "take snapshots meanwhile") {
            self.take_snapshots()?;
        }
        self.site.pass(3_000)?;
        self.site.store.heal();
        if found["foreign_blocks"] != 0 {
            self.own()?;
        }
        self.site.wait_for("a deletion does not end", |site| !site.state().is_deleting(tenant))?;
        self.wait_for_backup()?;
        if self.sometimes(60, "refill") {
            self.import_for(tenant)?;
            times.into_iter().take(3).try_for_each(|time_ms| self.write(tenant, time_ms))?;
            self.upload()?;
        }
        Ok(())
    }

    /// Copies the blocks of deleted tenants back from a backup. They stay deleted unless the
    /// operator keeps them.
    pub(super) fn copy_blocks_back(&mut self) -> Result<()> {
        let deleted = self.site.store.deleted();
        let marks = deleted.iter().filter(|(path, mark)| {
            path.ends_with(DELETION_MARK_FILE)
                && String::from_utf8_lossy(mark).contains("tenant deleted")
        });
        let blocks = BTreeSet::from_iter(marks.filter_map(|(path, _)| path.split('/').next()));
        for (path, bytes) in &deleted {
            let block = path.split('/').next().unwrap_or_default();
            if blocks.contains(block) && !path.ends_with("-mark.json") {
                self.site.store.write_seen(path, bytes.to_vec());
            }
        }
        // Blocks of Thanos that arrive after a deletion are meant to be read.
        self.model.unbury(|owner| matches!(owner, Owner::Thanos(_)), false);
        self.list_bucket()?;
        self.check_complete()?;
        let tenant = self.random.pick(TENANTS);
        if self.sometimes(40, "keep") {
            let path = format!("/api/v1/granary/bucket/trash/keep?tenant={tenant}");
            if self.site.try_command(&path)?.is_success() {
                self.note(format!("kept {tenant}"));
                self.model.unbury(|owner| owner == Owner::Tenant(tenant), true);
                self.wait_for_backup()?;
            }
        }
        self.model.buried.values_mut().for_each(|fate| *fate = Fate::Unsure);
        self.site.pass(SETTLED_MS)
    }
}
