//! The innermost stage, and the only code that reads this node's head and blocks, its peers and the
//! bucket.
//!
//! Each sample is on several nodes, so a read needs only some of them. `rounds.rs` chooses those,
//! and decides whether their responses together are complete.

mod accepted_damage;
pub mod changes;
pub mod completeness;
mod coverage;
pub mod heads;
pub mod metadata;
pub mod rounds;
pub(crate) mod shard_search;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use cluster::state::REVISION_LABEL;
use futures::FutureExt;
use futures::future::BoxFuture;
use proto::NodeId;
use storage::{PackedSeries, Selection};
use tokio::sync::oneshot;
use tokio::time::Instant;
use ulid::Ulid;

use super::{SeriesResult, Stage, StringsResult};
use crate::context::{
    BucketReader, BucketShare, Completeness, Fetched, LocalSeries, Notice, ReadContext, ReadError,
    TimeRange,
};
use crate::sources::server::names_or_values;
use rounds::{BucketQuestion, ReplicaSet};

pub(crate) struct FromReplicas {
    /// Samples outside of it only help to choose a server of a pair. A result is complete without
    /// them.
    pub window: TimeRange,
}

#[async_trait]
impl Stage for FromReplicas {
    async fn series(&self, context: &ReadContext, selection: &Selection) -> SeriesResult {
        let set = ReplicaSet { window: self.window, ..ReplicaSet::of(context) };
        let selection = set.without_mixed_sources(selection);
        let Fetched { parts, mut notices } = set.series(&selection).await?;
        let mut parts = Vec::from_iter(parts.into_iter().flatten());
        // A source that ignores the selection must not show another tenant's series.
        parts.iter_mut().for_each(|it| it.retain_tenants(|tenant| selection.takes_tenant(tenant)));
        notices.extend(set.notices_of_bucket(&selection));
        Ok(Fetched { parts, notices })
    }

    async fn strings(&self, context: &ReadContext, name: &str, of: &Selection) -> StringsResult {
        let set = ReplicaSet::of(context);
        let mut fetched = set.strings(name, &set.without_mixed_sources(of)).await?;
        fetched.notices.extend(set.notices_of_bucket(of));
        Ok(fetched)
    }
}

