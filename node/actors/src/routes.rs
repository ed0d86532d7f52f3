//! Replication's worker: proposes the routes of the hashrings file once all nodes have them.

use std::sync::Arc;
use std::time::Duration;

use cluster::state::FileRoutes;
use cluster::{Answer, Cluster, Command};
use tenants::hashrings_file::HashringsFile;

use super::periodic::{Passed, Periodic};

/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct RoutesActor {
    pub cluster: Cluster,
    pub file: Arc<HashringsFile>,
}

impl Periodic for RoutesActor {
    /// The problem that was logged last.
    type State = Option<String>;

    async fn pass(&self, logged: &mut Self::State) -> Passed {
        let state = self.cluster.state();
        let may_act = self.cluster.lease().valid() && is_reported(&self.cluster, &self.file);
        if may_act {
            let problem = self.file.problem(&state);
            if let Some(problem) = problem.as_ref().filter(|_| problem != *logged) {
                tracing::warn!("{problem}");
            }
            *logged = problem;
        }
        if let Some(routes) = due(&self.cluster, &self.file).filter(|_| may_act) {
            let routes = FileRoutes::clone(&routes);
            match self.cluster.propose(Command::SetFileRoutes { routes }).await {
                Ok(Answer::Done) => tracing::info!(audit = true, "the hashrings file is in effect"),
                other => tracing::debug!(?other, "the hashrings file is not in effect"),
            }
        }
        Ok(CHECK_EVERY)
    }
}

/// Whether the cluster knows which file this node has.
fn is_reported(cluster: &Cluster, file: &HashringsFile) -> bool {
    let state = cluster.state();
    let reported = state.settings.of_nodes.get(&cluster.node_id());
    reported.and_then(|node| node.hashrings_file) == file.routes().map(|routes| routes.checksum)
}

/// The routes of the file, if they may replace those in effect.
fn due(cluster: &Cluster, file: &HashringsFile) -> Option<Arc<FileRoutes>> {
    let state = cluster.state();
    let own = file.routes().filter(|own| own.checksum != state.file_routes.checksum)?;
    let is_due = state.decides_routes(cluster.node_id()) && state.why_routes_wait(&own).is_none();
    is_due.then_some(own)
}

/// Why a node that has just started must not take writes: they would go to the wrong hashring.
pub(super) fn obstacle(cluster: &Cluster, file: &HashringsFile) -> Option<String> {
    due(cluster, file).map(|_| "its hashrings file takes effect in a moment".to_owned())
}
