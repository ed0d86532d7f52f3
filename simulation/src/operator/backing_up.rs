//! `granary snapshot`, with a bucket and without one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;

use super::client::Call;
use super::model::{Fate, Model};
use super::stored::judge_blocks;
use super::{Result, Run};
use crate::Violation;
use crate::fault::Mistake;
use crate::host::{HTTP_PORT, Host};

const SNAPSHOT: &str = "/api/v1/granary/snapshot";

fn snapshot_at(host: &Host) -> Call {
    Call::new(host, HTTP_PORT, Request::post(SNAPSHOT), Bytes::new())
}

impl Run {
    /// Once each node has responded, the bucket alone has every acknowledged sample.
    pub(super) fn snapshot_into_bucket(&mut self) -> Result<()> {
        self.write_now()?;
        let calls = self.site.nodes.iter().map(|host| snapshot_at(host)).collect();
        if let Some(reply) = self.site.send_all(calls)?.iter().find(|it| !it.is_success()) {
            return Err(Violation::new("I37", format!("a snapshot gets {}", reply.text())).into());
        }
        self.model.change(Fate::OnDisks, Fate::InBucket);
        Ok(judge_blocks(&self.site.store.objects(None), &self.model, |_, _| false)?)
    }

    /// A new node without a bucket replaces the cluster. Its snapshot survives a power cut, and
    /// is restored on an empty disk.
    pub(super) fn snapshot_without_bucket(&mut self) -> Result<()> {
        self.replace_by_lone_node()?;
        let host = self.site.nodes[0].clone();
        for _ in 0..4 {
            self.write_now()?;
            self.site.pass(self.details.between(100, 8_000))?;
        }
        self.delete_series()?;
        self.write_now()?;
        if self.sometimes(50, "after an interrupted one") {
            self.site.begin(snapshot_at(&host));
            self.site.pass(self.details.between(0, 300))?;
            let disks = self.site.stop_all();
            self.site.start_all(&disks);
            self.site.wait_until_ready()?;
        }
        let report = self.site.command(SNAPSHOT)?.json();
        self.site.stop_all();
        let [path, cluster] = [&report["snapshot"]["path"], &report["cluster"]]
            .map(|text| text.as_str().unwrap_or_default());
        let mut copy = BTreeMap::new();
        for (file, _) in host.disk.durable().all_files() {
            if let Ok(name) = file.strip_prefix(path) {
                let bytes = host.disk.content(&file).unwrap_or_default();
                copy.insert(name.display().to_string(), Bytes::from(bytes));
            }
        }
        self.model.change(Fate::OnDisks, Fate::InBucket);
        judge_blocks(&copy, &self.model, |_, _| false)?;

        self.site.store.become_copy_of(&copy);
        host.set_mistake(None);
        self.site.start_all(&self.site.empty_disks());
        self.site.command(&format!("/api/v1/granary/cluster/restore?from={cluster}"))?;
        self.site.wait_until_ready()?;
        self.accept_loss()?;
        self.check_complete()
    }

    fn replace_by_lone_node(&mut self) -> Result<()> {
        self.site.stop_all();
        self.site.is_private = false;
        let name = self.site.new_name("lone");
        let mut config = self.site.config(&name, &[&name]);
        config.receive.replication_factor = 1;
        config.tsdb.retention = Duration::from_secs(86_400);
        let host = self.site.new_host(config, self.site.store.clone());
        host.set_mistake(Some(Mistake::NoBucket));
        self.site.fleet.add(host.clone());
        self.site.nodes = vec![host];
        self.model = Model::default();
        self.site.wait_until_ready()
    }
}
