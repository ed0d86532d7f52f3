//! A node that first starts without seeds bootstraps its own cluster. If its flags later describe
//! another cluster, it is a *stray*: clients would assume that it is a member, and get only its
//! samples. So it takes no lease. See ADRs 0075 and 0080.

use std::collections::BTreeSet;

use crate::state::ClusterState;

/// A cluster that has shrunk serves again after so many rounds without a rival. One lost call must
/// not suffice.
const QUIET_ROUNDS_MIN: u32 = 3;

/// A seed that is up, but cannot be in this node's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rival {
    pub seed: String,
    pub kind: RivalKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RivalKind {
    OtherCluster,
    OtherSecret,
    CopiedDisk,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// A node and its replacement count once.
    nodes: usize,
    /// Whether one node founded the cluster, and it has neither shrunk nor been recovered since.
    has_only_grown: bool,
}

impl Size {
    pub(crate) fn of(state: &ClusterState) -> Size {
        let names = BTreeSet::from_iter(state.members.values().map(|member| &member.name));
        // A removal and a recovery both clear the founders.
        Size { nodes: names.len(), has_only_grown: state.founders.len() == 1 }
    }
}

/// The outcome of asking all seeds once.
#[derive(Debug, Default)]
pub(crate) struct SeedRound {
    pub addresses: usize,
    /// Whether the seeds may be those of a single node that is about to grow.
    pub may_grow: bool,
    pub rival: Option<Rival>,
    /// The seeds that have responded, and are no rivals.
    pub friends: BTreeSet<String>,
}

/// What the seeds have said since this process began.
#[derive(Debug)]
pub(crate) struct SeedCheck {
    /// `--cluster.bootstrap-expect`
    expect: Option<usize>,
    addresses: usize,
    /// Whether the first round has yet to end.
    is_pending: bool,
    /// Whether the seeds have always been those of a node that joins others.
    is_outsider: bool,
    rival: Option<Rival>,
    quiet_rounds: u32,
}

impl SeedCheck {
    pub(crate) fn new(seeds: &[String], expect: Option<usize>) -> SeedCheck {
        SeedCheck {
            expect,
            addresses: seeds.len(),
            is_pending: !seeds.is_empty(),
            is_outsider: !seeds.is_empty(),
            rival: None,
            quiet_rounds: 0,
        }
    }

    /// A cluster that is well established ignores rivals: an old seed's address may be reused.
    pub(crate) fn heeds_rivals(&self, size: Size) -> bool {
        size.nodes <= 1 || size.has_only_grown && 2 * size.nodes <= self.addresses
    }

    pub(crate) fn record_round(&mut self, round: SeedRound, size: Size) {
        self.is_pending = false;
        self.is_outsider &= !round.may_grow;
        self.addresses = self.addresses.max(round.addresses);
        self.quiet_rounds =
            if round.rival.is_some() { 0 } else { self.quiet_rounds.saturating_add(1) };
        // A rival that is down still has its samples.
        let is_forgotten = !size.has_only_grown && self.quiet_rounds >= QUIET_ROUNDS_MIN;
        self.rival.take_if(|rival| is_forgotten || round.friends.contains(&rival.seed));
        let is_heeded = self.heeds_rivals(size);
        self.rival = round.rival.or(self.rival.take()).filter(|_| is_heeded);
    }

    pub(crate) fn may_take_lease(&self, size: Size) -> bool {
        !(self.is_pending && self.heeds_rivals(size)) && self.why_stray(size).is_none()
    }

    pub(crate) fn why_stray(&self, size: Size) -> Option<String> {
        let rival = self.rival.as_ref().filter(|_| self.heeds_rivals(size));
        rival.map(|rival| rival.explain(size)).or_else(|| self.why_too_small(size))
    }

