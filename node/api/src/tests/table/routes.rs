//! The columns of the table: each way to read, with the request that its client sends.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use actix_web::test::{TestRequest, call_service, init_service, read_body};
use actix_web::{App, HttpMessage, web};
use env::server::access::Access;
use futures::TryStreamExt;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use proto::remote_read::{self, ReadRequest};
use proto::thanos::SeriesRequest;
use proto::thanos::exemplars_server::Exemplars;
use proto::thanos::store_server::Store;
use proto::thanos::{self, PartialResponseStrategy};
use query::{QueryResult, QueryTimes};
use read::context::notices::{NoticeEffect, ReaderKind};
use read::context::scope::op_number;
use read::context::{Found, TimeRange};
use read::evaluation::RunningQuery;
use read::evaluation::rule_queries::RuleBatch;
use read::selectors_of;
use tenants::label_policy::Restriction;
use tenants::users::{Caller, Tenants};

use super::conditions::{NOW_MS, TableNode};
use crate::query_api::remote_read::CAVEATS_HEADER;
use crate::query_api::{QueryApi, configure};
use crate::thanos::StoreApi;

const START_MS: i64 = NOW_MS - 300_000;

listed! {
    /// A way to read series.
    Route {
        Instant,
        Range,
        /// With `partial_response=true`.
        Partial,
        GrafanaRule,
        Rule,
        Backfill,
        Export,
        RemoteRead,
        Federation,
        StoreSeries,
        StrictStoreSeries,
        Series,
        LabelNames,
        LabelValues,
        Exemplars,
        StoreLabelNames,
        StoreLabelValues,
        StoreExemplars,
        /// That of a deletion.
        Preview,
    }
}

/// A Grafana rule whose data source sets `partial_response=true`.
pub(super) async fn partial_grafana_rule(node: &TableNode) -> Outcome {
    let selector = utf8_percent_encode(node.selector, NON_ALPHANUMERIC);
    let request = get(&format!("/api/v1/query?query={selector}&partial_response=true"));
    send(node, request.insert_header(("FromAlert", "true"))).await
}

/// A successful response. `data` has its label names and values as plain text.
#[derive(Default)]
pub(super) struct Received {
    pub data: String,
    pub has_warning: bool,
    pub has_info: bool,
}

type Outcome = Result<Received, String>;

impl Route {
    pub(super) fn reader(self) -> ReaderKind {
        match self {
            Route::Instant | Route::Range | Route::Partial | Route::Exemplars => ReaderKind::Query,
            Route::Series | Route::LabelNames | Route::LabelValues => ReaderKind::Query,
            Route::GrafanaRule => ReaderKind::Unattended,
            Route::Rule => ReaderKind::Rule,
            Route::Backfill => ReaderKind::Backfill,
            Route::Export => ReaderKind::Export,
            Route::RemoteRead => ReaderKind::RemoteRead,
            Route::Federation => ReaderKind::Federation,
            Route::Preview => ReaderKind::Maintenance,
            Route::StoreSeries | Route::StoreExemplars => ReaderKind::StoreApi,
            Route::StoreLabelNames | Route::StoreLabelValues => ReaderKind::StoreApi,
            Route::StrictStoreSeries => ReaderKind::StrictStoreApi,
        }
    }

    pub(super) async fn read(self, node: &TableNode) -> Outcome {
        let selector = utf8_percent_encode(node.selector, NON_ALPHANUMERIC);
        let now = NOW_MS / 1000;
        let query = format!("/api/v1/query?query={selector}");
        let range = format!("/api/v1/query_range?query={selector}&start={now}&end={now}&step=1");
        let export = "export=true&tenant=a&tenant_label=false&count_as_read=false";
        let request = match self {
            Route::Instant => get(&query),
            Route::Range => get(&range),
            Route::Partial => get(&format!("{query}&partial_response=true")),
            Route::GrafanaRule => get(&query).insert_header(("FromAlert", "true")),
            Route::Rule => return rule(node).await,
            Route::Backfill => return backfill(node).await,
            Route::Export => remote_read(node, &format!("/api/v1/read?{export}")),
            Route::RemoteRead => remote_read(node, "/api/v1/read"),
            Route::Federation => get(&format!("/federate?match[]={selector}")),
            Route::StoreSeries => return store_series(node, PartialResponseStrategy::Warn).await,
            Route::StrictStoreSeries => {
                return store_series(node, PartialResponseStrategy::Abort).await;
            }
            Route::Series => get(&format!("/api/v1/series?match[]={selector}")),
            Route::LabelNames => get(&format!("/api/v1/labels?match[]={selector}")),
            Route::LabelValues | Route::StoreLabelValues => return self.values(node).await,
            Route::Exemplars => get(&format!("/api/v1/query_exemplars?query={selector}")),
            Route::StoreLabelNames => return store_label_names(node).await,
            Route::Preview => return preview(node).await,
            Route::StoreExemplars => return store_exemplars(node).await,
        };
        send(node, request).await
    }

