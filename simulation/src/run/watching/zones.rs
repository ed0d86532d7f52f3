//! I39: while readers count zones, each acknowledged sample is on disks in W zones or in the
//! bucket. Runs with zones lose at most one at a time, so they never record a loss.

use std::collections::BTreeMap;

use super::acks::disks;
use super::blocks::SeenBlocks;
use crate::fleet::Fleet;
use crate::invariants::Contents;
use crate::invariants::i01_acked_durable::{self, Durable};
use crate::run::SharedState;
use crate::run::durable::{ALWAYS, add_contents};
use crate::violation::Violation;
use crate::workload::DEFAULT_RING;
use crate::world::store::Store;

/// Time between two checks, milliseconds. Samples reach the bucket soon, which ends the evidence.
const LOOK_MS: i64 = 10_000;

#[derive(Default)]
pub struct ZoneWatch {
    /// The highest log entry that a node was seen to have applied.
    applied: u64,
    /// When the disks were last checked; `None` while readers count nodes.
    looked_ms: Option<i64>,
}

impl ZoneWatch {
    /// Checks all samples when readers begin to count zones, and regularly from then on.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
        store: &Store,
    ) -> Result<(), Violation> {
        let running = fleet.hosts.iter().filter_map(|host| host.running());
        let newest = running.max_by_key(|node| node.cluster.applied());
        let Some(newest) = newest.filter(|node| node.cluster.applied() >= self.applied) else {
            return Ok(());
        };
        self.applied = newest.cluster.applied();
        let state = newest.cluster.state();
        let Some(ring) = state.hashrings.get(DEFAULT_RING) else { return Ok(()) };
        if let Some(loss) = &ring.loss {
            return Err(Violation::new("I39", format!("the cluster records {loss:?}")));
        }
        let domains = state.read_domains();
        let staying = ring.nodes.iter().copied().filter(|id| !state.is_lost(*id));
        if domains.count(staying.clone()) == staying.clone().count() {
            if self.looked_ms.take().is_some() {
                shared.sometimes("readers stopped counting zones");
            }
            return Ok(());
        }
        let now_ms = fleet.now_ms();
        match self.looked_ms {
            Some(looked_ms) if now_ms < looked_ms + LOOK_MS => return Ok(()),
            Some(_) => {}
            None => shared.sometimes("readers began to count zones"),
        }
        self.looked_ms = Some(now_ms);

        let by_host = disks(fleet, seen, &ALWAYS);
        let mut by_zone: BTreeMap<String, Contents> = BTreeMap::new();
        let mut damaged_ms = BTreeMap::new();
        for (host, health) in fleet.hosts.iter().zip(&shared.health.hosts) {
            let node = staying.clone().find(|id| health.nodes.contains(id));
            let zone = node.map_or(host.name.clone(), |id| format!("zone of {}", domains.of(id)));
            add_contents(by_zone.entry(zone).or_default(), &by_host[&host.name], &ALWAYS);
            damaged_ms.extend(health.damaged_ms.map(|ms| (host.name.clone(), ms)));
        }
        let durable = Durable {
            disks: &by_zone,
            bucket: &seen.bucket(store)?.contents,
            copies_needed: ring.read_copies() as usize,
            damaged_ms: &damaged_ms,
        };
        i01_acked_durable::check(&shared.history, shared.history.slots(), durable, now_ms)
            .map_err(|violation| Violation::new("I39", violation.evidence))?;
        shared.checked("I39");
        Ok(())
    }
}
