//! The labels that answers show in place of stored ones, and the selections that find them.
//!
//! Sources know only stored labels. A matcher on a shown label becomes selections that each cover
//! one way in which a series gets that label. No series is in two of them.

use std::collections::BTreeMap;

use proto::{MatchOp, Matcher, Regexes};
use query::ask_all;
use storage::{PackedSeries, Selection};
use tokio::time::Instant;

use super::fanout::{Answer, Fanout};
use super::{Notice, ReadError};

/// Goes before the name of a sent tenant label, until the series has no label of that name.
pub(super) const EXPORTED: &str = "exported_";
/// Most times that the name in a matcher may have [`EXPORTED`] before the tenant label.
const EXPORTS_MAX: usize = 8;
/// Most selections for one selector.
const SELECTIONS_MAX: usize = 64;

/// How the labels in the answer differ from those that are stored.
#[derive(Clone, Debug, Default)]
pub struct LabelRules {
    /// Label that shows the tenant. A stored label of that name gets [`EXPORTED`] before its name.
    pub tenant_label: String,
    /// Whether no label shows the tenant. A stored tenant label then keeps its name, or is dropped
    /// if it names the tenant. Only for a read of one tenant.
    pub hides_tenant: bool,
    /// With `hides_tenant`, keeps a stored tenant label that names the tenant too.
    pub keeps_own_name: bool,
    /// Labels that are dropped.
    pub replica_labels: Vec<String>,
    /// Labels that a series gets unless it has one of that name.
    pub external_labels: BTreeMap<String, String>,
}

/// Matchers on stored labels; all must match.
type Matchers = Vec<Matcher>;

impl LabelRules {
    pub(super) fn is_replica(&self, name: &str) -> bool {
        self.replica_labels.iter().any(|label| label == name)
    }

    /// The tenant label with [`EXPORTED`] before it, so many times.
    pub(super) fn exported(&self, exports: usize) -> String {
        EXPORTED.repeat(exports) + &self.tenant_label
    }

    /// The inverse of [`LabelRules::exported`]; `None` for other names and the tenant label itself.
    pub(super) fn exports_of(&self, name: &str) -> Option<usize> {
        let prefixes = name.strip_suffix(self.tenant_label.as_str())?;
        let is_exported = !prefixes.is_empty() && prefixes.trim_start_matches(EXPORTED).is_empty();
        is_exported.then_some(prefixes.len() / EXPORTED.len())
    }

    /// Matches the series whose sent tenant label, if they have one, shows with so many prefixes.
    pub(super) fn exporting(&self, exports: usize) -> Result<Matchers, ReadError> {
        let mut matchers = self.taken(exports - 1)?;
        matchers.push(Matcher::equal(&self.exported(exports), ""));
        Ok(matchers)
    }

    /// Matches the series that have stored labels of all names with up to so many prefixes.
    fn taken(&self, exports: usize) -> Result<Matchers, ReadError> {
        if exports > EXPORTS_MAX {
            return Err(ReadError::Limit(format!(
                "a label name has {EXPORTED} more than {EXPORTS_MAX} times before {}",
                self.tenant_label
            )));
        }
        Ok((1..=exports).map(|exports| present(&self.exported(exports))).collect())
    }

    /// Whether a label of this name may show another value than the stored one.
    pub(super) fn changes(&self, name: &str) -> bool {
        self.exports_of(name).is_some()
            || self.hides_tenant && name == self.tenant_label
            || self.external_labels.contains_key(name)
    }

    /// The matchers on stored labels that together find the series whose shown labels match.
    ///
    /// `allowed` restricts the reader. It always sees a sent tenant label as exported, so that a
    /// request cannot change its meaning by omitting the tenant label.
    fn stored(
        &self,
        shown: Matchers,
        allowed: Matchers,
        omits_tenant: bool,
    ) -> Result<Vec<Matchers>, ReadError> {
        let mut all: Vec<Matchers> = if omits_tenant {
            self.by_export(&allowed)?.iter().map(|it| [&shown[..], &it[..]].concat()).collect()
        } else {
            self.by_export(&[shown, allowed].concat())?
        };
        for (name, value) in &self.external_labels {
            all = all.into_iter().flat_map(|matchers| by_external(matchers, name, value)).collect();
            if all.len() > SELECTIONS_MAX {
                return Err(ReadError::Limit(format!(
                    "a selector needs more than {SELECTIONS_MAX} reads: use fewer matchers on the \
                     labels of --label"
                )));
            }
        }
        Ok(all)
    }

