//! The private messages and services of `node/proto/peer.proto`. New calls between nodes go there.

tonic::include_proto!("granary.peer.v1");
