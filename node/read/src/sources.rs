//! The sources of a read: this node, its peers, the bucket and other stores; and the hashrings that
//! say which nodes must respond.

pub mod changes;
pub mod convert;
pub mod endpoints;
mod head_pages;
pub mod local;
pub mod losses;
pub mod peers;
pub mod restarts;
pub(crate) mod search;
pub mod server;
pub mod stored;
pub mod usage;
pub mod versioned;
pub mod views;
pub mod wire;

pub use super::context::{
    BucketReader, BucketShare, ChangeToken, Completeness, FamilyMetadata, LocalReplica,
    LocalSeries, MetadataPage, MetadataSelection, NodeChanges, ReadView, RemoteReplicas,
    RingReplicas, TenantView, TimeRange, Views,
};
pub use views::ClusterViews;
