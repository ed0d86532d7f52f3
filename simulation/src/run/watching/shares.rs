//! Checks that the nodes' shares of a limit never exceed it (I33).

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::lease::shares::{EVEN_PARTS, Shares};
use tenants::quota::{samples_key, series_key};

use crate::fleet::Fleet;
use crate::invariants::i33_limits::check_shares;
use crate::run::SharedState;
use crate::violation::Violation;

/// Time between two checks, milliseconds.
const LOOK_MS: i64 = 50;

#[derive(Default)]
pub struct ShareWatch {
    looked_ms: i64,
    /// The highest value that a file has had for each limit.
    highest: BTreeMap<String, u64>,
}

impl ShareWatch {
    /// Adds up what all nodes with a lease may use.
    pub fn look(&mut self, fleet: &Fleet, shared: &mut SharedState) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        if now_ms < self.looked_ms + LOOK_MS {
            return Ok(());
        }
        self.looked_ms = now_ms;
        let running = fleet.hosts.iter().filter_map(|host| Some((host, host.running()?)));
        let running: Vec<_> = running.collect();
        let newest = running.iter().max_by_key(|(_, node)| node.cluster.applied());
        let Some((first, newest)) = newest else { return Ok(()) };
        // A cluster that was recovered has nothing to do with what is left of the old one.
        let cluster_id = newest.cluster.state().cluster_id;
        let mut held = Vec::new();
        for (host, node) in running.iter().filter(|(_, node)| node.lease_until_ms() > now_ms) {
            let shares = node.cluster.lease().shares();
            let shares = shares.filter(|_| node.cluster.state().cluster_id == cluster_id);
            held.extend(shares.map(|shares| (host.name.clone(), shares)));
        }
        check(&held, "what is split evenly", EVEN_PARTS, |shares| shares.even)?;
        for tenant in shared.workload.tenants() {
            let limits = first.limits.of(&tenant.name);
            let keys = [
                (series_key(&tenant.name), limits.series_max),
                (samples_key(&tenant.name), limits.rate_max),
            ];
            for (key, max) in keys.into_iter().filter(|(_, max)| *max != u64::MAX) {
                let highest = self.highest.entry(key.clone()).or_default();
                *highest = max.max(*highest);
                let max = *highest;
                check(&held, &key, max, |shares| shares.of(&key, max))?;
            }
        }
        shared.checked("I33");
        Ok(())
    }
}

/// Checks one limit. `of` is a node's share of it.
fn check(
    held: &[(String, Arc<Shares>)],
    limit: &str,
    max: u64,
    of: impl Fn(&Shares) -> u64,
) -> Result<(), Violation> {
    let shares = held.iter().map(|(node, shares)| (node.clone(), of(shares)));
    check_shares(limit, max, &shares.collect::<Vec<_>>())
}
