//! How a node without a cluster gets into one: founding it with others, or joining.
//!
//! In each round the node asks all seeds for their cluster and joins it, unless they name two.
//! If there is none, one of the nodes that reach each other founds a cluster: the *candidate*,
//! which has the lowest id. It draws a cluster id, persists it and asks all founders for a promise.
//!
//! - A node persists its promise, gives only one, and gives none if it belongs to a cluster. The
//!   founders are more than half of the seeds, so that of two candidates at most one gets all
//!   promises.
//! - A candidate abandons its cluster, on disk, when it finds a better set of founders.
//! - A node withdraws its promise only if the candidate answers that it no longer founds that
//!   cluster.

use std::collections::BTreeMap;

use proto::{ClusterId, NodeId};

use crate::identity::{Founding, Promise};
use crate::wire::Discovered;

/// Knowledge of a node in one round.
#[derive(Debug)]
pub struct View<'a> {
    pub me: NodeId,
    pub address: &'a str,
    /// The promise that it had given before this round.
    pub promise: Option<Promise>,
    pub founding: Option<Founding>,
    /// Answers of the other seeds.
    pub answers: &'a [Discovered],
    pub seeds: usize,
    pub is_seed: bool,
    /// Number of founders (`--cluster.bootstrap-expect`).
    pub expect: Option<usize>,
}

/// Decision of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Join this cluster for good.
    Join(ClusterId),
    /// Found a cluster with these founders: draw its id, then ask for promises.
    Found(BTreeMap<NodeId, String>),
    /// Ask the founders again for their promise.
    Ask,
    Abandon,
    Release,
    /// Do nothing, for this reason.
    Wait(String),
}

pub fn decide(view: &View<'_>) -> Step {
    let member = view.answers.iter().find_map(|a| a.cluster);
    match (&view.founding, &view.promise) {
        (Some(_), _) => member.map_or_else(|| as_candidate(view), |_| Step::Abandon),
        (None, Some(promise)) => as_promised(view, promise, member),
        (None, None) => member.map_or_else(|| as_free(view), |cluster| join(view, cluster)),
    }
}

/// Joining one of two clusters would be a guess, and would let a stray serve.
fn join(view: &View<'_>, cluster: ClusterId) -> Step {
    let members = view.answers.iter().filter(|answer| answer.cluster.is_some());
    match members.clone().all(|answer| answer.cluster == Some(cluster)) {
        true => Step::Join(cluster),
        false => Step::Wait(format!(
            "the seeds {} do not belong to one cluster: stop those that this node should not join",
            Vec::from_iter(members.map(|answer| answer.me.address.as_str())).join(", ")
        )),
    }
}

fn as_candidate(view: &View<'_>) -> Step {
    let known = view.founding.as_ref().map(|f| f.founders.keys().copied().collect::<Vec<_>>());
    match founders(view) {
        Some(best) if Some(best.keys().copied().collect()) != known => Step::Abandon,
        _ => Step::Ask,
    }
}

fn as_promised(view: &View<'_>, promise: &Promise, member: Option<ClusterId>) -> Step {
    if let Some(cluster) = member {
        if cluster == promise.cluster {
            return Step::Join(cluster);
        }
        return Step::Wait(format!(
            "a seed belongs to cluster {cluster}, but this node promised itself to {}",
            promise.cluster
        ));
    }
    let candidate = view.answers.iter().find(|a| a.me.id == promise.candidate);
    match candidate {
        Some(answer) if answer.candidacy != Some(promise.cluster) => Step::Release,
        _ => Step::Wait(format!(
            "node {} is founding a cluster; if it is gone for good, start this node with an empty \
             data directory",
            promise.candidate
        )),
    }
}

fn as_free(view: &View<'_>) -> Step {
    let Some(expect) = view.expect else {
        return Step::Wait("no seed belongs to a cluster yet (--cluster.seeds)".to_owned());
    };
    match founders(view) {
        Some(best) if best.first_key_value().map(|(id, _)| *id) == Some(view.me) => {
            Step::Found(best)
        }
        Some(_) => Step::Wait("waiting for the node with the lowest id to found".to_owned()),
        None => Step::Wait(format!(
            "{} of {expect} nodes (--cluster.bootstrap-expect) found each other",
            view.answers.len() + 1
        )),
    }
}

/// The best founders that this node knows: the lowest ids that all reach each other.
fn founders(view: &View<'_>) -> Option<BTreeMap<NodeId, String>> {
    let expect = view.expect?;
    let mut nodes: BTreeMap<NodeId, String> =
        view.answers.iter().map(|a| (a.me.id, a.me.address.clone())).collect();
    nodes.insert(view.me, view.address.to_owned());
    let mut chosen = BTreeMap::new();
    for (id, address) in nodes {
        if chosen.len() < expect && chosen.keys().all(|other| reach_each_other(view, id, *other)) {
            chosen.insert(id, address);
        }
    }
    let among_seeds = chosen.keys().filter(|id| **id != view.me || view.is_seed).count();
    (chosen.len() == expect && 2 * among_seeds > view.seeds).then_some(chosen)
}

fn reach_each_other(view: &View<'_>, a: NodeId, b: NodeId) -> bool {
    reaches(view, a, b) && reaches(view, b, a)
}

fn reaches(view: &View<'_>, from: NodeId, to: NodeId) -> bool {
    match view.answers.iter().find(|answer| answer.me.id == from) {
        Some(answer) => answer.sees.contains(&to),
        None => from == view.me,
    }
}

#[cfg(test)]
mod tests;
