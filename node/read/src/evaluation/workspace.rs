//! The sources, memory and threads with which the engine evaluates a query. A query that lacks
//! memory is split into *pieces* by time or by series, each with its own budget (ADR 0035).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use journal::Blocking;
use parking_lot::Mutex;
use query::pieces::{Splitting, Workspace};
use query::{
    Dictionary, Memory, Plan, QueryError, Queryable, SelectRequest, Selected, SeriesSet,
    SourceError,
};
use storage::{Selection, StorageError};
use tokio::time::Instant;

use super::QuerierError;
use super::distributed::PartSender;
use super::late::{DueTimes, Evidence, RuleRead};
use super::queryable::select_noting;
use super::rule_queries::view::{RuleView, times_read_for};
use crate::context::replica_labels::unused_replica_labels;
use crate::context::shards::Sharded;
use crate::context::{Budget, QuerySlot, ReadContext, ReadError, ReaderRequest, TimeRange};
use crate::select::Pipeline;

#[derive(Clone)]
pub struct PieceSettings {
    pub blocking: Blocking,
    pub splitting: Splitting,
    /// The tenant's `max_fetched_chunk_bytes_per_query`.
    pub fetched_bytes_max: u64,
    pub rule: Option<RuleRead>,
    /// `None` if the query is evaluated on this node alone.
    pub distributor: Option<Arc<PartSender>>,
}

#[derive(Default)]
pub struct PieceTotals {
    pub fetched_bytes: u64,
    pub evidence: Evidence,
    computed: Duration,
    computing_since: Option<Instant>,
}

impl PieceTotals {
    /// The time that the evaluation has taken so far, without reading.
    pub fn evaluation(&self) -> Duration {
        self.computed + self.computing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// The engine's [`Workspace`] for a query, or for one of its pieces.
#[derive(Clone)]
pub struct QuerySpace {
    pub pipeline: Arc<Pipeline>,
    pub settings: Arc<PieceSettings>,
    pub totals: Arc<Mutex<PieceTotals>>,
    /// The bytes that were available to this workspace when it was created.
    room: u64,
    /// The budget of the whole query, and the time that the query had left at its start.
    whole: Arc<Budget>,
    timeout: Duration,
}

impl QuerySpace {
    pub fn new(pipeline: Pipeline, settings: PieceSettings) -> QuerySpace {
        let ReadContext { slot, deadline, .. } = &pipeline.context;
        QuerySpace {
            room: slot.budget.limit(),
            whole: slot.budget.clone(),
            timeout: deadline.saturating_duration_since(Instant::now()),
            pipeline: pipeline.into(),
            settings: settings.into(),
            totals: Arc::default(),
        }
    }

    pub fn context(&self) -> &ReadContext {
        &self.pipeline.context
    }

    pub fn slot(&self) -> &Arc<QuerySlot> {
        &self.pipeline.context.slot
    }

    pub fn request(&self) -> &ReaderRequest {
        &self.pipeline.context.request
    }

    /// A copy for a rule query that checks whether these missing series have returned.
    pub fn watching(&self, watched: Arc<DueTimes>) -> QuerySpace {
        let rule = self.settings.rule.clone().map(|rule| RuleRead { watched, ..rule });
        let settings = PieceSettings { rule, ..PieceSettings::clone(&self.settings) };
        QuerySpace { settings: settings.into(), ..self.clone() }
    }

    /// A child workspace that may use at most `bytes_max`.
    pub fn within(&self, bytes_max: u64) -> QuerySpace {
        self.part_with(self.pipeline.part(self.slot().part(bytes_max)))
    }

    /// A child workspace whose reads fail unless complete, and return only the `sharded` series.
    pub(crate) fn strict(&self, sharded: Option<Arc<Sharded>>) -> QuerySpace {
        let mut slot = self.slot().part(u64::MAX);
        slot.sharded = sharded;
        self.part_with(self.pipeline.part(slot).strict())
    }

    /// A child workspace with the slot of this pipeline.
    pub(super) fn part_with(&self, mut pipeline: Pipeline) -> QuerySpace {
        // Each source gets a fraction of the remaining time. Near the deadline all would miss it,
        // and the result would be partial. Renew the deadline, so that the query times out instead.
        pipeline.context.deadline = Instant::now() + self.timeout;
        let room = self.left_bytes().min(pipeline.context.slot.budget.limit());
        QuerySpace { pipeline: pipeline.into(), room, ..self.clone() }
    }

    /// Adds what another node has read for the query.
    pub(crate) fn add_totals(&self, fetched_bytes: u64, more: Evidence) -> Result<(), SourceError> {
        self.count(fetched_bytes, |evidence| {
            evidence.merge(more);
            Ok(())
        })
    }

    /// Forgets the reads of an attempt that has failed.
    pub(crate) fn reset_totals(&self) {
        let mut totals = self.totals.lock();
        totals.fetched_bytes = 0;
        totals.evidence = Evidence::default();
    }

    fn count(
        &self,
        fetched_bytes: u64,
        add: impl FnOnce(&mut Evidence) -> Result<(), SourceError>,
    ) -> Result<(), SourceError> {
        let limit = self.settings.fetched_bytes_max;
        let mut totals = self.totals.lock();
        let before = totals.evidence.bytes();
        add(&mut totals.evidence)?;
        self.whole.take((totals.evidence.bytes() - before) as u64).map_err(ReadError::from)?;
        totals.fetched_bytes += fetched_bytes;
        if totals.fetched_bytes > limit {
            return Err(ReadError::from(StorageError::OverBudget { limit }).into());
        }
        Ok(())
    }

    /// A selection by stored labels that finds all series of a request, and perhaps more.
    pub(crate) fn covering(&self, request: &SelectRequest) -> Selection {
        let (mut selectors, mut times) = self.selectors_of(request);
        if self.settings.rule.is_some() {
            times = times_read_for(request);
        }
        let rules = &self.request().labels;
        selectors[0].retain(|matcher| !rules.changes(matcher.name()));
        self.context().selection(&selectors[0], times)
    }

    fn selectors_of(&self, request: &SelectRequest) -> (Vec<Vec<proto::Matcher>>, TimeRange) {
        let mut matchers = request.matchers.clone();
        if self.settings.rule.is_some() {
            // `RuleView` applies matchers on the tenant label itself.
            matchers.retain(|matcher| matcher.name() != self.request().labels.tenant_label);
        }
        (vec![matchers], TimeRange { start_ms: request.start_ms, end_ms: request.end_ms })
    }
}

#[async_trait]
impl Queryable for QuerySpace {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        if self.settings.rule.is_some() {
            return RuleView(&self.pipeline).select(request, dictionary).await;
        }
        Ok(select_noting(&self.pipeline, &self.request().labels, request, dictionary).await?.0)
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        Some(self.slot().clone())
    }
}

impl Workspace for QuerySpace {
    fn part(&self) -> QuerySpace {
        self.within(u64::MAX)
    }

