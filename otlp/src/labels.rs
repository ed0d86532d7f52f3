//! The labels of a point: its attributes, merged with the labels of its resource and scope.

use std::ops::Range;

use proto::labels::{METRIC_NAME, put_label};

use crate::defect::{ATTRIBUTES_MAX, Defect};
use crate::messages::Attribute;
use crate::names::put_label_name;
use crate::settings::Settings;
use crate::value::{check_length, put_text, put_value};

/// What happens if a point has an attribute with the name of a shared label.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// The attribute counts.
    Fallback,
    /// The shared label counts. An empty one removes the attribute.
    Override,
}

#[derive(Clone)]
struct SharedLabel {
    name: Range<usize>,
    value: Range<usize>,
    rank: Rank,
}

/// Labels that many points share.
#[derive(Default)]
pub(crate) struct SharedLabels {
    text: Vec<u8>,
    labels: Vec<SharedLabel>,
}

impl SharedLabels {
    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.labels.clear();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// The number of labels that have a value, and the length of their names and values.
    pub(crate) fn size(&self) -> (usize, usize) {
        let shown = self.labels.iter().filter(|label| !label.value.is_empty());
        (shown.clone().count(), shown.map(|label| label.name.len() + label.value.len()).sum())
    }

    /// Adds a label that overrides attributes.
    pub(crate) fn push(&mut self, name: &str, value: &[u8]) -> Result<(), Defect> {
        self.push_as(Rank::Override, name, value)
    }

    pub(crate) fn push_as(&mut self, rank: Rank, name: &str, value: &[u8]) -> Result<(), Defect> {
        check_length(self.text.len() + value.len())?;
        let start = self.text.len();
        self.text.extend_from_slice(name.as_bytes());
        let middle = self.text.len();
        put_text(&mut self.text, value);
        self.end_label(start, middle, rank);
        Ok(())
    }

    /// Adds the label of an attribute, unless its value is empty.
    pub(crate) fn push_attribute(
        &mut self,
        attribute: Attribute<'_>,
        rank: Rank,
        settings: &Settings,
    ) -> Result<(), Defect> {
        if self.labels.len() >= ATTRIBUTES_MAX {
            return Err(Defect::TooManyAttributes);
        }
        let start = self.text.len();
        put_label_name(&mut self.text, attribute.key, settings)?;
        let middle = self.text.len();
        put_value(&mut self.text, attribute.value)?;
        if self.text.len() > middle {
            self.end_label(start, middle, rank);
        }
        Ok(())
    }

    fn end_label(&mut self, start: usize, middle: usize, rank: Rank) {
        self.labels.push(SharedLabel { name: start..middle, value: middle..self.text.len(), rank });
    }

    /// Adds the labels of `other`, its last one first: that one beats the others of its name.
    pub(crate) fn extend(&mut self, other: &SharedLabels) {
        for SharedLabel { name, value, rank } in other.labels.iter().rev() {
            let start = self.text.len();
            self.text.extend_from_slice(&other.text[name.start..value.end]);
            self.end_label(start, start + name.len(), *rank);
        }
    }

    /// Sorts the labels, and keeps the first of those with one name.
    pub(crate) fn sort(&mut self) {
        let text = &self.text;
        self.labels.sort_by_key(|label| &text[label.name.clone()]);
        self.labels.dedup_by_key(|label| &text[label.name.clone()]);
    }
}

#[derive(Default)]
pub(crate) struct OwnLabels<'a> {
    /// The keys that `names` and `order` were made for. Most points have those of the previous one.
    keys: Vec<&'a [u8]>,
    names: Vec<u8>,
    /// The name and the index of each attribute, sorted by name, then by key.
    order: Vec<(Range<usize>, usize)>,
    text: Vec<u8>,
    /// The name and the value of each label, sorted by name.
    labels: Vec<(Range<usize>, Range<usize>)>,
}