    fn why_too_small(&self, Size { nodes, has_only_grown }: Size) -> Option<String> {
        if !has_only_grown {
            return None;
        }
        let remedy = "Check that the seeds run and can be reached. Only nodes with empty data \
                      directories can join this one";
        match self.expect {
            Some(expect) if nodes < expect => Some(format!(
                "this node's cluster began as a single node, and has {nodes} of the {expect} nodes \
                 of --cluster.bootstrap-expect. {remedy}. To serve with fewer, omit that flag"
            )),
            None if nodes == 1 && self.is_outsider && !self.is_pending => Some(format!(
                "this node is alone in its cluster, and --cluster.seeds tells it to join others. \
                 {remedy}. To serve alone, omit that flag"
            )),
            Some(_) | None => None,
        }
    }
}

impl Rival {
    fn explain(&self, size: Size) -> String {
        let join = "Clusters cannot merge: keep the one whose data you need, stop the other nodes, \
                    and start them with empty data directories. Their samples are lost unless you \
                    export them first. If the seed is wrong, remove it instead";
        let cause = match self.kind {
            RivalKind::OtherCluster => format!(
                "belongs to another one, as after a first start without --cluster.seeds. {join}"
            ),
            RivalKind::CopiedDisk => {
                format!("shows that two nodes run on copies of one disk. {join}")
            }
            RivalKind::OtherSecret => {
                "has another cluster secret or certificate authority: compare them".to_owned()
            }
        };
        let company = match size.nodes {
            0 | 1 => "is alone".to_owned(),
            nodes => format!("is one of only {nodes} nodes"),
        };
        format!("this node {company} in its cluster, and its seed {} {cause}", self.seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn grown(nodes: usize) -> Size {
        Size { nodes, has_only_grown: true }
    }

    const fn shrunk(nodes: usize) -> Size {
        Size { nodes, has_only_grown: false }
    }

    /// Each character is a round with five seeds. One of them is a rival (`r`), a friend (`f`) or
    /// down (`-`), and in `o` the seeds are those of a joiner. Returns after which rounds the node
    /// may serve.
    fn play(expect: Option<usize>, size: Size, rounds: &str) -> String {
        let mut check = SeedCheck::new(&["a".to_owned()], expect);
        assert_eq!(check.may_take_lease(size), size.nodes > 1 && expect <= Some(size.nodes));
        let outcomes = rounds.chars().map(|letter| {
            let rival = Rival { seed: "a".to_owned(), kind: RivalKind::OtherCluster };
            let round = SeedRound {
                addresses: 5,
                may_grow: letter != 'o',
                rival: (letter == 'r').then_some(rival),
                friends: BTreeSet::from_iter((letter == 'f').then(|| "a".to_owned())),
            };
            check.record_round(round, size);
            if check.may_take_lease(size) { '+' } else { '.' }
        });
        outcomes.collect()
    }

    #[test]
    fn a_rival_stops_a_small_cluster_until_that_seed_says_otherwise() {
        assert!(SeedCheck::new(&[], None).may_take_lease(grown(1)));
        for (size, rounds, expected) in [
            (grown(1), "--", "++"),
            (grown(1), "-r-----f-", "+......++"),
            (grown(2), "-r---f", "+....+"),
            (grown(3), "rr", "++"),
            (shrunk(1), "-r---r", "+...+."),
            (shrunk(1), "r--r---", "......+"),
            (shrunk(2), "rr", "++"),
        ] {
            assert_eq!(play(None, size, rounds), expected, "{size:?} {rounds}");
        }
    }

    #[test]
    fn only_a_cluster_that_one_node_founded_waits_for_its_expected_size() {
        for (expect, size, rounds, expected) in [
            (Some(3), grown(1), "-f", ".."),
            (Some(3), grown(2), "-f", ".."),
            (Some(3), grown(3), "-o", "++"),
            (Some(3), shrunk(1), "-o", "++"),
            (Some(1), grown(1), "o", "+"),
            (None, grown(1), "oo-o", "..++"),
            (None, grown(2), "o", "+"),
            (None, shrunk(1), "o", "+"),
        ] {
            assert_eq!(play(expect, size, rounds), expected, "{expect:?} {size:?} {rounds}");
        }
    }
}
