//! A bucket belongs to one cluster. The first cluster that uses it gets it.

use std::sync::atomic::Ordering;

use storage::StorageError;
use storage::bucket::{Listing, belongs_to, owners, take_over};

use super::{Known, Listings};

impl Listings {
    /// Checks that blocks may be uploaded to the bucket.
    ///
    /// # Errors
    /// Also if it belongs to another cluster.
    pub async fn check_owner(&self) -> Result<(), StorageError> {
        let Some(why) = self.why_foreign().await? else { return Ok(()) };
        // Only the listing actor may drop the list: one that is under way builds on it.
        self.want();
        Err(StorageError::Invalid(why))
    }

    /// Drops the list and fails if the bucket belongs to another cluster.
    pub(super) async fn leave_foreign_bucket(&self) -> Result<(), StorageError> {
        let is_shared = self.sharing_cluster().is_some();
        let why = self.why_foreign().await?;
        self.knows_owner.store(is_shared, Ordering::Relaxed);
        let Some(why) = why else { return Ok(()) };
        self.known.send_replace(Known { stranger: Some(why.clone()), ..Known::default() });
        self.index.adopt(Listing::default(), 0);
        Err(StorageError::Invalid(why))
    }

    async fn why_foreign(&self) -> Result<Option<String>, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.sharing_cluster() else { return Ok(None) };
        if belongs_to(store, &own).await? {
            return Ok(None);
        }
        let owners = owners(store).await?;
        let state = self.cluster.state();
        let former = state.former_cluster_id.map(|id| id.to_string());
        let stranger = match owners.first() {
            None if state.bucket_list.is_none() => {
                return take_over(store, &own).await.map(|()| None);
            }
            // This cluster was recovered since.
            Some(owner) if former.as_ref() == Some(owner) && owners.len() == 1 => {
                return take_over(store, &own).await.map(|()| None);
            }
            None => "it is not the bucket that this cluster has used so far. If that is as you \
                     want it, run `granary bucket claim`"
                .to_owned(),
            Some(owner) => format!(
                "it belongs to the cluster {owner}. If all nodes of that one are gone for good, \
                 `granary bucket claim {owner}` lets this cluster go on with its history"
            ),
        };
        // Another node of this cluster may have taken the bucket between the two requests.
        let is_foreign = !belongs_to(store, &own).await?;
        Ok(is_foreign.then(|| format!("the bucket cannot be used: {stranger}")))
    }

    /// Makes the bucket this cluster's. `from` is the cluster to which it belongs so far.
    ///
    /// # Errors
    /// Also if it belongs to another one.
    pub async fn claim(&self, from: Option<&str>) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.sharing_cluster() else {
            let text = "the bucket is a directory of this node, or the cluster is not founded yet";
            return Err(StorageError::Invalid(text.to_owned()));
        };
        let owners = owners(store).await?;
        let other = owners.iter().find(|owner| **owner != own && Some(owner.as_str()) != from);
        if let Some(other) = other {
            let text = format!("the bucket belongs to the cluster {other}");
            return Err(StorageError::Invalid(text));
        }
        take_over(store, &own).await?;
        self.want();
        Ok(())
    }
}
