//! What all parts of a read share: the reader's request, its slot and memory, the traits of the
//! sources, and the notices about its result.

pub(crate) mod admission;
mod basis;
pub(crate) mod calls;
pub(crate) mod costs;
pub mod cpu_quota;
mod error;
pub(crate) mod label_rules;
pub mod notices;
pub(crate) mod replica_labels;
mod request;
mod results;
pub mod scope;
pub mod shards;
mod slot;
mod source_traits;
mod tenants;
mod view_traits;

use std::sync::Arc;

use proto::Matcher;
use storage::Selection;
use tokio::time::Instant;

pub use admission::Admission;
pub(crate) use basis::Basis;
pub use basis::{ChangeToken, NodeChanges};
pub use error::ReadError;
pub use label_rules::LabelRules;
pub use notices::{Notice, NoticeEffect, ReaderKind};
pub use request::{Across, EndpointReach, PartialResponse, ReaderRequest, Staged};
pub(crate) use results::{Fetched, PageSink, ReturnedMetrics, held_bytes, invalid_page};
pub use results::{Found, Selectors};
pub use scope::TenantScope;
pub use slot::{MERGED_AT_ONCE_MAX, QuerySlot};
pub use source_traits::*;
pub use storage::Budget;
pub use view_traits::*;

/// One query, or one of its pieces. Pieces share the request, and each has its own slot.
#[derive(Clone)]
pub struct ReadContext {
    pub request: Arc<ReaderRequest>,
    pub sources: Sources,
    pub slot: Arc<QuerySlot>,
    pub deadline: Instant,
}

impl ReadContext {
    /// The selection for a selector, limited to the reader's tenants and memory.
    pub fn selection(&self, matchers: &[Matcher], times: TimeRange) -> Selection {
        let (tenants, matchers) = self.split(matchers);
        Selection {
            tenants,
            matchers,
            start_ms: times.start_ms,
            end_ms: times.end_ms,
            budget: Some(self.slot.budget.clone()),
            ..Selection::default()
        }
    }

    /// The selections of a lookup. Without selectors, it is about all series.
    pub fn selections(&self, selectors: &Selectors, times: TimeRange) -> Vec<Selection> {
        if selectors.is_empty() {
            return vec![self.selection(&[], times)];
        }
        selectors.iter().map(|matchers| self.selection(matchers, times)).collect()
    }

    /// Runs a computation that may take long on the pool, under the tenant's CPU limit.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let blocking = self.sources.local.blocking();
        let computed = self.slot.run(&blocking, work).await;
        computed.ok_or_else(|| ReadError::Damaged("a merge ended without an answer".to_owned()))
    }

    /// The deadline for one source. If that hangs, there is still time to respond without it.
    pub(crate) fn half_of_the_time(&self) -> Instant {
        let now = Instant::now();
        now + self.deadline.saturating_duration_since(now) / 2
    }

    /// Returns these notices of missing data, or fails if the reader accepts no partial response.
    /// `is_lost` says that no later read will find the data either.
    pub(crate) fn accept_missing(
        &self,
        notices: impl IntoIterator<Item = Notice>,
        is_lost: bool,
    ) -> Result<Vec<Notice>, ReadError> {
        let notices = Vec::from_iter(notices);
        let is_accepted = match self.request.partial {
            PartialResponse::Accepted => true,
            PartialResponse::OnlyLosses => is_lost,
            PartialResponse::Refused | PartialResponse::NotRequested => false,
        };
        if is_accepted || notices.is_empty() {
            return Ok(notices);
        }
        let texts = Vec::from_iter(notices.iter().map(Notice::to_string));
        Err(ReadError::Unavailable(self.request.refusal(texts.join("; "))))
    }

    /// Keeps the notices of a read for the end of the query, and returns why data is missing.
    pub fn report(&self, notices: Vec<Notice>) -> Vec<String> {
        let own = notices.iter().filter(|notice| notice.is_missing_data());
        let warnings = own.map(Notice::to_string).collect();
        self.slot.note(notices);
        warnings
    }

    /// The result of a lookup or an export, with the warnings for its reader.
    pub fn found<T>(&self, items: T, missing: Vec<String>) -> Found<T> {
        let mut warnings = missing;
        self.slot.notices().write(self.request.reader, &mut warnings, &mut Vec::new());
        Found { items, warnings: warnings.into_iter().collect() }
    }

    /// For reads that cannot apply an access policy. The HTTP guard refuses such users too.
    pub(crate) fn check_unrestricted(&self) -> Result<(), ReadError> {
        match self.request.policy {
            Some(_) => Err(ReadError::Limit("this cannot be restricted by label".to_owned())),
            None => Ok(()),
        }
    }
}
