//! Metadata of metric families over all nodes.
//!
//! Replicas have the same entries, and so do tenants with the same exporters. So the sources give
//! small pages, and a query holds and pays for each entry once.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::{Matcher, MetadataEntry, NodeId, TenantName};

use super::fanout::Fanout;
use super::names::{Families, Found};
use super::sources::{Completeness, LocalReplica, MetadataPage, MetadataSelection, TimeRange};
use super::{Budget, QuerierError, QuerySlot, ReadError, RunningQuery};

/// Memory of a page.
const PAGE_BYTES: u64 = 512 << 10;
/// Allocators round small sizes up to a multiple of this.
const ALLOCATION_BYTES: usize = 16;

/// Bytes of memory for a copy of an entry, in a list or tree that may be half empty.
pub(super) fn held_bytes(entry: &MetadataEntry) -> u64 {
    let MetadataEntry { family, help, unit, .. } = entry;
    let texts = [family, help, unit].map(|text| text.len().next_multiple_of(ALLOCATION_BYTES));
    (2 * size_of::<MetadataEntry>() + texts.iter().sum::<usize>()) as u64
}

impl MetadataSelection {
    /// All families of the tenants that match, on one page.
    pub fn of(tenants: Vec<Matcher>) -> MetadataSelection {
        MetadataSelection { tenants, family: None, after: None, page_bytes: u64::MAX, budget: None }
    }

    pub(super) fn takes_tenant(&self, tenant: &TenantName) -> bool {
        self.tenants.iter().all(|matcher| matcher.matches(tenant.as_str()))
    }
}

/// Reads the pages of one source into the entries of all.
#[derive(Clone)]
struct PageReader {
    selection: MetadataSelection,
    entries: Arc<Mutex<BTreeSet<MetadataEntry>>>,
    slot: Arc<QuerySlot>,
}

impl PageReader {
    /// A reader for one node; `None` is this one.
    fn at(&self, fanout: &Fanout, node: Option<NodeId>) -> PageReader {
        let mut reader = self.clone();
        reader.selection.tenants = fanout.tenants_at(node, &self.selection.tenants);
        reader
    }

    /// Adds the new entries of a page, and moves on. Returns whether there is another page.
    fn add(&mut self, page: MetadataPage) -> Result<bool, ReadError> {
        let last = page.families.last().filter(|_| page.has_more);
        self.selection.after =
            last.map(|last| (last.tenant.to_string(), last.entry.family.clone()));
        let family = self.selection.family.as_ref();
        let mut entries = self.entries.lock();
        for found in page.families {
            // A source that ignores the selection must not show another tenant's metadata.
            let is_asked = self.selection.takes_tenant(&found.tenant)
                && family.is_none_or(|family| *family == found.entry.family);
            if is_asked && !entries.contains(&found.entry) {
                self.slot.budget.take(held_bytes(&found.entry))?;
                entries.insert(found.entry);
            }
        }
        Ok(self.selection.after.is_some())
    }

    fn read_local(mut self, replica: &dyn LocalReplica) -> Result<(), ReadError> {
        while self.add(replica.metadata_page(&self.selection)?)? {
            self.slot.check()?;
        }
        Ok(())
    }

    async fn read_remote(
        mut self,
        fanout: &Fanout,
        node: NodeId,
    ) -> Result<((), Completeness), ReadError> {
        let mut all = Completeness::complete();
        loop {
            let asked = fanout.sources.remote.metadata_page(node, &self.selection);
            let (page, completeness) = asked.await?;
            all = all.and(completeness);
            if !self.add(page)? {
                return Ok(((), all));
            }
        }
    }
}

impl Fanout {
    /// Metadata of all metric families in the reader's scope, or of one family.
    pub async fn metadata(&self, family: Option<&str>) -> Result<Found<Families>, ReadError> {
        let Found { items, warnings } = self.metadata_entries(family).await?;
        Ok(Found { items: by_family(items, &self.slot.budget)?, warnings })
    }

    async fn metadata_entries(
        &self,
        family: Option<&str>,
    ) -> Result<Found<Vec<MetadataEntry>>, ReadError> {
        self.check_unrestricted()?;
        let (tenants, _) = self.split(&[]);
        let of_endpoints = self.metadata_of_endpoints(family.unwrap_or_default());
        let family = family.map(str::to_owned);
        let selection = MetadataSelection {
            family,
            page_bytes: PAGE_BYTES,
            ..MetadataSelection::of(tenants.clone())
        };
        let reader = PageReader { selection, entries: Arc::default(), slot: self.slot.clone() };
        let own = reader.at(self, None);
        let asked = self.ask(
            TimeRange::TIMELESS,
            &tenants,
            move |replica| own.read_local(replica),
            |node| Box::pin(reader.at(self, Some(node)).read_remote(self, node)),
            None,
        );
        let (own, others) = futures::future::try_join(asked, of_endpoints).await?;
        let warnings = own.warnings.into_iter().chain(others.warnings).collect();
        let mut entries = std::mem::take(&mut *reader.entries.lock());
        entries.extend(others.parts.into_iter().flatten());
        Ok(Found { items: entries.into_iter().collect(), warnings })
    }
}

impl RunningQuery<'_> {
    /// [`RunningQuery::metadata`] as one list, sorted by family, which takes half the memory.
    pub async fn metadata_entries(
        &self,
        family: Option<&str>,
    ) -> Result<Found<Vec<MetadataEntry>>, QuerierError> {
        self.fanout.metadata_entries(family).await.map_err(|error| self.counted(error.into()))
    }
}

fn by_family(entries: Vec<MetadataEntry>, budget: &Budget) -> Result<Families, ReadError> {
    budget.take(entries.iter().map(held_bytes).sum())?;
    let mut families = Families::new();
    for entry in entries {
        families.entry(entry.family.clone()).or_insert_with(|| Vec::with_capacity(1)).push(entry);
    }
    Ok(families)
}
