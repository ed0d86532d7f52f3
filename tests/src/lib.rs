//! Harness of the black-box tests: granary nodes as real processes, and the real parts around them
//! (Prometheus, promtool, nginx, bucket servers).
//!
//! Everything listens on free ports of 127.0.0.1. Every wait is bounded and names what it waited
//! for. A child process ends with the value that owns it; if the test failed, the end of its log is
//! printed. The harness may panic: that is how it fails a test.

pub mod azurite;
pub mod balancer;
pub mod bucket;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod exporter;
pub mod gcs;
pub mod http;
pub mod machine;
pub mod minio;
pub mod mock;
pub mod nginx;
pub mod node;
pub mod parts;
pub mod ports;
pub mod process;
pub mod prometheus;
pub mod promql;
pub mod promtool;
pub mod query;
pub mod samples;
pub mod seaweed;
pub mod settling;
pub mod shapes;
pub mod sources;
pub mod tls;
pub mod workload;
pub mod write;

pub use cluster::{Cluster, ClusterPlan};
pub use node::Node;
