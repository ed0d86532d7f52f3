//! Rounds of discovery: ask all seeds, decide, persist, act. They end when the node is registered,
//! and begin again when it has had no lease for long: its cluster may have been recovered. A node
//! of a small cluster keeps asking its seeds, because it may be a stray.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use proto::{ClusterId, NodeId};
use tonic::{Code, Status};

use crate::bootstrap::{Step, View, decide};
use crate::channels::distrust;
use crate::error::{ClusterError, Result};
use crate::identity::{Founding, Promise};
use crate::membership::Membership;
use crate::options::SEEDS_MAX;
use crate::peers::Method;
use crate::seed::Seed;
use crate::state::ClusterState;
use crate::stray::{Rival, RivalKind, SeedRound, Size};
use crate::wire::{ANYONE, Contact, Discover, Discovered};

/// A registered node that heeds rivals skips all rounds but one of so many.
const CHECK_ROUNDS: u64 = 10;

/// Runs until the node must start anew.
///
/// # Errors
/// The disk failed, or the cluster was recovered as another one.
pub async fn run(membership: Arc<Membership>) -> Result<()> {
    let has_seeds = !membership.options.seeds.is_empty();
    for number in 0.. {
        let state = membership.raft.state();
        let checks_seeds = has_seeds
            && number % CHECK_ROUNDS == 0
            && membership.seed_check.lock().heeds_rivals(Size::of(&state));
        let is_registered = membership.is_registered(&state);
        if checks_seeds || membership.is_forgotten() || !is_registered {
            round(&membership).await?;
        }
        tokio::time::sleep(membership.options.timings.discover).await;
    }
    Ok(())
}

async fn round(membership: &Membership) -> Result<()> {
    if membership.identity.cluster_id().is_none() && membership.options.seeds.is_empty() {
        return found_alone(membership).await;
    }
    if membership.options.seeds.is_empty()
        && membership.identity.founding().is_none()
        && membership.peers.contacts().is_empty()
    {
        membership.note("this node knows no other one of its cluster: set --cluster.seeds");
    }
    let promise = membership.identity.promise();
    let (answers, is_seed) = ask_seeds(membership).await;
    if let Some(ours) = membership.identity.cluster_id() {
        // Nodes of any other cluster refuse to answer.
        let successor = answers.iter().find_map(|a| a.cluster.filter(|theirs| *theirs != ours));
        return match successor.filter(|_| !membership.lease.is_granted()) {
            Some(successor) => follow(membership, ours, successor),
            None => membership.finish_initialising().await,
        };
    }
    let view = View {
        me: membership.node_id(),
        address: &membership.options.address,
        promise: promise.clone(),
        founding: membership.identity.founding(),
        answers: &answers,
        seeds: membership.options.seeds.len(),
        is_seed,
        expect: membership.options.bootstrap_expect,
    };
    act(membership, decide(&view), promise).await
}

/// Leaves a cluster that was recovered as another one.
fn follow(membership: &Membership, ours: ClusterId, successor: ClusterId) -> Result<()> {
    // The successor must not take this node for one with its own Raft log.
    membership.close();
    membership.identity.succeed(successor)?;
    Err(ClusterError::Recovered(format!(
        "cluster {ours} was recovered as {successor}: start this node again, and it takes part there \
         with its samples"
    )))
}

async fn act(membership: &Membership, step: Step, promise: Option<Promise>) -> Result<()> {
    let identity = &membership.identity;
    match step {
        Step::Join(cluster) => {
            membership.note(&format!("joining cluster {cluster}"));
            match identity.adopt(cluster) {
                Err(ClusterError::Refused(why)) => membership.note(&why),
                other => return other,
            }
            Ok(())
        }
        Step::Found(founders) => {
            let cluster = ClusterId(membership.draw());
            identity.begin_founding(Founding { cluster, founders, initialised: false })?;
            ask_promises(membership).await
        }
        Step::Ask => ask_promises(membership).await,
        Step::Abandon => identity.abandon_founding(),
        Step::Release => promise.map_or(Ok(()), |p| identity.release_promise(&p)),
        Step::Wait(why) => {
            membership.note(&why);
            Ok(())
        }
    }
}

/// Founds a cluster of one node, which has no seeds.
async fn found_alone(membership: &Membership) -> Result<()> {
    let founders = BTreeMap::from([(membership.node_id(), membership.options.address.clone())]);
    let cluster = ClusterId(membership.draw());
    membership.identity.begin_founding(Founding { cluster, founders, initialised: false })?;
    membership.identity.finish_founding()?;
    membership.finish_initialising().await
}

