//! What workers and HTTP handlers ask of the compaction and upload actors. See ADR 0061.

use std::sync::Arc;

use env::error::NodeError;
use futures::future::join;
use proto::TenantName;
use storage::StorageError;
use storage::head::PartId;

use super::mailbox::{Mailbox, Reply};
use super::rebuild::Rebuilt;
use super::series_erasure::Erasures;

/// For compaction's cut worker.
pub enum HeadRequest {
    Flush(Vec<PartId>, Reply<Result<(), NodeError>>),
    Purge(Purge, Reply<Result<(), NodeError>>),
}

#[derive(Clone)]
pub enum Purge {
    /// Also removes their local blocks.
    Tenants(Vec<TenantName>),
    Series(Arc<Erasures>),
}

/// For upload's takeover worker. `from` is the cluster that has had the bucket so far.
pub enum Takeover {
    Claim { from: Option<String>, reply: Reply<Result<Vec<String>, StorageError>> },
    Restore { from: Option<String>, force: bool, reply: Reply<Result<Rebuilt, StorageError>> },
}

/// For upload's shipping worker.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UploadNow;

/// The mailboxes. `Listings` has that of the listing worker, since it also works on its own.
#[derive(Default)]
pub struct Mail {
    pub head: Mailbox<HeadRequest>,
    pub takeover: Mailbox<Takeover>,
    pub shipping: Mailbox<UploadNow>,
    /// Those who wait for the end of its next pass.
    pub shipped: Mailbox<Reply<()>>,
}

impl Mail {
    /// Succeeds once these parts of the head are in local blocks.
    pub async fn flush(&self, parts: Vec<PartId>) -> Result<(), NodeError> {
        self.head.ask(|reply| HeadRequest::Flush(parts, reply)).await?
    }

    /// Succeeds once neither the head nor a replay of the journal has the data.
    pub async fn purge(&self, purge: Purge) -> Result<(), NodeError> {
        self.head.ask(|reply| HeadRequest::Purge(purge, reply)).await?
    }

    /// Returns after one attempt to upload each block that waits.
    pub async fn upload(&self) -> Result<(), StorageError> {
        join(self.shipped.ask(|reply| reply), async { self.shipping.tell(UploadNow) }).await.0
    }

    /// Returns what the bucket lacks.
    pub async fn claim(&self, from: Option<String>) -> Result<Vec<String>, StorageError> {
        self.takeover.ask(|reply| Takeover::Claim { from, reply }).await?
    }

    pub async fn restore(
        &self,
        from: Option<String>,
        force: bool,
    ) -> Result<Rebuilt, StorageError> {
        self.takeover.ask(|reply| Takeover::Restore { from, force, reply }).await?
    }
}
