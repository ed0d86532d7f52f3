//! The service `Store`: series, label names and label values.

use std::collections::BTreeSet;

use proto::Matcher;
use proto::labels::TEMPORALITY_LABEL;
use proto::read_request::RequestError;
use proto::thanos::SeriesRequest;
use proto::thanos::label_matcher::Type;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::store_server::Store;
use proto::thanos::{
    LabelMatcher, LabelNamesRequest, LabelNamesResponse, LabelValuesRequest, LabelValuesResponse,
    SeriesResponse,
};
use read::RunningQuery;
use read::export::ExportRequest;
use read::names::Found;
use read::sources::TimeRange;
use read::sources::endpoints::VIA_LABEL;
use tonic::{Request, Response, Status};

use super::StoreApi;
use super::call::{
    Messages, compile, failed, limit_of, reach_of, refused, replica_labels, respond, send,
};
use super::series::SeriesWriter;

impl StoreApi {
    /// Thanos may match on a label that this store announces, but no series has such a label.
    async fn selector(
        &self,
        running: &RunningQuery<'_>,
        sent: Vec<LabelMatcher>,
    ) -> Result<Vec<Matcher>, Status> {
        let is_for_thanos = !is_for_granary(&sent);
        let mut matchers = compile(running, sent).await?;
        matchers.retain(|matcher| {
            !is_for_thanos
                || !self.labels.get(matcher.name()).is_some_and(|value| matcher.matches(value))
        });
        Ok(matchers)
    }
}

#[tonic::async_trait]
impl Store for StoreApi {
    type SeriesStream = Messages<SeriesResponse>;

    async fn series(
        &self,
        request: Request<SeriesRequest>,
    ) -> Result<Response<Self::SeriesStream>, Status> {
        let sent = request.get_ref();
        let mut options =
            self.options(&request, sent.partial_response_strategy, sent.partial_response_disabled)?;
        let mut request = request.into_inner();
        if request.shard_info.is_some() {
            // For a store that does not shard, Thanos removes the series of other shards itself,
            // but it does not look into batches.
            request.response_batch_size = 0;
        }
        if request.matchers.is_empty() {
            return Err(refused(RequestError::NoMatchers));
        }
        if self.is_loop(&request.matchers) {
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        }
        options.reach = reach_of(is_for_granary(&request.matchers));
        options.replica_labels = replica_labels(&request.without_replica_labels)?;
        options.resolution_max_ms = request.max_resolution_window.max(0);
        let hides_tenant = options.replica_labels.contains(&self.querier.parts.tenant_label);
        let writer = SeriesWriter::of(&request);
        let is_for_granary = is_for_granary(&request.matchers);
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.min_time, end_ms: request.max_time };
        let wanted = ExportRequest {
            aggregate: writer.aggregate(),
            labels_only: request.skip_chunks,
            hides_tenant,
            keeps_deltas: is_for_granary,
            is_for_cluster: is_for_granary,
            takes_counters: writer.takes_counters(),
            mixes_aggregates: writer.mixes_aggregates(),
            ..ExportRequest::new(selectors, times)
        };
        let written = running.export(wanted, move |export| writer.write(export));
        let Found { items: series, mut warnings } = written.await.map_err(failed)?;
        if journal::planted!("store-api-without-warning") {
            warnings.clear();
        }
        // Warnings go first: a client with a limit may not read to the end.
        let results = warnings.into_iter().map(SeriesResult::Warning).chain(series);
        let messages = results.map(|result| SeriesResponse { result: Some(result) }).collect();
        Ok(respond(send(messages, running.slot().clone()), &running))
    }

    async fn label_names(
        &self,
        request: Request<LabelNamesRequest>,
    ) -> Result<Response<LabelNamesResponse>, Status> {
        let sent = request.get_ref();
        let mut options =
            self.options(&request, sent.partial_response_strategy, sent.partial_response_disabled)?;
        let mut request = request.into_inner();
        request.matchers.extend(take_via(&mut request.without_replica_labels));
        options.reach = reach_of(is_for_granary(&request.matchers));
        let hidden = hidden_labels(&request.without_replica_labels, &request.matchers)?;
        if request.start > request.end || self.is_loop(&request.matchers) {
            return Ok(Response::new(LabelNamesResponse::default()));
        }
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.start, end_ms: request.end };
        let mut found = running.label_names(&selectors, times).await.map_err(failed)?;
        found.items.retain(|name| !hidden.contains(name));
        let names = first(found.items, request.limit);
        let warnings = found.warnings.into_iter().collect();
        Ok(respond(LabelNamesResponse { names, warnings }, &running))
    }

    async fn label_values(
        &self,
        request: Request<LabelValuesRequest>,
    ) -> Result<Response<LabelValuesResponse>, Status> {
        let sent = request.get_ref();
        let mut options =
            self.options(&request, sent.partial_response_strategy, sent.partial_response_disabled)?;
        let mut request = request.into_inner();
        request.matchers.extend(take_via(&mut request.without_replica_labels));
        options.reach = reach_of(is_for_granary(&request.matchers));
        let hidden = hidden_labels(&request.without_replica_labels, &request.matchers)?;
        if request.label.is_empty() {
            return Err(Status::invalid_argument("the name of the label is empty"));
        }
        let is_empty = request.start > request.end || self.is_loop(&request.matchers);
        if is_empty || hidden.contains(&request.label) {
            return Ok(Response::new(LabelValuesResponse::default()));
        }
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.start, end_ms: request.end };
        let found = running.label_values(&request.label, &selectors, times).await;
        let found = found.map_err(failed)?;
        let values = first(found.items, request.limit);
        let warnings = found.warnings.into_iter().collect();
        Ok(respond(LabelValuesResponse { values, warnings }, &running))
    }
}

/// The clusters that a call for labels has passed, as the matchers that other calls have.
fn take_via(replica_labels: &mut Vec<String>) -> Vec<LabelMatcher> {
    let passed = replica_labels.extract_if(.., |name| name.starts_with(VIA_LABEL));
    let matchers = passed.map(|name| LabelMatcher {
        r#type: Type::Neq.into(),
        name: VIA_LABEL.to_owned(),
        value: name[VIA_LABEL.len()..].to_owned(),
    });
    matchers.collect()
}

/// Whether the call began in another granary cluster, which knows deltas.
fn is_for_granary(matchers: &[LabelMatcher]) -> bool {
    matchers.iter().any(|matcher| matcher.name == VIA_LABEL)
}

/// The labels that series do not show.
fn hidden_labels(sent: &[String], matchers: &[LabelMatcher]) -> Result<Vec<String>, Status> {
    let mut hidden = replica_labels(sent)?;
    hidden.extend((!is_for_granary(matchers)).then(|| TEMPORALITY_LABEL.to_owned()));
    Ok(hidden)
}

fn first(texts: BTreeSet<String>, limit: i64) -> Vec<String> {
    texts.into_iter().take(limit_of(limit)).collect()
}
