//! Translates between stored labels and shown labels, which are the labels in query results.
//!
//! Sources know only stored labels. A matcher on a shown label becomes several disjoint selections,
//! one for each way in which a series can get that label.

use std::collections::BTreeMap;

use proto::{MatchOp, Matcher, Regexes, TenantName};
use serde::{Deserialize, Serialize};

use super::{ReadError, Sources, TenantScope};

/// Prefixed to a tenant label that a client sent, repeatedly, until the name is unique.
pub(crate) const EXPORTED: &str = "exported_";
/// Limit on the [`EXPORTED`] prefixes before the tenant label in a matcher's name.
const EXPORTS_MAX: usize = 8;
/// Limit on the selections that one selector expands to.
const SELECTIONS_MAX: usize = 64;

/// How the labels in a result differ from the stored labels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LabelRules {
    /// Label that shows the tenant. A stored label of that name gets [`EXPORTED`] before its name.
    pub tenant_label: String,
    /// Whether results omit the tenant. A stored tenant label then keeps its name, or is dropped if
    /// its value is the tenant's name. Only for a read of one tenant.
    pub hides_tenant: bool,
    /// The tenant whose series get no tenant label, although matchers see it. With `hides_tenant`
    /// that is the one tenant of the read.
    pub unlabeled: Option<TenantName>,
    /// With `hides_tenant`, keeps a stored tenant label even if its value is the tenant's name.
    pub keeps_own_name: bool,
    /// Labels that are dropped, so that the servers of an HA pair merge.
    pub replica_labels: Vec<String>,
    /// Labels that a series gets unless it has one of that name.
    pub external_labels: BTreeMap<String, String>,
}

/// Matchers on stored labels; all must match.
type AllOf = Vec<Matcher>;

impl LabelRules {
    /// The usual rules, with the tenant label and this node's external labels.
    pub fn of(tenant_label: String, replica_labels: Vec<String>, sources: &Sources) -> Self {
        let external_labels = sources.local.external_labels();
        LabelRules { tenant_label, replica_labels, external_labels, ..LabelRules::default() }
    }

    /// Omits the tenant label: for the one tenant of `scope`, or else for the built-in tenant.
    pub(crate) fn omit_tenant(&mut self, scope: &TenantScope) {
        let only = scope.payer();
        self.hides_tenant = only.is_some();
        self.unlabeled = only.or_else(|| Some(TenantName::default()).filter(|it| scope.has(it)));
    }

    /// The only tenant of a read whose series get no tenant label.
    pub(crate) fn implied_tenant(&self) -> Option<&TenantName> {
        self.unlabeled.as_ref().filter(|_| self.hides_tenant)
    }

    /// Whether the series of a tenant get the tenant label.
    pub(crate) fn labels_tenant(&self, tenant: &str) -> bool {
        !self.hides_tenant && self.unlabeled.as_ref().is_none_or(|it| it.as_str() != tenant)
    }

    pub(crate) fn is_replica(&self, name: &str) -> bool {
        self.replica_labels.iter().any(|label| label == name)
    }

    pub(crate) fn exported(&self, exports: usize) -> String {
        EXPORTED.repeat(exports) + &self.tenant_label
    }

    /// The inverse of [`LabelRules::exported`]; `None` for other names and the tenant label itself.
    pub fn exports_of(&self, name: &str) -> Option<usize> {
        let prefixes = name.strip_suffix(self.tenant_label.as_str())?;
        let is_exported = !prefixes.is_empty() && prefixes.trim_start_matches(EXPORTED).is_empty();
        is_exported.then_some(prefixes.len() / EXPORTED.len())
    }

    /// Matches the series in which a sent tenant label would show with exactly `exports` prefixes.
    pub(crate) fn exporting(&self, exports: usize) -> Result<AllOf, ReadError> {
        let mut matchers = self.taken(exports - 1)?;
        matchers.push(Matcher::equal(&self.exported(exports), ""));
        Ok(matchers)
    }

    /// Matches the series in which all names with 1 to `exports` prefixes are already in use.
    fn taken(&self, exports: usize) -> Result<AllOf, ReadError> {
        if exports > EXPORTS_MAX {
            return Err(ReadError::Limit(format!(
                "a label name has {EXPORTED} more than {EXPORTS_MAX} times before {}",
                self.tenant_label
            )));
        }
        Ok((1..=exports).map(|exports| present(&self.exported(exports))).collect())
    }

    /// Whether a label of this name may show another value than the stored one.
    pub fn changes(&self, name: &str) -> bool {
        self.exports_of(name).is_some()
            || self.hides_tenant && name == self.tenant_label
            || self.external_labels.contains_key(name)
    }

    /// Translates matchers on shown labels into alternative sets of matchers on stored labels.
    ///
    /// `allowed` is the reader's access policy. It always sees a sent tenant label as exported, so
    /// that a request cannot change the policy's meaning by omitting the tenant label.
    pub fn stored(&self, shown: AllOf, allowed: AllOf) -> Result<Vec<AllOf>, ReadError> {
        let mut all: Vec<AllOf> = if let Some(tenant) = self.implied_tenant() {
            let allowed = self.by_export(&allowed)?;
            let shown = by_external(shown, &self.tenant_label, tenant.as_str());
            shown.iter().flat_map(|own| allowed.iter().map(|it| [&own[..], it].concat())).collect()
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

    /// Returns one selection for each exported name up to the longest that a matcher uses, and one
    /// for the series whose sent tenant label would get a longer name.
    fn by_export(&self, shown: &[Matcher]) -> Result<Vec<AllOf>, ReadError> {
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
pub(crate) fn by_external(mut matchers: AllOf, name: &str, value: &str) -> Vec<AllOf> {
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

pub(crate) fn present(name: &str) -> Matcher {
    Matcher::new(name, MatchOp::NotEqual, "").expect("only regular expressions can fail")
}
