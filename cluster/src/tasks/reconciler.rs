//! The leader names the cluster, decides which nodes follow Raft's log and which vote, and moves
//! members from state to state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::NodeId;
use tokio::time::Instant;

use crate::error::Result;
use crate::evaluators::Outages;
use crate::lease::heartbeats::Progress;
use crate::log_messages;
use crate::membership::Membership;
use crate::raft::Written;
use crate::state::{Answer, Change, ClusterState, Command, Member, MemberState, Role, Secret};
use crate::steps::Known;
use crate::voters::{self, Candidate, Fitness, Silence};

/// Time in which each node should list the bucket.
const LISTING_MAX: Duration = Duration::from_secs(60);

/// Makes a step twice in a heartbeat while this node leads.
pub async fn run(membership: Arc<Membership>) {
    let mut silence = Silence::default();
    let mut outages = Outages::default();
    let mut delay = Delay::default();
    loop {
        let state = membership.raft.state();
        let mut nodes = membership.raft.voters().all();
        nodes.extend(state.members.keys());
        let lease = &membership.lease;
        let live = lease.is_granted().then(|| lease.live());
        silence.update(&nodes, live.as_deref());
        outages.update(
            &state,
            |id| silence.of(id).is_some(),
            membership.health().unfit_for_rules(),
        );
        membership.reports.lock().unsteady = outages.unsteady();
        if membership.raft.leading().is_some() {
            step(&membership, &silence, &outages).await;
            delay.tell(&membership);
        }
        tokio::time::sleep(membership.options.timings.heartbeat / 2).await;
    }
}

/// How long a node has not listed the bucket although members wait for that.
#[derive(Debug, Default)]
struct Delay {
    since: Option<Instant>,
    is_told: bool,
}

impl Delay {
    /// Names the node once. It may be one without the settings of the bucket.
    fn tell(&mut self, membership: &Membership) {
        let progress = membership.progress();
        let ended = membership.raft.state().last_flush_ended();
        let late = progress.listed_least.filter(|_| ended > Some(progress.listed));
        let Some(node) = late else {
            *self = Delay::default();
            return;
        };
        let lasts = self.since.get_or_insert_with(Instant::now).elapsed();
        if lasts >= LISTING_MAX && !std::mem::replace(&mut self.is_told, true) {
            tracing::warn!(
                %node,
                "no node is removed or healed before this one has listed the bucket; check its \
                 --objstore.config"
            );
        }
    }
}

async fn step(membership: &Membership, silence: &Silence, outages: &Outages) {
    if membership.raft.state().cluster_id.is_none() {
        return found(membership).await;
    }
    let view = View::of(membership, silence, outages);
    if let Err(error) = view.correct(membership).await {
        tracing::info!(%error, "the members of the Raft group are not changed yet");
    }
}

async fn found(membership: &Membership) {
    let command = Command::Found {
        cluster_id: membership.identity.cluster_id(),
        cluster_seed: Secret(membership.draw()),
        founders: membership.identity.founders().into_iter().collect(),
    };
    if let Written::Unknown(why) = membership.raft.write(command).await {
        tracing::info!(why, "the cluster is not named yet");
    }
}

/// What the leader knows of all nodes in one step.
struct View<'a> {
    me: NodeId,
    state: Arc<ClusterState>,
    silence: &'a Silence,
    outages: &'a Outages,
    /// Whether the leader hears a quorum. Without one it does not know which nodes are silent.
    has_lease: bool,
    follow: BTreeSet<NodeId>,
    vote: BTreeSet<NodeId>,
    up_to_date: BTreeSet<NodeId>,
    progress: Arc<Progress>,
    withheld: BTreeSet<NodeId>,
    silent_max: Duration,
    replace_after: Duration,
}