    /// One selection for each name that the sent tenant label may get, and one for the series in
    /// which it gets a name that no matcher has.
    fn by_export(&self, shown: &[Matcher]) -> Result<Vec<Matchers>, ReadError> {
        let exports = shown.iter().filter_map(|matcher| self.exports_of(matcher.name()));
        let exports_max = exports.max().unwrap_or(0);
        let mut all = vec![[shown.to_vec(), self.taken(exports_max)?].concat()];
        let mut regexes = Regexes::default();
        for exports in 1..=exports_max {
            let name = self.exported(exports);
            let mut matchers = Vec::new();
            for matcher in shown {
                if matcher.name() != name {
                    matchers.push(matcher.clone());
                    continue;
                }
                let renamed = regexes.matcher(&self.tenant_label, matcher.op(), matcher.value());
                matchers.push(renamed.map_err(|error| ReadError::Limit(error.to_string()))?);
            }
            matchers.extend(self.exporting(exports)?);
            all.push(matchers);
        }
        Ok(all)
    }
}

/// Makes matchers treat a series without the label `name` as one that has `value`.
pub(super) fn by_external(mut matchers: Matchers, name: &str, value: &str) -> Vec<Matchers> {
    let own = matchers.iter().filter(|matcher| matcher.name() == name);
    let is_wanted = own.clone().all(|matcher| matcher.matches(value));
    if is_wanted == own.clone().all(Matcher::matches_empty) {
        return vec![matchers];
    }
    if !is_wanted {
        matchers.push(present(name));
        return vec![matchers];
    }
    let mut without = matchers.clone();
    without.retain(|matcher| matcher.name() != name);
    without.push(Matcher::equal(name, ""));
    vec![matchers, without]
}

pub(super) fn present(name: &str) -> Matcher {
    Matcher::new(name, MatchOp::NotEqual, "").expect("only regular expressions can fail")
}

impl Fanout {
    /// The selections by stored labels that stand for one by shown labels. Every read of series
    /// passes here, so this is where the reader's selectors apply.
    pub(super) async fn stored_selections(
        &self,
        mut shown: Selection,
    ) -> Result<Vec<Selection>, ReadError> {
        if let Some(bucket) = &self.sources.bucket {
            shown.except_blocks = bucket.mixed_sources(&shown);
        }
        let Some(policy) = self.slot.policy() else {
            return self.by_stored_labels(shown, Vec::new()).await;
        };
        let mut all = Vec::new();
        // A series that two selectors allow is read twice, and merged like two replicas of it.
        for allowed in &policy.0 {
            let (tenants, mut labels) =
                allowed.tenants.split(&self.tenant_label, &allowed.matchers);
            let mut visible = shown.clone();
            // The last matcher says who pays for the read.
            visible.tenants.splice(0..0, tenants);
            if journal::planted!("selectors-skip-old-samples") && shown.resolution_max_ms > 0 {
                labels.clear();
            }
            all.extend(self.by_stored_labels(visible, labels).await?);
        }
        Ok(all)
    }

    async fn by_stored_labels(
        &self,
        mut shown: Selection,
        allowed: Matchers,
    ) -> Result<Vec<Selection>, ReadError> {
        let rules = self.rules();
        if !shown.matchers.iter().chain(&allowed).any(|matcher| rules.changes(matcher.name())) {
            shown.matchers.extend(allowed);
            return Ok(vec![shown]);
        }
        // A renamed matcher compiles its regular expression again.
        let matchers = shown.matchers.clone();
        let omits_tenant = self.slot.implied_tenant().is_some();
        let all = self.compute(move || rules.stored(matchers, allowed, omits_tenant)).await??;
        Ok(all.into_iter().map(|matchers| Selection { matchers, ..shown.clone() }).collect())
    }

    /// The series of all sources whose shown labels match, not merged yet.
    pub(super) async fn shown_series(
        &self,
        shown: Selection,
    ) -> Result<Answer<Vec<PackedSeries>>, ReadError> {
        let began = Instant::now();
        let is_latest_only = shown.latest_only;
        let mut selections = self.stored_selections(shown).await?;
        let mut answer = self.series_of_all(&selections).await?;
        if is_latest_only && self.needs_earlier_samples(&answer.parts) {
            drop(answer);
            selections.iter_mut().for_each(|selection| selection.latest_only = false);
            answer = self.series_of_all(&selections).await?;
        }
        let views = &self.sources.views;
        let mut of_samples = selections.iter().filter(|it| !it.labels_only && !it.exemplars);
        if of_samples.any(|it| views.is_switching(&it.tenants, it.end_ms, began.elapsed())) {
            self.slot.note([Notice::Switching]);
        }
        Ok(answer)
    }

    async fn series_of_all(
        &self,
        selections: &[Selection],
    ) -> Result<Answer<Vec<PackedSeries>>, ReadError> {
        if let [only] = selections {
            return self.series(only).await;
        }
        let asked = selections.iter().map(|selection| self.series(selection));
        let mut all = Answer { parts: Vec::new(), warnings: Vec::new() };
        ask_all(asked.collect()).await?.into_iter().for_each(|answer| all.add(answer));
        Ok(all)
    }
}

#[cfg(test)]
mod tests;
