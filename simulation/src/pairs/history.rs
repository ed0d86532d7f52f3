//! What the servers have scraped and sent, who was elected, and what the faults excuse.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use cluster::ClusterState;
use proto::Labels;

use super::script::{COUNTER, SHARDS};
use crate::Violation;
use crate::world::clock::EPOCH_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Twin,
    /// Only one server of the pair has its series.
    Shard,
    /// Both servers have its target, but not the same scrapes of it: it is brief, slow or fails.
    Uneven,
    /// It takes no part in an election.
    Outside,
}

#[derive(Clone, Debug)]
pub struct Sample {
    pub kind: Kind,
    /// The labels with which an elected server's sample is stored.
    pub series: Labels,
    pub sent: Labels,
    pub server: usize,
    pub time_ms: i64,
    pub bits: u64,
    pub acked_ms: Option<i64>,
}

impl Sample {
    pub fn has_exemplar(&self) -> bool {
        self.series.metric_name() == COUNTER
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}, acknowledged at {:?}", self.sent, self.time_ms, self.acked_ms)
    }
}

/// A term, with the times at which the first node showed its beginning and its end.
#[derive(Clone, Copy, Debug)]
pub struct Term {
    pub server: usize,
    pub began_ms: i64,
    pub closed_ms: Option<i64>,
    /// The newest sample of the servers before it.
    pub failed_ms: Option<i64>,
}

/// A response without warnings to a query that began right after a switch.
pub struct Probe {
    pub pair: &'static str,
    /// The server that has taken over.
    pub server: usize,
    pub began_ms: i64,
    /// The counter's last sample without a replica label, by target.
    pub newest_ms: BTreeMap<String, i64>,
}

#[derive(Default)]
pub struct History {
    /// When the servers started.
    pub began_ms: i64,
    pub samples: Vec<Sample>,
    /// By the name of the pair.
    pub terms: BTreeMap<String, Vec<Term>>,
    pub probes: Vec<Probe>,
    /// When `accept_ha_samples` was off.
    pub off: Vec<Range<i64>>,
    /// Sample times that the promise does not cover.
    pub holes: Vec<Range<i64>>,
    /// Sample times that a node may have kept when it crashed.
    pub crashes: Vec<Range<i64>>,
    /// When samples may have been later than an alert waits.
    pub delays: Vec<Range<i64>>,
    /// The first fault after which twins may be stored twice.
    pub unsettled_ms: Option<i64>,
    /// The first wrong response to a write.
    pub violation: Option<Violation>,
    /// The senders and the faults, for the summary.
    pub notes: Vec<String>,
}

impl History {
    pub fn record_terms(&mut self, state: &ClusterState, now_ms: i64) {
        for (key, pair) in state.pairs() {
            let terms = self.terms.entry(key.name().to_owned()).or_default();
            let number = pair.switches() as usize;
            if number == terms.len() {
                terms.iter_mut().for_each(|term| _ = term.closed_ms.get_or_insert(now_ms));
                let server = pair.current().server.parse().expect("servers have numbers as names");
                let failed_ms = pair.current().overlap_until_ms.map(|ms| ms - EPOCH_MS);
                terms.push(Term { server, began_ms: now_ms, closed_ms: None, failed_ms });
            }
            if let Some(term) = terms.get_mut(number).filter(|_| pair.successor().is_some()) {
                term.closed_ms.get_or_insert(now_ms);
            }
        }
    }

    /// The last term of the first pair of twins.
    pub fn last_term(&self) -> Option<Term> {
        self.terms_of_twins().next()?.last().copied()
    }

    /// How often a twin has taken over.
    pub fn switches(&self) -> usize {
        self.terms_of_twins().map(|terms| terms.len().saturating_sub(1)).sum()
    }

    fn terms_of_twins(&self) -> impl Iterator<Item = &Vec<Term>> {
        self.terms.iter().filter(|(pair, _)| *pair != SHARDS).map(|(_, terms)| terms)
    }

    pub fn terms_of(&self, series: &Labels) -> &[Term] {
        series.get("cluster").and_then(|pair| self.terms.get(pair)).map_or(&[], Vec::as_slice)
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.notes.join("\n"))?;
        for (pair, terms) in &self.terms {
            let each = terms.iter().map(|term| format!("{} at {}", term.server, term.began_ms));
            writeln!(f, "{pair} elects {}", Vec::from_iter(each).join(", "))?;
        }
        Ok(())
    }
}
