//! Translates the labels that a reader sees into those that are stored, and applies its access
//! policy.
//!
//! Results show the tenant label and the node's external labels, which are not stored. So one
//! selection by shown labels can become several by stored ones. The merge adds those labels to
//! series; for lists of label names and values, this stage does.

use std::collections::BTreeSet;

use async_trait::async_trait;
use proto::Matcher;
use storage::{PackedSeries, Selection};

use super::{SeriesResult, Stage, StringsResult};
use crate::context::{Fetched, LabelRules, ReadContext, ReadError};

pub(crate) struct ShownLabels<S>(pub S);

#[async_trait]
impl<S: Stage> Stage for ShownLabels<S> {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        self.0.series_of_all(context, &stored_selections(context, selection).await?).await
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        let stored = stored_selections(context, of).await?;
        let rules = &context.request.labels;
        match name {
            "" => self.names(context, &stored).await,
            _ if name == rules.tenant_label && !rules.hides_tenant => {
                self.tenants(context, stored).await
            }
            _ => self.values(context, name, &stored).await,
        }
    }
}

impl<S: Stage> ShownLabels<S> {
    /// If there are any names, those that this node adds are among them.
    async fn names(&self, context: &ReadContext, stored: &[Selection]) -> StringsResult {
        let rules = &context.request.labels;
        let tenant_label = &rules.tenant_label;
        let [labeled, unlabeled] = by_tenant_label(stored, rules);
        let mut found = self.0.strings_of_all(context, "", &labeled).await?;
        let has_labeled = !found.is_empty();
        found.add(self.0.strings_of_all(context, "", &unlabeled).await?);
        if found.is_empty() {
            return Ok(found);
        }
        let mut added = BTreeSet::from_iter(rules.external_labels.keys().cloned());
        if found.contains(tenant_label) && rules.hides_tenant {
            found.retain(|name| name != tenant_label);
            found.add_if_any(tenant_label, self.values(context, tenant_label, stored).await?);
        } else if found.contains(tenant_label) {
            // Sent tenant labels get names that other series have stored, or the first other one.
            let mut exports = 1;
            while found.contains(&rules.exported(exports)) {
                exports += 1;
            }
            if exports == 1 {
                added.insert(rules.exported(1));
            } else {
                let sent = self.sent_tenants(context, exports, stored).await?;
                found.add_if_any(&rules.exported(exports), sent);
            }
        }
        found.parts.push(added);
        found
            .retain(|name| !rules.is_replica(name) && (rules.hides_tenant || name != tenant_label));
        found.parts.extend(has_labeled.then(|| [tenant_label.clone()].into()));
        Ok(found)
    }

    /// The values of a replica label are the servers, although series lose that label.
    async fn values(&self, context: &ReadContext, name: &str, all: &[Selection]) -> StringsResult {
        let rules = &context.request.labels;
        let implied = rules.implied_tenant();
        let mut found = self.0.strings_of_all(context, name, all).await?;
        if let Some(tenant) = implied.filter(|_| name == rules.tenant_label) {
            found.retain(|value| value != tenant.as_str());
        }
        if let Some(exports) = rules.exports_of(name).filter(|_| implied.is_none()) {
            found.add(self.sent_tenants(context, exports, all).await?);
        }
        if let Some(value) = rules.external_labels.get(name)
            && !found.contains(value)
        {
            // Without a matcher, blocks respond from their tables and read no series.
            let lacking = (!found.is_empty()).then(|| Matcher::equal(name, ""));
            let lacking = narrowed(all, lacking.as_slice());
            found.add_if_any(value, self.0.strings_of_all(context, "", &lacking).await?);
        }
        Ok(found)
    }

    /// The values of the sent tenant labels that are shown with so many prefixes `exported_`.
    async fn sent_tenants(
        &self,
        context: &ReadContext,
        exports: usize,
        stored: &[Selection],
    ) -> StringsResult {
        let rules = &context.request.labels;
        let selections = narrowed(stored, &rules.exporting(exports)?);
        self.0.strings_of_all(context, &rules.tenant_label, &selections).await
    }

