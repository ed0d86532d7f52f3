//! The leader's steps, played against the agreed state.

use proto::{ClusterId, Incarnation};

use super::*;
use crate::state::{
    Answer, DEFAULT_HASHRING, HashringSpec, Registration, Role, SHARDS_DEFAULT, Secret, VERSION,
};

mod losses;
mod moves;
mod versions;
mod zones;

const RETENTION_MS: i64 = 1_000;
const AHEAD_MS: i64 = 10;

fn registration(hashring: &str, id: u64, name: &str, ack_copies: u32) -> Registration {
    Registration {
        id: NodeId(id),
        name: name.to_owned(),
        address: format!("{name}:1"),
        http_address: None,
        zone: String::new(),
        roles: Role::all(),
        hashring: HashringSpec {
            name: hashring.to_owned(),
            replication_factor: ack_copies,
            ack_copies: Some(ack_copies),
            shards: SHARDS_DEFAULT,
        },
        incarnation: Incarnation(1),
    }
}

/// Three nodes with W copies; the ring is in use.
pub(crate) fn state_with_copies(ack_copies: u32) -> ClusterState {
    Play::new(ack_copies).state
}

/// A cluster whose nodes know, have listed and have uploaded everything, unless a test says
/// otherwise.
struct Play {
    state: ClusterState,
    index: u64,
    silence: Silence,
    vote: BTreeSet<NodeId>,
    keeping: Keeping,
    now_ms: i64,
    /// Nodes that apply and list nothing from this entry on, and have leases.
    stuck_at: Option<u64>,
    /// Nodes that have answered this leader.
    answered: BTreeSet<NodeId>,
}

impl Play {
    /// Three nodes with W copies; the ring is in use.
    fn new(ack_copies: u32) -> Play {
        let mut play = Play::founded(&[1, 2, 3]);
        for id in 1..=3 {
            play.register(id, &format!("node-{id}"), ack_copies);
        }
        play.apply(Command::MarkRingUsed { hashring: DEFAULT_HASHRING.to_owned() });
        assert_eq!(play.steps(), ["OpenRing"]);
        play
    }

    fn founded(founders: &[u64]) -> Play {
        let mut play = Play {
            state: ClusterState::default(),
            index: 0,
            silence: Silence::default(),
            vote: BTreeSet::new(),
            keeping: Keeping {
                retention_ms: RETENTION_MS,
                late_ms: 0,
                ahead_ms: AHEAD_MS,
                has_bucket: true,
            },
            now_ms: 5_000,
            stuck_at: None,
            answered: BTreeSet::new(),
        };
        let unshipped = play.keeping.unshipped(0);
        play.apply(Command::RaiseVersion { version: VERSION, unshipped });
        play.apply(Command::Found {
            cluster_id: Some(ClusterId(1)),
            cluster_seed: Secret(1),
            founders: founders.iter().copied().map(NodeId).collect(),
        });
        play
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        assert_eq!(self.state.apply(self.index, &command), Answer::Done, "{command}");
    }

    fn register(&mut self, id: u64, name: &str, ack_copies: u32) {
        self.register_in(DEFAULT_HASHRING, id, name, ack_copies);
    }

    fn register_in(&mut self, hashring: &str, id: u64, name: &str, ack_copies: u32) {
        self.apply(Command::RegisterMember(registration(hashring, id, name, ack_copies)));
    }

    fn set_copies(&mut self, replication_factor: u32) {
        let hashring = DEFAULT_HASHRING.to_owned();
        let time_ms = self.now_ms;
        self.apply(Command::SetCopies { hashring, replication_factor, time_ms });
    }

    /// A node reports that it lacks samples.
    fn damage(&mut self, id: u64) {
        let unshipped = self.keeping.unshipped(self.now_ms);
        self.apply(Command::Damaged { node: NodeId(id), unshipped });
    }

    /// From now on only these nodes answer.
    fn live(&mut self, ids: &[u64]) {
        let live: BTreeSet<NodeId> = ids.iter().copied().map(NodeId).collect();
        self.answered.extend(&live);
        let nodes = self.state.members.keys().copied().collect();
        self.silence.update(&nodes, Some(&live));
    }

