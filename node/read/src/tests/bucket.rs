//! Reads that involve the bucket.

use super::*;

/// An empty bucket that records the requests.
#[derive(Default)]
struct FakeBucket {
    asked: Mutex<Vec<String>>,
    /// Whether its listing is stale, so that its answer is incomplete for times that left the
    /// disks.
    is_stale: bool,
    /// Whether a new list comes after the first request.
    changes: bool,
    /// The times of a damaged block.
    damaged: Option<TimeRange>,
    shares: Mutex<Vec<BucketShare>>,
}

impl FakeBucket {
    fn record(
        &self,
        what: &str,
        selection: &Selection,
        share: BucketShare,
        blocks: &BTreeSet<Ulid>,
    ) -> (Vec<PackedSeries>, Completeness) {
        let blocks: Vec<String> = blocks.iter().map(Ulid::to_string).collect();
        self.asked.lock().push(format!("{what} {}", blocks.join(" ")));
        self.shares.lock().push(share);
        (Vec::new(), self.completeness(selection, share))
    }
}

#[async_trait::async_trait]
impl BucketReader for FakeBucket {
    fn version(&self) -> u64 {
        u64::from(self.changes && !self.asked.lock().is_empty())
    }

    fn list_version(&self) -> (i64, u64) {
        (0, 0)
    }

    fn has_lost_list(&self) -> bool {
        false
    }

    fn why_no_queries(&self) -> Option<String> {
        None
    }

    fn unrestored_cluster(&self, _: i64) -> Option<String> {
        None
    }

    fn cut_off_tenant(&self, _: &Selection) -> Option<TenantName> {
        None
    }

    fn pool(&self, _: &Selection, _: BucketShare) -> Option<Blocking> {
        None
    }

    fn times_of(&self, _: &Selection, _: BucketShare) -> Option<TimeRange> {
        None
    }

    fn mixed_sources(&self, _: &Selection) -> BTreeSet<Ulid> {
        BTreeSet::new()
    }

    fn changes(&self, _: &Selection, _: Option<u64>) -> Option<Changed> {
        None
    }

    fn completeness(&self, selection: &Selection, share: BucketShare) -> Completeness {
        let Selection { start_ms, end_ms, .. } = *selection;
        let is_damaged = self.damaged.is_some_and(|block| {
            (share.from_ms..share.until_ms).contains(&block.start_ms)
                && block.start_ms <= end_ms
                && block.end_ms >= start_ms
        });
        let lacks = is_damaged || (self.is_stale && start_ms < share.until_ms);
        if lacks { Completeness::partial("stale or damaged") } else { Completeness::complete() }
    }

    async fn select(
        &self,
        selection: &Selection,
        share: BucketShare,
        except: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        Ok(self.record("except", selection, share, except))
    }

    async fn select_only(
        &self,
        selection: &Selection,
        share: BucketShare,
        blocks: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        Ok(self.record("only", selection, share, blocks))
    }

