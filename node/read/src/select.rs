//! The read pipeline. Every reader gets its series and labels from here.
//!
//! To add a **notice**, give it a variant, a row and a text in `context/notices.rs`, and return it
//! from the stage that detects it. `RunningQuery` then warns or fails as each reader's column says.
//!
//! To add a **reader**, give it a `ReaderKind` and a column in the same file. Set
//! `QueryOptions::reader`, and call `Querier::admit` and `RunningQuery::count_reads`. Then call
//! [`Pipeline::series`] within `RunningQuery::read`, as `lookups/exemplars.rs` does.
//!
//! `tests/table.rs` does not compile until it has the new row or column.

mod siblings;

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use query::{Dictionary, Interner};
use storage::packed::PackedGroup;
use storage::{PackedSeries, Selection};

use super::context::replica_labels::not_deduplicated;
use super::context::{
    Fetched, Found, LabelRules, MERGED_AT_ONCE_MAX, Notice, NoticeEffect, PartialResponse,
    QuerySlot, ReadContext, ReadError, ReaderKind, Selectors, TimeRange,
};
use super::decode::ha_pairs::{HISTORY_MS, MARGIN_MS};
use super::fetch::Stage;
use super::fetch::deletions::WithoutDeleted;
use super::fetch::endpoints::WithEndpoints;
use super::fetch::labels::ShownLabels;
use super::fetch::pairs::HaPairs;
use super::fetch::replicas::FromReplicas;
use super::fetch::returned_metrics::CountReads;
use super::merge::{MergedSeries, merge};
use super::sources::endpoints::Reachable;

// These reads return no samples, so they need only some of the stages.
pub(crate) use super::fetch::labels::stored_selections;
pub use super::fetch::replicas::changes::survey;
pub(crate) use super::fetch::replicas::changes::{Survey, Tokens};
pub(crate) use super::fetch::replicas::heads::read_heads;
pub(crate) use super::fetch::replicas::metadata::read_metadata;
pub use super::fetch::replicas::shard_search::locate;
pub(crate) use super::fetch::replicas::shard_search::{Located, Locations};

/// One reader's access to the data.
#[derive(Clone)]
pub struct Pipeline {
    pub context: ReadContext,
    pub endpoints: Option<Arc<Reachable>>,
}

impl Pipeline {
    /// Results pass the stages from top to bottom, and selections from bottom to top.
    fn stages(&self, selections: &[Selection], samples: SampleUse) -> impl Stage {
        // Reads enough nodes, and the bucket.
        // Notices: `Incomplete`, `NotRestored`, `BlocksCutOff`.
        let start_ms = selections.iter().map(|it| it.start_ms).min().unwrap_or(i64::MIN);
        let end_ms = selections.iter().map(|it| it.end_ms).max().unwrap_or(i64::MAX);
        self.stages_around(FromReplicas { window: TimeRange { start_ms, end_ms } }, samples)
    }

    /// A stage must not choose samples by a clock or a file, nor by anything in the cluster state
    /// that `context/basis.rs` leaves out. The result cache would not notice the change.
    fn stages_around<S: Stage>(&self, stage: S, samples: SampleUse) -> impl Stage {
        // Hides what is deleted, replaced by a correction, or past its retention.
        // Notice: `PendingCutoff`.
        let stage = WithoutDeleted(stage);
        // Adds the series of sidecars and other clusters. Notices: `Incomplete`, `EndpointLeftOut`.
        let stage = WithEndpoints { stores: self.endpoints(), inner: stage };
        // Applies the access policy, and translates matchers on labels that are not stored.
        let stage = ShownLabels(stage);
        // Adds the margins that the rule for HA pairs looks at.
        let stage = HaPairs { margins_ms: samples.margins_ms(), inner: stage };
        // Collects the metrics that count as read.
        CountReads(stage)
    }