    fn used_bytes(&self) -> u64 {
        let budget = &self.slot().budget;
        budget.limit() - budget.left()
    }

    fn left_bytes(&self) -> u64 {
        self.room.saturating_sub(self.used_bytes())
    }

    fn lacked_memory(&self) -> bool {
        self.slot().lacked_memory()
    }

    async fn abandon(self) {
        let budget = self.slot().budget.clone();
        drop(self);
        QuerySlot::abandon(budget).await;
    }

    async fn select_all(&self, plan: &Plan) -> Result<Selected, QueryError> {
        self.slot().is_piece.store(plan.is_piece(), Ordering::Relaxed);
        *self.slot().shard_matchers.lock() = plan.shard_matchers().to_vec();
        let selected = query::select(plan, self);
        match plan.requests().len() {
            0 | 1 => selected.await,
            _ => self.slot().calls.together(selected).await,
        }
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> Result<T, SourceError> {
        let (slot, totals) = (self.slot().clone(), self.totals.clone());
        let computed = self.slot().run(&self.settings.blocking, move || {
            totals.lock().computing_since = Some(Instant::now());
            let value = work(slot.canceled());
            let mut totals = totals.lock();
            totals.computed = totals.evaluation();
            totals.computing_since = None;
            value
        });
        computed.await.ok_or_else(|| SourceError::Internal(QuerierError::Panicked.to_string()))
    }

    fn inspect(&self, plan: &Plan, selected: &Selected) -> Result<(), SourceError> {
        self.count(self.used_bytes(), |evidence| match &self.settings.rule {
            Some(rule) => {
                let request = self.request();
                evidence.tenant_label =
                    request.is_of_sources().then(|| request.labels.tenant_label.clone());
                evidence.add(plan, selected, rule)
            }
            None => Ok(()),
        })
    }

    async fn label_names(&self, request: &SelectRequest) -> Result<BTreeSet<String>, SourceError> {
        let mut names = self.label_values("", request).await?;
        let rules = &self.request().labels;
        // These names are candidates for splitting the query. To a rule, a series that names its
        // own tenant is a copy of the series without that label, so they must stay together.
        names.retain(|name| self.settings.rule.is_none() || rules.exports_of(name).is_none());
        // The warning that HA pairs count twice needs both servers in one shard.
        names.retain(|name| !unused_replica_labels(rules).any(|unused| unused == name));
        if self.request().scope.payer().is_some() {
            names.remove(&rules.tenant_label);
        }
        Ok(names)
    }

    async fn label_values(
        &self,
        name: &str,
        request: &SelectRequest,
    ) -> Result<BTreeSet<String>, SourceError> {
        let (selectors, times) = self.selectors_of(request);
        Ok(self.pipeline.strings(name, &selectors, times).await?.items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes;

    #[tokio::test(start_paused = true)]
    async fn the_sources_of_the_last_piece_have_as_much_time_as_those_of_the_first() {
        let settings = PieceSettings {
            blocking: Blocking::inline(),
            splitting: Splitting::IfNeeded,
            fetched_bytes_max: u64::MAX,
            rule: None,
            distributor: None,
        };
        let space = QuerySpace::new(
            fakes::fanout(fakes::sources(1, 1, vec![]), 1 << 20).pipeline(),
            settings,
        );
        let timeout = space.part().context().deadline - Instant::now();
        tokio::time::sleep(timeout).await;
        assert_eq!(space.part().part().context().deadline - Instant::now(), timeout);
    }
}
