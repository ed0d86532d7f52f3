//! A shorter retention waits, and says so, until an operator confirms it.

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

async fn apply(node: &Node, parameters: &str) -> u16 {
    let url = format!("http://{}/api/v1/granary/retention/apply?{parameters}", node.http_address);
    reqwest::Client::new().post(url).send().await.expect("a response").status().as_u16()
}

async fn wait_page(node: &Node, path: &str, wanted: &str) -> String {
    wait_for(&format!("http://{}/{path}", node.http_address), |text| text.contains(wanted)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmation_ends_the_wait_of_one_shorter_retention_on_the_disk() {
    let directories = Directories::new("tenant_id");
    for (number, days) in [(1, 40), (2, 20), (3, 5), (4, 0)] {
        write_at(&directories.disk(), number, now_ms() - days * 86_400_000 - 3_600_000);
    }
    let node = directories.start_on(BucketConfig::Absent, 30 * DAY).await;
    wait_page(&node, "metrics", "\ngranary_blocks_local 3\n").await;
    node.stop(Duration::from_secs(5)).await;

    let node = directories.start_on(BucketConfig::Absent, 10 * DAY).await;
    wait_page(&node, "api/v1/granary/status", "from 30d to 10d, which deletes 1 blocks").await;
    let metrics = wait_page(&node, "metrics", "granary_blocks_shortened_retention_bytes").await;
    assert!(!metrics.contains("granary_blocks_shortened_retention_bytes 0"));
    for (parameters, status) in [("dryrun=true", 400), ("checksum=0", 409), ("", 200)] {
        assert_eq!(apply(&node, parameters).await, status, "{parameters}");
    }
    wait_page(&node, "metrics", "\ngranary_blocks_local 2\n").await;
    node.stop(Duration::from_secs(5)).await;

    let node = directories.start_on(BucketConfig::Absent, DAY).await;
    let record = directories.folder.path().join("data/retention.json");
    wait_for(&format!("http://{}/api/v1/granary/status", node.http_address), |text| {
        let waits = std::fs::read_to_string(&record).is_ok_and(|it| it.contains("[86400000,"));
        waits && text.contains("from 10d to 1d")
    })
    .await;
    assert_eq!(blocks_in(&directories.disk()), names(&[3, 4]));
    node.stop(Duration::from_secs(5)).await;
}
