//! PromQL: parser and engine over one trait, [`Queryable`]. No storage, no cluster and no I/O.
//!
//! ```
//! use query::{Engine, EngineOptions, QueryTimes, memory::MemoryStore};
//!
//! let mut store = MemoryStore::default();
//! store.add(&[("__name__", "up"), ("job", "a")], &[(1_000, 1.0)]);
//! let engine = Engine::new(EngineOptions::default());
//! let plan = engine.prepare("sum by (job) (up)", QueryTimes::Instant(2_000)).unwrap();
//! let cancel = std::sync::atomic::AtomicBool::new(false);
//! let answer = futures::executor::block_on(query::run(&plan, &store, &cancel)).unwrap();
//! let json = String::from_utf8(query::json::data(&answer)).unwrap();
//! assert_eq!(
//!     json,
//!     r#"{"resultType":"vector","result":[{"metric":{"job":"a"},"value":[2,"1"]}]}"#
//! );
//! ```
//!
//! [`Engine::prepare`] parses a query into a [`Plan`]. [`select`] gets the series from a source;
//! this is the only part that waits. [`evaluate`] computes the result, and [`json`] writes it.
//! [`pieces::run`] does both, and splits a query whose input does not fit into memory.

mod annotations;
mod dictionary;
mod engine;
mod error;
mod eval;
pub mod functions;
mod histogram_column;
mod in_order;
pub mod json;
mod matrix;
pub mod memory;
pub mod notation;
mod numbers;
pub mod pieces;
mod plan;
pub mod queryable;
mod result;
mod row;
pub mod syntax;

pub use dictionary::{Dictionary, Interner, NameId, PairId};
pub use engine::{Engine, Selected, ask_all, evaluate, run, select};
pub use error::QueryError;
pub use histogram_column::HistogramColumn;
pub use in_order::{Spread, Workers, in_order};
pub use numbers::{go_float, go_general};
pub use plan::{EngineOptions, Grid, InstantQuery, Plan, QueryKind, QueryTimes};
pub use queryable::{
    Aggregate, Columns, Memory, Queryable, SelectRequest, SeriesBatch, SeriesSet, SourceError,
};
pub use result::{QueryResult, ResultSeries, ResultType, SampleCounts, Timings};
