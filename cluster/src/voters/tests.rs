//! Quorums, and the choice of voters.

use proptest::prelude::*;

use super::*;

fn set(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().map(|id| NodeId(*id)).collect()
}

#[test]
fn while_voters_change_a_majority_of_both_sets_has_to_answer() {
    let three = set(&[1, 2, 3]);
    let five = set(&[1, 2, 3, 4, 5]);
    for (sets, answered, expected) in [
        (vec![&three], set(&[1, 2]), true),
        (vec![&three], set(&[1, 4, 5]), false),
        (vec![&three, &five], set(&[1, 2, 4]), true),
        (vec![&three, &five], set(&[1, 4, 5]), false), // three of five, but one of three
        (vec![&five, &three], set(&[3, 4, 5]), false),
        (vec![&three, &five], set(&[1, 2]), false), // two of three, but two of five
        (vec![], set(&[1]), false),
    ] {
        let voters = Voters::new(sets.into_iter().cloned().collect());
        let is_quorum = voters.is_quorum(|id| answered.contains(id));
        assert_eq!(is_quorum, expected, "{answered:?} of {voters:?}");
    }
}

/// `1a+` is node 1 in zone a, which votes. Letters after that: `q` takes no writes, `s` is silent,
/// `l` is lost.
fn candidates(text: &str) -> Vec<Candidate> {
    text.split_whitespace()
        .map(|word| Candidate {
            id: NodeId(u64::from(word.as_bytes()[0] - b'0')),
            zone: word[1..2].to_owned(),
            receives: !word.contains('q'),
            votes: word.contains('+'),
            fitness: match word {
                _ if word.contains('s') => Fitness::Silent,
                _ if word.contains('l') => Fitness::Lost,
                _ => Fitness::Able,
            },
        })
        .collect()
}

#[test]
fn the_living_vote_as_an_odd_number_over_zones_with_few_changes() {
    for (nodes, expected, why) in [
        ("1a", vec![1], "alone"),
        ("1a+ 2a", vec![1], "two voters would survive no failure"),
        ("1a+ 2a 3a", vec![1, 2, 3], "three survive one"),
        ("1a+ 2a+ 3a+ 4a", vec![1, 2, 3], "a fourth does not help"),
        ("1a+ 2a+ 3a+ 4a 5a", vec![1, 2, 3, 4, 5], "a fifth does"),
        ("1a+ 2a+ 3a+ 4a+ 5a+ 6a 7a", vec![1, 2, 3, 4, 5], "five are enough"),
        ("1a 2a+ 3a+ 4a+", vec![2, 3, 4], "present voters stay"),
        ("1a+ 2a+ 3a+s 4a", vec![1, 2, 4], "a silent voter is replaced"),
        ("1a+ 2a+ 3a+s", vec![1, 2, 3], "but not dropped by three members"),
        ("1a+ 2a+ 3a+l", vec![1, 2, 3], "nor a lost one without a replacement"),
        ("1a+ 2a+ 3a+lq", vec![1, 2, 3], "nor an absent one"),
        ("1a+ 2a+q 3a+lq", vec![1], "unless the quorum would need a node that takes no writes"),
        ("1a+ 2a+ 3a+lq 4aq", vec![1, 2, 4], "any node takes its place"),
        ("1a+ 2a+ 3a+l 4a", vec![1, 2, 4], "a lost voter is replaced"),
        ("1a+ 2a+ 3a+l 4a+s", vec![1, 2, 4], "a silent one may come back, a lost one does not"),
        ("1a+ 2a+ 3a+ 4a+s 5a+s", vec![1, 2, 3], "two of five are gone: three survive one more"),
        ("1a+ 2a+ 3a+s 4aq 5aq", vec![1, 2, 4], "others fill up to three"),
        ("1a+ 2a+ 4a+q 3a", vec![1, 2, 3], "and make place for a node that takes writes"),
        ("1a+ 2a+q 3a+q", vec![1], "but are never the majority"),
        ("1a+ 2a+s 3a+q 4aq", vec![1, 2, 3], "also if one that takes writes is silent"),
        ("1aq 2aq 3aq 4aq 5aq", vec![1, 2, 3], "also if none takes writes"),
        ("1a+ 2a 3b 4c", vec![1, 3, 4], "one in each zone"),
        ("1a+ 2a+ 3b+ 4c", vec![1, 3, 4], "a zone without a voter gets one"),
        ("1a+ 2b+ 3c+ 4a+ 5a+", vec![1, 2, 3], "of five, one zone would have the majority"),
        ("1a+ 2b+ 3c+ 4a 5b", vec![1, 2, 3, 4, 5], "five survive any zone"),
    ] {
        let expected: BTreeSet<_> = expected.into_iter().map(NodeId).collect();
        assert_eq!(choose(&candidates(nodes)), expected, "{nodes}: {why}");
    }
}

proptest! {
    #[test]
    fn who_was_chosen_is_chosen_again(
        nodes in proptest::collection::vec((0usize..4, any::<bool>(), any::<bool>()), 1..9),
    ) {
        let mut candidates = Vec::new();
        for (zone, receives, votes) in nodes {
            let id = NodeId(candidates.len() as u64);
            let zone = zone.to_string();
            candidates.push(Candidate { id, zone, receives, votes, fitness: Fitness::Able });
        }
        let chosen = choose(&candidates);
        prop_assert!(chosen.len() % 2 == 1 && chosen.len() <= VOTERS_MAX);
        let receivers = candidates.iter().filter(|c| c.receives);
        let voting = receivers.clone().filter(|c| chosen.contains(&c.id)).count();
        prop_assert!(receivers.count() == 0 || voting > chosen.len() / 2);
        candidates.iter_mut().for_each(|c| c.votes = chosen.contains(&c.id));
        prop_assert_eq!(choose(&candidates), chosen);
    }
}

#[tokio::test(start_paused = true)]
async fn silence_counts_from_the_last_answer_and_only_with_a_lease() {
    let all = set(&[1, 2, 3]);
    let some = set(&[1, 2]);
    let second = Duration::from_secs(1);
    let mut silence = Silence::default();
    silence.update(&all, Some(&some));
    tokio::time::advance(second).await;
    silence.update(&all, Some(&some));
    assert_eq!((silence.of(NodeId(1)), silence.of(NodeId(3))), (None, Some(second)));
    silence.update(&all, None);
    assert_eq!(silence.of(NodeId(3)), None, "a node without a lease knows nothing");
    silence.update(&all, Some(&some));
    silence.update(&all, Some(&all));
    assert_eq!(silence.of(NodeId(3)), None, "it is back");
}
