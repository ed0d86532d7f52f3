//! The dictionary of one query: label names and (name, value) pairs as small integers.
//!
//! Sources intern the labels of the series that they return. The engine groups and joins by the
//! integers and needs the strings only for the result. One lock guards the dictionary: take it once
//! for each batch.

use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use hashbrown::HashTable;
use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{HashKey, KeyedMap, Labels, LabelsError};

/// About what a pair takes in memory beside its value.
pub(crate) const PAIR_BYTES: usize = 128;

/// Id of a (name, value) pair in the [`Dictionary`] of a query.
pub type PairId = u32;

/// Id of a label name in the [`Dictionary`] of a query.
pub type NameId = u32;

/// The dictionary of one query, shared by all its sources. Clones share the content.
#[derive(Clone, Default, Debug)]
pub struct Dictionary {
    interner: Arc<Mutex<Interner>>,
}

impl Dictionary {
    pub fn new() -> Dictionary {
        Dictionary::default()
    }

    /// The id of one pair. For several pairs, use [`Dictionary::lock`] once.
    pub fn intern(&self, name: &str, value: &str) -> PairId {
        self.lock().intern(name, value)
    }

    /// Locks the dictionary for a batch of work. Do not hold the lock across an await.
    pub fn lock(&self) -> MutexGuard<'_, Interner> {
        self.interner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the dictionary, unless another thread holds the lock.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, Interner>> {
        match self.interner.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(error)) => Some(error.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Takes the content out, for the evaluation.
    pub fn into_interner(self) -> Interner {
        std::mem::take(&mut *self.lock())
    }
}

/// The content of a [`Dictionary`]. Ids count up from 0 and are never reused.
#[derive(Default, Debug)]
pub struct Interner {
    names: Vec<Arc<str>>,
    name_ids: KeyedMap<Arc<str>, NameId>,
    /// The name of each pair. Grouping reads only these.
    pair_names: Vec<NameId>,
    pairs: Vec<Pair>,
    /// The values of all pairs, one after the other.
    values: String,
    pair_ids: HashTable<PairId>,
    key: HashKey,
}

#[derive(Clone, Copy, Debug)]
struct Pair {
    hash: u64,
    /// Where its value is in [`Interner::values`].
    start: usize,
    end: usize,
}

impl Interner {
    /// The id of a label name, which is added if it is new.
    pub fn intern_name(&mut self, name: &str) -> NameId {
        if let Some(id) = self.name_ids.get(name) {
            return *id;
        }
        let id = self.names.len() as NameId;
        let name: Arc<str> = Arc::from(name);
        self.names.push(name.clone());
        self.name_ids.insert(name, id);
        id
    }

    /// The id of the pair `name="value"`, which is added if it is new.
    pub fn intern(&mut self, name: &str, value: &str) -> PairId {
        let name = self.intern_name(name);
        self.intern_value(name, value)
    }

    /// The id of a pair whose name has an id. The pair is added if it is new.
    pub fn intern_value(&mut self, name: NameId, value: &str) -> PairId {
        let hash = self.hash(name, value);
        if let Some(id) = self.find(hash, name, value) {
            return id;
        }
        self.pair_names.push(name);
        let Interner { pairs, values, pair_ids, .. } = self;
        let id = pairs.len() as PairId;
        pairs.push(Pair { hash, start: values.len(), end: values.len() + value.len() });
        values.push_str(value);
        pair_ids.insert_unique(hash, id, |id| pairs[*id as usize].hash);
        id
    }

    pub(crate) fn find_value(&self, name: NameId, value: &str) -> Option<PairId> {
        self.find(self.hash(name, value), name, value)
    }

    #[inline]
    fn hash(&self, name: NameId, value: &str) -> u64 {
        self.key.hash_one((name, self.key.hash_bytes(value.as_bytes())))
    }

