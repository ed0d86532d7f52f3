//! Selections, and the series that they find, with encoded chunks.
//!
//! The head, the local blocks and the bucket all answer in this form. Chunks of one series may
//! overlap in time: out-of-order chunks, or copies in two blocks. The reader of the samples merges
//! them and takes [`proto::greater_value`] where copies of one timestamp differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proto::{Labels, Matcher, SeriesId, TenantName};
use ulid::Ulid;

use crate::{Budget, StorageError};

/// Chunk encoding number of Prometheus for XOR-compressed floats.
pub const ENCODING_XOR: u8 = 1;

/// The order in which resolutions are chosen, the best one first: the coarsest one that is allowed,
/// then finer ones, then coarser ones. All are in milliseconds.
pub fn resolution_rank(resolution_ms: i64, resolution_max_ms: i64) -> (bool, i64) {
    let is_coarser = resolution_ms > resolution_max_ms;
    (is_coarser, if is_coarser { resolution_ms } else { -resolution_ms })
}

/// An encoded run of samples of one series.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// Timestamp of the first sample, milliseconds since the Unix epoch.
    pub min_ms: i64,
    /// Timestamp of the last sample, inclusive.
    pub max_ms: i64,
    /// Prometheus' number of the encoding, [`ENCODING_XOR`] for floats.
    pub encoding: u8,
    /// The encoded bytes, without length, encoding byte or checksum.
    pub data: Bytes,
}

impl Chunk {
    /// Whether the chunk may hold samples of `start_ms..=end_ms`.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.view().overlaps(start_ms, end_ms)
    }

    pub fn view(&self) -> ChunkView<'_> {
        let Chunk { min_ms, max_ms, encoding, data } = self;
        ChunkView { min_ms: *min_ms, max_ms: *max_ms, encoding: *encoding, data }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkView<'a> {
    /// Timestamp of the first sample.
    pub min_ms: i64,
    /// Timestamp of the last sample, inclusive.
    pub max_ms: i64,
    pub encoding: u8,
    pub data: &'a [u8],
}

impl ChunkView<'_> {
    /// Whether the chunk may hold samples of `start_ms..=end_ms`.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.min_ms <= end_ms && self.max_ms >= start_ms
    }
}

/// One series and its chunks, ordered by `min_ms`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeriesChunks {
    pub tenant: TenantName,
    pub id: SeriesId,
    /// The series' labels, without tenant and replica labels.
    pub labels: Labels,
    /// Its chunks that overlap the selected time; empty with [`Selection::labels_only`].
    pub chunks: Vec<Chunk>,
}

/// Selects series by tenant and labels, and samples by time.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Matchers on the tenant's name; all must match. Their label names are ignored.
    pub tenants: Vec<Matcher>,
    /// Matchers on the labels; all must match.
    pub matchers: Vec<Matcher>,
    /// First timestamp, inclusive, milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// Last timestamp, inclusive.
    pub end_ms: i64,
    /// Leaves the chunks out of the answer. A series is still found only if one of its chunks
    /// overlaps the time.
    pub labels_only: bool,
    /// Only the latest sample of each series within the time is needed. Sources may leave out
    /// earlier ones.
    pub latest_only: bool,
    /// Asks for the exemplars of the series in place of their samples. Only heads have them; see
    /// [`Head::select_exemplars`](crate::head::Head::select_exemplars).
    pub exemplars: bool,
    /// Data may be downsampled to this resolution, in milliseconds; 0 asks for raw samples. Data
    /// that exists only in a coarser one is read as well.
    pub resolution_max_ms: i64,
    /// Local blocks whose series a node leaves out: the reader has them from a merged block in the
    /// bucket, with other labels.
    pub except_blocks: BTreeSet<Ulid>,
    /// Memory budget of the answer; `None` if the reader limits it in another way.
    pub budget: Option<Arc<Budget>>,
}

impl Selection {
    /// Takes bytes out of the budget.
    pub(crate) fn charge(&self, bytes: u64) -> Result<(), StorageError> {
        self.budget.as_ref().map_or(Ok(()), |budget| budget.take(bytes))
    }

    /// The same selection without chunks, for a read that keeps only some texts of what it finds.
    pub(crate) fn for_texts(&self) -> Selection {
        let budget = self.budget.as_ref().map(|budget| Arc::new(budget.part()));
        Selection { labels_only: true, budget, ..self.clone() }
    }

    /// Takes the bytes of texts out of the budget.
    pub(crate) fn charge_texts<'t>(
        &self,
        texts: impl IntoIterator<Item = &'t String>,
    ) -> Result<(), StorageError> {
        let bytes = texts.into_iter().map(|text| text.len() + size_of::<String>());
        self.charge(bytes.sum::<usize>() as u64)
    }

    /// Adds texts to those that a read has found, and takes the new ones out of the budget.
    pub(crate) fn add_texts(
        &self,
        found: &mut BTreeSet<String>,
        mut texts: BTreeSet<String>,
    ) -> Result<(), StorageError> {
        texts.retain(|text| !found.contains(text));
        self.charge_texts(&texts)?;
        found.append(&mut texts);
        Ok(())
    }

    /// The selection for a block of this resolution. A value stands for the time until the next
    /// one, so the last one before the start belongs to it. The first one after the end shows
    /// whether its series was there at the end.
    pub(crate) fn at_resolution(&self, resolution_ms: i64) -> Selection {
        let start_ms = self.start_ms.saturating_sub(resolution_ms);
        let after_ms = if self.labels_only { 0 } else { resolution_ms };
        Selection { start_ms, end_ms: self.end_ms.saturating_add(after_ms), ..self.clone() }
    }

    pub fn takes_tenant(&self, tenant: &TenantName) -> bool {
        self.tenants.iter().all(|matcher| matcher.matches(tenant.as_str()))
    }

    /// The entries of the selected tenants, in order. If a matcher lists its tenants, the others
    /// cost nothing.
    pub(crate) fn tenants_in<'m, T>(
        &self,
        all: &'m BTreeMap<TenantName, T>,
    ) -> Vec<(&'m TenantName, &'m T)> {
        let Some(mut names) = self.tenants.iter().find_map(Matcher::set_matches) else {
            return all.iter().filter(|(tenant, _)| self.takes_tenant(tenant)).collect();
        };
        names.sort_unstable();
        names.dedup();
        let named = names.iter().filter_map(|name| all.get_key_value(&TenantName::new(name).ok()?));
        named.filter(|(tenant, _)| self.takes_tenant(tenant)).collect()
    }

    /// Whether a label set is selected. A missing label has the value "".
    pub fn takes_labels(&self, labels: &Labels) -> bool {
        self.matchers
            .iter()
            .all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or("")))
    }
}
