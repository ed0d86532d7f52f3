//! Replication's worker: decides whether the node is ready, and logs changes of readiness, members
//! and ring table.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use blocks::Blocks;
use blocks::listings::Listings;
use cluster::{Cluster, ClusterState, Cover, MemberState};
use config::value::size_text;
use env::readiness::Readiness;
use proto::NodeId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use storage::head::MemoryUse;
use tenants::hashrings_file::HashringsFile;
use tenants::pair_settings::why_elected;
use tokio::time::Instant;
use write::outcome::SUSPENDED;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a node is held back although its hashring needs it. It stores its replicas meanwhile.
const NEEDED_MIN: Duration = Duration::from_secs(15);

/// The start of the reason that is logged as an error, because an operator must act.
const LITTLE_MEMORY: &str = "it has too little memory";

#[derive(Debug)]
pub enum Message {
    Check,
}

#[derive(Clone)]
pub struct Arguments {
    pub cluster: Cluster,
    pub blocks: Arc<Blocks>,
    pub readiness: Arc<Readiness>,
    /// The ring that this node receives for; `None` if it does not take writes.
    pub hashring: Option<String>,
    /// The routes that this node's file asks for.
    pub hashrings_file: Arc<HashringsFile>,
}

pub(crate) struct MembershipState {
    arguments: Arguments,
    last: Option<String>,
    epoch: u64,
    live: Arc<BTreeSet<NodeId>>,
    /// Whether the node was ready once. From then on a silent voter does not make it unready: only
    /// a rollout must wait for voters.
    has_been_ready: bool,
    /// Since when its hashring has needed this node.
    needed_since: Option<Instant>,
}

pub(crate) struct MembershipActor;

