//! Servers that scrape, and send through the shards of a queue as Prometheus does.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use http_body_util::Full;
use hyper::Request;
use xxhash_rust::xxh3::xxh3_64;

use super::history::{History, Sample};
use super::script::{HISTOGRAM, SCRAPE_MS, Scraper};
use super::{TENANT, now_ms, tenant};
use crate::Violation;
use crate::client::{self, Answer};
use crate::host::{Host, WRITE_PORT};
use crate::random::Random;
use crate::run::clients::written_of;
use crate::trace::SharedTrace;
use crate::workload::SeriesKey;
use crate::workload::encode::{Entry, VERSION_2_TYPE, version_1, version_2};
use crate::world::clock::EPOCH_MS;

/// Time limit of a request.
const LIMIT: Duration = Duration::from_secs(5);
/// Most samples of a request, so that a backlog takes several.
const BATCH_MAX: usize = 12;
/// Prometheus' `batch_send_deadline`.
pub const LAG_MS_MAX: i64 = 5_000;
/// Servers look for due scrapes so often.
const TURN_MS: i64 = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Up,
    /// It scrapes, and its queue grows.
    CutOff,
    Down,
}

pub struct Server {
    scraper: RefCell<Scraper>,
    state: Cell<State>,
    kills: Cell<u64>,
    /// For each shard, the positions of its samples in the history.
    queues: Vec<RefCell<VecDeque<usize>>>,
    sends_version_2: bool,
    /// The longest pause of a shard, also before a retry.
    lag_ms: i64,
}

impl Server {
    pub fn new(scraper: Scraper, random: &mut Random) -> Server {
        Server {
            sends_version_2: !scraper.is_agent && random.percent(60),
            scraper: RefCell::new(scraper),
            state: Cell::new(State::Up),
            kills: Cell::new(0),
            queues: vec![RefCell::default(); random.pick([1, 2, 3])],
            lag_ms: random.pick([500, 2_000, LAG_MS_MAX]),
        }
    }

    /// A server that goes down loses what it has not sent.
    pub fn set(&self, state: State) {
        self.state.set(state);
        if state == State::Down {
            self.kills.set(self.kills.get() + 1);
            self.queues.iter().for_each(|queue| queue.borrow_mut().clear());
            self.scraper.borrow_mut().targets.iter_mut().for_each(|it| it.version = None);
        }
    }

    pub fn fail_next_scrape(&self) {
        self.scraper.borrow_mut().targets.iter_mut().for_each(|it| it.will_fail = true);
    }

    /// Whether its last scrape has found a brief version, and is delivered. `None` without any.
    pub fn has_sent_brief_version(&self) -> Option<bool> {
        let scraper = self.scraper.borrow();
        let target = scraper.targets.iter().find(|it| it.brief_ms > 0)?;
        let is_sent = self.queues.iter().all(|queue| queue.borrow().is_empty());
        Some(is_sent && target.version.is_some_and(i64::is_negative))
    }

    fn scrape(&self, history: &mut History, random: &mut Random) {
        let Scraper { number, targets, .. } = &mut *self.scraper.borrow_mut();
        for target in targets.iter_mut().filter(|target| target.next_ms <= now_ms()) {
            if self.state.get() != State::Down && target.next_ms >= history.began_ms {
                for sample in target.scrape(*number, history.began_ms, random) {
                    let shard = xxh3_64(sample.sent.as_bytes()) as usize % self.queues.len();
                    self.queues[shard].borrow_mut().push_back(history.samples.len());
                    history.samples.push(sample);
                }
            }
            target.next_ms += SCRAPE_MS;
        }
    }

    fn request(&self, entries: &[Entry]) -> Request<Full<bytes::Bytes>> {
        let (content_type, body) = match self.sends_version_2 {
            true => (VERSION_2_TYPE, version_2(entries)),
            false => ("application/x-protobuf", version_1(entries, self.scraper.borrow().is_agent)),
        };
        let head = Request::post("/api/v1/receive")
            .header("THANOS-TENANT", TENANT)
            .header("content-type", content_type);
        head.body(Full::new(body)).expect("a valid request")
    }

