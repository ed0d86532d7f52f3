//! Evaluates some times of a job.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use cluster::state::Effect;
use config::millis;
use proto::labels::METRIC_NAME;
use proto::{Labels, Matcher};
use query::{QueryError, QueryTimes};
use read::EndpointReach;
use read::notices;
use read::past::StoredSeries;
use read::sources::TimeRange;
use read::{QuerierError, QueryOptions};
use rules::Value;

use super::gaps::{Gaps, Grid, Recorded, is_too_large};
use super::{OTHERS_MAX, Reader, Refusal, SETTLE_MS, records, version_of};
use crate::Ruler;
use crate::backfill_client::date;
use crate::backfill_client::wire::{Outcome, Part, STEPS_MAX};
use crate::definition::{Definition, FINISHED};
use crate::schedule::Patience;
use crate::source::TenantSource;

/// What differs between a range query and the instant queries of its times.
const RANGE_FUNCTIONS: [&str; 4] = ["start()", "end()", "step()", "range()"];
/// Most queries for one rule, so that a response comes in time.
const QUERIES_MAX: usize = 256;
/// Times that fail are looked for in so many pieces of a range that has failed.
const PIECES: usize = 8;

type Samples = BTreeMap<Labels, Vec<(i64, Value)>>;

struct Evaluation<'e> {
    ruler: &'e Ruler,
    reader: &'e Reader<'e>,
    part: &'e Part,
    grid: Grid,
}

impl Ruler {
    /// The results that these times lack.
    pub async fn backfill(&self, reader: &Reader<'_>, part: Part) -> Result<Outcome, Refusal> {
        let _turn = self.backfills.acquire().await;
        let definition = self.definition_of(reader, &part.job.namespace, &part.job.group);
        let definition = definition.filter(|it| version_of(it) == part.job.version);
        let definition = definition.ok_or_else(|| {
            Refusal::Conflict(format!("group {} has changed or was removed", part.job.group))
        })?;
        if !is_valid(&part, &definition, self.time_for_backfill()?) {
            return Err(Refusal::Conflict("the part is of no plan".to_owned()));
        }
        self.check_sources(reader, &definition)?;
        let grid = Grid::of(&part, millis(self.querier.parts.settings.lookback));
        Evaluation { ruler: self, reader, part: &part, grid }.outcome(&definition).await
    }
}

fn is_valid(part: &Part, definition: &Definition, now_ms: i64) -> bool {
    let Part { job, first_ms, steps, .. } = part;
    let rules = &definition.group.rules;
    job.rules.iter().all(|at| rules.get(*at).is_some_and(|rule| records(rule, &job.metric)))
        && job.rules.is_sorted_by(|earlier, later| earlier < later)
        && job.others.len() <= OTHERS_MAX
        && job.interval_ms == definition.interval_ms
        && (1..=STEPS_MAX).contains(steps)
        && (0..=now_ms + SETTLE_MS + job.interval_ms).contains(first_ms)
}

