//! Jobs on a bucket in memory: in order, and in any order from old lists.

mod confirmed;
mod others;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use journal::files::memory::MemoryFiles;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use proto::Labels;

use super::*;
use crate::PackedSeries;
use crate::block::tests::options;
use crate::block::{BlockSpec, everything, tagged, write_block};
use crate::bucket::tests::mark_for_deletion;
use crate::bucket::{BucketIndex, Listing, delete_block, object_path, upload};
use crate::chunk::{self, ChunkIter};
use crate::merge::Workplace;
use crate::objstore::Bucket;

const DAY_MS: i64 = 24 * HOUR_MS;
/// The start of a range of 14 days.
const START_MS: i64 = 1_400 * 14 * DAY_MS;

struct World {
    bucket: Bucket,
    index: BucketIndex,
    rules: Rules,
    drawn: u128,
    /// The times of all samples, by tenant.
    written: BTreeSet<(String, i64)>,
}

impl World {
    fn new() -> World {
        let bucket = Bucket::from_store(Arc::new(InMemory::new()), "memory");
        let now_ms = START_MS + 7 * DAY_MS;
        let rules = Rules {
            options: options(),
            replica_labels: vec!["receive_replica".to_owned()],
            owns_foreign: false,
            deleted: DeletedTenants::default(),
            retentions: Retentions::default(),
            is_retention_agreed: true,
            range_ms: RANGE_MS,
            delete_delay_ms: 2 * DAY_MS,
            now_ms,
            guarded_ms: now_ms,
        };
        let index = BucketIndex::new(bucket.clone(), options(), 0);
        World { bucket, index, rules, drawn: 0, written: BTreeSet::new() }
    }

    fn pass(&mut self, days: i64) {
        self.rules.now_ms += days * DAY_MS;
        self.rules.guarded_ms += days * DAY_MS;
    }

    fn draw(&mut self) -> Ulid {
        self.drawn += 1;
        Ulid::from_parts(self.rules.now_ms as u64, self.drawn)
    }

    /// Uploads a block with three samples from this hour on. Without a node it is Thanos'.
    async fn upload(&mut self, tenant: &str, node: Option<&str>, hour: i64) -> Ulid {
        let drawn = self.draw();
        let ulid = if node.is_some() { tagged(drawn) } else { drawn };
        let labels = [("tenant_id", tenant), ("receive_replica", node.unwrap_or("thanos"))];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let extension = node.map_or(serde_json::Value::Null, |_| serde_json::json!({}));
        let times = [0, 1, 2].map(|minute| START_MS + hour * HOUR_MS + minute * 60_000);
        self.written.extend(times.map(|time_ms| (tenant.to_owned(), time_ms)));
        let chunks = Vec::from_iter(chunk::encode(times.map(|time_ms| (time_ms, 1.0))).unwrap());
        let series = [(Labels::from_pairs([("__name__", "m")]).unwrap(), chunks)];
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let spec = BlockSpec { ulid, labels, extension };
        write_block(files.clone(), Path::new("/"), spec, series).unwrap();
        let dir = Path::new("/").join(ulid.to_string());
        upload(self.bucket.store().as_ref(), files.as_ref(), &dir, 1 << 20).await.unwrap();
        ulid
    }

    /// Two copies of two blocks a day.
    async fn fill(&mut self, tenant: &str, days: i64) -> Vec<Ulid> {
        let mut blocks = Vec::new();
        for hour in (0..24 * days).step_by(12) {
            for node in ["n1", "n2"] {
                blocks.push(self.upload(tenant, Some(node), hour).await);
            }
        }
        blocks
    }

    async fn list(&self) -> Arc<Listing> {
        self.index.adopt(self.index.make_list(None, None).await.unwrap(), self.rules.now_ms);
        self.index.listing()
    }

    async fn plan(&self) -> Vec<Job> {
        plan_jobs(&*self.list().await, &self.rules, &Erasure::default())
    }

