//! Checks after every tick.

use std::collections::BTreeSet;

mod acks;
mod blocks;
mod damage;
mod full_disks;
mod heads;
mod leases;
mod lists;
mod placements;
mod raft;
mod removals;
mod replicas;
mod shares;
mod starts;
mod zones;

use cluster::state::BucketList;

use crate::arguments::Profile;
use crate::fleet::Fleet;
use crate::nemesis::Nemesis;
use crate::plan::Plan;
use crate::run::SharedState;
use crate::violation::Violation;
use crate::world::store::Store;

pub use blocks::SeenBlocks;

/// Checks that compare observations over time.
#[derive(Default)]
pub struct Watch {
    raft: raft::RaftWatch,
    leases: leases::LeaseWatch,
    acks: acks::AckWatch,
    blocks: blocks::BlockWatch,
    seen: blocks::SeenBlocks,
    starts: starts::StartWatch,
    full_disks: full_disks::FullDiskWatch,
    heads: heads::HeadWatch,
    removals: removals::RemovalWatch,
    damage: damage::DamageWatch,
    replicas: replicas::ReplicaWatch,
    shares: shares::ShareWatch,
    placements: placements::PlacementWatch,
    zones: zones::ZoneWatch,
}

impl Watch {
    /// Checks every host, and the acks since the last tick.
    pub fn look(
        &mut self,
        plan: &Plan,
        fleet: &Fleet,
        nemesis: &Nemesis,
        store: &Store,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        shared.health.update(&fleet.hosts, nemesis, now_ms);
        shared.record_faults(nemesis.fired().values().sum(), now_ms);
        self.starts.look(fleet, nemesis, shared, &mut self.seen)?;
        self.full_disks.look(plan, fleet, nemesis, shared)?;
        self.raft.look(fleet, nemesis, shared)?;
        self.leases.look(fleet, nemesis, shared)?;
        self.replicas.look(fleet, shared)?;
        self.shares.look(fleet, shared)?;
        self.placements.look(fleet, shared)?;
        self.damage.look(fleet)?;
        self.acks.look(fleet, shared, &mut self.seen, store)?;
        if plan.profile == Profile::Zones {
            self.zones.look(fleet, shared, &mut self.seen, store)?;
        }
        self.blocks.look(fleet, shared, &mut self.seen, store)?;
        self.removals.look(fleet, nemesis, store, shared, &mut self.seen)?;
        self.heads.look(fleet, nemesis, store, shared, &mut self.seen)
    }

    /// The newest list of the bucket's blocks that a node knows of.
    pub fn newest_list(fleet: &Fleet) -> Option<BucketList> {
        lists::newest_list(fleet)
    }

    /// What is known of the blocks.
    pub fn seen(&self) -> &SeenBlocks {
        &self.seen
    }

    /// Checks the bucket at the end of a run. The newest list must have these blocks.
    pub fn look_last(
        &mut self,
        fleet: &Fleet,
        store: &Store,
        listed: &BTreeSet<String>,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        lists::check(fleet, store, listed, shared)?;
        self.blocks.read_bucket(fleet.now_ms(), shared, &self.seen, store)
    }
}