    /// The metric names, and the name of the node's other label if that has the sent value.
    async fn values(self, node: &TableNode) -> Outcome {
        let mut received = self.values_of(node, "__name__").await?;
        if let Some(label) = node.label
            && self.values_of(node, label).await?.data.contains("c1")
        {
            received.data.push_str(label);
        }
        Ok(received)
    }

    async fn values_of(self, node: &TableNode, label: &str) -> Outcome {
        if self == Route::StoreLabelValues {
            return store_label_values(node, label).await;
        }
        let selector = utf8_percent_encode(node.selector, NON_ALPHANUMERIC);
        send(node, get(&format!("/api/v1/label/{label}/values?match[]={selector}"))).await
    }
}

/// That of a user who may read tenant `a`.
fn access(node: &TableNode) -> Access {
    let tenants = Tenants::Some(TableNode::scope().named().cloned().collect());
    let restriction = Restriction { own: node.policy.clone().map(Arc::new), sent: None };
    Access::of(Caller { tenants, ..Caller::anyone() }, restriction)
}

/// The operator, name and value of each matcher of the node's selector.
fn matchers(node: &TableNode) -> impl Iterator<Item = (i32, String, String)> {
    let all = selectors_of(node.selector).unwrap().remove(0).into_iter();
    all.map(|it| (op_number(it.op()) as i32, it.name().to_owned(), it.value().to_owned()))
}

fn get(uri: &str) -> TestRequest {
    TestRequest::get().uri(uri)
}

fn remote_read(node: &TableNode, uri: &str) -> TestRequest {
    let each = matchers(node).map(|(r#type, name, value)| remote_read::LabelMatcher {
        r#type,
        name,
        value,
    });
    let query = remote_read::Query {
        start_timestamp_ms: START_MS,
        end_timestamp_ms: NOW_MS,
        matchers: each.collect(),
        hints: None,
    };
    let request = ReadRequest {
        queries: vec![query.encode_to_vec().into()],
        accepted_response_types: vec![1],
    };
    let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).unwrap();
    TestRequest::post().uri(uri).set_payload(body)
}

async fn send(node: &TableNode, request: TestRequest) -> Outcome {
    let api = web::Data::new(QueryApi::over(node.querier.clone()));
    let app = init_service(App::new().app_data(api).configure(configure)).await;
    let request = request.to_request();
    request.extensions_mut().insert(access(node).caller);
    request.extensions_mut().insert(access(node));
    let response = call_service(&app, request).await;
    let status = response.status().as_u16();
    let has_caveat = response.headers().get_all(CAVEATS_HEADER).any(|value| !value.is_empty());
    let body = String::from_utf8_lossy(&read_body(response).await).into_owned();
    assert!([200, 422, 503].contains(&status), "{status}: {body}");
    match serde_json::from_str::<serde_json::Value>(&body) {
        _ if status != 200 => Err(body),
        Ok(json) => Ok(Received {
            data: json["data"].to_string(),
            has_warning: json.get("warnings").is_some(),
            has_info: json.get("infos").is_some(),
        }),
        Err(_) => Ok(Received { data: body, has_warning: has_caveat, has_info: false }),
    }
}

/// The ruler's first attempt accepts no partial response.
async fn admit(node: &TableNode, reader: ReaderKind) -> RunningQuery<'_> {
    let mut options = node.querier.options(TableNode::scope());
    options.reader = reader;
    options.partial_response = reader == ReaderKind::Maintenance;
    options.policy = node.policy.clone();
    node.querier.admit(options).await.unwrap()
}

async fn preview(node: &TableNode) -> Outcome {
    let running = admit(node, ReaderKind::Maintenance).await;
    let found = running.label_sets(&selectors_of(node.selector).unwrap(), TimeRange::ALWAYS).await;
    let Found { items, warnings } = found.map_err(|error| error.to_string())?;
    let data = items.iter().map(ToString::to_string).collect();
    Ok(Received { data, has_warning: !warnings.is_empty(), has_info: false })
}

