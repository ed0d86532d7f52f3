//! [`LocalReplica`] over the real head and the real blocks of the data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use cluster::state::Effect;
use config::Config;
use journal::Blocking;
use proto::rpc::{HeadPage, HeadPosition};
use proto::{Matcher, TenantName};
use query::{Workers, in_order};
use storage::block::LocalBlocks;
use storage::damage::{Cause, JournalDamage};
use storage::head::{Head, TenantStats, TestedPairs};
use storage::packed::{KnownSeries, PackedGroup};
use storage::shards::ShardFilter;
use storage::{PackedSeries, Selection, StorageError};
use ulid::Ulid;

use super::head_pages::page_of;
use crate::context::{
    ChangeToken, Completeness, FamilyMetadata, LocalReplica, LocalSeries, MetadataPage,
    MetadataSelection, NodeChanges, TimeRange, Views, held_bytes,
};

/// One thread finds this many series before others help: starting a thread costs as much as reading
/// some hundred series.
const FOUND_ALONE_MAX: usize = 512;
/// After that, one thread is used per this many expected series.
const THREAD_SERIES: usize = 8_192;
/// One thread reads this many bytes of blocks before others help.
const READ_ALONE_BYTES_MAX: usize = 512 << 10;
/// The fixed cost of a block's index lookups, in bytes.
const BLOCK_BYTES: usize = 8 << 10;

/// This node's head and blocks. It is created after the WAL replay, so the head is never partial.
pub struct StorageReplica {
    head: Arc<Head>,
    blocks: Arc<LocalBlocks>,
    damage: Arc<JournalDamage>,
    tenant_label: String,
    blocking: Blocking,
    workers: Workers,
    views: Option<Arc<dyn Views>>,
    why_old: WhyOld,
    external_labels: BTreeMap<String, String>,
    /// Tells the tokens of this process from those of others. Without it, there are none.
    process: Option<u64>,
}

