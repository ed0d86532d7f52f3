//! A node's part in a backfill. It plans and evaluates, and changes nothing. See ADR 0050.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use cluster::state::{DeletionPhase, GroupKey, SeriesDeletion};
use journal::planted;
use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use proto::{MatchOp, TenantName};
use query::{Engine, QueryError, SourceError};
use rules::Rule;
use storage::bucket::compaction::Retentions;

pub use self::order::Choice;
use self::order::Rules;
use super::Ruler;
use super::definition::{Definition, Parsed};
use super::schedule::Patience;
use super::source::{TenantSource, is_passing};
use crate::backfill_client::date;
use crate::backfill_client::wire::{Deletions, Job, Place, Plan};
use config::millis;
use read::sources::TimeRange;
use read::{
    Notice, Querier, QuerierError, QueryOptions, QuerySlot, ReadError, ReaderKind, RunningQuery,
    Staged, TenantScope,
};
use telemetry::tracking::Origin;
use tenants::source_tenants::SourceTenants;
use tenants::stored_group::unpack;
use tenants::users::{Caller, Tenants};

mod cutoffs;
mod gaps;
mod order;
mod part;
mod replaced_hours;
mod senders;

/// Parts that a node evaluates at once. Their results outlive the slots of their queries.
pub(super) const CONCURRENT_MAX: usize = 2;
/// The samples of a new group's last past time get so long to arrive, milliseconds.
const SETTLE_MS: i64 = 30_000;
/// More would not fit into the URL of a part.
const OTHERS_MAX: usize = 32;

/// Who asks for a backfill. Its queries take the slots of that reader's, not those of rules.
pub struct Reader<'r> {
    pub querier: &'r Querier,
    pub caller: Arc<Caller>,
    pub tenant: TenantName,
    pub origin: Option<Origin>,
    pub retentions: Retentions,
    pub staged: Option<Staged>,
}

impl Reader<'_> {
    async fn admit(&self, options: QueryOptions) -> Result<RunningQuery<'_>, QuerierError> {
        let reader = ReaderKind::Backfill;
        self.querier.admit(QueryOptions { reader, staged: self.staged.clone(), ..options }).await
    }
}

/// Why there is no plan, or no results.
#[derive(Debug)]
pub enum Refusal {
    NotFound(String),
    Forbidden(String),
    /// The same request will not succeed.
    Conflict(String),
    Unavailable(String),
    Query(QuerierError),
    /// The caller should ask for fewer times.
    TooLarge(String),
}

impl Refusal {
    /// An endpoint that has only downsampled data fails a read, and a retry does not help.
    fn of_read(error: QuerierError, slot: &QuerySlot) -> Refusal {
        let notices = slot.notices();
        let is_final = notices.iter().any(|it| matches!(it, Notice::CoarserAtEndpoint { .. }));
        match error.into() {
            Refusal::Unavailable(why) if is_final => {
                Refusal::Conflict(format!("give a later --start, because {why}"))
            }
            refusal => refusal,
        }
    }
}

impl From<QuerierError> for Refusal {
    fn from(error: QuerierError) -> Refusal {
        match error {
            // A policy may limit the length of queries.
            QuerierError::Timeout(_)
            | QuerierError::Blocked(_)
            | QuerierError::Read(ReadError::Limit(_))
            | QuerierError::Engine(
                QueryError::Limit(_) | QueryError::Source(SourceError::Limit(_)),
            ) => Refusal::TooLarge(error.to_string()),
            error if is_passing(&error) => Refusal::Unavailable(error.to_string()),
            error => Refusal::Query(error),
        }
    }
}

fn version_of(definition: &Definition) -> String {
    let text = (definition.group.spec.to_json(), definition.interval_ms);
    format!("{:016x}", FixedHasher::default().hash_one(text))
}

fn records(rule: &Rule, metric: &str) -> bool {
    rule.alerting.is_none() && rule.name == metric
}

/// `None` if all keep raw samples for ever.
fn shortest_raw_ms(sources: &SourceTenants, retentions: &Retentions) -> Option<i64> {
    let own = retentions.tenants.iter().filter(|(name, _)| sources.includes(name.as_str()));
    let has_default = sources.scope == TenantScope::All
        || sources.scope.named().any(|name| !retentions.tenants.contains_key(name));
    let all = own.map(|(_, kept)| kept).chain(has_default.then_some(&retentions.default));
    all.map(|kept| kept.raw_ms).filter(|raw_ms| *raw_ms > 0).min()
}

