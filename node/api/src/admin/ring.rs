//! Hashrings over HTTP: who is in them, and changes of their nodes.

use std::collections::{BTreeMap, BTreeSet};

use actix_web::{HttpRequest, HttpResponse, web};
use cluster::{Answer, ClusterError, ClusterState, MemberState};
use proto::NodeId;
use read::sources::losses;
use serde::Serialize;
use serde_json::json;

use super::health::ClusterView;
use super::{AdminEdge, failed};
use crate::responses::ring::{AcceptedLoss, ChangedNode, Ring, RingNode, Rings};

pub async fn show(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    let view = ClusterView::of(&edge.cluster);
    let ClusterView { state, live, voters, .. } = &view;
    let mut rings = Vec::new();
    for ring in state.hashrings.values() {
        let nodes = state.replicas(ring).map(|(id, member)| RingNode {
            id: id.to_string(),
            name: member.name.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            state: member.state_name().to_owned(),
            live: live.contains(&id),
            votes: voters.contains(&id),
            uploads: state.flush_wanted(id).is_some(),
            uploaded: state.flush_ended(id).is_some(),
            removal_ms: view.expiry_ms(member.since_ms).filter(|_| {
                let goes = matches!(member.state, MemberState::Leaving | MemberState::Lost);
                goes && ring.used && !member.is_empty
            }),
        });
        let nodes: Vec<RingNode> = nodes.collect();
        let sees_tenants = !edge.is_confined(&request);
        let tenants = if sees_tenants { state.hard_tenants(&ring.name) } else { Vec::new() };
        let globs = if sees_tenants { state.tenant_globs(&ring.name) } else { Vec::new() };
        let shards: Vec<Vec<String>> =
            ring.shards.iter().map(|shard| shard.iter().map(NodeId::to_string).collect()).collect();
        let health = view.health(ring);
        let raised = ring.copies_change.filter(|change| change.to > ring.ack_copies);
        rings.push(Ring {
            name: ring.name.clone(),
            epoch: ring.epoch.0,
            replication_factor: ring.replication_factor,
            ack_copies: ring.write_copies(),
            read_copies: ring.read_copies(),
            copies_settle_ms: raised.and_then(|change| view.expiry_ms(change.since_ms)),
            disks_spare: health.disks_spare,
            failure_domain: if health.why_not_zones.is_none() { "zone" } else { "node" }.to_owned(),
            failure_domain_reason: health.why_not_zones,
            takes_writes: health.takes_writes,
            problems: health.problems,
            loss: ring.loss.clone(),
            tenants: tenants.into_iter().map(String::from).collect(),
            tenant_globs: globs.into_iter().map(String::from).collect(),
            has_tenants: state.has_tenants(ring),
            nodes,
            shards,
        });
    }
    HttpResponse::Ok().json(Rings {
        node: edge.cluster.node_id().to_string(),
        lease_valid: edge.cluster.lease().valid(),
        has_left: edge.cluster.has_left(),
        members: state.members.keys().map(NodeId::to_string).collect(),
        hashrings: rings,
    })
}

/// Begins to remove a node whose disk is there.
pub(crate) async fn drain(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
) -> HttpResponse {
    change(&request, &edge, &path, MemberState::Leaving).await
}

/// Cancels a drain: the node joins its hashring again.
pub(crate) async fn undrain(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let state = edge.cluster.state();
    let asked = path.as_str();
    let mut named =
        state.members.iter().filter(|(id, m)| id.to_string() == asked || m.name == asked);
    let is_known = named.clone().next().is_some();
    let Some((node, _)) = named.find(|(_, member)| member.state == MemberState::Leaving) else {
        let text = format!(
            "no node {asked:?} is being drained. A node that was removed joins at its next start"
        );
        return failed(if is_known { 409 } else { 404 }, &text);
    };
    let changed =
        edge.cluster.change_member(*node, MemberState::Leaving, MemberState::Joining).await;
    if changed.is_ok() && !edge.cluster.state().members.contains_key(node) {
        return failed(409, "the drain has just ended: restart the node, and it joins again");
    }
    answer(
        changed,
        ChangedNode { id: node.to_string(), state: MemberState::Joining.as_str().to_owned() },
    )
}

/// Says that the disk of a node is gone.
pub async fn remove(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
) -> HttpResponse {
    change(&request, &edge, &path, MemberState::Lost).await
}

/// Changes how many copies a ring keeps of each new sample.
pub async fn set(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let copies = query.get("replication_factor").and_then(|copies| copies.parse().ok());
    let Some(copies) = copies else {
        return failed(400, "the parameter replication_factor must be a number");
    };
    let changed = edge.cluster.set_copies(&path, copies).await;
    answer(changed, json!({ "hashring": path.as_str(), "replication_factor": copies }))
}

