//! A read's slot among those that run at the same time, and its memory.

mod extra;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use env::threads::{CpuTime, giving_way};
use futures::future::BoxFuture;
use journal::Blocking;
use parking_lot::Mutex;
use proto::{Matcher, NodeId};
use query::{Memory, SourceError};
use storage::Budget;
use telemetry::tracking::Metered;
use tenants::fair_budget::{Held, Payer};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::calls::Calls;
use super::costs::Costs;
use super::notices::{Notice, Notices};
use super::shards::Sharded;
use super::{Basis, ReadError, ReturnedMetrics};
use crate::context::cpu_quota::{CpuAccount, CpuQuota, CpuQuotas};
pub(crate) use extra::Extra;

/// Most series, or strings, that are merged or written on the thread that serves the request; more
/// would hold up other requests.
pub const MERGED_AT_ONCE_MAX: usize = 512;
/// Memory of a decoded sample: its time and value, and a copy of them while copies of a series are
/// merged.
const DECODED_SAMPLE_BYTES: usize = 32;
/// Samples that each thread may decode without taking memory.
const DECODED_FREE: usize = 32 << 10;
/// More metrics than the statistics can hold, which then say that reads may be missing.
const RETURNED_MAX: usize = 100_000;
/// A read is small while it has used fewer bytes, and less than a 64th of its limit.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// Time limit for the work of a failed part to stop. It stops at its next allocation.
const ABANDON_WAIT_MAX: Duration = Duration::from_secs(2);
const ABANDON_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// What all work for one query, or for a read of a peer, shares. Slot and memory are free when the
/// last of that work has ended.
#[derive(Debug)]
pub struct QuerySlot {
    /// The memory that the work may use.
    pub budget: Arc<Budget>,
    /// The CPU that the work may use, if that is limited.
    pub cpu: Option<Arc<CpuQuota>>,
    pub(crate) calls: Calls,
    /// Set if its reads are limited to some shards of series.
    pub(crate) sharded: Option<Arc<Sharded>>,
    query: Arc<QueryState>,
    /// Most series of a selection, and the most samples of one series so far.
    series: AtomicUsize,
    decoded: AtomicUsize,
    /// Whether a peer had no memory for it.
    was_refused: AtomicBool,
    pub(crate) is_piece: AtomicBool,
    /// The matchers by which the engine has limited its reads to a share of the series.
    pub(crate) shard_matchers: Mutex<Vec<Matcher>>,
}

/// What the pieces of a query share.
#[derive(Debug, Default)]
struct QueryState {
    extra: Option<Arc<Extra>>,
    /// The slots of tenants with a limit of their own, and last the slot among all reads.
    places: Mutex<Vec<Held>>,
    /// The memory of attempts whose results are still in use.
    kept: Mutex<Vec<Arc<Budget>>>,
    /// Most threads that decode samples at the same time.
    workers: usize,
    canceled: AtomicBool,
    /// Whether all of its work is polled on the pool.
    is_on_pool: AtomicBool,
    notices: Mutex<Notices>,
    /// Set if the reader has sent a selector that counts for the metrics which it returns.
    returned: OnceLock<Mutex<ReturnedMetrics>>,
    /// Nodes that have failed or were too slow.
    missed: Mutex<BTreeSet<NodeId>>,
    /// Set if the reader has asked for statistics.
    costs: OnceLock<Mutex<Costs>>,
    /// Set if the result may be cached.
    basis: OnceLock<Mutex<Basis>>,
    cpu_time: CpuTime,
    /// That of the parts that other nodes have evaluated, and counted.
    cpu_time_elsewhere: AtomicU64,
    /// Where the CPU time is counted at the end, unless a quota counts it as it goes.
    account: OnceLock<CpuAccount>,
}

impl Default for QuerySlot {
    /// For work that needs no slot and has no limit.
    fn default() -> QuerySlot {
        QuerySlot::within(Budget::new(u64::MAX))
    }
}

impl QuerySlot {
    pub fn new(
        places: Vec<Held>,
        budget: Budget,
        cpu: Option<Arc<CpuQuota>>,
        extra: Arc<Extra>,
        workers: usize,
    ) -> QuerySlot {
        let places = Mutex::new(places);
        let query = QueryState { places, extra: Some(extra), workers, ..QueryState::default() };
        QuerySlot::of(query.into(), budget, cpu)
    }