impl Evaluation<'_> {
    async fn outcome(&self, definition: &Definition) -> Result<Outcome, Refusal> {
        let source = TenantSource::new(self.ruler, definition, Patience::None);
        let tenant = self.reader.tenant.as_str();
        let tombstones = self.ruler.cluster.state().tombstones(tenant, Effect::Hidden);
        let mut gaps = Gaps {
            grid: self.grid,
            evaluated: self.grid.own + 1,
            stored: Arc::new(self.stored(&source).await?),
            incomplete: self.incomplete_times(&source).await?,
            has_exact_labels: self.part.has_exact_labels || self.part.job.is_replaced,
            ends_former: self.part.job.is_replaced && self.part.first_ms == self.part.job.first_ms,
            is_shared: self.part.job.rules.len() + self.part.job.others.len() > 1,
            of_others: BTreeSet::new(),
            // No earlier deletion covers a revision, and a later one ends the backfill.
            tombstones: tombstones.filter(|_| self.reader.staged.is_none()),
        };
        // The series of the first time often show that nothing is missing, as in a second run.
        if !gaps.stored.is_empty() && !gaps.is_shared {
            let recorded = self.of_job(&source, gaps.evaluated).await?;
            if let Some(outcome) = self.fill(&gaps, recorded).await?.filter(|it| !has_others(it)) {
                return Ok(outcome);
            }
        }
        gaps.evaluated = self.grid.len;
        let recorded = self.of_job(&source, self.grid.len).await?;
        let mut outcome = self.fill(&gaps, recorded.clone()).await?;
        if !self.part.job.others.is_empty()
            && (gaps.ends_former
                || outcome.as_ref().is_some_and(has_others)
                || self.is_partial(&gaps, &recorded).await?)
        {
            gaps.of_others = self.of_others().await?;
            outcome = self.fill(&gaps, recorded).await?;
        }
        Ok(outcome.ok_or(QuerierError::Panicked)?)
    }

    async fn fill(&self, gaps: &Gaps, rules: Arc<[Recorded]>) -> Result<Option<Outcome>, Refusal> {
        let gaps = gaps.clone();
        let filled = self.ruler.querier.parts.blocking.run(move || gaps.outcome(&rules)).await;
        Ok(filled.ok_or(QuerierError::Panicked)?)
    }

    async fn is_partial(&self, gaps: &Gaps, rules: &Arc<[Recorded]>) -> Result<bool, Refusal> {
        let gaps = gaps.clone();
        let rules = rules.clone();
        let found = self.ruler.querier.parts.blocking.run(move || gaps.has_partial_results(&rules));
        Ok(found.await.ok_or(QuerierError::Panicked)?)
    }

    /// Also the results in other stores, since queries would add them to the new ones.
    async fn stored(&self, source: &TenantSource<'_>) -> Result<StoredSeries, Refusal> {
        let metric = &self.part.job.metric;
        let mut options =
            QueryOptions { reach: EndpointReach::OneOfEachPair, ..source.own_options() };
        let rules = || self.part.job.rules.iter().map(|at| &source.definition.group.rules[*at]);
        options.replica_labels.retain(|name| !rules().any(|rule| rule.labels.contains_key(name)));
        let running = self.reader.admit(options).await?;
        let stored = running.stored_times(metric, self.grid.times_around()).await;
        stored.map_err(|error| Refusal::of_read(error, running.slot()))?.ok_or_else(|| {
            Refusal::Conflict(format!(
                "{metric} is downsampled after {}, so its gaps are unknown: give a later --start",
                date(self.grid.first_ms)
            ))
        })
    }

    /// When any group of the tenant lacked data. Its gaps pass on to the groups that read it.
    async fn incomplete_times(&self, source: &TenantSource<'_>) -> Result<Vec<TimeRange>, Refusal> {
        let usual_ms = self.ruler.usual_delay_ms();
        let offset_ms = source.definition.group.query_offset_ms;
        let interval_ms = self.grid.interval_ms;
        let running = self.reader.admit(source.own_options()).await?;
        let lags = vec![Matcher::equal(METRIC_NAME, FINISHED)];
        let found = running.inspect(lags, self.grid.times_around(), move |columns| {
            let mut times: Vec<TimeRange> = Vec::new();
            let lags_ms = columns.values.iter().map(|lag| (lag * 1000.0) as i64);
            for (time_ms, lag_ms) in columns.timestamps.iter().zip(lags_ms) {
                if lag_ms > usual_ms {
                    let start_ms = (time_ms - offset_ms).saturating_sub(lag_ms);
                    let joined = times.pop_if(|last| last.end_ms >= start_ms);
                    let start_ms = joined.map_or(start_ms, |last| last.start_ms.min(start_ms));
                    times.push(TimeRange { start_ms, end_ms: time_ms + interval_ms });
                }
            }
            Some(times)
        });
        let found = found.await.map_err(|error| Refusal::of_read(error, running.slot()))?;
        Ok(found.into_iter().flatten().flat_map(|(_, times)| times).collect())
    }

    /// The first `len` steps of the job's rules.
    async fn of_job(
        &self,
        source: &TenantSource<'_>,
        len: usize,
    ) -> Result<Arc<[Recorded]>, Refusal> {
        let mut all = Vec::new();
        for at in &self.part.job.rules {
            all.push(self.of_rule(source, *at, len).await?);
            self.check_size(all.iter().map(|rule| rule.series.len()).sum(), len)?;
        }
        Ok(all.into())
    }

    async fn of_others(&self) -> Result<BTreeSet<Labels>, Refusal> {
        let job = &self.part.job;
        let mut all = BTreeSet::new();
        for (namespace, group, at) in &job.others {
            let definition = self.ruler.definition_of(self.reader, namespace, group).filter(|it| {
                it.group.rules.get(*at).is_some_and(|rule| records(rule, &job.metric))
                    && self.ruler.check_sources(self.reader, it).is_ok()
            });
            let Some(definition) = definition else { continue };
            let source = TenantSource::new(self.ruler, &definition, Patience::None);
            all.extend(self.of_rule(&source, *at, self.grid.len).await?.series.into_keys());
            self.check_size(all.len(), self.grid.len)?;
        }
        Ok(all)
    }

    fn check_size(&self, series: usize, steps: usize) -> Result<(), Refusal> {
        match self.part.steps > 1 && is_too_large(series, steps) {
            true => Err(Refusal::TooLarge("the rule has too many series".to_owned())),
            false => Ok(()),
        }
    }

    async fn of_rule(
        &self,
        source: &TenantSource<'_>,
        at: usize,
        len: usize,
    ) -> Result<Recorded, Refusal> {
        let query = &source.definition.group.rules[at].query;
        let needs_instants = RANGE_FUNCTIONS.iter().any(|call| query.contains(call));
        let mut left = Vec::from_iter(pieces(0..len, if needs_instants { 1 } else { len }));
        let mut recorded = Recorded::default();
        let mut queries = 0;
        while let Some(steps) = left.pop() {
            queries += 1;
            if queries + left.len() > QUERIES_MAX {
                return Err(Refusal::TooLarge("the rule needs too many queries".to_owned()));
            }
            let found = match self.query(source, at, steps.clone()).await {
                // A single time must fit wherever a live evaluation does.
                Err(Refusal::TooLarge(why)) if self.part.steps == 1 && steps.len() > 1 => Err(why),
                found => found?,
            };
            match found {
                Ok(series) => series.into_iter().for_each(|(labels, samples)| {
                    recorded.series.entry(labels).or_default().extend(samples);
                }),
                Err(why) if steps.len() == 1 => drop(recorded.failures.insert(steps.start, why)),
                Err(_) => left.extend(pieces(steps.clone(), steps.len().div_ceil(PIECES))),
            }
            self.check_size(recorded.series.len(), len)?;
        }
        Ok(recorded)
    }

    /// The inner error is one that a live evaluation of one of these steps would have had too.
    async fn query(
        &self,
        source: &TenantSource<'_>,
        at: usize,
        steps: Range<usize>,
    ) -> Result<Result<Samples, String>, Refusal> {
        let group = source.definition.group.clone();
        let rule = &source.definition.group.rules[at];
        let [start_ms, end_ms] = [steps.start, steps.end - 1].map(|step| self.grid.time_ms(step));
        let times = QueryTimes::Range { start_ms, end_ms, step_ms: self.grid.interval_ms };
        let origin = self.reader.origin.clone().map(|origin| origin.of_query(&rule.query, times));
        let running = self.reader.admit(QueryOptions { origin, ..source.options() }).await?;
        let environment = source.environment.clone();
        let text = environment.query_for(&rule.expr);
        let slot = running.slot().clone();
        let evaluated = running.evaluate_as_rule(text, times, move |result| {
            if steps.len() > 1 && is_too_large(result.series_len(), steps.len()) {
                return Err(Refusal::TooLarge("the rule has too many series".to_owned()));
            }
            Ok(group.rules[at].recorded_series(&group, &environment, &result))
        });
        let series = match evaluated.await {
            Err(QuerierError::Engine(QueryError::Execution(why))) => return Ok(Err(why)),
            evaluated => evaluated.map_err(|error| Refusal::of_read(error, &slot))??,
        };
        let noted = slot.notices();
        let fatal = noted.with(notices::NoticeEffect::Warn, notices::ReaderKind::Backfill).next();
        let Some(fatal) = fatal.filter(|_| !self.part.allows_missing) else { return Ok(series) };
        let what = match fatal.is_coarser() {
            true => format!("reads downsampled data after {}", date(start_ms)),
            false => format!("may be wrong after {} ({fatal})", date(start_ms)),
        };
        Err(Refusal::Conflict(format!(
            "{} {what}: give a later --start, or --allow-missing-data for approximate results",
            rule.name
        )))
    }
}

/// The last piece comes first.
fn pieces(steps: Range<usize>, len: usize) -> impl Iterator<Item = Range<usize>> {
    steps.clone().step_by(len).rev().map(move |first| first..steps.end.min(first + len))
}

fn has_others(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Filled { counts, .. } if counts.other > 0)
}
