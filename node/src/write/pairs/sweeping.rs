//! After a switch, finds the [orphans](super::orphans) among this node's series and ends them.
//!
//! The successor's requests cannot show what they lack, so each owner looks through its own head.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};

use cluster::state::{PairKey, STANDBY_KEPT_MS};
use proto::labels::{DELTA, METRIC_NAME, TEMPORALITY_LABEL, split_label};
use proto::maps::FixedHasher;
use proto::{KeyedMap, Labels, Matcher, SeriesId, TenantName};
use storage::Selection;
use storage::head::{Head, LastSample, ScanPosition, ScannedSeries};

use super::orphans::{Progress, REPORTS, Scrapes, Suspect};
use crate::write::replica::Reading;
use crate::write::{Ingester, WriteError};

/// A series shares these with the reports of its target. A kubelet has three `metrics_path`s.
const TARGET_LABELS: [&str; 3] = ["instance", "job", "metrics_path"];
/// A sweep leaves further orphans to the next one.
const ORPHANS_MAX: usize = 50_000;
/// Each suspect is compared with these. Many targets can have the same `job` and `instance`.
const REPORTS_MAX: usize = 64;

/// One look at the series of a pair that has changed its elected server.
pub(crate) struct Sweep {
    tenant: TenantName,
    selection: Selection,
    progress: Progress,
    /// The successor's newest sample.
    newest_ms: i64,
}

/// What a sweep has found.
pub(crate) struct Swept {
    sweep: Sweep,
    /// Each orphan with the time of its stale marker.
    markers: BTreeMap<Labels, i64>,
    /// The last sample of each on this node.
    lasts: KeyedMap<SeriesId, LastSample>,
    /// How many series it has looked at.
    pub series: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Scanned {
    /// A hash of the target's labels.
    target: u64,
    /// A hash of the name, or `None` for a report.
    metric: Option<u64>,
    first_ms: i64,
    last_ms: i64,
    id: SeriesId,
}

impl Scanned {
    fn of(series: ScannedSeries<'_>) -> Scanned {
        let mut target = FixedHasher::default().build_hasher();
        let mut metric = None;
        for ([name, value], _) in series.pairs.iter().filter_map(|pair| split_label(pair)) {
            if name == METRIC_NAME.as_bytes() {
                let is_report = REPORTS.iter().any(|it| it.as_bytes() == value);
                metric = (!is_report).then(|| FixedHasher::default().hash_one(value));
            } else if TARGET_LABELS.iter().any(|it| it.as_bytes() == name) {
                (name, value).hash(&mut target);
            }
        }
        let ScannedSeries { id, min_ms: first_ms, max_ms: last_ms, .. } = series;
        Scanned { target: target.finish(), metric, first_ms, last_ms, id }
    }
}

impl Sweep {
    /// This blocks.
    pub(crate) fn run(self, head: &Head) -> Swept {
        let mut all = Vec::new();
        let mut series = 0;
        head.scan(&self.selection, &ScanPosition::default(), &mut |it| {
            series += 1;
            all.extend((it.max_ms >= self.progress.oldest_ms()).then(|| Scanned::of(it)));
            true
        });
        all.sort_unstable();
        let targets = all.chunk_by(|a, b| a.target == b.target);
        let orphans = targets.flat_map(|target| self.orphans_of(target, head)).take(ORPHANS_MAX);
        let orphans = KeyedMap::from_iter(orphans);
        let mut markers = BTreeMap::new();
        if !orphans.is_empty() {
            head.scan(&self.selection, &ScanPosition::default(), &mut |it| {
                if let Some((_, end_ms)) = orphans.get(&it.id) {
                    let labels = Labels::from_canonical(it.pairs.concat().into());
                    markers.extend(labels.map(|labels| (labels, *end_ms)));
                }
                markers.len() < orphans.len()
            });
        }
        let lasts = orphans.into_iter().map(|(id, (last, _))| (id, last)).collect();
        Swept { sweep: self, markers, lasts, series }
    }

