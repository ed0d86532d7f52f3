//! The service `Store`: series, label names and label values.

use std::collections::BTreeSet;

use proto::Matcher;
use proto::labels::TEMPORALITY_LABEL;
use proto::read_request::RequestError;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::{
    LabelMatcher, LabelNamesRequest, LabelNamesResponse, LabelValuesRequest, LabelValuesResponse,
    SeriesResponse,
};
use tonic::{Request, Response, Status};

use super::StoreApi;
use super::call::{Messages, compile, failed, limit_of, refused, replica_labels, respond, send};
use super::rpc::SeriesRequest;
use super::rpc::store_server::Store;
use super::series::SeriesWriter;
use crate::read::RunningQuery;
use crate::read::export::ExportRequest;
use crate::read::names::Found;
use crate::read::sources::TimeRange;

impl StoreApi {
    /// Thanos may match on a label that this store announces, but no series has such a label.
    async fn selector(
        &self,
        running: &RunningQuery<'_>,
        sent: Vec<LabelMatcher>,
    ) -> Result<Vec<Matcher>, Status> {
        let mut matchers = compile(running, sent).await?;
        matchers.retain(|matcher| {
            !self.labels.get(matcher.name()).is_some_and(|value| matcher.matches(value))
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
        let mut options = self.options(&request, request.get_ref().partial_response_strategy)?;
        let mut request = request.into_inner();
        if request.shard_info.is_some() {
            // For a store that does not shard, Thanos removes the series of other shards itself,
            // but it does not look into batches.
            request.response_batch_size = 0;
        }
        if request.matchers.is_empty() {
            return Err(refused(RequestError::NoMatchers));
        }
        options.partial_response &= !request.partial_response_disabled;
        options.replica_labels = replica_labels(&request.without_replica_labels)?;
        options.resolution_max_ms = request.max_resolution_window.max(0);
        // Under ABORT, Thanos makes an error of any warning.
        let takes_notes = options.partial_response && !request.skip_chunks;
        let hides_tenant = options.replica_labels.contains(&self.querier.parts.tenant_label);
        let writer = SeriesWriter::of(&request);
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.min_time, end_ms: request.max_time };
        let wanted = ExportRequest {
            aggregate: writer.aggregate(),
            labels_only: request.skip_chunks,
            hides_tenant,
            ..ExportRequest::new(selectors, times)
        };
        let written = running.export(wanted, move |export| {
            Ok((writer.write(export)?, export.coarser.clone().filter(|_| takes_notes)))
        });
        let Found { items: (series, note), mut warnings } = written.await.map_err(failed)?;
        if journal::planted!("store-api-without-warning") {
            warnings.clear();
        }
        // Warnings go first: a client with a limit may not read to the end.
        let results = warnings.iter().cloned().chain(note).map(SeriesResult::Warning).chain(series);
        let messages = results.map(|result| SeriesResponse { result: Some(result) }).collect();
        Ok(respond(send(messages, running.slot().clone()), &warnings))
    }

    async fn label_names(
        &self,
        request: Request<LabelNamesRequest>,
    ) -> Result<Response<LabelNamesResponse>, Status> {
        let mut options = self.options(&request, request.get_ref().partial_response_strategy)?;
        let request = request.into_inner();
        options.partial_response &= !request.partial_response_disabled;
        let hidden = replica_labels(&request.without_replica_labels)?;
        if request.start > request.end {
            return Ok(Response::new(LabelNamesResponse::default()));
        }
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.start, end_ms: request.end };
        let mut found = running.label_names(&selectors, times).await.map_err(failed)?;
        found.items.retain(|name| !is_hidden(name, &hidden));
        let names = first(found.items, request.limit);
        let warnings = found.warnings.iter().cloned().collect();
        Ok(respond(LabelNamesResponse { names, warnings }, &found.warnings))
    }

    async fn label_values(
        &self,
        request: Request<LabelValuesRequest>,
    ) -> Result<Response<LabelValuesResponse>, Status> {
        let mut options = self.options(&request, request.get_ref().partial_response_strategy)?;
        let request = request.into_inner();
        options.partial_response &= !request.partial_response_disabled;
        let hidden = replica_labels(&request.without_replica_labels)?;
        if request.label.is_empty() {
            return Err(Status::invalid_argument("the name of the label is empty"));
        }
        if request.start > request.end || is_hidden(&request.label, &hidden) {
            return Ok(Response::new(LabelValuesResponse::default()));
        }
        let running = self.querier.admit(options).await.map_err(failed)?;
        let selectors = vec![self.selector(&running, request.matchers).await?];
        let times = TimeRange { start_ms: request.start, end_ms: request.end };
        let found = running.label_values(&request.label, &selectors, times).await;
        let found = found.map_err(failed)?;
        let values = first(found.items, request.limit);
        let warnings = found.warnings.iter().cloned().collect();
        Ok(respond(LabelValuesResponse { values, warnings }, &found.warnings))
    }
}

/// Whether series do not show the label.
fn is_hidden(name: &str, replica_labels: &[String]) -> bool {
    name == TEMPORALITY_LABEL || replica_labels.iter().any(|label| label == name)
}

fn first(texts: BTreeSet<String>, limit: i64) -> Vec<String> {
    texts.into_iter().take(limit_of(limit)).collect()
}
