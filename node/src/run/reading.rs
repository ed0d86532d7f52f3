//! Puts together the entries for queries and rules, and their sources.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use super::{Edges, Start};
use crate::actors::Services;
use crate::peer::client::{client_of, reads_client_of};
use crate::read::distributed::{Distributor, Evaluator, Outcomes};
use crate::read::labeled::LabeledReplica;
use crate::read::local::StorageReplica;
use crate::read::peers::PeerReplicas;
use crate::read::sources::{BucketReader, ClusterViews, LocalReplica};
use crate::read::stored::StoredBlocks;
use crate::read::views::QueryClock;
use crate::read::{Admission, Querier, QueryParts, Sources};
use crate::ruler::{self, Ruler, RulerParts};
use crate::write::Ingester;
use crate::write::tables::Tables;

impl Start {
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
        Arc::new(replica.hiding(Arc::new(ClusterViews(cluster.clone()))).unless_old(why_old))
    }

    pub(super) fn ruler(&self, edges: &Edges, ingester: Option<Arc<Ingester>>) -> Arc<Ruler> {
        let parts = RulerParts {
            cluster: edges.cluster.clone(),
            querier: self.querier(edges, edges.admission.of_rules(ruler::slots(&self.config))),
            ingester,
            readiness: self.readiness.clone(),
        };
        Ruler::new(&self.config, &self.env, parts)
    }

    pub(super) fn querier(&self, edges: &Edges, admission: Admission) -> Querier {
        let mut querier =
            Querier::new(self.query_parts(edges, admission)).reaching(edges.endpoints.clone());
        querier.omits_tenant_label = self.config.omits_tenant_label;
        if self.config.distributes_queries {
            let tables = Tables::default();
            querier = querier.distributing(Distributor {
                cluster: edges.cluster.clone(),
                client: reads_client_of,
                restarts: edges.restarts.clone(),
                owners: Box::new(move |state, tenant| tables.owners(state, tenant)),
                metrics: self.metrics.clone(),
                outcomes: Outcomes::default(),
            });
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
        let cluster = edges.cluster.clone();
        let remote = PeerReplicas::new(
            move |node| client_of(&cluster, node),
            edges.cluster.clone(),
            edges.blocking.clone(),
        );
        // Whoever answers queries reads the bucket, whatever its roles: without it an answer
        // could not be complete.
        let bucket = edges.blocks.shipping().map(|shipping| -> Arc<dyn BucketReader> {
            let index = shipping.index().clone();
            let own = shipping.clone();
            let stale = Box::new(move || own.listings().why_stale());
            let stored = StoredBlocks::new(index, stale, self.env.threads.polling());
            Arc::new(stored.knowing(shipping.clone()))
        });
        let mut local = edges.replica.clone();
        if self.config.query.external_labels {
            local = Arc::new(LabeledReplica::new(local, &self.config));
        }
        Sources {
            local,
            remote: Arc::new(remote.joining(reads_client_of).knowing(edges.restarts.clone())),
            bucket,
            bucket_until_ms: Arc::new(AtomicI64::new(i64::MIN)),
            views: Arc::new(ClusterViews(edges.cluster.clone())),
        }
    }
}
