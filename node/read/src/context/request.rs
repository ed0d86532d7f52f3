//! Who reads, and what they may see. It is fixed when a query is admitted.

use std::sync::Arc;

use cluster::ClusterState;
use proto::TenantName;
use proto::tombstones::Tombstones;
use tenants::label_policy::LabelPolicy;

use super::notices::PARTIAL_HINT;
use super::{LabelRules, ReaderKind, Sources, TenantScope};

/// The choices that hold for all reads of one query.
#[derive(Clone)]
pub struct ReaderRequest {
    pub reader: ReaderKind,
    pub scope: TenantScope,
    /// The series of `scope` that the reader may see, if not all.
    pub policy: Option<LabelPolicy>,
    pub labels: LabelRules,
    /// The coarsest resolution to read; 0 for raw samples.
    pub resolution_max_ms: i64,
    pub partial: PartialResponse,
    /// For a rule group with `source_tenants`, its own tenant and what it reads.
    pub across: Option<(TenantScope, Across)>,
    pub staged: Option<Staged>,
    /// Has the cutoffs of the retention rules. Those move every day, and all pieces of a query
    /// must use the same ones, or a sum would have only a part of the expiring day.
    pub state: Option<Arc<ClusterState>>,
}

impl ReaderRequest {
    /// A request for all raw samples of these tenants, which fails if data is missing.
    pub fn new(scope: TenantScope, labels: LabelRules, sources: &Sources) -> ReaderRequest {
        ReaderRequest {
            reader: ReaderKind::Query,
            scope,
            policy: None,
            labels,
            resolution_max_ms: 0,
            partial: PartialResponse::Refused,
            across: None,
            staged: None,
            state: sources.views.state(),
        }
    }

    /// The text of an error that a partial response would have as a warning.
    pub fn refusal(&self, why: String) -> String {
        match self.partial {
            PartialResponse::NotRequested => format!("{why}. {PARTIAL_HINT}"),
            PartialResponse::Refused | PartialResponse::OnlyLosses | PartialResponse::Accepted => {
                why
            }
        }
    }

    /// Whether a rule group reads its `source_tenants`.
    pub(crate) fn is_of_sources(&self) -> bool {
        matches!(self.across, Some((_, Across::Sources(_))))
    }

    /// Equal on two nodes if their parts of this query would have the same cutoffs.
    pub(crate) fn cutoffs_hash(&self) -> u64 {
        self.state.as_ref().map_or(0, |state| {
            state.cutoffs_hash(|name| TenantName::new(name).is_ok_and(|it| self.scope.has(&it)))
        })
    }
}

/// Whether missing data gives a warning instead of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialResponse {
    Refused,
    /// Refused, but the request could ask for it.
    NotRequested,
    /// Only if the samples are lost, so that a later attempt would not find them either.
    OnlyLosses,
    Accepted,
}

/// What a rule group with `source_tenants` reads.
#[derive(Clone, Debug)]
pub enum Across {
    /// These tenants, with the tenant label as other readers see it.
    Sources(TenantScope),
    /// What it has written to its own tenant, with the labels that it gave.
    Results,
}

/// Which endpoints a query reads. An endpoint is another store, such as a Thanos sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointReach {
    /// One server of each HA pair is enough if the query deduplicates them.
    All,
    /// For rules: one is enough even for their checks without deduplication.
    OneOfEachPair,
    /// For calls that cannot tell which clusters they have passed.
    NoQueriers,
    /// For a deletion: those that may have the series get a warning, and are not read.
    OnlyWarn,
    /// For Thanos Query, and for what the ruler has written itself.
    Nowhere,
}

/// Lets a read see a tenant as it will be once a correction is finished.
#[derive(Clone, Debug)]
pub struct Staged {
    pub tenant: TenantName,
    pub tombstones: Arc<Tombstones>,
}

impl Staged {
    pub fn of(state: &ClusterState, tenant: &TenantName, revision: &str) -> Result<Staged, String> {
        let staging = state.staging(tenant.as_str(), revision);
        let staging = staging.ok_or_else(|| format!("no correction {revision:?} is under way"))?;
        Ok(Staged { tenant: tenant.clone(), tombstones: state.tombstones_after(staging) })
    }
}
