//! The replication actor owns the links to peers, the node's view of its membership, and the
//! flushes and the healing that restore copies.

use std::time::Duration;

use cluster::state::NodeSettings;

use super::flush::FlushActor;
use super::membership::{self, MembershipActor};
use super::routes::RoutesActor;
use super::settings::SettingsActor;
use super::supervisor::{Policy, Supervisor};
use super::upload::Upload;
use super::{Services, cut};
use crate::error::NodeError;
use crate::peer::links::Links;

/// A node that cannot tell whether it is ready, or cannot flush, misleads the cluster.
const POLICY: Policy = Policy { actor: "replication", restarts_max: Some(20) };

pub(super) struct Replication {
    supervisor: Supervisor,
    links: Option<Links>,
}

impl Replication {
    /// Takes over the links. They are up before the journal is replayed, since the cluster may need
    /// this node's vote meanwhile.
    pub(super) async fn start(
        services: &Services,
        links: Option<(Links, NodeSettings)>,
        upload: &Upload,
    ) -> Result<Replication, NodeError> {
        let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
        let Services { cluster, blocks, readiness, hashring, hashrings_file, .. } =
            services.clone();
        let arguments =
            membership::Arguments { cluster, blocks, readiness, hashring, hashrings_file };
        supervisor.add("membership", move || (MembershipActor, arguments.clone())).await?;
        let arguments = cut::Arguments::new(services, upload);
        supervisor.add("flush", move || (FlushActor, arguments.clone())).await?;
        let (links, own) = links.unzip();
        if let Some(own) = own {
            let Services { cluster, blocks, fatal, hashrings_file, .. } = services.clone();
            let worker = RoutesActor { cluster: cluster.clone(), file: hashrings_file.clone() };
            supervisor.add("routes", move || (worker.clone(), ())).await?;
            let worker = SettingsActor { cluster, blocks, own, hashrings_file, fatal };
            supervisor.add("settings", move || (worker.clone(), ())).await?;
        }
        Ok(Replication { supervisor, links })
    }

    /// Waits until the links fail. They cannot start again within a process.
    pub(super) async fn failed(&mut self) -> String {
        match &mut self.links {
            Some(links) => links.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Answers the calls in flight for at most `grace`, and closes the links.
    pub(super) async fn stop(self, grace: Duration) {
        if let Some(links) = self.links {
            links.close(grace).await;
        }
        self.supervisor.stop().await;
    }
}