/// Ends the warnings about samples that a ring may have lost.
pub(crate) async fn accept_loss(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let accepted = losses::accept(&edge.cluster, &path).await;
    let state = edge.cluster.state();
    let ring = state.hashrings.get(path.as_str());
    let damaged = ring.is_some_and(|ring| losses::is_beyond_repair(&edge.cluster, ring));
    let in_bucket = edge.blocks.shipping().map_or(0, |shipping| shipping.index().damaged().len());
    answer(
        accepted,
        AcceptedLoss { hashring: path.into_inner(), damaged, damaged_in_bucket: in_bucket },
    )
}

/// The refusal of a reader who may see only one tenant.
pub(super) fn refusal(request: &HttpRequest, edge: &AdminEdge) -> Option<HttpResponse> {
    let text = "with --query.enforce-tenancy only a user with the permission admin may change the \
                cluster: see --http.config";
    edge.tenancy.is_enforced_for(request).then(|| failed(403, text))
}

async fn change(
    request: &HttpRequest,
    edge: &AdminEdge,
    asked: &str,
    to: MemberState,
) -> HttpResponse {
    if let Some(refusal) = refusal(request, edge) {
        return refusal;
    }
    let live = edge.cluster.lease().live();
    let (node, from) = match find(&edge.cluster.state(), &live, asked, to) {
        Ok(found) => found,
        Err((code, text)) => return failed(code, &text),
    };
    let changed = edge.cluster.change_member(node, from, to).await;
    answer(changed, ChangedNode { id: node.to_string(), state: to.as_str().to_owned() })
}

pub(super) fn answer(changed: cluster::Result<Answer>, done: impl Serialize) -> HttpResponse {
    match changed {
        Ok(Answer::Done) => HttpResponse::Ok().json(done),
        Ok(Answer::Refused(text)) | Err(ClusterError::Refused(text)) => failed(409, &text),
        Err(error) => failed(503, &error.to_string()),
    }
}

/// The node that `asked` names, by id or by name, and its state, if it may be drained or removed.
fn find(
    state: &ClusterState,
    live: &BTreeSet<NodeId>,
    asked: &str,
    to: MemberState,
) -> Result<(NodeId, MemberState), (u16, String)> {
    let named = state.members.iter().filter(|(id, m)| id.to_string() == asked || m.name == asked);
    // Of several nodes with one name, those that answer are drained and the others are removed.
    let is_drained = to == MemberState::Leaving;
    let mut named: Vec<_> = named.collect();
    if named.len() > 1 {
        named.retain(|(id, _)| live.contains(id) == is_drained);
    }
    let (id, member) = match named[..] {
        [one] => one,
        [] => return Err((404, format!("there is no node {asked:?}; see `granary ring show`"))),
        _ => {
            return Err((
                409,
                format!("several nodes have the name {asked:?}: name one by its id"),
            ));
        }
    };
    let is_live = live.contains(id);
    match member.state {
        state if state == to => {}
        MemberState::Lost => return Err((409, format!("node {id} is lost already"))),
        _ if is_drained && !is_live => {
            let text = format!(
                "node {id} does not answer, so it cannot upload what it has: start it, or use \
                 `granary ring remove {id}` if its disk is gone"
            );
            return Err((409, text));
        }
        _ if !is_drained && is_live => {
            let text = format!("node {id} answers: use `granary ring drain {id}`");
            return Err((409, text));
        }
        _ => {}
    }
    let ring = state.ring_with(*id).filter(|ring| is_drained && state.has_tenants(ring));
    if let Some(ring) = ring {
        let others = state.writable(ring).into_iter().filter(|other| other != id);
        let nodes: Vec<NodeId> = others.filter(|other| live.contains(other)).collect();
        let stay = state.write_domains(ring).count(nodes.iter().copied());
        let unit = if stay < nodes.len() { "zones" } else { "nodes" };
        if stay < ring.write_copies() as usize {
            let name = &ring.name;
            let text = format!(
                "hashring {name:?} would have {stay} {unit} left that answer, too few for writes: \
                 start or add a node first"
            );
            return Err((409, text));
        }
    }
    Ok((*id, member.state))
}

#[cfg(test)]
mod tests {
    use cluster::{Hashring, Keeping, Member, Role};
    use proto::{Epoch, Incarnation};

    use super::*;

