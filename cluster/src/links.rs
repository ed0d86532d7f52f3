//! Judges this node's links to the others by the outcomes of its own calls. The leader's heartbeats
//! cannot tell: they go the other way, on another connection, in small packets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::NodeId;
use tokio::time::Instant;

/// A link is broken when it has failed for so many heartbeats. By then a node that has stopped
/// counts as down, and its link is no longer judged.
const BROKEN_AFTER_HEARTBEATS: u32 = 4;
/// So many outcomes in a row decide. One may be an accident, such as a pause of this process.
const OUTCOMES_MIN: u32 = 2;
/// Most links without a recent failure that are probed in one round.
const WORKING_PER_ROUND_MAX: usize = 8;

/// The links to the nodes that should be reachable.
#[derive(Debug, Default)]
pub(crate) struct Links {
    all: BTreeMap<NodeId, Link>,
    round: u64,
}

#[derive(Debug, Default)]
struct Link {
    probed_in: u64,
    has_worked: bool,
    failing: Option<Failing>,
}

#[derive(Debug)]
struct Failing {
    since: Instant,
    failures: u32,
    /// Since the last failure.
    successes: u32,
    is_broken: bool,
    error: String,
}

impl Links {
    /// Begins a round among these nodes, and returns those to probe.
    pub(crate) fn next_round(&mut self, nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.round += 1;
        self.all.retain(|id, _| nodes.contains(id));
        nodes.iter().for_each(|id| _ = self.all.entry(*id).or_default());
        let (mut due, mut working): (Vec<_>, Vec<_>) =
            self.all.iter_mut().partition(|(_, link)| link.failing.is_some());
        working.sort_by_key(|(_, link)| link.probed_in);
        due.extend(working.into_iter().take(WORKING_PER_ROUND_MAX));
        due.iter_mut().for_each(|(_, link)| link.probed_in = self.round);
        due.into_iter().map(|(id, _)| *id).collect()
    }

    /// Records the outcome of a probe that was sent at `began`.
    pub(crate) fn record(
        &mut self,
        node: NodeId,
        began: Instant,
        outcome: Result<(), String>,
        heartbeat: Duration,
    ) {
        let Some(link) = self.all.get_mut(&node) else { return };
        let Err(error) = outcome else {
            link.has_worked = true;
            link.failing.take_if(|failing| {
                failing.successes += 1;
                failing.successes >= OUTCOMES_MIN
            });
            return;
        };
        let before = link.failing.take();
        let since = before.as_ref().map_or(began, |failing| failing.since);
        let failures = before.map_or(1, |failing| failing.failures.saturating_add(1));
        let is_broken =
            failures >= OUTCOMES_MIN && since.elapsed() >= heartbeat * BROKEN_AFTER_HEARTBEATS;
        link.failing = Some(Failing { since, failures, successes: 0, is_broken, error });
    }

    /// Whether the link has worked, and has not failed lately.
    pub(crate) fn is_steady(&self, node: NodeId) -> bool {
        self.all.get(&node).is_some_and(|link| link.has_worked && link.failing.is_none())
    }

    /// The nodes that this one cannot reach, each with the last error.
    pub(crate) fn broken(&self) -> BTreeMap<NodeId, String> {
        let broken = self.all.iter().filter_map(|(id, link)| {
            let failing = link.failing.as_ref().filter(|failing| failing.is_broken)?;
            Some((*id, failing.error.clone()))
        });
        broken.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_link_breaks_after_lasting_failures_and_heals_after_two_successes() {
        // `+` succeeds, `-` is refused, `t` times out, `p` spans a pause, and at `d` it is down.
        for (probes, expected) in [
            ("-----++", "....xx."),
            ("+tt+t++", "..xxxx."),
            ("p++", "..."),
            ("---d---", "......."),
            ("-+-+-++-", "....xx.."),
        ] {
            let mut links = Links::default();
            let mut seen = String::new();
            for probe in probes.chars() {
                links.next_round(&(probe != 'd').then_some(NodeId(1)).into_iter().collect());
                let began = Instant::now();
                let seconds = [('t', 2), ('p', 60)].iter().find(|(kind, _)| *kind == probe);
                tokio::time::advance(SECOND * seconds.map_or(0, |(_, seconds)| *seconds)).await;
                let outcome = if probe == '+' { Ok(()) } else { Err("refused".to_owned()) };
                links.record(NodeId(1), began, outcome, SECOND);
                seen.push(if links.broken().is_empty() { '.' } else { 'x' });
                tokio::time::advance(SECOND).await;
            }
            assert_eq!(seen, expected, "{probes}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn working_links_take_turns_and_failing_ones_are_probed_in_each_round() {
        let nodes = BTreeSet::from_iter((0..17).map(NodeId));
        let mut links = Links::default();
        let mut probed = BTreeSet::from_iter(links.next_round(&nodes));
        links.record(NodeId(0), Instant::now(), Err(String::new()), SECOND);
        for _ in 0..2 {
            let due = links.next_round(&nodes);
            assert_eq!((due.len(), due[0]), (9, NodeId(0)));
            probed.extend(due);
        }
        assert_eq!(probed, nodes);
    }
}
