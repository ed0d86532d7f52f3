//! Shows how far a deletion has got, and what still has its samples.

use cluster::ClusterState;
use cluster::state::{Correction, DeletionPhase, SeriesDeletion};
use proto::NodeId;

use crate::admin::AdminEdge;
use crate::responses::deletions::{CorrectionStep, SeriesDeletionRow};

pub(super) fn row_of(
    deletion: &SeriesDeletion,
    state: &ClusterState,
    edge: &AdminEdge,
) -> SeriesDeletionRow {
    let is_erasing = deletion.phase == DeletionPhase::Erasing;
    SeriesDeletionRow {
        request_id: deletion.id.clone(),
        tenant: deletion.tenant.clone(),
        selectors: deletion.selectors.clone(),
        start_ms: Some(deletion.start_ms).filter(|start_ms| *start_ms > i64::MIN),
        end_ms: deletion.end_ms,
        user: deletion.user.clone(),
        created_ms: deletion.created_ms,
        final_ms: deletion.final_ms,
        state: deletion.phase,
        correction: deletion.correction.as_ref().map(|part| match part {
            Correction::Staging(_) => CorrectionStep::Staging,
            Correction::Replacing => CorrectionStep::Replacing,
            _ => CorrectionStep::Withdrawing,
        }),
        waits_for: if is_erasing { waits_for(deletion, state, edge) } else { Vec::new() },
    }
}

fn waits_for(deletion: &SeriesDeletion, state: &ClusterState, edge: &AdminEdge) -> Vec<String> {
    let live = edge.cluster.lease().live();
    let name_of = |node: NodeId| {
        let name = state.members.get(&node).map_or("", |member| &member.name);
        format!("node {name}{}", if live.contains(&node) { "" } else { " (down)" })
    };
    let disks = state.findings_on_disks().map(|(node, found)| (name_of(node), found));
    let buckets = state.findings_in_buckets().map(|(node, found)| {
        (
            node.map_or("the bucket".to_owned(), |node| format!("the bucket of {}", name_of(node))),
            found,
        )
    });
    let mut lines = Vec::new();
    for (place, found) in disks.clone().chain(buckets) {
        match found.left.get(&deletion.id) {
            Some(left) => lines.extend(left.iter().map(|what| format!("{place}: {what}"))),
            None if !found.is_clear_of(deletion) => lines.push(format!("{place}: not cleared yet")),
            None => {}
        }
    }
    // All caches wait for the bucket, so they are of interest only afterwards.
    if lines.is_empty() {
        let cached = disks.filter(|(_, found)| found.cached.contains(&deletion.id));
        lines.extend(cached.map(|(place, _)| format!("{place}: its cache of the bucket")));
    }
    let has_blocks = state.findings_in_buckets().any(|(_, found)| !found.blocks.is_empty());
    let idle = edge.blocks.compactor().filter(|_| has_blocks).and_then(|jobs| jobs.why_idle());
    lines.extend(idle.map(|why| format!("no block of the bucket is rewritten while {why}")));
    lines
}
