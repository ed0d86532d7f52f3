//! The automatic resolution over blocks that Thanos has downsampled.

use super::*;

/// The points of a query over eleven days, with a step that allows the resolution of an hour.
async fn points(node: &Node, query: &str, start: &str, resolution: &str) -> Vec<Value> {
    let parameters = [
        ("query", query),
        ("start", start),
        ("end", "2026-09-08T00:30:00Z"),
        ("step", "6h"),
        ("max_source_resolution", resolution),
    ];
    let base = format!("http://{}/api/v1/query_range", node.http_address);
    let url = reqwest::Url::parse_with_params(&base, parameters).expect("a URL");
    let text = wait_for(url.as_str(), |text| {
        text.contains("\"success\"") && !text.contains("\"warnings\"")
    });
    let answer: Value = serde_json::from_str(&text.await).expect("an answer is JSON");
    answer["data"]["result"][0]["values"].as_array().cloned().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_automatic_resolution_empties_no_range() {
    let Some(directories) = copied("bucket", "prometheus") else { return };
    let node = directories.start().await;
    assert_eq!(value_of(&node, "sum(up{prometheus=\"eu\"})", 1_787_860_800).await, "3");
    let up = r#"up{prometheus="eu",instance="10.0.0.1:9100"}"#;
    for start in ["2026-08-28T00:00:00Z", "2026-08-28T00:30:00Z"] {
        for query in [
            format!("max_over_time({up}[5m])"),
            format!("max_over_time({up}[20m])"),
            format!("count_over_time({up}[5m])"),
            format!("last_over_time({up}[2m])"),
        ] {
            let raw = points(&node, &query, start, "0s").await;
            assert_eq!(raw.len(), 45, "{query} from {start}");
            assert_eq!(points(&node, &query, start, "auto").await, raw, "{query} from {start}");
        }
    }
    node.stop(Duration::from_secs(5)).await;
}
