//! A node's part in the election of the servers of HA pairs.

use super::Cluster;
use crate::error::Result;
use crate::pairs::{PairWrite, Servers, Sighting};
use crate::state::{Answer, Change, PairChange, PairKey, PairTerm};

impl Cluster {
    /// Begins a write that stores samples of HA pairs by their terms.
    pub fn begin_pair_write(&self) -> PairWrite {
        PairWrite::begin(&self.membership.pairs, || self.state())
    }

    /// Adds to what is known about a server. All nodes learn it with the next heartbeats.
    pub fn report_server(&self, key: &PairKey, server: &str, seen: &Sighting) {
        self.membership.pairs.lock().add(key, server, seen);
    }

    /// Waits until heartbeats have carried what this node has just reported. A node that stops
    /// calls it after its last write, or no successor would know how far the elected server got.
    pub async fn pass_on_sightings(&self) {
        let heartbeat = self.membership.options.timings.heartbeat;
        let since_ms = self.time_ms().unwrap_or(0) - 2 * heartbeat.as_millis() as i64;
        let has_news = {
            let watch = self.membership.pairs.lock();
            watch.sightings.values().flat_map(Servers::values).any(|it| it.heard_ms >= since_ms)
        };
        if has_news && self.state().members.len() > 1 {
            tokio::time::sleep(heartbeat * 3 / 2).await;
        }
    }

    /// What any node has reported of the servers of a pair.
    pub fn servers_of(&self, key: &PairKey) -> Servers {
        self.membership.pairs.lock().sightings.get(key).cloned().unwrap_or_default()
    }

    /// Elects the first server of a pair for the samples from `from_ms` on, unless it has one. That
    /// is refused if the tenant has `pairs_max` pairs.
    ///
    /// # Errors
    /// As [`Cluster::propose`].
    pub async fn begin_pair(
        &self,
        key: &PairKey,
        server: &str,
        from_ms: i64,
        pairs_max: usize,
    ) -> Result<Answer> {
        let server = server.to_owned();
        let term = PairTerm { server, from_ms, overlap_until_ms: None, began_ms: self.time_ms()? };
        let change = Change::Pair(key.clone(), PairChange::Begin { term, pairs_max });
        self.membership.propose(change).await
    }
}