    /// I2 and I31: each server's request is accepted in full.
    fn check(&self, entries: &[Entry], response: &Answer) -> Result<(), Violation> {
        if response.status / 100 != 2 {
            let text = String::from_utf8_lossy(&response.body);
            return Err(Violation::new("I2", format!("a write gets {} {text}", response.status)));
        }
        let mut sent = [0; 3];
        for entry in entries {
            let samples = entry.samples.len() as u64;
            sent[usize::from(entry.is_histograms)] += samples;
            sent[2] += samples * u64::from(entry.has_exemplars);
        }
        let written = written_of(response);
        if self.sends_version_2 && written != Some(sent) {
            let text = format!("at {}, {written:?} of {sent:?} count as written", now_ms());
            return Err(Violation::new("I31", text));
        }
        Ok(())
    }
}

/// The one host of all servers.
pub struct Clients {
    pub hosts: Vec<Arc<Host>>,
    pub history: Rc<RefCell<History>>,
    pub trace: SharedTrace,
}

impl Clients {
    pub async fn run(self, servers: Vec<Rc<Server>>, mut random: Random) -> turmoil::Result {
        let mut shards = Vec::new();
        for server in &servers {
            for queue in &server.queues {
                shards.push(self.run_shard(server, queue, Random::new(random.bits())));
            }
        }
        join(self.scrape(&servers, random), join_all(shards)).await;
        Ok(())
    }

    async fn scrape(&self, servers: &[Rc<Server>], mut random: Random) {
        loop {
            sleep_ms(TURN_MS).await;
            let mut history = self.history.borrow_mut();
            servers.iter().for_each(|server| server.scrape(&mut history, &mut random));
        }
    }

    async fn run_shard(
        &self,
        server: &Server,
        queue: &RefCell<VecDeque<usize>>,
        mut random: Random,
    ) {
        loop {
            let is_behind = queue.borrow().len() >= BATCH_MAX;
            sleep_ms(random.between(40, if is_behind { 400 } else { server.lag_ms })).await;
            let length = queue.borrow().len().min(BATCH_MAX);
            let batch = Vec::from_iter(queue.borrow_mut().drain(..length));
            let kills = server.kills.get();
            while length > 0
                && server.kills.get() == kills
                && !self.send(server, &batch, &mut random).await
            {
                sleep_ms(random.between(40, server.lag_ms)).await;
            }
        }
    }

    /// Returns whether the batch is done with.
    async fn send(&self, server: &Server, batch: &[usize], random: &mut Random) -> bool {
        if server.state.get() != State::Up {
            return false;
        }
        let entries = entries_of(batch, &self.history.borrow().samples);
        let node = &self.hosts[random.index(self.hosts.len())].name;
        let sent = client::send(node, WRITE_PORT, server.request(&entries), LIMIT, &self.trace);
        let Some(response) = sent.await.ok().filter(|it| it.status != 503) else { return false };
        let mut history = self.history.borrow_mut();
        match server.check(&entries, &response) {
            Ok(()) => batch.iter().for_each(|at| history.samples[*at].acked_ms = Some(now_ms())),
            Err(violation) => _ = history.violation.get_or_insert(violation),
        }
        true
    }
}

fn entries_of(batch: &[usize], samples: &[Sample]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for sample in batch.iter().map(|at| &samples[*at]) {
        let point = (EPOCH_MS + sample.time_ms, sample.bits);
        match entries.iter_mut().find(|entry| entry.key.labels == sample.sent) {
            Some(entry) => entry.samples.push(point),
            None => entries.push(Entry {
                key: SeriesKey { tenant: tenant(), labels: sample.sent.clone() },
                samples: vec![point],
                is_histograms: sample.sent.metric_name() == HISTOGRAM,
                start_ms: 0,
                has_exemplars: sample.has_exemplar(),
            }),
        }
    }
    entries
}

async fn sleep_ms(length_ms: i64) {
    tokio::time::sleep(Duration::from_millis(length_ms.unsigned_abs())).await;
}