    async fn kinds(&self) -> Vec<&'static str> {
        self.plan().await.iter().map(Job::kind).collect()
    }

    /// Runs a job, and sets a block aside at its first failure.
    async fn run(&mut self, job: &Job) {
        let store = self.bucket.store().clone();
        let place = Workplace {
            store: store.clone(),
            files: Arc::new(MemoryFiles::default()),
            staging: "/staging".into(),
            local_blocks: "/blocks".into(),
            memory_bytes: 16 << 20,
            part_bytes: 1 << 20,
        };
        let ulid = self.draw();
        let context =
            JobContext { bucket: self.bucket.clone(), place, rules: self.rules.clone(), ulid };
        if let Err(JobError { block: Some(block), error }) = run_job(job, &context, &[]).await {
            set_aside(store.as_ref(), block, &error.to_string(), 0).await.unwrap();
        }
    }

    async fn round(&mut self) -> usize {
        let jobs = self.plan().await;
        for job in &jobs {
            self.run(job).await;
        }
        jobs.len()
    }

    async fn settle(&mut self) {
        for _ in 0..20 {
            if self.round().await == 0 {
                return;
            }
        }
        panic!("the plan never ends: {:?}", self.plan().await);
    }

    async fn settle_and_delete(&mut self) {
        self.settle().await;
        self.pass(2);
        self.settle().await;
    }

    /// Raw, 5m and 1h blocks of a tenant, also marked ones.
    async fn counts(&self, tenant: &str) -> [usize; 3] {
        let listing = self.list().await;
        let own = listing.blocks.values().filter(|block| block.labels["tenant_id"] == tenant);
        [0, DOWNSAMPLED_MS[0], DOWNSAMPLED_MS[1]]
            .map(|resolution_ms| own.clone().filter(|b| b.resolution_ms == resolution_ms).count())
    }

    async fn results(&self, resolution_ms: i64) -> Vec<Ulid> {
        let listing = self.list().await;
        let found = listing.blocks.values().filter(|block| {
            block.is_result && block.resolution_ms == resolution_ms && block.marked_s.is_none()
        });
        found.map(|block| block.ulid).collect()
    }

    /// How often a new reader finds each raw sample.
    async fn read(&self) -> BTreeMap<(String, i64), usize> {
        let index = BucketIndex::new(self.bucket.clone(), options(), 1 << 20);
        index.adopt(index.make_list(None, None).await.unwrap(), self.rules.now_ms);
        let found = index.select(&everything(vec![]), |block| block.resolution_ms == 0).await;
        let mut samples = BTreeMap::new();
        for series in found.unwrap().into_iter().flat_map(PackedSeries::into_series) {
            for chunk in &series.chunks {
                for sample in ChunkIter::new(chunk.encoding, &chunk.data).unwrap() {
                    *samples.entry((series.tenant.to_string(), sample.unwrap().0)).or_default() +=
                        1;
                }
            }
        }
        samples
    }

    async fn assert_each_sample_once(&self) {
        let once = self.written.iter().map(|sample| (sample.clone(), 1)).collect();
        assert_eq!(self.read().await, once);
    }

    async fn damage(&self, ulid: Ulid) {
        let path = object_path(ulid, "chunks/000001");
        let store = self.bucket.store();
        let mut bytes = store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        bytes[12] ^= 1;
        store.put(&path, bytes.into()).await.unwrap();
    }
}

#[tokio::test]
async fn closed_ranges_end_as_one_block_of_each_resolution() {
    let mut world = World::new();
    world.fill("a", 7).await;
    world.fill("b", 2).await;
    let tenants: Vec<String> = world.plan().await.into_iter().map(|job| job.tenant).collect();
    assert_eq!(tenants, ["a", "b", "a", "a"], "the last day is open, and tenants take turns");
    world.settle().await;
    assert_eq!(world.counts("a").await, [28 + 3, 3, 3], "nothing is deleted before the delay");
    world.pass(8);
    world.settle_and_delete().await;
    assert_eq!([world.counts("a").await, world.counts("b").await], [[1, 1, 1]; 2]);
    world.assert_each_sample_once().await;
    let listing = world.list().await;
    assert!(listing.blocks.values().all(|b| b.labels.len() == 1 && b.has_only_samples_of_nodes()));

    world.upload("a", Some("n1"), 5).await;
    world.settle_and_delete().await;
    assert_eq!(world.counts("a").await, [1, 1, 1], "a late block");
    world.assert_each_sample_once().await;
}

