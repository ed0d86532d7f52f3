//! Batches over a replica in memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use config::QueryConfig;
use env::SystemClock;
use journal::Blocking;

use super::*;
use crate::context::{Admission, TenantScope};
use crate::evaluation::{Querier, QueryParts};
use crate::fakes::{FakeReplica, sources};

const BYTES_MAX: u64 = 8 << 20;
const TIME_MS: i64 = 100_000;

/// The number of series or the error of each reply, and how often the pool was used.
async fn replies(texts: &[&str]) -> (Vec<Result<usize, String>>, usize) {
    replies_with(texts, Arc::default(), BYTES_MAX, false).await
}

async fn replies_with(
    texts: &[&str],
    parsed: Arc<ParsedQueries>,
    bytes_max: u64,
    is_split: bool,
) -> (Vec<Result<usize, String>>, usize) {
    let trips = Arc::new(AtomicUsize::new(0));
    let counter = trips.clone();
    let blocking = Blocking::new(move |work| {
        counter.fetch_add(1, Ordering::Relaxed);
        work();
    });
    let querier = querier(blocking, bytes_max);
    let querier = if is_split { querier.splitting_all() } else { querier };
    let replies = evaluate(&querier, texts, parsed).await.into_iter();
    let found = replies.map(|reply| reply.found.map(|it| it.0).map_err(|error| error.to_string()));
    (found.collect(), trips.load(Ordering::Relaxed))
}

fn querier(blocking: Blocking, bytes_max: u64) -> Querier {
    let mut replica = FakeReplica { blocking: Some(blocking.clone()), ..FakeReplica::default() };
    replica.add("a", &[("__name__", "punctual")], &[(90_000, 1.0), (100_000, 1.0)]);
    replica.add("a", &[("__name__", "late")], &[(70_000, 1.0), (80_000, 1.0)]);
    for sent in ["a", "c1", "c2"] {
        replica.add("a", &[("__name__", "sent"), ("t", sent)], &[(TIME_MS, 60.0)]);
    }
    for id in 0..2_000 {
        replica.add("a", &[("__name__", "many"), ("id", &id.to_string())], &[(TIME_MS, 1.0)]);
    }
    for (container, last_ms) in [("a", 100_000), ("m", 50_000), ("z", 100_000)] {
        let samples = Vec::from_iter((0..=last_ms).step_by(10_000).map(|time_ms| (time_ms, 1.0)));
        let instance = if container == "a" { "other" } else { "i" };
        replica.add(
            "a",
            &[("__name__", "ended"), ("c", container), ("instance", instance)],
            &samples,
        );
    }
    Querier::new(QueryParts {
        sources: sources(1, 1, vec![(1, replica)]),
        clock: Arc::new(SystemClock),
        blocking,
        tenant_label: "t".to_owned(),
        tenant_header: String::new(),
        settings: QueryConfig {
            bytes_max,
            samples_max: 1_000_000,
            timeout: Duration::from_secs(60),
            lookback: Duration::from_secs(300),
            ..QueryConfig::default()
        },
        admission: Admission::of_queries(1, bytes_max, 1),
        limits: Arc::default(),
        metrics: Arc::default(),
        workers: query::Workers::one(),
    })
}

async fn evaluate(
    querier: &Querier,
    texts: &[&str],
    parsed: Arc<ParsedQueries>,
) -> Vec<RuleReply<usize>> {
    let batch = RuleBatch {
        wait_ms: 10_000,
        group: String::new(),
        texts: texts.iter().map(|text| (*text).to_owned()).collect(),
        watched: Vec::new(),
        time_ms: TIME_MS,
        own: Arc::default(),
        parsed,
        encode: |result, _| result.series().count(),
    };
    let scope = TenantScope::Only([proto::TenantName::new("a").unwrap()].into());
    let running = querier.admit(querier.options(scope)).await.unwrap();
    running.evaluate_batch(batch).await
}

#[tokio::test(start_paused = true)]
async fn small_queries_go_to_the_pool_once() {
    let texts = ["punctual", "absent_metric", "punctual / sum by (t) (rate(punctual[1m])) or none"];
    assert_eq!(replies(&texts).await, (vec![Ok(1), Ok(0), Ok(1)], 1));
}

#[tokio::test(start_paused = true)]
async fn a_query_that_is_late_or_large_or_wrong_is_the_last() {
    assert_eq!(replies(&["punctual", "late", "punctual"]).await.0, [Ok(1), Ok(1)]);
    assert_eq!(replies(&["punctual", "many", "punctual"]).await.0, [Ok(1), Ok(2_000)]);
    let (found, _) = replies(&["punctual", "sum(", "punctual"]).await;
    assert!(matches!(found[..], [Ok(1), Err(_)]), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_does_not_fit_into_memory_is_split_even_if_it_was_small_before() {
    let parsed = Arc::new(ParsedQueries::default());
    let texts = ["count(many) == 2000", "punctual"];
    assert_eq!(replies_with(&texts, parsed.clone(), 1 << 30, false).await.0, [Ok(1), Ok(1)]);
    assert_eq!(parsed.0.lock().small.len(), 2);
    assert_eq!(replies_with(&texts, parsed.clone(), 1 << 30, false).await, (vec![Ok(1), Ok(1)], 1));
    assert_eq!(replies_with(&texts, parsed.clone(), 1 << 20, false).await.0, [Ok(1)]);
    assert!(parsed.0.lock().small.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_series_is_not_late_if_another_piece_shows_that_its_sender_has_moved_on() {
    for text in ["sum(ended)", "max_over_time(sum(ended / ended)[90s:10s])"] {
        let querier = querier(Blocking::inline(), 1 << 30).splitting_all();
        let (_, found) = evaluate(&querier, &[text], Arc::default()).await.remove(0).found.unwrap();
        assert_eq!((found.due_ms(), found.late), (Some(60_000), None), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_tenant_label_shows_as_it_was_sent_and_is_implied_otherwise() {
    for (text, count) in [
        ("sum by (t) (sent) == 60", 3),
        ("sent / punctual", 1),
        ("sent{t='c1'}", 1),
        ("sent{t!='c1'}", 2),
        ("sent{t='a'}", 3),
        ("sent{exported_t='c1'}", 1),
        ("punctual{t=~'a|b'}", 1),
        ("punctual{t='b'}", 0),
    ] {
        assert_eq!(replies(&[text]).await.0, [Ok(count)], "{text}");
    }
}

#[test]
fn the_kept_trees_have_bounded_memory() {
    let parsed = ParsedQueries::default();
    let long = "x".repeat(10_000);
    for number in 0..200 {
        parsed.get(&format!("{long}{number}")).unwrap();
    }
    let Parsed { queries, bytes, .. } = &*parsed.0.lock();
    assert!(*bytes <= PARSED_BYTES_MAX && (1..200).contains(&queries.len()), "{bytes}");
}
