//! The storage engine of one node: the head (journaled series in memory), chunks, and Prometheus
//! blocks on disk and in the bucket. It does not depend on the cluster, actors or HTTP.

pub mod block;
pub mod bucket;
mod budget;
pub mod changes;
pub mod chunk;
pub mod cut;
pub mod damage;
pub mod erase;
mod error;
pub mod head;
pub mod import;
pub mod merge;
pub mod objstore;
pub mod packed;
mod prefetch;
pub mod series;
pub mod shards;
pub mod survey;
pub mod timeline;
pub mod tls;
pub mod usage;

pub use budget::{Budget, SharedMemory};
pub use error::{StorageError, with_causes};
pub use packed::PackedSeries;
pub use series::{Chunk, ChunkView, ENCODING_XOR, Selection, SeriesChunks, resolution_rank};
