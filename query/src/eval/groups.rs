//! Groups series by some of their labels. Only label ids are compared, not strings.

use proto::KeyedMap;
use serde::{Deserialize, Serialize};

use super::{LabelTable, METADATA_LABELS, RowLabels, Run};
use crate::dictionary::{NameId, PairId};
use crate::syntax::Matching;

#[derive(Clone, Debug, Default)]
pub(super) struct NameSet {
    /// Whether each name is in the set, by its id.
    members: Vec<bool>,
}

impl NameSet {
    pub(super) fn contains(&self, name: NameId) -> bool {
        self.members.get(name as usize).copied().unwrap_or(false)
    }

    fn insert(&mut self, name: NameId) {
        let needed = name as usize + 1;
        if self.members.len() < needed {
            self.members.resize(needed, false);
        }
        self.members[name as usize] = true;
    }
}

/// Which labels are the key of a series.
#[derive(Clone, Debug)]
pub(super) struct Keying {
    pub names: NameSet,
    /// Whether the key has all labels but `names`, not only `names`.
    pub without: bool,
}

impl Keying {
    /// Keys of an aggregation. `without` also leaves out the labels that describe the metric.
    pub(super) fn grouping(run: &mut Run<'_>, labels: &[String], without: bool) -> Keying {
        let metric: &[&str] = if without { &METADATA_LABELS } else { &[] };
        Keying::new(run, labels.iter().map(String::as_str).chain(metric.iter().copied()), without)
    }

    /// Keys of a vector match. `ignoring` is like `without`.
    pub(super) fn matching(run: &mut Run<'_>, matching: &Matching) -> Keying {
        Keying::grouping(run, &matching.labels, !matching.on)
    }

    pub(super) fn only(run: &mut Run<'_>, labels: &[&str]) -> Keying {
        Keying::new(run, labels.iter().copied(), false)
    }

    fn new<'l>(run: &mut Run<'_>, labels: impl Iterator<Item = &'l str>, without: bool) -> Keying {
        let mut names = NameSet::default();
        labels.for_each(|label| names.insert(run.names.intern_name(label)));
        Keying { names, without }
    }

    pub(super) fn key(&self, run: &Run<'_>, labels: &[PairId]) -> RowLabels {
        let kept = labels.iter().copied();
        kept.filter(|pair| self.names.contains(run.names.name_of(*pair)) != self.without).collect()
    }
}

/// Numbers the groups in order of first appearance.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Groups {
    /// Not sent: decoded groups are only merged into others.
    #[serde(skip)]
    numbers: KeyedMap<RowLabels, usize>,
    /// The key of each group.
    pub labels: LabelTable,
    /// The group of the last call of [`Groups::number`].
    last: usize,
}

impl Groups {
    /// Number of the group with this key, and whether it is new.
    pub(super) fn number(&mut self, key: RowLabels) -> (usize, bool) {
        // Series that follow each other often are in the same group.
        if self.last < self.labels.len() && self.labels.get(self.last) == key.as_slice() {
            return (self.last, false);
        }
        if let Some(number) = self.numbers.get(&key) {
            self.last = *number;
            return (*number, false);
        }
        let number = self.labels.len();
        self.labels.push(&key);
        self.numbers.insert(key, number);
        self.last = number;
        (number, true)
    }

    /// Number of the group with this key, if there is one.
    pub(super) fn find(&self, key: &RowLabels) -> Option<usize> {
        self.numbers.get(key).copied()
    }

    pub(super) fn len(&self) -> usize {
        self.labels.len()
    }
}
