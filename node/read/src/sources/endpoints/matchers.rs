//! Decides whether a store may have series of a selection, and which matchers to send to it.

use std::borrow::Cow;

use proto::scope::TenantScope;
use proto::{MatchOp, Matcher, TenantName};
use storage::Selection;

use super::announced::{Announced, may_match};
use super::file::Owner;
use crate::context::label_rules::by_external;

/// Prevents loops: a call has a `!=` matcher on this label for each cluster that it has passed. No
/// series has the label. Thanos Query forwards matchers, whereas it drops gRPC metadata.
pub const VIA_LABEL: &str = "__granary_via__";
/// Prefix of a [`VIA_LABEL`] value that names a cluster which a caller already reads directly.
pub(super) const VIA_BESIDE: &str = "beside:";
/// Prefix of a value that names a replica label: the caller accepts one server of each HA pair.
pub(super) const VIA_PAIR: &str = "pair:";

#[derive(Clone, Copy)]
pub(super) struct KnownStore<'s> {
    pub owner: &'s Owner,
    /// The tenant of all its series, or of those without a tenant label.
    pub tenant: &'s TenantName,
    pub tenant_label: &'s str,
    pub announced: Option<&'s Announced>,
    /// How long the store has been down. Its time range may have grown by this much.
    pub down_ms: i64,
}

impl KnownStore<'_> {
    /// The matchers for each call. The calls are disjoint, and together find all selected series.
    pub(super) fn selectors_for(self, selection: &Selection) -> Vec<Vec<Matcher>> {
        let mut all = self.by_tenant(selection);
        all.retain(|matchers| self.may_have(matchers, selection));
        all
    }

    fn by_tenant(self, selection: &Selection) -> Vec<Vec<Matcher>> {
        let Owner::Labeled(scope) = self.owner else {
            let is_selected = selection.takes_tenant(self.tenant);
            return Vec::from_iter(is_selected.then(|| selection.matchers.clone()));
        };
        // The label becomes the tenant, so the stored series do not have it.
        let (stored, mut matchers) = TenantScope::All.split(self.tenant_label, &selection.matchers);
        let has_tenant =
            *scope == TenantScope::All || scope.named().any(|it| selection.takes_tenant(it));
        if !has_tenant || !stored.iter().all(Matcher::matches_empty) {
            return Vec::new();
        }
        matchers.extend(scope.split(self.tenant_label, &selection.tenants).0);
        by_external(matchers, self.tenant_label, self.tenant.as_str())
    }

    fn may_have(self, matchers: &[Matcher], selection: &Selection) -> bool {
        let Some(announced) = self.announced else { return true };
        if selection.exemplars && !announced.has_exemplars {
            return false;
        }
        let Announced { start_ms, end_ms, label_sets, .. } = announced;
        // A store without data announces an end before its start.
        let is_in_time = if start_ms > end_ms {
            self.down_ms > 0
        } else {
            selection.end_ms >= *start_ms
                && selection.start_ms <= end_ms.saturating_add(self.down_ms)
        };
        let has_labels =
            label_sets.is_empty() || label_sets.iter().any(|it| may_match(it, matchers));
        announced.is_querier() || is_in_time && has_labels
    }
}

/// Separates the [`VIA_LABEL`] matchers from the rest of a selection.
pub(crate) fn split_via(selection: &Selection) -> (Vec<Matcher>, Cow<'_, Selection>) {
    let is_via = |it: &Matcher| it.name() == VIA_LABEL && it.op() == MatchOp::NotEqual;
    if !selection.matchers.iter().any(|it| is_via(it) && it.matches_empty()) {
        return (Vec::new(), Cow::Borrowed(selection));
    }
    let mut own = selection.clone();
    let via = own.matchers.extract_if(.., |it| is_via(it) && it.matches_empty()).collect();
    (via, Cow::Owned(own))
}
