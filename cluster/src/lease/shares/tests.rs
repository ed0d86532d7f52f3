//! Who gets which share.

use super::*;

#[test]
fn a_limit_is_divided_by_need_and_a_share_grows_only_by_what_is_free() {
    let table = [
        // Nobody holds anything yet: small needs are met, the others are equal.
        (100, 1, vec![(0, 10, 0), (0, 80, 0), (0, 90, 0)], vec![10, 45, 45], false),
        // The first node must confirm that it holds less before the second one gets more.
        (100, 1, vec![(0, 10, 50), (0, 90, 50)], vec![10, 50], false),
        (100, 1, vec![(0, 10, 10), (0, 90, 50)], vec![10, 90], false),
        // What is in use stays, even beyond a share.
        (100, 1, vec![(60, 90, 60), (30, 90, 30)], vec![65, 35], false),
        (100, 1, vec![(60, 90, 60), (40, 90, 40)], vec![60, 40], true),
        (100, 1, vec![(90, 99, 90), (40, 90, 40)], vec![90, 40], true),
        // Each new series brings a second copy to some node.
        (100, 2, vec![(20, 90, 20), (20, 90, 20)], vec![35, 35], false),
        (100, 2, vec![(20, 90, 50), (20, 90, 20)], vec![35, 20], false),
        // One is left for two nodes.
        (101, 1, vec![(50, 90, 50), (50, 90, 50)], vec![50, 51], true),
        (0, 1, vec![(0, 5, 0)], vec![0], true),
        (100, 1, vec![(100, 100, 100)], vec![100], true),
    ];
    for (limit, copies, parts, expected, is_used_up) in table {
        let parts = parts.into_iter().map(|(used, wanted, held)| LimitShare { used, wanted, held });
        let parts: Vec<LimitShare> = parts.collect();
        let shares = divide(limit, copies, 0, &parts);
        let amounts: Vec<u64> = shares.iter().map(|share| share.amount).collect();
        assert_eq!(amounts, expected, "{limit} for {parts:?}");
        assert!(shares.iter().all(|share| share.is_used_up == is_used_up), "{limit}, {parts:?}");
    }
}

/// Nodes that all answer the leader, and what each of them needs of the limit `k`.
struct Nodes {
    sharers: BTreeMap<NodeId, Sharer>,
    limit: u64,
}

impl Nodes {
    fn new(count: u64, limit: u64) -> Nodes {
        let sharers = (1..=count).map(|id| (NodeId(id), Sharer::default())).collect();
        Nodes { sharers, limit }
    }

    fn want(&mut self, id: u64, wanted: u64) {
        let need = Need { limit: self.limit, copies: 1, used: 0, wanted };
        let sharer = self.sharers.get_mut(&NodeId(id)).unwrap();
        sharer.claims.needs.insert("k".to_owned(), need);
    }

    /// One heartbeat, which only some nodes get. Checks that the shares stay within the limit.
    fn round(&mut self, reached: &[u64]) -> Vec<u64> {
        for (id, shares) in divide_all(&self.sharers) {
            if reached.contains(&id.0) {
                self.sharers.get_mut(&id).unwrap().claims.held = shares;
            }
        }
        let held = self.sharers.values().map(|sharer| sharer.claims.held.of("k", self.limit));
        let held: Vec<u64> = held.collect();
        let most = self.sharers.values().map(|sharer| sharer.part("k", self.limit).held);
        assert!(most.sum::<u64>() <= self.limit, "{held:?}");
        let even: u64 = self.sharers.values().map(Sharer::even).sum();
        assert!(even <= EVEN_PARTS, "{even}");
        held
    }
}

#[test]
fn half_is_split_evenly_until_a_node_needs_more() {
    let mut nodes = Nodes::new(2, 1_000);
    assert_eq!(nodes.round(&[1, 2]), [250, 250]);
    nodes.want(1, 200);
    assert_eq!(nodes.round(&[1, 2]), [250, 250], "its part is enough");
    nodes.want(1, 900);
    // The second node has not said yet how much it uses.
    assert_eq!(nodes.round(&[1, 2]), [750, 250]);
    nodes.want(2, 10);
    assert_eq!(nodes.round(&[1, 2]), [750, 10]);
    assert_eq!(nodes.round(&[1, 2]), [900, 10]);
    nodes.want(1, 100);
    assert_eq!(nodes.round(&[1, 2]), [100, 10]);
    assert_eq!(nodes.round(&[1, 2]), [250, 250], "an even part is enough for both again");
}

