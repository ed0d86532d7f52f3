//! What one actor needs around it: a disk, a bucket and a cluster of one, all in memory.

use std::net::SocketAddr;
use std::path::Path;

use blocks::shipping::{Shipping, open_bucket};
use blocks::{Blocks, Uploader};
use cluster::kv::MemoryStore;
use cluster::{Channel, ClusterDeps, ClusterError, ClusterOptions, Dial, WallClock};
use config::{Config, millis};
use env::readiness::Readiness;
use env::server::apps::HttpListener;
use env::{Clients, Env, GrpcListener, Listen, Threads};
use futures::future::BoxFuture;
use journal::Blocking;
use journal::files::memory::MemoryFiles;
use proto::ids::tenant_seed;
use proto::{Epoch, Labels, SampleBatch, SeriesId};
use storage::cut::CutPolicy;
use storage::damage::{JournalDamage, Kept};
use storage::head::{Head, HeadOptions, HeadOwner};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use write::lanes::Lanes;

use super::*;
use crate::Times;
use crate::ingest::Ingest;

/// The start of a window, so that no part is due by its age.
pub(super) const START_MS: i64 = 250_000 * WINDOW_MS;
const WINDOW_MS: i64 = 7_200_000;
/// The last node of the default hashring could not be drained.
const HASHRING: &str = "spare";

/// No network, tasks for threads, and tokio's clock.
#[derive(Debug)]
struct Alone(Instant);

impl WallClock for Alone {
    fn now_ms(&self) -> i64 {
        START_MS + millis(self.0.elapsed())
    }
}

impl Dial for Alone {
    fn channel(&self, _: &str) -> Result<Channel, ClusterError> {
        Err(ClusterError::Unavailable("there is no other node".to_owned()))
    }
}

#[async_trait::async_trait]
impl Listen for Alone {
    async fn grpc(&self, _: SocketAddr) -> std::io::Result<GrpcListener> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    async fn http(&self, _: SocketAddr) -> std::io::Result<Arc<dyn HttpListener>> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

impl Threads for Alone {
    fn spawn(&self, _: &str, work: BoxFuture<'static, ()>) -> std::io::Result<()> {
        tokio::spawn(work);
        Ok(())
    }

    fn blocking(&self) -> Blocking {
        Blocking::inline()
    }

    fn cores(&self) -> usize {
        1
    }
}

/// Only the ingest actor runs, since nothing is durable without it.
pub(super) struct Rig {
    pub services: Services,
    pub head: HeadOwner,
    pub uploader: Uploader,
    pub disk: Arc<MemoryFiles>,
    pub bucket: Arc<InMemory>,
    pub fatal: mpsc::UnboundedReceiver<String>,
    lanes: Lanes,
    _ingest: Ingest,
}

impl Rig {
    pub(super) async fn new() -> Rig {
        Rig::on(Arc::default(), 1).await
    }

    /// Each seed founds another cluster.
    pub(super) async fn on(bucket: Arc<InMemory>, seed: u64) -> Rig {
        let disk = Arc::new(MemoryFiles::default());
        let env = env(disk.clone(), bucket.clone(), seed);
        let cluster = found_cluster(&env).await;
        let mut config = Config::default();
        config.tsdb.path = "/data".into();
        // Within a test, only a message leads to a second listing or upload.
        config.store.sync_interval = Duration::from_secs(1_800);
        let owner = HeadOwner::new(open_head(disk.clone()));
        let head = owner.shared().clone();
        let opened = open_bucket(&config, &env).unwrap();
        let kept = Kept::of_empty(i64::MAX, WINDOW_MS);
        let damage = JournalDamage::open(disk.clone(), "/data/head/damage".into(), &[], 0, kept);
        let (sender, fatal) = mpsc::unbounded_channel();
        let cut = CutPolicy {
            window_ms: WINDOW_MS,
            grace_ms: 60_000,
            late_every_ms: WINDOW_MS,
            late_samples_max: u64::MAX,
        };
        let uploader = Blocks::open(&config, &env, &cluster, opened).await.unwrap();
        let services = Services {
            blocks: uploader.blocks().clone(),
            cluster,
            head: head.clone(),
            damage: Arc::new(damage.unwrap()),
            threads: env.threads,
            readiness: Arc::new(Readiness::starting("starting")),
            metrics: Arc::default(),
            hashring: Some(HASHRING.to_owned()),
            hashrings_file: env.hashrings,
            times: Times { cut, tick: Duration::from_secs(15) },
            sync_interval: config.store.sync_interval,
            retention_ms: i64::MAX,
            accept_ahead_ms: 0,
            fatal: sender,
        };
        let (lanes, readers) = Lanes::new(head, env.limits, 1);
        let _ingest = Ingest::start(&services, readers).await.unwrap();
        Rig { services, head: owner, uploader, disk, bucket, fatal, lanes, _ingest }
    }