    fn next(&self) -> Option<Command> {
        self.with_known(|known| known.next())
    }

    fn with_known<T>(&self, decide: impl FnOnce(&Known) -> T) -> T {
        let reached = self.stuck_at.unwrap_or(self.index);
        let silent = self.state.members.keys().filter(|id| self.silence.of(**id).is_some());
        let progress = Progress {
            applied: reached,
            listed: reached,
            listed_least: None,
            unaware: BTreeSet::new(),
            without_lease: silent.copied().collect(),
            versions: self.answered.iter().map(|id| (*id, VERSION)).collect(),
        };
        let known = Known {
            state: &self.state,
            progress: &progress,
            silence: &self.silence,
            outages: &Outages::default(),
            vote: &self.vote,
            now_ms: self.now_ms,
            replace_after: Duration::from_secs(600),
            keeping: self.keeping,
        };
        decide(&known)
    }

    /// Applies steps until none is due; returns their names.
    fn steps(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        while let Some(command) = self.next() {
            let name = match &command {
                Command::Step { node, to, .. } => format!("{} {}", node.0, to.as_str()),
                Command::Remove { node, .. } => format!("{} removed", node.0),
                Command::Flush { node } => format!("flush for {}", node.0),
                other => format!("{other:?}").split(' ').next().unwrap_or_default().to_owned(),
            };
            steps.push(name);
            self.apply(command);
            assert!(steps.len() < 20, "the steps never end: {steps:?}");
        }
        steps
    }

    /// These nodes report that they have uploaded what they had.
    fn report(&mut self, ids: &[u64]) {
        for node in ids.iter().copied().map(NodeId) {
            let flush = self.state.flush_wanted(node).expect("a flush is wanted");
            self.apply(Command::Flushed { node, flush });
        }
    }

    fn members(&self) -> Vec<u64> {
        self.state.members.keys().map(|id| id.0).collect()
    }