/// Returns a reason if the disk may be an old copy that lacks samples without knowing it.
pub type WhyOld = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl StorageReplica {
    /// Reads head and blocks on the pool `blocking`, each read with up to `workers` threads.
    /// `damage` is what the head lacks. `tenant_label` is the external label that names a block's
    /// tenant.
    pub fn new(
        head: Arc<Head>,
        blocks: Arc<LocalBlocks>,
        damage: Arc<JournalDamage>,
        tenant_label: &str,
        blocking: Blocking,
        workers: Workers,
    ) -> StorageReplica {
        let tenant_label = tenant_label.to_owned();
        let why_old = Box::new(|| None);
        StorageReplica {
            head,
            blocks,
            damage,
            tenant_label,
            blocking,
            workers,
            views: None,
            why_old,
            external_labels: BTreeMap::new(),
            process: None,
        }
    }

    /// Gives it the labels of [`shown_labels`], and omits deleted series from head pages. For all
    /// other reads, the pipeline hides them. Responses are incomplete while `why_old` has a reason.
    pub fn on(self, config: &Config, views: Arc<dyn Views>, why_old: WhyOld) -> Self {
        Self { external_labels: shown_labels(config), views: Some(views), why_old, ..self }
    }

    pub fn in_process(self, number: u64) -> Self {
        Self { process: Some(number), ..self }
    }

    /// Reads the head first, so samples that move to a block meanwhile are found twice, not missed.
    fn select_within(
        &self,
        selection: &Selection,
        filter: Option<&ShardFilter>,
    ) -> Result<LocalSeries, StorageError> {
        if selection.exemplars {
            let series = vec![self.head.select_exemplars(selection)?];
            return Ok(LocalSeries { series, ..LocalSeries::default() });
        }
        let partitions = if self.head.may_have(selection) { self.head.partitions() } else { 0 };
        let mut series: Vec<PackedSeries> = Vec::with_capacity(partitions);
        let mut found = 0;
        let mut tested = TestedPairs::default();
        while series.len() < partitions && found < FOUND_ALONE_MAX {
            let part = self.select_partition(series.len(), selection, filter, &mut tested)?;
            found += part.len();
            series.push(part);
        }
        let done = series.len();
        let rest = partitions - series.len();
        in_order(
            // Series spread evenly over the partitions.
            self.workers.sized(found * rest / done.max(1), THREAD_SERIES),
            rest,
            &|number: usize| {
                self.select_partition(done + number, selection, filter, &mut tested.clone())
            },
            &mut |part| {
                series.push(part?);
                Ok::<_, StorageError>(())
            },
        )?;
        let mut blocks = BTreeSet::new();
        for (ulid, packed) in self.select_blocks(selection, filter, &series)? {
            blocks.insert(ulid);
            let except = &selection.except_blocks;
            if except.is_empty() || !self.blocks.sources_of(ulid).iter().all(|s| except.contains(s))
            {
                series.push(packed);
            }
        }
        Ok(LocalSeries { series, blocks })
    }

    fn select_partition(
        &self,
        number: usize,
        selection: &Selection,
        filter: Option<&ShardFilter>,
        tested: &mut TestedPairs,
    ) -> Result<PackedSeries, StorageError> {
        match filter {
            Some(filter) => self.head.select_shards(number, selection, tested, filter),
            None => self.head.select_partition_with(number, selection, tested),
        }
    }

    /// The selected series of each undamaged block. Large reads use several threads. A read of
    /// labels only may omit the series that `head` or an earlier block already has.
    fn select_blocks(
        &self,
        selection: &Selection,
        filter: Option<&ShardFilter>,
        head: &[PackedSeries],
    ) -> Result<Vec<(Ulid, PackedSeries)>, StorageError> {
        let all = Vec::from_iter(self.blocks.blocks_for(selection));
        let mut known = KnownSeries::default();
        let lists_once = selection.labels_only && selection.except_blocks.is_empty();
        if lists_once && !all.is_empty() {
            head.iter().for_each(|packed| known.add(packed));
        }
        let select = |ulid: Ulid, known: &KnownSeries| {
            proto::throttle::point();
            let selected = self.blocks.block(ulid).and_then(|block| match filter {
                Some(filter) => block.select_shards(selection, filter),
                None => block.select_beyond(selection, known),
            });
            match selected {
                Ok(packed) => Ok(Some((ulid, packed))),
                Err(error @ (StorageError::OverBudget { .. } | StorageError::NoMemory)) => {
                    Err(error)
                }
                // `select_others` below tells a damaged block from one that was just merged.
                Err(_) => Ok(None),
            }
        };
        let mut found: Vec<(Ulid, PackedSeries)> = Vec::new();
        let mut rest = all.as_slice();
        let mut bytes = 0;
        while let [ulid, others @ ..] = rest
            && bytes < READ_ALONE_BYTES_MAX
        {
            if let Some((ulid, packed)) = select(*ulid, &known)? {
                bytes +=
                    BLOCK_BYTES + packed.groups().iter().map(PackedGroup::bytes).sum::<usize>();
                if lists_once {
                    known.add(&packed);
                }
                found.push((ulid, packed));
            }
            rest = others;
        }
        let expected = bytes / (all.len() - rest.len()).max(1) * rest.len();
        let workers = self.workers.sized(expected, READ_ALONE_BYTES_MAX);
        in_order(workers, rest.len(), &|at| select(rest[at], &known), &mut |one| {
            found.extend(one?);
            Ok::<_, StorageError>(())
        })?;
        let read = found.iter().map(|(ulid, _)| *ulid).collect();
        for (ulid, mut packed) in self.blocks.select_others(selection, read)? {
            if let Some(filter) = filter {
                packed.retain_shards(filter);
            }
            found.push((ulid, packed));
        }
        Ok(found)
    }

    /// For each tenant the series of its largest block, and the samples of all its blocks.
    fn block_stats(&self) -> BTreeMap<TenantName, (u64, u64)> {
        let mut tenants: BTreeMap<TenantName, (u64, u64)> = BTreeMap::new();
        for meta in self.blocks.list() {
            let Ok(tenant) = meta.tenant(&self.tenant_label, None) else { continue };
            let (series, samples) = tenants.entry(tenant).or_default();
            *series = meta.stats.num_series.max(*series);
            *samples += meta.stats.num_samples;
        }
        tenants
    }
}

/// The external labels that results show. Those that tell nodes apart are left out, because every
/// node must return the same result.
pub fn shown_labels(config: &Config) -> BTreeMap<String, String> {
    let mut labels = config.external_labels.clone();
    labels.retain(|name, value| {
        let is_of_node = name == "receive_replica"
            || *value == config.node_name
            || config.query.replica_labels.contains(name);
        config.query.external_labels && !is_of_node && !value.is_empty()
    });
    labels
}

impl LocalReplica for StorageReplica {
    fn external_labels(&self) -> BTreeMap<String, String> {
        self.external_labels.clone()
    }

    fn select(&self, selection: &Selection) -> Result<LocalSeries, StorageError> {
        self.select_within(selection, None)
    }

    fn select_shards(
        &self,
        selection: &Selection,
        filter: &ShardFilter,
    ) -> Result<LocalSeries, StorageError> {
        self.select_within(selection, Some(filter))
    }

