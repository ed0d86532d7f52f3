//! An inner stage in memory, so that each stage is tested alone.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use storage::{PackedSeries, Selection};

use super::{SeriesResult, Stage, StringsResult};
use crate::context::{Fetched, LocalReplica, Notice, ReadContext, ReaderRequest, TimeRange};
use crate::fakes::{FakeReplica, fanout, sources};
use crate::selectors_of;
use crate::sources::server::names_or_values;

#[derive(Default)]
pub(super) struct FakeStage {
    pub replica: FakeReplica,
    /// What each of its results has.
    pub notices: Vec<Notice>,
    asked: Mutex<Vec<Selection>>,
}

impl FakeStage {
    /// The selections since the last call.
    pub(super) fn asked(&self) -> Vec<Selection> {
        std::mem::take(&mut self.asked.lock())
    }
}

#[async_trait]
impl Stage for FakeStage {
    async fn series(&self, _: &ReadContext, selection: &Selection) -> SeriesResult {
        self.asked.lock().push(selection.clone());
        Ok(Fetched { parts: self.replica.select(selection)?.series, notices: self.notices.clone() })
    }

    async fn strings(&self, _: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        self.asked.lock().push(of.clone());
        let parts = vec![names_or_values(&self.replica, name, of)?];
        Ok(Fetched { parts, notices: self.notices.clone() })
    }
}

pub(super) fn context() -> ReadContext {
    context_with(|_| {})
}

/// That of a reader of all tenants, with some changes. Its sources are empty.
pub(super) fn context_with(change: impl FnOnce(&mut ReaderRequest)) -> ReadContext {
    let mut context = fanout(sources(1, 1, Vec::new()), u64::MAX).pipeline().context;
    change(Arc::make_mut(&mut context.request));
    context
}

pub(super) fn selection(selector: &str) -> Selection {
    context().selection(&selectors_of(selector).unwrap()[0], TimeRange::ALWAYS)
}

/// The labels of each series, sorted.
pub(super) fn labels_in(fetched: Fetched<PackedSeries>) -> Vec<String> {
    let all = fetched.parts.into_iter().flat_map(PackedSeries::into_series);
    let mut all = Vec::from_iter(all.map(|series| series.labels.to_string()));
    all.sort_unstable();
    all
}
