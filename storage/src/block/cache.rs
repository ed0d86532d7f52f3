//! A cache that drops the least recently used entries when it is full.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

struct Kept<T> {
    value: Arc<T>,
    bytes: usize,
    used: u64,
}

struct CacheState<K, T> {
    kept: BTreeMap<K, Kept<T>>,
    /// The keys by the time of their last use.
    order: BTreeMap<u64, K>,
    bytes: usize,
    clock: u64,
}

/// A cache that is limited by the number of its entries and by their bytes of memory.
pub(crate) struct Cache<K, T> {
    state: Mutex<CacheState<K, T>>,
    bytes_max: usize,
    entries_max: usize,
}

impl<K: Clone + Ord, T> Cache<K, T> {
    pub(crate) fn new(bytes_max: usize, entries_max: usize) -> Cache<K, T> {
        let state =
            CacheState { kept: BTreeMap::new(), order: BTreeMap::new(), bytes: 0, clock: 0 };
        Cache { state: Mutex::new(state), bytes_max, entries_max }
    }

    pub(crate) fn get(&self, key: &K) -> Option<Arc<T>> {
        let CacheState { kept, order, clock, .. } = &mut *self.state.lock();
        let kept = kept.get_mut(key)?;
        *clock += 1;
        let key = order.remove(&std::mem::replace(&mut kept.used, *clock))?;
        order.insert(*clock, key);
        Some(kept.value.clone())
    }

    /// Adds an entry that takes `bytes`, and removes others until all fit. An entry that is larger
    /// than the whole cache is not added.
    pub(crate) fn put(&self, key: K, value: Arc<T>, bytes: usize) {
        if bytes > self.bytes_max {
            return;
        }
        let mut state = self.state.lock();
        state.remove(&key);
        state.clock += 1;
        let used = state.clock;
        state.bytes += bytes;
        state.order.insert(used, key.clone());
        state.kept.insert(key, Kept { value, bytes, used });
        while (state.bytes > self.bytes_max || state.kept.len() > self.entries_max)
            && let Some((_, oldest)) = state.order.pop_first()
        {
            state.remove(&oldest);
        }
    }

    pub(crate) fn remove(&self, key: K) {
        self.state.lock().remove(&key);
    }

    pub(crate) fn remove_range(&self, keys: Range<K>) {
        let mut state = self.state.lock();
        let keys = Vec::from_iter(state.kept.range(keys).map(|(key, _)| key.clone()));
        keys.iter().for_each(|key| state.remove(key));
    }

    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.bytes() + bytes <= self.bytes_max
    }

    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }
}

impl<K: Ord, T> CacheState<K, T> {
    fn remove(&mut self, key: &K) {
        if let Some(gone) = self.kept.remove(key) {
            self.order.remove(&gone.used);
            self.bytes -= gone.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_go_first() {
        let cache = Cache::new(100, 10);
        cache.put(1, Arc::new(1), 40);
        cache.put(2, Arc::new(2), 40);
        assert!(cache.get(&1).is_some());
        cache.put(3, Arc::new(3), 40);
        let there: Vec<bool> = (1..=3).map(|n| cache.get(&n).is_some()).collect();
        assert_eq!(there, [true, false, true]);
        cache.put(4, Arc::new(4), 101);
        assert!(cache.get(&4).is_none());
        cache.put(1, Arc::new(9), 10);
        assert_eq!(cache.bytes(), 50);
        cache.remove_range(0..3);
        assert_eq!((cache.bytes(), cache.state.lock().order.len()), (40, 1));
    }
}
