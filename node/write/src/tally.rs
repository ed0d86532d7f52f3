//! Counts durable copies of one request and chooses the next nodes to ask. Pure: no clock, no I/O.
//!
//! Every group of series needs durable copies in `needed` failure domains. Owners are asked first.
//! An owner that is known to be down, fails, or is slow gets a fallback beside it: the next live
//! node in a domain without a copy, at most [`FALLBACKS_MAX`] for a group. Owners that have been
//! slow for a while are asked only when no better node is left. Late answers are harmless.

use cluster::Domains;
use journal::planted;
use proto::NodeId;

use super::split::Group;

/// Most fallback copies that are asked for in one group.
pub(crate) const FALLBACKS_MAX: usize = 2;

/// State of a node before it is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// The node should answer in time.
    Up,
    /// The node is alive, and answered too late several times in a row.
    Slow,
    /// The node is believed to be dead.
    Down,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CopyState {
    Waiting,
    Durable,
    Failed,
}

#[derive(Debug)]
struct GroupTally {
    asked: Vec<Asked>,
    /// Nodes that can still be asked, in the order of the ring.
    reserves: Vec<Reserve>,
    fallbacks: usize,
}

#[derive(Debug, Clone, Copy)]
struct Asked {
    node: NodeId,
    domain: NodeId,
    state: CopyState,
}

#[derive(Debug, Clone, Copy)]
struct Reserve {
    node: NodeId,
    domain: NodeId,
    kind: Kind,
    /// Owners and fallbacks in its domain. One of them has failed, and its zone may have too.
    neighbours: usize,
}

/// The best first. A slow node is passed over only while others take its copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Fallback,
    SlowOwner,
    SlowFallback,
}

/// A send that the tally asks for.
#[derive(Debug, PartialEq, Eq)]
pub struct Ask {
    pub node: NodeId,
    /// Indexes into the groups that the tally was made from.
    pub groups: Vec<usize>,
}

/// Whether a request can be acknowledged.
#[derive(Debug, PartialEq, Eq, Clone, Copy)]
pub enum Decision {
    /// More answers are needed, and nodes that were asked can still give them.
    Waiting,
    /// Every group has enough durable copies; `copies` is the smallest number.
    Durable {
        /// Copies of the group with the fewest.
        copies: usize,
    },
    /// Some group cannot get enough copies any more.
    Exhausted,
}

/// Copies of all groups of one request.
#[derive(Debug)]
pub struct Tally {
    needed: usize,
    groups: Vec<GroupTally>,
}

impl Tally {
    /// Counts for the groups that the request touches; returns the first sends. Copies in one
    /// domain count once. `health` must not change, or a node could be asked and counted twice.
    pub(crate) fn new(
        domains: &Domains,
        mut needed: usize,
        groups: &[&Group],
        health: impl Fn(NodeId) -> Health,
    ) -> (Tally, Vec<Ask>) {
        if planted!("ack-after-one-copy") {
            needed = 1;
        }
        let mut tallies = Vec::with_capacity(groups.len());
        let mut asks = Asks::default();
        for (index, group) in groups.iter().enumerate() {
            let reserves = reserves(group, domains, &health);
            let mut tally = GroupTally { asked: Vec::new(), reserves, fallbacks: 0 };
            let owners = |wanted: Health| {
                let health = &health;
                group.owners.iter().copied().filter(move |node| health(*node) == wanted)
            };
            for node in owners(Health::Up) {
                tally.ask(node, domains.of(node), index, &mut asks);
            }
            // Owners share a domain while one of them moves to another zone.
            let absent = group.owners.len() - tally.asked.len();
            for _ in 0..absent.max(needed.saturating_sub(tally.possible())) {
                tally.ask_reserve(index, &mut asks);
            }
            // Liveness may be wrong: without other nodes, those believed dead are asked, too.
            for node in owners(Health::Down) {
                if tally.possible() < needed {
                    tally.ask(node, domains.of(node), index, &mut asks);
                }
            }
            tallies.push(tally);
        }
        (Tally { needed, groups: tallies }, asks.0)
    }

