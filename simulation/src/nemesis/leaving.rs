//! Drains nodes: an operator removes a node, and later starts an empty one in its place.

use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use proto::NodeId;

use super::Nemesis;
use super::crashes::RESTART_MS;
use crate::arguments::Profile;
use crate::client;
use crate::fault::{Fault, Planned};
use crate::fleet::Fleet;
use crate::host::HTTP_PORT;
use crate::world::disk::CrashKind;
use crate::world::store::BucketFault;

/// How long the operator waits until a drain has begun, milliseconds.
const BEGINS_MS_MAX: i64 = 10_000;

/// How often another node misses the removal of the drained one, percent.
const MISSED_PERCENT: u64 = 50;

/// How long each turn of a bad disk takes.
const BAD_DISK: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(700), Duration::from_millis(2_000)];

/// A node that was asked to leave.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaving {
    node: NodeId,
    asked_ms: i64,
    pub(super) has_bad_disk: bool,
}

impl Nemesis {
    /// Asks a node to leave the cluster.
    pub(super) fn drain(&mut self, host: usize, fleet: &mut Fleet) {
        let Some(running) = fleet.hosts[host].running() else { return };
        let node = running.cluster.node_id();
        let name = fleet.hosts[host].name.clone();
        self.ask(&name, format!("/api/v1/granary/nodes/{node}/drain"), fleet);
        let has_accident = self.plan.profile == Profile::Changes;
        let has_bad_disk = has_accident && !self.random.percent(MISSED_PERCENT);
        let leaving = Leaving { node, asked_ms: self.now_ms, has_bad_disk };
        self.hosts.entry(host).or_default().leaving = Some(leaving);
        if has_bad_disk {
            // The operator drains it because its disk is bad, and another node is away meanwhile.
            fleet.hosts[host].slowness.set(self.random.pick(BAD_DISK));
            self.crash_beside(host);
        } else if has_accident {
            self.miss_removal((host + 1) % self.plan.hosts.len());
        }
    }

    /// Pauses a host until the drained node is removed. The bucket fails just before it is back,
    /// so it has only its old list.
    fn miss_removal(&mut self, host: usize) {
        let at_ms = self.now_ms + 1_000;
        let lasts_ms = self.random.between(30_000, 40_000);
        self.plan_fault(Planned { at_ms, lasts_ms, fault: Fault::Hold { host } });
        let fault = Fault::Bucket { how: BucketFault::Unreachable };
        self.plan_fault(Planned { at_ms: at_ms + lasts_ms - 100, lasts_ms: 15_000, fault });
    }

    /// Sends a request of the operator, a POST without a body.
    pub(super) fn ask(&mut self, host: &str, path: String, fleet: &mut Fleet) {
        let Ok(request) = Request::post(&path).body(Full::default()) else { return };
        let name = host.to_owned();
        let trace = self.trace.clone();
        self.requests += 1;
        fleet.sim.client(format!("operator-{}", self.requests), async move {
            let limit = Duration::from_secs(10);
            let answer = client::send(&name, HTTP_PORT, request, limit, &trace).await;
            trace.event(format!("{name}{path}: {:?}", answer.map(|answer| answer.status)));
            Ok(())
        });
    }

    /// A drain may begin after the operator has stopped waiting for its answer.
    fn notice_late_drain(&mut self, index: usize, fleet: &Fleet) {
        let Some(running) = fleet.hosts[index].running() else { return };
        let node = running.cluster.node_id();
        let state = running.cluster.state().members.get(&node).map(|member| member.state);
        if state == Some(cluster::MemberState::Leaving) {
            let leaving = Leaving { node, asked_ms: self.now_ms, has_bad_disk: false };
            self.hosts.entry(index).or_default().leaving.get_or_insert(leaving);
        }
    }

    /// Starts an empty node wherever one has left.
    pub(super) fn replace_left(&mut self, index: usize, fleet: &mut Fleet) {
        self.notice_late_drain(index, fleet);
        let Some(Leaving { node, asked_ms, .. }) = self.host(index).leaving else { return };
        let Some(state) = fleet.newest_state() else { return };
        let member = state.members.get(&node).map(|member| member.state);
        let has_begun = member != Some(cluster::MemberState::Active);
        if has_begun && member.is_some() || !has_begun && self.now_ms < asked_ms + BEGINS_MS_MAX {
            return;
        }
        self.hosts.entry(index).or_default().leaving = None;
        // Also if the drain was refused: the disk is a fault like any other, and must end.
        fleet.hosts[index].slowness.set(Duration::ZERO);
        if member.is_none() {
            self.crash(index, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
            self.replace_disk(index, fleet);
            self.count("drained node replaced");
        }
    }
}
