//! The sources of a read: this node, its peers, the bucket and other stores; and the hashrings that
//! say which nodes must respond.

pub(crate) mod changes;
pub(crate) mod convert;
pub(crate) mod endpoints;
mod head_pages;
pub mod local;
pub(crate) mod losses;
pub mod peers;
pub(crate) mod restarts;
pub(crate) mod search;
pub mod server;
pub mod stored;
pub(crate) mod usage;
pub(crate) mod versioned;
pub(crate) mod views;
pub(crate) mod wire;

pub use super::context::{
    BucketReader, BucketShare, ChangeToken, Completeness, FamilyMetadata, LocalReplica,
    LocalSeries, MetadataPage, MetadataSelection, NodeChanges, ReadView, RemoteReplicas,
    RingReplicas, TenantView, TimeRange, Views,
};
pub use views::ClusterViews;
