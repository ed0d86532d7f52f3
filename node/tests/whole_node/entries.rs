//! The limits of a tenant hold for callers that write and query without HTTP.

use std::sync::Arc;
use std::time::Duration;

use config::Config;
use env::{Clients, Env, LoadedFiles, PeerTls, wall_clock_ms};
use proto::{Labels, TenantName};
use query::QueryTimes;
use query::json::Pieces;
use read::{QuerierError, TenantScope};
use run::Node;
use tenants::limits_file::Limits;
use tokio::sync::watch;
use write::WriteError;
use write::outcome::WriteOutcome;

const LIMITS: &str = "
write: {default: {request: {series_limit: 3, size_bytes_limit: 1000}}}
read: {default: {max_concurrent_queries: 1}}
";

async fn start(data: &tempfile::TempDir) -> Node {
    let mut config = Config::default();
    config.http_address.set_port(0);
    config.grpc_address.set_port(0);
    config.remote_write_address.set_port(0);
    config.cluster.advertise_address = config.grpc_address.to_string();
    config.tsdb.path = data.path().to_owned();
    config.tsdb.wal_segment_bytes = 1 << 20;
    let tls = PeerTls::open(config.cluster.trust()).expect("a node alone needs no secret");
    let limits = Arc::new(Limits::fixed(LIMITS).expect("valid limits"));
    let loaded = watch::channel(LoadedFiles::default()).1;
    let env = Env::production(&tls, &Clients::default(), limits, loaded).expect("an environment");
    let node = Node::start(config, env).await.expect("the node starts");
    for _ in 0..1_200 {
        if node.ready().is_ok() {
            return node;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("not ready: {:?}", node.ready());
}

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("a valid name")
}

async fn write(
    node: &Node,
    name: &str,
    series: usize,
    samples: &[(i64, f64)],
) -> Result<WriteOutcome, WriteError> {
    let tenant = tenant(name);
    let written = node.ingester().expect("the node receives").write(&tenant, |builder| {
        (0..series).try_for_each(|index| {
            let index = index.to_string();
            let labels = Labels::from_pairs([("__name__", "m"), ("i", &index)]);
            builder.series(&labels.expect("valid labels"), samples)
        })
    });
    written.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_and_scopes_hold_without_http() {
    let data = tempfile::tempdir().unwrap();
    let node = start(&data).await;
    let now_ms = wall_clock_ms();
    let written = write(&node, "a", 3, &[(1, 9.0), (now_ms, 2.0)]).await.unwrap();
    assert_eq!((written.samples, written.rejections.count), (3, 3));
    write(&node, "b", 1, &[(now_ms, 100.0)]).await.unwrap();
    for (series, samples, limit) in [(4, 1, "series_limit"), (2, 40, "size_bytes_limit")] {
        let refused = write(&node, "a", series, &vec![(now_ms, 7.0); samples]).await;
        assert!(
            matches!(&refused, Err(WriteError::TooLarge { text, .. }) if text.contains(limit)),
            "{refused:?}"
        );
    }

    let mut options = node.querier().options(TenantScope::Only([tenant("a")].into()));
    let running = node.querier().admit(options.clone()).await.unwrap();
    let mut json = Vec::new();
    let sum = running.evaluate("sum(m)".to_owned(), QueryTimes::Instant(now_ms), Pieces::of);
    sum.await.unwrap().append(&mut json);
    let json: serde_json::Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(json["result"][0]["value"][1], "6");
    options.timeout = Duration::from_millis(50);
    let second = node.querier().admit(options.clone()).await.err();
    assert!(
        matches!(second, Some(QuerierError::NoSlot(text)) if text.contains("max_concurrent_queries"))
    );
    drop(running);
    options.timeout = Duration::from_secs(60);
    assert!(node.querier().admit(options).await.is_ok());
    node.stop(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_told_to_stop_takes_writes_until_its_edges_have_stopped() {
    let data = tempfile::tempdir().unwrap();
    let node = start(&data).await;
    node.readiness().stop();
    assert_eq!(write(&node, "a", 1, &[(wall_clock_ms(), 1.0)]).await.unwrap().samples, 1);
    let ingester = node.ingester().unwrap().clone();
    node.stop(Duration::from_secs(5)).await;
    let refused = ingester.write(&tenant("a"), |_| Ok(())).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("stopping")));
}