    /// Sends a lane one sample, and returns whether it was acknowledged.
    pub(super) async fn write(&self, name: &str, metric: &str) -> bool {
        let labels = Labels::from_pairs([("__name__", metric)]).unwrap();
        let seed = tenant_seed(&tenant(name), self.services.cluster.state().cluster_seed.0);
        let mut batch = SampleBatch::new(tenant(name), Epoch(1));
        batch.push_series(SeriesId::of(labels.as_bytes(), seed));
        batch.push_sample(self.now_ms(), 1.0);
        batch.labels.push((0, labels));
        self.lanes.store(proto::record::Record::Samples(batch)).await.is_ok()
    }

    /// Does the work of the compaction actor, and tells nobody.
    pub(super) async fn cut(&self) {
        cut_steps::flush(&self.services, &self.head, self.parts()).await.unwrap();
    }

    pub(super) fn head_after_power_cut(&self) -> Head {
        open_head(Arc::new(self.disk.durable()))
    }

    pub(super) fn parts(&self) -> Vec<storage::head::PartId> {
        self.services.head.parts().iter().map(|part| part.id).collect()
    }

    pub(super) fn samples_in_blocks(&self) -> u64 {
        self.services.blocks.local().list().iter().map(|meta| meta.stats.num_samples).sum()
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.services.cluster.lease().cluster_time_ms().unwrap()
    }

    pub(super) fn mail(&self) -> &Mail {
        &self.services.blocks.mail
    }

    pub(super) fn shipping(&self) -> &Shipping {
        self.services.blocks.shipping().unwrap()
    }
}

fn open_head(disk: Arc<MemoryFiles>) -> Head {
    let journal = journal::Options { segment_bytes: 1 << 20, ..Default::default() };
    let options =
        HeadOptions { partitions: 1, window_ms: WINDOW_MS, journal, ..Default::default() };
    Head::open(disk, Path::new("/data/head"), options, Arc::default()).unwrap()
}

fn env(files: Arc<MemoryFiles>, bucket: Arc<InMemory>, seed: u64) -> Env {
    let alone = Arc::new(Alone(Instant::now()));
    Env {
        files,
        key_value: Arc::new(|_| Ok(Arc::new(MemoryStore::default()))),
        clock: alone.clone(),
        dial: alone.clone(),
        listen: alone.clone(),
        bucket: Some(bucket),
        users: Clients::default().users.clone(),
        limits: Arc::default(),
        hashrings: Arc::default(),
        otlp: Arc::default(),
        rule_files: Arc::default(),
        alertmanagers: Arc::new(Vec::new()),
        loaded: watch::channel(Default::default()).1,
        threads: alone,
        seed,
    }
}

async fn found_cluster(env: &Env) -> cluster::Cluster {
    let mut options = ClusterOptions::single("/data/cluster".into(), "one", "127.0.0.1:1");
    options.hashring = HASHRING.to_owned();
    options.keeping.has_bucket = true;
    let Env { files, dial, clock, seed, .. } = env.clone();
    let kv = Arc::new(MemoryStore::default());
    let deps = ClusterDeps { files, kv, dial, clock, seed, blocking: Blocking::inline() };
    let cluster = cluster::Cluster::open(options, deps).await.unwrap();
    cluster.start();
    settle().await;
    assert!(cluster.lease().valid());
    cluster
}
