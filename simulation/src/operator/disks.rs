//! Snapshots of disks, and second nodes on the cluster's bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use journal::files::memory::MemoryFiles;

use super::model::Fate;
use super::site::{DELAY_MS, SETTLED_MS};
use super::writing::Write;
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::host::Host;
use crate::world::disk::CrashKind;
use crate::world::store::BucketFault;

/// Copies of all disks, from one moment.
#[derive(Clone)]
pub struct Snapshots(Vec<MemoryFiles>);

impl Run {
    pub(super) fn take_snapshots(&mut self) -> Result<()> {
        let disks = self.site.nodes.iter().map(|host| host.disk.durable());
        self.snapshots = Some(Snapshots(disks.collect()));
        Ok(())
    }

    /// The last snapshots. An operator may restore the same ones again.
    fn some_snapshots(&mut self) -> Result<Vec<MemoryFiles>> {
        if self.snapshots.is_none() {
            self.take_snapshots()?;
            self.write_some()?;
        }
        Ok(self.snapshots.clone().map(|snapshots| snapshots.0).unwrap_or_default())
    }

    pub(super) fn roll_back(&mut self) -> Result<()> {
        if self.site.nodes.len() == 1 && self.sometimes(20, "between two heartbeats") {
            return self.roll_back_briefly();
        }
        let disks = self.some_snapshots()?;
        self.write_now()?;
        self.wait_for_backup()?;
        let pending = self.pending();
        self.site.stop_all();
        self.model.change(Fate::OnDisks, Fate::AtRisk);
        let is_long = !pending.is_empty() && self.sometimes(50, "after the delay");
        self.site.pass(if is_long { DELAY_MS } else { 1_000 })?;
        if self.sometimes(25, "while the bucket is down") {
            self.start_without_bucket(&disks)?;
        } else {
            self.site.start_all(&disks);
            if self.sometimes(30, "with a crash") {
                self.site.crash_one_soon()?;
            }
        }
        self.site.wait_until_ready()?;
        self.undo_after_outage(if is_long { pending } else { Vec::new() })?;
        self.accept_loss()
    }

    /// Nothing shows that the disks are old until the bucket is back. Writes count all the same.
    fn start_without_bucket(&mut self, disks: &[MemoryFiles]) -> Result<()> {
        self.site.store.fail(BucketFault::Unreachable, 100);
        self.site.start_all(disks);
        self.site.wait_until_ready()?;
        let claim = self.site.state().settings.bucket_claim;
        for tenant in TENANTS {
            let writes = Write::both(tenant, self.site.now_ms());
            let host = self.site.any_node();
            let replies = self.site.send_all(writes.iter().map(|it| it.call(&host)).collect())?;
            for (write, reply) in writes.into_iter().zip(replies) {
                if reply.is_success() {
                    self.record(write);
                } else {
                    write.samples.into_iter().for_each(|it| self.model.add(it, Fate::Unsure));
                }
            }
        }
        self.site.store.heal();
        let until_ms = self.site.now_ms() + 4 * SETTLED_MS;
        self.site.wait_for("", |site| {
            site.state().settings.bucket_claim != claim || site.now_ms() > until_ms
        })?;
        self.site.pass(SETTLED_MS)
    }

    /// The node has uploaded since its snapshot, and has written no heartbeat.
    fn roll_back_briefly(&mut self) -> Result<()> {
        self.wait_for_backup()?;
        let disks = [self.site.nodes[0].disk.durable()];
        let mut records = self.site.store.objects(None);
        records
            .retain(|path, _| path.ends_with("/heartbeat.json") || path.ends_with("/backup.json"));
        self.write_now()?;
        self.upload()?;
        self.write_now()?;
        self.site.stop_all();
        self.model.change(Fate::OnDisks, Fate::AtRisk);
        records.iter().for_each(|(path, bytes)| self.site.store.write_seen(path, bytes.to_vec()));
        self.snapshots = None;
        self.site.start_all(&disks);
        self.accept_loss()
    }

    pub(super) fn restore_one_disk(&mut self) -> Result<()> {
        if self.site.nodes.len() == 1 {
            return self.roll_back();
        }
        let disks = self.some_snapshots()?;
        self.snapshots = None;
        // The others recognise an old disk by an incarnation, which advances every ten seconds.
        self.site.pass(12_000)?;
        self.write_now()?;
        let at = self.random.index(disks.len());
        let host = self.site.nodes[at].clone();
        let old = host.running().map(|node| node.cluster.node_id());
        self.site.stop(&host, CrashKind::PowerCut);
        self.site.start_on(&host, &disks[at]);
        self.site.pass(SETTLED_MS)?;
        if self.site.copies == 1 {
            self.model.change(Fate::OnDisks, Fate::AtRisk);
            self.check()?;
            self.remove_members(old)?;
        }
        self.site.wait_until_ready()?;
        self.check()?;
        self.site.wait_for("a replaced member stays", |site| site.state().members.len() == 3)?;
        if self.site.copies == 1 { self.accept_loss() } else { Ok(()) }
    }

    /// I38: an operator tests a snapshot beside the running node, and deletes things there.
    pub(super) fn start_copy(&mut self) -> Result<()> {
        if self.site.nodes.len() > 1 {
            return self.restore_one_disk();
        }
        if self.sometimes(50, "of a new snapshot") {
            self.take_snapshots()?;
        }
        let disks = self.some_snapshots()?;
        let copy = self.start_beside("copy", &disks[0], self.site.is_private);
        self.site.pass(3_000)?;
        let tenant = self.random.pick(TENANTS);
        self.site.command_at(&copy, &format!("/api/v1/granary/tenants/{tenant}/delete"))?;
        self.site.pass(20_000)?;
        self.check_bystander(&copy)
    }

    /// I38: a new cluster is started on the bucket.
    pub(super) fn start_stranger(&mut self) -> Result<()> {
        let before = self.clusters_in_bucket();
        let stranger = self.start_beside("stranger", &MemoryFiles::default(), false);
        self.site.pass(20_000)?;
        if let Some((path, _)) =
            self.clusters_in_bucket().iter().find(|it| !before.contains_key(it.0))
        {
            return Err(Violation::new("I38", format!("a second cluster wrote {path}")).into());
        }
        self.check_bystander(&stranger)
    }

    /// The markers in the bucket.
    fn clusters_in_bucket(&self) -> BTreeMap<String, Bytes> {
        let mut objects = self.site.store.objects(None);
        objects.retain(|path, _| path.ends_with("/bucket.json") || path.ends_with("/private.json"));
        objects
    }

    /// Starts a single node whose retention would delete all history, if it could.
    fn start_beside(&mut self, kind: &str, disk: &MemoryFiles, is_private: bool) -> Arc<Host> {
        let name = self.site.new_name(kind);
        let mut config = self.site.config(&name, &[&name]);
        config.receive.replication_factor = 1;
        config.store.shared_directory = !is_private;
        let host = self.site.new_host(config, self.site.store.clone());
        host.set_retention(Some(Duration::from_secs(1)));
        host.disk.replace(disk);
        self.site.fleet.add(host.clone());
        host
    }

    fn check_bystander(&mut self, host: &Host) -> Result<()> {
        let is_ready = host.is_ready();
        let troubles = self.check()?;
        self.site.stop(host, CrashKind::ProcessKill);
        let text = match troubles.first() {
            Some(trouble) => format!("beside {}, a query gets {trouble}", host.name),
            None if is_ready => format!("{} is ready on the cluster's bucket", host.name),
            None => return Ok(()),
        };
        Err(Violation::new("I38", text).into())
    }
}
