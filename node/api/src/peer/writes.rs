//! Converts between the calls of the write path and their messages, in both directions.

use proto::SeriesId;
use proto::codes::Code;
use proto::rpc::{self, RefusedSeries, StoreResponse};
use proto::rpc::{AppendOutcome, AppendResponse, Conflict};
use storage::head::{MetricLimit, MetricRefusal};
use write::replica::{ReplicaError, ReplicaReport};

pub(super) fn encode_ids(ids: &[SeriesId]) -> Vec<u8> {
    ids.iter().flat_map(|id| id.to_bytes()).collect()
}

pub(super) fn decode_ids(bytes: &[u8]) -> Option<Vec<SeriesId>> {
    let (ids, rest) = bytes.as_chunks();
    rest.is_empty().then(|| ids.iter().map(|id| SeriesId::from_bytes(*id)).collect())
}

pub(super) fn response_of(result: Result<ReplicaReport, ReplicaError>) -> StoreResponse {
    let report = match result {
        Ok(report) => report,
        Err(error) => {
            let append = AppendResponse {
                outcome: AppendOutcome::Unavailable.into(),
                message: error.to_string(),
                ..AppendResponse::default()
            };
            return StoreResponse { append: Some(append), ..StoreResponse::default() };
        }
    };
    let conflicts = report.conflicts.into_iter();
    let append = AppendResponse {
        outcome: AppendOutcome::Durable.into(),
        unknown: report.unknown,
        over_limit: [report.over_limit, report.over_quota.clone()].concat(),
        over_quota: report.over_quota,
        over_share: report.over_share,
        refused: report.refused,
        conflicts: conflicts
            .map(|(series, timestamp_ms)| Conflict { series, timestamp_ms })
            .collect(),
        message: String::new(),
    };
    let refusals = report.metric_refusals.into_iter();
    let metric_refusals = refusals.map(|(series, why)| refused_series(series, why)).collect();
    StoreResponse { append: Some(append), metric_refusals, unresolved: None }
}

pub(super) fn report_of(response: StoreResponse) -> Result<ReplicaReport, ReplicaError> {
    // A missing message must not get its default, which says that all is durable.
    let mut append = response.append.ok_or_else(unknown_outcome)?;
    match AppendOutcome::try_from(append.outcome) {
        Ok(AppendOutcome::Durable) => {}
        Ok(AppendOutcome::Unavailable) if Code::MaxTenants.is_in(&append.message) => {
            return Err(ReplicaError::TooManyTenants(append.message));
        }
        Ok(AppendOutcome::Unavailable) => return Err(ReplicaError::Unavailable(append.message)),
        Err(_) => return Err(unknown_outcome()),
    }
    append.over_limit.truncate(append.over_limit.len().saturating_sub(append.over_quota.len()));
    let refusals = response.metric_refusals.iter();
    Ok(ReplicaReport {
        unknown: append.unknown,
        over_limit: append.over_limit,
        over_quota: append.over_quota,
        metric_refusals: refusals.map(|one| (one.series, refusal_of(one))).collect(),
        over_share: append.over_share,
        conflicts: append.conflicts.iter().map(|c| (c.series, c.timestamp_ms)).collect(),
        refused: append.refused,
    })
}

fn refused_series(series: u32, refusal: MetricRefusal) -> RefusedSeries {
    let limit = match refusal.limit {
        MetricLimit::Exploding => rpc::MetricLimit::Exploding,
        MetricLimit::Series => rpc::MetricLimit::Series,
    };
    RefusedSeries { series, limit: limit.into(), label: refusal.label.map(u32::from) }
}

fn refusal_of(refused: &RefusedSeries) -> MetricRefusal {
    let limit = match refused.limit() {
        rpc::MetricLimit::Series => MetricLimit::Series,
        rpc::MetricLimit::Exploding => MetricLimit::Exploding,
    };
    MetricRefusal::new(limit, refused.label.and_then(|at| u8::try_from(at).ok()))
}

fn unknown_outcome() -> ReplicaError {
    ReplicaError::Unavailable("it gave an outcome unknown to this node".to_owned())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn over_the_wire(result: Result<ReplicaReport, ReplicaError>) -> StoreResponse {
        StoreResponse::decode(&*response_of(result).encode_to_vec()).unwrap()
    }

    #[test]
    fn a_refused_metric_travels_in_a_field_of_its_own() {
        let report = ReplicaReport {
            unknown: vec![0],
            over_limit: vec![1],
            over_quota: vec![2, 3],
            over_share: true,
            conflicts: vec![(4, 1_000)],
            refused: 5,
            metric_refusals: vec![
                (2, MetricRefusal::new(MetricLimit::Series, None)),
                (3, MetricRefusal::new(MetricLimit::Exploding, Some(0))),
            ],
        };
        let response = over_the_wire(Ok(report.clone()));
        assert_eq!(response.append.as_ref().unwrap().conflicts.len(), 1);
        assert_eq!(report_of(response), Ok(report));
    }

    #[test]
    fn only_a_response_that_says_so_counts_as_durable() {
        let durable = over_the_wire(Ok(ReplicaReport::default()));
        assert_eq!(report_of(durable), Ok(ReplicaReport::default()));
        let error = ReplicaError::Unavailable("this node holds no lease".to_owned());
        assert_eq!(report_of(over_the_wire(Err(error.clone()))), Err(error));
        let full = ReplicaError::TooManyTenants(Code::MaxTenants.tag("it has 3"));
        assert_eq!(report_of(over_the_wire(Err(full.clone()))), Err(full));
        assert_eq!(report_of(StoreResponse::default()), Err(unknown_outcome()));
    }

    #[test]
    fn ids_are_read_only_whole() {
        let ids = encode_ids(&[SeriesId(7)]);
        assert_eq!(decode_ids(&ids), Some(vec![SeriesId(7)]));
        assert_eq!(decode_ids(&ids[..15]), None);
    }
}
