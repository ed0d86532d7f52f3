//! Good observations pass, and each kind of mistake is noticed.

use super::*;

/// In these tests node 9 leads every term.
fn term_of(number: u64) -> Term {
    (number, 9)
}

/// A node whose entries have these terms from index 1, all committed and applied.
fn node(node: u64, term: u64, terms: &[u64]) -> RaftSeen {
    let length = terms.len() as u64;
    let entries = (1..).zip(terms);
    let entries = entries.map(|(index, term)| (index, (term_of(*term), index * 100 + term)));
    RaftSeen {
        node,
        boot: 1,
        vote: term_of(term),
        last: (terms.last().copied().map(term_of).unwrap_or_default(), length),
        committed: length,
        applied: length,
        entries: entries.collect(),
        state_hash: terms.iter().fold(7, |hash, term| hash * 31 + term),
        ..RaftSeen::default()
    }
}

fn leader(seen: RaftSeen) -> RaftSeen {
    RaftSeen { is_leader: true, ..seen }
}

fn refs(nodes: &[RaftSeen]) -> Vec<&RaftSeen> {
    nodes.iter().collect()
}

/// The result of the last of these observations. The others must pass.
fn last_of(steps: &[&[RaftSeen]]) -> Result<(), Violation> {
    let mut history = RaftHistory::default();
    let (last, before) = steps.split_last().unwrap();
    for nodes in before {
        history.observe(1, &refs(nodes)).unwrap();
    }
    history.observe(2, &refs(last))
}

fn assert_broken(steps: &[&[RaftSeen]], word: &str) {
    let violation = last_of(steps).unwrap_err();
    assert!(violation.evidence.contains(word), "{violation}");
}

#[test]
fn a_change_of_leaders_is_fine() {
    let first = [leader(node(1, 1, &[1, 1])), node(2, 1, &[1, 1]), node(3, 1, &[1])];
    // Node 1 is cut off and still believes that it leads term 1.
    let uncommitted = RaftSeen { committed: 2, applied: 2, ..leader(node(1, 1, &[1, 1, 1])) };
    let uncommitted = RaftSeen { state_hash: node(1, 1, &[1, 1]).state_hash, ..uncommitted };
    let second = [uncommitted, leader(node(2, 2, &[1, 1, 2])), node(3, 2, &[1, 1, 2])];
    let third = [node(1, 2, &[1, 1, 2]), leader(node(2, 2, &[1, 1, 2]))];
    last_of(&[&first, &second, &third]).unwrap();
}

#[test]
fn a_term_has_one_leader() {
    assert_broken(&[&[leader(node(1, 1, &[1]))], &[leader(node(2, 1, &[1]))]], "both lead");
}

#[test]
fn a_vote_does_not_go_back_even_over_a_restart() {
    let earlier = RaftSeen { boot: 2, ..node(1, 1, &[1]) };
    assert_broken(&[&[node(1, 2, &[1])], &[earlier]], "vote");
    let other = RaftSeen { boot: 2, vote: (2, 3), ..node(1, 2, &[1]) };
    assert_broken(&[&[node(1, 2, &[1])], &[other]], "vote");
}

#[test]
fn progress_goes_back_only_over_a_restart() {
    let behind = RaftSeen { committed: 1, applied: 1, ..node(1, 1, &[1, 1]) };
    let behind = RaftSeen { state_hash: node(1, 1, &[1]).state_hash, ..behind };
    assert_broken(&[&[node(1, 1, &[1, 1])], std::slice::from_ref(&behind)], "applied");
    last_of(&[&[node(1, 1, &[1, 1])], &[RaftSeen { boot: 2, ..behind }]]).unwrap();
    let beyond = RaftSeen { committed: 3, ..node(1, 1, &[1, 1]) };
    assert_broken(&[&[beyond]], "last 2");
}

#[test]
fn logs_match() {
    let mut other = node(2, 1, &[1, 1]);
    other.entries.insert(2, (term_of(1), 999));
    assert_broken(&[&[node(1, 1, &[1, 1]), other]], "differs");
    let one = RaftSeen { committed: 0, applied: 0, state_hash: 7, ..node(1, 3, &[1, 3]) };
    let two = RaftSeen { committed: 0, applied: 0, state_hash: 7, ..node(2, 3, &[2, 3]) };
    assert_broken(&[&[one, two]], "below one they share");
}