    /// Records a node's answer for the groups that were sent to it; returns the next sends.
    pub fn answer(&mut self, node: NodeId, groups: &[usize], durable: bool) -> Vec<Ask> {
        let mut asks = Asks::default();
        for index in groups {
            let group = &mut self.groups[*index];
            let asked =
                group.asked.iter_mut().find(|a| a.node == node && a.state == CopyState::Waiting);
            let Some(entry) = asked else { continue };
            entry.state = if durable { CopyState::Durable } else { CopyState::Failed };
            if planted!("count-failed-copy") {
                entry.state = CopyState::Durable;
            }
            if !durable && group.durable() < self.needed {
                group.ask_reserve(*index, &mut asks);
            }
        }
        asks.0
    }

    /// Asks one fallback for each node that has not answered in time.
    pub fn slow(&mut self) -> Vec<Ask> {
        let mut asks = Asks::default();
        for (index, group) in self.groups.iter_mut().enumerate() {
            let missing = self.needed.saturating_sub(group.durable());
            for _ in 0..missing.min(group.possible() - group.durable()) {
                group.ask_best(index, &mut asks, |state| state == CopyState::Durable);
            }
        }
        asks.0
    }

    /// Decides from the answers so far.
    pub(crate) fn decision(&self) -> Decision {
        let copies = self.groups.iter().map(GroupTally::durable).min().unwrap_or(self.needed);
        if copies >= self.needed {
            return Decision::Durable { copies };
        }
        if self.groups.iter().any(|group| group.possible() < self.needed) {
            return Decision::Exhausted;
        }
        Decision::Waiting
    }
}

/// Nodes to ask beside the owners that are up.
fn reserves(group: &Group, domains: &Domains, health: impl Fn(NodeId) -> Health) -> Vec<Reserve> {
    let mut others = &group.reserves;
    if planted!("count-one-node-twice") {
        others = &group.owners;
    }
    let of_owners: Vec<NodeId> = group.owners.iter().map(|owner| domains.of(*owner)).collect();
    let owners = group.owners.iter().map(|node| (*node, true));
    let others = others.iter().map(|node| (*node, false));
    let reserves = owners.chain(others).filter_map(|(node, is_owner)| {
        let mut domain = domains.of(node);
        if planted!("fallback-in-same-zone") {
            domain = NodeId(!node.0);
        }
        if planted!("count-one-node-twice") {
            domain = NodeId(!node.0);
        }
        let kind = match (health(node), is_owner) {
            (Health::Up, false) => Kind::Fallback,
            (Health::Slow, true) => Kind::SlowOwner,
            (Health::Slow, false) => Kind::SlowFallback,
            (Health::Up, true) | (Health::Down, _) => return None,
        };
        let neighbours = of_owners.iter().filter(|of_owner| **of_owner == domain).count();
        Some(Reserve { node, domain, kind, neighbours })
    });
    let mut all = Vec::with_capacity(group.owners.len() + group.reserves.len());
    all.extend(reserves);
    all
}

impl GroupTally {
    fn ask(&mut self, node: NodeId, domain: NodeId, index: usize, asks: &mut Asks) {
        self.asked.push(Asked { node, domain, state: CopyState::Waiting });
        asks.add(node, index);
    }

    /// Asks a node in a domain that has no copy and expects none.
    fn ask_reserve(&mut self, index: usize, asks: &mut Asks) {
        self.ask_best(index, asks, |state| state != CopyState::Failed);
    }

    /// Asks the best reserve outside the domains with a node whose state `covers` them.
    fn ask_best(&mut self, index: usize, asks: &mut Asks, covers: impl Fn(CopyState) -> bool) {
        if planted!("no-fallback") {
            self.fallbacks = FALLBACKS_MAX;
        }
        let useful = self.reserves.iter().enumerate().filter(|(_, reserve)| {
            let mut beside = self.asked.iter().filter(|asked| asked.domain == reserve.domain);
            (reserve.kind == Kind::SlowOwner || self.fallbacks < FALLBACKS_MAX)
                && !beside.any(|asked| covers(asked.state))
        });
        let best = useful.min_by_key(|(_, reserve)| (reserve.kind, reserve.neighbours));
        let Some((place, _)) = best else { return };
        let Reserve { node, domain, kind, .. } = self.reserves.remove(place);
        self.fallbacks += usize::from(kind != Kind::SlowOwner);
        for reserve in self.reserves.iter_mut().filter(|reserve| reserve.domain == domain) {
            reserve.neighbours += 1;
        }
        self.ask(node, domain, index, asks);
    }

