//! Joins the samples that concurrent requests of one tenant send to the same peer.
//!
//! Each call has a high fixed cost for both nodes, and the more nodes a tenant is spread over,
//! the smaller each part of a request is. So only a few calls per peer and tenant are under way,
//! and the batches that arrive in the meantime go out as one record. Nothing waits for a timer, and
//! no tenant waits for another.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use proto::record::Record;
use proto::{NodeId, SampleBatch, SeriesId, TenantName};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::replica::{ReplicaError, ReplicaReport, Replicas};

/// Calls under way for one peer and tenant. With two, one can travel while the other is synced.
const CALLS_MAX: usize = 2;
/// Larger batches gain nothing from being joined.
const BATCH_SAMPLES_MAX: usize = 4_000;
const JOINED_SAMPLES_MAX: usize = 16_000;

type Reply = Result<ReplicaReport, ReplicaError>;
type Key = (NodeId, TenantName);

/// [`Replicas`] that join small batches on their way to other nodes.
#[derive(Clone)]
pub struct Joining(Arc<Shared>);

struct Shared {
    replicas: Arc<dyn Replicas>,
    own: NodeId,
    runtime: Handle,
    queues: Mutex<BTreeMap<Key, Queue>>,
}

#[derive(Default)]
struct Queue {
    calls: usize,
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    batch: SampleBatch,
    reply: oneshot::Sender<Reply>,
}

/// One of the [`CALLS_MAX`] calls. When it ends or is dropped, the waiting batches get its turn.
struct Turn {
    shared: Arc<Shared>,
    key: Key,
}

impl Joining {
    pub fn new(replicas: Arc<dyn Replicas>, own: NodeId, runtime: Handle) -> Joining {
        Joining(Arc::new(Shared { replicas, own, runtime, queues: Mutex::default() }))
    }
}

/// New series and histograms are rare or large, and their records have limits of their own.
fn is_joinable(batch: &SampleBatch) -> bool {
    batch.labels.is_empty() && batch.histograms.is_empty() && batch.samples() <= BATCH_SAMPLES_MAX
}

#[async_trait]
impl Replicas for Joining {
    async fn store(&self, node: NodeId, record: Record) -> Reply {
        let shared = &self.0;
        let batch = match record {
            Record::Samples(batch) if node != shared.own && is_joinable(&batch) => batch,
            other => return shared.replicas.store(node, other).await,
        };
        let key = (node, batch.tenant.clone());
        let queued = {
            let mut queues = shared.queues.lock();
            let queue = queues.entry(key.clone()).or_default();
            if queue.calls < CALLS_MAX {
                queue.calls += 1;
                Err(batch)
            } else {
                let (reply, replied) = oneshot::channel();
                queue.waiting.push_back(Waiting { batch, reply });
                Ok(replied)
            }
        };
        match queued {
            Ok(replied) => replied
                .await
                .unwrap_or_else(|_| Err(ReplicaError::Unavailable("this node stops".to_owned()))),
            Err(batch) => {
                let _turn = Turn { shared: shared.clone(), key };
                shared.replicas.store(node, Record::Samples(batch)).await
            }
        }
    }

