//! Label names, label values, label sets and metadata over all sources.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Labels, Matcher, MetadataEntry};
use query::{Interner, ask_all};
use storage::packed::PackedGroup;
use storage::{PackedSeries, Selection};

use super::fanout::{Answer, BucketQuestion, Fanout};
use super::merge::{Merged, merge};
use super::queryable::{MERGED_AT_ONCE_MAX, is_small};
use super::server::names_or_values;
use super::sources::{FamilyMetadata, TimeRange};
use super::{Budget, ReadError};

/// Something found, and why it may be incomplete.
#[derive(Debug, Default)]
pub struct Found<T> {
    /// What was found.
    pub items: T,
    /// Why it may be incomplete; empty if it is complete.
    pub warnings: BTreeSet<String>,
}

/// Selectors as the HTTP API takes them: a series counts if it fulfils all matchers of any of
/// them. Without selectors all series count.
pub type Selectors = Vec<Vec<Matcher>>;

/// Entries of each metric family; several if tenants or targets disagree.
pub type Families = BTreeMap<String, Vec<MetadataEntry>>;

impl Fanout {
    /// Label sets of all series, in Prometheus' order.
    pub async fn label_sets(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<Vec<Labels>>, ReadError> {
        let mut warnings = BTreeSet::new();
        let mut parts: Vec<PackedSeries> = Vec::new();
        for answer in self.series_only(selectors, times).await? {
            warnings.extend(answer.warnings);
            parts.extend(answer.parts.into_iter().flatten());
        }
        let rules = self.rules();
        let workers = self.sources.local.workers();
        let slot = self.slot.clone();
        let is_small = is_small(&parts, &self.slot);
        let merge_sets = move || {
            let mut names = Interner::default();
            let merged = merge(parts, &rules, &mut names, workers, &slot)?;
            sorted_sets(&merged, &names, &slot.budget)
        };
        let items = if is_small { merge_sets()? } else { self.compute(merge_sets).await?? };
        Ok(Found { items, warnings })
    }

    /// Names of all labels. If there are any, the tenant label is among them.
    pub async fn label_names(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let mut found = self.strings("", selectors, times).await?;
        if !found.items.is_empty() {
            found.items.insert(self.tenant_label.clone());
        }
        found.items.retain(|name| *name == self.tenant_label || !self.is_replica(name));
        Ok(found)
    }

    /// Values of one label.
    pub async fn label_values(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        if name == self.tenant_label {
            return self.tenant_names(selectors, times).await;
        }
        if name.is_empty() || self.is_replica(name) {
            return Ok(Found::default());
        }
        self.strings(name, selectors, times).await
    }

    /// Metadata of all metric families in the reader's scope, or of one family.
    pub async fn metadata(&self, family: Option<&str>) -> Result<Found<Families>, ReadError> {
        let (tenants, _) = self.scope.split(&self.tenant_label, &[]);
        let own = tenants.clone();
        let asked = self.ask(
            TimeRange::TIMELESS,
            move |replica| Ok(replica.metadata(&own)?),
            |node| self.sources.remote.metadata(node, &tenants),
            None,
        );
        let answer = asked.await?;
        let found = answer.parts.iter().flatten();
        self.slot.budget.take(found.map(FamilyMetadata::bytes).sum())?;
        let mut families = Families::new();
        for found in answer.parts.into_iter().flatten() {
            let is_asked = family.is_none_or(|family| family == found.entry.family);
            let tenant = found.tenant.as_str();
            if !is_asked || !tenants.iter().all(|matcher| matcher.matches(tenant)) {
                continue;
            }
            let entries = families.entry(found.entry.family.clone()).or_default();
            if !entries.contains(&found.entry) {
                entries.push(found.entry);
            }
        }
        Ok(Found { items: families, warnings: answer.warnings.into_iter().collect() })
    }

    fn is_replica(&self, name: &str) -> bool {
        self.replica_labels.iter().any(|label| label == name)
    }

    fn selections(&self, selectors: &Selectors, times: TimeRange) -> Vec<Selection> {
        if selectors.is_empty() {
            return vec![self.selection(&[], times)];
        }
        selectors.iter().map(|matchers| self.selection(matchers, times)).collect()
    }

    /// The series of each selector, without chunks.
    async fn series_only(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Vec<Answer<Vec<PackedSeries>>>, ReadError> {
        let mut selections = self.selections(selectors, times);
        selections.iter_mut().for_each(|selection| selection.labels_only = true);
        ask_all(selections.iter().map(|selection| self.series(selection)).collect()).await
    }

    async fn tenant_names(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let mut found: Found<BTreeSet<String>> = Found::default();
        for answer in self.series_only(selectors, times).await? {
            found.warnings.extend(answer.warnings);
            let groups = answer.parts.iter().flatten().flat_map(PackedSeries::groups);
            for tenant in groups.map(PackedGroup::tenant) {
                if !found.items.contains(tenant.as_str()) {
                    found.items.insert(tenant.as_str().to_owned());
                }
            }
        }
        Ok(found)
    }

    /// Values of a label, or the label names if `name` is "".
    async fn strings(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let selections = self.selections(selectors, times);
        let asked = selections.iter().map(|selection| self.strings_of(name, selection));
        let mut warnings = BTreeSet::new();
        let mut parts = Vec::new();
        for answer in ask_all(asked.collect()).await? {
            warnings.extend(answer.warnings);
            parts.extend(answer.parts);
        }
        let budget = self.slot.budget.clone();
        let items = match parts.iter().map(BTreeSet::len).sum::<usize>() {
            0..=MERGED_AT_ONCE_MAX => union(parts, &budget)?,
            _ => self.compute(move || union(parts, &budget)).await??,
        };
        Ok(Found { items, warnings })
    }

    async fn strings_of(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Answer<BTreeSet<String>>, ReadError> {
        let own = selection.clone();
        let own_name = name.to_owned();
        let bucket = self.sources.bucket.as_ref().map(|bucket| BucketQuestion {
            ask: Box::new(move |share| {
                let pool = bucket.pool(selection, share);
                let (bucket, name, own) = (bucket.clone(), name.to_owned(), selection.clone());
                self.read_on(pool, Box::pin(async move { bucket.labels(&name, &own, share).await }))
            }),
        });
        self.ask(
            TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms },
            move |replica| Ok(names_or_values(replica, &own_name, &own)?),
            |node| self.sources.remote.labels(node, name, selection, &self.slot),
            bucket,
        )
        .await
    }
}

fn sorted_sets(
    merged: &Merged,
    names: &Interner,
    budget: &Budget,
) -> Result<Vec<Labels>, ReadError> {
    let mut sets = Vec::with_capacity(merged.len());
    for index in 0..merged.len() {
        let set = names.labels(merged.pairs(index));
        let set = set.map_err(|error| ReadError::Damaged(error.to_string()))?;
        // Merged series share equal labels. These sets do not, nor does the body written from them.
        budget.take(2 * (set.as_bytes().len() + size_of::<Labels>()) as u64)?;
        sets.push(set);
    }
    sets.sort();
    Ok(sets)
}

fn union(parts: Vec<BTreeSet<String>>, budget: &Budget) -> Result<BTreeSet<String>, ReadError> {
    let mut all = BTreeSet::new();
    parts.into_iter().for_each(|mut part| all.append(&mut part));
    budget.take(all.iter().map(|text| (text.len() + size_of::<String>()) as u64).sum())?;
    Ok(all)
}