    #[inline]
    fn find(&self, hash: u64, name: NameId, value: &str) -> Option<PairId> {
        let is_same = |id: &PairId| self.name_of(*id) == name && self.value(*id) == value;
        self.pair_ids.find(hash, is_same).copied()
    }

    /// The id of the label that marks a series of deltas, if it has one.
    pub fn delta_pair(&self) -> Option<PairId> {
        self.find_value(self.find_name(TEMPORALITY_LABEL)?, DELTA)
    }

    pub(crate) fn find_name(&self, name: &str) -> Option<NameId> {
        self.name_ids.get(name).copied()
    }

    /// About how much memory the pairs take.
    pub(crate) fn bytes(&self) -> usize {
        self.pairs.len() * PAIR_BYTES + self.values.len()
    }

    /// Appends the pairs of a label set to `out`, in order of the names.
    pub(crate) fn intern_labels(&mut self, labels: &Labels, out: &mut Vec<PairId>) {
        out.extend(labels.iter().map(|(name, value)| self.intern(name, value)));
    }

    #[inline]
    pub fn name_of(&self, pair: PairId) -> NameId {
        self.pair_names[pair as usize]
    }

    pub fn name(&self, name: NameId) -> &str {
        &self.names[name as usize]
    }

    #[inline]
    pub fn value(&self, pair: PairId) -> &str {
        let Pair { start, end, .. } = self.pairs[pair as usize];
        &self.values[start..end]
    }

    pub(crate) fn pair_of(&self, labels: &[PairId], name: NameId) -> Option<PairId> {
        labels.iter().copied().find(|pair| self.name_of(*pair) == name)
    }

    /// The value of the label with this name among `labels`, or "".
    pub(crate) fn value_of(&self, labels: &[PairId], name: NameId) -> &str {
        self.pair_of(labels, name).map_or("", |pair| self.value(pair))
    }

    pub fn pair(&self, pair: PairId) -> (&str, &str) {
        (self.name(self.name_of(pair)), self.value(pair))
    }

    pub fn pairs_len(&self) -> usize {
        self.pairs.len()
    }

    pub fn labels(&self, pairs: &[PairId]) -> Result<Labels, LabelsError> {
        Labels::from_pairs(pairs.iter().map(|pair| self.pair(*pair)))
    }

    /// The rank of each pair in Prometheus' order of labels: by name, then by value. With the
    /// ranks, label sets can be compared as integers.
    pub fn ranks(&self) -> Vec<u32> {
        let mut names = Vec::from_iter(0..self.names.len());
        names.sort_unstable_by_key(|name| &self.names[*name]);
        let mut name_ranks = vec![0; names.len()];
        (0..).zip(names).for_each(|(rank, name): (u32, _)| name_ranks[name] = rank);
        let keyed = |pair| (name_ranks[self.name_of(pair) as usize], self.value(pair), pair);
        let mut order = Vec::from_iter((0..self.pairs.len() as PairId).map(keyed));
        order.sort_unstable();
        let mut ranks = vec![0; order.len()];
        for (rank, (.., pair)) in order.into_iter().enumerate() {
            ranks[pair as usize] = rank as u32;
        }
        ranks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_pairs_have_one_id() {
        let dictionary = Dictionary::new();
        let a = dictionary.intern("job", "x");
        let b = dictionary.intern("job", "y");
        assert_ne!(a, b);
        assert_eq!(dictionary.intern("job", "x"), a);
        let interner = dictionary.lock();
        assert_eq!(interner.pair(b), ("job", "y"));
        assert_eq!(interner.name_of(a), interner.name_of(b));
    }

    #[test]
    fn ranks_follow_names_then_values() {
        let mut interner = Interner::default();
        let z = interner.intern("z", "0");
        let b10 = interner.intern("b", "10");
        let b2 = interner.intern("b", "2");
        let ranks = interner.ranks();
        assert!(ranks[b10 as usize] < ranks[b2 as usize]);
        assert!(ranks[b2 as usize] < ranks[z as usize]);
    }
}