    /// The series of all selections, each once and with the labels that `rules` give it. Their
    /// samples are decoded later, when the reader calls [`MergedSeries::read`].
    pub async fn series(
        &self,
        selections: &[Selection],
        rules: &LabelRules,
        samples: SampleUse,
        dictionary: &Dictionary,
    ) -> Result<MergedRead, ReadError> {
        // 1. Fetch all copies of the series.
        let Fetched { parts, notices } =
            self.stages(selections, samples).series_of_all(&self.context, selections).await?;
        // The rules of a batch share a slot, so each must fail in its own read.
        let reader = self.context.request.reader;
        let mut failing = notices.iter().filter(|it| it.effect(reader) == NoticeEffect::Fail);
        if let Some(notice) = failing.next().filter(|_| reader == ReaderKind::Rule) {
            return Err(ReadError::Limit(notice.to_string()));
        }
        let missing = self.context.report(notices);
        if let Some(sharded) = &self.context.slot.sharded {
            sharded.check_labels(&parts, rules)?;
        }
        let mut sample_notices = not_deduplicated(&parts, rules);
        sample_notices.extend(selections.first().and_then(|it| resolution_notice(&parts, it)));
        // 2. Group the copies by their shown labels.
        let mut merged = match samples {
            SampleUse::None | SampleUse::Ranges => {
                self.merge(parts, rules, dictionary, |merged, _| Ok(merged)).await?
            }
            SampleUse::Instants | SampleUse::WholeSeries => {
                self.merge_in_groups(parts, rules, dictionary).await?
            }
        };
        // 3. Add what else the rule for HA pairs needs. It applies when the samples are decoded.
        let state = self.context.request.state.iter().filter(|_| samples == SampleUse::Ranges);
        let elected = state.flat_map(|state| state.elected_until_ms());
        merged.elected_until_ms.extend(elected.map(|(tenant, ms)| (tenant.to_owned(), ms)));
        if samples == SampleUse::Instants && self.context.slot.has_share_of_series() {
            merged = self.with_siblings(merged, &selections[0], rules, dictionary).await?;
        }
        Ok(MergedRead { merged, missing, sample_notices })
    }

    /// Whether a read would be complete and raise no notice, as far as that shows without series.
    pub(crate) async fn is_undisturbed(&self, selection: &Selection, survey: &Survey) -> bool {
        let alone = Pipeline { context: self.context.clone(), endpoints: None };
        let stages = alone.stages_around(survey, SampleUse::None);
        stages.series(&self.context, selection).await.is_ok_and(|it| it.notices.is_empty())
    }

    /// [`Pipeline::series`] for selections without chunks. `encode` gets the series, their labels
    /// and why data is missing, on the thread that has merged them.
    pub async fn label_sets<T: Send + 'static>(
        &self,
        selections: &[Selection],
        encode: impl FnOnce(MergedSeries, Interner, Vec<String>) -> Result<T, ReadError>
        + Send
        + 'static,
    ) -> Result<T, ReadError> {
        let Fetched { parts, notices } = self
            .stages(selections, SampleUse::None)
            .series_of_all(&self.context, selections)
            .await?;
        let missing = self.context.report(notices);
        let rules = &self.context.request.labels;
        let names = Dictionary::new();
        self.merge(parts, rules, &names, |merged, names| encode(merged, take(names), missing)).await
    }

    /// The values of a label in the selected series, or their label names if `name` is "".
    pub async fn strings(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let all = self.context.selections(selectors, times);
        let Fetched { mut parts, notices } =
            self.stages(&all, SampleUse::None).strings_of_all(&self.context, name, &all).await?;
        let missing = self.context.report(notices);
        parts.retain(|part| !part.is_empty());
        // A single part is only counted.
        let at_once = MERGED_AT_ONCE_MAX * if parts.len() == 1 { 16 } else { 1 };
        let slot = self.context.slot.clone();
        let items = match parts.iter().map(BTreeSet::len).sum::<usize>() <= at_once {
            true => union(parts, &slot)?,
            false => self.context.compute(move || union(parts, &slot)).await??,
        };
        Ok(self.context.found(items, missing))
    }

    /// Endpoints know no shards, so a read of some shards leaves them out.
    pub fn endpoints(&self) -> Option<&Reachable> {
        self.endpoints.as_deref().filter(|_| self.context.slot.sharded.is_none())
    }

    /// The pipeline for a piece of the query, which has a slot of its own.
    pub fn part(&self, slot: QuerySlot) -> Pipeline {
        let context = ReadContext { slot: slot.into(), ..self.context.clone() };
        Pipeline { context, endpoints: self.endpoints.clone() }
    }

    /// Makes its reads fail if data is missing.
    pub(crate) fn strict(mut self) -> Pipeline {
        if self.context.request.partial != PartialResponse::NotRequested {
            Arc::make_mut(&mut self.context.request).partial = PartialResponse::Refused;
        }
        self
    }

    async fn merge_in_groups(
        &self,
        parts: Vec<PackedSeries>,
        rules: &LabelRules,
        dictionary: &Dictionary,
    ) -> Result<MergedSeries, ReadError> {
        let is_partial = self.context.slot.has_share_of_series();
        let tenant_label = rules.tenant_label.clone();
        let merged = self.merge(parts, rules, dictionary, move |mut merged, names| {
            merged.find_groups(&tenant_label, names, is_partial).map(|()| merged)
        });
        merged.await
    }

    async fn merge<T: Send + 'static>(
        &self,
        parts: Vec<PackedSeries>,
        rules: &LabelRules,
        dictionary: &Dictionary,
        then: impl FnOnce(MergedSeries, &mut Interner) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let workers = self.context.sources.workers();
        let slot = self.context.slot.clone();
        // Another selector of the query may hold the dictionary during a large merge.
        if slot.may_compute_inline(parts.iter().map(PackedSeries::len).sum())
            && let Some(mut names) = dictionary.try_lock()
        {
            return then(merge(parts, rules, &mut names, workers, &slot)?, &mut names);
        }
        let rules = rules.clone();
        let dictionary = dictionary.clone();
        let merged = self.context.compute(move || {
            let names = &mut dictionary.lock();
            then(merge(parts, &rules, names, workers, &slot)?, names)
        });
        merged.await?
    }
}