fn may_read(rule: &Rule, deletion: &SeriesDeletion) -> bool {
    deletion.matchers.iter().any(|matchers| {
        let name =
            matchers.iter().find(|(name, op, _)| name == METRIC_NAME && *op == MatchOp::Equal);
        name.is_none_or(|(.., metric)| rule.may_read(metric))
    })
}

/// The rules for a metric, except for these positions of one group.
fn others_of(all: &[Arc<Definition>], metric: &str, group: usize, own: &[usize]) -> Vec<Place> {
    let mut others = Vec::new();
    for (number, Definition { key, group: parsed, .. }) in all.iter().map(Arc::as_ref).enumerate() {
        for (at, rule) in parsed.rules.iter().enumerate() {
            if records(rule, metric) && (number != group || !own.contains(&at)) {
                others.push((key.namespace.clone(), key.name.clone(), at));
            }
        }
    }
    others.truncate(OTHERS_MAX);
    others
}

impl Ruler {
    /// The jobs that fill the chosen rules from `start_ms` on, and the rules that these read.
    pub async fn plan_backfill(
        &self,
        reader: &Reader<'_>,
        mut choice: Choice,
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Plan, Refusal> {
        let _turn = self.backfills.acquire().await;
        let now_ms = self.time_for_backfill()?;
        if start_ms > end_ms.min(now_ms) {
            return Err(Refusal::Conflict("start is after end, or in the future".to_owned()));
        }
        let state = self.cluster.state();
        let tenant = reader.tenant.clone();
        let interval_ms = millis(self.config.interval);
        let lookback_ms = millis(self.querier.parts.settings.lookback);
        let mut times = TimeRange { start_ms: start_ms.max(0), end_ms: end_ms.clamp(0, now_ms) };
        let engine =
            Engine::new(self.querier.engine_options(&self.querier.options(TenantScope::All)));
        let ordered = self.querier.parts.blocking.run(move || {
            let definitions = Parsed::default().define(&state.rules, &tenant, interval_ms);
            let groups = Vec::from_iter(definitions.iter().map(|it| (&it.key, &*it.group)));
            let mut replaced = None;
            let mut warnings = Vec::new();
            if choice.replaces {
                let affected = order::affected(&groups, &choice, &engine, lookback_ms);
                let end_ms = Some(end_ms).filter(|end_ms| *end_ms < i64::MAX);
                let hours = replaced_hours::hours(&affected, times.start_ms, end_ms, now_ms);
                let (hours, later) = hours.map_err(Refusal::Conflict)?;
                times = TimeRange { start_ms: hours.start_ms, end_ms: hours.end_ms - 1 };
                choice.metrics.clone_from(&hours.metrics);
                replaced = Some(hours);
                warnings = later;
            }
            let order = order::order(&groups, &choice, times, &engine, lookback_ms);
            let mut order = order.map_err(Refusal::NotFound)?;
            order.warnings.append(&mut warnings);
            replaced.iter_mut().for_each(|it| it.metrics = &it.metrics - &order.refused);
            Ok::<_, Refusal>((order, definitions, times, replaced))
        });
        let (order, definitions, times, replaced) =
            ordered.await.ok_or(QuerierError::Panicked)??;
        let start_ms = replaced.as_ref().map_or(start_ms, |it| it.start_ms);
        let of_all = order.jobs.keys().any(|(_, group, _)| definitions[*group].has_sources());
        let last_ms = self.last_deletion_ms(&reader.tenant, of_all)?;
        let mut plan = Plan {
            start_ms,
            read_from_ms: start_ms,
            deletions: Deletions { last_ms, of_all },
            refusals: order.refusals,
            warnings: order.warnings,
            replaced,
            ..Plan::default()
        };
        // By their source tenants: a group that reads them, and the times that any reads.
        let mut reads = BTreeMap::new();
        for (at, definition) in definitions.iter().enumerate() {
            let mut own = order.jobs.iter().filter(|((_, group, _), _)| *group == at).peekable();
            if own.peek().is_none() {
                continue;
            }
            self.check_sources(reader, definition)?;
            let timing = self.timing(definition);
            let offset_ms = definition.group.query_offset_ms;
            let past_ms = self.past_until_ms(definition, times.end_ms, now_ms).await?;
            if plan.replaced.is_some() && past_ms < timing.time_until(times.end_ms + offset_ms) {
                let name = &definition.key.name;
                let why = format!("group {name} has not finished {} yet", date(times.end_ms));
                return Err(Refusal::Unavailable(why));
            }
            for (_, rules) in own.clone() {
                self.check_inputs(reader, definition, rules, &mut plan);
                let Some(read) = rules.read else { continue };
                let read = TimeRange { end_ms: read.end_ms.min(past_ms - offset_ms), ..read };
                let sources = definition.group.spec.source_tenants();
                let (_, all) = reads.entry(sources).or_insert((definition, read));
                *all = order::joined(*all, read);
            }
            plan.jobs.extend(own.map(
                |((pass, _, metric), Rules { positions, times, reader, inputs, .. })| {
                    // Earlier results stay, and would count beside those of a changed rule.
                    let replaced = plan.replaced.as_ref().filter(|it| it.metrics.contains(metric));
                    let start_ms = replaced.map_or(times.start_ms, |it| it.start_ms);
                    let first_ms = timing.time_after(start_ms.clamp(0, now_ms) + offset_ms - 1);
                    let last_ms =
                        timing.time_until(past_ms.min(times.end_ms.saturating_add(offset_ms)));
                    Job {
                        pass: *pass,
                        namespace: definition.key.namespace.clone(),
                        group: definition.key.name.clone(),
                        version: version_of(definition),
                        metric: metric.clone(),
                        rules: positions.clone(),
                        others: others_of(&definitions, metric, at, positions),
                        reader: reader.clone(),
                        inputs: inputs.clone(),
                        is_replaced: replaced.is_some(),
                        first_ms: first_ms - offset_ms,
                        last_ms: last_ms - offset_ms,
                        interval_ms: definition.interval_ms,
                    }
                },
            ));
        }
        for (definition, read) in reads.into_values() {
            self.check_senders(reader, definition, read, &mut plan).await?;
        }
        plan.jobs.retain(|job| job.steps() > 0);
        plan.jobs.sort_by_key(|job| job.pass);
        for texts in [&mut plan.missing, &mut plan.warnings] {
            texts.sort();
            texts.dedup();
        }
        Ok(plan)
    }

    /// Notes why rules may find less than there was, or than there will be again.
    fn check_inputs(
        &self,
        reader: &Reader<'_>,
        definition: &Definition,
        rules: &Rules,
        plan: &mut Plan,
    ) {
        let Some(read) = rules.read else { return };
        plan.read_from_ms = plan.read_from_ms.min(read.start_ms);
        let sources = SourceTenants::of(&definition.group, self.tenant_label()).ok().flatten();
        let own = sources.is_none().then_some(&definition.tenant);
        let state = self.cluster.state();
        let pending = state.series_deletions().filter(|deletion| {
            let tenant = deletion.tenant.as_str();
            deletion.phase == DeletionPhase::Pending
                && deletion.correction.is_none()
                && sources
                    .as_ref()
                    .map_or(tenant == definition.tenant.as_str(), |it| it.includes(tenant))
                && deletion.start_ms <= read.end_ms
                && read.start_ms <= deletion.end_ms
                && rules.positions.iter().any(|at| may_read(&definition.group.rules[*at], deletion))
        });
        plan.missing.extend(pending.map(|it| {
            format!(
                "the deletion {} may hide samples that the rules read, and can be undone",
                it.id
            )
        }));
        cutoffs::check(&state, definition, sources.as_ref(), rules, plan);
        let kept_ms = sources.as_ref().and_then(|it| shortest_raw_ms(it, &reader.retentions));
        let oldest_ms = self.now_ms().zip(kept_ms).map(|(now_ms, kept_ms)| now_ms - kept_ms);
        plan.missing.extend(oldest_ms.filter(|ms| read.start_ms < *ms).map(|oldest_ms| {
            let name = &definition.key.name;
            format!("a source of group {name} keeps no raw samples from before {}", date(oldest_ms))
        }));
        let gateways = self.querier.endpoints.iter().flat_map(|it| it.gateways_of(own));
        plan.warnings.extend(gateways.map(|address| {
            format!(
                "endpoint {address} returns nothing for times of which it has only downsampled \
                 data: make sure that it has raw samples from --start on"
            )
        }));
    }

    fn last_deletion_ms(&self, tenant: &TenantName, of_all: bool) -> Result<i64, Refusal> {
        let state = self.cluster.state();
        if state.is_deleting(tenant.as_str()) {
            return Err(Refusal::Conflict(format!("{tenant} is being deleted")));
        }
        let of_tenants = state.deletions().iter().map(|(name, it)| (name, it.began_ms));
        let all = state.series_deletions().map(|it| (&it.tenant, it.created_ms)).chain(of_tenants);
        let own = all.filter(|(name, _)| of_all || *name == tenant.as_str());
        Ok(own.map(|(_, time_ms)| time_ms).max().unwrap_or(0))
    }

    pub fn check_deletions(&self, tenant: &TenantName, known: Deletions) -> Result<(), Refusal> {
        let why = "a tenant or some series were deleted during the backfill";
        let is_known = self.last_deletion_ms(tenant, known.of_all)? <= known.last_ms;
        is_known.then_some(()).ok_or(Refusal::Conflict(why.into()))
    }

    pub fn staged(&self, reader: &Reader<'_>, revision: &str) -> Result<Staged, Refusal> {
        Staged::of(&self.cluster.state(), &reader.tenant, revision).map_err(Refusal::Conflict)
    }

    fn time_for_backfill(&self) -> Result<i64, Refusal> {
        self.now_ms().ok_or_else(|| Refusal::Unavailable("this node has no lease".to_owned()))
    }

    /// Later times belong to the group's evaluator, which waits for their samples.
    async fn past_until_ms(
        &self,
        definition: &Definition,
        end_ms: i64,
        now_ms: i64,
    ) -> Result<i64, Refusal> {
        let oldest_ms = self.timing(definition).oldest_ms(now_ms) - 1;
        let skipped_ms = oldest_ms.max(definition.created_ms).min(now_ms);
        let source = TenantSource::new(self, definition, Patience::None);
        // After an outage, the evaluator will begin later than it could now.
        let is_behind =
            definition.created_ms < oldest_ms && definition.interval_ms < self.accept_age_ms / 2;
        match source.last_finished(skipped_ms, now_ms).await {
            Ok(Some(finished_ms)) => {
                let waiting = source.waiting_at(finished_ms).await;
                let waiting = waiting.map_err(|obstacle| Refusal::Unavailable(obstacle.0))?;
                Ok(waiting.into_values().min().map_or(finished_ms, |next_ms| next_ms - 1))
            }
            Ok(None) if is_behind && end_ms > skipped_ms => Err(Refusal::Unavailable(format!(
                "group {} has not gone on yet: see `granary rules ls`, or give an earlier --end",
                definition.key.name
            ))),
            Ok(None) if now_ms >= definition.created_ms + SETTLE_MS => Ok(skipped_ms),
            Ok(None) => Err(Refusal::Unavailable(format!("group {} is new", definition.key.name))),
            Err(obstacle) => Err(Refusal::Unavailable(obstacle.0)),
        }
    }

    /// Its author's rights cover the times at which it runs, not the history of its sources.
    fn check_sources(&self, reader: &Reader<'_>, definition: &Definition) -> Result<(), Refusal> {
        let may_read = match self.sources_of(definition).map_err(Refusal::Forbidden)? {
            None => true,
            Some((TenantScope::All, _)) => reader.caller.tenants == Tenants::All,
            Some((scope, _)) => scope.named().all(|tenant| reader.caller.may_name(tenant)),
        };
        may_read.then_some(()).ok_or_else(|| {
            let name = &definition.key.name;
            Refusal::Forbidden(format!("this user may not read all source tenants of group {name}"))
        })
    }

    /// Whether queries here read all blocks that were in the bucket at this cluster time.
    pub fn check_list(&self, listed_ms: i64) -> Result<(), Refusal> {
        match self.querier.parts.sources.list_version() {
            Some((own_ms, _)) if own_ms > listed_ms || planted!("backfill-before-list") => Ok(()),
            Some(_) => Err(Refusal::Unavailable("the bucket is being listed".to_owned())),
            None => Err(Refusal::Conflict("this node has no bucket".to_owned())),
        }
    }

    fn definition_of(
        &self,
        reader: &Reader<'_>,
        namespace: &str,
        name: &str,
    ) -> Option<Definition> {
        let tenant = reader.tenant.to_string();
        let key = GroupKey { tenant, namespace: namespace.to_owned(), name: name.to_owned() };
        let state = self.cluster.state();
        let stored = state.rules.get(&key)?;
        let group = Arc::new(unpack(&stored.packed).ok()?);
        Some(Definition::alone(key, &reader.tenant, stored, group, millis(self.config.interval)))
    }
}