impl<'a> OwnLabels<'a> {
    /// Values of attributes whose names become equal are joined by `;`.
    pub(crate) fn set(
        &mut self,
        attributes: &[Attribute<'a>],
        settings: &Settings,
    ) -> Result<(), Defect> {
        let keys = attributes.iter().map(|attribute| attribute.key);
        if self.keys.len() != attributes.len() || !keys.eq(self.keys.iter().copied()) {
            self.keys.clear();
            self.order.clear();
            self.set_names(attributes, settings).inspect_err(|_| self.order.clear())?;
        }
        self.text.clear();
        self.labels.clear();
        for (name, index) in &self.order {
            let joined = self.labels.pop_if(|(previous, _)| previous == name);
            let start = joined.map_or(self.text.len(), |(_, value)| value.start);
            if start < self.text.len() {
                self.text.push(b';');
            }
            put_value(&mut self.text, attributes[*index].value)?;
            self.labels.push((name.clone(), start..self.text.len()));
        }
        Ok(())
    }

    fn set_names(
        &mut self,
        attributes: &[Attribute<'a>],
        settings: &Settings,
    ) -> Result<(), Defect> {
        if attributes.len() > ATTRIBUTES_MAX {
            return Err(Defect::TooManyAttributes);
        }
        self.names.clear();
        for (index, attribute) in attributes.iter().enumerate() {
            let start = self.names.len();
            put_label_name(&mut self.names, attribute.key, settings)?;
            self.order.push((start..self.names.len(), index));
        }
        let names = &self.names;
        self.order.sort_by_key(|(name, index)| (&names[name.clone()], attributes[*index].key));
        // Equal names get equal ranges, so that a point need not compare their bytes.
        for at in 1..self.order.len() {
            let previous = self.order[at - 1].0.clone();
            if names[previous.clone()] == names[self.order[at].0.clone()] {
                self.order[at].0 = previous;
            }
        }
        self.keys.extend(attributes.iter().map(|attribute| attribute.key));
        Ok(())
    }
}

/// The encoded labels of a point, and the places of those that differ between its series.
#[derive(Default)]
pub(crate) struct PointLabels {
    /// All but the metric's name.
    bytes: Vec<u8>,
    /// Where the metric's name belongs.
    name_at: usize,
    /// Where `le` or `quantile` belongs. It replaces an attribute of that name.
    bound_at: Range<usize>,
    series: Vec<u8>,
    has_target: bool,
}

impl PointLabels {
    /// `bound` is the name of the label that tells the point's series apart, or empty.
    pub(crate) fn set(&mut self, own: &OwnLabels<'_>, shared: &SharedLabels, bound: &str) {
        self.bytes.clear();
        self.name_at = 0;
        self.bound_at = 0..0;
        self.has_target = false;
        let mut own_labels = own
            .labels
            .iter()
            .map(|(name, value)| (&own.names[name.clone()], &own.text[value.clone()]))
            .peekable();
        for label in &shared.labels {
            let name = &shared.text[label.name.clone()];
            let mut value = &shared.text[label.value.clone()];
            while let Some((own_name, own_value)) =
                own_labels.next_if(|(own_name, _)| !is_before(name, own_name))
            {
                if own_name != name {
                    self.push(own_name, own_value, bound);
                } else if label.rank == Rank::Fallback && !own_value.is_empty() {
                    value = own_value;
                }
            }
            self.push(name, value, bound);
        }
        own_labels.for_each(|(name, value)| self.push(name, value, bound));
    }

    #[inline]
    fn push(&mut self, name: &[u8], value: &[u8], bound: &str) {
        if value.is_empty() || name == METRIC_NAME.as_bytes() {
            return;
        }
        put_label(&mut self.bytes, name, value);
        let end = self.bytes.len();
        if is_before(name, METRIC_NAME.as_bytes()) {
            self.name_at = end;
        }
        if is_before(name, bound.as_bytes()) {
            self.bound_at = end..end;
        } else if name == bound.as_bytes() {
            self.bound_at.end = end;
        }
        self.has_target |= matches!(name, b"job" | b"instance");
    }

    /// Whether there is a label `job` or `instance`.
    pub(crate) fn has_target(&self) -> bool {
        self.has_target
    }

    /// The labels of one series. `name` and `bound` are encoded labels.
    pub(crate) fn series(&mut self, name: &[u8], bound: Option<&[u8]>) -> &[u8] {
        let PointLabels { bytes, name_at, bound_at, series, .. } = self;
        series.clear();
        series.extend_from_slice(&bytes[..*name_at]);
        series.extend_from_slice(name);
        if let Some(bound) = bound {
            series.extend_from_slice(&bytes[*name_at..bound_at.start]);
            series.extend_from_slice(bound);
            series.extend_from_slice(&bytes[bound_at.end..]);
        } else {
            series.extend_from_slice(&bytes[*name_at..]);
        }
        series
    }
}

/// The order of names. Most differ in their first byte, which spares a call of `memcmp`.
#[inline]
fn is_before(one: &[u8], other: &[u8]) -> bool {
    if one.first() == other.first() { one < other } else { one.first() < other.first() }
}
