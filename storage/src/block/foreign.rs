//! Blocks that granary did not write: whose samples they have, and the labels of their series.

use std::collections::{BTreeMap, BTreeSet};

use proto::{TenantName, TenantNameError};
use ulid::Ulid;

use super::{BlockMeta, ReadOptions};

/// The external label by which Thanos Receive tells its copies of the same samples apart.
pub(crate) const COPY_LABEL: &str = "receive_replica";

/// How blocks of others are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignBlocks {
    /// The tenant of blocks that name none.
    pub tenant: ForeignTenant,
    /// External labels that the series do not get.
    pub without: BTreeSet<String>,
}

/// The tenant of a block that names none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForeignTenant {
    /// Always this one.
    Named(TenantName),
    /// The [value](TenantName::of_label) of this external label. Blocks without it are left out.
    OfLabel(String),
}

/// Why a block has no tenant.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoTenant {
    #[error("the external label {0:?} is not there")]
    Missing(String),
    #[error("the external label {label:?} gives no tenant: {error}")]
    Name { label: String, error: TenantNameError },
}

impl ReadOptions {
    /// The tenant of a block with these external labels.
    pub(crate) fn tenant_of(
        &self,
        labels: &BTreeMap<String, String>,
    ) -> Result<TenantName, NoTenant> {
        tenant_of(labels, &self.tenant_label, self.foreign.as_ref())
    }

    /// The external labels that tell the samples of a block of others from those of other blocks.
    /// A hidden label counts too: it may name a server of an HA pair.
    pub(crate) fn stream_of(&self, labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut labels = labels.clone();
        labels.retain(|name, _| name != COPY_LABEL || !self.hides(name));
        labels
    }

    /// The labels of [`ReadOptions::stream_of`] that the series do not show.
    pub(crate) fn hidden_of(&self, labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
        let hidden = labels
            .iter()
            .filter(|(name, value)| *name != COPY_LABEL && self.hides(name) && !value.is_empty());
        hidden.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The external labels of a block of others that its series show.
    pub(crate) fn shown_of(&self, labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
        let without = self.foreign.as_ref().map(|foreign| &foreign.without);
        labels
            .iter()
            .filter(|(name, value)| **name != self.tenant_label && !value.is_empty())
            .filter(|(name, _)| without.is_none_or(|without| !without.contains(*name)))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// Whether an external label is neither shown nor needed for the tenant.
    fn hides(&self, name: &str) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| {
            foreign.without.contains(name)
                && name != self.tenant_label
                && !matches!(&foreign.tenant, ForeignTenant::OfLabel(label) if label == name)
        })
    }
}

/// The tenant in the external label `tenant_label`, or by the rule for blocks that name none.
pub(super) fn tenant_of(
    labels: &BTreeMap<String, String>,
    tenant_label: &str,
    foreign: Option<&ForeignBlocks>,
) -> Result<TenantName, NoTenant> {
    let label = match foreign.map(|foreign| &foreign.tenant) {
        _ if labels.contains_key(tenant_label) => tenant_label,
        None => tenant_label,
        Some(ForeignTenant::Named(tenant)) => return Ok(tenant.clone()),
        Some(ForeignTenant::OfLabel(label)) => label.as_str(),
    };
    let value = labels.get(label).ok_or_else(|| NoTenant::Missing(label.to_owned()))?;
    TenantName::of_label(value).map_err(|error| NoTenant::Name { label: label.to_owned(), error })
}

/// Whether a source is the block itself. An import gives a block another time than its source.
pub(crate) fn is_own_source(block: Ulid, source: Ulid) -> bool {
    block.random() == source.random()
}

impl BlockMeta {
    /// Whether another program has made the block of other blocks. It may then have only some of
    /// their series.
    pub(crate) fn is_merged_by_others(&self) -> bool {
        !self.is_result() && !self.sources().all(|source| is_own_source(self.ulid, source))
    }

    /// The labels that all series of the block get: its external ones, as in Thanos. Those of
    /// granary's blocks only tell its nodes apart.
    pub(crate) fn labels_of_all(&self, options: &ReadOptions) -> Vec<(String, String)> {
        let thanos = self.thanos.as_ref().filter(|_| !self.is_of_nodes());
        thanos.map(|thanos| options.shown_of(&thanos.labels)).unwrap_or_default()
    }
}
