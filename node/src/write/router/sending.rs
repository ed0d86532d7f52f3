//! One node's part of a request. Its samples go without labels, as replicas know nearly all series;
//! series that the node does not know go once more, with their labels.

use std::collections::BTreeSet;

use futures::future::{try_join, try_join_all};
use proto::NodeId;
use proto::record::Record;

use super::Attempt;
use crate::write::replica::{ReplicaError, ReplicaOutcome, Replicas};
use crate::write::tally::Ask;

/// What is sent in one stage.
pub(super) struct Contents {
    /// Series (indexes of the request) of each group.
    pub(super) series: Vec<Vec<u32>>,
    /// Whether the request's metadata and exemplars go with the first group.
    pub(super) metadata: bool,
    /// Series that some node has: the others take them also beyond their shares of the limit.
    pub(super) known: BTreeSet<u32>,
}

/// Sends the groups of an ask to its node. In the outcome, series are indexes of the request, and
/// those still unknown have no canonical labels.
pub(super) async fn send(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    ask: &Ask,
) -> Result<ReplicaOutcome, ReplicaError> {
    if !contents.metadata || !ask.groups.contains(&0) {
        return send_samples(replicas, attempt, contents, ask).await;
    }
    let Attempt { request, view, .. } = attempt;
    let epoch = view.ring.epoch;
    let metadata = (!request.metadata.is_empty()).then(|| request.metadata_batch(epoch));
    let exemplars = (request.exemplars() > 0).then(|| request.exemplar_batch(epoch));
    let records =
        metadata.map(Record::Metadata).into_iter().chain(exemplars.map(Record::Exemplars));
    let others = try_join_all(records.map(|one| replicas.append(ask.node, &view.ring.name, one)));
    // At once, so that they can share an fsync.
    let (others, mut outcome) =
        try_join(others, send_samples(replicas, attempt, contents, ask)).await?;
    outcome.refused = others.iter().map(|other| other.refused).sum();
    Ok(outcome)
}

async fn send_samples(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    ask: &Ask,
) -> Result<ReplicaOutcome, ReplicaError> {
    let ring = &attempt.view.ring;
    let mut outcome = ReplicaOutcome::default();
    let series: Vec<u32> =
        ask.groups.iter().flat_map(|group| &contents.series[*group]).copied().collect();
    if series.is_empty() {
        return Ok(outcome);
    }
    let record = Record::Samples(attempt.request.batch(&series, ring.epoch));
    outcome.add(&replicas.append(ask.node, &ring.name, record).await?, &series)?;
    if !outcome.unknown.is_empty() {
        introduce(replicas, attempt, contents, ask.node, &mut outcome).await?;
    }
    Ok(outcome)
}

/// Sends the series that a node does not know once more, with their labels. Those without canonical
/// labels stay unknown.
async fn introduce(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    node: NodeId,
    outcome: &mut ReplicaOutcome,
) -> Result<(), ReplicaError> {
    let mut new = Vec::new();
    let mut copies = Vec::new();
    for index in std::mem::take(&mut outcome.unknown) {
        match attempt.request.canonical_labels(index as usize) {
            Some(labels) if contents.known.contains(&index) => copies.push((index, labels)),
            Some(labels) => new.push((index, labels)),
            None => outcome.unknown.push(index),
        }
    }
    let ring = &attempt.view.ring;
    for (found, beyond_quota) in [(new, attempt.request.is_exempt), (copies, true)] {
        if found.is_empty() {
            continue;
        }
        let series: Vec<u32> = found.iter().map(|(index, _)| *index).collect();
        let mut batch = attempt.request.batch(&series, ring.epoch);
        batch.labels = (0..).zip(found.into_iter().map(|(_, labels)| labels)).collect();
        batch.beyond_quota = beyond_quota;
        let introduced = replicas.append(node, &ring.name, Record::Samples(batch)).await?;
        if !introduced.unknown.is_empty() {
            let text = "it does not know series whose labels it was just sent";
            return Err(ReplicaError(text.to_owned()));
        }
        outcome.add(&introduced, &series)?;
    }
    Ok(())
}
