//! Queries a node as soon as a standby has taken over.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use serde_json::Value;

use super::history::Probe;
use super::now_ms;
use super::script::{COUNTER, REPLICA_LABEL};
use super::servers::{Clients, TURN_MS, sleep_ms};
use crate::client::{self, percent_encoded};
use crate::host::HTTP_PORT;
use crate::random::Random;
use crate::world::clock::EPOCH_MS;

/// Longer than a query waits for a switch.
const LIMIT: Duration = Duration::from_secs(15);

impl Clients {
    pub(super) async fn probe_switches(&self, pair: &'static str, mut random: Random) {
        let mut probed = 1;
        loop {
            sleep_ms(TURN_MS).await;
            let next = self.history.borrow().terms.get(pair).and_then(|it| it.get(probed).copied());
            let Some(term) = next else { continue };
            probed += 1;
            let node = &self.hosts[random.index(self.hosts.len())].name;
            let began_ms = now_ms();
            if let Some(newest_ms) = self.newest_samples(node, pair, began_ms).await {
                let probe = Probe { pair, server: term.server, began_ms, newest_ms };
                self.history.borrow_mut().probes.push(probe);
            }
        }
    }

    /// `None` unless the response claims to be complete.
    async fn newest_samples(
        &self,
        node: &str,
        pair: &str,
        time_ms: i64,
    ) -> Option<BTreeMap<String, i64>> {
        let query = format!("timestamp({COUNTER}{{cluster='{pair}', {REPLICA_LABEL}=''}})");
        let query = percent_encoded(&query);
        let time = (EPOCH_MS + time_ms) as f64 / 1000.0;
        let path = format!("/api/v1/query?dedup=false&time={time}&query={query}");
        let request = Request::get(path).body(Full::new(Bytes::new())).ok()?;
        let response = client::send(node, HTTP_PORT, request, LIMIT, &self.trace).await.ok()?;
        let body: Value = serde_json::from_slice(&response.body).ok()?;
        let all = body["data"]["result"].as_array().filter(|_| body["warnings"].is_null())?;
        let each = all.iter().map(|series| {
            let seconds: f64 = series["value"][1].as_str()?.parse().ok()?;
            let newest_ms = (seconds * 1000.0).round() as i64 - EPOCH_MS;
            Some((series["metric"]["instance"].as_str()?.to_owned(), newest_ms))
        });
        each.collect()
    }
}