    async fn newest(
        &self,
        node: NodeId,
        tenant: &TenantName,
        ids: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError> {
        self.0.replicas.newest(node, tenant, ids).await
    }
}

impl Queue {
    /// The oldest batches that fit into one record.
    fn take_next(&mut self) -> Vec<Waiting> {
        self.waiting.retain(|waiting| !waiting.reply.is_closed());
        let Some(first) = self.waiting.front() else { return Vec::new() };
        let mut samples = 0;
        let fitting = self.waiting.iter().take_while(|next| {
            samples += next.batch.samples();
            samples <= JOINED_SAMPLES_MAX && next.batch.epoch == first.batch.epoch
        });
        let count = fitting.count();
        self.waiting.drain(..count).collect()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queues = self.shared.queues.lock();
        let Some(queue) = queues.get_mut(&self.key) else { return };
        let parts = queue.take_next();
        if parts.is_empty() {
            queue.calls -= 1;
            if queue.calls == 0 {
                queues.remove(&self.key);
            }
            return;
        }
        drop(queues);
        // A task of its own, because any one of the requests may give up before the others.
        let turn = Turn { shared: self.shared.clone(), key: self.key.clone() };
        self.shared.runtime.spawn(turn.send(parts));
    }
}

impl Turn {
    async fn send(self, mut parts: Vec<Waiting>) {
        let Some(first) = parts.first() else { return };
        let mut joined = SampleBatch::new(first.batch.tenant.clone(), first.batch.epoch);
        joined.reserve(parts.iter().map(|part| part.batch.series()).sum());
        for Waiting { batch, .. } in &parts {
            joined.ids.extend_from_slice(&batch.ids);
            joined.counts.extend_from_slice(&batch.counts);
            joined.timestamps.extend_from_slice(&batch.timestamps);
            joined.values.extend_from_slice(&batch.values);
        }
        let call = self.shared.replicas.store(self.key.0, Record::Samples(joined));
        let result = tokio::select! {
            biased;
            result = call => result,
            () = all_given_up(&mut parts) => return,
        };
        let mut start = 0;
        for Waiting { batch, reply, .. } in parts {
            let end = start + batch.series() as u32;
            let own = result.as_ref().map(|report| report.part(start..end));
            // The request may have ended already.
            let _ = reply.send(own.map_err(ReplicaError::clone));
            start = end;
        }
    }
}

async fn all_given_up(parts: &mut [Waiting]) {
    for part in parts {
        part.reply.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use proto::Epoch;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Takes a second for each call, does not know odd ids, and records the ids of each call.
    #[derive(Default)]
    struct Peer(Mutex<Vec<Vec<u128>>>);

    #[async_trait]
    impl Replicas for Peer {
        async fn store(&self, _: NodeId, record: Record) -> Result<ReplicaReport, ReplicaError> {
            let Record::Samples(batch) = record else { unreachable!("the tests send samples") };
            self.0.lock().push(batch.ids.iter().map(|id| id.0).collect());
            sleep(Duration::from_secs(1)).await;
            let odd = (0..).zip(&batch.ids).filter(|(_, id)| id.0 % 2 == 1);
            let unknown = odd.map(|(index, _)| index).collect();
            Ok(ReplicaReport { unknown, ..ReplicaReport::default() })
        }

        async fn newest(
            &self,
            _: NodeId,
            _: &TenantName,
            _: &[SeriesId],
        ) -> Result<Vec<(u32, i64)>, ReplicaError> {
            Ok(Vec::new())
        }
    }

    fn joining() -> (Arc<Peer>, Joining) {
        let peer = Arc::new(Peer::default());
        (peer.clone(), Joining::new(peer, NodeId(1), Handle::current()))
    }

    async fn unknown(joining: &Joining, tenant: &str, ids: &[u128]) -> Vec<u32> {
        let mut batch = SampleBatch::new(TenantName::new(tenant).unwrap(), Epoch(1));
        ids.iter().for_each(|id| batch.push_columns(SeriesId(*id), &[5], &[1.0]));
        joining.store(NodeId(2), Record::Samples(batch)).await.unwrap().unknown
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_batches_of_a_tenant_share_a_call_and_get_their_own_outcomes() {
        let (peer, joining) = joining();
        let requests: [(&str, &[u128]); 5] =
            [("a", &[1]), ("a", &[2]), ("a", &[4, 5]), ("b", &[6]), ("a", &[7, 8, 9])];
        let found = join_all(requests.map(|(tenant, ids)| unknown(&joining, tenant, ids))).await;
        assert_eq!(found, [vec![0], vec![], vec![1], vec![], vec![0, 2]]);
        assert_eq!(*peer.0.lock(), [vec![1], vec![2], vec![6], vec![4, 5, 7, 8, 9]]);
        assert!(joining.0.queues.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_give_up_do_not_hold_up_the_others() {
        let (peer, joining) = joining();
        let requests: [(u64, &[u128]); 5] =
            [(200, &[2]), (200, &[4]), (100, &[6]), (300, &[8]), (1_300, &[9])];
        let requests = requests
            .map(|(ms, ids)| timeout(Duration::from_millis(ms), unknown(&joining, "a", ids)));
        let found: Vec<_> = join_all(requests).await.into_iter().map(Result::ok).collect();
        assert_eq!(found, [None, None, None, None, Some(vec![0])]);
        assert_eq!(*peer.0.lock(), [vec![2], vec![4], vec![8, 9]]);
    }
}
