//! Holds this node's endpoints against those of the other members. An endpoint that they agree on
//! and this node lacks counts as down, so that no query silently misses its series.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::Answer;
use cluster::state::{ENDPOINTS_MAX, Endpoint};
use proto::TenantName;
use proto::scope::TenantScope;
use tenants::identity::tenants_named;
use tokio::time::sleep;

use super::Endpoints;
use super::file::{EndpointEntry, EndpointsFile, Owner};
use super::store::Store;

const REPORT_PAUSE: Duration = Duration::from_secs(1);
const LACKING: &str = "other nodes read it, and this one does not: give all nodes the same \
                       --endpoint flags and --endpoint.sd-config-file";

impl Endpoints {
    /// Reports this node's endpoints whenever the cluster knows others.
    pub(super) async fn keep_reporting(self: Arc<Endpoints>, file: Arc<EndpointsFile>) {
        let cluster = &self.around.cluster;
        self.on_each_change(&file, |own| async move {
            while cluster.state().has_stale_endpoints_of(cluster.node_id(), &own) {
                let outcome = cluster.report_endpoints(own.clone()).await;
                if !matches!(outcome, Ok(Answer::Done)) {
                    tracing::debug!(?outcome, "the endpoints were not reported");
                }
                sleep(REPORT_PAUSE).await;
            }
        })
        .await;
    }

    pub(super) async fn keep_comparing(self: Arc<Endpoints>, file: Arc<EndpointsFile>) {
        self.on_each_change(&file, |own| {
            self.compare(&own);
            std::future::ready(())
        })
        .await;
    }

    /// Passes this node's endpoints to `act` now, and after they or the cluster state have changed.
    async fn on_each_change<F: Future<Output = ()>>(
        &self,
        file: &EndpointsFile,
        act: impl Fn(Arc<BTreeSet<Endpoint>>) -> F,
    ) {
        let mut states = self.around.cluster.watch();
        let mut entries = file.subscribe();
        loop {
            let own = listed(&entries.borrow_and_update(), &self.around.default_tenant);
            act(Arc::new(own)).await;
            let changed = tokio::select! {
                biased;
                changed = entries.changed() => changed,
                changed = states.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn compare(&self, own: &BTreeSet<Endpoint>) {
        let cluster = &self.around.cluster;
        let wanted = cluster.state().lacking_endpoints(cluster.node_id(), own);
        let mut lacking = self.lacking.write();
        lacking.retain(|endpoint, _| wanted.contains(endpoint));
        for endpoint in wanted {
            lacking.entry(endpoint).or_insert_with_key(|endpoint| self.placeholder(endpoint));
        }
    }

    /// A store that is never called, and always down.
    fn placeholder(&self, Endpoint { address, tenants }: &Endpoint) -> Arc<Store> {
        let entry = Arc::new(EndpointEntry::bare(address, owner_of(tenants)));
        let store = Store::new(&entry, address, None, &self.around);
        store.fail(LACKING.to_owned());
        Arc::new(store)
    }
}

fn listed(entries: &[Arc<EndpointEntry>], default_tenant: &TenantName) -> BTreeSet<Endpoint> {
    let all = BTreeSet::from_iter(entries.iter().map(|entry| {
        let tenants = match &entry.spec.owner {
            Owner::Unnamed => [default_tenant.to_string()].into(),
            Owner::One(tenant) => [tenant.to_string()].into(),
            Owner::Labeled(scope) => scope.named().map(ToString::to_string).collect(),
        };
        Endpoint { address: entry.spec.address.clone(), tenants }
    }));
    all.into_iter().take(ENDPOINTS_MAX).collect()
}

fn owner_of(tenants: &BTreeSet<String>) -> Owner {
    let names = Vec::from_iter(tenants.iter().cloned());
    match &names[..] {
        [] => Owner::Labeled(TenantScope::All),
        [name] if let Ok(tenant) = TenantName::new(name) => Owner::One(tenant),
        _ => Owner::Labeled(tenants_named(&names).unwrap_or(TenantScope::All)),
    }
}