    /// The number of domains with a node in a state that `counts`.
    fn domains(&self, counts: impl Fn(CopyState) -> bool) -> usize {
        let firsts = self.asked.iter().enumerate().filter(|(place, asked)| {
            let mut earlier = self.asked[..*place].iter().filter(|other| counts(other.state));
            counts(asked.state) && !earlier.any(|other| other.domain == asked.domain)
        });
        firsts.count()
    }

    fn durable(&self) -> usize {
        self.domains(|state| state == CopyState::Durable)
    }

    /// Domains that have a copy or may still get one.
    fn possible(&self) -> usize {
        self.domains(|state| state != CopyState::Failed)
    }
}

#[derive(Default)]
struct Asks(Vec<Ask>);

impl Asks {
    fn add(&mut self, node: NodeId, group: usize) {
        match self.0.iter_mut().find(|ask| ask.node == node) {
            Some(ask) => ask.groups.push(group),
            None => self.0.push(Ask { node, groups: vec![group] }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    /// Script: owners, reserves, dead nodes, then events; the wanted decision after each event.
    /// Events: `+n` node n durable, `-n` node n failed, `~` the time for fallbacks has come.
    /// The tens of a node's number are its zone.
    fn play(needed: usize, owners: &[u64], reserves: &[u64], dead: &[u64], script: &str) {
        play_with_slow(needed, owners, reserves, dead, &[], script);
    }

    fn play_with_slow(
        needed: usize,
        owners: &[u64],
        reserves: &[u64],
        dead: &[u64],
        slow: &[u64],
        script: &str,
    ) {
        let group = Group { owners: nodes(owners), reserves: nodes(reserves) };
        let zoned = owners.iter().chain(reserves).filter(|id| **id > 10);
        let domains = Domains::of_zones(zoned.map(|id| (NodeId(*id), id / 10)));
        let health = |node: NodeId| match node.0 {
            node if dead.contains(&node) => Health::Down,
            node if slow.contains(&node) => Health::Slow,
            _ => Health::Up,
        };
        let (mut tally, first) = Tally::new(&domains, needed, &[&group], health);
        let mut asked: Vec<u64> = first.iter().map(|ask| ask.node.0).collect();
        let better = slow.iter().all(|node| !asked.contains(node));
        assert!(better || asked.len() <= needed, "{script}: {asked:?} are asked at once");
        for step in script.split(';') {
            let (event, wanted) = step.split_once("=>").unwrap();
            let event = event.trim();
            let more = match event.split_at(1) {
                ("~", _) => tally.slow(),
                (sign, node) => {
                    let node = node.parse().unwrap();
                    assert!(asked.contains(&node), "{script}: {node} was never asked: {asked:?}");
                    tally.answer(NodeId(node), &[0], sign == "+")
                }
            };
            asked.extend(more.iter().map(|ask| ask.node.0));
            let found = match tally.decision() {
                Decision::Waiting => "wait".to_owned(),
                Decision::Durable { copies } => format!("ack {copies}"),
                Decision::Exhausted => "fail".to_owned(),
            };
            assert_eq!(found, wanted.trim(), "{script}: after {event}");
        }
    }

    #[test]
    fn quorum_table() {
        play(1, &[1], &[], &[], "+1 => ack 1");
        play(1, &[1], &[], &[], "-1 => fail");
        play(2, &[1, 2], &[3], &[], "+1 => wait; +2 => ack 2");
        play(2, &[1, 2], &[3], &[], "+1 => wait; -2 => wait; +3 => ack 2");
        play(2, &[1, 2], &[3], &[2], "+1 => wait; +3 => ack 2");
        play(2, &[1, 2], &[3], &[], "+1 => wait; ~ => wait; +3 => ack 2; +2 => ack 3");
        play(2, &[1, 2], &[3], &[], "-1 => wait; -2 => fail");
        play(2, &[1, 2], &[3, 4], &[], "-1 => wait; -2 => wait; +3 => wait; +4 => ack 2");
        play(2, &[1, 2], &[3, 4, 5], &[], "-1 => wait; -2 => wait; -3 => fail");
        play(2, &[1, 2], &[], &[], "+1 => wait; -2 => fail");
        play(2, &[1, 2], &[3], &[2, 3], "+1 => wait; +2 => ack 2");
        play(2, &[1, 2, 3], &[4], &[], "+1 => wait; -2 => wait; +3 => ack 2");
        play(2, &[1, 2, 3], &[4], &[1, 2, 3], "+4 => wait; -1 => fail");
    }

    #[test]
    fn a_slow_node_is_asked_when_others_cannot_take_its_copies() {
        play_with_slow(2, &[1, 2], &[3], &[], &[1], "+2 => wait; +3 => ack 2");
        play_with_slow(2, &[1, 2], &[3], &[], &[1], "+2 => wait; -3 => wait; +1 => ack 2");
        play_with_slow(2, &[1, 2], &[3], &[], &[1], "+2 => wait; ~ => wait; +1 => ack 2");
        play_with_slow(2, &[1, 2], &[3], &[3], &[1], "+2 => wait; +1 => ack 2");
        play_with_slow(2, &[1, 2], &[3], &[2], &[3], "+1 => wait; +3 => ack 2");
        play_with_slow(2, &[1, 2], &[3], &[], &[1, 2, 3], "+1 => wait; +2 => ack 2");
        let both_fail = "-3 => wait; -4 => wait; +1 => wait; +2 => ack 2";
        play_with_slow(2, &[1, 2], &[3, 4], &[], &[1, 2], both_fail);
    }

    #[test]
    fn copies_must_be_in_different_zones() {
        let play = |dead, script| play(2, &[11, 21], &[12, 22, 23, 31, 32], dead, script);
        play(&[], "+11 => wait; +21 => ack 2");
        // The zone without an owner comes first, since the failed owner's may be down as a whole.
        play(&[], "+11 => wait; -21 => wait; +31 => ack 2");
        play(&[], "+11 => wait; ~ => wait; +31 => ack 2");
        play(&[21], "+11 => wait; +31 => ack 2");
        play(&[], "+11 => wait; -21 => wait; -31 => wait; +22 => ack 2");
        play(&[31, 32], "-21 => wait; +22 => wait; +11 => ack 2");
        play(&[], "~ => wait; +11 => wait; +12 => wait; +31 => ack 2");
        play(&[22, 23, 31, 32], "+11 => wait; -21 => fail");
    }

    #[test]
    fn owners_in_one_zone_get_a_fallback_at_once() {
        play(2, &[11, 12], &[13, 21], &[], "+11 => wait; +12 => wait; +21 => ack 2");
    }

    #[test]
    fn one_send_carries_all_groups_of_a_node() {
        let a = Group { owners: nodes(&[1, 2]), reserves: Vec::new() };
        let b = Group { owners: nodes(&[2, 3]), reserves: Vec::new() };
        let (mut tally, asks) = Tally::new(&Domains::default(), 2, &[&a, &b], |_| Health::Up);
        let two = asks.iter().find(|ask| ask.node == NodeId(2)).unwrap();
        assert_eq!(two.groups, [0, 1]);
        tally.answer(NodeId(2), &[0, 1], true);
        tally.answer(NodeId(1), &[0], true);
        assert_eq!(tally.decision(), Decision::Waiting);
        tally.answer(NodeId(3), &[1], true);
        assert_eq!(tally.decision(), Decision::Durable { copies: 2 });
    }

    #[test]
    fn an_answer_counts_once() {
        let group = Group { owners: nodes(&[1, 2]), reserves: Vec::new() };
        let (mut tally, _) = Tally::new(&Domains::default(), 2, &[&group], |_| Health::Up);
        tally.answer(NodeId(1), &[0], true);
        tally.answer(NodeId(1), &[0], true);
        assert_eq!(tally.decision(), Decision::Waiting);
    }
}