    async fn labels(
        &self,
        _name: &str,
        _selection: &Selection,
        _share: BucketShare,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError> {
        Ok((BTreeSet::new(), Completeness::complete()))
    }
}

#[tokio::test]
async fn the_bucket_is_asked_for_blocks_that_this_node_has_and_cannot_read() {
    let read = Ulid::from(1u128);
    let unread = Ulid::from(2u128);
    let replica = FakeReplica {
        blocks: vec![read, unread],
        blocks_read: vec![read],
        ..FakeReplica::default()
    };
    let bucket = Arc::new(FakeBucket::default());
    let mut sources = fakes::sources(1, 1, vec![(1, replica)]);
    sources.bucket = Some(bucket.clone());
    let fanout = fakes::fanout(sources, 1 << 20);
    fetch(&fanout, times(0, 9)).await.unwrap();
    let expected = [format!("except {read} {unread}"), format!("only {unread}")];
    assert_eq!(*bucket.asked.lock(), expected);
}

#[tokio::test]
async fn blocks_that_are_too_large_for_a_query_are_not_read_again_from_the_bucket() {
    let mut replica = FakeReplica { blocks: vec![Ulid(1)], ..FakeReplica::default() };
    replica.add("a", &[("__name__", "m")], &[(1, 1.0)]);
    let bucket = Arc::new(FakeBucket::default());
    let mut sources = fakes::sources(1, 1, vec![(1, replica)]);
    sources.bucket = Some(bucket.clone());
    let fanout = fakes::fanout(sources, 1);
    let refused = fetch(&fanout, times(0, 9)).await;
    assert!(matches!(refused, Err(ReadError::Limit(_))));
    assert!(bucket.asked.lock().iter().all(|asked| asked.starts_with("except")));
}

#[tokio::test]
async fn reads_by_two_lists_of_the_bucket_are_not_added_up() {
    for blocks in [vec![], vec![Ulid(1)]] {
        let kept_since_ms = if blocks.is_empty() { 100 } else { 50 };
        let replica = FakeReplica { blocks, kept_since_ms, ..FakeReplica::default() };
        let bucket = Arc::new(FakeBucket { changes: true, ..FakeBucket::default() });
        let mut sources = fakes::sources(1, 1, vec![(1, replica)]);
        sources.bucket = Some(bucket.clone());
        sources.bucket_until_ms.store(50, std::sync::atomic::Ordering::Relaxed);
        let fanout = fakes::fanout(sources, 1 << 20);
        fetch(&fanout, times(0, 999)).await.unwrap();
        let all = BucketShare { from_ms: i64::MIN, until_ms: kept_since_ms, has_others: true };
        assert_eq!(bucket.shares.lock().last(), Some(&all));
        assert_eq!(bucket.asked.lock().last().unwrap(), "except ");
    }
}

#[tokio::test]
async fn the_bucket_matters_only_for_times_that_nodes_deleted() {
    // Since when each of three nodes has all samples, start of the read, whether it is complete.
    let table = [
        ([Some(100), Some(100), Some(100)], 100, true),
        ([Some(100), Some(100), Some(100)], 99, false),
        ([Some(100), Some(50), Some(50)], 100, true),
        ([Some(100), Some(50), Some(50)], 99, false),
        ([Some(50), None, Some(50)], 50, true),
        ([Some(50), None, Some(100)], 99, false),
    ];
    for (since_ms, start_ms, is_complete) in table {
        let mut replicas = Vec::new();
        for (node, since_ms) in (1..).zip(since_ms) {
            if let Some(kept_since_ms) = since_ms {
                replicas.push((node, FakeReplica { kept_since_ms, ..FakeReplica::default() }));
            }
        }
        let mut sources = fakes::sources(3, 2, replicas);
        sources.bucket = Some(Arc::new(FakeBucket { is_stale: true, ..FakeBucket::default() }));
        let fanout = fakes::fanout(sources, 1 << 20);
        for _ in 0..2 {
            let answer = fetch(&fanout, times(start_ms, 999)).await.unwrap();
            let warnings = answer.notices;
            assert_eq!(warnings.is_empty(), is_complete, "{since_ms:?} {start_ms}: {warnings:?}");
        }
    }
}

#[tokio::test]
async fn a_read_of_times_that_the_nodes_have_takes_none_of_their_blocks_from_the_bucket() {
    let replica = FakeReplica { kept_since_ms: 100, ..FakeReplica::default() };
    let bucket = Arc::new(FakeBucket::default());
    let mut sources = fakes::sources(1, 1, vec![(1, replica)]);
    sources.bucket = Some(bucket.clone());
    let fanout = fakes::fanout(sources, 1 << 20);
    for (start_ms, until_ms) in [(99, 100), (100, i64::MIN), (99, 100)] {
        fetch(&fanout, times(start_ms, 999)).await.unwrap();
        let shares = std::mem::take(&mut *bucket.shares.lock());
        assert_eq!(shares.iter().map(|share| share.until_ms).max(), Some(until_ms), "{start_ms}");
    }
}

#[tokio::test]
async fn a_damaged_block_in_a_margin_leaves_a_response_complete() {
    let window = times(1_000_000, 2_000_000);
    // The times of the block, whether the response is complete, and the reads of the bucket.
    let table = [
        (times(0, 9), true, 1),
        (times(0, 999_999), true, 2),
        (times(0, 1_000_000), false, 1),
        (times(2_000_000, 3_000_000), false, 1),
        (times(2_000_001, 3_000_000), true, 2),
    ];
    for (block, is_complete, reads) in table {
        let kept_since_ms = 9_000_000;
        let replica = FakeReplica { kept_since_ms, ..FakeReplica::default() };
        let bucket = Arc::new(FakeBucket { damaged: Some(block), ..FakeBucket::default() });
        let mut sources = fakes::sources(1, 1, vec![(1, replica)]);
        sources.bucket = Some(bucket.clone());
        sources.bucket_until_ms.store(kept_since_ms, std::sync::atomic::Ordering::Relaxed);
        let replica_labels = vec!["replica".to_owned()];
        let pipeline = Fanout { replica_labels, ..fakes::fanout(sources, 1 << 20) }.pipeline();
        let selections = [pipeline.context.selection(&[], window)];
        let (rules, names) = (&pipeline.context.request.labels, Dictionary::new());
        let read = pipeline.series(&selections, rules, SampleUse::WholeSeries, &names).await;
        let missing = read.unwrap().missing;
        assert_eq!(missing.is_empty(), is_complete, "{block:?}: {missing:?}");
        assert_eq!(bucket.asked.lock().len(), reads, "{block:?}");
    }
}
