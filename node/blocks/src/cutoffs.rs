//! Carries out retention by selector: the leader moves the cutoffs, and each node rewrites the
//! blocks on its disk that lie before them. See docs/dev/adr/0065.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::state::{CutoffChange, CutoffTerms, PendingCutoffs};
use env::error::NodeError;
use env::run_blocking;
use proto::tombstones::Tombstone;
use storage::StorageError;
use storage::block::BlockMeta;
use storage::bucket::compaction::{Retention, Retentions};
use telemetry::metrics::Metrics;
use tenants::retention::overruled;
use tokio::time::{Duration, Instant};

use super::Blocks;
use super::agreed::{done, leased_ms};
use super::expired::ExpiredSeries;
use super::jobs::{ROUND_MAX, Retries};
use super::permit::{EraseExpired, HideExpired, MakeCutoffsFinal, Permit};
use super::reports::time;

/// Most tenants that the status names.
const WARNINGS_MAX: usize = 10;

/// What a node remembers of the expired series on its disk.
#[derive(Default)]
pub struct DiskExpiry {
    searched: ExpiredSeries,
    retries: Retries,
}

impl Blocks {
    /// Lets the leader bring the cutoffs one step closer to the limits file and to today.
    pub async fn move_cutoffs(&self) -> Result<(), StorageError> {
        let Ok(_) = self.custody().permit::<HideExpired>() else { return Ok(()) };
        for (tenant, change) in self.next_cutoffs() {
            match &change {
                CutoffChange::Propose(new) if new.shorter_rules().next().is_some() => {
                    tracing::warn!(audit = true, "{}", warning(Some(&tenant), new));
                }
                CutoffChange::Finalize { .. } => {
                    if self.limits.is_refused()
                        || self.custody().check::<MakeCutoffsFinal>().is_err()
                    {
                        continue;
                    }
                    let _: Permit<MakeCutoffsFinal> = self.custody().request_permit().await?;
                    tracing::info!(tenant, "the cutoffs of retention rules become final");
                }
                _ => {}
            }
            done(self.cluster.change_cutoffs(tenant, change).await)?;
        }
        Ok(())
    }

    fn next_cutoffs(&self) -> Vec<(String, CutoffChange)> {
        let Some(now_ms) = leased_ms(&self.cluster).filter(|_| self.cluster.leads()) else {
            return Vec::new();
        };
        let state = self.cluster.state();
        let (rules, _) = self.limits.retention_rules();
        let mut terms = CutoffTerms {
            checksum: self.retention_checksum(),
            delay_ms: self.undo_delay_ms(),
            now_ms,
            guarded_ms: now_ms,
        };
        // Reading the guarded clock writes a file.
        if state.next_cutoffs(&rules, terms).is_empty() {
            return Vec::new();
        }
        terms.guarded_ms = self.guarded_ms(now_ms);
        state.next_cutoffs(&rules, terms)
    }

    pub fn cutoff_warnings(&self, names_tenants: bool) -> Vec<String> {
        let state = self.cluster.state();
        let (rules, _) = self.limits.retention_rules();
        let pending = state.shortening_cutoffs();
        let mut lines = Vec::from_iter(
            pending.map(|(tenant, it)| warning(names_tenants.then_some(tenant), it)),
        );
        if names_tenants {
            lines.extend(overruled(&self.retentions(), &rules));
        }
        lines.truncate(WARNINGS_MAX);
        if (state.has_cutoffs() || !rules.is_empty())
            && !state.agrees_on_retention(self.retention_checksum())
        {
            let why = "retention rules stand still until all nodes, also stopped ones, have the \
                same retention flags and limits file";
            lines.push(why.to_owned());
        }
        lines
    }

    fn retentions(&self) -> Retentions {
        let ms = self.retention_ms;
        let default = Retention { raw_ms: ms, five_minutes_ms: ms, hour_ms: ms };
        self.compactor().map_or(Retentions { default, tenants: [].into() }, |it| it.retentions())
    }

    /// The final cutoffs that lie after a local block, if this node may erase by them.
    pub(super) fn cutoffs_after(&self, meta: &BlockMeta) -> Vec<Tombstone> {
        let Ok(tenant) = meta.tenant(&self.tenant_label, None) else { return Vec::new() };
        let Ok(_) = self.custody().permit::<EraseExpired>() else { return Vec::new() };
        let (rules, _) = self.limits.retention_rules();
        let state = self.cluster.state();
        let checksum = self.retention_checksum();
        state.final_cutoffs(tenant.as_str(), meta.max_time, &rules, checksum).cloned().collect()
    }

    /// Rewrites the local blocks that have expired series. A failure pauses for `retry` or longer.
    pub async fn expire_series_on_disk(
        self: &Arc<Self>,
        DiskExpiry { searched, retries }: &mut DiskExpiry,
        retry: Duration,
        metrics: &Metrics,
    ) {
        if !self.cluster.state().has_cutoffs() {
            return;
        }
        let metas = self.local.list();
        searched.keep(&metas.iter().map(|meta| meta.ulid).collect());
        retries.keep(metas.iter().map(|meta| ("expire", meta.ulid)));
        let damaged = self.damaged_blocks();
        let began = Instant::now();
        let mut clean = Vec::new();
        // The newest first, so that a result is known before a source that a crash has left.
        let ulids = BTreeSet::from_iter(metas.iter().map(|meta| meta.ulid));
        for meta in ulids.into_iter().rev().filter_map(|ulid| self.local.meta(ulid)) {
            let key = ("expire", meta.ulid);
            if began.elapsed() > ROUND_MAX || retries.must_wait(key) || damaged.contains(&key.1) {
                continue;
            }
            match self.has_expired_series(&meta, searched).await {
                Ok(false) => clean.push(meta),
                Ok(true) => {
                    if self.rewrite(meta, &clean, metrics).await.is_err() {
                        retries.postpone(key, retry);
                    }
                }
                Err(error) => {
                    tracing::error!(block = %key.1, %error, "expired series stay on the disk");
                    retries.postpone(key, retry);
                }
            }
        }
    }

    async fn has_expired_series(
        &self,
        meta: &BlockMeta,
        searched: &mut ExpiredSeries,
    ) -> Result<bool, NodeError> {
        let cutoffs = self.cutoffs_after(meta);
        let ulid = meta.ulid;
        let search = async {
            let local = self.local.clone();
            let cutoffs = cutoffs.clone();
            let found = run_blocking(&*self.threads, move || {
                let block = local.block(ulid)?;
                let mut each = cutoffs.iter().map(|cutoff| block.has_deleted(cutoff));
                each.find(|found| !matches!(found, Ok(false))).unwrap_or(Ok(false))
            });
            Ok(found.await??)
        };
        searched.find(ulid, &Vec::from_iter(&cutoffs), search).await
    }
}

/// Without the tenant, it names no selectors either.
fn warning(tenant: Option<&str>, pending: &PendingCutoffs) -> String {
    let what = tenant.map_or("older samples of a tenant".to_owned(), |tenant| {
        let each = pending.shorter_rules().map(|rule| {
            format!("{:.200} after {}d", rule.selector(), rule.days().unwrap_or_default())
        });
        format!("samples of tenant {tenant} ({})", Vec::from_iter(each).join("; "))
    });
    format!(
        "changed retention rules hide {what}, and erase them from {} on. To keep them, correct \
         by_selector in the limits file before then",
        time(pending.final_ms)
    )
}