fn labels_of(result: &QueryResult) -> String {
    format!("{:?}", Vec::from_iter(result.series().map(|series| series.labels)))
}

async fn rule(node: &TableNode) -> Outcome {
    let batch = RuleBatch {
        group: String::new(),
        texts: vec![node.selector.to_owned()],
        watched: Vec::new(),
        time_ms: NOW_MS,
        wait_ms: 0,
        own: Arc::default(),
        parsed: Arc::default(),
        encode: |result, _| labels_of(&result),
    };
    let running = admit(node, ReaderKind::Rule).await;
    let reply = running.evaluate_batch(batch).await.remove(0);
    let (data, _) = reply.found.map_err(|error| error.to_string())?;
    Ok(Received { data, has_warning: reply.notice.is_some(), has_info: false })
}

/// A warning stops the command, unless it has `--allow-missing-data`.
async fn backfill(node: &TableNode) -> Outcome {
    let running = admit(node, ReaderKind::Backfill).await;
    let slot = running.slot().clone();
    let times = QueryTimes::Range { start_ms: NOW_MS, end_ms: NOW_MS, step_ms: 1 };
    let evaluated = running.evaluate_as_rule(node.selector.to_owned(), times, |it| labels_of(&it));
    let data = evaluated.await.map_err(|error| error.to_string())?;
    let has_warning =
        slot.notices().with(NoticeEffect::Warn, ReaderKind::Backfill).next().is_some();
    Ok(Received { data, has_warning, has_info: false })
}

fn store(node: &TableNode) -> StoreApi {
    StoreApi { querier: node.querier.clone(), labels: BTreeMap::new() }
}

fn call<T>(node: &TableNode, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.extensions_mut().insert(access(node));
    request
}

fn store_matchers(node: &TableNode) -> Vec<thanos::LabelMatcher> {
    let all = matchers(node);
    all.map(|(r#type, name, value)| thanos::LabelMatcher { r#type, name, value }).collect()
}

/// Sorts the messages of a stream into data and warnings.
fn of_messages(messages: Result<Vec<impl Debug>, tonic::Status>) -> Outcome {
    let mut received = Received::default();
    for message in messages.map_err(|status| status.to_string())? {
        match format!("{message:?}") {
            text if text.contains("Some(Warning(") => received.has_warning = true,
            text => received.data.push_str(&text),
        }
    }
    Ok(received)
}

async fn store_series(node: &TableNode, strategy: PartialResponseStrategy) -> Outcome {
    let request = SeriesRequest {
        min_time: START_MS,
        max_time: NOW_MS,
        matchers: store_matchers(node),
        partial_response_strategy: strategy.into(),
        without_replica_labels: vec!["prometheus_replica".to_owned()],
        ..SeriesRequest::default()
    };
    let api = store(node);
    let all = async { api.series(call(node, request)).await?.into_inner().try_collect().await };
    of_messages(all.await)
}

async fn store_exemplars(node: &TableNode) -> Outcome {
    let query = node.selector.to_owned();
    let request = thanos::ExemplarsRequest { query, end: NOW_MS, ..Default::default() };
    let api = store(node);
    let all = async { api.exemplars(call(node, request)).await?.into_inner().try_collect().await };
    of_messages(all.await)
}

async fn store_label_names(node: &TableNode) -> Outcome {
    let matchers = store_matchers(node);
    let request = thanos::LabelNamesRequest { matchers, end: NOW_MS, ..Default::default() };
    let response = store(node).label_names(call(node, request)).await;
    let found = response.map_err(|status| status.to_string())?.into_inner();
    let has_warning = !found.warnings.is_empty();
    Ok(Received { data: found.names.join(" "), has_warning, has_info: false })
}

async fn store_label_values(node: &TableNode, label: &str) -> Outcome {
    let request = thanos::LabelValuesRequest {
        label: label.to_owned(),
        matchers: store_matchers(node),
        end: NOW_MS,
        ..Default::default()
    };
    let response = store(node).label_values(call(node, request)).await;
    let found = response.map_err(|status| status.to_string())?.into_inner();
    let has_warning = !found.warnings.is_empty();
    Ok(Received { data: found.values.join(" "), has_warning, has_info: false })
}
