//! Tests of the page and of the turns for logging.

use super::pairs::PairCounts;
use super::*;
use crate::write::replica::ReplicaError;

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
    metrics.count_replication(&Err(ReplicaError("x".into())));
    let page = metrics.page().unwrap();
    assert!(page.contains("granary_http_requests_total{handler=\"receive\",code=\"200\"} 1"));
    assert!(page.contains("granary_receive_replications_total{result=\"unavailable\"} 1"));
}

#[test]
fn the_pairs_of_other_tenants_add_up_but_their_switches_do_not() {
    let metrics = Metrics::default();
    metrics.set_pairs((0..TENANTS_MAX + 3).map(|number| {
        let tenant = TenantName::new(&number.to_string()).unwrap();
        PairCounts { tenant, pairs: 2, differing_servers: 1, switches_max: 2 }
    }));
    let page = metrics.page().unwrap();
    assert!(page.contains("granary_tenant_pairs{tenant=\"<other>\"} 6\n"));
    assert!(page.contains("granary_tenant_pair_recent_switches{tenant=\"<other>\"} 2\n"));
    metrics.set_pairs([].into_iter());
    assert!(!metrics.page().unwrap().contains("granary_tenant_pairs{"));
}
