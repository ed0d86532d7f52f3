//! The exceptions to the delete delay of expired blocks.

use super::*;
use crate::bucket::RemovalRules;
use crate::survey::ShorteningStage::{self, Hidden, Marked, Unmarked};

const SHORT: Retention = Retention { raw_ms: DAY_MS, five_minutes_ms: DAY_MS, hour_ms: DAY_MS };

impl World {
    async fn shortened() -> World {
        let mut world = World::new();
        world.upload("a", Some("n1"), 0).await;
        world.rules.retentions.default = SHORT;
        world
    }

    async fn plan_with(&self, erasure: &Erasure) -> Vec<Job> {
        plan_jobs(&*self.list().await, &self.rules, erasure)
    }

    async fn confirm(&self) -> Erasure {
        let confirmed = self.list().await.confirmable(&self.rules, 10).blocks;
        Erasure { confirmed, ..Erasure::default() }
    }

    async fn stages(&self) -> Vec<ShorteningStage> {
        let Rules { options, retentions, now_ms, .. } = self.rules.clone();
        let rules = RemovalRules { options, now_ms, ..RemovalRules::default() };
        let jobs = self.plan().await;
        let found = self.list().await.shortenings(&rules, &retentions, RANGE_MS, &jobs);
        found.iter().map(|one| one.stage).collect()
    }
}

#[tokio::test]
async fn only_confirmed_blocks_skip_the_delay_and_nobody_misses_them() {
    let mut world = World::shortened().await;
    let erasure = world.confirm().await;
    let later = world.upload("a", Some("n1"), 1).await;
    let before = world.list().await;
    for job in world.plan_with(&erasure).await {
        world.run(&job).await;
    }
    let mut after = Listing::clone(&*world.list().await);
    assert_eq!(Vec::from_iter(after.ulids()), [later]);
    after.find_vanished(&before, None);
    assert_eq!(after.vanished.blocks.len(), 1);
    let ids = Vec::from_iter(erasure.confirmed.iter().map(Ulid::to_string));
    after.find_vanished(&before.without(&ids), None);
    assert_eq!(after.vanished.blocks, []);
}

#[tokio::test]
async fn a_confirmed_block_stays_while_a_retention_wants_its_samples() {
    let mut world = World::shortened().await;
    let erasure = world.confirm().await;
    for retention in [Retention::default(), Retention { hour_ms: 0, ..SHORT }] {
        world.rules.retentions.default = retention;
        assert!(world.plan_with(&erasure).await.iter().all(|job| job.kind() == "downsample"));
        assert!(world.confirm().await.confirmed.is_empty());
    }
}

#[tokio::test]
async fn expired_blocks_can_be_kept_beyond_the_delay() {
    let mut world = World::shortened().await;
    world.settle().await;
    world.pass(2);
    assert_eq!(world.kinds().await, ["delete"]);
    let erasure = Erasure { keeps_expired: true, ..world.confirm().await };
    assert_eq!(world.plan_with(&erasure).await, []);
}

#[tokio::test]
async fn a_shorter_retention_is_reported_until_its_blocks_are_back() {
    let mut world = World::shortened().await;
    assert_eq!(world.stages().await, [Unmarked]);
    world.settle().await;
    assert_eq!(world.stages().await, [Marked]);
    world.rules.retentions = Retentions::default();
    assert_eq!(world.stages().await, [Hidden]);
    world.settle().await;
    assert_eq!(world.stages().await, []);
}
