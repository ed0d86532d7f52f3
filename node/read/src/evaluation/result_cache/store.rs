//! Holds cached results within a budget. The tenant with the most bytes makes room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::TenantName;
use query::pieces::KeptSteps;
use telemetry::metrics::{Metrics, ResultLabels};
use tokio::time::Instant;

use crate::select::Tokens;

/// An entry is dropped after this time without a query.
const IDLE_MAX: Duration = Duration::from_secs(3600);
const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// One entry may take this share of the budget.
const ENTRIES_MIN: usize = 8;
/// What an entry takes in the maps and in small allocations.
const ENTRY_BYTES: usize = 1024;

/// The tenants that a query may read, or none if it reads all. Each such set has its own share.
type Payer = Arc<[TenantName]>;

#[derive(Clone)]
pub(super) struct Key {
    pub payer: Payer,
    pub bytes: Arc<[u8]>,
}

pub(super) struct Entry {
    pub steps: KeptSteps,
    pub tokens: Tokens,
    /// The digest of the cluster state.
    pub state: u64,
}

/// The results of the range queries that one node has received.
pub struct ResultCache {
    shelves: Mutex<Shelves<Arc<Entry>>>,
    bytes_max: usize,
    metrics: Arc<Metrics>,
}

impl ResultCache {
    /// `None` without a budget.
    pub fn new(bytes_max: u64, metrics: Arc<Metrics>) -> Option<Arc<ResultCache>> {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let shelves = Mutex::new(Shelves::new(bytes_max));
        (bytes_max > 0).then(|| Arc::new(ResultCache { shelves, bytes_max, metrics }))
    }

    pub(super) fn entry_bytes_max(&self) -> usize {
        self.bytes_max / ENTRIES_MIN
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Entry>> {
        self.shelves.lock().get(key).cloned()
    }

    /// Replaces an entry, or removes it.
    pub(super) fn set(&self, key: &Key, entry: Option<Entry>) {
        let sized = entry.map(|entry| {
            let bytes = ENTRY_BYTES + key.bytes.len() + entry.steps.bytes() + entry.tokens.bytes();
            (Arc::new(entry), bytes)
        });
        let mut shelves = self.shelves.lock();
        shelves.remove(key);
        if let Some((entry, bytes)) = sized.filter(|(_, bytes)| *bytes <= self.entry_bytes_max()) {
            shelves.insert(key, entry, bytes, Instant::now());
        }
        self.metrics.result_cache_bytes.set(shelves.bytes as i64);
    }

    pub(super) fn count(&self, result: &'static str, reused: usize, evaluated: usize) {
        self.metrics.result_cache_queries.get_or_create(&ResultLabels { result }).inc();
        self.metrics.result_cache_reused.inc_by(reused as u64);
        self.metrics.result_cache_evaluated.inc_by(evaluated as u64);
    }
}

/// Each use of an entry replaces it, so the one that was inserted first is the least recently used.
struct Shelves<T> {
    by_payer: BTreeMap<Payer, Shelf<T>>,
    bytes: usize,
    bytes_max: usize,
    inserted: u64,
    swept: Option<Instant>,
}

struct Shelf<T> {
    /// Each entry, with its number in `by_age`.
    entries: BTreeMap<Arc<[u8]>, (T, u64)>,
    by_age: BTreeMap<u64, Inserted>,
    bytes: usize,
}

struct Inserted {
    key: Arc<[u8]>,
    bytes: usize,
    at: Instant,
}

impl<T> Shelves<T> {
    fn new(bytes_max: usize) -> Shelves<T> {
        Shelves { by_payer: BTreeMap::new(), bytes: 0, bytes_max, inserted: 0, swept: None }
    }

    fn get(&self, key: &Key) -> Option<&T> {
        Some(&self.by_payer.get(&key.payer)?.entries.get(&key.bytes)?.0)
    }

    fn remove(&mut self, key: &Key) {
        let Some(shelf) = self.by_payer.get_mut(&key.payer) else { return };
        let Some((_, number)) = shelf.entries.remove(&key.bytes) else { return };
        let bytes = shelf.by_age.remove(&number).map_or(0, |it| it.bytes);
        shelf.bytes -= bytes;
        self.bytes -= bytes;
        if shelf.entries.is_empty() {
            self.by_payer.remove(&key.payer);
        }
    }

    /// The key must be absent.
    fn insert(&mut self, key: &Key, entry: T, bytes: usize, now: Instant) {
        self.sweep(now);
        let empty = || Shelf { entries: BTreeMap::new(), by_age: BTreeMap::new(), bytes: 0 };
        let shelf = self.by_payer.entry(key.payer.clone()).or_insert_with(empty);
        self.inserted += 1;
        shelf.entries.insert(key.bytes.clone(), (entry, self.inserted));
        shelf.by_age.insert(self.inserted, Inserted { key: key.bytes.clone(), bytes, at: now });
        shelf.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > self.bytes_max {
            let largest = self.by_payer.iter().max_by_key(|(_, shelf)| shelf.bytes);
            let oldest = largest.and_then(|(payer, shelf)| shelf.oldest(payer).next());
            self.remove(&oldest.expect("some entry has the bytes").0);
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept.is_some_and(|swept| now - swept < SWEEP_EVERY) {
            return;
        }
        self.swept = Some(now);
        let idle = self.by_payer.iter().flat_map(|(payer, shelf)| {
            shelf.oldest(payer).take_while(|(_, at)| now - *at >= IDLE_MAX)
        });
        Vec::from_iter(idle).iter().for_each(|(key, _)| self.remove(key));
    }
}

impl<T> Shelf<T> {
    fn oldest(&self, payer: &Payer) -> impl Iterator<Item = (Key, Instant)> {
        self.by_age.values().map(|it| (Key { payer: payer.clone(), bytes: it.key.clone() }, it.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(tenant: &str, number: u8) -> Key {
        Key { payer: [TenantName::new(tenant).unwrap()].into(), bytes: [number].into() }
    }

    #[test]
    fn a_flood_stays_within_the_budget_and_leaves_other_tenants_their_share() {
        let now = Instant::now();
        let mut shelves = Shelves::new(100);
        (0..7).for_each(|number| shelves.insert(&key("calm", number), (), 10, now));
        for number in 0..200 {
            shelves.insert(&key("flood", number), (), 10, now);
            assert!(shelves.bytes <= 100);
        }
        let kept =
            |tenant| Vec::from_iter((0..200).filter(|it| shelves.get(&key(tenant, *it)).is_some()));
        assert_eq!(kept("calm"), [2, 3, 4, 5, 6]);
        assert_eq!(kept("flood"), [195, 196, 197, 198, 199]);
    }

    #[test]
    fn an_entry_is_dropped_after_an_idle_hour() {
        let now = Instant::now();
        let mut shelves = Shelves::new(100);
        for (number, at) in [(0, now), (1, now + IDLE_MAX / 2), (2, now + IDLE_MAX)] {
            shelves.insert(&key("a", number), (), 10, at);
        }
        assert!(shelves.get(&key("a", 0)).is_none());
        assert_eq!(shelves.bytes, 20);
    }
}
