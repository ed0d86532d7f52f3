//! Tests of the page and of the turns for logging.

use super::*;

#[tokio::test(start_paused = true)]
async fn each_kind_of_event_is_logged_once_a_minute() {
    let metrics = Metrics::default();
    assert_eq!(["a", "a", "b"].map(|event| metrics.take_log_turn(event)), [true, false, true]);
    tokio::time::advance(LOG_INTERVAL).await;
    assert_eq!(["a", "a"].map(|event| metrics.take_log_turn(event)), [true, false]);
}

#[test]
fn the_page_shows_what_was_counted() {
    let metrics = Metrics::default();
    metrics.count_request("receive", 200);
    metrics.count_copy(false);
    let page = metrics.page().unwrap();
    assert!(page.contains("granary_http_requests_total{handler=\"receive\",code=\"200\"} 1"));
    assert!(page.contains("granary_receive_replications_total{result=\"unavailable\"} 1"));
}
