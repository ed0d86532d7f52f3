//! The replication actor owns the links to peers, the node's view of its membership, the flushes
//! and the healing that restore copies, and the node's part in the placement of tenants.

use std::sync::Arc;
use std::time::Duration;

use api::peer::links::Links;
use cluster::state::NodeSettings;
use env::error::NodeError;
use env::server::apps::HttpListener;
use read::sources::LocalReplica;
use write::Ingester;
use write::ownership::OwnedQuota;

use super::Services;
use super::flush::FlushActor;
use super::membership::{self, MembershipActor};
use super::placement::PlacementActor;
use super::routes::RoutesActor;
use super::series_count::RecountingActor;
use super::settings::SettingsActor;
use super::shortages::ShortagesActor;
use super::supervisor::{Policy, Supervisor};

/// A node that cannot tell whether it is ready, or cannot flush, misleads the cluster.
const POLICY: Policy = Policy { actor: "replication", restarts_max: Some(20) };

/// What a whole node gives its replication actor.
pub struct Parts {
    pub links: Links,
    pub listeners: [Arc<dyn HttpListener>; 2],
    pub settings: NodeSettings,
    pub replica: Arc<dyn LocalReplica>,
    pub owned: Arc<OwnedQuota>,
    /// `None` without the role `receive`.
    pub ingester: Option<Arc<Ingester>>,
}

pub(super) struct Replication {
    supervisor: Supervisor,
    links: Option<Links>,
}

impl Replication {
    /// Takes over the links. They are up before the journal is replayed, since the cluster may need
    /// this node's vote meanwhile.
    pub(super) async fn start(
        services: &Services,
        parts: Option<Parts>,
    ) -> Result<Replication, NodeError> {
        let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
        let Services { cluster, blocks, readiness, hashring, hashrings_file, .. } =
            services.clone();
        let arguments =
            membership::Arguments { cluster, blocks, readiness, hashring, hashrings_file };
        supervisor.add("membership", move || (MembershipActor, arguments.clone())).await?;
        supervisor.repeat("flush", FlushActor(services.clone())).await?;
        let Some(Parts { links, listeners, settings: own, replica, owned, ingester }) = parts
        else {
            return Ok(Replication { supervisor, links: None });
        };
        let Services { cluster, blocks, fatal, hashrings_file, .. } = services.clone();
        let worker = RoutesActor { cluster: cluster.clone(), file: hashrings_file.clone() };
        supervisor.repeat("routes", worker).await?;
        let worker = SettingsActor { cluster, blocks, own, hashrings_file, fatal };
        supervisor.repeat("settings", worker).await?;
        let worker = ShortagesActor { services: services.clone(), listeners };
        supervisor.repeat("shortages", worker).await?;
        if let Some(ingester) = ingester {
            let quota = ingester.quota.clone();
            let worker = PlacementActor { services: services.clone(), quota, replica };
            supervisor.repeat("placement", worker).await?;
            let worker = RecountingActor { services: services.clone(), ingester, owned };
            supervisor.repeat("recounting", worker).await?;
        }
        Ok(Replication { supervisor, links: Some(links) })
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
