//! Checks one bucket, and the buckets of a cluster with the leader's shares.

use cluster::lease::shares::{Claims, Sharer, divide_all};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_bucket_holds_a_burst_and_fills_with_the_share() {
    let flow = Flow { rate: 50.0, burst: 1_000.0, is_spent: false };
    let start = Instant::now();
    let mut bucket = Bucket::full(start, flow);
    for (second, samples, is_taken) in [
        (0, 600, true),
        (0, 600, false),
        (4, 600, true),
        (4, 1, false),
        (5, 50, true),
        (100, 5_000, true), // larger than the bucket, which is full
        (179, 1, false),    // 4,000 are paid back after 80 s
        (181, 1, true),
    ] {
        let now = start + Duration::from_secs(second);
        assert_eq!(bucket.take(now, flow, samples), is_taken, "{samples} in second {second}");
    }
    let none = Flow { rate: 0.0, ..flow };
    let mut bucket = Bucket::full(start, none);
    let taken = [1_001, 1_000, 1].map(|samples| bucket.take(start, none, samples));
    assert_eq!(taken, [false, true, false], "a node without a share has only the burst");
    assert!(bucket.take(start, Flow { burst: 2_000.0, ..none }, 2_000), "a raised limit");
}

#[tokio::test(start_paused = true)]
async fn the_measured_speed_counts_what_was_refused_and_goes_down_slowly() {
    let start = Instant::now();
    let none = Flow { rate: 0.0, burst: 0.0, is_spent: false };
    let mut bucket = Bucket::full(start, none);
    bucket.take(start, none, 1_600);
    assert_eq!(bucket.measure(start), 0);
    assert_eq!(bucket.measure(start + Duration::from_secs(2)), 800);
    assert_eq!(bucket.measure(start + Duration::from_secs(3)), 700);
}

#[tokio::test(start_paused = true)]
async fn requests_over_the_rate_get_turns_for_a_second_and_the_others_none() {
    let flow = Flow { rate: 400.0, burst: 1_000.0, is_spent: false };
    let start = Instant::now();
    let mut bucket = Bucket::full(start, flow);
    assert!(bucket.take(start, flow, 1_000));
    assert_eq!(bucket.turn(start, flow), Some(start), "the tenant has kept its limit so far");
    assert!(!bucket.take(start, flow, 100));
    let turns: Vec<_> = (0..9).filter_map(|_| bucket.turn(start, flow)).collect();
    assert_eq!(turns, [250, 500, 750, 1_000].map(|ms| start + Duration::from_millis(ms)));
    assert!(turns.iter().all(|turn| bucket.take(*turn, flow, 100)));
    assert_eq!(bucket.asked, 2_000, "refused requests count for the node's share");
    let later = start + Duration::from_secs(2);
    assert!((0..9).all(|_| bucket.turn(later, flow) == Some(later)));
}

#[test]
fn only_needs_beyond_an_even_part_are_told() {
    let held = Shares { even: cluster::lease::shares::EVEN_PARTS / 2, ..Shares::default() };
    let mut needs = BTreeMap::new();
    for (key, used) in [("little", 100), ("much", 200)] {
        let wanted = with_reserve(used, 1_000, SERIES_RESERVE);
        let need = Need { limit: 1_000, copies: 2, used, wanted };
        add_need(&mut needs, &held, key.to_owned(), need);
    }
    assert_eq!(needs.keys().collect::<Vec<_>>(), ["much"]);
}

const RATE: u64 = 2_000;
const BURST: u64 = 20 * RATE;
const SECONDS: u64 = 300;

/// The requests of a second, each with its node and its samples.
type Sender = fn(u64) -> Vec<(u64, usize)>;

/// Plays a sender against nodes with one heartbeat a second. Returns the accepted samples of each
/// second, and the number of refused requests.
fn play(nodes: u64, sender: Sender) -> (Vec<u64>, usize) {
    let tenant = TenantName::new("a").unwrap();
    let limits = TenantLimits { rate_max: RATE, ..TenantLimits::default() };
    let start = Instant::now();
    let mut sharers = BTreeMap::from_iter((0..nodes).map(|id| (NodeId(id), Sharer::default())));
    let mut buckets = BTreeMap::new();
    let mut accepted = vec![0; SECONDS as usize];
    let mut refused = 0;
    for second in 0..SECONDS {
        let now = start + Duration::from_secs(second);
        for (id, held) in divide_all(&sharers) {
            let flow = Flow::of(&tenant, &limits, Some(&held));
            let bucket = buckets.entry(id).or_insert_with(|| Bucket::full(now, flow));
            bucket.fill(now, flow);
            bucket.measure(now);
            let mut needs = BTreeMap::new();
            for (key, need) in bucket.demand().needs(&tenant, &limits, &held) {
                add_need(&mut needs, &held, key, need);
            }
            sharers.insert(id, Sharer { claims: Claims { held, needs }, sent: None });
            for (_, samples) in sender(second).into_iter().filter(|(to, _)| to % nodes == id.0) {
                match bucket.take(now, flow, samples) {
                    true => accepted[second as usize] += samples as u64,
                    false => refused += 1,
                }
            }
        }
    }
    (accepted, refused)
}

#[tokio::test(start_paused = true)]
async fn a_tenant_below_its_rate_is_never_refused_however_its_requests_are_spread() {
    let senders: [(&str, Sender); 5] = [
        ("large among small", |s| vec![(s, 20), (s, if s % 5 == 4 { 2_000 } else { 0 })]),
        ("a scrape to one node", |s| vec![(0, 2_000); if s % 30 == 9 { 10 } else { 0 }]),
        ("scrapes in turn", |s| vec![(s / 15, 2_000); if s % 15 == 9 { 7 } else { 0 }]),
        ("steady, and moving", |s| vec![(s / 60, 1_500)]),
        ("steady, in turn", |s| vec![(s, 1_200)]),
    ];
    let mut wrong = Vec::new();
    for (name, sender) in senders {
        let refused = [1, 3, 9, 30].map(|nodes| play(nodes, sender).1);
        if refused != [0; 4] {
            wrong.push((name, refused));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[tokio::test(start_paused = true)]
async fn a_tenant_above_its_rate_gets_about_one_burst_and_then_the_rate() {
    for nodes in [1, 3, 9, 30] {
        let (accepted, _) = play(nodes, |_| (0..90).map(|node| (node, 60)).collect());
        let all: u64 = accepted.iter().sum();
        let allowed = RATE * SECONDS + BURST;
        assert!(all.abs_diff(allowed) <= BURST / 2, "{all} samples on {nodes} nodes");
        let least = accepted.chunks(5).map(|seconds| seconds.iter().sum::<u64>()).min();
        assert!(least >= Some(4 * RATE), "{least:?} samples in 5 s on {nodes} nodes");
    }
}
