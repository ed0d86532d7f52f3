//! The labels of merged series, in Prometheus' order.

use proto::Labels;
use query::{Interner, PairId};

use crate::context::{Budget, ReadError};
use crate::merge::MergedSeries;

/// Spare capacity for the end of the response, so that appending it does not reallocate.
const END_BYTES: usize = 1 << 10;

/// Sorted label sets, with each label pair stored once.
pub struct LabelSets {
    merged: MergedSeries,
    names: Interner,
    /// Indexes into `merged`, sorted by labels.
    order: Vec<usize>,
}

impl LabelSets {
    /// `names` is the dictionary of `merged`.
    pub(crate) fn sorted(merged: MergedSeries, names: Interner) -> LabelSets {
        let ranks = names.ranks();
        let ranks_of = |index: usize| merged.pairs(index).iter().map(|pair| ranks[*pair as usize]);
        let mut order: Vec<usize> = (0..merged.len()).collect();
        // A block gives its series in order, and this sort is fast on such runs.
        order.sort_by(|a, b| ranks_of(*a).cmp(ranks_of(*b)));
        LabelSets { merged, names, order }
    }

    pub fn count(&self) -> usize {
        self.order.len()
    }

    /// Keeps the first sets. Returns whether there were more.
    pub fn truncate(&mut self, limit: usize) -> bool {
        let has_more = self.order.len() > limit;
        self.order.truncate(limit);
        has_more
    }

    fn iter(&self) -> impl Iterator<Item = &[PairId]> {
        self.order.iter().map(|index| self.merged.pairs(*index))
    }

    /// Copies each set into its own [`Labels`].
    pub(crate) fn to_labels(&self, budget: &Budget) -> Result<Vec<Labels>, ReadError> {
        let mut sets = Vec::with_capacity(self.order.len());
        for pairs in self.iter() {
            let set = self.names.labels(pairs);
            let set = set.map_err(|error| ReadError::Damaged(error.to_string()))?;
            // Charge twice: for this copy, and for the response body that is written from it.
            budget.take(2 * (set.as_bytes().len() + size_of::<Labels>()) as u64)?;
            sets.push(set);
        }
        Ok(sets)
    }

    /// Appends the sets as a JSON array of objects. Each pair is escaped once.
    pub fn write_json(&self, budget: &Budget, out: &mut Vec<u8>) -> Result<(), ReadError> {
        let mut members = Vec::new();
        let mut starts = vec![0];
        for pair in 0..self.names.pairs_len() as PairId {
            proto::throttle::point();
            let before = members.len();
            let (name, value) = self.names.pair(pair);
            for (text, end) in [(name, b':'), (value, b',')] {
                serde_json::to_writer(&mut members, text).expect("a vector takes any text");
                members.push(end);
            }
            budget.take((members.len() - before) as u64)?;
            starts.push(members.len());
        }
        let member = |pair: &PairId| &members[starts[*pair as usize]..starts[*pair as usize + 1]];
        let lengths = self.iter().flatten().map(|pair| member(pair).len());
        let bytes = lengths.sum::<usize>() + 3 * self.order.len() + 2;
        budget.take(bytes as u64)?;
        out.reserve(bytes + END_BYTES);
        out.push(b'[');
        for pairs in self.iter() {
            proto::throttle::point();
            out.push(b'{');
            pairs.iter().for_each(|pair| out.extend_from_slice(member(pair)));
            out.pop_if(|last| *last == b',');
            out.extend_from_slice(b"},");
        }
        out.pop_if(|last| *last == b',');
        out.push(b']');
        Ok(())
    }
}
