//! The dictionary of one query: label names and (name, value) pairs as small integers.
//!
//! Sources intern the labels of the series that they return. The engine groups and joins by the
//! integers and needs the strings only for the result. One lock guards the dictionary: take it once
//! for each batch.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{KeyedMap, Labels, LabelsError};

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
    /// An empty dictionary.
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
    pairs: Vec<(NameId, Arc<str>)>,
    /// The pairs of each name, by value.
    pair_ids: Vec<KeyedMap<Arc<str>, PairId>>,
    value_bytes: usize,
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
        self.pair_ids.push(KeyedMap::default());
        id
    }

    /// The id of the pair `name="value"`, which is added if it is new.
    pub fn intern(&mut self, name: &str, value: &str) -> PairId {
        let name = self.intern_name(name);
        self.intern_value(name, value)
    }

    /// The id of a pair whose name has an id. The pair is added if it is new.
    pub fn intern_value(&mut self, name: NameId, value: &str) -> PairId {
        let values = &mut self.pair_ids[name as usize];
        if let Some(id) = values.get(value) {
            return *id;
        }
        let id = self.pairs.len() as PairId;
        self.value_bytes += value.len();
        let value: Arc<str> = Arc::from(value);
        values.insert(value.clone(), id);
        self.pairs.push((name, value));
        id
    }

    /// The id of a pair, if it has one.
    pub(crate) fn find_value(&self, name: NameId, value: &str) -> Option<PairId> {
        self.pair_ids[name as usize].get(value).copied()
    }

    /// The id of the label that marks a series of deltas, if it has one.
    pub fn delta_pair(&self) -> Option<PairId> {
        self.find_value(*self.name_ids.get(TEMPORALITY_LABEL)?, DELTA)
    }

    /// About how much memory the pairs take.
    pub(crate) fn bytes(&self) -> usize {
        self.pairs.len() * PAIR_BYTES + self.value_bytes
    }

    /// Appends the pairs of a label set to `out`, in order of the names.
    pub fn intern_labels(&mut self, labels: &Labels, out: &mut Vec<PairId>) {
        out.extend(labels.iter().map(|(name, value)| self.intern(name, value)));
    }

    /// The name of a pair.
    #[inline]
    pub fn name_of(&self, pair: PairId) -> NameId {
        self.pairs[pair as usize].0
    }

    /// The text of a name.
    pub fn name(&self, name: NameId) -> &str {
        &self.names[name as usize]
    }

    /// The value of a pair.
    pub fn value(&self, pair: PairId) -> &str {
        &self.pairs[pair as usize].1
    }

    /// The pair with this name among `labels`.
    pub(crate) fn pair_of(&self, labels: &[PairId], name: NameId) -> Option<PairId> {
        labels.iter().copied().find(|pair| self.name_of(*pair) == name)
    }

    /// The value of the label with this name among `labels`, or "".
    pub(crate) fn value_of(&self, labels: &[PairId], name: NameId) -> &str {
        self.pair_of(labels, name).map_or("", |pair| self.value(pair))
    }

    /// The name and the value of a pair.
    pub fn pair(&self, pair: PairId) -> (&str, &str) {
        let (name, value) = &self.pairs[pair as usize];
        (&self.names[*name as usize], value)
    }

    /// Number of names.
    pub fn names_len(&self) -> usize {
        self.names.len()
    }

    /// Number of pairs.
    pub fn pairs_len(&self) -> usize {
        self.pairs.len()
    }

    /// The label set with these pairs.
    pub fn labels(&self, pairs: &[PairId]) -> Result<Labels, LabelsError> {
        Labels::from_pairs(pairs.iter().map(|pair| self.pair(*pair)))
    }

    /// The rank of each pair in Prometheus' order of labels: by name, then by value. With the
    /// ranks, label sets can be compared as integers.
    pub fn ranks(&self) -> Vec<u32> {
        let mut order: Vec<PairId> = (0..self.pairs.len() as PairId).collect();
        order.sort_unstable_by(|a, b| self.pair(*a).cmp(&self.pair(*b)));
        let mut ranks = vec![0; order.len()];
        for (rank, pair) in order.into_iter().enumerate() {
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
