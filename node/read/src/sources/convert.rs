//! Converts selections and metadata to and from their wire format.

use proto::codes::Code;
use proto::rpc::{self, LabelMatcher};
use proto::{Matcher, MetadataEntry, MetricType, Regexes, TenantName};
use storage::Selection;

use crate::context::scope::{op_number, op_of};
use crate::context::{Completeness, FamilyMetadata, ReadError};

/// Limit on the matchers in one request from a peer.
pub(crate) const MATCHERS_MAX: usize = 10_000;

pub(crate) fn matchers_out(matchers: &[Matcher]) -> Vec<LabelMatcher> {
    matchers
        .iter()
        .map(|matcher| LabelMatcher {
            op: op_number(matcher.op()),
            name: matcher.name().to_owned(),
            value: matcher.value().to_owned(),
        })
        .collect()
}

/// Decodes matchers, and compiles each distinct regex once. That may be slow, so use the pool.
pub(crate) fn matchers_in(
    matchers: &[LabelMatcher],
    regexes: &mut Regexes,
) -> Result<Vec<Matcher>, tonic::Status> {
    if matchers.len() > MATCHERS_MAX {
        let text = format!("{} matchers; at most {MATCHERS_MAX} are taken", matchers.len());
        return Err(tonic::Status::invalid_argument(text));
    }
    matchers.iter().map(|matcher| matcher_in(matcher, regexes)).collect()
}

fn matcher_in(matcher: &LabelMatcher, regexes: &mut Regexes) -> Result<Matcher, tonic::Status> {
    let op = op_of(matcher.op).ok_or_else(|| {
        tonic::Status::invalid_argument(format!("the matcher operator {} is unknown", matcher.op))
    })?;
    let made = regexes.matcher(&matcher.name, op, &matcher.value);
    made.map_err(|error| tonic::Status::invalid_argument(error.to_string()))
}

pub fn completeness_out(completeness: Completeness) -> rpc::Completeness {
    let Completeness { complete, reason, kept_since_ms, .. } = completeness;
    rpc::Completeness { complete, reason, kept_since_ms: Some(kept_since_ms) }
}

/// A peer that did not state its completeness counts as incomplete.
pub fn completeness_in(completeness: Option<rpc::Completeness>) -> Completeness {
    completeness.map_or_else(
        || Completeness::partial("its answer ended early"),
        |a| Completeness {
            complete: a.complete,
            is_damaged: Code::DamagedData.is_in(&a.reason),
            reason: a.reason,
            kept_since_ms: a.kept_since_ms.unwrap_or(i64::MAX),
        },
    )
}

pub(crate) fn metadata_out(family: FamilyMetadata) -> rpc::TenantMetadata {
    let FamilyMetadata { tenant, entry } = family;
    rpc::TenantMetadata {
        tenant: tenant.as_str().to_owned(),
        metric_type: entry.metric_type as u32,
        family: entry.family,
        help: entry.help,
        unit: entry.unit,
    }
}

pub(crate) fn metadata_in(family: rpc::TenantMetadata) -> Result<FamilyMetadata, ReadError> {
    let tenant = TenantName::new(&family.tenant);
    let tenant = tenant.map_err(|error| ReadError::Damaged(error.to_string()))?;
    let entry = MetadataEntry {
        metric_type: MetricType::from_number(u64::from(family.metric_type)),
        family: family.family,
        help: family.help,
        unit: family.unit,
    };
    Ok(FamilyMetadata { tenant, entry })
}

pub(crate) fn selection_in(
    matchers: &[LabelMatcher],
    tenants: &[LabelMatcher],
    start_ms: i64,
    end_ms: i64,
) -> Result<Selection, tonic::Status> {
    let mut regexes = Regexes::default();
    Ok(Selection {
        tenants: matchers_in(tenants, &mut regexes)?,
        matchers: matchers_in(matchers, &mut regexes)?,
        start_ms,
        end_ms,
        ..Selection::default()
    })
}