    /// For work that needs no slot.
    pub fn within(budget: Budget) -> QuerySlot {
        QuerySlot::of(QueryState { workers: 1, ..QueryState::default() }.into(), budget, None)
    }

    /// The slot of a piece of the query. Its memory is given back when its work has ended.
    pub fn part(&self, bytes_max: u64) -> QuerySlot {
        self.part_with(self.budget.part_within(bytes_max))
    }

    /// The slot of one attempt at the query, which leaves no memory behind if it fails.
    pub fn attempt(&self) -> QuerySlot {
        self.query.extra.iter().for_each(|extra| extra.begin_attempt());
        self.part_with(self.budget.exact_part())
    }

    fn part_with(&self, budget: Budget) -> QuerySlot {
        let part = QuerySlot::of(self.query.clone(), budget, self.cpu.clone());
        QuerySlot { sharded: self.sharded.clone(), ..part }
    }

    /// Ends the work of a part that has failed, and waits until its memory is free.
    pub(crate) async fn abandon(budget: Arc<Budget>) {
        budget.close();
        let until = Instant::now() + ABANDON_WAIT_MAX;
        while Arc::strong_count(&budget) > 1 && Instant::now() < until {
            sleep(ABANDON_CHECK_INTERVAL).await;
        }
    }

    /// Keeps the memory of an attempt until the query ends.
    pub fn keep(&self, attempt: Arc<Budget>) {
        self.query.kept.lock().push(attempt);
    }

    /// Waits for the memory of the next attempt, and for `pause` if more memory is not the remedy.
    /// Meanwhile another read may have the slot.
    pub(crate) async fn await_memory(&self, pause: Duration) {
        let Some(extra) = &self.query.extra else { return sleep(pause).await };
        let reserved = extra.reserve(self.budget.peak(), self.budget.limit(), pause);
        let Some(place) = self.query.places.lock().pop() else { return reserved.await };
        let place = place.release_during(reserved).await;
        self.query.places.lock().push(place);
    }

    /// Records that only the response is left to be written.
    pub(crate) fn begin_response(&self) {
        self.query.extra.iter().for_each(|extra| extra.begin_response());
    }

    fn of(query: Arc<QueryState>, budget: Budget, cpu: Option<Arc<CpuQuota>>) -> QuerySlot {
        QuerySlot {
            budget: Arc::new(budget),
            cpu,
            calls: Calls::default(),
            sharded: None,
            query,
            series: AtomicUsize::new(1),
            decoded: AtomicUsize::new(0),
            was_refused: AtomicBool::new(false),
            is_piece: AtomicBool::new(false),
            shard_matchers: Mutex::default(),
        }
    }

