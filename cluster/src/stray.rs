//! A node that first starts without seeds bootstraps its own cluster. If it is later given the
//! seeds of another one, it is a *stray*: clients would assume that it is a member, and get only
//! its samples. So it takes no lease.
//!
//! Only the first round of discovery counts, so a stray never stops a node that is serving. Of two
//! strays that start together, at least one finds the other: a node listens before it calls.

/// What the seeds have said since this process began.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SeedCheck {
    Pending,
    Passed,
    /// This seed belongs to another cluster.
    Foreign(String),
}

impl SeedCheck {
    pub(crate) fn new(seeds: &[String]) -> SeedCheck {
        if seeds.is_empty() { SeedCheck::Passed } else { SeedCheck::Pending }
    }

    pub(crate) fn record_round(&mut self, foreign_seed: Option<String>) {
        if *self == SeedCheck::Pending {
            *self = foreign_seed.map_or(SeedCheck::Passed, SeedCheck::Foreign);
        }
    }

    /// A node with other members is no stray: the address of an old seed may have been reused.
    pub(crate) fn record_members(&mut self, count: usize) {
        if count > 1 {
            *self = SeedCheck::Passed;
        }
    }

    pub(crate) fn why_stray(&self) -> Option<String> {
        let SeedCheck::Foreign(seed) = self else { return None };
        Some(format!(
            "this node is alone in its cluster, and its seed {seed} belongs to another one. A node \
             that first starts without --cluster.seeds bootstraps its own cluster, and clusters \
             cannot merge. Stop all nodes that should join, and start them with empty data \
             directories; or remove that seed"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is a round that finds this foreign seed, `-` one that finds none, and a digit the
    /// number of members.
    fn play(events: &str) -> SeedCheck {
        let mut check = SeedCheck::new(&["a".to_owned()]);
        for event in events.chars() {
            match event.to_digit(10) {
                Some(count) => check.record_members(count as usize),
                None => check.record_round((event != '-').then(|| event.to_string())),
            }
        }
        check
    }

    #[test]
    fn the_first_round_decides_until_the_cluster_has_a_second_member() {
        assert_eq!(SeedCheck::new(&[]), SeedCheck::Passed);
        assert_eq!(play("01"), SeedCheck::Pending);
        for events in ["a", "1a1", "a-", "ab"] {
            assert_eq!(play(events), SeedCheck::Foreign("a".to_owned()), "{events}");
        }
        for events in ["-", "-a1", "2", "3a", "a2", "a21", "21a"] {
            assert_eq!(play(events), SeedCheck::Passed, "{events}");
        }
    }
}
