//! Bounded lanes from the edges to this node's head partitions.
//!
//! A lane is a queue with one reader, which is the only writer of its partitions. A job carries
//! all batches of one request for that lane, so that a request takes one hop per lane, whatever
//! its number of samples. Jobs wait in one queue for each tenant, and the queues take turns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use journal::Position;
use proto::codes::Code;
use proto::record::Record;
use proto::{SampleBatch, SeriesId, TenantName};
use storage::StorageError;
use storage::head::{Appended, Head};
use tenants::fair_budget::{FairBudget, Held};
use tenants::limits_file::Limits;
use tokio::sync::{mpsc, oneshot};

use super::replica::{ReplicaError, ReplicaReport};

/// Requests that may have jobs in the lanes. Bytes are bounded by the budgets of the edges.
const REQUESTS_MAX: u64 = 4096;

/// One request's work for one lane.
pub struct Job {
    tenant: TenantName,
    /// Partitions and their batches.
    batches: Vec<(usize, SampleBatch)>,
    reply: oneshot::Sender<Vec<Result<Appended, StorageError>>>,
    /// The request's part of [`REQUESTS_MAX`]: freed when its last job is done.
    _slot: Arc<Held>,
}

/// A job that is under way.
struct Pending {
    /// For each batch of the job, the indexes of its series in the request.
    series: Vec<Vec<u32>>,
    reply: oneshot::Receiver<Vec<Result<Appended, StorageError>>>,
}

pub struct LaneReader {
    /// Jobs as they come. `REQUESTS_MAX` bounds their number.
    jobs: mpsc::UnboundedReceiver<Job>,
    queues: BTreeMap<TenantName, VecDeque<Job>>,
    /// Tenants of these queues, the next one first.
    turns: VecDeque<TenantName>,
}

/// The sending ends of all lanes of a node.
#[derive(Clone)]
pub struct Lanes {
    head: Arc<Head>,
    limits: Arc<Limits>,
    slots: Arc<FairBudget>,
    senders: Vec<mpsc::UnboundedSender<Job>>,
}

impl Lanes {
    /// Makes `lanes` lanes over a head; each reader must be run by [`run_lane`].
    pub fn new(head: Arc<Head>, limits: Arc<Limits>, lanes: usize) -> (Lanes, Vec<LaneReader>) {
        let slots = FairBudget::with_reserve(REQUESTS_MAX);
        let (senders, readers) = (0..lanes.max(1)).map(|_| lane()).unzip();
        (Lanes { head, limits, slots, senders }, readers)
    }

