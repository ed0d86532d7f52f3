//! Blocks of other programs that share sources or differ in a hidden label, and blocks that vanish.

use super::*;
use crate::block::{ForeignBlocks, ForeignTenant, META_FILE};
use crate::series::Selection;

/// A block of another program with one series.
#[derive(Clone, Copy)]
struct Foreign<'a> {
    series: &'a str,
    /// The value of the external label `hidden`.
    label: Option<&'a str>,
    /// The hours of its sources. It has a sample for each.
    hours: &'a [i64],
}

impl World {
    /// Owns the blocks of others, and hides their label `hidden`.
    fn owning() -> World {
        let mut world = World::new();
        let tenant = ForeignTenant::OfLabel("tenant_id".to_owned());
        let foreign = Some(ForeignBlocks { tenant, without: ["hidden".to_owned()].into() });
        world.index.set_foreign(foreign.clone());
        world.rules.options.foreign = foreign;
        world.rules.owns_foreign = true;
        world
    }

    async fn upload_foreign(&mut self, block: Foreign<'_>) -> Ulid {
        let ulid = self.draw();
        let labels = [("tenant_id", "a")].into_iter().chain(block.label.map(|v| ("hidden", v)));
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let times = block.hours.iter().map(|hour| START_MS + hour * HOUR_MS);
        let chunks = Vec::from_iter(chunk::encode(times.clone().map(|ms| (ms, 1.0))).unwrap());
        let series = [(Labels::from_pairs([("__name__", block.series)]).unwrap(), chunks)];
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
        let mut meta = write_block(files.clone(), Path::new("/"), spec, series).unwrap().unwrap();
        let dir = Path::new("/").join(ulid.to_string());
        upload(self.bucket.store().as_ref(), files.as_ref(), &dir, 1 << 20).await.unwrap();
        meta.compaction.sources =
            times.map(|ms| Ulid::from_parts(ms as u64, ms as u128).to_string()).collect();
        let path = object_path(ulid, META_FILE);
        self.bucket.store().put(&path, meta.to_json().into()).await.unwrap();
        ulid
    }

    /// The names of the series that a query finds in each resolution, each with its hidden label.
    async fn assert_series(&self, expected: &[&str]) {
        self.list().await;
        for resolution_max_ms in [0, DOWNSAMPLED_MS[0], DOWNSAMPLED_MS[1]] {
            let selection = Selection { resolution_max_ms, ..everything(vec![]) };
            let mut found = BTreeSet::new();
            for packed in self.index.select(&selection, |_| true).await.unwrap() {
                let hidden = packed.groups()[0].hidden_labels().first().cloned();
                let hidden = hidden.map(|(_, value)| value).unwrap_or_default();
                found.extend(
                    packed.into_series().map(|s| s.labels.metric_name().to_owned() + &hidden),
                );
            }
            assert_eq!(Vec::from_iter(&found), expected, "at {resolution_max_ms} ms");
        }
    }

    /// Deletes blocks without a mark, between two lists.
    async fn lose(&self, blocks: &[Ulid]) {
        let earlier = self.list().await;
        for ulid in blocks {
            delete_block(self.bucket.store().as_ref(), *ulid).await.unwrap();
        }
        let mut listing = self.index.make_list(None, None).await.unwrap();
        listing.find_vanished(&earlier, None);
        self.index.adopt(listing, self.rules.now_ms);
    }

    fn is_flagged(&self, resolution_max_ms: i64) -> bool {
        let selection = Selection { resolution_max_ms, ..everything(vec![]) };
        !self.index.damaged_for(&selection, |_| true).is_empty()
    }
}

#[tokio::test]
async fn no_part_of_a_split_block_is_lost_in_any_resolution() {
    // Parts that jobs can merge, and parts that are too long for that.
    for last in [2, 400] {
        for (is_one_by_one, raw_ms) in [(false, 0), (true, 0), (false, DAY_MS), (true, DAY_MS)] {
            let mut world = World::owning();
            world.pass(40);
            world.rules.retentions.default.raw_ms = raw_ms;
            let all = [0, 1, last];
            let parts = [("a", &all[..]), ("b", &all), ("c", &all[1..]), ("d", &all)];
            let mut names = Vec::new();
            for (series, hours) in parts {
                world.upload_foreign(Foreign { series, label: None, hours }).await;
                names.push(series);
                world.assert_series(&names).await;
                if is_one_by_one {
                    world.settle_and_delete().await;
                }
            }
            for _ in 0..4 {
                world.round().await;
                world.assert_series(&names).await;
            }
            world.settle_and_delete().await;
            world.assert_series(&names).await;
            let raw = if last == 2 { 1 } else { 4 };
            assert_eq!(world.counts("a").await[0], if raw_ms == 0 { raw } else { 0 });
        }
    }
}

#[tokio::test]
async fn blocks_that_differ_in_a_hidden_label_stay_apart() {
    let mut world = World::owning();
    // Two parts of a split block, and the servers of an HA pair.
    for (series, label, hours) in
        [("a", "1", [0, 1]), ("b", "2", [0, 1]), ("m", "x", [2, 4]), ("m", "y", [3, 5])]
    {
        world.upload_foreign(Foreign { series, label: Some(label), hours: &hours }).await;
    }
    world.assert_series(&["a1", "b2", "mx", "my"]).await;
    world.settle_and_delete().await;
    world.assert_series(&["a1", "b2", "mx", "my"]).await;
    assert_eq!(world.counts("a").await, [4, 4, 4]);
}

#[tokio::test]
async fn a_block_that_its_compactor_has_marked_is_deleted() {
    let mut world = World::owning();
    let source = world.upload_foreign(Foreign { series: "m", label: None, hours: &[0, 1] }).await;
    world.upload_foreign(Foreign { series: "m", label: None, hours: &[0, 1, 2] }).await;
    let store = world.bucket.store().clone();
    let mark = serde_json::json!({ "id": source.to_string(), "version": 1, "deletion_time": 1 });
    store.put(&object_path(source, "deletion-mark.json"), mark.to_string().into()).await.unwrap();
    world.settle().await;
    assert_eq!(world.counts("a").await, [1, 1, 1]);
}

#[tokio::test]
async fn a_part_that_vanishes_is_missed() {
    let mut world = World::owning();
    world.upload_foreign(Foreign { series: "a", label: None, hours: &[0, 1] }).await;
    let part = world.upload_foreign(Foreign { series: "b", label: None, hours: &[0, 1] }).await;
    world.lose(&[part]).await;
    assert!(world.is_flagged(0));
}

#[tokio::test]
async fn a_coarser_block_excuses_a_lost_one_only_after_its_retention() {
    let mut world = World::new();
    world.fill("a", 2).await;
    world.settle_and_delete().await;
    world.lose(&world.results(DOWNSAMPLED_MS[1]).await).await;
    assert!(world.index.vanished().is_empty(), "finer blocks have its samples");
    world.settle().await;

    world.lose(&world.results(0).await).await;
    world.index.excuse_expired(&world.rules);
    assert!(world.is_flagged(0));
    assert!(!world.is_flagged(DOWNSAMPLED_MS[0]), "this query would not read it");
    world.rules.retentions.default.raw_ms = DAY_MS;
    world.index.excuse_expired(&world.rules);
    assert!(!world.is_flagged(0) && world.index.listing().vanished.blocks.is_empty());
}
