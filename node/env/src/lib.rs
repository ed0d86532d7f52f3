//! The seams: all that differs between production and simulation, in one value.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use cluster::kv::KeyValue;
use cluster::{Channel, Dial, WallClock};
use journal::files::Files;
use object_store::ObjectStore;
use tenants::hashrings_file::HashringsFile;
use tenants::limits_file::Limits;
use tenants::otlp_file::OtlpFile;
use tenants::rule_files::RuleFiles;
use tenants::users::Users;
use tokio::sync::watch;

use crate::error::NodeError;
use crate::server::apps::HttpListener;

mod alertmanager;
mod allocator;
mod client_port;
mod clients;
mod connection;
mod dns;
pub mod error;
mod handshake;
mod hosts;
mod kubernetes;
mod loaded;
mod os;
mod outside;
mod peer_socket;
pub mod readiness;
mod reloads;
pub mod server;
pub mod threads;
mod tls;
mod trust;

pub use crate::threads::{Threads, run_blocking};
pub use alertmanager::{Alertmanager, Alertmanagers, PostError};
pub use allocator::{resident_bytes, watch_memory};
pub use clients::{ClientTls, Clients};
pub use connection::{Connection, GrpcListener, Incoming, Origin, Socket};
pub use kubernetes::{Kubernetes, KubernetesBody};
pub use loaded::LoadedFiles;
pub use os::{SystemClock, wall_clock_ms};
pub use outside::StoreAddress;
pub use outside::StoreTls;
pub use reloads::{Refusals, Reloader, Reloads};
pub use tls::PeerTls;

/// Opens the node's listeners, and its connections to servers outside of the cluster.
#[async_trait]
pub trait Listen: Send + Sync {
    /// Listens for calls of other nodes.
    async fn grpc(&self, address: SocketAddr) -> std::io::Result<GrpcListener>;
    /// Listens for calls of clients, with the TLS of the HTTP ports. The default suits a network
    /// that has no TLS.
    async fn client_grpc(&self, address: SocketAddr) -> std::io::Result<GrpcListener> {
        self.grpc(address).await
    }
    /// A channel to another store, which connects when it is first used. The default suits a
    /// network that has no TLS.
    fn connect_to_store(&self, store: &StoreAddress, nodes: &dyn Dial) -> Result<Channel, String> {
        nodes.channel(&store.address).map_err(|error| error.to_string())
    }
    /// The API server of the Kubernetes cluster that this node runs in.
    ///
    /// # Errors
    /// The node does not run in a pod.
    fn kubernetes(&self) -> Result<Arc<dyn Kubernetes>, String> {
        Ok(Arc::new(kubernetes::OwnCluster::open()?))
    }
    async fn http(&self, address: SocketAddr) -> std::io::Result<Arc<dyn HttpListener>>;
}

pub type OpenKeyValue = Arc<dyn Fn(&Path) -> std::io::Result<Arc<dyn KeyValue>> + Send + Sync>;

#[derive(Clone)]
pub struct Env {
    pub files: Arc<dyn Files>,
    /// The key-value store for metadata that can be rebuilt.
    pub key_value: OpenKeyValue,
    pub clock: Arc<dyn WallClock>,
    pub dial: Arc<dyn Dial>,
    pub listen: Arc<dyn Listen>,
    /// The bucket; `None` builds it from the configuration.
    pub bucket: Option<Arc<dyn ObjectStore>>,
    pub users: Arc<Users>,
    /// What tenants may send.
    pub limits: Arc<Limits>,
    /// The routes that this node's file asks for.
    pub hashrings: Arc<HashringsFile>,
    /// How OTLP is translated.
    pub otlp: Arc<OtlpFile>,
    /// The rules that this node's files ask for.
    pub rule_files: Arc<RuleFiles>,
    /// Where alerts go.
    pub alertmanagers: Arc<dyn Alertmanagers>,
    /// What to show of the files that were read.
    pub loaded: watch::Receiver<LoadedFiles>,
    pub threads: Arc<dyn Threads>,
    /// Seed of all randomness of this process.
    pub seed: u64,
}

impl Env {
    /// Production: real disk, clock, sockets, threads, and a seed from the operating system. Nodes
    /// talk to each other by `tls`.
    pub fn production(
        tls: &PeerTls,
        clients: &Clients,
        limits: Arc<Limits>,
        loaded: watch::Receiver<LoadedFiles>,
    ) -> Result<Env, NodeError> {
        os::production(tls, clients, limits, loaded)
    }
}
