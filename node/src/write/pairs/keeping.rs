//! Works off the kept requests: stores those of a server that has taken over, and checks the others
//! before they are discarded.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::Sighting;
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::checking::Findings;
use super::endings::Endings;
use super::plan::{Haste, Route, Standing, Step, Waiting, routes};
use super::releasing::Limited;
use super::{Kept, Server};
use crate::write::{Ingester, WriteError};

/// Servers whose requests are worked on at the same time. Those of one server keep their order.
const SERVERS_AT_ONCE: usize = 8;
/// A backlog is checked in slices of this length, so that the rest does not outweigh a hole.
const SLICE_MS: i64 = 20_000;
/// A node that stops waits this long for the elected server, and this long in all.
const STOP_WAIT: Duration = Duration::from_secs(8);
const STOP_TIME_MAX: Duration = Duration::from_secs(12);
const STOP_PAUSE: Duration = Duration::from_millis(250);

/// What a node keeps of one server.
#[derive(Default)]
pub(super) struct Queue {
    /// In the order of their arrival.
    kept: VecDeque<Kept>,
    findings: Findings,
    endings: Vec<Endings>,
}

impl Ingester {
    /// Does what is due.
    pub(crate) async fn work_off_standbys(&self) {
        let budget = self.router.standbys().budget();
        let is_crowded = budget.used() > budget.total() / 2;
        self.pass(if is_crowded { Haste::Crowded } else { Haste::None }).await;
    }

    /// Stores the kept requests that may still be needed, before the node stops. Meanwhile it goes
    /// on storing the elected servers, which should pass them within seconds.
    pub(crate) async fn finish_standbys(&self) {
        self.router.standbys().arrived.lock().stopping_ms = Some(self.now_ms());
        let finishing = async {
            let deadline = Instant::now() + STOP_WAIT;
            self.work_off_standbys().await;
            while self.has_open_requests().await && Instant::now() < deadline {
                sleep(STOP_PAUSE).await;
                self.work_off_standbys().await;
            }
            self.pass(Haste::Stopping).await;
        };
        if timeout(STOP_TIME_MAX, finishing).await.is_err() {
            tracing::warn!("no time to check the kept requests of the standbys of HA pairs");
        }
    }

    async fn has_open_requests(&self) -> bool {
        self.router.standbys().queues.lock().await.iter().any(|(server, queue)| {
            let standing = self.standing(server);
            queue.kept.iter().any(|kept| kept.waiting(Route::Standby, 0).is_open(standing))
        })
    }

    async fn pass(&self, haste: Haste) {
        let standbys = self.router.standbys();
        let mut queues = standbys.queues.lock().await;
        let arrived = std::mem::take(&mut standbys.arrived.lock().kept);
        for (server, kept) in arrived {
            queues.entry(server).or_default().kept.push_back(kept);
        }
        for (server, endings) in std::mem::take(&mut standbys.arrived.lock().endings) {
            queues.entry(server).or_default().endings.push(endings);
        }
        queues.retain(|_, queue| !queue.kept.is_empty() || !queue.endings.is_empty());
        let mut each = Vec::new();
        for (server, queue) in queues.iter_mut() {
            each.push(self.work_off(server, queue, haste));
        }
        stream::iter(each).buffer_unordered(SERVERS_AT_ONCE).collect::<()>().await;
    }

    /// After an error the requests stay for the next pass.
    async fn work_off(&self, server: &Server, queue: &mut Queue, haste: Haste) {
        let worked = async {
            if let Some(last) = queue.kept.back() {
                self.recall(server, last, &mut queue.findings).await?;
            }
            self.store_due(server, queue, haste).await?;
            self.check_due(server, queue, haste).await?;
            self.end_series(server, &mut queue.endings).await?;
            self.continue_fills(server, queue, haste).await
        };
        if let Err(error) = worked.await
            && self.metrics.take_log_turn("kept requests")
        {
            let pair = &server.pair;
            let text = "the kept requests of a standby have to wait";
            tracing::info!(tenant = pair.tenant(), pair = pair.name(), %error, "{text}");
        }
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.routing.cluster().lease().cluster_time_ms().unwrap_or(0)
    }

    pub(super) fn standing(&self, server: &Server) -> Standing {
        let cluster = self.routing.cluster();
        let servers = cluster.servers_of(&server.pair);
        let state = cluster.state();
        let mut standing =
            Standing::of(state.pairs().get(&server.pair), &servers, &server.name, self.now_ms());
        standing.stopping_ms = self.router.standbys().arrived.lock().stopping_ms;
        standing
    }

    pub(super) fn report(&self, server: &Server, change: impl FnOnce(&mut Sighting)) {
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
                let to_ms = standing.alike_until_ms(kept.times.from_ms, haste).min(times.to_ms);
                let rest = kept.split_after(to_ms);
                let step = match deleted_ms >= Some(kept.body.arrived_ms) {
                    true => Step::Drop,
                    false => kept.waiting(route, now_ms).step(standing, haste),
                };
                if let Some(rest) = rest {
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

    async fn continue_fills(
        &self,
        server: &Server,
        queue: &mut Queue,
        haste: Haste,
    ) -> Result<(), WriteError> {
        if haste != Haste::None || !queue.findings.is_careful(self.now_ms()) {
            return Ok(());
        }
        for kept in queue.kept.iter_mut().filter(|it| !it.is_stored && !it.is_continued) {
            // A switch must not wait for this.
            if self.standing(server).is_closed {
                break;
            }
            self.continue_filled(server, kept).await?;
            kept.is_continued = true;
        }
        Ok(())
    }

    /// Discards the requests that the elected server has passed, after a check.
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
        let mut ripe =
            Vec::from_iter(steps.iter().map(|it| matches!(it, Some(Step::Check { .. }))));
        while let Some(first) = ripe.iter().position(|is_ripe| *is_ripe) {
            let first_ms = queue.kept[first].times.to_ms;
            let mut slice = Vec::from_iter(first..ripe.len());
            slice.retain(|at| {
                ripe[*at] && (queue.kept[*at].times.to_ms - first_ms).abs() < SLICE_MS
            });
            let requests = Vec::from_iter(slice.iter().map(|at| &queue.kept[*at]));
            self.check(server, &requests, &mut queue.findings, standing.is_recent(first_ms))
                .await?;
            for at in slice.into_iter().rev() {
                queue.kept.remove(at);
                ripe.remove(at);
            }
        }
        Ok(())
    }
}

impl Kept {
    fn split_after(&mut self, to_ms: i64) -> Option<Kept> {
        let mut rest = (to_ms < self.times.to_ms).then(|| self.clone())?;
        rest.times.from_ms = to_ms + 1;
        self.times.to_ms = to_ms;
        Some(rest)
    }

    fn waiting(&self, route: Route, now_ms: i64) -> Waiting {
        let age_ms = now_ms - self.body.arrived_ms;
        Waiting { route, newest_ms: self.times.to_ms, age_ms, is_stored: self.is_stored }
    }
}
