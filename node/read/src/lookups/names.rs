//! Label names, label values, label sets and metadata.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Labels, MetadataEntry};

use super::label_sets::LabelSets;
pub use crate::context::{Found, Selectors};
use crate::context::{QuerySlot, ReadError, TimeRange, held_bytes};
use crate::evaluation::{QuerierError, RunningQuery, read_in_turn};
use crate::select::{Pipeline, read_metadata};

/// Entries of each metric family; several if tenants or targets disagree.
pub type Families = BTreeMap<String, Vec<MetadataEntry>>;

impl RunningQuery<'_> {
    /// The labels of the series that match any selector.
    pub async fn label_sets(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<Vec<Labels>>, QuerierError> {
        self.encode_label_sets(selectors, times, as_labels(self.slot())).await
    }

    /// The same, for `encode` under the same CPU limit.
    pub async fn encode_label_sets<T: Send + 'static>(
        &self,
        selectors: &Selectors,
        times: TimeRange,
        encode: impl FnOnce(Found<LabelSets>) -> Result<T, ReadError> + Clone + Send + 'static,
    ) -> Result<T, QuerierError> {
        self.count_reads(selectors);
        let found = read_in_turn(&self.pipeline, move |part| {
            let encode = encode.clone();
            async move { label_sets(&part, selectors, times, encode).await }
        });
        self.read(found).await
    }

    /// The label names of the series that match any selector, or of all if there is none.
    pub async fn label_names(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, QuerierError> {
        self.count_reads(selectors);
        let found =
            read_in_turn(
                &self.pipeline,
                |part| async move { part.strings("", selectors, times).await },
            );
        self.read(found).await
    }

    /// The values of a label, for the same series as [`RunningQuery::label_names`].
    pub async fn label_values(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, QuerierError> {
        self.count_reads(selectors);
        let found = read_in_turn(&self.pipeline, |part| async move {
            label_values(&part, name, selectors, times).await
        });
        self.read(found).await
    }

    pub async fn metadata(&self, family: Option<&str>) -> Result<Found<Families>, QuerierError> {
        self.read(families(&self.pipeline, family)).await
    }

    /// [`RunningQuery::metadata`] as one list, sorted by family, which takes half the memory.
    pub async fn metadata_entries(
        &self,
        family: Option<&str>,
    ) -> Result<Found<Vec<MetadataEntry>>, QuerierError> {
        entries(&self.pipeline, family).await.map_err(|error| self.counted(error.into()))
    }
}

/// Passes the label sets to `encode`, in Prometheus' order.
pub async fn label_sets<T: Send + 'static>(
    pipeline: &Pipeline,
    selectors: &Selectors,
    times: TimeRange,
    encode: impl FnOnce(Found<LabelSets>) -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ReadError> {
    let context = &pipeline.context;
    let mut selections = context.selections(selectors, times);
    selections.iter_mut().for_each(|selection| selection.labels_only = true);
    let context = context.clone();
    let encoded = pipeline.label_sets(&selections, move |merged, names, missing| {
        encode(context.found(LabelSets::sorted(merged, names), missing))
    });
    encoded.await
}

/// An encoder for [`label_sets`].
pub(crate) fn as_labels(
    slot: &QuerySlot,
) -> impl FnOnce(Found<LabelSets>) -> Result<Found<Vec<Labels>>, ReadError> + Clone + use<> {
    let budget = slot.budget.clone();
    move |Found { items, warnings }| Ok(Found { items: items.to_labels(&budget)?, warnings })
}

pub(crate) async fn label_values(
    pipeline: &Pipeline,
    name: &str,
    selectors: &Selectors,
    times: TimeRange,
) -> Result<Found<BTreeSet<String>>, ReadError> {
    if name.is_empty() {
        return Ok(Found::default());
    }
    pipeline.strings(name, selectors, times).await
}

async fn entries(
    pipeline: &Pipeline,
    family: Option<&str>,
) -> Result<Found<Vec<MetadataEntry>>, ReadError> {
    let (items, notices) = read_metadata(&pipeline.context, pipeline.endpoints(), family).await?;
    Ok(pipeline.context.found(items, pipeline.context.report(notices)))
}

pub(crate) async fn families(
    pipeline: &Pipeline,
    family: Option<&str>,
) -> Result<Found<Families>, ReadError> {
    let Found { items: entries, warnings } = entries(pipeline, family).await?;
    pipeline.context.slot.budget.take(entries.iter().map(held_bytes).sum())?;
    let mut items = Families::new();
    for entry in entries {
        items.entry(entry.family.clone()).or_insert_with(|| Vec::with_capacity(1)).push(entry);
    }
    Ok(Found { items, warnings })
}
