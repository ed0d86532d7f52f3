//! Clients for the peer service of other nodes.

use cluster::{Channel, Cluster};
use proto::NodeId;
use proto::record::RECORD_BYTES_MAX;
use proto::rpc::peer_client::PeerClient;
use proto::rpc::peer_reads_client::PeerReadsClient;

use proto::rpc::peer_writes_client::PeerWritesClient;

/// Largest message between nodes in bytes, both ways. It has room for the largest record, also if
/// compression makes that larger.
pub const MESSAGE_BYTES_MAX: usize = RECORD_BYTES_MAX + RECORD_BYTES_MAX / 4;

/// A client for a member, or `None` if there is no such member.
pub fn client_of(cluster: &Cluster, node: NodeId) -> Option<PeerClient<Channel>> {
    let client = PeerClient::new(cluster.channel(node)?);
    Some(
        client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX),
    )
}

pub fn reads_client_of(cluster: &Cluster, node: NodeId) -> Option<PeerReadsClient<Channel>> {
    let client = PeerReadsClient::new(cluster.channel(node)?);
    Some(
        client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX),
    )
}

pub fn writes_client_of(cluster: &Cluster, node: NodeId) -> Option<PeerWritesClient<Channel>> {
    let client = PeerWritesClient::new(cluster.channel(node)?);
    Some(
        client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX),
    )
}
