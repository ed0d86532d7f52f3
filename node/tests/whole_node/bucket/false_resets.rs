//! Every reader learns that Thanos has downsampled a histogram across a reset.

use futures::TryStreamExt;
use prost::Message;
use proto::remote_read::{self, ReadHints, ReadRequest};
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{Aggr, LabelMatcher, SeriesRequest};

use super::adopted::{ADOPTED, adopt};
use super::*;

const METRIC: &str = "rpc_duration_seconds";
const WARNING: &str = "the rate of a native histogram may be far too high";
/// The ends of two half hours, in seconds: one with a false reset, and one before the real reset.
const ENDS: [(i64, bool); 2] = [(1_787_913_600, true), (1_787_792_400, false)];

fn half_an_hour(end_s: i64, parts: &[Aggr]) -> SeriesRequest {
    SeriesRequest {
        min_time: (end_s - 1_800) * 1000,
        max_time: end_s * 1000,
        matchers: vec![LabelMatcher { r#type: 0, name: "__name__".into(), value: METRIC.into() }],
        max_resolution_window: 300_000,
        aggregates: parts.iter().map(|part| i32::from(*part)).collect(),
        ..SeriesRequest::default()
    }
}

/// Whether the call gets a warning: as a message or, if it is strict, as its error.
async fn store_api_warns(node: &Node, request: SeriesRequest, warning: &str) -> bool {
    let address = node.thanos_address.expect("the StoreAPI is on");
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
    let mut client = StoreClient::new(channel.expect("a URL").connect_lazy());
    let is_strict = request.partial_response_disabled;
    let messages = match client.series(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            assert!(is_strict && status.message().contains(warning), "{status}");
            return true;
        }
    };
    let messages: Vec<_> = messages.try_collect().await.expect("all messages");
    let mut results = messages.into_iter().filter_map(|message| message.result);
    assert!(results.clone().any(|result| matches!(result, SeriesResult::Series(_))));
    results.any(|result| matches!(result, SeriesResult::Warning(it) if it.contains(warning)))
}

async fn remote_read_refuses(node: &Node, end_s: i64) -> bool {
    let matcher =
        remote_read::LabelMatcher { r#type: 0, name: "__name__".into(), value: METRIC.into() };
    let query = remote_read::Query {
        start_timestamp_ms: (end_s - 1_800) * 1000,
        end_timestamp_ms: end_s * 1000,
        matchers: vec![matcher],
        hints: Some(ReadHints { func: "rate".to_owned(), ..ReadHints::default() }),
    };
    let queries = vec![query.encode_to_vec().into()];
    let body = ReadRequest { queries, ..ReadRequest::default() }.encode_to_vec();
    let body = snap::raw::Encoder::new().compress_vec(&body).expect("a small body");
    let url = format!("http://{}/api/v1/read", node.http_address);
    let response = reqwest::Client::new().post(url).body(body).send().await.expect("a response");
    let is_refused = !response.status().is_success();
    assert_eq!(response.text().await.expect("a body").contains(WARNING), is_refused);
    is_refused
}

/// Whether each of two rules, one for each of [`ENDS`], shows the warning.
async fn rules_warn(node: &Node) -> Vec<bool> {
    let rules = ENDS.map(|(end_s, _)| {
        let expr = format!("histogram_count(increase({METRIC}[30m] @ {end_s}))");
        serde_json::json!({ "record": format!("until_{end_s}"), "expr": expr })
    });
    let group = serde_json::json!({ "name": "g", "interval": "5s", "rules": rules });
    let base = format!("http://{}", node.http_address);
    let request = reqwest::Client::new().post(format!("{base}/config/v1/rules/n"));
    let sent = request.header("X-Scope-OrgID", ADOPTED).body(group.to_string()).send().await;
    sent.expect("a response").error_for_status().expect("the group is accepted");
    let url = format!("{base}/api/v1/rules");
    let text = wait_for(&url, |text| text.contains("until_") && !text.contains("unknown")).await;
    let listed: Value = serde_json::from_str(&text).expect("JSON");
    let rules = listed["data"]["groups"][0]["rules"].as_array().expect("rules").iter();
    rules.map(|rule| rule["lastError"].as_str().is_some_and(|it| it.starts_with(WARNING))).collect()
}

/// Thanos' bucket with only its 5-minute blocks.
fn downsampled_bucket() -> Option<Directories> {
    let directories = copied("bucket", "tenant_id")?;
    for block in directories.uploaded().iter().map(|name| directories.bucket().join(name)) {
        let meta = std::fs::read(block.join(META_FILE)).expect("a meta file");
        let meta: Value = serde_json::from_slice(&meta).expect("JSON");
        if meta["thanos"]["downsample"]["resolution"] != 300_000 {
            std::fs::remove_dir_all(block).expect("the copy can be changed");
        }
    }
    Some(directories)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_api_remote_read_and_rules_tell_of_a_false_reset() {
    let Some(directories) = downsampled_bucket() else { return };
    let node = directories.start().await;
    adopt(&node).await;
    for (end_s, is_wrong) in ENDS {
        for partial_response_disabled in [false, true] {
            for (parts, warns) in [
                (&[Aggr::Counter][..], is_wrong),
                (&[Aggr::Count, Aggr::Sum, Aggr::Counter], is_wrong),
                (&[Aggr::Count, Aggr::Sum], false),
            ] {
                let request =
                    SeriesRequest { partial_response_disabled, ..half_an_hour(end_s, parts) };
                let found = store_api_warns(&node, request, WARNING).await;
                assert_eq!(found, warns, "{end_s} {parts:?}");
            }
        }
        assert_eq!(remote_read_refuses(&node, end_s).await, is_wrong);
    }
    assert_eq!(rules_warn(&node).await, ENDS.map(|(_, is_wrong)| is_wrong));
    node.stop(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_learns_that_it_gets_only_means() {
    let Some(directories) = downsampled_bucket() else { return };
    let node = directories.start().await;
    adopt(&node).await;
    for partial_response_disabled in [false, true] {
        let request =
            |parts| SeriesRequest { partial_response_disabled, ..half_an_hour(ENDS[1].0, parts) };
        for (parts, warns) in [
            (&[Aggr::Sum, Aggr::Counter][..], true),
            (&[Aggr::Min, Aggr::Max], true),
            (&[Aggr::Count, Aggr::Sum], false),
            (&[Aggr::Counter], false),
        ] {
            let without_replica_labels = vec!["prometheus_replica".to_owned()];
            let merged = SeriesRequest { without_replica_labels, ..request(parts) };
            let found = store_api_warns(&node, merged, "in place of the requested").await;
            assert_eq!(found, warns, "{parts:?}");
        }

        // Another cluster is strict if it reads through Thanos Query.
        let mut raw = SeriesRequest { max_resolution_window: 0, ..request(&[]) };
        let found = store_api_warns(&node, raw.clone(), "max_source_resolution").await;
        assert_eq!(found, !partial_response_disabled);
        let via = LabelMatcher { r#type: 1, name: "__granary_via__".into(), value: "b".into() };
        raw.matchers.push(via);
        assert!(store_api_warns(&node, raw, "only the mean of each downsampled window").await);
    }
    node.stop(Duration::from_secs(5)).await;
}