    fn blocks(&self, selection: &Selection) -> BTreeSet<Ulid> {
        self.blocks.blocks_for(selection)
    }

    fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError> {
        let head = self.head.label_names(selection)?;
        let mut names = self.blocks.label_names(selection)?;
        names.extend(head);
        Ok(names)
    }

    fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError> {
        let head = self.head.label_values(name, selection)?;
        self.blocks.add_label_values(name, selection, head.into_iter().collect())
    }

    fn metadata_page(&self, selection: &MetadataSelection) -> Result<MetadataPage, StorageError> {
        let mut page = MetadataPage::default();
        let mut bytes = 0;
        for tenant in self.head.metadata_tenants() {
            proto::throttle::point();
            let Some(families) = families_of(&tenant, selection) else { continue };
            self.head.visit_metadata(&tenant, families, |entry| {
                page.has_more = bytes >= selection.page_bytes;
                if !page.has_more {
                    let entry_bytes = held_bytes(entry);
                    if let Some(budget) = &selection.budget {
                        budget.take(entry_bytes)?;
                    }
                    bytes += entry_bytes;
                    let tenant = tenant.clone();
                    page.families.push(FamilyMetadata { tenant, entry: entry.clone() });
                }
                Ok(!page.has_more)
            })?;
            if page.has_more {
                break;
            }
        }
        Ok(page)
    }

    /// Counts the series of the head or of the largest block, whichever has more: most series of a
    /// block are in the head too, so a sum would count them twice.
    fn tenant_stats(&self) -> Result<Vec<TenantStats>, StorageError> {
        let mut tenants = self.block_stats();
        for stats in self.head.tenant_stats() {
            let (series, samples) = tenants.entry(stats.tenant).or_default();
            *series = stats.series.max(*series);
            *samples += stats.samples;
        }
        Ok(tenants
            .into_iter()
            .map(|(tenant, (series, samples))| TenantStats { tenant, series, samples })
            .collect())
    }

    /// Checks for damage before it reads `kept_since_ms`. Healing advances that time before it
    /// clears the damage, so this order cannot miss both.
    fn completeness(&self, times: TimeRange) -> Completeness {
        if journal::planted!("hide-damage") {
            return Completeness::complete();
        }
        if let Some(why) = (self.why_old)() {
            return Completeness::partial(why);
        }
        if self.damage.until_ms().is_some_and(|until_ms| times.start_ms <= until_ms) {
            return Completeness::damaged(self.damage.description());
        }
        match self.blocks.damaged_within(times.start_ms, times.end_ms).first() {
            Some((ulid, why)) => Completeness::damaged(Cause::Block(*ulid, why).to_string()),
            None => Completeness {
                kept_since_ms: self.blocks.kept_since_ms(),
                ..Completeness::complete()
            },
        }
    }

    fn changes(&self, selection: &Selection, since: Option<ChangeToken>) -> Option<NodeChanges> {
        let process = self.process?;
        let head = self.head.changes().since(since.map(|it| it.head), selection);
        let blocks = self.blocks.changes_since(since.map(|it| it.blocks), selection)?;
        let restarted_ms = since.filter(|it| it.process != process).map(|_| i64::MIN);
        Some(NodeChanges {
            token: ChangeToken { process, head: head.token, blocks: blocks.token },
            first_ms: [head.first_ms, blocks.first_ms, restarted_ms].into_iter().flatten().min(),
        })
    }

    fn head_page(
        &self,
        tenants: &[Matcher],
        from: &HeadPosition,
    ) -> Result<HeadPage, StorageError> {
        let tombstones = self.views.as_ref().map(|views| views.tombstones(tenants, Effect::Hidden));
        Ok(page_of(&self.head, tenants, &tombstones.unwrap_or_default(), from))
    }

    fn blocking(&self) -> Blocking {
        self.blocking.clone()
    }

    fn workers(&self) -> Workers {
        self.workers
    }
}

/// The range of a tenant's families that a selection covers, if any.
fn families_of<'s>(
    tenant: &TenantName,
    selection: &'s MetadataSelection,
) -> Option<(Bound<&'s str>, Bound<&'s str>)> {
    if !selection.takes_tenant(tenant) {
        return None;
    }
    let after = match &selection.after {
        Some((last, _)) if tenant.as_str() < last.as_str() => return None,
        Some((last, family)) if tenant.as_str() == last => Some(family.as_str()),
        _ => None,
    };
    match selection.family.as_deref() {
        Some(family) if after >= Some(family) => None,
        Some(family) => Some((Bound::Included(family), Bound::Included(family))),
        None => Some((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)),
    }
}
