//! The root of the tree: starts and stops the four actors in order.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::ingest::Ingest;
use super::replication::{self, Replication};
use super::supervisor::Supervisor;
use super::{Services, compaction, upload};
use crate::error::NodeError;
use crate::write::lanes::LaneReader;

/// The actors of a node.
pub struct Actors {
    ingest: Ingest,
    replication: Replication,
    compaction: Supervisor,
    upload: Supervisor,
}

impl Actors {
    /// Starts each actor after those that it needs.
    pub(crate) async fn start(
        services: &Services,
        lanes: Vec<LaneReader>,
        parts: Option<replication::Parts>,
    ) -> Result<Actors, NodeError> {
        let ingest = Ingest::start(services, lanes).await?;
        let upload = upload::start(services).await?;
        let compaction = compaction::start(services).await?;
        let replication = Replication::start(services, parts).await?;
        Ok(Actors { ingest, replication, compaction, upload })
    }

    /// Waits until the links to peers fail. Workers report to [`Services::fatal`].
    pub(crate) async fn failed(&mut self) -> String {
        self.replication.failed().await
    }

    /// Stops ingest last: writes of peers and cuts wait for the journal. The next start repeats the
    /// cuts and uploads that are under way.
    pub(crate) async fn stop(self, grace: Duration) {
        self.replication.stop(grace).await;
        self.compaction.stop().await;
        self.upload.stop().await;
        self.ingest.stop().await;
    }
}

/// State of [`Root`].
pub type State = Actors;

/// Runs the actors for a caller that runs lanes and links itself. [`crate::run::Node`] does all.
pub struct Root;

impl Actor for Root {
    type Msg = ();
    type State = State;
    type Arguments = Services;

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        services: Services,
    ) -> Result<State, ActorProcessingErr> {
        Ok(Actors::start(&services, Vec::new(), None).await?)
    }
}