    /// Runs work that may take long on the pool; `None` if it panicked. The slot is taken until the
    /// work ends, even if nobody waits for it any more.
    pub async fn run<T: Send + 'static>(
        self: &Arc<QuerySlot>,
        blocking: &Blocking,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if self.query.is_on_pool.load(Ordering::Relaxed) && self.is_small() {
            return Some(work());
        }
        let slot = self.clone();
        let work = move || slot.compute(work);
        match self.cpu.clone() {
            Some(cpu) => cpu.run(blocking, work).await,
            None => blocking.run(work).await,
        }
    }

    /// Runs all work of the read on the pool. While the read is small its steps stay on one
    /// thread: to wake another one would cost more than they do.
    pub(crate) async fn run_all<T: Send + 'static>(
        self: &Arc<QuerySlot>,
        blocking: &Blocking,
        work: BoxFuture<'static, T>,
    ) -> Option<T> {
        self.query.is_on_pool.store(self.cpu.is_none(), Ordering::Relaxed);
        self.poll_on(blocking, work).await
    }

    /// Whether the read has used next to no memory so far.
    pub(crate) fn is_small(&self) -> bool {
        self.budget.limit() - self.budget.left() < self.small_bytes_max()
    }

    /// Whether work on so many series holds up no other request, and escapes no CPU quota.
    pub(crate) fn may_compute_inline(&self, series: usize) -> bool {
        self.cpu.is_none() && series <= MERGED_AT_ONCE_MAX
    }

    pub(crate) fn small_bytes_max(&self) -> u64 {
        SMALL_BYTES_MAX.min(self.budget.limit() / 64)
    }

    /// Whether its reads find only some of the query's input.
    pub(crate) fn is_piece(&self) -> bool {
        self.sharded.is_some() || self.is_piece.load(Ordering::Relaxed)
    }

    /// Whether other pieces of the query read other series at the same times.
    pub(crate) fn has_share_of_series(&self) -> bool {
        self.sharded.is_some() || !self.shard_matchers.lock().is_empty()
    }

    /// Records that a source had no memory for the read.
    pub(crate) fn note_refusal(&self) {
        self.was_refused.store(true, Ordering::Relaxed);
    }

    /// Whether any of its work was refused memory, here or on a peer.
    pub(crate) fn lacked_memory(&self) -> bool {
        self.was_refused.load(Ordering::Relaxed) || self.budget.has_refused()
    }

    /// Records nodes that failed or were too slow, so that further reads do not wait for them.
    pub fn note_missed(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.query.missed.lock().extend(nodes);
    }

    pub(crate) fn has_missed(&self, node: NodeId) -> bool {
        self.query.missed.lock().contains(&node)
    }

    pub fn missed(&self) -> BTreeSet<NodeId> {
        self.query.missed.lock().clone()
    }

    /// Begins to record what the query costs.
    pub(crate) fn count_costs(&self) {
        self.query.costs.get_or_init(Mutex::default);
    }

    pub(crate) fn costs(&self) -> Option<&Mutex<Costs>> {
        self.query.costs.get()
    }

    pub(super) fn begin_basis(&self, basis: Basis) {
        self.query.basis.get_or_init(|| Mutex::new(basis));
    }

    pub(crate) fn basis(&self) -> Option<&Mutex<Basis>> {
        self.query.basis.get()
    }

    /// Records that a value depends on where the query starts, or on how it is divided.
    pub(crate) fn forbid_caching(&self) {
        self.basis().into_iter().for_each(|basis| basis.lock().state = None);
    }

    /// A tenant without a quota gives way to other threads while it has more reads than the node
    /// has cores. Else each step of a write would wait for all of them.
    fn compute<T>(&self, work: impl FnOnce() -> T) -> T {
        let reads = self.query.places.lock().last().map_or(0, Held::of_payer);
        let gives_way = self.cpu.is_none() && reads > self.query.workers as u64;
        self.query.cpu_time.count(|| if gives_way { giving_way(work) } else { work() })
    }

    pub(crate) fn add_cpu_time_elsewhere(&self, nanoseconds: u64) {
        self.query.cpu_time_elsewhere.fetch_add(nanoseconds, Ordering::Relaxed);
    }

    /// Counts the CPU time for the payer when all work has ended.
    pub(crate) fn count_cpu_in(&self, quotas: &CpuQuotas, payer: &Payer) {
        self.query.account.get_or_init(|| quotas.account(payer, &self.query.cpu_time));
    }

    /// Polls a read on the pool. A read that waits takes no thread. Once it has
    /// begun, no quota slows it down: it may hold requests to the bucket that others wait for.
    pub(crate) async fn poll_on<T: Send + 'static>(
        self: &Arc<QuerySlot>,
        blocking: &Blocking,
        mut future: BoxFuture<'static, T>,
    ) -> Option<T> {
        if let Some(cpu) = &self.cpu {
            cpu.wait().await;
        }
        let woken = Arc::new(Woken::default());
        loop {
            let (slot, waker) = (self.clone(), Waker::from(woken.clone()));
            let poll = move || (future.as_mut().poll(&mut Context::from_waker(&waker)), future);
            let polled = blocking.run(move || match slot.cpu.clone() {
                Some(cpu) => cpu.on_credit(|| slot.compute(poll)),
                None => slot.compute(poll),
            });
            match polled.await? {
                (Poll::Ready(output), _) => return Some(output),
                (Poll::Pending, rest) => future = rest,
            }
            woken.0.notified().await;
        }
    }

    /// The tenant whose CPU quota peers charge for this read; "" for none.
    pub(crate) fn cpu_payer(&self) -> String {
        self.cpu.as_ref().map_or_else(String::new, |cpu| cpu.tenant.as_str().to_owned())
    }

    /// Gives the slot back when only an answer of so many bytes is left to be sent, and keeps
    /// memory for the answer. Without room for that in the shared memory, it keeps the slot.
    pub fn leave(&self, answer_bytes: usize) {
        let Some(extra) = &self.query.extra else { return };
        if extra.keep_for_response(answer_bytes as u64) {
            self.query.places.lock().clear();
        }
    }

    /// Says how many series a selection has: so many are decoded at the same time at most.
    pub(crate) fn expect_series(&self, series: usize) {
        self.series.fetch_max(series, Ordering::Relaxed);
    }

    /// Takes the memory of a decoded series. All threads may decode one as long as the longest.
    pub(crate) fn hold_decoded(&self, samples: usize) -> Result<(), ReadError> {
        if samples <= self.decoded.load(Ordering::Relaxed).max(DECODED_FREE) {
            return Ok(());
        }
        // In steps, as this is called for every chunk.
        let samples = samples + DECODED_FREE;
        let before = self.decoded.fetch_max(samples, Ordering::Relaxed);
        let threads = self.query.workers.min(self.series.load(Ordering::Relaxed));
        let more = samples.saturating_sub(before) * DECODED_SAMPLE_BYTES * threads;
        Ok(self.budget.take(more as u64)?)
    }

    pub fn note(&self, notices: impl IntoIterator<Item = Notice>) {
        notices.into_iter().for_each(|notice| self.query.notices.lock().add(notice));
    }

    pub fn notices(&self) -> Notices {
        self.query.notices.lock().clone()
    }

    pub(crate) fn has_notices(&self) -> bool {
        self.query.notices.lock().iter().next().is_some()
    }

    /// Those that were noted since the last call.
    pub(crate) fn take_notices(&self) -> Notices {
        std::mem::take(&mut self.query.notices.lock())
    }

    pub(crate) fn collect_returned_if(&self, is_needed: bool) {
        if is_needed {
            self.query.returned.get_or_init(Mutex::default);
        }
    }

    pub(crate) fn collects_returned(&self) -> bool {
        self.query.returned.get().is_some()
    }

    pub(crate) fn add_returned(&self, metrics: ReturnedMetrics) {
        if let Some(all) = self.query.returned.get() {
            let mut all = all.lock();
            let room = RETURNED_MAX.saturating_sub(all.len());
            all.extend(metrics.into_iter().take(room));
        }
    }

    pub(crate) fn take_returned(&self) -> ReturnedMetrics {
        self.query.returned.get().map(|all| std::mem::take(&mut *all.lock())).unwrap_or_default()
    }

    /// Tells all work for the query to end: nobody waits for its answer.
    pub fn cancel(&self) {
        self.query.canceled.store(true, Ordering::Relaxed);
        // The tenant would have to wait for all that its selections still use.
        if self.cpu.is_some() {
            self.budget.close();
        }
    }

    /// The flag that [`QuerySlot::cancel`] raises.
    pub(crate) fn canceled(&self) -> &AtomicBool {
        &self.query.canceled
    }

    /// `Err` once the query is canceled. This is also a throttle point.
    pub fn check(&self) -> Result<(), ReadError> {
        proto::throttle::point();
        if self.query.canceled.load(Ordering::Relaxed) { Err(ReadError::Canceled) } else { Ok(()) }
    }
}

impl Metered for QuerySlot {
    fn cpu_time(&self) -> Duration {
        let elsewhere = self.query.cpu_time_elsewhere.load(Ordering::Relaxed);
        self.query.cpu_time.get() + Duration::from_nanos(elsewhere)
    }

    fn peak_bytes(&self) -> u64 {
        self.budget.peak()
    }
}

/// Remembers that a future was woken, also while it is polled.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Woken>) {
        self.0.notify_one();
    }
}

impl Memory for QuerySlot {
    fn take(&self, bytes: usize) -> Result<(), SourceError> {
        Ok(self.budget.take(bytes as u64).map_err(ReadError::from)?)
    }
}
