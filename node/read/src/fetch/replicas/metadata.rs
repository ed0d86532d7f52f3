//! Reads the metadata of metric families from all nodes.
//!
//! Replicas have the same entries, and so do tenants with the same exporters. So the sources return
//! small pages, and a query keeps each entry once and charges it to its budget once.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::state::Rules;
use parking_lot::Mutex;
use proto::{Matcher, MetadataEntry, NodeId};
use tenants::stored_group::spec_of;

use super::rounds::ReplicaSet;
use crate::context::{
    Completeness, Fetched, LocalReplica, MetadataPage, MetadataSelection, Notice, QuerySlot,
    ReadContext, ReadError, TimeRange, held_bytes,
};
use crate::sources::endpoints::Reachable;

const PAGE_BYTES: u64 = 512 << 10;

/// Reads the pages of one node into the set that all nodes share.
#[derive(Clone)]
struct MetadataReader {
    selection: MetadataSelection,
    entries: Arc<Mutex<BTreeSet<MetadataEntry>>>,
    slot: Arc<QuerySlot>,
}

impl MetadataReader {
    fn at(&self, context: &ReadContext, node: Option<NodeId>) -> MetadataReader {
        let mut reader = self.clone();
        reader.selection.tenants = context.tenants_at(node, &self.selection.tenants);
        reader
    }

    /// Adds the new entries of a page and advances the cursor. Returns whether more pages follow.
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
        context: &ReadContext,
        node: NodeId,
    ) -> Result<((), Completeness), ReadError> {
        let mut all = Completeness::complete();
        loop {
            let asked = context.sources.remote.metadata_page(node, &self.selection);
            let (page, completeness) = asked.await?;
            all = all.and(completeness);
            if !self.add(page)? {
                return Ok(((), all));
            }
        }
    }
}

/// The entries of one family or of all, sorted by family, from the nodes, the endpoints and rules.
pub(crate) async fn read_metadata(
    context: &ReadContext,
    endpoints: Option<&Reachable>,
    family: Option<&str>,
) -> Result<(Vec<MetadataEntry>, Vec<Notice>), ReadError> {
    context.check_unrestricted()?;
    let (tenants, _) = context.split(&[]);
    let of_endpoints = async {
        match endpoints {
            Some(stores) => Box::pin(stores.metadata(context, family.unwrap_or_default())).await,
            None => Ok(Fetched::default()),
        }
    };
    let selection = MetadataSelection {
        family: family.map(str::to_owned),
        page_bytes: PAGE_BYTES,
        ..MetadataSelection::of(tenants.clone())
    };
    let reader = MetadataReader { selection, entries: Arc::default(), slot: context.slot.clone() };
    let own = reader.at(context, None);
    let set = ReplicaSet::of(context);
    let asked = set.ask(
        TimeRange::TIMELESS,
        &tenants,
        move |replica| own.read_local(replica),
        |node| Box::pin(reader.at(context, Some(node)).read_remote(context, node)),
        None,
    );
    let (own, others) = futures::future::try_join(asked, of_endpoints).await?;
    let mut entries = std::mem::take(&mut *reader.entries.lock());
    entries.extend(others.parts.into_iter().flatten());
    if let Some(state) = context.sources.views.state().filter(|it| !it.rules.tenants.is_empty()) {
        let mut declared = context.compute(move || of_rules(&state.rules, &tenants)).await?;
        declared.retain(|entry| family.is_none_or(|family| family == entry.family));
        entries.extend(declared);
    }
    Ok((entries.into_iter().collect(), [own.notices, others.notices].concat()))
}

/// What the recording rules of these tenants declare. It is not stored, so it ends with its rule.
fn of_rules(rules: &Rules, tenants: &[Matcher]) -> Vec<MetadataEntry> {
    let names = rules.tenants.keys().filter(|name| tenants.iter().all(|it| it.matches(name)));
    let groups = names.flat_map(|name| rules.of(name));
    let specs = groups.filter_map(|(_, stored)| spec_of(&stored.packed).ok());
    specs.flat_map(|spec| Vec::from_iter(spec.metadata())).collect()
}
