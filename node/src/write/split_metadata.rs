//! Gives each tenant of a split OTLP request only the metadata of its own metrics.

use std::collections::BTreeMap;

use proto::labels::METRIC_NAME;
use proto::remote_write::raw_labels;
use proto::{KeyedMap, MetricType, SeriesId};

use super::RequestBuilder;

/// Metadata beyond this is left out.
const BYTES_MAX: usize = 4 << 20;
/// Memory of an entry without its texts.
const ENTRY_BYTES: usize = 128;
/// What the names of a family's series can end with.
const SUFFIXES: [&str; 4] = ["", "_bucket", "_count", "_sum"];

/// The metadata of a request, until all of its series have been seen.
#[derive(Default)]
pub(crate) struct SplitMetadata {
    /// Type, help and unit by family; `None` if they differ, as they may be of two tenants.
    offered: BTreeMap<String, Option<(MetricType, String, String)>>,
    bytes: usize,
    /// Hashes of the metric names that the pass has kept.
    kept: KeyedMap<u64, ()>,
}

fn hash_of(name: &[u8]) -> u64 {
    SeriesId::of(name, 0).0 as u64
}

impl SplitMetadata {
    pub(crate) fn offer(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str) {
        if let Some(known) = self.offered.get_mut(family) {
            known.take_if(|it| (it.0, &*it.1, &*it.2) != (metric_type, help, unit));
        } else if self.bytes < BYTES_MAX {
            self.bytes += ENTRY_BYTES + family.len() + help.len() + unit.len();
            let entry = (metric_type, help.to_owned(), unit.to_owned());
            self.offered.insert(family.to_owned(), Some(entry));
        }
    }

    /// Records that the pass stores a series with these label entries.
    pub(crate) fn keep(&mut self, series: &[u8]) {
        let mut labels = raw_labels(series).map_while(Result::ok);
        let name = labels.find(|(name, _)| *name == METRIC_NAME.as_bytes());
        self.kept.extend(name.map(|(_, value)| (hash_of(value), ())));
    }

    pub(crate) fn add_to(self, builder: &mut RequestBuilder<'_>) {
        for (family, entry) in &self.offered {
            let Some((metric_type, help, unit)) = entry else { continue };
            let mut names = SUFFIXES.iter().map(|suffix| format!("{family}{suffix}"));
            if names.any(|name| self.kept.contains_key(&hash_of(name.as_bytes()))) {
                builder.raw_metadata(*metric_type, [family, help, unit].map(|it| it.as_bytes()));
            }
        }
    }
}