/// What a reader does with the samples. That decides what the rule for HA pairs needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SampleUse {
    None,
    /// It ignores stale markers, as a range selector does.
    Ranges,
    /// It takes the latest sample at each step.
    Instants,
    /// It passes them on, with stale markers.
    WholeSeries,
}

impl SampleUse {
    fn margins_ms(self) -> [i64; 2] {
        match self {
            SampleUse::None => [0, 0],
            SampleUse::Ranges | SampleUse::Instants => [MARGIN_MS, 0],
            // So that the pieces of an export fit together.
            SampleUse::WholeSeries => [HISTORY_MS, MARGIN_MS],
        }
    }
}

/// The result of [`Pipeline::series`].
pub struct MergedRead {
    pub merged: MergedSeries,
    /// Why data is missing. The slot has these and the other notices of the stages.
    pub missing: Vec<String>,
    /// These hold only once samples are read, so the reader passes them to the slot then.
    pub sample_notices: Vec<Notice>,
}

/// Says that some series are downsampled. This goes by the chunks and not by their values, because
/// a result also changes if a window has its value outside the range.
fn resolution_notice(parts: &[PackedSeries], selection: &Selection) -> Option<Notice> {
    let allowed_ms = selection.resolution_max_ms;
    let groups = parts.iter().flat_map(PackedSeries::groups);
    // A downsampled chunk may have been read only for the margin.
    let groups = groups.filter(|group| {
        let window_ms = group.resolution_ms();
        let start_ms = selection.start_ms.saturating_sub(window_ms);
        let end_ms = selection.end_ms.saturating_add(window_ms);
        let mut chunks = (0..group.len()).flat_map(|index| group.chunks(index));
        window_ms == 0 || selection.labels_only || chunks.any(|it| it.overlaps(start_ms, end_ms))
    });
    match groups.map(PackedGroup::resolution_ms).max()? {
        0 => None,
        found_ms if found_ms > allowed_ms => Some(Notice::Coarser { found_ms, allowed_ms }),
        _ => Some(Notice::Downsampled),
    }
}

fn union(parts: Vec<BTreeSet<String>>, slot: &QuerySlot) -> Result<BTreeSet<String>, ReadError> {
    let mut all = BTreeSet::new();
    parts.into_iter().for_each(|mut part| all.append(&mut part));
    slot.budget.take(all.iter().map(|text| (text.len() + size_of::<String>()) as u64).sum())?;
    Ok(all)
}