impl Actor for MembershipActor {
    type Msg = Message;
    type State = MembershipState;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: Arguments,
    ) -> Result<MembershipState, ActorProcessingErr> {
        myself.send_after(CHECK_INTERVAL, || Message::Check);
        let last = Some(String::new());
        Ok(MembershipState {
            arguments,
            last,
            epoch: 0,
            live: Arc::default(),
            has_been_ready: false,
            needed_since: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        Message::Check: Message,
        state: &mut MembershipState,
    ) -> Result<(), ActorProcessingErr> {
        state.check();
        myself.send_after(CHECK_INTERVAL, || Message::Check);
        Ok(())
    }
}

/// The reason of a node that has no lease, with its likely cause.
fn without_lease(cluster: &Cluster, state: &ClusterState) -> String {
    let status = cluster.status();
    let own = state.members.get(&cluster.node_id());
    if cluster.lease().is_suspended() {
        return SUSPENDED.to_owned();
    }
    if cluster.lease().is_granted() && state.is_complete() && !state.is_supported() {
        return why_outdated(state.version);
    }
    if let Some(why) = cluster.why_stray() {
        return why;
    }
    let unreachable = cluster.health().unreachable();
    let links = match unreachable.is_empty() {
        true => String::new(),
        false => format!("; it cannot reach {}", unreachable.join(", ")),
    };
    let hint = match status.is_log_recovering {
        true => "; the Raft log is damaged, a leader has to send again what it lost",
        false if own.is_some_and(|own| own.state == MemberState::Leaving) => {
            "; it was drained, so this is normal for some seconds before its removal"
        }
        false if state.cluster_id.is_some() => {
            "; if the other nodes have new addresses, restart it with them in --cluster.seeds; if \
             most voters are gone for good, see `granary cluster recover`"
        }
        false => "",
    };
    if cluster.lease().is_granted() && !state.is_complete() {
        return "not all nodes that founded the cluster have registered yet".to_owned();
    }
    if status.cluster_id.is_none() && !status.message.is_empty() {
        return format!("no lease from a leader yet (discovering): {}", status.message);
    }
    format!("no lease from a leader yet ({}){links}{hint}", status.phase.as_str())
}

/// Why a node that hears the leader does not serve. Version 0 is also that of a new cluster.
fn why_outdated(version: u32) -> String {
    let when = match version {
        0 => "the nodes agree on their version in a moment. If that lasts, some",
        _ => "some nodes are down, and are waited for 30 s, or they",
    };
    format!(
        "{when} run a release before 0.7.0 (cluster state version {version}). Update all nodes to \
         0.7.0 first, or stop them all and start them with this release"
    )
}

/// Why the cluster may lose no other disk yet, as far as it concerns this node: it does not take
/// part yet, or the node that it replaces is not removed yet. A rollout must wait for both.
fn unfinished_step(cluster: &Cluster) -> Option<String> {
    let state = cluster.state();
    let id = cluster.node_id();
    let Some(member) = state.members.get(&id) else {
        return Some("the cluster has not registered this node yet".to_owned());
    };
    match member.state {
        MemberState::Active => {}
        MemberState::Joining => {
            return Some("it joins: it takes writes as soon as all nodes know it".to_owned());
        }
        MemberState::Leaving => {
            let until = if cluster.has_bucket() {
                "its blocks are in the bucket"
            } else {
                "its samples have expired, since there is no bucket"
            };
            return Some(format!(
                "it was drained: it is removed once {until}; `granary ring undrain {}` cancels that",
                member.name
            ));
        }
        MemberState::Lost => {
            return Some("the cluster took its disk for lost; it joins again".to_owned());
        }
    }
    let older = state.members.iter().find(|(other, _)| state.replaces(id, **other));
    let (old, replaced) = older?;
    if journal::planted!("ready-before-flush") {
        return None;
    }
    let name = &member.name;
    let is_live = cluster.lease().live().contains(old);
    match replaced.state {
        MemberState::Lost if !cluster.has_bucket() => None,
        MemberState::Lost => Some(format!(
            "node {old}, which had the name {name:?} before, is lost; the other nodes upload what \
             they have, and until then the cluster may lose no other disk"
        )),
        _ if is_live => Some(format!(
            "node {old} has the name {name:?} (--node.name), too. Two nodes that run need two names"
        )),
        _ => Some(format!(
            "node {old}, which had the name {name:?} before, does not answer and is not replaced \
             yet. If that lasts, its hashring may have lost samples: `granary ring remove {old}` \
             says that its disk is gone"
        )),
    }
}

/// A node is held back only while others serve its clients, so a single node and a whole cluster
/// still start. A release is final, so a moment in which a peer has no lease must not cause it.
fn may_hold(cover: Cover, needed_since: &mut Option<Instant>) -> bool {
    if cover == Cover::Partial {
        return needed_since.get_or_insert_with(Instant::now).elapsed() < NEEDED_MIN;
    }
    *needed_since = None;
    cover == Cover::Full
}

fn lack_of_memory(head: MemoryUse) -> String {
    format!(
        "{LITTLE_MEMORY}: its series fill --head.bytes-max={} to {}%, and that defaults \
         to half of the memory limit. Raise the limit",
        size_text(head.bytes_max),
        head.percent()
    )
}

impl MembershipState {
    fn check(&mut self) {
        if self.arguments.readiness.is_stopping() {
            return;
        }
        let obstacle = self.obstacle().or_else(|| self.hold());
        self.arguments.cluster.report_readiness(obstacle.is_none());
        match &obstacle {
            None => {
                self.has_been_ready = true;
                self.arguments.readiness.set_ready();
            }
            Some(reason) => self.arguments.readiness.set_unready(reason),
        }
        if obstacle != self.last {
            match &obstacle {
                None => tracing::info!("ready"),
                Some(reason) if reason.starts_with(LITTLE_MEMORY) => {
                    tracing::error!(reason, "not ready");
                }
                Some(reason) => tracing::info!(reason, "not ready"),
            }
            self.last = obstacle;
        }
        self.report_epoch();
        self.report_liveness();
    }

    /// What keeps this node from serving, if anything.
    fn obstacle(&self) -> Option<String> {
        let cluster = &self.arguments.cluster;
        // Read first, so that a removal during this check does not look like a lost majority.
        let state = cluster.state();
        if cluster.has_left() {
            return Some("it was drained and has left the cluster: stop it".to_owned());
        }
        let lease = cluster.lease();
        if !lease.valid() {
            return Some(without_lease(cluster, &state));
        }
        let health = cluster.health();
        if lease.is_clock_skewed() {
            let own = "this node's clock is more than 30 s off the cluster's";
            let of_all = health.why_time_is_uncertain();
            return Some(of_all.map_or_else(|| own.to_owned(), |why| format!("{own}; {why}")));
        }
        if let Some(reason) = health.why_cut_off() {
            return Some(reason);
        }
        if let Some(reason) = unfinished_step(cluster) {
            return Some(reason);
        }
        // This node may replace a lost one that had another name.
        if !self.has_been_ready
            && let Some(voter) = cluster.silent_voter()
        {
            return Some(format!(
                "node {voter} votes and does not answer; another node takes over its vote in half \
                 a minute, and until then the cluster may lose no other"
            ));
        }
        if !self.has_been_ready && cluster.lacks_voters() {
            let text = "one node votes alone; it gets company in a moment, and until then the \
                        cluster may not lose it";
            return Some(text.to_owned());
        }
        if !self.has_been_ready
            && let Some(pair) = cluster.elected_pairs().first()
        {
            return Some(why_elected(pair.tenant()));
        }
        // A running node stays ready, so that a bucket can be added by a rolling restart.
        if !self.has_been_ready
            && let Some(reason) = super::settings::obstacle(cluster, &self.arguments.blocks)
        {
            return Some(reason);
        }
        if !self.has_been_ready
            && let Some(reason) = super::routes::obstacle(cluster, &self.arguments.hashrings_file)
        {
            return Some(reason);
        }
        let listings = self.arguments.blocks.shipping().map(|shipping| shipping.listings());
        let obstacle = if self.has_been_ready { Listings::why_behind } else { Listings::obstacle };
        if let Some(reason) = listings.and_then(obstacle) {
            return Some(reason);
        }
        let state = cluster.state();
        let ring = self.arguments.hashring.as_ref()?;
        let table = state.hashrings.get(ring).is_some_and(|r| r.has_table());
        (!table).then(|| format!("hashring {ring:?} has no shard table yet"))
    }

    /// Why a node that could serve must not let a rollout stop the next one yet.
    fn hold(&mut self) -> Option<String> {
        let Arguments { cluster, readiness, .. } = &self.arguments;
        if self.has_been_ready || !may_hold(cluster.health().cover(), &mut self.needed_since) {
            return None;
        }
        readiness.tight_head().map(lack_of_memory).or_else(|| cluster.why_unreached())
    }

    fn report_liveness(&mut self) {
        let live = self.arguments.cluster.lease().live();
        if live == self.live {
            return;
        }
        let state = self.arguments.cluster.state();
        for id in self.live.symmetric_difference(&live) {
            let member = state.members.get(id);
            let name = member.map_or("?", |member| member.name.as_str());
            match live.contains(id) {
                true => tracing::info!(node = %id, name, "a member of the cluster is up"),
                false if member.is_none() => tracing::info!(node = %id, "a member was removed"),
                false => tracing::warn!(node = %id, name, "a member of the cluster is down"),
            }
        }
        self.live = live;
    }

    fn report_epoch(&mut self) {
        let Some(name) = &self.arguments.hashring else { return };
        let state = self.arguments.cluster.state();
        let Some(ring) = state.hashrings.get(name) else { return };
        if ring.epoch.0 != self.epoch {
            self.epoch = ring.epoch.0;
            let epoch = ring.epoch.0;
            let nodes = ring.nodes.len();
            tracing::info!(hashring = name, epoch, nodes, "hashring has a new table");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_without_ready_peers_or_when_the_node_is_needed_for_long() {
        // Every 5 s the cover is full, partial or none, and the node is held (`x`) or not.
        for (covers, expected) in [("n", "."), ("fppfpppf", "xxxxxxxx"), ("pppp", "xxx.")] {
            let mut needed_since = None;
            let mut held = String::new();
            for letter in covers.chars() {
                let cover = [Cover::Full, Cover::Partial, Cover::None]["fpn".find(letter).unwrap()];
                held.push(if may_hold(cover, &mut needed_since) { 'x' } else { '.' });
                tokio::time::advance(Duration::from_secs(5)).await;
            }
            assert_eq!(held, expected, "{covers}");
        }
    }
}
