//! Deals with the samples that a request has left out, before it is acknowledged.

use std::sync::Arc;

use cluster::Sighting;
use cluster::state::{NAME_BYTES_MAX, PAIRS_MAX, STANDBY_KEPT_MS};

use super::endings::{ENDING_BYTES, Endings};
use super::filter::{Received, SERVERS_MAX, Sender, Unelected};
use super::plan::{Route, Standing, routes};
use super::releasing::Limited;
use super::{Body, Kept, Server};
use crate::metrics::Reason;
use crate::tenants::pair_settings::PairSettings;
use crate::write::outcome::{Unavailable, WriteOutcome};
use crate::write::request::Counted;
use crate::write::{Ingester, WriteError};

/// What a kept request takes beside its body, for each of its servers.
const KEPT_BYTES: usize = 512;

impl Ingester {
    /// `written` is the outcome of the rest of the body, and becomes that of all of it.
    pub(in crate::write) async fn accept_pairs(
        &self,
        received: Received,
        written: &mut WriteOutcome,
    ) -> Result<(), WriteError> {
        let Received { tenant, settings, write, body, senders, unelected } = received;
        drop(write);
        if let Some(unelected) = unelected {
            let (reason, why) = unelected.describe(&settings);
            self.metrics.count_refusal(&tenant, Reason::Doubled(reason), 1, &why);
        }
        let Some(body) = body else { return Ok(()) };
        let markers = senders.iter().flat_map(|sender| &sender.markers);
        let marker_bytes = markers.map(|(labels, _)| 2 * (labels.as_bytes().len() + ENDING_BYTES));
        let bytes = body.bytes.len() + senders.len() * KEPT_BYTES + marker_bytes.sum::<usize>();
        let mut kept = Vec::new();
        for sender in &senders {
            self.elect_first(&body, sender).await?;
            for (_, _, counted) in sender.routes.iter().rev() {
                written.samples += counted.numbers.samples;
                written.histograms += counted.numbers.histograms;
                written.exemplars += counted.numbers.exemplars;
                let own =
                    self.accept_counted(&body, bytes, &sender.server, counted, written).await?;
                kept.extend(own.into_iter().map(|own| (sender.server.clone(), own)));
            }
        }
        let mut arrived = self.router.standbys().arrived.lock();
        if kept.iter().any(|(_, own)| !own.is_stored) {
            if arrived.stopping_ms.is_some() {
                return Err(Unavailable::NotReady("the node is stopping".to_owned()).into());
            }
            written.copies = 0;
            let marked = senders.into_iter().filter(|sender| !sender.markers.is_empty());
            for Sender { server, markers, .. } in marked {
                arrived.endings.extend(Endings::of(&body, markers).map(|it| (server.clone(), it)));
            }
        }
        arrived.kept.append(&mut kept);
        Ok(())
    }

    /// Tells the cluster how far the servers of a request have got. This comes before any of their
    /// samples is stored, because a write that fails may still leave some behind.
    pub(in crate::write) fn report_servers(&self, received: &Received) {
        let pairs = received.write.state().pairs();
        let known = received.senders.iter().filter(|it| pairs.contains_key(&it.server.pair));
        known.for_each(|sender| self.report_sender(sender));
    }

    fn report_sender(&self, sender: &Sender) {
        let Some(last_ms) = sender.newest_ms.filter(|_| sender.is_elected_by_terms) else { return };
        let cluster = self.routing.cluster();
        let mut seen = Sighting::default();
        seen.heard_ms = cluster.lease().cluster_time_ms().unwrap_or(0);
        seen.newest_ms = last_ms.min(seen.heard_ms);
        seen.last_ms = last_ms;
        cluster.report_server(&sender.server.pair, &sender.server.name, &seen);
    }

