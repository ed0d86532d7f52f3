//! Puts together the entries for queries and rules, and their sources.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use actors::Services;
use journal::Blocking;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use read::distributed::{Evaluator, LastOutcomes, PartSender};
use read::local::StorageReplica;
use read::peers::PeerReplicas;
use read::sources::usage::BlockMeter;
use read::sources::views::QueryClock;
use read::sources::{BucketReader, ClusterViews, LocalReplica};
use read::stored::StoredBlocks;
use read::{Admission, Querier, QueryParts, ResultCache, Sources};
use ruler::{Ruler, RulerParts};
use storage::usage::UsageCache;
use telemetry::metrics::Metrics;
use tokio::task::JoinSet;
use write::Ingester;
use write::tables::Tables;

use super::{Edges, Start};

/// A crash loses the read statistics of at most this time.
const SAVE_READS_EVERY: Duration = Duration::from_secs(120);
/// Keeps the number of the process apart from other uses of the seed.
const PROCESS_SALT: u64 = u64::from_le_bytes(*b"process#");

pub(super) async fn save_reads(metrics: &Metrics, blocking: &Blocking) {
    let tracker = metrics.tracker.clone();
    blocking.run(move || tracker.reads.save()).await;
}

impl Start {
    /// Loads the read statistics, and keeps saving them.
    pub(super) async fn keep_reads(&self, tasks: &mut JoinSet<()>) {
        let blocking = self.env.threads.blocking();
        let metrics = self.metrics.clone();
        let tracker = metrics.tracker.clone();
        let files = self.env.files.clone();
        let directory = self.config.tsdb.path.clone();
        let now_ms = self.env.clock.now_ms();
        blocking.run(move || tracker.reads.load(files, &directory, now_ms)).await;
        tasks.spawn(async move {
            loop {
                tokio::time::sleep(SAVE_READS_EVERY).await;
                save_reads(&metrics, &blocking).await;
            }
        });
    }

    pub(super) fn meter(&self, edges: &Edges) -> BlockMeter {
        let shipping = edges.blocks.shipping().cloned();
        let cluster = edges.cluster.clone();
        BlockMeter {
            cluster: cluster.clone(),
            local: edges.blocks.local().clone(),
            bucket: shipping.as_ref().map(|shipping| shipping.index().clone()),
            why_incomplete: Box::new(move || {
                let shipping = shipping.as_ref()?;
                if shipping.is_private() && cluster.state().members.len() > 1 {
                    return Some("the other nodes do not share this node's bucket".to_owned());
                }
                shipping.listings().why_stale()
            }),
            tenant_label: self.config.receive.tenant_label.clone(),
            blocking: edges.blocking.clone(),
            polling: self.env.threads.polling(),
            cache: UsageCache::default(),
        }
    }

    pub(super) fn replica(&self, services: &Services) -> Arc<dyn LocalReplica> {
        let Services { cluster, head, blocks, damage, threads, .. } = services;
        let replica = StorageReplica::new(
            head.clone(),
            blocks.local().clone(),
            damage.clone(),
            &self.config.receive.tenant_label,
            threads.blocking(),
            threads.workers(),
        );
        let shipping = blocks.shipping().cloned();
        let why_old = Box::new(move || shipping.as_ref()?.listings().why_disk_is_old());
        let process = StdRng::seed_from_u64(self.env.seed ^ PROCESS_SALT).random::<u64>()
            ^ self.env.clock.now_ms().cast_unsigned();
        let replica = replica.in_process(process);
        Arc::new(replica.on(&self.config, Arc::new(ClusterViews(cluster.clone())), why_old))
    }

    pub(super) fn ruler(&self, edges: &Edges, ingester: Option<Arc<Ingester>>) -> Arc<Ruler> {
        let parts = RulerParts {
            cluster: edges.cluster.clone(),
            querier: self.querier(edges, edges.admission.of_rules(ruler::slots(&self.config))),
            ingester,
            readiness: self.readiness.clone(),
            kubernetes: self.kubernetes.clone(),
        };
        Ruler::new(&self.config, &self.env, parts)
    }

    pub(super) fn querier(&self, edges: &Edges, admission: Admission) -> Querier {
        let mut querier = Querier::new(self.query_parts(edges, admission));
        querier.endpoints = Some(edges.endpoints.clone());
        querier.cache = ResultCache::new(self.config.query.cache_bytes_max, self.metrics.clone());
        querier.omits_tenant_label = self.config.omits_tenant_label;
        if self.config.distributes_queries {
            let tables = Tables::default();
            querier.distributor = Some(Arc::new(PartSender {
                cluster: edges.cluster.clone(),
                restarts: edges.restarts.clone(),
                owners: Box::new(move |state, tenant| tables.owners(state, tenant)),
                metrics: self.metrics.clone(),
                outcomes: LastOutcomes::default(),
            }));
        }
        if self.config.splits_all_queries { querier.splitting_all() } else { querier }
    }

    pub(super) fn evaluator(&self, edges: &Edges) -> Evaluator {
        Evaluator::new(self.query_parts(edges, edges.admission.of_parts()), edges.cluster.clone())
    }

    fn query_parts(&self, edges: &Edges, admission: Admission) -> QueryParts {
        QueryParts {
            sources: self.sources(edges),
            clock: Arc::new(QueryClock {
                lease: edges.cluster.lease(),
                own: self.env.clock.clone(),
            }),
            blocking: edges.blocking.clone(),
            tenant_label: self.config.receive.tenant_label.clone(),
            tenant_header: self.config.receive.tenant_header.clone(),
            settings: self.config.query.clone(),
            admission,
            limits: self.env.limits.clone(),
            metrics: self.metrics.clone(),
            workers: self.env.threads.workers(),
        }
    }

    fn sources(&self, edges: &Edges) -> Sources {
        let remote = PeerReplicas {
            restarts: edges.restarts.clone(),
            cluster: edges.cluster.clone(),
            blocking: edges.blocking.clone(),
        };
        // Whoever answers queries reads the bucket, whatever its roles: without it an answer
        // could not be complete.
        let bucket = edges.blocks.shipping().map(|shipping| -> Arc<dyn BucketReader> {
            let index = shipping.index().clone();
            let own = shipping.clone();
            let stale = Box::new(move || own.listings().why_stale());
            let stored = StoredBlocks::new(index, stale, self.env.threads.polling());
            Arc::new(stored.knowing(shipping.clone()))
        });
        Sources {
            local: edges.replica.clone(),
            remote: Arc::new(remote),
            bucket,
            bucket_until_ms: Arc::new(AtomicI64::new(i64::MIN)),
            views: Arc::new(ClusterViews(edges.cluster.clone())),
        }
    }
}
