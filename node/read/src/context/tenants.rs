//! Excludes deleted tenants from the selections that go to the sources.

use std::borrow::Cow;

use proto::{MatchOp, Matcher, NodeId};
use storage::Selection;

use super::ReadContext;

impl ReadContext {
    /// Splits matchers into tenant matchers and label matchers, and excludes deleted tenants.
    pub fn split(&self, matchers: &[Matcher]) -> (Vec<Matcher>, Vec<Matcher>) {
        let tenant_label = &self.request.labels.tenant_label;
        let (tenants, labels) = match self.request.labels.implied_tenant() {
            None => self.request.scope.split(tenant_label, matchers),
            // As in rules, the tenant's own name also selects series that were sent with another.
            Some(tenant) => {
                let own = Matcher::equal(tenant_label, tenant.as_str());
                let others = matchers.iter().filter(|it| **it != own).cloned().collect();
                (vec![own], others)
            }
        };
        (self.without(self.sources.views.deleted_tenants(), tenants), labels)
    }

    /// The tenant matchers for one node; `None` is this node. A node that was down may still have
    /// the samples of a deleted tenant whose name is in use again.
    pub(crate) fn tenants_at(&self, node: Option<NodeId>, tenants: &[Matcher]) -> Vec<Matcher> {
        self.without(self.sources.views.tenants_to_clear(node), tenants.to_vec())
    }

    /// Applies [`Self::tenants_at`] to a selection.
    pub(crate) fn selection_at<'s>(
        &self,
        node: Option<NodeId>,
        selection: &'s Selection,
    ) -> Cow<'s, Selection> {
        let hidden = self.sources.views.tenants_to_clear(node);
        if hidden.is_empty() {
            return Cow::Borrowed(selection);
        }
        let tenants = self.without(hidden, selection.tenants.clone());
        Cow::Owned(Selection { tenants, ..selection.clone() })
    }

    /// Excludes the `hidden` tenants. Their matchers go first, as the last one names the payer.
    pub fn without(&self, hidden: Vec<String>, mut tenants: Vec<Matcher>) -> Vec<Matcher> {
        let others = hidden.iter().map(|tenant| {
            Matcher::new(&self.request.labels.tenant_label, MatchOp::NotEqual, tenant)
                .expect("only regular expressions can fail")
        });
        tenants.splice(0..0, others);
        tenants
    }
}