#[tokio::test]
async fn a_damaged_source_is_set_aside_and_the_rest_is_merged() {
    let mut world = World::new();
    let poison = world.fill("a", 2).await[3];
    world.damage(poison).await;
    world.settle_and_delete().await;
    assert_eq!(blocks_set_aside(&*world.list().await), [poison]);
    assert_eq!(world.counts("a").await, [2, 1, 1]);
    world.assert_each_sample_once().await;
}

#[tokio::test]
async fn a_result_that_is_damaged_or_gone_is_made_again_from_its_sources() {
    for (rounds, is_gone) in [(1, false), (2, false), (2, true)] {
        let mut world = World::new();
        world.fill("a", 2).await;
        for _ in 0..rounds {
            world.round().await;
        }
        let result = world.results(0).await[0];
        if is_gone {
            delete_block(world.bucket.store().as_ref(), result).await.unwrap();
        } else {
            world.damage(result).await;
        }
        world.pass(2);
        world.settle_and_delete().await;
        assert_eq!(world.counts("a").await, [1, 1, 1], "{rounds} {is_gone}");
        world.assert_each_sample_once().await;
    }
}

#[tokio::test]
async fn raw_blocks_expire_only_when_whole_downsampled_ones_have_their_samples() {
    let mut world = World::new();
    world.fill("a", 2).await;
    world.fill("b", 2).await;
    let short = Retention { raw_ms: DAY_MS, five_minutes_ms: DAY_MS, hour_ms: 0 };
    world.rules.retentions.tenants.insert(TenantName::new("a").unwrap(), short);
    world.round().await;
    world.round().await;
    for hourly in world.results(DOWNSAMPLED_MS[1]).await {
        if world.list().await.blocks[&hourly].labels["tenant_id"] == "a" {
            world.damage(hourly).await;
        }
    }
    world.round().await;
    assert_eq!(world.results(0).await.len(), 2, "the damaged block proves nothing");
    world.settle_and_delete().await;
    assert_eq!([world.counts("a").await, world.counts("b").await], [[0, 0, 1], [1, 1, 1]]);
    assert!(blocks_set_aside(&*world.list().await).is_empty());
}

#[tokio::test]
async fn a_downsampled_block_that_was_made_again_expires() {
    let mut world = World::new();
    world.fill("a", 2).await;
    world.settle_and_delete().await;
    let damaged = world.results(DOWNSAMPLED_MS[0]).await[0];
    world.damage(damaged).await;
    set_aside(world.bucket.store().as_ref(), damaged, "", 0).await.unwrap();
    world.settle_and_delete().await;
    assert!(blocks_set_aside(&*world.list().await).is_empty());
    assert_eq!(world.counts("a").await, [1, 1, 1]);
    world.rules.retentions.default.five_minutes_ms = DAY_MS;
    world.settle_and_delete().await;
    assert_eq!(world.counts("a").await, [1, 0, 1]);
}

#[tokio::test]
async fn expiry_needs_agreement_and_the_guarded_clock_and_can_be_taken_back() {
    let mut world = World::new();
    let blocks = world.fill("a", 1).await;
    world.rules.now_ms = START_MS + DAY_MS;
    world.rules.guarded_ms = START_MS;
    world.rules.retentions.default = Retention { raw_ms: 1, five_minutes_ms: 1, hour_ms: 1 };
    assert!(world.kinds().await.is_empty());
    world.rules.guarded_ms = world.rules.now_ms;
    world.rules.is_retention_agreed = false;
    assert!(world.kinds().await.is_empty());
    world.rules.is_retention_agreed = true;
    mark_for_deletion(world.bucket.store().as_ref(), blocks[0], "by hand", i64::MAX).await.unwrap();
    world.settle().await;
    assert_eq!(world.index.list(), [blocks[0]], "the others are marked, and not read any more");
    world.rules.retentions = Retentions::default();
    assert_eq!(world.kinds().await, ["unmark"]);
    world.settle().await;
    let listing = world.list().await;
    let marked = listing.blocks.values().filter(|block| block.marked_s.is_some());
    assert_eq!(marked.map(|block| block.ulid).collect::<Vec<_>>(), [blocks[0]]);
}

