//! Another cluster goes on with the bucket or with a copy of it, or a survivor recovers this one.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use cluster::Survivor;
use futures::FutureExt;
use journal::Blocking;
use journal::files::memory::MemoryFiles;
use proto::ClusterId;
use storage::block::{BlockMeta, META_FILE};

use super::expiring::is_expiry;
use super::model::{Fate, Owner};
use super::site::{DELAY_MS, SETTLED_MS};
use super::{Result, Run};
use crate::error::SimulationError;
use crate::world::clock::EPOCH_MS;
use crate::world::store::BucketFault;

/// How often a takeover is tried before the bucket recovers.
const FAULTY_ATTEMPTS: usize = 3;

/// The disks of another cluster, which is not running.
pub struct Standby(Vec<MemoryFiles>);

impl Run {
    /// Founds a second cluster, which often restores a copy of the bucket. The first one goes on.
    pub(super) fn prepare_standby(&mut self) -> Result<()> {
        self.wait_for_backup()?;
        let first = self.cluster_id()?;
        let disks = self.site.stop_all();
        let objects = self.site.store.objects(None);
        self.site.start_all(&self.site.empty_disks());
        self.wait_until_founded()?;
        if self.sometimes(60, "restored from a copy") {
            self.site
                .command(&format!("/api/v1/granary/cluster/restore?from={first}&force=true"))?;
            self.site.wait_until_ready()?;
            // Otherwise this loss would still warn of what a second restore has missed.
            if self.details.percent(70) {
                self.site.command("/api/v1/granary/ring/default/accept-loss")?;
            }
        }
        self.standby = Some(Standby(self.site.stop_all()));
        self.site.store.become_copy_of(&objects);
        self.site.start_all(&disks);
        self.site.wait_until_ready()?;
        self.write_some()
    }

    fn wait_until_founded(&mut self) -> Result<()> {
        self.site.wait_for("no cluster is founded", |site| site.state().is_supported())?;
        self.site.pass(3_000)
    }

    fn cluster_id(&self) -> Result<ClusterId> {
        let id = self.site.state().cluster_id;
        id.ok_or_else(|| SimulationError::Stuck("the cluster has no ID".to_owned()))
    }

    /// `cluster restore` or `bucket claim`, by new nodes or by the standby.
    pub(super) fn take_over(&mut self) -> Result<()> {
        let is_claim = self.sometimes(40, "by a claim");
        self.write_some()?;
        self.wait_for_backup()?;
        let from = self.cluster_id()?;
        let pending = self.pending();
        let old_disks = self.site.stop_all();
        self.snapshots = None;
        // A claim says that the rest does not matter.
        self.model.change(Fate::OnDisks, if is_claim { Fate::Unsure } else { Fate::AtRisk });
        if self.sometimes(30, "on a replica without deletions") {
            self.bring_deleted_objects_back();
        } else if self.sometimes(30, "on a copy with a hole") {
            self.make_hole();
        }
        let is_long = !pending.is_empty() && self.sometimes(50, "after the delay");
        self.site.pass(if is_long { DELAY_MS } else { 1_000 })?;
        let standby = self.standby.take().inspect(|_| self.note("by the standby"));
        self.site.start_all(&standby.map_or_else(|| self.site.empty_disks(), |it| it.0));
        self.standby = self.random.percent(40).then_some(Standby(old_disks));
        self.wait_until_founded()?;
        self.insist_on(&match is_claim {
            true => format!("/api/v1/granary/bucket/claim?from={from}"),
            false => format!("/api/v1/granary/cluster/restore?from={from}&force=true"),
        })?;
        self.site.wait_until_ready()?;
        // Groups that a standby has kept may have been removed since, and a claim brings none.
        let state = self.site.state();
        let groups = &mut self.model.rule_groups;
        groups.values_mut().for_each(|is_set| *is_set &= !is_claim);
        state
            .rules
            .all()
            .for_each(|(key, _)| _ = groups.entry((key.tenant, key.name)).or_default());
        self.undo_after_outage(if is_long { pending } else { Vec::new() })?;
        self.accept_loss()?;
        self.wait_for_backup()
    }

