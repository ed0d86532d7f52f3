//! The types and wire formats that crates and nodes share: label sets, samples, matchers, ids, the
//! columnar record and the messages of the node-to-node RPCs. This crate does no I/O.

pub mod codes;
pub mod duration;
pub mod exemplar;
pub mod histogram;
pub mod ids;
pub mod kahan;
pub mod labels;
pub mod maps;
pub mod matcher;
pub mod openmetrics;
pub mod read_request;
pub mod record;
pub mod remote_write;
pub mod sample;
pub mod scope;
mod serialized;
pub mod tenant;
pub mod throttle;
pub mod tombstones;
pub mod varint;
pub mod wire;

pub use exemplar::Exemplar;
pub use histogram::FloatHistogram;
pub use ids::{ClusterId, Epoch, Incarnation, NodeId, SeriesId};
pub use labels::{Labels, LabelsBuilder, LabelsError};
pub use maps::{FixedMap, FixedSet, HashKey, KeyedMap};
pub use matcher::{MatchOp, Matcher, MatcherError, Regexes};
pub use record::{MetadataEntry, MetricType, SampleBatch};
pub use sample::{
    STALE_NAN_BITS, Sample, Times, cmp_values, greater_value, is_stale, leveled, same_value,
};
pub use tenant::{TenantName, TenantNameError};

/// Generated messages and services of the calls between nodes.
#[allow(clippy::all)]
pub mod rpc {
    pub use peer::v1::*;
    pub use rpc::v1::*;

    // Generated code finds another package by its path.
    mod rpc {
        pub mod v1 {
            tonic::include_proto!("granary.rpc.v1");
        }
    }

    mod peer {
        pub mod v1 {
            tonic::include_proto!("granary.peer.v1");
        }
    }
}

/// Generated messages and services of Thanos' StoreAPI.
#[allow(clippy::all)]
pub mod thanos {
    tonic::include_proto!("thanos");

    pub mod info {
        tonic::include_proto!("thanos.info");
    }
}

#[allow(clippy::all)]
pub mod remote_read {
    tonic::include_proto!("prometheus");
}

/// Generated messages of scrapes.
#[allow(clippy::all)]
pub mod exposition {
    tonic::include_proto!("io.prometheus.client");
}