    /// The first server of a pair is elected at once, so that its samples are durable when they are
    /// acknowledged. If that is refused, they keep their label.
    async fn elect_first(&self, body: &Body, sender: &Sender) -> Result<(), WriteError> {
        let cluster = self.routing.cluster();
        let Server { pair, name } = &sender.server;
        let Some((_, _, oldest)) = sender.routes.last() else { return Ok(()) };
        if !cluster.state().pairs().contains_key(pair) {
            // Its other requests may have slightly older samples.
            let from_ms = oldest.times.from_ms.min(body.arrived_ms) - STANDBY_KEPT_MS;
            let begun = cluster.begin_pair(pair, name, from_ms, body.settings.pairs_max).await;
            begun.map_err(|error| {
                Unavailable::NotReady(format!("no server of the HA pair is elected yet: {error}"))
            })?;
        }
        self.report_sender(sender);
        Ok(())
    }

    /// Stores what is due now, and returns what is to be kept.
    async fn accept_counted(
        &self,
        body: &Arc<Body>,
        bytes: usize,
        server: &Server,
        counted: &Counted,
        written: &mut WriteOutcome,
    ) -> Result<Vec<Kept>, WriteError> {
        let cluster = self.routing.cluster();
        let write = cluster.begin_pair_write();
        let pair = write.state().pairs().get(&server.pair);
        let servers = cluster.servers_of(&server.pair);
        let differs = Standing::of(pair, &servers, &server.name, body.arrived_ms).differs;
        let mut kept = Vec::new();
        for (times, mut route) in routes(pair, &server.name) {
            let times = times.and(counted.times);
            if times.is_empty() {
                continue;
            }
            let own = Kept { body: body.clone(), times, is_stored: differs, is_continued: differs };
            if route == Route::Standby {
                let is_kept = self.reserve_standby(body, bytes);
                kept.extend(is_kept.then(|| own.clone()));
                if is_kept && !differs {
                    self.metrics.count_standby_samples(&body.tenant, counted.numbers.samples);
                    continue;
                }
                if !differs {
                    self.recall_unkept(server, &own).await;
                }
                route = Route::Labeled;
            }
            let outcome = self.release(server, &own, route, Limited::AsSent).await?;
            written.copies = written.copies.min(outcome.copies);
            written.samples = written.samples.saturating_sub(outcome.rejections.count);
            written.rejections.merge(outcome.rejections);
        }
        Ok(kept)
    }

    fn reserve_standby(&self, body: &Body, bytes: usize) -> bool {
        if body.memory.get().is_some() {
            return true;
        }
        let budget = self.router.standbys().budget();
        let Some(memory) = budget.try_take(&Some(body.tenant.clone()), bytes as u64) else {
            let why = format!(
                "the standby of an HA pair is stored too, because its requests do not fit into {} \
                 bytes (--receive.standby-bytes-max)",
                budget.total()
            );
            self.metrics.count_refusal(&body.tenant, Reason::Doubled("standby_full"), 1, &why);
            return false;
        };
        body.memory.set(memory).is_ok()
    }
}

impl Unelected {
    /// Its word in metrics, and a sentence.
    fn describe(self, settings: &PairSettings) -> (&'static str, String) {
        let PairSettings { cluster_label, replica_label, pairs_max, .. } = settings;
        let (reason, cause) = match self {
            Unelected::NotUpdated => {
                ("not_updated", "some nodes run an earlier release, or are starting".into())
            }
            Unelected::FilesDiffer => {
                ("files_differ", "the nodes have different limits files".into())
            }
            Unelected::TooManyPairs => (
                "ha_max_clusters",
                format!(
                    "the label {cluster_label} has too many values: the limit is {} for a tenant \
                     (ha_max_clusters), and {PAIRS_MAX} for all together",
                    PAIRS_MAX.min(*pairs_max)
                ),
            ),
            Unelected::TooManyServers => (
                "too_many_servers",
                format!(
                    "one value of the label {cluster_label} has over {SERVERS_MAX} values of \
                     {replica_label}"
                ),
            ),
            Unelected::InvalidName => (
                "invalid_pair",
                format!(
                    "the value of {cluster_label} or {replica_label} has over {NAME_BYTES_MAX} \
                     bytes, or is not UTF-8"
                ),
            ),
        };
        (reason, format!("all servers of an HA pair are stored, because {cause}"))
    }
}
