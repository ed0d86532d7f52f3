//! Works off the kept requests: stores those of a server that has taken over, and checks the others
//! before they are discarded.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use cluster::Sighting;
use cluster::state::STANDBY_KEPT_MS;
use futures::{StreamExt, stream};
use proto::maps::FixedHasher;
use tokio::time::{Instant, sleep, timeout};

use super::plan::{Haste, Route, Standing, Step, Waiting, are_too_many, has_counterpart, routes};
use super::releasing::Limited;
use super::{Kept, Server};
use crate::metrics::Reason;
use crate::write::request::{Request, shown};
use crate::write::{Ingester, WriteError};

/// Servers whose requests are worked on at the same time. Those of one server keep their order.
const SERVERS_AT_ONCE: usize = 8;
/// A check looks up so many samples, from at most so many requests.
const CHECKED_SAMPLES: usize = 64;
const CHECKED_REQUESTS: usize = 8;
/// A target is named when checks this far apart have missed its series. Pods that come and go
/// differ for a shorter time.
const LASTING_MS: i64 = 5 * 60_000;
/// Most targets of a server that are remembered, and for how long after their last miss.
const SUSPECTS_MAX: usize = 256;
const SUSPECT_MS_MAX: i64 = 60 * 60_000;
/// A node that stops waits this long for a switch, and then as long for its last pass.
const STOP_WAIT: Duration = Duration::from_secs(5);
const STOP_PAUSE: Duration = Duration::from_millis(250);

/// What a node keeps of one server.
#[derive(Default)]
pub(super) struct Queue {
    /// In the order of their arrival.
    kept: VecDeque<Kept>,
    has_failed_check: bool,
    /// When checks have first and last missed series of each target.
    suspects: BTreeMap<String, [i64; 2]>,
}

impl Ingester {
    /// Does what is due. Returns whether a pair with kept requests is switching.
    pub(crate) async fn work_off_standbys(&self) -> bool {
        let budget = self.router.standbys().budget();
        let is_crowded = budget.used() > budget.total() / 2;
        self.pass(if is_crowded { Haste::Crowded } else { Haste::None }).await
    }

    /// Stores the kept requests that may still be needed, before the node stops.
    pub(crate) async fn finish_standbys(&self) {
        let finishing = async {
            let deadline = Instant::now() + STOP_WAIT;
            while self.work_off_standbys().await && Instant::now() < deadline {
                sleep(STOP_PAUSE).await;
            }
            self.pass(Haste::Stopping).await;
        };
        if timeout(2 * STOP_WAIT, finishing).await.is_err() {
            tracing::warn!("no time to check the kept requests of the standbys of HA pairs");
        }
    }

    async fn pass(&self, haste: Haste) -> bool {
        let standbys = self.router.standbys();
        let mut queues = standbys.queues.lock().await;
        let arrived = std::mem::take(&mut *standbys.arrived.lock());
        for (server, kept) in arrived {
            queues.entry(server).or_default().kept.push_back(kept);
        }
        queues.retain(|_, queue| !queue.kept.is_empty());
        let mut each = Vec::new();
        for (server, queue) in queues.iter_mut() {
            each.push(self.work_off(server, queue, haste));
        }
        let switching = stream::iter(each).buffered(SERVERS_AT_ONCE).collect::<Vec<_>>().await;
        switching.contains(&true)
    }

    /// After an error the requests stay for the next pass.
    async fn work_off(&self, server: &Server, queue: &mut Queue, haste: Haste) -> bool {
        let worked = async {
            self.store_due(server, queue, haste).await?;
            self.check_due(server, queue, haste).await
        };
        if let Err(error) = worked.await
            && self.metrics.take_log_turn("kept requests")
        {
            let pair = &server.pair;
            let text = "the kept requests of a standby have to wait";
            tracing::info!(tenant = pair.tenant(), pair = pair.name(), %error, "{text}");
        }
        !queue.kept.is_empty() && self.standing(server).is_switching
    }

    fn now_ms(&self) -> i64 {
        self.routing.cluster().lease().cluster_time_ms().unwrap_or(0)
    }

    fn standing(&self, server: &Server) -> Standing {
        let cluster = self.routing.cluster();
        let servers = cluster.servers_of(&server.pair);
        Standing::of(
            cluster.state().pairs().get(&server.pair),
            &servers,
            &server.name,
            self.now_ms(),
        )
    }

