//! Replication's worker that ends the series that the failed server of an HA pair has left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::state::PairKey;

use super::Services;
use super::periodic::{Passed, Periodic};
use crate::env::run_blocking;
use crate::read::sources::switches::replayed_ms;
use crate::write::Ingester;

const CHECK_EVERY_MS: i64 = 1_000;
/// A pair is swept for this long after a switch. By then, its orphans have ended by themselves.
const SWEPT_FOR_MS: i64 = 5 * 60_000;
/// The pause between two rounds has a millisecond for so many series.
const SERIES_PER_MS: u64 = 50;

#[derive(Clone)]
pub(super) struct OrphansActor {
    pub services: Services,
    pub ingester: Arc<Ingester>,
}

/// In cluster time.
#[derive(Default)]
pub(super) struct Rounds {
    /// When the last pass began.
    passed_ms: i64,
    /// When all pairs are swept again.
    next_ms: i64,
    /// How far each successor has been behind at most. The shards of its queue catch up one by one,
    /// so the wait for a late sample must pass in real time too.
    lags_ms: BTreeMap<PairKey, i64>,
}

impl Periodic for OrphansActor {
    type State = Rounds;

    async fn pass(&self, rounds: &mut Rounds) -> Passed {
        let Services { cluster, head, threads, .. } = &self.services;
        let clock_ms = || cluster.lease().cluster_time_ms().unwrap_or(0);
        let now_ms = clock_ms();
        let passed_ms = std::mem::replace(&mut rounds.passed_ms, now_ms);
        let is_round = now_ms >= rounds.next_ms;
        let mut wake_ms = now_ms + CHECK_EVERY_MS;
        let mut series = 0;
        let lags_ms = std::mem::take(&mut rounds.lags_ms);
        let state = cluster.state();
        for (key, pair) in state.pairs() {
            let began_ms = pair.switch_times_ms().next().filter(|_| pair.successor().is_none());
            if began_ms.is_none_or(|ms| now_ms - ms >= SWEPT_FOR_MS) {
                continue;
            }
            let servers = cluster.servers_of(key);
            let Some(first_ms) = replayed_ms(pair, &servers) else { continue };
            let Some(elected) = servers.get(&pair.current().server) else { continue };
            let lag_ms = (now_ms - elected.newest_ms).max(lags_ms.get(key).copied().unwrap_or(0));
            rounds.lags_ms.insert(key.clone(), lag_ms);
            // Queries wait for the first sweep after a switch, so that one waits for no round.
            if first_ms > now_ms {
                wake_ms = wake_ms.min(first_ms);
            } else if (is_round || first_ms > passed_ms)
                && let Some(sweep) = self.ingester.sweep_of(key, now_ms - lag_ms)
            {
                let head = head.clone();
                let swept = run_blocking(&**threads, move || sweep.run(&head)).await?;
                series += swept.series;
                self.ingester.end_orphans(swept).await;
            }
        }
        if is_round {
            rounds.next_ms = clock_ms() + (series / SERIES_PER_MS).cast_signed();
        }
        let pause_ms = (wake_ms - clock_ms()).clamp(1, CHECK_EVERY_MS);
        Ok(Duration::from_millis(pause_ms.cast_unsigned()))
    }
}