/// Answers of the seeds, one for each node, and whether this node is a seed.
async fn ask_seeds(membership: &Membership) -> (Vec<Discovered>, bool) {
    let hello = Discover::Hello { me: membership.contact() };
    let (seeds, mut refusal) = resolve_seeds(membership).await;
    let calls = seeds.iter().map(|seed| ask(membership, seed, &hello));
    let mut found = BTreeMap::new();
    let responses = join_all(calls).await;
    let me = membership.contact();
    let state = membership.raft.state();
    let mut round = SeedRound { addresses: seeds.len(), ..SeedRound::default() };
    for (seed, answer) in seeds.iter().zip(responses) {
        match rival_of(seed, &answer, &me, &state) {
            Some(rival) => _ = round.rival.get_or_insert(rival),
            None => round.friends.extend(answer.is_ok().then(|| seed.clone())),
        }
        match answer {
            Ok(answer) => {
                found.insert(answer.me.id, answer);
            }
            Err(status) if status.code() == Code::FailedPrecondition => {
                refusal = format!("seed {seed} refused: {}", status.message());
            }
            Err(status) => match distrust(&status) {
                Some(why) => refusal = format!("no trust between this node and seed {seed}: {why}"),
                None => tracing::debug!(%seed, error = status.message(), "no answer"),
            },
        }
    }
    membership.note_refusal(refusal);
    // A node without a cluster is no stray. It waits in `decide`.
    round.rival.take_if(|_| membership.identity.cluster_id().is_none());
    let is_seed = found.remove(&me.id).is_some();
    // A list may name nodes that have yet to start. Those that DNS finds exist.
    let is_list = Seed::check_founding(&membership.options.seeds).is_ok();
    round.may_grow = (is_seed || seeds.contains(&me.address)) && (is_list || seeds.len() == 1);
    membership.seed_check.lock().record_round(round, Size::of(&state));
    let answers: Vec<Discovered> = found.into_values().collect();
    learn(membership, &answers);
    (answers, is_seed)
}

fn rival_of(
    seed: &str,
    response: &std::result::Result<Discovered, Status>,
    me: &Contact,
    state: &ClusterState,
) -> Option<Rival> {
    let kind = match response {
        // A node does not trust itself if its certificate has expired.
        _ if seed == me.address => return None,
        Ok(found) if found.me.id == me.id && found.me.address != me.address => {
            RivalKind::CopiedDisk
        }
        // The seed has a lease in this cluster, and not from this node, which is its only member.
        Ok(found)
            if found.me.id != me.id
                && found.cluster == state.cluster_id
                && found.is_member.is_some()
                && state.members.keys().eq([&me.id]) =>
        {
            RivalKind::CopiedDisk
        }
        Ok(_) => return None,
        Err(status) if status.code() == Code::FailedPrecondition => RivalKind::OtherCluster,
        Err(status) if distrust(status).is_some() => RivalKind::OtherSecret,
        // One of the two has an earlier incarnation than the other knows.
        Err(status) if status.code() == Code::PermissionDenied => RivalKind::CopiedDisk,
        Err(_) => return None,
    };
    Some(Rival { seed: seed.to_owned(), kind })
}

/// The addresses of all seeds now, and a text on a seed that has none; empty if all have some.
pub(super) async fn resolve_seeds(membership: &Membership) -> (BTreeSet<String>, String) {
    let seeds = &membership.options.seeds;
    let lookups = seeds.iter().map(|seed| membership.peers.dial.resolve(Seed::of(seed)));
    let mut addresses = BTreeSet::new();
    let mut failure = String::new();
    for (seed, found) in seeds.iter().zip(join_all(lookups).await) {
        match found {
            Ok(found) if found.is_empty() => failure = format!("seed {seed} names no node"),
            Ok(found) => addresses.extend(found.into_iter().take(SEEDS_MAX)),
            Err(why) => failure = format!("seed {seed} names no node: {why}"),
        }
    }
    (addresses, failure)
}

pub(super) async fn ask(
    membership: &Membership,
    seed: &str,
    question: &Discover,
) -> std::result::Result<Discovered, Status> {
    let deadline = membership.options.timings.discover_deadline;
    membership.peers.call(Method::Discover, ANYONE, seed, question, deadline).await
}

fn learn(membership: &Membership, answers: &[Discovered]) {
    for answer in answers {
        membership.peers.learn(answer.me.clone());
        answer.members.iter().for_each(|contact| membership.peers.learn(contact.clone()));
    }
    let free = answers.iter().filter(|a| a.cluster.is_none());
    let sees: BTreeSet<NodeId> = free.map(|a| a.me.id).collect();
    membership.set_sees(sees);
}

/// Asks all founders for their promise. If all give it, the cluster exists.
async fn ask_promises(membership: &Membership) -> Result<()> {
    let identity = &membership.identity;
    let (Some(founding), Some(promise)) = (identity.founding(), identity.promise()) else {
        return Ok(());
    };
    let others = founding.founders.iter().filter(|(id, _)| **id != membership.node_id());
    let deadline = membership.options.timings.discover_deadline;
    let question = Discover::Promise(promise);
    let calls = others.map(|(id, address)| {
        membership.peers.call::<_, Discovered>(Method::Discover, *id, address, &question, deadline)
    });
    let answers = join_all(calls).await;
    let given = answers.iter().flatten().filter(|a| a.promised).count();
    if given < answers.len() {
        membership.note(&format!("{} of {} founders promised", given + 1, answers.len() + 1));
        return Ok(());
    }
    identity.finish_founding()?;
    membership.note(&format!("founded cluster {}", founding.cluster));
    membership.finish_initialising().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_rival_unless_it_is_down_or_the_node_itself() {
        let incarnation = proto::Incarnation(1);
        let me = Contact { id: NodeId(1), address: "h:1".to_owned(), incarnation };
        let distrusted = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        let table = [
            (Status::unavailable("connection refused"), None),
            (Status::deadline_exceeded(""), None),
            (Status::failed_precondition(""), Some(RivalKind::OtherCluster)),
            (Status::permission_denied(""), Some(RivalKind::CopiedDisk)),
            (Status::from_error(Box::new(distrusted)), Some(RivalKind::OtherSecret)),
        ];
        for (status, expected) in table {
            let response = Err(status);
            let state = ClusterState::default();
            assert_eq!(rival_of("h:2", &response, &me, &state).map(|rival| rival.kind), expected);
            assert_eq!(rival_of("h:1", &response, &me, &state), None);
        }
    }
}
