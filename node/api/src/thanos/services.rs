//! The services `Info`, `Metadata`, `Exemplars` and `Status`.

use std::collections::{BTreeMap, BTreeSet};

use proto::labels::TEMPORALITY_LABEL;
use proto::thanos::info::InfoResponse;
use proto::thanos::info::info_server::Info;
use proto::thanos::info::{self, InfoRequest};
use proto::thanos::{
    self as pb, ExemplarsRequest, ExemplarsResponse, MetricMetadataRequest, MetricMetadataResponse,
    TsdbStatisticsRequest, TsdbStatisticsResponse, exemplars_response, metric_metadata_response,
    tsdb_statistics_response,
};
use proto::{Labels, Matcher, MetadataEntry};
use read::cardinality::{Cardinality, Count};
use read::names::Found;
use read::sources::TimeRange;
use read::sources::endpoints::{CLUSTER_KEY, TENANT_LABEL_KEY, VIA_LABEL};
use read::{Budget, EndpointReach, ReadError, SeriesExemplars, selectors_of};
use tonic::{Request, Response, Status};

use super::StoreApi;
use super::call::{Messages, compile, failed, limit_of, reach_of, respond, send};

/// Metric families in one message.
const MESSAGE_FAMILIES_MAX: usize = 1000;
/// Entries of each list of statistics: the default and the most, as in the HTTP API.
const STATISTICS: usize = 10;
const STATISTICS_MAX: usize = 10_000;

#[tonic::async_trait]
impl Info for StoreApi {
    /// Announces all times, and no labels but those of `--thanos.label`, also while the node is not
    /// ready: Thanos would leave out an endpoint that says otherwise, and not warn (ADR 0025).
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let TimeRange { start_ms: min_time, end_ms: max_time } = TimeRange::ALWAYS;
        let store = info::StoreInfo { min_time, max_time, supports_without_replica_labels: true };
        let labels = self.labels.clone().into_iter().map(|(name, value)| pb::Label { name, value });
        let label_set = pb::ZLabelSet { labels: labels.collect() };
        let mut response = Response::new(InfoResponse {
            label_sets: if self.labels.is_empty() { Vec::new() } else { vec![label_set] },
            // Of Thanos' components, this one answers for many stores.
            component_type: "query".to_owned(),
            store: Some(store),
            metric_metadata: Some(info::MetricMetadataInfo {}),
            exemplars: Some(info::ExemplarsInfo { min_time, max_time }),
            status: Some(info::StatusInfo {}),
        });
        let id = self.querier.endpoints.as_ref().map(|it| it.own_id()).unwrap_or_default();
        let tenant_label = &self.querier.parts.tenant_label;
        for (key, text) in [(CLUSTER_KEY, &id), (TENANT_LABEL_KEY, tenant_label)] {
            if let Ok(value) = text.parse() {
                response.metadata_mut().insert(key, value);
            }
        }
        Ok(response)
    }
}

#[tonic::async_trait]
impl pb::metadata_server::Metadata for StoreApi {
    type MetricMetadataStream = Messages<MetricMetadataResponse>;

    async fn metric_metadata(
        &self,
        request: Request<MetricMetadataRequest>,
    ) -> Result<Response<Self::MetricMetadataStream>, Status> {
        use metric_metadata_response::Result::{Metadata, Warning};
        let mut options =
            self.options(&request, request.get_ref().partial_response_strategy, false)?;
        options.reach = EndpointReach::NoQueriers;
        let omission = self.omission(&request, &options.scope);
        let MetricMetadataRequest { metric, limit, .. } = request.into_inner();
        let running = self.querier.admit(options).await.map_err(failed)?;
        let family = Some(metric.as_str()).filter(|name| !name.is_empty());
        let Found { items, warnings } = running.metadata(family).await.map_err(failed)?;
        let mut results: Vec<_> = warnings.iter().cloned().chain(omission).map(Warning).collect();
        let families = items.into_iter().take(limit_of(limit.into()));
        let mut families = families.map(|(name, entries)| (name, metas_of(entries))).peekable();
        while families.peek().is_some() {
            let metadata = families.by_ref().take(MESSAGE_FAMILIES_MAX).collect();
            results.push(Metadata(pb::MetricMetadata { metadata }));
        }
        let messages = results.into_iter().map(|one| MetricMetadataResponse { result: Some(one) });
        Ok(respond(send(messages.collect(), running.slot().clone()), &running))
    }
}

fn metas_of(entries: Vec<MetadataEntry>) -> pb::MetricMetadataEntry {
    let metas = entries.into_iter().map(|entry| pb::Meta {
        r#type: entry.metric_type.as_str().to_owned(),
        help: entry.help,
        unit: entry.unit,
    });
    pb::MetricMetadataEntry { metas: metas.collect() }
}

