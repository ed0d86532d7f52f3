//! Leases, liveness and cluster time under a paused clock.

mod sharing;

use super::heartbeats::{Heartbeats, Round};
use super::*;
use crate::files::MemberFiles;
use crate::options::Timings;
use crate::state::VERSION_MIN;
use crate::voters::Voters;

const LENGTH: Duration = Duration::from_secs(10);

/// A wall clock that stands, but for the time of a suspension.
#[derive(Debug, Default)]
struct Clock(std::sync::atomic::AtomicI64);

impl WallClock for Clock {
    fn now_ms(&self) -> i64 {
        self.0.load(std::sync::atomic::Ordering::Relaxed)
    }
}

fn at_version(version: u32) -> watch::Receiver<Arc<ClusterState>> {
    let mut state = ClusterState::default();
    state.version = version;
    watch::channel(Arc::new(state)).1
}

fn new_lease() -> Lease {
    Lease::new(LENGTH, Arc::<Clock>::default(), at_version(VERSION_MIN))
}

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().map(|id| NodeId(*id)).collect()
}

fn leader(term: u64) -> Heartbeats {
    leader_of_incarnation(term, 1)
}

fn leader_of_incarnation(term: u64, incarnation: u64) -> Heartbeats {
    Heartbeats::new(term, incarnation << 24, &Timings::default(), BTreeSet::new())
}

/// The next round, without an entry that nodes must have applied.
fn next_round(
    leader: &mut Heartbeats,
    nodes: &BTreeSet<NodeId>,
    voters: &Voters,
) -> Vec<(NodeId, Heartbeat)> {
    let withheld = &BTreeSet::new();
    let now = Instant::now();
    leader.next_round(Round { now, nodes, voters, applied: 0, version: 0, withheld })
}

fn bare(term: u64, round: u64) -> Heartbeat {
    Heartbeat {
        term,
        round,
        grant: None,
        applied: 0,
        incarnations: BTreeMap::new(),
        files: MemberFiles::default(),
        faults: BTreeMap::new(),
        pairs: BTreeMap::new(),
    }
}

/// A heartbeat with a lease, counted from the answer to `heard_round`.
fn granting(term: u64, round: u64, heard_round: u64) -> Heartbeat {
    let grant = Grant { heard_round, cluster_time_ms: 0, live: nodes(&[1]), shares: None };
    Heartbeat { grant: Some(grant), ..bare(term, round) }
}

fn heartbeat_for(heartbeats: &[(NodeId, Heartbeat)], id: u64) -> Heartbeat {
    heartbeats.iter().find(|(node, _)| *node == NodeId(id)).unwrap().1.clone()
}

async fn pass(seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
}

/// One round of heartbeats that only `answering` receive and answer.
fn round(leader: &mut Heartbeats, leases: &BTreeMap<u64, Lease>, answering: &[u64], wall_ms: i64) {
    let all = nodes(&leases.keys().copied().collect::<Vec<_>>());
    let heartbeats = next_round(leader, &all, &Voters::new(vec![all.clone()]));
    for id in answering {
        let answer = leases[id].take(&heartbeat_for(&heartbeats, *id), Instant::now(), wall_ms);
        leader.hear(NodeId(*id), leader.round(), Instant::now(), &answer);
    }
}

/// The answer of a node that knows no cluster time.
fn answer(wall_ms: i64) -> HeartbeatReply {
    HeartbeatReply {
        term: 2,
        wall_ms,
        known: None,
        reached: Reached::default(),
        files: FileHashes::new(),
        claims: None,
        is_unaware: false,
        load: None,
        faults: Faults::default(),
        pairs: PairReport::default(),
    }
}

fn three_leases() -> BTreeMap<u64, Lease> {
    [1, 2, 3].map(|id| (id, new_lease())).into()
}