    fn ring(&self) -> &crate::state::Hashring {
        &self.state.hashrings[DEFAULT_HASHRING]
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_disk_heals_once_an_empty_node_has_its_name() {
    let mut play = Play::new(2);
    play.live(&[1, 2]);
    assert!(play.steps().is_empty(), "it may come back");
    play.register(4, "node-3", 2);
    play.live(&[1, 2, 4]);
    assert_eq!(play.steps(), ["3 lost", "flush for 3", "4 active"]);
    let owners: BTreeSet<NodeId> = play.ring().shards.iter().flatten().copied().collect();
    assert_eq!(owners, [1, 2, 4].map(NodeId).into());
    play.report(&[1, 2]);
    assert!(play.steps().is_empty(), "node 4 takes writes, too");
    play.report(&[4]);
    assert_eq!(play.steps(), ["3 removed"]);
    assert_eq!(play.members(), [1, 2, 4]);
    assert_eq!(play.ring().removed_ms, [play.now_ms + AHEAD_MS]);
    assert_eq!(play.ring().loss, None);
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_lost_before_the_node_that_replaces_it_takes_writes() {
    let mut play = Play::new(2);
    play.register(0, "node-3", 2);
    play.live(&[0, 1, 2, 3]);
    assert!(play.steps().is_empty(), "node 3 may have ended just now");
    play.live(&[0, 1, 2]);
    assert_eq!(play.steps(), ["3 lost", "0 active", "flush for 3"]);
    play.damage(0);
    assert_eq!(play.ring().loss, None, "no sample was on both 0 and 3");
}

#[tokio::test(start_paused = true)]
async fn two_nodes_may_have_one_name() {
    let mut play = Play::new(2);
    play.register(4, "node-3", 2);
    play.live(&[1, 2, 3, 4]);
    assert!(play.steps().is_empty());
    tokio::time::advance(Duration::from_secs(11)).await;
    assert_eq!(play.steps(), ["4 active"]);
}

#[tokio::test(start_paused = true)]
async fn each_step_waits_until_all_nodes_with_a_lease_know_the_last_one() {
    let mut play = Play::new(2);
    play.register(4, "node-3", 2);
    play.live(&[1, 2, 4]);
    play.stuck_at = Some(play.index - 1);
    assert_eq!(play.steps(), ["3 lost"], "4 must be asked by all before it takes writes");
    play.stuck_at = Some(play.index - 1);
    assert_eq!(play.steps(), ["4 active"]);
    play.stuck_at = None;
    assert_eq!(play.steps(), ["flush for 3"]);
    play.report(&[1, 2, 4]);
    play.stuck_at = Some(play.index - 1);
    assert!(play.steps().is_empty(), "a node has not listed the last blocks");
    play.stuck_at = None;
    play.vote = [3].map(NodeId).into();
    assert!(play.steps().is_empty(), "it still votes");
    play.vote.clear();
    assert_eq!(play.steps(), ["3 removed"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_answers_again_joins_again() {
    let mut play = Play::new(2);
    play.live(&[1, 2]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert_eq!(play.steps(), ["3 lost", "flush for 3"]);
    play.live(&[1, 2, 3]);
    play.answered.remove(&NodeId(3));
    assert!(play.steps().is_empty(), "a new leader has not heard of it yet");
    play.live(&[1, 2, 3]);
    assert_eq!(play.steps(), ["3 joining", "3 active"]);
    assert_eq!(play.state.flush_wanted(NodeId(1)), None);
}

#[tokio::test(start_paused = true)]
async fn of_more_disks_than_may_be_lost_an_operator_decides() {
    let mut play = Play::new(2);
    play.live(&[1]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert!(play.steps().is_empty(), "2 and 3 may have the only copies of a sample");
    for node in [2, 3].map(NodeId) {
        let unshipped = play.keeping.unshipped(play.now_ms);
        let to = MemberState::Lost;
        let time_ms = play.now_ms;
        play.apply(Command::Step { node, from: MemberState::Active, to, time_ms, unshipped });
    }
    let loss = play.ring().loss.clone().expect("both copies may be gone");
    assert_eq!(loss.nodes, ["node-2", "node-3"].map(str::to_owned).into());
    assert_eq!(loss.times.from_ms, play.now_ms - RETENTION_MS);
    assert_eq!(play.steps(), ["flush for 2", "flush for 3"]);
    play.report(&[1]);
    assert_eq!(play.steps(), ["2 removed", "3 removed"]);
    play.apply(Command::AcceptLoss { hashring: DEFAULT_HASHRING.to_owned() });
    assert_eq!(play.ring().loss, None);
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_may_be_lost_while_it_joins() {
    let mut play = Play::new(2);
    play.register(4, "node-3", 2);
    play.live(&[1, 2]);
    play.register(5, "node-3", 2);
    play.live(&[1, 2, 5]);
    let steps = play.steps();
    assert_eq!(steps, ["3 lost", "flush for 3", "4 lost", "4 removed", "5 active"]);
    assert_eq!(play.ring().loss, None);
}

#[tokio::test(start_paused = true)]
async fn a_replacement_may_be_lost_before_the_first_disk_has_healed() {
    let mut play = Play::new(2);
    play.register(4, "node-3", 2);
    play.live(&[1, 2, 4]);
    assert_eq!(play.steps(), ["3 lost", "flush for 3", "4 active"]);
    play.register(5, "node-3", 2);
    play.live(&[1, 2, 5]);
    assert_eq!(play.steps(), ["4 lost", "flush for 4", "5 active"]);
    play.report(&[1, 2, 5]);
    assert_eq!(play.steps(), ["3 removed", "4 removed"]);
    assert_eq!(play.ring().loss, None, "no sample was on both 3 and 4");
}

#[tokio::test(start_paused = true)]
async fn without_a_bucket_a_lost_node_stays_as_long_as_its_samples() {
    let mut play = Play::new(2);
    play.keeping.has_bucket = false;
    play.live(&[1, 2]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert_eq!(play.steps(), ["3 lost"]);
    play.now_ms += RETENTION_MS;
    assert_eq!(play.steps(), ["3 removed"]);
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_uploads_only_its_own_samples() {
    let mut play = Play::new(2);
    let unshipped = play.keeping.unshipped(play.now_ms);
    let (from, to) = (MemberState::Active, MemberState::Leaving);
    let time_ms = play.now_ms;
    play.apply(Command::Step { node: NodeId(3), from, to, time_ms, unshipped });
    assert!(!play.ring().shards.iter().flatten().any(|owner| *owner == NodeId(3)));
    assert_eq!(play.steps(), ["flush for 3"]);
    assert_eq!([1, 2].map(|id| play.state.flush_wanted(NodeId(id))), [None, None]);
    play.report(&[3]);
    assert!(play.steps().is_empty(), "it still has a lease");
    play.live(&[1, 2]);
    assert_eq!(play.steps(), ["3 removed"]);
}

#[tokio::test(start_paused = true)]
async fn damage_heals_once_all_others_have_uploaded() {
    let mut play = Play::new(2);
    play.damage(1);
    assert_eq!(play.state.members[&NodeId(1)].state_name(), "damaged");
    assert_eq!(play.steps(), ["flush for 1"]);
    assert_eq!(play.state.flush_wanted(NodeId(1)), None);
    play.report(&[2]);
    assert!(play.steps().is_empty(), "node 3 may have what node 1 lacks");
    play.damage(1);
    assert_eq!(play.steps(), ["flush for 1"], "the last flush may lack what is damaged now");
    play.report(&[2, 3]);
    play.stuck_at = Some(play.index - 1);
    assert!(play.steps().is_empty(), "a node has not listed the last blocks");
    play.stuck_at = None;
    assert_eq!(play.steps(), ["Healed"]);
    assert_eq!(play.state.members[&NodeId(1)].state_name(), "active");
    assert_eq!(play.ring().loss, None);
}

#[tokio::test(start_paused = true)]
async fn damage_beside_a_lost_disk_is_a_loss() {
    let mut play = Play::new(2);
    play.live(&[1, 2]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert_eq!(play.steps(), ["3 lost", "flush for 3"]);
    play.damage(1);
    let loss = play.ring().loss.clone().expect("1 and 3 may have had the only copies");
    assert_eq!(loss.nodes, ["node-1", "node-3"].map(str::to_owned).into());
    play.report(&[1, 2]);
    assert_eq!(play.steps(), ["flush for 1", "3 removed"]);
    play.report(&[2]);
    assert_eq!(play.steps(), ["Healed"]);
}

#[tokio::test(start_paused = true)]
async fn damage_of_the_node_that_replaces_a_lost_one_is_no_loss() {
    let mut play = Play::new(2);
    play.live(&[1, 2]);
    play.register(4, "node-3", 2);
    play.live(&[1, 2, 4]);
    assert_eq!(play.steps(), ["3 lost", "flush for 3", "4 active"]);
    play.damage(4);
    assert_eq!(play.ring().loss, None, "no sample was on both 3 and 4");
    play.damage(2);
    assert!(play.ring().loss.is_some());
}

#[tokio::test(start_paused = true)]
async fn beside_a_damaged_disk_an_operator_decides_which_one_is_lost() {
    let mut play = Play::new(2);
    play.damage(1);
    play.live(&[1, 2]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert_eq!(play.steps(), ["flush for 1"], "3 may have what 1 lacks");
    play.report(&[2]);
    play.live(&[1, 2, 3]);
    play.report(&[3]);
    assert_eq!(play.steps(), ["Healed"]);
}

#[tokio::test(start_paused = true)]
async fn for_a_damaged_node_that_leaves_all_upload() {
    let mut play = Play::new(2);
    play.damage(3);
    let unshipped = play.keeping.unshipped(play.now_ms);
    let (from, to) = (MemberState::Active, MemberState::Leaving);
    let time_ms = play.now_ms;
    play.apply(Command::Step { node: NodeId(3), from, to, time_ms, unshipped });
    assert_eq!(play.steps(), ["flush for 3"]);
    play.report(&[1, 2, 3]);
    play.live(&[1, 2]);
    assert_eq!(play.steps(), ["3 removed"]);
}

#[tokio::test(start_paused = true)]
async fn more_copies_count_once_the_bucket_has_what_has_fewer() {
    let mut play = Play::new(2);
    for id in 4..=5 {
        play.register(id, &format!("node-{id}"), 2);
    }
    play.live(&[1, 2, 3, 4, 5]);
    assert_eq!(play.steps(), ["4 active", "5 active"]);
    play.set_copies(5);
    assert_eq!((play.ring().write_copies(), play.ring().read_copies()), (3, 2));
    assert!(play.ring().shards.iter().all(|owners| owners.len() == 5));
    play.stuck_at = Some(play.index - 1);
    assert!(play.steps().is_empty(), "a node may still acknowledge with two copies");
    play.stuck_at = None;
    assert_eq!(play.steps(), ["FlushRing"]);
    play.report(&[1, 2, 3, 4]);
    assert!(play.steps().is_empty(), "node 5 has not uploaded");
    play.report(&[5]);
    assert_eq!(play.steps(), ["SettleCopies"]);
    assert_eq!((play.ring().write_copies(), play.ring().read_copies()), (3, 3));
    assert_eq!(play.ring().removed_ms, [play.now_ms + AHEAD_MS]);
}

#[tokio::test(start_paused = true)]
async fn fewer_copies_are_enough_once_no_query_relies_on_more() {
    let mut play = Play::new(2);
    play.set_copies(1);
    assert_eq!((play.ring().write_copies(), play.ring().read_copies()), (2, 1));
    play.stuck_at = Some(play.index - 1);
    assert!(play.steps().is_empty(), "a node may still rely on two copies");
    play.stuck_at = None;
    assert_eq!(play.steps(), ["SettleCopies"]);
    assert_eq!((play.ring().write_copies(), play.ring().read_copies()), (1, 1));
    assert!(play.ring().removed_ms.is_empty());
    let five = Command::SetCopies {
        hashring: DEFAULT_HASHRING.to_owned(),
        replication_factor: 5,
        time_ms: 0,
    };
    assert!(matches!(play.state.apply(99, &five), Answer::Refused(why) if why.contains("3 nodes")));
}

#[tokio::test(start_paused = true)]
async fn three_copies_instead_of_two_change_only_the_table() {
    let mut play = Play::new(2);
    let epoch = play.ring().epoch;
    play.set_copies(3);
    assert!(play.steps().is_empty(), "an ack needs two copies of two and of three");
    assert!(play.ring().epoch > epoch && play.ring().shards.iter().all(|o| o.len() == 3));
    play.set_copies(2);
    assert!(play.ring().shards.iter().all(|owners| owners.len() == 2));
}

#[tokio::test(start_paused = true)]
async fn a_ring_goes_after_its_last_node() {
    let mut play = Play::new(2);
    let name = "h";
    play.register_in(name, 4, "node-4", 1);
    play.apply(Command::RouteTenant { tenant: "a".to_owned(), hashring: name.to_owned() });
    play.apply(Command::MarkRingUsed { hashring: name.to_owned() });
    play.live(&[1, 2, 3]);
    tokio::time::advance(Duration::from_secs(601)).await;
    assert_eq!(play.steps(), ["OpenRing", "SettleMoves"], "its one node has the only copies");
    let (from, to) = (MemberState::Active, MemberState::Leaving);
    let unshipped = play.keeping.unshipped(play.now_ms);
    let time_ms = play.now_ms;
    play.live(&[1, 2, 3, 4]);
    let step = Command::Step { node: NodeId(4), from, to, time_ms, unshipped };
    assert!(matches!(play.state.apply(99, &step), Answer::Refused(_)), "a tenant is routed to it");
    play.apply(Command::Unroute { tenant: "a".to_owned() });
    play.apply(step);
    assert_eq!(play.steps(), ["flush for 4", "SettleMoves"]);
    play.report(&[4]);
    play.live(&[1, 2, 3]);
    assert_eq!(play.steps(), ["4 removed"]);
    play.now_ms += RETENTION_MS + AHEAD_MS + 1;
    play.state.version = 1;
    assert_eq!(play.next(), None, "a node of an earlier build could not read it");
    play.state.version = VERSION;
    assert_eq!(play.steps(), ["RemoveRing"]);
    assert!(!play.state.hashrings.contains_key(name));
}
