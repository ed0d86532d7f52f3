//! Finds HA pairs in the series that sources return, before they are merged.

use storage::PackedSeries;

use super::fanout::Fanout;
use crate::config::DEFAULT_REPLICA_LABELS;

/// How the warning about a replica label that is not in use begins.
pub(crate) const NOT_DEDUPLICATED: &str = "HA pairs may count twice";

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

/// The warning about stored series with a default replica label that the flag has replaced.
fn not_deduplicated(name: &str) -> String {
    format!(
        "{NOT_DEDUPLICATED}: stored series have the label {name}, but --query.replica-label \
         replaces the default replica labels and does not name it; add \
         --query.replica-label={name} to deduplicate them"
    )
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

    /// A warning for each of those in which these series differ.
    pub(super) fn replica_warnings(&self, parts: &[PackedSeries]) -> Vec<String> {
        let differing = self.unused_replica_labels().filter(|name| differ_in(parts.iter(), name));
        differing.map(not_deduplicated).collect()
    }
}
