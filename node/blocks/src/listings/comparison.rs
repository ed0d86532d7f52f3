//! Compares a new list with the ones before it: what has vanished, and what has turned up.

use std::sync::Arc;

use cluster::Times;
use cluster::state::{CustodyChange, Imports};
use storage::StorageError;
use storage::bucket::{Listing, PrivateList, SavedLists};

use super::{Lister, Listings};
use crate::agreed::deleted_tenants;
use crate::reports::missing_blocks;

/// The lists that a new one goes on from.
pub(super) struct Before {
    /// This cluster's last one; `None` if it has made none.
    own: Option<Arc<Listing>>,
    claim: Option<u64>,
    /// After a takeover or a rollback, those whose blocks the bucket must have.
    inherited: Option<Vec<Arc<Listing>>>,
}

impl Listings {
    fn private_list(&self) -> Option<PrivateList> {
        self.is_private.then(|| PrivateList(self.copies.clone()))
    }

    /// The newest whole list that a cluster has left in the bucket.
    pub(crate) async fn last_list_of(
        &self,
        cluster: &str,
    ) -> Result<Option<Listing>, StorageError> {
        let store = self.index.bucket().store().clone();
        SavedLists::new(store, cluster.to_owned(), self.copies.clone())
            .without_copies()
            .newest()
            .await
    }

    /// The last list that this node had, also of another bucket or before a restart.
    pub async fn last_known(&self) -> Result<Option<Arc<Listing>>, StorageError> {
        if self.has_list() {
            return Ok(Some(self.index.listing()));
        }
        if let Some(private) = self.private_list() {
            return Ok(Some(Arc::new(private.load().await)));
        }
        let Some(saved) = self.saved() else { return Ok(None) };
        Ok(saved.last_copy().await?.map(Arc::new))
    }

    pub(super) async fn lists_before(&self, lister: &Lister) -> Result<Before, StorageError> {
        let own = match self.private_list() {
            _ if self.has_list() => Some(self.index.listing()),
            Some(private) => {
                Some(Arc::new(private.load().await)).filter(|it| **it != Listing::default())
            }
            None => lister.dropped.clone(),
        };
        let own = match own {
            // Otherwise a node that restarts in a move makes all others forget what stayed behind.
            None if self.is_split() => self.last_known().await?,
            own => own,
        };
        let state = self.cluster.state();
        let claim = state.settings.bucket_claim;
        let is_new_claim = own.as_ref().is_none_or(|own| !own.is_of_claim(claim));
        self.saved().filter(|_| is_new_claim).into_iter().for_each(SavedLists::forget);
        let mut source = state.inherited_list().filter(|_| is_new_claim);
        if journal::planted!("takeover-accepts-losses") {
            source = None;
        }
        let Some(source) = source else { return Ok(Before { own, claim, inherited: None }) };
        let last = self.last_list_of(source).await?.map(Arc::new);
        if last.is_none() {
            tracing::warn!(
                cluster = source,
                "the bucket has no list that shows what it should have"
            );
        }
        // Old disks have an older list of the same cluster.
        let own_too = own.clone().filter(|_| last.is_none() || !self.is_own(source));
        Ok(Before { own, claim, inherited: Some(last.into_iter().chain(own_too).collect()) })
    }

    pub(super) async fn compare(&self, listing: &mut Listing, before: Before, now_ms: i64) {
        let Before { own, claim, inherited } = before;
        let earlier = own.unwrap_or_default();
        listing.recall_metas(&earlier);
        inherited.iter().flatten().for_each(|list| listing.recall_metas(list));
        let state = self.cluster.state();
        let deleted = deleted_tenants(&state);
        let options = self.index.options();
        match &inherited {
            Some(lists) => {
                listing.inherit_vanished(&Vec::from_iter(lists.iter().map(Arc::as_ref)), claim)
            }
            None => listing.find_vanished(&earlier.without(state.confirmed_blocks()), claim),
        }
        deleted.excuse(listing, &options);
        if inherited.is_some() {
            for missing in missing_blocks(listing, &options) {
                tracing::error!(missing, "the bucket lacks blocks that it had");
            }
        }
        listing.find_strays(&earlier, |node| state.members.contains_key(&node));
        listing.find_late(&earlier, &deleted, &options, now_ms);
        if let Some(private) = self.private_list().filter(|_| *listing != *earlier) {
            private.save(listing.clone()).await;
        }
    }

    /// The digest of the imports that the cluster knows of, if the next list may replace it. A node
    /// on another bucket must not, unless it had them all.
    pub(super) fn imports_before(&self) -> Option<u64> {
        let agreed = self.cluster.state().imports().map_or(0, |known| known.digest);
        (agreed == self.index.digests().1.imports || !self.is_split()).then_some(agreed)
    }

    /// Tells the cluster of imported and adopted blocks, so that a node without a list can warn.
    pub(super) async fn report_imports(&self, before: Option<u64>) {
        let state = self.cluster.state();
        let (listed_ms, digests) = self.index.digests();
        let agreed = state.imports().map_or(0, |known| known.digest);
        let is_due = before == Some(agreed) && agreed != digests.imports;
        if !is_due || self.is_private && state.members.len() > 1 {
            return;
        }
        let times = digests.import_times.map(|(from_ms, to_ms)| Times { from_ms, to_ms });
        let imports = times.map(|times| Imports::new(times, digests.imports, listed_ms));
        if let Err(error) = self.cluster.change_custody(CustodyChange::NoteImports(imports)).await {
            tracing::debug!(%error, "the imported blocks were not reported");
        }
    }
}