    fn report(&self, server: &Server, change: impl FnOnce(&mut Sighting)) {
        let mut seen = Sighting::default();
        change(&mut seen);
        self.routing.cluster().report_server(&server.pair, &server.name, &seen);
    }

    async fn store_due(
        &self,
        server: &Server,
        queue: &mut Queue,
        haste: Haste,
    ) -> Result<(), WriteError> {
        let mut at = 0;
        loop {
            // Anew for each request, so that a long replay holds up no further switch.
            let write = self.routing.cluster().begin_pair_write();
            let state = write.state();
            let routes = routes(state.pairs().get(&server.pair), &server.name);
            let deleted_ms = state.deletions().get(server.pair.tenant()).map(|it| it.began_ms);
            let standing = self.standing(server);
            let now_ms = self.now_ms();
            let (route, is_standby) = loop {
                let Some(kept) = queue.kept.get_mut(at) else { return Ok(()) };
                let first = routes.iter().find(|(times, _)| times.has(kept.times.from_ms));
                let (times, route) = *first.expect("each time has a route");
                let step = match deleted_ms >= Some(kept.body.arrived_ms) {
                    true => Step::Drop,
                    false => kept.waiting(route, now_ms).step(standing, haste),
                };
                if times.to_ms < kept.times.to_ms {
                    let mut rest = kept.clone();
                    rest.times.from_ms = times.to_ms + 1;
                    kept.times.to_ms = times.to_ms;
                    queue.kept.insert(at + 1, rest);
                }
                match step {
                    Step::Wait | Step::Check { .. } => at += 1,
                    Step::Drop => _ = queue.kept.remove(at),
                    Step::Store(by) => break (by, route == Route::Standby),
                }
            };
            if route != Route::Labeled {
                self.report(server, |seen| seen.replaying_ms = now_ms);
            }
            self.store_kept(server, &queue.kept[at], route).await?;
            match is_standby {
                true => queue.kept[at].is_stored = true,
                false => _ = queue.kept.remove(at),
            }
        }
    }

    async fn store_kept(&self, server: &Server, kept: &Kept, by: Route) -> Result<(), WriteError> {
        if journal::planted!("kept-requests-are-not-replayed") && by != Route::Labeled {
            return Ok(());
        }
        match self.release(server, kept, by, Limited::Acknowledged).await {
            Ok(_) => Ok(()),
            Err(error @ WriteError::Unavailable(_)) => Err(error),
            // No later attempt would fare better.
            Err(error) => {
                self.metrics.count_failed_write(&kept.body.tenant, &error);
                Ok(())
            }
        }
    }

    /// Discards the requests that the elected server has passed, or stores them if it lacks much.
    async fn check_due(
        &self,
        server: &Server,
        queue: &mut Queue,
        haste: Haste,
    ) -> Result<(), WriteError> {
        let state = self.routing.cluster().state();
        let routes = routes(state.pairs().get(&server.pair), &server.name);
        let standing = self.standing(server);
        let now_ms = self.now_ms();
        let steps = Vec::from_iter(queue.kept.iter().map(|kept| {
            let route = routes.iter().find(|(times, _)| times.and(kept.times) == kept.times);
            route.map(|(_, route)| kept.waiting(*route, now_ms).step(standing, haste))
        }));
        if !steps.contains(&Some(Step::Check { is_due: true })) {
            return Ok(());
        }
        let ripe = (0..steps.len()).filter(|at| matches!(steps[*at], Some(Step::Check { .. })));
        let ripe = Vec::from_iter(ripe);
        let mut checked = 0;
        let mut missing = Vec::new();
        let samples_max = CHECKED_SAMPLES / ripe.len().min(CHECKED_REQUESTS);
        for at in spread(ripe.len(), CHECKED_REQUESTS, now_ms) {
            let request = match self.read_unlabeled(server, &queue.kept[ripe[at]]).await {
                Ok(built) => built.request,
                Err(error @ WriteError::Unavailable(_)) => return Err(error),
                Err(_) => continue,
            };
            let series = spread(request.series(), samples_max, now_ms + at as i64);
            let asked = series.filter_map(|at| Some((at, request.time_of(at)? + STANDBY_KEPT_MS)));
            let asked = Vec::from_iter(asked);
            let lasts = self.router.last_samples(&request, &asked).await?;
            checked += asked.len();
            for ((series, until_ms), last) in asked.into_iter().zip(lasts) {
                if !has_counterpart(until_ms - STANDBY_KEPT_MS, last) {
                    missing.push(target_of(&request, series));
                }
            }
        }
        let has_failed = are_too_many(missing.len(), checked);
        if has_failed {
            for at in &ripe {
                if !queue.kept[*at].is_stored {
                    self.store_kept(server, &queue.kept[*at], Route::Labeled).await?;
                    queue.kept[*at].is_stored = true;
                }
            }
            self.note_failed_check(server, queue, missing.len(), checked);
        } else if let Some(target) = queue.lasting_among(missing, now_ms) {
            self.report(server, |seen| seen.lacking = Some((now_ms, target)));
        }
        queue.has_failed_check = has_failed;
        ripe.iter().rev().for_each(|at| _ = queue.kept.remove(*at));
        Ok(())
    }

