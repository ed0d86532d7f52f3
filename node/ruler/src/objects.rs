//! Keeps the cluster's rule groups equal to the PrometheusRule objects of Kubernetes. One node does
//! that, with the commands of the ruler API, so the last valid version of each object is Raft state
//! and needs no API server. See ADR 0071.
//!
//! `watching` follows the objects, `object` reads each, `plan` decides what changes, and `events`
//! tells the authors.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Answer, ClusterState, Command};
use env::{Kubernetes, LoadedFiles};
use parking_lot::Mutex;
use proto::{NodeId, TenantName};
use read::TenantScope;
use tokio::time::{Instant, sleep, timeout};

use self::events::Told;
use self::object::Objects;
use self::plan::{ObjectChanges, Refusals};
use self::watcher::Watched;
use super::Ruler;

mod events;
mod object;
mod plan;
mod watcher;

pub use super::definition::is_of_object;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A duty begins after it has been this node's for so long: a new leader needs a few heartbeats to
/// learn the settings of the others.
const SETTLE: Duration = Duration::from_secs(5);
/// After this long, an object that the cluster has refused is proposed again.
const RETRY_REFUSED: Duration = Duration::from_secs(60);
const EVENT_TIME_MAX: Duration = Duration::from_secs(10);
/// Most objects whose errors one response names.
const WARNINGS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    None,
    Follow,
    /// No member reads objects any more, so their groups go.
    Remove,
    /// The same, unless a member that is down reads them.
    Wait,
}

/// What this node knows of the objects while it follows them.
#[derive(Default)]
pub(super) struct ObjectsView {
    watched: Mutex<Watched>,
    /// `None` until the first complete list was compared with the cluster's groups.
    refusals: Mutex<Option<Refusals>>,
}

/// A member as the choice of duties sees it.
struct Candidate {
    id: NodeId,
    is_live: bool,
    is_ready: bool,
    /// The hash of its settings, if it reads objects.
    settings: Option<String>,
}

fn has_groups(state: &ClusterState) -> bool {
    state.rules.tenants.values().flat_map(|groups| groups.keys()).any(|it| is_of_object(it))
}

/// While the settings differ, as in a rollout, those of most live readers count.
fn duty_of(own: NodeId, members: &[Candidate]) -> Duty {
    let readers = Vec::from_iter(members.iter().filter(|it| it.is_live && it.settings.is_some()));
    if readers.is_empty() {
        let is_first = members.iter().find(|it| it.is_ready).is_some_and(|it| it.id == own);
        let is_certain = members.iter().all(|it| it.is_live);
        let duty = if is_certain { Duty::Remove } else { Duty::Wait };
        return if is_first { duty } else { Duty::None };
    }
    let first = readers.iter().find(|one| {
        let agreeing = readers.iter().filter(|other| other.settings == one.settings);
        one.is_ready && 2 * agreeing.count() > readers.len()
    });
    if first.is_some_and(|it| it.id == own) { Duty::Follow } else { Duty::None }
}

impl Ruler {
    pub(super) async fn keep_objects(&self) {
        loop {
            sleep(CHECK_EVERY).await;
            let duty = self.duty();
            let work = async {
                sleep(SETTLE).await;
                match (duty, &self.kubernetes) {
                    (Duty::Follow, Some(api)) => self.follow_objects(&**api).await,
                    (Duty::Remove, None) => self.remove_objects().await,
                    _ => {}
                }
            };
            let change = async {
                while self.duty() == duty {
                    sleep(CHECK_EVERY).await;
                }
            };
            tokio::select! {
                biased;
                () = change => {}
                () = work => {}
            }
            *self.objects.watched.lock() = Watched::default();
            *self.objects.refusals.lock() = None;
        }
    }

    fn duty(&self) -> Duty {
        let state = self.cluster.state();
        if !state.is_supported() || (self.kubernetes.is_none() && !has_groups(&state)) {
            return Duty::None;
        }
        let live = self.cluster.lease().live();
        let ready = self.cluster.health().ready();
        let files = self.cluster.files();
        let members = state.members.keys().filter(|id| !state.is_lost(**id)).map(|id| Candidate {
            id: *id,
            is_live: live.contains(id),
            is_ready: ready.contains(id),
            settings: LoadedFiles::rule_objects_of(files.of(*id)),
        });
        duty_of(self.cluster.node_id(), &Vec::from_iter(members))
    }

    async fn follow_objects(&self, api: &dyn Kubernetes) {
        tracing::info!("this node follows the PrometheusRule objects");
        tokio::join!(
            watcher::follow(api, &self.objects_config, &self.objects.watched),
            self.keep_applying(),
            self.keep_telling(api),
        );
    }

    async fn remove_objects(&self) {
        let plan = self.plan(&self.cluster.state(), &Objects::new(), &Refusals::new());
        self.carry_out(plan.changes, &mut Refusals::new()).await;
    }

    async fn keep_applying(&self) {
        let mut refused = Refusals::new();
        let mut retried = Instant::now();
        // The state and the objects that had nothing to change.
        let mut settled = None;
        loop {
            sleep(CHECK_EVERY).await;
            // This also notices a change of the limits.
            if retried.elapsed() >= RETRY_REFUSED {
                refused.clear();
                retried = Instant::now();
                settled = None;
            }
            let (objects, changes) = self.objects.watched.lock().current();
            let seen = Some((self.cluster.applied(), changes));
            let Some(objects) = objects.filter(|_| settled != seen) else { continue };
            let state = self.cluster.state();
            if !self.objects.watched.lock().is_credible(has_groups(&state)) {
                continue;
            }
            let ObjectChanges { changes, mut refusals } = self.plan(&state, &objects, &refused);
            settled = seen.filter(|_| changes.is_empty());
            if self.carry_out(changes, &mut refused).await {
                refused.retain(|id, refusal| refusal.is_of(objects.get(id)));
                refusals.extend(refused.clone());
                *self.objects.refusals.lock() = Some(refusals);
            }
        }
    }