impl View<'_> {
    fn of<'a>(membership: &Membership, silence: &'a Silence, outages: &'a Outages) -> View<'a> {
        let raft = &membership.raft;
        let state = raft.state();
        let progress = membership.progress();
        View {
            me: membership.node_id(),
            withheld: membership.withheld(&state, &progress),
            progress,
            state,
            silence,
            outages,
            has_lease: membership.lease.is_granted(),
            follow: raft.nodes().into_keys().collect(),
            vote: raft.voters().all(),
            up_to_date: raft.up_to_date(),
            silent_max: membership.options.timings.voter_silent_max,
            replace_after: membership.options.timings.replace_after,
        }
    }

    /// Makes the first change that is due; the next step makes the next one.
    async fn correct(&self, membership: &Membership) -> Result<()> {
        let raft = &membership.raft;
        for id in self.state.members.keys().filter(|id| self.should_follow(**id)) {
            let address = self.state.address_of(*id).unwrap_or_default();
            raft.add_learner(*id, address).await?;
            tracing::info!(node = %id, "{} now receives the Raft log", self.state.name_of(*id));
        }
        // Founders vote before they are registered, but they become candidates only then.
        if !self.has_lease || !self.state.is_complete() {
            return Ok(());
        }
        let wanted = voters::choose(&self.candidates());
        if let Some(command) = self.next_step(membership, &wanted) {
            tracing::info!("{}", log_messages::step(&self.state, &command));
            if let Written::Applied { answer: Answer::Done, .. } = raft.write(command).await {
                return Ok(());
            }
        }
        if !raft.voters().are(&wanted) && self.is_quorum_live(&wanted) {
            raft.set_voters(&wanted).await?;
            tracing::info!("the voters are now {}", log_messages::nodes(&self.state, &wanted));
            return Ok(());
        }
        let gone: BTreeSet<_> =
            self.follow.difference(&wanted).copied().filter(|id| self.is_gone(*id)).collect();
        if !gone.is_empty() {
            raft.remove_learners(&gone).await?;
            let nodes = log_messages::nodes(&self.state, &gone);
            tracing::info!("the Raft log is no longer sent to {nodes}");
        }
        Ok(())
    }

    /// Whether most of these nodes answer. Fewer could not agree on anything as the only voters.
    fn is_quorum_live(&self, voters: &BTreeSet<NodeId>) -> bool {
        voters.iter().filter(|id| !self.is_silent(**id)).count() > voters.len() / 2
    }

    fn is_silent(&self, id: NodeId) -> bool {
        self.silence.of(id).is_some()
    }

    /// A node that gets no log does not learn of a new leader, and so stays silent although it
    /// responds.
    fn is_unresponsive(&self, id: NodeId) -> bool {
        self.is_silent(id) && !self.progress.unaware.contains(&id)
    }

    /// Whether a node was removed, or is lost and does not answer. A lost node that answers again
    /// needs the log for its lease. A leader that leaves is gone once it does not vote any more:
    /// while it follows its own log, Raft lets it lead on.
    fn is_gone(&self, id: NodeId) -> bool {
        !self.state.members.contains_key(&id)
            || self.state.is_lost(id) && self.is_unresponsive(id)
            || id == self.me && self.withheld.contains(&id)
    }

    fn should_follow(&self, id: NodeId) -> bool {
        let is_gone = self.state.is_lost(id) && (self.is_unresponsive(id) || !self.has_lease)
            || id == self.me && self.withheld.contains(&id);
        !self.follow.contains(&id) && !is_gone
    }

    /// The next step of a member, or the next version of the agreed state.
    fn next_step(&self, membership: &Membership, wanted: &BTreeSet<NodeId>) -> Option<Change> {
        let now_ms = membership.lease.cluster_time_ms()?;
        let mut vote = self.vote.clone();
        vote.retain(|id| !(wanted.contains(id) && self.may_return(*id)));
        let known = Known {
            state: &self.state,
            progress: &self.progress,
            silence: self.silence,
            outages: self.outages,
            vote: &vote,
            now_ms,
            replace_after: self.replace_after,
            keeping: membership.expiring(&self.state, now_ms),
        };
        // A drained node of an earlier release follows the log for a moment, and would crash.
        let is_followed = self
            .follow
            .iter()
            .any(|id| !self.state.members.contains_key(id) && !self.is_silent(*id));
        let may_raise = !self.state.is_supported() || !is_followed;
        let step = known.next_version(self.silent_max).filter(|_| may_raise);
        let step = step.map(Change::from).or_else(|| known.next_raise());
        let step = step.or_else(|| known.next_end_of_terms());
        step.or_else(|| known.next().map(Change::from)).or_else(|| known.next_switch())
    }

    fn candidates(&self) -> Vec<Candidate> {
        let members = self.state.members.iter();
        let present = members.filter_map(|(id, member)| self.candidate(*id, member));
        let removed = self.vote.iter().filter(|id| self.may_return(**id));
        // Without the vote of a third member that is down, one node would vote alone.
        let down = self.follow.difference(&self.vote);
        let down = down.filter(|id| self.is_silent(**id) && self.state.has_lasting_disk(**id));
        present.chain(removed.chain(down).copied().map(Candidate::absent)).collect()
    }

    /// Whether a voter is removed, or about to be, only because it has been down for long. It keeps
    /// its vote while no other node can take it, so that its return can restore the quorum.
    fn may_return(&self, id: NodeId) -> bool {
        // All other nodes hand over their votes before they are removed.
        let Some(member) = self.state.members.get(&id) else { return true };
        member.state == MemberState::Lost
            && member.roles.contains(&Role::Receive)
            && self.withheld.contains(&id)
            && self.silence.of(id).is_some_and(|silent| silent >= self.replace_after)
            && !self.state.is_replaced(id)
    }

    /// The member as a candidate; `None` if it neither votes nor could.
    fn candidate(&self, id: NodeId, member: &Member) -> Option<Candidate> {
        let state = member.state;
        let votes = self.vote.contains(&id);
        let may_vote = matches!(state, MemberState::Joining | MemberState::Active);
        let could_vote = may_vote && !self.is_silent(id) && self.up_to_date.contains(&id);
        if !(votes || could_vote) || self.withheld.contains(&id) {
            return None;
        }
        let is_silent = self.silence.of(id).is_some_and(|silent| silent >= self.silent_max);
        let fitness = match state {
            MemberState::Lost => Fitness::Lost,
            MemberState::Joining | MemberState::Active | MemberState::Leaving if is_silent => {
                Fitness::Silent
            }
            MemberState::Joining | MemberState::Active | MemberState::Leaving => Fitness::Able,
        };
        let receives = member.roles.contains(&Role::Receive);
        Some(Candidate { id, zone: member.zone.clone(), receives, votes, fitness })
    }
}