    /// What a failed takeover leaves half done must not keep a later one from finishing.
    fn insist_on(&mut self, path: &str) -> Result<()> {
        if self.sometimes(30, "under faults") {
            let fault = self.random.pick([BucketFault::Errors, BucketFault::Timeouts]);
            self.site.store.fail(fault, 10);
            for _ in 0..FAULTY_ATTEMPTS {
                let host = self.site.any_node();
                self.site.command_at(&host, path)?;
            }
            self.site.store.heal();
            self.site.crash_one_soon()?;
        }
        self.site.command(path).map(drop)
    }

    fn bring_deleted_objects_back(&mut self) {
        for (path, bytes) in self.site.store.deleted() {
            // Such a mark hides its block until the next round of jobs takes it back again.
            if !(path.ends_with("deletion-mark.json") && is_expiry(&bytes)) {
                self.site.store.write_seen(&path, bytes.to_vec());
            }
        }
        self.model.change(Fate::Expired, Fate::Unsure);
        self.model.unbury(|owner| matches!(owner, Owner::Thanos(_)), false);
    }

    /// Removes the blocks of some time, or only their metas.
    fn make_hole(&mut self) {
        let mut objects = self.site.store.objects(None);
        let metas = metas_in(&objects);
        let Some(first) = metas.get(self.random.index(metas.len())) else { return };
        let mut hole = first.min_time..first.max_time;
        while let Some(meta) = metas.iter().find(|meta| {
            meta.overlaps(hole.start, hole.end - 1)
                && (meta.min_time < hole.start || meta.max_time > hole.end)
        }) {
            hole = hole.start.min(meta.min_time)..hole.end.max(meta.max_time);
        }
        let only = self.random.pick(["", META_FILE]);
        for meta in metas.iter().filter(|meta| meta.overlaps(hole.start, hole.end - 1)) {
            objects.retain(|path, _| !path.starts_with(&format!("{}/{only}", meta.ulid)));
        }
        self.site.store.become_copy_of(&objects);
        self.note(format!("{}..{} {only}", hole.start - EPOCH_MS, hole.end - EPOCH_MS));
        for (sample, fate) in self.model.samples.iter_mut().chain(&mut self.model.buried) {
            if hole.contains(&sample.scrape.time_ms) && *fate == Fate::InBucket {
                *fate = Fate::AtRisk;
            }
        }
        self.model.buried.values_mut().for_each(|fate| *fate = Fate::Unsure);
    }

    /// Two of three disks are lost: `granary cluster recover` on the third.
    pub(super) fn recover(&mut self) -> Result<()> {
        if self.site.nodes.len() == 1 {
            return self.take_over();
        }
        self.write_some()?;
        self.site.pass(SETTLED_MS)?;
        let members = self.site.state().members.clone();
        let survivor = self.site.any_node();
        self.site.stop_all();
        self.snapshots = None;
        self.standby = None;
        self.model.change(Fate::OnDisks, Fate::AtRisk);
        let cluster = ClusterId(self.random.bits().into());
        let files = survivor.disk.files();
        let dir = Path::new("/data/cluster");
        let recovered = Survivor::open(files, dir, &survivor.key_value, Blocking::inline())
            .and_then(|it| it.recover(cluster).now_or_never().expect("its files never wait"));
        recovered.map_err(|error| SimulationError::Stuck(format!("cluster recover: {error}")))?;
        self.site.start(&survivor);
        self.site.pass(SETTLED_MS)?;
        for host in self.site.nodes.clone().iter().filter(|host| host.name != survivor.name) {
            self.site.start_on(host, &MemoryFiles::default());
        }
        let lost = members.iter().filter(|(_, member)| member.name != survivor.name);
        self.remove_members(lost.map(|(id, _)| *id))?;
        self.accept_loss()?;
        self.wait_for_backup()
    }
}

fn metas_in(objects: &BTreeMap<String, Bytes>) -> Vec<BlockMeta> {
    let metas = objects.iter().filter(|(path, _)| path.ends_with(META_FILE));
    metas.filter_map(|(path, bytes)| BlockMeta::parse(path, bytes).ok()).collect()
}
