//! The root of the tree: starts and stops the four actors in order.

use std::time::Duration;

use blocks::Uploader;
use env::error::NodeError;
use storage::head::HeadOwner;
use write::lanes::LaneReader;

use super::ingest::Ingest;
use super::replication::{self, Replication};
use super::supervisor::Supervisor;
use super::{Services, compaction, upload};

/// What only one actor may use. All of them get [`Services`].
pub struct Handles {
    /// For ingest.
    pub lanes: Vec<LaneReader>,
    /// For compaction.
    pub head: HeadOwner,
    pub uploader: Uploader,
    pub replication: replication::Parts,
}

pub struct Actors {
    ingest: Ingest,
    replication: Replication,
    compaction: Supervisor,
    upload: Supervisor,
}

impl Actors {
    /// Starts each actor after those that it needs.
    pub async fn start(
        services: &Services,
        Handles { lanes, head, uploader, replication }: Handles,
    ) -> Result<Actors, NodeError> {
        let ingest = Ingest::start(services, lanes).await?;
        let upload = upload::start(services, uploader).await?;
        let compaction = compaction::start(services, head).await?;
        let replication = Replication::start(services, Some(replication)).await?;
        Ok(Actors { ingest, replication, compaction, upload })
    }

    /// Waits until the links to peers fail. Workers report to [`Services::fatal`].
    pub async fn failed(&mut self) -> String {
        self.replication.failed().await
    }

    /// Stops ingest last: writes of peers and cuts wait for the journal. The next start repeats the
    /// cuts and uploads that are under way.
    pub async fn stop(self, grace: Duration) {
        self.replication.stop(grace).await;
        self.compaction.stop().await;
        self.upload.stop().await;
        self.ingest.stop().await;
    }
}