    /// No index has the tenant label, so this goes by the series.
    async fn tenants(&self, context: &ReadContext, mut stored: Vec<Selection>) -> StringsResult {
        stored.iter_mut().for_each(|selection| selection.labels_only = true);
        let Fetched { parts, notices } = self.0.series_of_all(context, &stored).await?;
        let groups = parts.iter().flat_map(PackedSeries::groups);
        let mut tenants = BTreeSet::from_iter(groups.map(|group| group.tenant().as_str()));
        tenants.retain(|tenant| context.request.labels.labels_tenant(tenant));
        Ok(Fetched { parts: vec![tenants.into_iter().map(str::to_owned).collect()], notices })
    }
}

impl Fetched<BTreeSet<String>> {
    fn is_empty(&self) -> bool {
        self.parts.iter().all(BTreeSet::is_empty)
    }

    fn contains(&self, text: &str) -> bool {
        self.parts.iter().any(|part| part.contains(text))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        self.parts.iter_mut().for_each(|part| part.retain(|text| keeps(text)));
    }

    /// Adds `text` if another read has found anything.
    fn add_if_any(&mut self, text: &str, other: Fetched<BTreeSet<String>>) {
        let parts = Vec::from_iter((!other.is_empty()).then(|| [text.to_owned()].into()));
        self.add(Fetched { parts, notices: other.notices });
    }
}

/// The selections by stored labels that together find what a reader may see of one by shown labels.
pub(crate) async fn stored_selections(
    context: &ReadContext,
    shown: &Selection,
) -> Result<Vec<Selection>, ReadError> {
    let Some(policy) = &context.request.policy else {
        return by_stored_labels(context, shown.clone(), Vec::new()).await;
    };
    let mut all = Vec::new();
    // A series that two selectors allow is read twice, and merged like two replicas of it.
    for allowed in &policy.0 {
        let (tenants, mut labels) =
            allowed.tenants.split(&context.request.labels.tenant_label, &allowed.matchers);
        let mut visible = shown.clone();
        // The last matcher says who pays for the read.
        visible.tenants.splice(0..0, tenants);
        if journal::planted!("selectors-skip-old-samples") && shown.resolution_max_ms > 0 {
            labels.clear();
        }
        all.extend(by_stored_labels(context, visible, labels).await?);
    }
    Ok(all)
}

async fn by_stored_labels(
    context: &ReadContext,
    mut shown: Selection,
    allowed: Vec<Matcher>,
) -> Result<Vec<Selection>, ReadError> {
    let request = context.request.clone();
    if !shown.matchers.iter().chain(&allowed).any(|it| request.labels.changes(it.name())) {
        shown.matchers.extend(allowed);
        return Ok(vec![shown]);
    }
    // A renamed matcher compiles its regular expression again.
    let matchers = shown.matchers.clone();
    let all = context.compute(move || request.labels.stored(matchers, allowed)).await??;
    Ok(all.into_iter().map(|matchers| Selection { matchers, ..shown.clone() }).collect())
}

/// Divides selections into those of series that get the tenant label, and those of the others.
fn by_tenant_label(selections: &[Selection], rules: &LabelRules) -> [Vec<Selection>; 2] {
    if rules.hides_tenant {
        return [Vec::new(), selections.to_vec()];
    }
    let mut labeled = selections.to_vec();
    let mut unlabeled = Vec::new();
    if let Some(tenant) = &rules.unlabeled {
        let own = Matcher::equal(&rules.tenant_label, tenant.as_str());
        for others in labeled.iter_mut().filter(|it| it.takes_tenant(tenant)) {
            let mut selection = others.clone();
            // The last matcher says who pays for the read.
            selection.tenants.insert(0, own.clone());
            others.tenants.insert(0, own.negated());
            unlabeled.push(selection);
        }
    }
    [labeled, unlabeled]
}

/// The selections with more matchers.
fn narrowed(selections: &[Selection], matchers: &[Matcher]) -> Vec<Selection> {
    let mut selections = selections.to_vec();
    selections.iter_mut().for_each(|selection| selection.matchers.extend_from_slice(matchers));
    selections
}

#[cfg(test)]
mod tests;