#[test]
fn what_a_silent_node_may_hold_goes_to_nobody() {
    let mut nodes = Nodes::new(2, 1_000);
    nodes.round(&[1, 2]);
    nodes.want(1, 1_000);
    nodes.want(2, 0);
    for _ in 0..5 {
        assert_eq!(nodes.round(&[1])[0], 750);
    }
    // Twelve seconds after its last lease the leader forgets it.
    nodes.sharers.remove(&NodeId(2));
    assert_eq!(nodes.round(&[1]), [1_000]);
    nodes.sharers.insert(NodeId(2), Sharer::default());
    nodes.want(2, 500);
    assert_eq!(nodes.round(&[1, 2]), [500, 0], "the first node gives up its half first");
    assert_eq!(nodes.round(&[1, 2]), [500, 500]);
}

#[test]
fn a_node_may_go_by_shares_that_it_has_not_confirmed() {
    let mut nodes = Nodes::new(2, 1_000);
    nodes.round(&[1, 2]);
    nodes.want(1, 1_000);
    nodes.want(2, 0);
    let share = Share { amount: 400, is_used_up: false, headroom: 0 };
    let sent = Shares { even: EVEN_PARTS / 2, by_need: [("k".to_owned(), share)].into() };
    nodes.sharers.get_mut(&NodeId(2)).unwrap().sent = Some(sent);
    assert_eq!(nodes.round(&[1])[0], 600);
}

#[test]
fn a_new_node_gets_an_even_part_once_the_others_hold_less() {
    let mut nodes = Nodes::new(2, 1_200);
    nodes.round(&[1, 2]);
    nodes.sharers.insert(NodeId(3), Sharer::default());
    assert_eq!(nodes.round(&[1, 2, 3]), [199, 199, 0]);
    assert_eq!(nodes.round(&[1, 2, 3]), [199, 199, 200]);
}

/// One heartbeat after all owners have spent their shares on the same series, as in a burst.
/// Returns the series of each node, and whether the limit is used up.
fn spend_shares(nodes: &mut Nodes, copies: u64) -> (u64, bool) {
    let mut spent = (0, false);
    for sharer in nodes.sharers.values_mut() {
        spent.0 = sharer.claims.held.of("k", nodes.limit);
        let need = Need { limit: nodes.limit, copies, used: spent.0, wanted: nodes.limit };
        sharer.claims.needs.insert("k".to_owned(), need);
    }
    nodes.round(&[1, 2, 3]);
    spent.1 = nodes.sharers[&NodeId(1)].claims.held.by_need["k"].is_used_up;
    spent
}

#[test]
fn a_burst_uses_up_a_limit_of_any_size_with_a_few_shares() {
    for (copies, percent) in [(1, 99), (2, 98), (3, 93)] {
        for limit in [10_000, 100_000_000] {
            let mut nodes = Nodes::new(3, limit);
            nodes.round(&[1, 2, 3]);
            let mut rounds = (0..=BURST_SHARES + 1).map(|_| spend_shares(&mut nodes, copies));
            let (used, _) = rounds.find(|(_, is_used_up)| *is_used_up).expect("it is used up");
            assert!(3 * used * 100 >= limit * percent, "{used} of {limit} with {copies} copies");
        }
    }
}

#[test]
fn what_a_burst_has_left_is_worth_a_wait_again_later() {
    let mut nodes = Nodes::new(3, 1_000_000);
    nodes.round(&[1, 2, 3]);
    while !spend_shares(&mut nodes, 2).1 {}
    for _ in 0..300 {
        nodes.round(&[1, 2, 3]);
    }
    assert!(!spend_shares(&mut nodes, 2).1);
}