    /// Nodes 1 to 4 of one ring with two copies; 3 and 4 have one name.
    fn state() -> ClusterState {
        let mut state = ClusterState::default();
        for (id, name) in [(1, "a"), (2, "b"), (3, "c"), (4, "c")] {
            let member = Member {
                name: name.to_owned(),
                address: String::new(),
                http_address: None,
                zone: String::new(),
                roles: Role::all(),
                hashring: "default".to_owned(),
                incarnation: Incarnation(1),
                state: MemberState::Active,
                joined: id,
                since: 0,
                since_ms: 0,
                writes_since: 0,
                is_empty: false,
                flush: 0,
                flushed: 0,
                damage: 0,
                healed: 0,
            };
            state.members.insert(NodeId(id), member);
        }
        let ring = Hashring {
            name: "default".to_owned(),
            epoch: Epoch(1),
            replication_factor: 2,
            ack_copies: 2,
            copies_change: None,
            shards_count: 64,
            shards: Vec::new(),
            nodes: state.members.keys().copied().collect(),
            used: true,
            widths: Default::default(),
            opens_after: 0,
            removed_ms: Vec::new(),
            loss: None,
        };
        state.hashrings.insert(ring.name.clone(), ring);
        state
    }

    #[test]
    fn nodes_are_found_by_name_or_id_if_they_may_go() {
        let mut state = state();
        let live: BTreeSet<NodeId> = [1, 2, 4].map(NodeId).into();
        let drain = MemberState::Leaving;
        let remove = MemberState::Lost;
        // Asked, drained or removed; the node, or a part of the refusal.
        let table = [
            ("a", drain, Ok(1)),
            ("0000000000000002", drain, Ok(2)),
            ("c", drain, Ok(4)),
            ("c", remove, Ok(3)),
            ("0000000000000003", drain, Err("does not answer")),
            ("a", remove, Err("ring drain")),
            ("x", drain, Err("no node")),
        ];
        for (asked, to, expected) in table {
            let found = find(&state, &live, asked, to).map(|(id, _)| id.0).map_err(|(_, why)| why);
            match expected {
                Ok(id) => assert_eq!(found, Ok(id), "{asked}"),
                Err(part) => assert!(found.as_ref().is_err_and(|w| w.contains(part)), "{found:?}"),
            }
        }
        for id in [3, 4] {
            state.members.get_mut(&NodeId(id)).unwrap().state = MemberState::Lost;
        }
        let (_, why) = find(&state, &live, "a", drain).unwrap_err();
        assert!(why.contains("would have 1 nodes left that answer"), "{why}");
    }

    fn view(state: &ClusterState, live: &[u64], voters: &[u64]) -> ClusterView {
        ClusterView {
            why_stray: None,
            damaged: Default::default(),
            state: state.clone().into(),
            live: live.iter().copied().map(NodeId).collect::<BTreeSet<_>>().into(),
            voters: voters.iter().copied().map(NodeId).collect(),
            keeping: Keeping::default(),
            now_ms: Some(0),
        }
    }

    #[test]
    fn a_lost_disk_is_missing_until_the_others_have_uploaded() {
        let mut state = state();
        let spare = |state: &ClusterState| {
            view(state, &[1, 2, 3, 4], &[1, 2, 4]).health(&state.hashrings["default"]).disks_spare
        };
        assert_eq!(spare(&state), 1);
        let lost = state.members.get_mut(&NodeId(3)).unwrap();
        lost.state = MemberState::Lost;
        lost.flush = 5;
        assert_eq!(spare(&state), 0);
        for id in [1, 2, 4] {
            state.members.get_mut(&NodeId(id)).unwrap().flushed = 6;
        }
        assert_eq!(spare(&state), 1);
    }

    #[test]
    fn a_disk_is_missing_as_soon_as_its_successor_joins() {
        let mut state = state();
        state.members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
        let health = view(&state, &[1, 2, 3, 4], &[1, 2, 3]).health(&state.hashrings["default"]);
        assert_eq!(health.disks_spare, 0);
    }

    #[test]
    fn silent_nodes_and_a_single_voter_leave_no_disk_to_spare() {
        let mut state = state();
        state.hashrings.get_mut("default").unwrap().shards = vec![vec![NodeId(1), NodeId(2)]];
        // Live nodes, voters; takes writes, disks to spare, a part of the first problem.
        type Row<'a> = (&'a [u64], &'a [u64], bool, u32, &'a str);
        let table: [Row; 5] = [
            (&[1, 2, 3, 4], &[1, 2, 3], true, 1, ""),
            (&[1, 2, 3], &[1, 2, 3], true, 0, ""),
            (&[1, 2, 3, 4], &[1, 2, 9], true, 0, ""),
            (&[1, 2, 3, 4], &[1], true, 0, "votes alone"),
            (&[1, 8, 9], &[1, 8, 9], false, 0, "1 of 4 can write"),
        ];
        for (live, voters, takes_writes, disks_spare, problem) in table {
            let health = view(&state, live, voters).health(&state.hashrings["default"]);
            assert_eq!((health.takes_writes, health.disks_spare), (takes_writes, disks_spare));
            let first = health.problems.first().map_or("", String::as_str);
            assert!(first.contains(problem) && first.is_empty() == problem.is_empty(), "{first}");
        }
    }
}
