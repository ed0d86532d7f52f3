//! Finds HA pairs in the series that sources return, before they are merged.

use storage::PackedSeries;

use super::Notice;
use super::fanout::Fanout;
use crate::config::DEFAULT_REPLICA_LABELS;

/// Whether the series have more than one value of a label.
fn differ_in<'p>(parts: impl Iterator<Item = &'p PackedSeries>, name: &str) -> bool {
    let mut values = parts.flat_map(|part| part.pairs().values_of(name));
    values.next().is_some_and(|first| values.any(|value| value != first))
}

/// Whether a source may have cut a series down to its latest sample.
fn has_single_sample(part: &PackedSeries) -> bool {
    part.groups().iter().any(|group| {
        let mut chunks = (0..group.len()).flat_map(|index| group.chunks(index));
        chunks.any(|chunk| chunk.min_ms == chunk.max_ms)
    })
}

impl Fanout {
    /// Whether a read of only the latest samples is not enough. To choose a server of an HA pair,
    /// the merge needs its scrape interval and its gaps.
    pub(super) fn needs_earlier_samples(&self, parts: &[Vec<PackedSeries>]) -> bool {
        self.replica_labels.iter().any(|name| differ_in(parts.iter().flatten(), name))
            && parts.iter().flatten().any(has_single_sample)
    }

    /// The default replica labels that the flag has replaced. There are none if deduplication is
    /// off.
    pub(super) fn unused_replica_labels(&self) -> impl Iterator<Item = &'static str> {
        let used = &self.replica_labels;
        let defaults = DEFAULT_REPLICA_LABELS.into_iter().filter(|_| !used.is_empty());
        defaults.filter(|name| !used.iter().any(|used| used == name))
    }

    /// A notice for each of those in which these series differ.
    pub(super) fn replica_notices(&self, parts: &[PackedSeries]) -> Vec<Notice> {
        let differing = self.unused_replica_labels().filter(|name| differ_in(parts.iter(), name));
        differing.map(|label| Notice::NotDeduplicated { label: label.to_owned() }).collect()
    }
}