    fn plan(&self, state: &ClusterState, objects: &Objects, refused: &Refusals) -> ObjectChanges {
        plan::plan(state, objects, refused, &|tenant| self.env.limits.of_rules(tenant))
    }

    /// Returns whether the cluster has decided on all changes.
    async fn carry_out(&self, changes: Vec<plan::Change>, refused: &mut Refusals) -> bool {
        for change in changes {
            let Some(time_ms) = self.now_ms() else { return false };
            match self.propose_all(change.commands(time_ms)).await {
                Some(Answer::Done) => change.audit(),
                Some(Answer::Refused(why)) => refused.extend(change.refusal(why)),
                None => return false,
            }
        }
        true
    }

    async fn propose_all(&self, commands: Vec<Command>) -> Option<Answer> {
        for command in commands {
            if let refused @ Answer::Refused(_) = self.cluster.propose(command).await.ok()? {
                return Some(refused);
            }
        }
        Some(Answer::Done)
    }

    async fn keep_telling(&self, api: &dyn Kubernetes) {
        let mut told = Told::default();
        let mut pause = CHECK_EVERY;
        loop {
            sleep(std::mem::replace(&mut pause, CHECK_EVERY)).await;
            let Some(objects) = self.objects.watched.lock().current().0 else { continue };
            let due = self.objects.refusals.lock().as_ref().and_then(|it| told.next(&objects, it));
            let Some((event, time_ms)) = due.zip(self.now_ms()) else { continue };
            let posted =
                timeout(EVENT_TIME_MAX, api.post(&event.path(), event.json(time_ms))).await;
            let posted = posted.unwrap_or_else(|_| Err("no response in time".to_owned()));
            pause = told.record(event, posted);
        }
    }

    /// Each tenant with rules has a series, so that the first refusal is not the first sample.
    pub(super) fn show_objects(&self, state: &ClusterState) {
        let failing = self.objects.watched.lock().failure().map(|it| it.since.elapsed());
        let tenants = state.rules.tenants.keys().flat_map(|name| TenantName::new(name));
        let mut invalid = BTreeMap::from_iter(tenants.map(|tenant| (tenant, 0)));
        for refusal in self.objects.refusals.lock().iter().flat_map(Refusals::values) {
            *invalid.entry(refusal.tenant.clone()).or_default() += 1;
        }
        self.metrics.show_rule_objects(invalid, failing.unwrap_or_default());
    }

    /// Whether this node has `--rules.kubernetes`.
    pub fn reads_objects(&self) -> bool {
        self.kubernetes.is_some()
    }

    /// What only an operator can mend.
    fn operator_warnings(&self) -> Vec<String> {
        if self.duty() == Duty::Wait {
            let text = "no live node has --rules.kubernetes, but the groups of PrometheusRule \
                        objects stay until all members are up or removed";
            return vec![text.to_owned()];
        }
        let watched = self.objects.watched.lock();
        if let Some(failure) = watched.failure() {
            let node = &self.node_name;
            return vec![format!(
                "{node} cannot follow the PrometheusRule objects: {}",
                failure.why
            )];
        }
        let Some(objects) = watched.current().0 else { return Vec::new() };
        let empty = self
            .objects_config
            .named()
            .filter(|name| objects.keys().all(|it| it.namespace != *name));
        Vec::from_iter(empty.map(|name| {
            format!("--rules.kubernetes-namespace names {name}, which has no chosen PrometheusRule")
        }))
    }

    /// Why objects are not in effect.
    pub(super) fn object_warnings(&self, scope: &TenantScope) -> Vec<String> {
        let mut all =
            if *scope == TenantScope::All { self.operator_warnings() } else { Vec::new() };
        let refusals = self.objects.refusals.lock();
        let mut refusals = refusals.iter().flatten().filter(|(_, it)| scope.has(&it.tenant));
        let named = refusals.by_ref().take(WARNINGS_MAX);
        all.extend(named.map(|(id, it)| format!("the PrometheusRule {id} {}", it.describe())));
        let rest = refusals.count();
        all.extend((rest > 0).then(|| format!("{rest} more PrometheusRule objects are refused")));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_ready_node_with_the_settings_of_most_readers_has_the_duty() {
        // A letter is a node's settings, and `-` none. `?` marks it as unready, `!` as down.
        let table = [
            ("a a a", Some((0, Duty::Follow))),
            ("a? a! a", Some((2, Duty::Follow))),
            ("b a a", Some((1, Duty::Follow))),
            ("b a a!", None),
            ("- - a", Some((2, Duty::Follow))),
            ("- - a?", None),
            ("- - a!", Some((0, Duty::Wait))),
            ("-? - -", Some((1, Duty::Remove))),
        ];
        for (nodes, expected) in table {
            let members = Vec::from_iter(nodes.split(' ').zip(0..).map(|(node, id)| Candidate {
                id: NodeId(id),
                is_live: !node.ends_with('!'),
                is_ready: node.len() == 1,
                settings: (!node.starts_with('-')).then(|| node[..1].to_owned()),
            }));
            let duties = (0..3).map(|id| (id, duty_of(NodeId(id), &members)));
            let duties = Vec::from_iter(duties.filter(|(_, duty)| *duty != Duty::None));
            assert_eq!(duties, Vec::from_iter(expected), "{nodes}");
        }
    }
}
