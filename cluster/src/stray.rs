//! A node that first starts without seeds bootstraps its own cluster. If it is later given seeds
//! that will never be in that cluster, it is a *stray*: clients would assume that it is a member,
//! and get only its samples. So it takes no lease. See ADR 0075.

/// A stray serves again after so many rounds without a rival. One lost call must not suffice.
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

/// What the seeds have said since this process began.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SeedCheck {
    Pending,
    Passed,
    Stray { rival: Rival, quiet_rounds: u32 },
}

impl SeedCheck {
    pub(crate) fn new(seeds: &[String]) -> SeedCheck {
        if seeds.is_empty() { SeedCheck::Passed } else { SeedCheck::Pending }
    }

    pub(crate) fn record_round(&mut self, rival: Option<Rival>) {
        match (rival, &mut *self) {
            (Some(rival), _) => *self = SeedCheck::Stray { rival, quiet_rounds: 0 },
            (None, SeedCheck::Stray { quiet_rounds, .. })
                if *quiet_rounds + 1 < QUIET_ROUNDS_MIN =>
            {
                *quiet_rounds += 1;
            }
            (None, _) => *self = SeedCheck::Passed,
        }
    }

    pub(crate) fn why_stray(&self) -> Option<String> {
        let SeedCheck::Stray { rival: Rival { seed, kind }, .. } = self else { return None };
        let join = "Clusters cannot merge: keep the one whose data you need, stop the other nodes, \
                    and start them with empty data directories. Their samples are lost unless you \
                    export them first. If the seed is wrong, remove it instead";
        let cause = match kind {
            RivalKind::OtherCluster => format!(
                "belongs to another one, as after a first start without --cluster.seeds. {join}"
            ),
            RivalKind::CopiedDisk => format!("runs on a copy of the same disk. {join}"),
            RivalKind::OtherSecret => {
                "has another cluster secret or certificate authority: compare them".to_owned()
            }
        };
        Some(format!("this node is alone in its cluster, and its seed {seed} {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a round, and `r` finds a rival. Returns after which the node may serve.
    fn play(rounds: &str) -> String {
        let mut check = SeedCheck::new(&["a".to_owned()]);
        assert_eq!(check, SeedCheck::Pending);
        let outcomes = rounds.chars().map(|round| {
            let rival = Rival { seed: "a".to_owned(), kind: RivalKind::OtherCluster };
            check.record_round((round == 'r').then_some(rival));
            if check == SeedCheck::Passed { '+' } else { '.' }
        });
        outcomes.collect()
    }

    #[test]
    fn a_rival_stops_a_node_until_three_rounds_have_found_none() {
        assert_eq!(SeedCheck::new(&[]), SeedCheck::Passed);
        for (rounds, expected) in [("--", "++"), ("-r---r", "+...+."), ("r--r---", "......+")] {
            assert_eq!(play(rounds), expected, "{rounds}");
        }
    }
}
