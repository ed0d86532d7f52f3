//! The links to peers: the gRPC port, and the cluster's connections and tasks.

use std::sync::Arc;
use std::time::Duration;

use client::peers::MESSAGE_BYTES_MAX;
use cluster::Cluster;
use env::Incoming;
use proto::rpc::peer_changes_server::PeerChangesServer;
use proto::rpc::peer_reads_server::PeerReadsServer;
use proto::rpc::peer_server::PeerServer;
use proto::rpc::peer_writes_server::PeerWritesServer;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::service::PeerService;

/// A connection of a peer that is silent for so long is asked for a sign of life, and closed when
/// none comes in as long again.
const PEER_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// A node that was paused finds many calls that their senders have given up. With more than the
/// default of 20, h2 would close the connection.
const CANCELED_CALLS_MAX: usize = 10_000;
/// Longest wait for calls in flight. Their senders have other replicas.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// Links that are up. Dropping them closes the port.
pub struct Links {
    cluster: Cluster,
    stop: oneshot::Sender<()>,
    server: JoinHandle<Result<(), tonic::transport::Error>>,
}

impl Links {
    /// Serves Raft and `peers`, and starts to look for the cluster.
    pub fn open(incoming: Incoming, cluster: &Cluster, peers: Arc<PeerService>) -> Links {
        let reads = PeerReadsServer::from_arc(peers.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let writes = PeerWritesServer::from_arc(peers.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let changes = PeerChangesServer::from_arc(peers.clone());
        let peers = PeerServer::from_arc(peers)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(PEER_KEEP_ALIVE))
            .http2_keepalive_timeout(Some(PEER_KEEP_ALIVE))
            .http2_max_pending_accept_reset_streams(Some(CANCELED_CALLS_MAX))
            .add_service(cluster.service())
            .add_service(peers)
            .add_service(reads)
            .add_service(writes)
            .add_service(changes)
            .serve_with_incoming_shutdown(incoming, async move {
                // The signal is that the sender is dropped.
                let _ = stopped.await;
            });
        let server = tokio::spawn(server);
        cluster.start();
        Links { cluster: cluster.clone(), stop, server }
    }

    /// Waits until Raft or the port fails.
    pub async fn failed(&mut self) -> String {
        tokio::select! {
            error = self.cluster.fatal() => error,
            ended = &mut self.server => format!("the gRPC edge ended: {ended:?}"),
        }
    }

    pub async fn close(self, grace: Duration) {
        drop(self.stop);
        // `failed` may have taken the result, and a second poll would panic.
        if !self.server.is_finished() {
            let _ = tokio::time::timeout(grace.min(GRACE_MAX), self.server).await;
        }
        self.cluster.shutdown().await;
    }
}