#[tokio::test(start_paused = true)]
async fn a_quorum_has_leases_and_a_minority_loses_them_after_ten_seconds() {
    let leases = three_leases();
    let mut leader = leader(1);
    round(&mut leader, &leases, &[1, 2, 3], 1_000);
    assert!(!leases[&1].valid(), "the first round asks only");
    pass(1).await;
    round(&mut leader, &leases, &[1, 2, 3], 2_000);
    assert!(leases.values().all(Lease::valid));
    for _ in 0..9 {
        pass(1).await;
        round(&mut leader, &leases, &[1, 2], 0);
    }
    assert!(!leases[&3].valid(), "its last answer heard is ten seconds old");
    assert!(leases[&1].valid() && leases[&2].valid());
    assert_eq!(*leases[&1].live(), nodes(&[1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_answers_a_new_leader_late_gets_its_lease_without_a_pause() {
    // Who answers each round, and whether the next one is then due at once.
    let table: [&[(&[u64], bool)]; 2] = [
        &[(&[1, 2], true), (&[1, 2], false), (&[1, 2, 3], true), (&[1, 2, 3], false)],
        &[(&[1, 2], true), (&[1, 3], false), (&[1, 2, 3], false)],
    ];
    for rounds in table {
        let leases = three_leases();
        let mut leader = leader(1);
        for (answering, is_due) in rounds {
            round(&mut leader, &leases, answering, 0);
            assert_eq!(leader.is_first_lease_due(), *is_due, "{rounds:?}");
        }
        assert!(leases[&3].valid());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_hands_out_nothing() {
    let leases = three_leases();
    let mut leader = leader(1);
    for _ in 0..30 {
        round(&mut leader, &leases, &[1], 0);
        pass(1).await;
    }
    assert!(leases.values().all(|lease| !lease.valid()));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_loses_its_quorum_stops_and_its_own_lease_runs_out() {
    let leases = three_leases();
    let mut leader = leader(1);
    for _ in 0..5 {
        round(&mut leader, &leases, &[1, 2, 3], 0);
        pass(1).await;
    }
    for second in 0..12 {
        round(&mut leader, &leases, &[1], 0);
        assert_eq!(leases[&1].valid(), second < 9, "second {second}");
        pass(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_heartbeat_does_not_lengthen_a_lease() {
    let lease = new_lease();
    lease.take(&bare(1, 1), Instant::now(), 0);
    pass(9).await;
    lease.take(&granting(1, 2, 1), Instant::now(), 0);
    assert!(lease.valid());
    let outdated = Lease { agreed: at_version(VERSION_MIN - 1), ..lease.clone() };
    assert!(outdated.is_granted() && !outdated.valid());
    pass(2).await;
    assert!(!lease.valid(), "ten seconds from the answer, not from the grant");
    lease.take(&granting(1, 3, 77), Instant::now(), 0);
    assert!(!lease.valid(), "an answer it never gave");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_an_old_term_are_ignored() {
    let lease = new_lease();
    assert_eq!(lease.take(&bare(5, 1), Instant::now(), 0).term, 5);
    assert_eq!(lease.take(&granting(4, 2, 1), Instant::now(), 0).term, 5);
    assert!(!lease.valid());
}

#[tokio::test(start_paused = true)]
async fn cluster_time_goes_on_between_heartbeats_and_stands_still_without_a_lease() {
    let leases = three_leases();
    let mut leader = leader(1);
    assert_eq!(leases[&1].cluster_time_ms(), None);
    round(&mut leader, &leases, &[1, 2, 3], 50_000);
    pass(1).await;
    round(&mut leader, &leases, &[1, 2, 3], 51_000);
    assert_eq!(leases[&1].cluster_time_ms(), Some(51_000));
    pass(4).await;
    assert_eq!(leases[&1].cluster_time_ms(), Some(55_000));
    pass(60).await;
    assert_eq!(leases[&1].cluster_time_ms(), Some(60_000), "stood still when the lease ran out");
}

#[tokio::test(start_paused = true)]
async fn a_node_is_down_after_three_silent_seconds_and_back_on_its_first_answer() {
    let leases = three_leases();
    let mut leader = leader(1);
    for (second, answering, live) in [
        (0, vec![1, 2, 3], vec![]),
        (1, vec![1, 2, 3], vec![1, 2, 3]),
        (2, vec![1, 2], vec![1, 2, 3]),
        (3, vec![1, 2], vec![1, 2, 3]),
        (4, vec![1, 2], vec![1, 2]),
        (5, vec![1, 2, 3], vec![1, 2]),
        (6, vec![1, 2, 3], vec![1, 2, 3]),
    ] {
        round(&mut leader, &leases, &answering, 0);
        assert_eq!(*leases[&1].live(), nodes(&live), "second {second}");
        pass(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_leader_takes_no_node_down() {
    // The answers of the round before the pause arrive, or the pause loses them.
    for before_pause in [&[1, 2, 3][..], &[1]] {
        let leases = three_leases();
        let mut leader = leader(1);
        for (answering, seconds) in [(&[1, 2, 3][..], 1), (before_pause, 5), (&[1, 2], 0)] {
            round(&mut leader, &leases, answering, 0);
            pass(seconds).await;
        }
        assert_eq!(*leases[&1].live(), nodes(&[1, 2, 3]));
        round(&mut leader, &leases, &[1, 2, 3], 0);
        assert_eq!(*leases[&1].live(), nodes(&[1, 2, 3]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_pauses_after_each_round_still_finds_a_node_down() {
    let leases = three_leases();
    let mut leader = leader(1);
    for answering in [&[1, 2, 3][..], &[1, 2], &[1, 2], &[1, 2]] {
        round(&mut leader, &leases, answering, 0);
        pass(4).await;
    }
    assert_eq!(*leases[&1].live(), nodes(&[1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_keeps_who_was_down_and_gives_the_others_grace() {
    let now = Instant::now();
    let mut leader = Heartbeats::new(2, 1 << 24, &Timings::default(), nodes(&[3]));
    let all = nodes(&[1, 2, 3]);
    let me = Voters::new(vec![nodes(&[1])]);
    next_round(&mut leader, &all, &me);
    leader.hear(NodeId(1), leader.round(), now, &answer(0));
    let grant = heartbeat_for(&next_round(&mut leader, &all, &me), 1).grant.unwrap();
    assert_eq!(grant.live, nodes(&[1, 2]));
}

#[tokio::test(start_paused = true)]
async fn while_voters_change_leases_need_a_majority_of_the_old_ones_too() {
    let old = nodes(&[1, 2, 3]);
    let new = nodes(&[1, 2, 3, 4, 5]);
    let voters = Voters::new(vec![old, new.clone()]);
    for (answering, grants) in [(vec![1, 4, 5], false), (vec![1, 2, 4], true)] {
        let mut leader = leader(1);
        next_round(&mut leader, &new, &voters);
        for id in nodes(&answering) {
            leader.hear(id, leader.round(), Instant::now(), &answer(0));
        }
        let heartbeats = next_round(&mut leader, &new, &voters);
        assert_eq!(heartbeat_for(&heartbeats, 1).grant.is_some(), grants, "{answering:?} answered");
    }
}

/// Without a known time the lower of two clocks counts, which may be far behind.
#[tokio::test(start_paused = true)]
async fn a_leader_that_knows_no_time_goes_on_from_what_another_node_knows() {
    let mut leases = three_leases();
    let mut before = leader(1);
    for _ in 0..3 {
        round(&mut before, &leases, &[1, 2, 3], 500_000);
    }
    assert_eq!(leases[&2].cluster_time_ms(), Some(500_000));
    leases.insert(1, new_lease());
    pass(1).await;
    let mut leader = leader(2);
    for _ in 0..3 {
        round(&mut leader, &leases, &[1, 2], 200_000);
    }
    assert_eq!(leases[&1].cluster_time_ms(), Some(501_000));
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_far_off_is_noticed() {
    let lease = new_lease();
    let mut heartbeat = granting(1, 2, 1);
    heartbeat.grant.as_mut().unwrap().cluster_time_ms = 100_000;
    lease.take(&bare(1, 1), Instant::now(), 0);
    lease.take(&heartbeat, Instant::now(), 69_999);
    assert!(lease.is_clock_skewed());
    lease.take(&heartbeat, Instant::now(), 130_000);
    assert!(!lease.is_clock_skewed());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_starts_again_within_its_term_gives_leases_again() {
    let leases = three_leases();
    let mut leader = leader(1);
    for _ in 0..40 {
        pass(1).await;
        round(&mut leader, &leases, &[1, 2, 3], 0);
    }
    pass(11).await;
    assert!(leases.values().all(|lease| !lease.valid()));
    let mut again = leader_of_incarnation(1, 2);
    for _ in 0..2 {
        pass(1).await;
        round(&mut again, &leases, &[1, 2, 3], 0);
    }
    assert!(leases.values().all(Lease::valid), "the rounds of before do not hide the new ones");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_machine_has_lost_its_lease() {
    let clock = Arc::<Clock>::default();
    let lease = Lease::new(LENGTH, clock.clone(), at_version(VERSION_MIN));
    lease.take(&bare(1, 1), Instant::now(), 0);
    lease.take(&granting(1, 2, 1), Instant::now(), 0);
    assert!(lease.valid());
    clock.0.store(6_000, std::sync::atomic::Ordering::Relaxed);
    assert!(!lease.valid(), "it may have slept for hours");
    lease.take(&granting(1, 3, 2), Instant::now(), 6_000);
    assert!(!lease.valid(), "this heartbeat may be as old");
    lease.take(&granting(1, 4, 3), Instant::now(), 6_000);
    assert!(lease.valid());
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_lease_holds_no_share_of_a_limit() {
    let lease = new_lease();
    lease.take(&bare(1, 1), Instant::now(), 0);
    let mut heartbeat = granting(1, 2, 1);
    let shares = Shares { even: 5, ..Shares::default() };
    heartbeat.grant.as_mut().unwrap().shares = Some(shares.clone());
    lease.take(&heartbeat, Instant::now(), 0);
    assert_eq!(lease.held(), shares);
    pass(11).await;
    assert_eq!(lease.held(), Shares::default(), "other nodes may use it by now");
}

#[tokio::test(start_paused = true)]
async fn forged_rounds_keep_a_node_from_its_lease_only_for_a_while() {
    let lease = new_lease();
    for round in u64::MAX - ANSWERS_MAX as u64..=u64::MAX {
        lease.take(&bare(1, round), Instant::now(), 0);
    }
    tokio::time::advance(LENGTH).await;
    lease.take(&bare(1, 1), Instant::now(), 0);
    let shares = Some(Shares::default());
    let grant = Some(Grant { heard_round: 1, cluster_time_ms: 0, live: nodes(&[]), shares });
    lease.take(&Heartbeat { grant, ..bare(1, 2) }, Instant::now(), 0);
    assert!(lease.valid() && lease.shares().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_late_heartbeat_brings_back_no_share_that_the_node_gave_up() {
    let lease = new_lease();
    let shares = Some(Shares { even: 7, ..Shares::default() });
    let grant = Some(Grant { heard_round: 1, cluster_time_ms: 0, live: nodes(&[]), shares });
    let granting = Heartbeat { grant, ..bare(1, 2) };
    lease.take(&bare(1, 1), Instant::now(), 0);
    lease.take(&granting, Instant::now(), 0);
    assert_eq!(lease.held().even, 7);
    lease.suspend();
    assert_eq!(lease.held().even, 0);
    lease.take(&granting, Instant::now(), 0);
    assert!(lease.valid());
    assert_eq!(lease.held().even, 0);
}
