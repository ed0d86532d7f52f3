//! One node's part of a request. Its samples go without labels, as replicas know nearly all series;
//! series that the node does not know go once more, with their labels.

use std::collections::BTreeSet;

use futures::future::{try_join, try_join_all};
use proto::NodeId;
use proto::record::Record;

use super::Attempt;
use crate::replica::{ReplicaError, ReplicaReport, Replicas};
use crate::tally::Ask;

/// Labels are sent in records of about this size. A request holds them packed, and written out they
/// may exceed both its memory budget and the size limit of a record.
const INTRODUCED_BYTES_MAX: usize = 4 << 20;

/// What is sent in one stage.
pub(super) struct Contents {
    /// Series (indexes of the request) of each group.
    pub(super) series: Vec<Vec<u32>>,
    /// Whether the request's metadata and exemplars go with the first group.
    pub(super) metadata: bool,
    /// Series that some node has: the others take them also beyond their shares of the limit.
    pub(super) known: BTreeSet<u32>,
}

impl Contents {
    /// Whether one of these groups has a series.
    pub(super) fn has(&self, groups: &[usize], series: u32) -> bool {
        groups.iter().any(|group| self.series[*group].binary_search(&series).is_ok())
    }
}

/// Sends the groups of an ask to its node. In the report, series are indexes of the request, and
/// those still unknown have no canonical labels.
pub(super) async fn send(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    ask: &Ask,
) -> Result<ReplicaReport, ReplicaError> {
    if !contents.metadata || !ask.groups.contains(&0) {
        return send_samples(replicas, attempt, contents, ask).await;
    }
    let Attempt { request, view, .. } = attempt;
    let epoch = view.ring.epoch;
    let metadata = (!request.metadata.is_empty()).then(|| request.metadata_batch(epoch));
    let exemplars = (request.exemplars() > 0).then(|| request.exemplar_batch(epoch));
    let records =
        metadata.map(Record::Metadata).into_iter().chain(exemplars.map(Record::Exemplars));
    let others = try_join_all(records.map(|one| replicas.store(ask.node, one)));
    // At once, so that they can share an fsync.
    let (others, mut report) =
        try_join(others, send_samples(replicas, attempt, contents, ask)).await?;
    report.refused = others.iter().map(|other| other.refused).sum();
    Ok(report)
}

async fn send_samples(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    ask: &Ask,
) -> Result<ReplicaReport, ReplicaError> {
    let ring = &attempt.view.ring;
    let mut report = ReplicaReport::default();
    let series: Vec<u32> =
        ask.groups.iter().flat_map(|group| &contents.series[*group]).copied().collect();
    if series.is_empty() {
        return Ok(report);
    }
    let record = Record::Samples(attempt.request.batch(&series, ring.epoch));
    report.add(&replicas.store(ask.node, record).await?, &series)?;
    if !report.unknown.is_empty() {
        introduce(replicas, attempt, contents, ask.node, &mut report).await?;
    }
    Ok(report)
}

/// Sends the series that a node does not know once more, with their labels. Those without canonical
/// labels stay unknown.
async fn introduce(
    replicas: &dyn Replicas,
    attempt: &Attempt,
    contents: &Contents,
    node: NodeId,
    report: &mut ReplicaReport,
) -> Result<(), ReplicaError> {
    let Attempt { request, view, .. } = attempt;
    let mut unknown = std::mem::take(&mut report.unknown).into_iter();
    while unknown.len() > 0 {
        let mut new = Vec::new();
        let mut copies = Vec::new();
        let mut bytes = 0;
        while bytes < INTRODUCED_BYTES_MAX
            && let Some(index) = unknown.next()
        {
            let Some(labels) = request.canonical_labels(index as usize) else {
                report.unknown.push(index);
                continue;
            };
            bytes += labels.as_bytes().len();
            let list = if contents.known.contains(&index) { &mut copies } else { &mut new };
            list.push((index, labels));
        }
        for (found, beyond_quota) in [(new, request.is_exempt), (copies, true)] {
            if found.is_empty() {
                continue;
            }
            let series: Vec<u32> = found.iter().map(|(index, _)| *index).collect();
            let mut batch = request.batch(&series, view.ring.epoch);
            batch.labels = (0..).zip(found.into_iter().map(|(_, labels)| labels)).collect();
            batch.beyond_quota = beyond_quota;
            let introduced = replicas.store(node, Record::Samples(batch)).await?;
            if !introduced.unknown.is_empty() {
                let text = "it does not know series whose labels it was just sent";
                return Err(ReplicaError::Unavailable(text.to_owned()));
            }
            report.add(&introduced, &series)?;
        }
    }
    Ok(())
}
