//! Checks that acknowledged samples are durable (I1), and that no disk has samples that belong
//! elsewhere (I4).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::blocks::SeenBlocks;
use crate::fleet::Fleet;
use crate::invariants::Contents;
use crate::invariants::i01_acked_durable::{self, Durable};
use crate::invariants::i04_tenants_apart::{Placement, check_disk};
use crate::run::SharedState;
use crate::run::durable::{HEAD, Times, add_contents, contents_of, open_head};
use crate::run::shared::Acked;
use crate::violation::Violation;
use crate::world::store::Store;

/// Time between two checks of acks that are not urgent, milliseconds.
const LOOK_MS: i64 = 4_000;

#[derive(Default)]
pub struct AckWatch {
    looked_ms: i64,
}

impl AckWatch {
    /// Checks the acks since the last check, if it is time.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
        store: &Store,
    ) -> Result<(), Violation> {
        let is_urgent = shared.acked.iter().any(|acked| acked.is_urgent);
        let is_due = fleet.now_ms() >= self.looked_ms + LOOK_MS;
        if shared.acked.is_empty() || !(is_urgent || is_due) {
            return Ok(());
        }
        self.looked_ms = fleet.now_ms();
        let acked = std::mem::take(&mut shared.acked);
        let disks = disks(fleet, seen, &times_of(&acked));
        check_places(fleet, shared, &disks)?;
        if check(fleet, shared, &acked, &disks, &Contents::new()).is_err() {
            // Samples that left the disks must be in the bucket, which is read only if it matters.
            let bucket = seen.bucket(store)?;
            check(fleet, shared, &acked, &disks, &bucket.contents)?;
        }
        Ok(())
    }
}

/// The range of all timestamps in these pushes.
fn times_of(acked: &[Acked]) -> Times {
    let mut first = i64::MAX;
    let mut last = i64::MIN;
    for sample in acked.iter().flat_map(|acked| &acked.push.samples) {
        first = first.min(sample.t);
        last = last.max(sample.t);
    }
    first..=last
}

/// The samples that a power cut now would leave on each disk.
pub(super) fn disks(
    fleet: &Fleet,
    seen: &mut SeenBlocks,
    times: &Times,
) -> BTreeMap<String, Contents> {
    let mut disks = BTreeMap::new();
    for (index, host) in fleet.hosts.iter().enumerate() {
        let copy = host.disk.durable_below(Path::new(HEAD));
        // Nobody could read a head that cannot be opened.
        let head = open_head(&copy, &host.config);
        let mut contents = head.and_then(|head| contents_of(&head, times)).unwrap_or_default();
        for block in seen.blocks_of(index, host) {
            add_contents(&mut contents, &block.contents, times);
        }
        disks.insert(host.name.clone(), contents);
    }
    disks
}

fn check_places(
    fleet: &Fleet,
    shared: &mut SharedState,
    disks: &BTreeMap<String, Contents>,
) -> Result<(), Violation> {
    let mut rings: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for host in &fleet.hosts {
        rings.entry(host.config.hashring.clone()).or_default().insert(host.name.clone());
    }
    let tenants = shared.workload.tenants();
    let placement = Placement { tenants, rings: &rings, moved: &shared.moved };
    for (name, contents) in disks {
        check_disk(placement, name, contents)?;
    }
    shared.checked("I4");
    Ok(())
}

fn check(
    fleet: &Fleet,
    shared: &mut SharedState,
    acked: &[Acked],
    disks: &BTreeMap<String, Contents>,
    bucket: &Contents,
) -> Result<(), Violation> {
    let mut damaged_ms = BTreeMap::new();
    for (host, health) in fleet.hosts.iter().zip(&shared.health.hosts) {
        damaged_ms.extend(health.damaged_ms.map(|ms| (host.name.clone(), ms)));
    }
    let factor = fleet.hosts[0].config.receive.replication_factor;
    let copies_needed = cluster::Hashring::ack_copies_default(factor) as usize;
    let durable = Durable { disks, bucket, copies_needed, damaged_ms: &damaged_ms };
    for Acked { push, at_ms, .. } in acked {
        i01_acked_durable::check(&shared.history, shared.history.slots_of(push), durable, *at_ms)?;
    }
    for _ in acked {
        shared.checked("I1");
    }
    Ok(())
}
