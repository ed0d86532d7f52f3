//! What reads return.

use std::collections::BTreeSet;

use proto::rpc::HeadPage;
use proto::{Matcher, MetadataEntry, TenantName};

use super::{Budget, Notice, ReadError};

/// Allocators round small sizes up to a multiple of this.
const ALLOCATION_BYTES: usize = 16;

/// Selectors as the HTTP API takes them: a series counts if it fulfils all matchers of any of
/// them. Without selectors all series count.
pub type Selectors = Vec<Vec<Matcher>>;

/// Names of metrics, each with its tenant. `None` stands for all tenants of the reader.
pub(crate) type ReturnedMetrics = BTreeSet<(Option<TenantName>, String)>;

/// Something found, and why it may be incomplete.
#[derive(Debug, Default)]
pub struct Found<T> {
    /// What was found.
    pub items: T,
    /// Why it may be incomplete; empty if it is complete.
    pub warnings: BTreeSet<String>,
}

/// What the sources have returned, before it is merged.
#[derive(Debug, Default)]
pub struct Fetched<T> {
    /// In the order of the sources. Several of them may have the same series or text.
    pub parts: Vec<T>,
    pub notices: Vec<Notice>,
}

impl<T> Fetched<T> {
    pub fn add(&mut self, Fetched { parts, mut notices }: Fetched<T>) {
        self.parts.extend(parts);
        notices.retain(|notice| !self.notices.contains(notice));
        self.notices.extend(notices);
    }

    pub fn join(each: Vec<Fetched<T>>) -> Fetched<T> {
        let mut each = each.into_iter();
        let mut all = each.next().unwrap_or(Fetched { parts: Vec::new(), notices: Vec::new() });
        each.for_each(|more| all.add(more));
        all
    }
}

/// Receives the series in the heads of all nodes, page by page. Several nodes may send each.
pub(crate) trait PageSink: Send {
    fn add(&mut self, page: &HeadPage, budget: &Budget) -> Result<(), ReadError>;
}

pub(crate) fn invalid_page() -> ReadError {
    ReadError::Damaged("a page of series in the answer is invalid".to_owned())
}

/// Bytes of memory for a copy of an entry, in a list or tree that may be half empty.
pub(crate) fn held_bytes(entry: &MetadataEntry) -> u64 {
    let MetadataEntry { family, help, unit, .. } = entry;
    let texts = [family, help, unit].map(|text| text.len().next_multiple_of(ALLOCATION_BYTES));
    (2 * size_of::<MetadataEntry>() + texts.iter().sum::<usize>()) as u64
}
