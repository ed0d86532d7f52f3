//! Writes at the series limit.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_series_that_one_node_takes_gets_its_other_copy_beyond_the_limit() {
    let bench = bench(2, &[], true);
    bench.replicas.nodes.lock().insert(NodeId(2), Node::AtLimit);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    assert_eq!((1..=3).map(|node| bench.replicas.samples_on(node)).sum::<usize>(), 80);
}

/// What becomes of new series if all of these nodes have used up their shares.
async fn write_at_limit(live: [u64; 2], is_used_up: bool) -> Result<WriteOutcome, Unavailable> {
    let live = live.map(NodeId).into_iter().collect();
    let bench = bench_of(&[[1, 2]], live, 2, true);
    *bench.routing.is_used_up.lock() = is_used_up;
    for node in 1..=4 {
        bench.replicas.nodes.lock().insert(NodeId(node), Node::AtLimit);
    }
    bench.router.write(request(1.0), None).await
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_larger_shares() {
    for (is_used_up, samples) in [(false, 40), (true, 0)] {
        let bench = bench_of(&[[1, 2]], [1, 2].map(NodeId).into(), 2, true);
        *bench.routing.is_used_up.lock() = false;
        bench.replicas.nodes.lock().extend([1, 2].map(|node| (NodeId(node), Node::AtLimit)));
        let leader = async {
            tokio::time::sleep(Duration::from_millis(7_500)).await;
            *bench.routing.is_used_up.lock() = is_used_up;
            bench.replicas.nodes.lock().retain(|_, _| is_used_up);
        };
        let (written, ()) = tokio::join!(biased; bench.router.write(request(1.0), None), leader);
        let written = written.unwrap();
        assert_eq!((written.samples, written.rejections.count), (samples, 40 - samples));
    }
}

#[tokio::test(start_paused = true)]
async fn new_series_are_rejected_only_once_the_whole_limit_is_used_up() {
    let rejected = write_at_limit([1, 2], true).await.unwrap();
    assert_eq!((rejected.samples, rejected.rejections.count), (0, 40));
    assert!(rejected.rejections.named[0].contains("head_series_limit"));
    let later = Err(Unavailable::ShareTooSmall(TenantName::new("a").unwrap()));
    assert_eq!(write_at_limit([1, 2], false).await, later);
    assert_eq!(write_at_limit([3, 4], true).await, later, "only owners know which series are new");
}
