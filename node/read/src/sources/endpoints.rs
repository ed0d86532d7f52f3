//! Reads *endpoints*: external stores that speak the StoreAPI, such as Thanos' sidecars, Receive,
//! Store Gateway and Query, and other granary clusters. See ADR 0048.
//!
//! [`file`] parses the configured *entries*, [`discovery`] resolves each entry to its *stores* (one
//! per address), and [`store`] watches each store. [`matching`] decides which stores a read needs,
//! [`reading`] calls them, and [`unpacking`] checks their responses. [`lacking`] finds the
//! entries that only other nodes have.

mod agreement;
mod announced;
mod calls;
mod discovery;
pub mod file;
mod matchers;
mod reads;
mod requests;
mod responses;
mod servers;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::state::Endpoint;
use cluster::{Cluster, Dial, WallClock};
use config::Config;
use env::{Env, Listen, run_blocking};
use parking_lot::RwLock;
use proto::TenantName;
use tokio::task::JoinSet;
use tokio::time::timeout;

use discovery::FoundStores;
use file::{EndpointEntry, EndpointsFile};
pub use matchers::VIA_LABEL;
pub(crate) use matchers::split_via;
pub(crate) use reads::Reachable;
pub use store::EndpointStatus;
use store::Remembered;
pub use store::{CLUSTER_KEY, Store, TENANT_LABEL_KEY};

/// How often the stores' announcements are saved, if they have changed.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// The last announcements, by the address of the entry and then of the store.
type Memory = BTreeMap<String, BTreeMap<String, Remembered>>;

struct Surroundings {
    dial: Arc<dyn Dial>,
    listen: Arc<dyn Listen>,
    clock: Arc<dyn WallClock>,
    tenant_label: String,
    split_label: String,
    replica_labels: Vec<String>,
    default_tenant: TenantName,
    cluster: Cluster,
}

impl Surroundings {
    fn own_id(&self) -> String {
        self.cluster.state().cluster_id.map_or_else(|| "new".to_owned(), |id| id.to_string())
    }
}

pub struct Endpoints {
    around: Arc<Surroundings>,
    entries: RwLock<Vec<FoundStores>>,
    lacking: RwLock<BTreeMap<Endpoint, Arc<Store>>>,
}

impl Endpoints {
    /// Spawns tasks that follow the configuration and the cluster, and save the announcements.
    pub async fn start(
        config: &Config,
        env: &Env,
        cluster: &Cluster,
        file: Arc<EndpointsFile>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Endpoints> {
        let around = Arc::new(Surroundings {
            dial: env.dial.clone(),
            listen: env.listen.clone(),
            clock: env.clock.clone(),
            tenant_label: config.receive.tenant_label.clone(),
            split_label: config.split_tenant_label.clone(),
            replica_labels: config.query.replica_labels.clone(),
            default_tenant: config.receive.default_tenant.clone(),
            cluster: cluster.clone(),
        });
        let entries = RwLock::default();
        let endpoints = Arc::new(Endpoints { around, entries, lacking: RwLock::default() });
        tasks.spawn(endpoints.clone().keep_comparing(file.clone()));
        tasks.spawn(endpoints.clone().keep_reporting(file.clone()));
        if !file.is_given() {
            return endpoints;
        }
        let saved = Saved { env: env.clone(), path: config.tsdb.path.join("endpoints.json") };
        let mut memory = saved.read().await;
        let mut changes = file.subscribe();
        endpoints.follow(&changes.borrow_and_update(), &memory);
        let own = endpoints.clone();
        tasks.spawn(async move {
            // Keep the file alive: it owns the sender of `changes`.
            let _file = file;
            loop {
                let has_changed = timeout(SAVE_EVERY, changes.changed()).await.is_ok();
                let current = own.memory();
                if has_changed {
                    own.follow(&changes.borrow_and_update(), &current);
                } else if current != memory {
                    saved.write(&current).await;
                    memory = current;
                }
            }
        });
        endpoints
    }

    /// Applies a new configuration. An unchanged entry keeps its connections.
    fn follow(&self, wanted: &[Arc<EndpointEntry>], memory: &Memory) {
        let mut entries = self.entries.write();
        let mut before = std::mem::take(&mut *entries);
        entries.extend(wanted.iter().map(|entry| {
            match before.iter().position(|it| it.entry().spec == entry.spec) {
                Some(at) => before.swap_remove(at),
                None => FoundStores::start(entry, memory.get(&entry.spec.address), &self.around),
            }
        }));
    }

    fn memory(&self) -> Memory {
        let mut memory = Memory::new();
        for store in self.entries.read().iter().flat_map(FoundStores::stores) {
            let known = store.remembered().map(|it| (store.address.clone(), it));
            memory.entry(store.entry.spec.address.clone()).or_default().extend(known);
        }
        memory
    }

    pub fn stores(&self) -> Vec<Arc<Store>> {
        let mut stores = Vec::from_iter(self.entries.read().iter().flat_map(FoundStores::stores));
        stores.extend(self.lacking.read().values().cloned());
        stores
    }

    /// The stores that may have downsampled data of a tenant. They may have raw data too.
    pub fn gateways_of(&self, tenant: Option<&TenantName>) -> Vec<String> {
        let found = self.stores().into_iter().filter(|store| {
            let announced = store.remembered().map(|it| it.announced);
            announced.is_some_and(|it| it.component == "store" || it.is_thanos_query())
                && (store.has_labeled_tenants() || tenant.is_none_or(|it| it == store.tenant()))
        });
        found.map(|store| store.address.clone()).collect()
    }

    /// The value of [`VIA_LABEL`] for this cluster.
    pub fn own_id(&self) -> String {
        self.around.own_id()
    }
}

/// The file with the last announcements. After a restart, it lets queries skip a store that is down
/// but irrelevant, instead of warning about it.
struct Saved {
    env: Env,
    path: PathBuf,
}

impl Saved {
    async fn read(&self) -> Memory {
        let files = self.env.files.clone();
        let path = self.path.clone();
        let bytes = run_blocking(&*self.env.threads, move || files.read(&path)).await;
        let (checksum, text): (u32, String) = bytes
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes.ok()?).ok())
            .unwrap_or_default();
        let memory = serde_json::from_str(&text).ok();
        memory.filter(|_| crc32c::crc32c(text.as_bytes()) == checksum).unwrap_or_default()
    }

    async fn write(&self, memory: &Memory) {
        let text = serde_json::to_string(memory).expect("all keys are texts");
        let bytes = serde_json::json!([crc32c::crc32c(text.as_bytes()), text]).to_string();
        let files = self.env.files.clone();
        let path = self.path.clone();
        let written = run_blocking(&*self.env.threads, move || {
            // Outdated labels would hide warnings after a restart.
            files
                .write_atomic(&path, bytes.as_bytes())
                .inspect_err(|_| drop(files.remove_file(&path)))
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(%error, "the labels of the endpoints are not saved for the next start");
        }
    }
}