#[tokio::test]
async fn a_node_whose_guarded_clock_lags_makes_no_block_that_has_expired() {
    let mut world = World::new();
    world.fill("a", 2).await;
    world.rules.guarded_ms = START_MS;
    world.rules.retentions.default.five_minutes_ms = DAY_MS;
    world.settle().await;
    assert_eq!(world.counts("a").await[1..], [0, 1]);
}

#[tokio::test]
async fn the_sources_of_an_expired_result_are_not_read_again() {
    let mut world = World::new();
    world.fill("a", 2).await;
    world.settle().await;
    world.rules.retentions.default = Retention { raw_ms: 1, five_minutes_ms: 1, hour_ms: 1 };
    world.settle().await;
    assert!(world.read().await.is_empty());
    world.rules.retentions = Retentions::default();
    world.settle().await;
    world.assert_each_sample_once().await;
}

#[tokio::test]
async fn an_upload_that_lacks_only_its_meta_stays_and_is_no_job() {
    let mut world = World::new();
    let block = world.upload("a", Some("n1"), 0).await;
    let store = world.bucket.store().clone();
    store.delete(&object_path(block, "meta.json")).await.unwrap();
    world.pass(3);
    assert!(world.kinds().await.is_empty());
    store.delete(&object_path(block, "index")).await.unwrap();
    assert_eq!(world.kinds().await, ["clean"]);
}

#[tokio::test]
async fn marks_of_an_operator_keep_a_block_out_of_jobs() {
    let mut world = World::new();
    let block = world.fill("a", 1).await[0];
    for name in ["no-compact-mark.json", "no-downsample-mark.json"] {
        world.bucket.store().put(&object_path(block, name), "{}".into()).await.unwrap();
    }
    world.settle_and_delete().await;
    let listing = world.list().await;
    let having = listing.blocks.values().filter(|other| other.sources.contains(&block));
    assert_eq!((having.count(), world.counts("a").await), (1, [2, 1, 1]));
}

#[tokio::test]
async fn blocks_of_others_change_only_when_they_are_owned() {
    let mut world = World::new();
    for hour in [0, 12] {
        world.upload("a", None, hour).await;
    }
    world.rules.retentions.default.five_minutes_ms = 1;
    assert!(world.kinds().await.is_empty());
    world.rules.owns_foreign = true;
    world.settle_and_delete().await;
    assert_eq!(world.counts("a").await, [1, 0, 1]);
    world.assert_each_sample_once().await;
    let listing = world.list().await;
    assert!(listing.blocks.values().all(|block| block.labels.len() == 2 && !block.is_of_nodes));
    assert_eq!(other_compactor(&listing, true, world.rules.now_ms), None);
}

#[tokio::test]
async fn jobs_in_any_order_twice_and_days_late_lose_no_sample() {
    for seed in 0..20_u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let mut world = World::new();
        world.fill("a", 3).await;
        let mut waiting = Vec::new();
        for _ in 0..50 {
            match below(12) {
                0 => world.pass(2),
                1 => _ = world.upload("a", Some("n3"), below(72) as i64).await,
                2..=4 => waiting.extend(world.plan().await),
                _ if waiting.is_empty() => {}
                choice => {
                    let number = below(waiting.len());
                    world.run(&waiting[number]).await;
                    if choice > 6 {
                        waiting.swap_remove(number);
                    }
                    assert!(world.read().await.keys().eq(&world.written), "seed {seed}");
                }
            }
        }
        world.pass(8);
        world.settle_and_delete().await;
        assert_eq!(world.counts("a").await, [1, 1, 1], "seed {seed}");
        world.assert_each_sample_once().await;
    }
}
