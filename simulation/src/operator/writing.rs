//! Writes of samples and of rule groups.

use bytes::Bytes;
use hyper::Request;
use proto::remote_write::RequestWriter;

use super::client::Call;
use super::model::{Fate, Owner, Sample, Scrape};
use super::site::SETTLED_MS;
use super::{Result, Run, TENANTS};
use crate::error::SimulationError;
use crate::host::{HTTP_PORT, Host, WRITE_PORT};
use crate::workload::encode::compress;
use crate::world::clock::EPOCH_MS;

pub const SERIES: usize = 3;
/// The users of each tenant. The names have no repeats, so they stay legible in compressed files.
const SINGLE_USER: &str = "7c41e9f0b2d6";
const PAIR_USER: &str = "3a8f5d1c6e04";
const DELTA_USER: &str = "b9027e4d8f35";

/// A write of one sample of each series that a server has.
pub struct Write {
    tenant: &'static str,
    body: Bytes,
    pub samples: Vec<Sample>,
}

impl Write {
    /// The writes of both servers. The first one also sends the users that have no HA pair.
    pub fn both(tenant: &'static str, time_ms: i64) -> [Write; 2] {
        let first = [(SINGLE_USER, None), (PAIR_USER, Some(0)), (DELTA_USER, None)];
        [&first[..], &[(PAIR_USER, Some(1))]].map(|users| Write::new(tenant, users, time_ms))
    }

    fn new(tenant: &'static str, users: &[(&str, Option<u8>)], time_ms: i64) -> Write {
        let mut body = RequestWriter::default();
        let mut samples = Vec::new();
        for &(user, server) in users {
            let label =
                if user == DELTA_USER { ("__temporality__", "delta") } else { ("job", "j") };
            for series in 0..SERIES {
                let scrape = Scrape::new(&format!("{user}{tenant}"), series, server, time_ms);
                body.series(&scrape.labels(Some(label)), &[(scrape.time_ms, scrape.value())]);
                samples.push(Sample { owner: Owner::Tenant(tenant), scrape });
            }
        }
        Write { tenant, body: compress(body.as_bytes()), samples }
    }

    pub fn call(&self, host: &Host) -> Call {
        let head = Request::post("/api/v1/receive").header("THANOS-TENANT", self.tenant);
        Call::new(host, WRITE_PORT, head, self.body.clone())
    }
}

impl Run {
    /// Writes for both tenants, in time or late, and mostly waits for the uploads.
    pub(super) fn write_some(&mut self) -> Result<()> {
        for tenant in TENANTS {
            let now_ms = self.site.now_ms();
            let is_late = self.random.percent(30);
            let time_ms = if is_late { self.random.between(EPOCH_MS, now_ms) } else { now_ms };
            self.write(tenant, time_ms)?;
        }
        if self.random.percent(70) { self.upload() } else { Ok(()) }
    }

    pub(super) fn write_now(&mut self) -> Result<()> {
        TENANTS.into_iter().try_for_each(|tenant| self.write(tenant, self.site.now_ms()))
    }

    pub(super) fn write(&mut self, tenant: &'static str, time_ms: i64) -> Result<()> {
        let [first, second] = Write::both(tenant, time_ms);
        let host = &self.site.nodes[self.details.index(self.site.nodes.len())];
        let sent = self.site.begin(second.call(host));
        self.deliver(first)?;
        if !self.site.replies(&[sent])?[0].is_success() {
            return self.deliver(second);
        }
        self.record(second);
        Ok(())
    }

    fn deliver(&mut self, write: Write) -> Result<()> {
        let reply = self.site.insist(|host| write.call(host))?;
        if !reply.is_success() {
            return Err(SimulationError::Stuck(format!("a write gets {}", reply.text())));
        }
        self.record(write);
        Ok(())
    }

    /// Records an acknowledged write.
    pub(super) fn record(&mut self, write: Write) {
        for sample in write.samples {
            let fate = self.model.samples.entry(sample).or_insert(Fate::OnDisks);
            *fate = if *fate == Fate::InBucket { Fate::InBucket } else { Fate::OnDisks };
        }
    }

    /// Waits until the bucket has all that was written.
    pub(super) fn upload(&mut self) -> Result<()> {
        self.site.wait_until_uploaded()?;
        self.model.change(Fate::OnDisks, Fate::InBucket);
        Ok(())
    }

    /// Adds a rule group that records nothing, or removes one.
    pub(super) fn change_rules(&mut self) -> Result<()> {
        let tenant = self.random.pick(TENANTS);
        let name = self.random.pick(["g", "h"]);
        let is_set = self.model.rule_groups.get(&(tenant.to_owned(), name.to_owned()));
        let keys = "rules: [{alert: A, expr: 'none > 0'}]";
        self.set_group(tenant, name, (is_set != Some(&true)).then_some(keys))
    }

    /// Sends a rule group with these keys beside its name, or removes it.
    pub(super) fn set_group(&mut self, tenant: &str, name: &str, keys: Option<&str>) -> Result<()> {
        self.model.rule_groups.insert((tenant.to_owned(), name.to_owned()), keys.is_some());
        self.site.insist(|host| {
            let (head, body) = match keys {
                Some(keys) => {
                    (Request::post("/config/v1/rules/n"), format!("{{name: {name}, {keys}}}"))
                }
                None => (Request::delete(format!("/config/v1/rules/n/{name}")), String::new()),
            };
            Call::new(host, HTTP_PORT, head.header("X-Scope-OrgID", tenant), body.into())
        })?;
        self.site.pass(SETTLED_MS)
    }
}