impl<'c> ReplicaSet<'c> {
    /// Omits the local blocks whose series the bucket has in a merged block, with other labels.
    fn without_mixed_sources<'s>(&self, selection: &'s Selection) -> Cow<'s, Selection> {
        let mixed = self.sources.bucket.as_ref().map(|bucket| bucket.mixed_sources(selection));
        match mixed.filter(|blocks| !blocks.is_empty()) {
            Some(except_blocks) => Cow::Owned(Selection { except_blocks, ..selection.clone() }),
            None => Cow::Borrowed(selection),
        }
    }

    /// These hold even for a read that finds nothing.
    fn notices_of_bucket(&self, selection: &Selection) -> impl Iterator<Item = Notice> + use<> {
        let bucket = self.sources.bucket.as_ref();
        let times = TimeRange::of_samples(selection).clamped_to(self.window);
        let cluster = bucket.and_then(|it| it.unrestored_cluster(times.start_ms));
        let tenant = bucket.and_then(|it| it.cut_off_tenant(selection));
        let cut_off = tenant.map(|it| Notice::BlocksCutOff { tenant: it.as_str().to_owned() });
        cluster.map(|cluster| Notice::NotRestored { cluster }).into_iter().chain(cut_off)
    }

    async fn series(&self, selection: &Selection) -> Result<Fetched<Vec<PackedSeries>>, ReadError> {
        let own = self.context.selection_at(None, selection).into_owned();
        let slot = self.slot.clone();
        let counted_as = slot.costs().map(|_| self.sources.views.view().own);
        // A merged block gives its series other labels, and nodes learn of it at different times.
        if slot.sharded.is_some() && !selection.except_blocks.is_empty() {
            return Err(ReadError::SeriesMayMerge);
        }
        let (sender, read) = oneshot::channel();
        let read = read.map(|sent| sent.unwrap_or(Ok(BTreeSet::new()))).shared();
        let bucket = self.sources.bucket.as_ref().filter(|_| !selection.exemplars);
        let bucket = bucket.map(|bucket| BucketQuestion {
            ask: Box::new(move |share| self.select_window(bucket, selection, share, read.clone())),
        });
        let asked = self.ask(
            TimeRange::of_samples(selection),
            &selection.tenants,
            move |replica| {
                let began = Instant::now();
                let found = match &slot.sharded {
                    Some(sharded) => replica.select_shards(&own, &sharded.filter),
                    None => replica.select(&own),
                };
                let found = found.map_err(ReadError::from);
                // Without a bucket nobody receives this.
                let _ = sender.send(match &found {
                    Ok(LocalSeries { blocks, .. }) => Ok(blocks.clone()),
                    // The same blocks would need even more memory from the bucket.
                    Err(error @ (ReadError::Limit(_) | ReadError::Busy(_))) => Err(error.clone()),
                    Err(_) => Ok(BTreeSet::new()),
                });
                let series = found?.series;
                slot.count_read(counted_as, began, &series);
                Ok(series)
            },
            |node| self.select_remote(node, selection).boxed(),
            bucket,
        );
        asked.await
    }

    async fn select_remote(
        &self,
        node: NodeId,
        selection: &Selection,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        if let Some(empty) = self.slot.sharded.as_ref().and_then(|it| it.empty.get(&node)) {
            return Ok((Vec::new(), empty.completeness.clone()));
        }
        let began = Instant::now();
        let selection = self.context.selection_at(Some(node), selection);
        let (series, completeness) =
            self.sources.remote.select(node, &selection, self.slot).await?;
        self.slot.count_read(Some(node), began, &series);
        Ok((series, completeness))
    }

    /// Like [`Self::select_stored`], but does without the margins if only they cannot be read.
    fn select_window<'a>(
        &'a self,
        bucket: &'a Arc<dyn BucketReader>,
        selection: &'a Selection,
        share: BucketShare,
        read: impl Future<Output = Result<BTreeSet<Ulid>, ReadError>> + Clone + Send + 'static,
    ) -> BoxFuture<'a, Result<(Vec<PackedSeries>, Completeness), ReadError>> {
        let wide = self.select_stored(bucket, selection, share, read.clone());
        let times = TimeRange::of_samples(selection);
        let window = times.clamped_to(self.window);
        if window == times {
            return wide;
        }
        Box::pin(async move {
            let reply = wide.await;
            let TimeRange { start_ms, end_ms } = window;
            let narrow = || Selection { start_ms, end_ms, ..selection.clone() };
            // A second read costs time and memory, so it needs a chance to succeed.
            let is_on_nodes = start_ms >= share.until_ms;
            let until_ms = BucketShare::needed(start_ms, share.until_ms).until_ms;
            let share = BucketShare { until_ms, ..share };
            let may_help = match &reply {
                Ok((_, Completeness { complete: false, .. })) => {
                    is_on_nodes || bucket.completeness(&narrow(), share).complete
                }
                Err(ReadError::Unavailable(_)) => is_on_nodes,
                _ => false,
            };
            if !may_help {
                return reply;
            }
            drop(reply);
            self.select_stored(bucket, &narrow(), share, read).await
        })
    }

    /// The series of a share of the bucket's blocks, without the blocks that this node has on its
    /// disk. Those that it failed to read, as they are damaged or were just deleted, are then read
    /// from the bucket too. `read` gives the blocks that this node did read.
    fn select_stored(
        &self,
        bucket: &Arc<dyn BucketReader>,
        selection: &Selection,
        share: BucketShare,
        read: impl Future<Output = Result<BTreeSet<Ulid>, ReadError>> + Send + 'static,
    ) -> BoxFuture<'_, Result<(Vec<PackedSeries>, Completeness), ReadError>> {
        let own = self.sources.local.blocks(selection);
        let pool = bucket.pool(selection, share);
        let (bucket, selection) = (bucket.clone(), selection.clone());
        let selected = async move {
            let selection = &selection;
            let version = bucket.version();
            let (mut series, completeness) = bucket.select(selection, share, &own).await?;
            if own.is_empty() {
                return Ok((series, completeness));
            }
            let read = read.await?;
            let unread: BTreeSet<Ulid> = own.difference(&read).copied().collect();
            if unread.is_empty() {
                return Ok((series, completeness));
            }
            let (mut others, again) = bucket.select_only(selection, share, &unread).await?;
            if bucket.version() != version {
                return bucket.select(selection, share, &read).await;
            }
            series.append(&mut others);
            Ok((series, completeness.and(again)))
        };
        let slot = self.slot.clone();
        let counted = async move {
            let began = Instant::now();
            let (mut series, completeness) = selected.await?;
            slot.count_read(None, began, &series);
            if let Some(sharded) = &slot.sharded {
                series.iter_mut().for_each(|packed| {
                    packed.retain_shards_without(&sharded.filter, REVISION_LABEL)
                });
            }
            Ok((series, completeness))
        };
        self.read_on(pool, counted.boxed())
    }

    async fn strings(&self, name: &str, selection: &Selection) -> StringsResult {
        let own = self.context.selection_at(None, selection).into_owned();
        let own_name = name.to_owned();
        let bucket = self.sources.bucket.as_ref().map(|bucket| BucketQuestion {
            ask: Box::new(move |share| {
                let pool = bucket.pool(selection, share);
                let (bucket, name, own) = (bucket.clone(), name.to_owned(), selection.clone());
                self.read_on(pool, Box::pin(async move { bucket.labels(&name, &own, share).await }))
            }),
        });
        self.ask(
            TimeRange { start_ms: selection.start_ms, end_ms: selection.end_ms },
            &selection.tenants,
            move |replica| Ok(names_or_values(replica, &own_name, &own)?),
            |node| {
                let selection = self.context.selection_at(Some(node), selection);
                let remote = &self.sources.remote;
                Box::pin(async move { remote.labels(node, name, &selection, self.slot).await })
            },
            bucket,
        )
        .await
    }
}
