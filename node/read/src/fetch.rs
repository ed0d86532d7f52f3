//! The stages that fetch series and labels. Each wraps an inner stage: it may change the selection
//! on the way in, and the result on the way out. `select.rs` puts them in order.

pub(crate) mod deletions;
pub mod endpoints;
pub mod labels;
pub mod pairs;
pub mod replicas;
pub(crate) mod returned_metrics;

use std::collections::BTreeSet;

use async_trait::async_trait;
use query::ask_all;
use storage::{PackedSeries, Selection};

use super::context::{Fetched, ReadContext, ReadError};

pub use replicas::completeness;

pub(crate) type SeriesResult = Result<Fetched<PackedSeries>, ReadError>;
pub(crate) type StringsResult = Result<Fetched<BTreeSet<String>>, ReadError>;

/// A stage may call its inner stage any number of times, and must pass on its notices.
#[async_trait]
pub(crate) trait Stage: Send + Sync {
    /// The selected series with their chunks, or their exemplars.
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult;

    /// The values of a label in the selected series, or their label names if `name` is "".
    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult;

    /// [`Stage::series`] for several selections at the same time.
    async fn series_of_all(&self, context: &ReadContext, all: &[Selection]) -> SeriesResult {
        if let [only] = all {
            return self.series(context, only).await;
        }
        ask_all(all.iter().map(|it| self.series(context, it)).collect()).await.map(Fetched::join)
    }

    /// [`Stage::strings`] for several selections at the same time.
    async fn strings_of_all(
        &self,
        context: &ReadContext,
        name: &str,
        all: &[Selection],
    ) -> StringsResult {
        let each = all.iter().map(|it| self.strings(context, name, it));
        ask_all(each.collect()).await.map(Fetched::join)
    }
}

#[cfg(test)]
mod fakes;