    /// Makes a record durable in this node's head.
    pub async fn store(&self, record: Record) -> Result<ReplicaReport, ReplicaError> {
        match record {
            Record::Samples(batch) => {
                self.check_tenant(&batch)?;
                self.gather(self.send(&batch)?).await
            }
            // Metadata is little and rare: it needs no lane.
            Record::Metadata(batch) => {
                let appended = self.head.append_metadata(&batch)?;
                self.wait_durable(appended.position).await?;
                Ok(ReplicaReport { refused: appended.refused, ..ReplicaReport::default() })
            }
            Record::Exemplars(batch) => {
                self.wait_durable(self.head.append_exemplars(batch)?).await?;
                Ok(ReplicaReport::default())
            }
        }
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    /// For each of these series that the head has, its index and the time of its newest sample.
    pub fn newest(&self, tenant: &TenantName, ids: &[SeriesId]) -> Vec<(u32, i64)> {
        let found = (0..).zip(ids).filter_map(|(index, id)| {
            self.head.newest_sample_ms(tenant, *id).map(|time_ms| (index, time_ms))
        });
        found.collect()
    }

    /// Refuses the first series of a tenant too many. New series are those that come with labels.
    fn check_tenant(&self, batch: &SampleBatch) -> Result<(), ReplicaError> {
        let tenants_max = self.limits.tenants_max();
        if batch.labels.is_empty() || self.head.has_room_for_tenant(&batch.tenant, tenants_max) {
            return Ok(());
        }
        let text = format!("it has series of {tenants_max} tenants already");
        Err(ReplicaError::TooManyTenants(Code::MaxTenants.tag(text)))
    }

    fn send(&self, batch: &SampleBatch) -> Result<Vec<Pending>, ReplicaError> {
        let slot = self.slots.try_take(&Some(batch.tenant.clone()), 1).ok_or_else(|| {
            ReplicaError::Unavailable("too many writes of this tenant wait for its head".to_owned())
        })?;
        let slot = Arc::new(slot);
        let mut batches: Vec<Vec<(usize, SampleBatch)>> = vec![Vec::new(); self.senders.len()];
        let mut series = vec![Vec::new(); self.senders.len()];
        for (partition, piece, origins) in self.head.scatter(batch) {
            let lane = partition % self.senders.len();
            batches[lane].push((partition, piece));
            series[lane].push(origins);
        }
        let mut pending = Vec::with_capacity(self.senders.len());
        for ((sender, batches), series) in self.senders.iter().zip(batches).zip(series) {
            if batches.is_empty() {
                continue;
            }
            let (sender_of_reply, reply) = oneshot::channel();
            let tenant = batch.tenant.clone();
            let job = Job { tenant, batches, reply: sender_of_reply, _slot: slot.clone() };
            sender.send(job).map_err(|_| closed())?;
            pending.push(Pending { series, reply });
        }
        Ok(pending)
    }

    /// Waits until all jobs are done and what they appended is durable.
    async fn gather(&self, jobs: Vec<Pending>) -> Result<ReplicaReport, ReplicaError> {
        let mut report = ReplicaReport::default();
        let mut position = None;
        for job in jobs {
            let results = job.reply.await.map_err(|_| closed())?;
            for (stored, series) in results.into_iter().zip(job.series) {
                let stored = stored?;
                position = position.max(Some(stored.position));
                report.add(&stored.into(), &series)?;
            }
        }
        if journal::planted!("answer-before-fsync") {
            position = None;
        }
        if let Some(position) = position {
            self.wait_durable(position).await?;
        }
        report.unknown.sort_unstable();
        Ok(report)
    }

    async fn wait_durable(&self, position: Position) -> Result<(), StorageError> {
        Ok(self.head.journal().wait_durable(position).await?)
    }
}

fn closed() -> ReplicaError {
    ReplicaError::Unavailable("the lane of a head partition is closed".to_owned())
}

fn lane() -> (mpsc::UnboundedSender<Job>, LaneReader) {
    let (sender, jobs) = mpsc::unbounded_channel();
    (sender, LaneReader { jobs, queues: BTreeMap::new(), turns: VecDeque::new() })
}

impl LaneReader {
    /// The next job, in turns of the tenants; `None` when every sender is gone.
    async fn next(&mut self) -> Option<Job> {
        while let Ok(job) = self.jobs.try_recv() {
            let queue = self.queues.entry(job.tenant.clone()).or_default();
            if queue.is_empty() {
                self.turns.push_back(job.tenant.clone());
            }
            queue.push_back(job);
        }
        match self.next_waiting() {
            Some(job) => Some(job),
            None => self.jobs.recv().await,
        }
    }

    fn next_waiting(&mut self) -> Option<Job> {
        let tenant = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&tenant)?;
        let job = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&tenant);
        } else {
            self.turns.push_back(tenant);
        }
        job
    }
}

/// Serves a lane until every sender is gone. Blocks for each job: runs on a thread of its own.
pub async fn run_lane(head: &Head, reader: &mut LaneReader) {
    while let Some(job) = reader.next().await {
        let results =
            job.batches.iter().map(|(partition, batch)| head.append(*partition, batch)).collect();
        // The request may have ended already: then this copy is not counted.
        let _ = job.reply.send(results);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_tenant_waits_for_one_job_of_each_other_tenant() {
        let slots = FairBudget::new(REQUESTS_MAX);
        let (sender, mut reader) = lane();
        for name in ["flood", "flood", "flood", "quiet", "flood", "quiet"] {
            let tenant = TenantName::new(name).unwrap();
            let slot = Arc::new(slots.try_take(&Some(tenant.clone()), 1).unwrap());
            let job = Job { tenant, batches: vec![], reply: oneshot::channel().0, _slot: slot };
            assert!(sender.send(job).is_ok());
        }
        drop(sender);
        let mut order = Vec::new();
        while let Some(job) = reader.next().now_or_never().expect("jobs wait") {
            order.push(job.tenant.to_string());
        }
        assert_eq!(order, ["flood", "quiet", "flood", "quiet", "flood", "flood"]);
        assert_eq!(slots.used(), 0);
    }
}
