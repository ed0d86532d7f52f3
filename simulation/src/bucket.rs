//! Bucket runs: two weeks of the jobs in a bucket, without the rest of a cluster.
//!
//! Three nodes upload blocks, list the bucket, plan and run jobs with the product's code. Any node
//! may take any job, from an old list. A seed decides which job makes its next request, and the
//! faults. [`watch`] judges each change of the bucket against the [`model`].

mod model;
mod node;
mod reading;
mod run;
mod thanos;
mod watch;

pub use run::run;