#[test]
fn committed_entries_stay_and_later_leaders_have_them() {
    let other = RaftSeen { applied: 0, state_hash: 7, ..node(2, 2, &[2]) };
    assert_broken(&[&[node(1, 1, &[1])], &[other]], "was committed as");
    let without = RaftSeen { committed: 1, applied: 1, ..leader(node(2, 2, &[1])) };
    assert_broken(&[&[node(1, 1, &[1, 1])], std::slice::from_ref(&without)], "without entry 2");
    // A leader without an entry may have purged it.
    let purged = RaftSeen { purged: 2, entries: BTreeMap::new(), ..leader(node(2, 2, &[1, 1])) };
    last_of(&[&[node(1, 1, &[1, 1])], &[purged]]).unwrap();
}

#[test]
fn equal_entries_give_equal_states() {
    let other = RaftSeen { state_hash: 1, ..node(2, 1, &[1]) };
    assert_broken(&[&[node(1, 1, &[1]), other]], "differ");
}

/// One of the voters 1, 2 and 3.
fn voter(id: u64, terms: &[u64], committed: u64) -> RaftSeen {
    let state_hash = node(id, 1, &terms[..committed as usize]).state_hash;
    let seen = RaftSeen { committed, applied: committed, state_hash, ..node(id, 1, terms) };
    RaftSeen { voters: [1, 2, 3].into(), ..seen }
}

#[test]
fn committed_entries_are_on_a_majority_of_voters() {
    let leader = voter(1, &[1, 1], 2);
    let with = voter(2, &[1, 1], 1);
    let without = voter(3, &[1], 1);
    last_of(&[&[leader.clone(), with.clone(), without.clone()]]).unwrap();
    let lagging = RaftSeen { node: 2, ..without.clone() };
    assert_broken(&[&[leader.clone(), lagging.clone(), without.clone()]], "1 of 3");
    // Nothing can be counted if a voter is not observed, or if nodes disagree on the voters.
    last_of(&[&[leader.clone(), lagging.clone()]]).unwrap();
    let changing = RaftSeen { voters: [1, 3].into(), ..lagging };
    last_of(&[&[leader, changing, without]]).unwrap();
}

#[test]
fn nodes_with_another_membership_differ() {
    let one = RaftSeen { cached: Some((2, 5)), ..node(1, 1, &[1, 1]) };
    let same = RaftSeen { cached: Some((2, 5)), ..node(2, 1, &[1, 1]) };
    let other = RaftSeen { cached: Some((2, 6)), ..node(2, 1, &[1, 1]) };
    last_of(&[&[one.clone(), same]]).unwrap();
    assert_broken(&[&[one], &[other]], "membership up to 2");
}

#[test]
fn purged_entries_are_in_a_snapshot() {
    let purged = RaftSeen { purged: 2, entries: BTreeMap::new(), ..node(1, 1, &[1, 1]) };
    last_of(&[&[RaftSeen { snapshot: Some(2), ..purged.clone() }]]).unwrap();
    assert_broken(&[&[RaftSeen { snapshot: Some(1), ..purged }]], "its snapshot is 1");
}

#[test]
fn committed_entries_are_durable_on_a_majority() {
    check_durable(1, 7, &[(1, 7), (2, 8), (3, 0)].into()).unwrap();
    check_durable(1, 7, &[(1, 7), (2, 7), (3, 7)].into()).unwrap();
    let violation = check_durable(1, 7, &[(1, 7), (2, 6), (3, 0)].into()).unwrap_err();
    assert!(violation.evidence.contains("entry 7 is committed"), "{violation}");
}

fn with_voters(voters: &[u64], lost: &[u64]) -> [RaftSeen; 1] {
    let voters = voters.iter().copied().collect();
    let lost = lost.iter().copied().collect();
    [RaftSeen { voters, lost, ..node(1, 1, &[1]) }]
}

#[test]
fn a_lost_node_never_votes_again() {
    let replaced: [&[RaftSeen]; 4] = [
        &with_voters(&[1, 2, 3], &[]),
        &with_voters(&[1, 2, 3], &[3]),
        &with_voters(&[], &[3]),
        &with_voters(&[1, 2, 4], &[3]),
    ];
    last_of(&replaced).unwrap();
    let again = [replaced[3], replaced[2], &with_voters(&[1, 3, 4], &[3])];
    assert_broken(&again, "votes again");
}

#[test]
fn a_node_that_joined_again_may_vote_before_another_one_has_applied_that() {
    let [before] = with_voters(&[1, 2, 4], &[3]);
    let log = RaftSeen { committed: 1, applied: 1, ..node(1, 1, &[1, 1]) };
    let voters = [1, 3, 4].into();
    let behind = RaftSeen { voters, lost: [3].into(), state_hash: before.state_hash, ..log };
    last_of(&[&[before], &[behind]]).unwrap();
}

#[test]
fn a_leader_without_a_quorum_has_no_lease_for_long() {
    check_lease(20_000, "n", 12_000, 2_000).unwrap();
    assert!(check_lease(20_000, "n", 22_000, 2_000).is_err());
}