#[tonic::async_trait]
impl pb::exemplars_server::Exemplars for StoreApi {
    type ExemplarsStream = Messages<ExemplarsResponse>;

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<Self::ExemplarsStream>, Status> {
        use exemplars_response::Result::{Data, Warning};
        let mut options =
            self.options(&request, request.get_ref().partial_response_strategy, false)?;
        let ExemplarsRequest { query, start, end, .. } = request.into_inner();
        let via = query.split_once(VIA_LABEL).map(|(_, rest)| rest);
        if via.is_some_and(|rest| self.has_passed(rest)) {
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        }
        options.reach = reach_of(via.is_some());
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = running.compute(move || selectors_of(&query)).await.map_err(failed)?;
        let selectors = selectors.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let times = TimeRange { start_ms: start, end_ms: end };
        let Found { items, warnings } =
            running.exemplars(&selectors, times).await.map_err(failed)?;
        let budget = running.slot().budget.clone();
        let data = running.compute(move || {
            items.iter().map(|series| exemplar_data(series, &budget)).collect::<Result<Vec<_>, _>>()
        });
        let data = data.await.map_err(failed)?.map_err(failed)?;
        let results = warnings.iter().cloned().map(Warning).chain(data.into_iter().map(Data));
        let messages = results.map(|result| ExemplarsResponse { result: Some(result) });
        Ok(respond(send(messages.collect(), running.slot().clone()), &running))
    }
}

fn exemplar_data(series: &SeriesExemplars, budget: &Budget) -> Result<pb::ExemplarData, ReadError> {
    let mut exemplars = Vec::with_capacity(series.exemplars.len());
    for exemplar in &series.exemplars {
        let labels = Some(label_set(&exemplar.labels, budget)?);
        exemplars.push(pb::Exemplar { labels, value: exemplar.value, ts: exemplar.timestamp_ms });
    }
    Ok(pb::ExemplarData { series_labels: Some(label_set(&series.labels, budget)?), exemplars })
}

/// Leaves out the mark of deltas, as `Store.Series` does.
fn label_set(labels: &Labels, budget: &Budget) -> Result<pb::ZLabelSet, ReadError> {
    let bytes = labels.as_bytes().len() + labels.iter().count() * size_of::<pb::Label>();
    budget.take((size_of::<pb::Exemplar>() + bytes) as u64)?;
    let shown = labels.iter().filter(|(name, _)| *name != TEMPORALITY_LABEL);
    let shown = shown.map(|(name, value)| pb::Label { name: name.into(), value: value.into() });
    Ok(pb::ZLabelSet { labels: shown.collect() })
}

#[tonic::async_trait]
impl pb::status_server::Status for StoreApi {
    type TSDBStatisticsStream = Messages<TsdbStatisticsResponse>;

    async fn tsdb_statistics(
        &self,
        request: Request<TsdbStatisticsRequest>,
    ) -> Result<Response<Self::TSDBStatisticsStream>, Status> {
        use tsdb_statistics_response::Result::{Statistics, Warning};
        let options = self.options(&request, request.get_ref().partial_response_strategy, false)?;
        let omission = self.omission(&request, &options.scope);
        let TsdbStatisticsRequest { tenant, limit, matchers, .. } = request.into_inner();
        let limit = if limit > 0 { limit_of(limit.into()).min(STATISTICS_MAX) } else { STATISTICS };
        let tenant_label = &self.querier.parts.tenant_label;
        let running = self.querier.admit(options).await.map_err(failed)?;
        let mut matchers = compile(&running, matchers).await?;
        matchers.extend((!tenant.is_empty()).then(|| Matcher::equal(tenant_label, &tenant)));
        let mut statistics = BTreeMap::new();
        let mut warnings = BTreeSet::new();
        // The matchers are on the labels of a store, and here a store has only its tenant.
        if matchers.iter().all(|one| one.name() == tenant_label || one.matches_empty()) {
            matchers.retain(|one| one.name() == tenant_label);
            let found = running.cardinality_matching(&matchers, limit).await.map_err(failed)?;
            // Thanos adds up the entries of all tenants, so one entry may stand for many.
            statistics.extend((found.items.series > 0).then(|| (tenant, entry_of(found.items))));
            warnings = found.warnings;
        }
        let found = Statistics(pb::TsdbStatistics { statistics });
        let results = warnings.iter().cloned().chain(omission).map(Warning).chain([found]);
        let messages = results.map(|result| TsdbStatisticsResponse { result: Some(result) });
        Ok(respond(send(messages.collect(), running.slot().clone()), &running))
    }
}

fn entry_of(found: Cardinality) -> pb::TsdbStatisticsEntry {
    pb::TsdbStatisticsEntry {
        head_statistics: Some(pb::HeadStatistics {
            num_series: found.series,
            num_label_pairs: found.pairs.cast_signed(),
            chunk_count: found.chunks.cast_signed(),
            min_time: found.times.map_or(i64::MAX, |times| times.start_ms),
            max_time: found.times.map_or(i64::MIN, |times| times.end_ms),
        }),
        series_count_by_metric_name: list_of(found.series_by_metric),
        label_value_count_by_label_name: list_of(found.values_by_name),
        memory_in_bytes_by_label_name: list_of(found.bytes_by_name),
        series_count_by_label_value_pair: list_of(found.series_by_pair),
    }
}

fn list_of(counts: Vec<Count>) -> Vec<pb::Statistic> {
    counts.into_iter().map(|(name, value)| pb::Statistic { name, value }).collect()
}
