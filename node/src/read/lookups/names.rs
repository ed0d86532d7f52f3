//! Label names, label values and label sets over all sources.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Labels, Matcher, MetadataEntry};
use query::{Interner, ask_all};
use storage::packed::PackedGroup;
use storage::{PackedSeries, Selection};

use super::fanout::{Answer, BucketQuestion, Fanout};
use super::label_sets::LabelSets;
use super::merge::merge;
use super::queryable::{MERGED_AT_ONCE_MAX, is_small};
use super::server::names_or_values;
use super::sources::TimeRange;
use super::{Budget, ReadError};

/// Something found, and why it may be incomplete.
#[derive(Debug, Default)]
pub struct Found<T> {
    /// What was found.
    pub items: T,
    /// Why it may be incomplete; empty if it is complete.
    pub warnings: BTreeSet<String>,
}

impl Found<BTreeSet<String>> {
    fn add(&mut self, mut other: Found<BTreeSet<String>>) {
        self.items.append(&mut other.items);
        self.warnings.append(&mut other.warnings);
    }

    /// Adds `item` if another read found anything.
    fn add_if_any(&mut self, item: &str, mut other: Found<BTreeSet<String>>) {
        self.items.extend((!other.items.is_empty()).then(|| item.to_owned()));
        self.warnings.append(&mut other.warnings);
    }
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
        let budget = self.slot.budget.clone();
        let encode = move |Found { items, warnings }: Found<LabelSets>| {
            Ok(Found { items: items.to_labels(&budget)?, warnings })
        };
        self.encode_label_sets(selectors, times, encode).await
    }

    /// The same, for `encode` on the thread that merged them.
    pub(super) async fn encode_label_sets<T: Send + 'static>(
        &self,
        selectors: &Selectors,
        times: TimeRange,
        encode: impl FnOnce(Found<LabelSets>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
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
            encode(Found { items: LabelSets::sorted(merged, names), warnings })
        };
        if is_small { merge_sets() } else { self.compute(merge_sets).await? }
    }

    /// Names of all labels. If there are any, those that this node adds are among them.
    pub async fn label_names(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let rules = self.rules();
        let selections = self.selections(selectors, times).await?;
        let mut found = self.strings("", &selections).await?;
        if found.items.is_empty() {
            return Ok(found);
        }
        if rules.hides_tenant && found.items.remove(&self.tenant_label) {
            let sent = self.label_values(&self.tenant_label, selectors, times).await?;
            found.add_if_any(&self.tenant_label, sent);
        } else if found.items.contains(&self.tenant_label) {
            // Sent tenant labels get names that other series have stored, or the first other one.
            let mut exports = 1;
            while found.items.contains(&rules.exported(exports)) {
                exports += 1;
            }
            if exports == 1 {
                found.items.insert(rules.exported(1));
            } else {
                let sent = self.sent_tenants(exports, &selections).await?;
                found.add_if_any(&rules.exported(exports), sent);
            }
        }
        found.items.extend(rules.external_labels.keys().cloned());
        found.items.retain(|name| !rules.is_replica(name));
        found.items.extend((!rules.hides_tenant).then_some(rules.tenant_label));
        Ok(found)
    }

    /// Values of one label. Those of a replica label are the servers, although series lose it.
    pub async fn label_values(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let implied = self.slot.implied_tenant();
        if name == self.tenant_label && implied.is_none() {
            return self.tenant_names(selectors, times).await;
        }
        if name.is_empty() {
            return Ok(Found::default());
        }
        let rules = self.rules();
        let selections = self.selections(selectors, times).await?;
        let mut found = self.strings(name, &selections).await?;
        if let Some(tenant) = implied.filter(|_| name == self.tenant_label) {
            found.items.remove(tenant.as_str());
        }
        if let Some(exports) = rules.exports_of(name).filter(|_| implied.is_none()) {
            found.add(self.sent_tenants(exports, &selections).await?);
        }
        if let Some(value) = rules.external_labels.get(name)
            && !found.items.contains(value)
        {
            // Without a matcher, blocks answer from their tables and read no series.
            let lacking = (!found.items.is_empty()).then(|| Matcher::equal(name, ""));
            let lacking = narrowed(&selections, lacking.as_slice());
            found.add_if_any(value, self.strings("", &lacking).await?);
        }
        Ok(found)
    }

    /// Values of the sent tenant labels that show with so many prefixes.
    async fn sent_tenants(
        &self,
        exports: usize,
        selections: &[Selection],
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let selections = narrowed(selections, &self.rules().exporting(exports)?);
        self.strings(&self.tenant_label, &selections).await
    }

    /// The selections by stored labels for all selectors.
    async fn selections(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Vec<Selection>, ReadError> {
        if selectors.is_empty() {
            let all = self.selection(&[], times);
            return match self.slot.policy() {
                Some(_) => self.stored_selections(all).await,
                None => Ok(vec![all]),
            };
        }
        let mut selections = Vec::new();
        for matchers in selectors {
            selections.extend(self.stored_selections(self.selection(matchers, times)).await?);
        }
        Ok(selections)
    }

    /// The series of each selector, without chunks.
    async fn series_only(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Vec<Answer<Vec<PackedSeries>>>, ReadError> {
        let mut selections = self.selections(selectors, times).await?;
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

    /// Values of a stored label, or the stored label names if `name` is "".
    async fn strings(
        &self,
        name: &str,
        selections: &[Selection],
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        let asked = selections.iter().map(|selection| self.strings_of(name, selection));
        let mut warnings = BTreeSet::new();
        let mut parts = Vec::new();
        for answer in ask_all(asked.collect()).await? {
            warnings.extend(answer.warnings);
            parts.extend(answer.parts);
        }
        let budget = self.slot.budget.clone();
        parts.retain(|part| !part.is_empty());
        // One part is only counted.
        let at_once = MERGED_AT_ONCE_MAX * if parts.len() == 1 { 16 } else { 1 };
        let items = match parts.iter().map(BTreeSet::len).sum::<usize>() <= at_once {
            true => union(parts, &budget)?,
            false => self.compute(move || union(parts, &budget)).await??,
        };
        Ok(Found { items, warnings })
    }

    pub(super) async fn stored_strings(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Answer<BTreeSet<String>>, ReadError> {
        let own = self.selection_at(None, selection).into_owned();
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
            &selection.tenants,
            move |replica| Ok(names_or_values(replica, &own_name, &own)?),
            |node| {
                let selection = self.selection_at(Some(node), selection);
                let remote = &self.sources.remote;
                Box::pin(async move { remote.labels(node, name, &selection, &self.slot).await })
            },
            bucket,
        )
        .await
    }
}

/// The selections with more matchers.
fn narrowed(selections: &[Selection], matchers: &[Matcher]) -> Vec<Selection> {
    let mut selections = selections.to_vec();
    selections.iter_mut().for_each(|selection| selection.matchers.extend_from_slice(matchers));
    selections
}

fn union(parts: Vec<BTreeSet<String>>, budget: &Budget) -> Result<BTreeSet<String>, ReadError> {
    let mut all = BTreeSet::new();
    parts.into_iter().for_each(|mut part| all.append(&mut part));
    budget.take(all.iter().map(|text| (text.len() + size_of::<String>()) as u64).sum())?;
    Ok(all)
}