    /// Each with its last sample and the time of its end.
    fn orphans_of(&self, target: &[Scanned], head: &Head) -> Vec<(SeriesId, (LastSample, i64))> {
        let Sweep { tenant, progress, .. } = self;
        let (reports, others) = target.split_at(target.partition_point(|it| it.metric.is_none()));
        let reports = &reports[..reports.len().min(REPORTS_MAX)];
        let Some(newest_ms) = reports.iter().map(|it| it.last_ms).max() else { return Vec::new() };
        let scrapes = LazyCell::new(|| {
            let each = reports
                .iter()
                .map(|it| head.sample_times(tenant, it.id, progress.reports_from_ms()));
            Vec::from_iter(
                each.map(|times| Scrapes::at(times.into_iter().map(|(ms, _)| ms).collect())),
            )
        });
        let mut orphans = Vec::new();
        for metric in others.chunk_by(|a, b| a.metric == b.metric) {
            // A new series can reveal a scrape whose reports the switch has skipped.
            let newest_ms = newest_ms.max(metric[metric.len() - 1].first_ms);
            for series in metric.iter().filter(|it| it.last_ms < newest_ms) {
                proto::throttle::point();
                let Some((last, suspect)) = self.suspect(series, metric, head) else { continue };
                let ends_ms = scrapes.iter().filter_map(|it| suspect.end_ms(it, *progress));
                orphans.extend(ends_ms.min().map(|end_ms| (series.id, (last, end_ms))));
            }
        }
        orphans
    }

    /// With the last sample of the series. `metric` is in the order of the first samples.
    fn suspect(
        &self,
        series: &Scanned,
        metric: &[Scanned],
        head: &Head,
    ) -> Option<(LastSample, Suspect)> {
        let sample_at = |until_ms| {
            head.last_sample(&self.tenant, series.id, until_ms).filter(|it| it.time_ms <= until_ms)
        };
        let last = sample_at(series.last_ms)?;
        let (mut value, mut marker_ms) = (last, None);
        while value.is_marker {
            marker_ms = Some(value.time_ms).filter(|ms| *ms > self.progress.oldest_ms());
            value = sample_at(marker_ms? - 1)?;
        }
        let sibling = metric.get(metric.partition_point(|it| it.first_ms <= value.time_ms));
        Some((last, Suspect { value, marker_ms, sibling_ms: sibling.map(|it| it.first_ms) }))
    }
}

impl Ingester {
    /// `None` if no server of the pair is known to have been elected before this one. See
    /// [`Progress::elected_ms`].
    pub(crate) fn sweep_of(&self, key: &PairKey, elected_ms: i64) -> Option<Sweep> {
        let cluster = self.routing.cluster();
        let state = cluster.state();
        let term = state.pairs().get(key)?.current();
        let newest_ms = cluster.servers_of(key).get(&term.server)?.newest_ms;
        let progress = Progress { failed_ms: term.overlap_until_ms?, elected_ms };
        let tenant = TenantName::new(key.tenant()).ok()?;
        let settings = self.quota.limits().of_pairs(&tenant)?;
        let matchers = vec![
            Matcher::equal(&settings.cluster_label, key.name()),
            Matcher::equal(&settings.replica_label, ""),
            Matcher::equal(TEMPORALITY_LABEL, DELTA).negated(),
        ];
        let tenants = vec![Matcher::equal("", key.tenant())];
        let selection = Selection { tenants, matchers, ..Selection::default() };
        Some(Sweep { tenant, selection, progress, newest_ms })
    }

    /// After an error, the next sweep finds the orphans again.
    pub(crate) async fn end_orphans(&self, swept: Swept) {
        let tenant = swept.sweep.tenant.clone();
        if let Err(error) = self.store_markers(swept).await
            && self.metrics.take_log_turn("orphans")
        {
            let text = "the series that a failed server of an HA pair has left cannot be ended yet";
            tracing::info!(%tenant, %error, "{text}");
        }
    }

    /// This node may have only some samples of a series, so it first asks all owners.
    async fn store_markers(&self, swept: Swept) -> Result<(), WriteError> {
        let Swept { sweep: Sweep { tenant, newest_ms, .. }, mut markers, lasts, .. } = swept;
        if markers.is_empty() || journal::planted!("orphans-stay") {
            return Ok(());
        }
        let request = self.request_of(&tenant, &markers).await?.request;
        let until_ms = newest_ms + STANDBY_KEPT_MS;
        let asked = Vec::from_iter((0..request.series()).map(|at| (at, until_ms)));
        let of_owners = self.router.last_samples(&request, &asked, Reading::Current).await?;
        for (at, (id, last)) in request.ids.iter().zip(of_owners).enumerate() {
            if last.as_ref() != lasts.get(id) {
                request.canonical_labels(at).and_then(|labels| markers.remove(&labels));
            }
        }
        if !markers.is_empty() {
            self.store(self.request_of(&tenant, &markers).await?).await?;
        }
        Ok(())
    }
}