    fn note_failed_check(&self, server: &Server, queue: &Queue, missing: usize, checked: usize) {
        let Some(Kept { body, .. }) = queue.kept.front() else { return };
        let why = format!(
            "the server {:?} of the HA pair {:?} is stored too, because the elected one lacks \
             {missing} of {checked} checked samples",
            server.name,
            server.pair.name()
        );
        self.metrics.count_refusal(&body.tenant, Reason::Doubled("not_twins"), 1, &why);
        // A single check may have met a rollout, or a short outage of the elected server.
        if queue.has_failed_check || missing == checked && checked == CHECKED_SAMPLES {
            if !self.standing(server).differs {
                tracing::warn!(tenant = %body.tenant, "{why}");
            }
            self.report(server, |seen| seen.differs_ms = self.now_ms());
        }
    }
}

impl Kept {
    fn waiting(&self, route: Route, now_ms: i64) -> Waiting {
        let age_ms = now_ms - self.body.arrived_ms;
        Waiting { route, newest_ms: self.times.to_ms, age_ms, is_stored: self.is_stored }
    }
}

impl Queue {
    /// Notes the targets that a check has missed, and returns one that it has missed for long.
    fn lasting_among(&mut self, targets: Vec<String>, now_ms: i64) -> Option<String> {
        self.suspects.retain(|_, [_, last_ms]| now_ms - *last_ms < SUSPECT_MS_MAX);
        let mut lasting = None;
        for target in targets {
            if self.suspects.len() >= SUSPECTS_MAX && !self.suspects.contains_key(&target) {
                continue;
            }
            let [first_ms, last_ms] = self.suspects.entry(target.clone()).or_insert([now_ms; 2]);
            *last_ms = now_ms;
            lasting = lasting.or((now_ms - *first_ms >= LASTING_MS).then_some(target));
        }
        lasting
    }
}

/// At most `count_max` of so many positions, evenly spaced from a start that `seed` chooses.
fn spread(length: usize, count_max: usize, seed: i64) -> impl Iterator<Item = usize> {
    let count = length.min(count_max);
    let start = FixedHasher::default().hash_one(seed) as usize % length.max(1);
    (0..count).map(move |number| (start + number * length / count) % length)
}

fn target_of(request: &Request, series: usize) -> String {
    let labels = request.canonical_labels(series);
    let [job, instance] = ["job", "instance"]
        .map(|name| shown(labels.as_ref().and_then(|it| it.get(name)).unwrap_or("").as_bytes()));
    format!("{{job={job}, instance={instance}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_takes_different_positions_and_reaches_all_in_time() {
        let mut reached = [false; 100];
        for seed in 0..500 {
            let positions = std::collections::BTreeSet::from_iter(spread(100, 8, seed));
            assert_eq!(positions.len(), 8);
            positions.into_iter().for_each(|at| reached[at] = true);
        }
        assert!(reached.iter().all(|is_reached| *is_reached));
        assert_eq!((spread(3, 8, 1).count(), spread(0, 8, 1).count()), (3, 0));
    }

    #[test]
    fn only_a_target_that_is_missed_for_minutes_is_named() {
        let mut queue = Queue::default();
        for (minute, target, is_named) in
            [(0, "a", false), (4, "a", false), (5, "b", false), (6, "a", true), (70, "a", false)]
        {
            let named = queue.lasting_among(vec![target.to_owned()], minute * 60_000);
            assert_eq!(named.is_some(), is_named, "{minute}");
        }
    }
}
