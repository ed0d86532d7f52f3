//! Stores a standby's stale marker where a series would otherwise show for five more minutes:
//!
//! - without the replica label, if the elected server has dropped the series without a marker of
//!   its own, as it does across a restart;
//! - with the label, if any node has stored the standby's values of that series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::{Labels, STALE_NAN_BITS, TenantName};

use super::checking::{is_marker, storable, target_of};
use super::plan::{ALWAYS, CHECKED_AFTER_MS, End, needs_own_marker, probes_ms};
use super::releasing::Limited;
use super::{Body, Kept, Server};
use crate::write::builder::Built;
use crate::write::replica::Reading;
use crate::write::{Ingester, WriteError};

/// What a marker takes beside its labels.
pub(super) const ENDING_BYTES: usize = 64;
/// After this time a series has ended by itself.
const AGE_MS_MAX: i64 = 5 * 60_000;
/// A pass takes no further requests once it has so many markers.
const AT_ONCE: usize = 10_000;
/// So many other series show when the elected server has scraped a target. Some may be new.
const WITNESSES: usize = 4;

type TimesByTarget = BTreeMap<String, BTreeSet<i64>>;

/// The stale markers of one request of a standby, held until we know whether they are needed.
pub(super) struct Endings {
    /// It holds their memory.
    body: Arc<Body>,
    /// Without the replica label.
    markers: Vec<(Labels, i64)>,
    /// They are looked up when the elected server has got this far.
    due_ms: i64,
    /// Whether they are for the series with the replica label.
    is_labeled: bool,
}

impl Endings {
    pub(super) fn of(body: &Arc<Body>, markers: Vec<(Labels, i64)>) -> [Endings; 2] {
        let times_ms = markers.iter().map(|(_, time_ms)| *time_ms);
        let first_ms = times_ms.clone().min().unwrap_or(0);
        let checked_ms = times_ms.max().unwrap_or(0).saturating_add(CHECKED_AFTER_MS);
        [(markers.clone(), first_ms, false), (markers, checked_ms, true)].map(
            |(markers, due_ms, is_labeled)| Endings {
                body: body.clone(),
                markers,
                due_ms,
                is_labeled,
            },
        )
    }
}

impl Ingester {
    pub(super) async fn end_series(
        &self,
        server: &Server,
        all: &mut Vec<Endings>,
    ) -> Result<(), WriteError> {
        let now_ms = self.now_ms();
        if journal::planted!("markers-of-standbys-are-discarded") {
            all.clear();
        }
        all.retain(|it| !it.markers.is_empty() && now_ms - it.body.arrived_ms < AGE_MS_MAX);
        let elected_ms = self.standing(server).elected_ms;
        for endings in all.iter_mut().filter(|it| it.is_labeled && it.due_ms <= elected_ms) {
            self.end_labeled(server, endings).await?;
        }
        let mut due = Vec::new();
        let mut markers = BTreeMap::new();
        for endings in all.iter_mut().filter(|it| !it.is_labeled && it.due_ms <= elected_ms) {
            if markers.len() < AT_ONCE {
                markers.extend(endings.markers.iter().cloned());
                due.push(endings);
            }
        }
        let Some(body) = due.first().map(|it| it.body.clone()) else { return Ok(()) };
        let request = self.request_of(&body.tenant, &markers).await?.request;
        let asked = Vec::from_iter((0..request.series()).map(|at| (at, now_ms)));
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let ends = Vec::from_iter(lasts.into_iter().enumerate().filter_map(|(at, last)| {
            Some((at, last?, End::of(request.time_of(at)?, last, elected_ms)))
        }));
        let mut probes = TimesByTarget::new();
        for (at, last, _) in ends.iter().filter(|(.., end)| matches!(end, End::At(_))) {
            probes.entry(target_of(&request, *at)).or_default().extend(probes_ms(*last));
        }
        let mut scrapes = TimesByTarget::new();
        for endings in &due {
            scrapes.append(&mut self.find_scrapes(server, &endings.body, &mut probes).await?);
        }
        let mut ended = BTreeMap::new();
        let mut open = BTreeMap::new();
        for (at, last, end) in ends.into_iter().filter(|(.., end)| *end != End::Needless) {
            let Some(labels) = request.canonical_labels(at) else { continue };
            let scrapes_ms = scrapes.get(&target_of(&request, at));
            match scrapes_ms.map_or(end, |it| end.at_return(last, it, elected_ms)) {
                End::Needless => {}
                End::UnknownUntil(due_ms) => _ = open.insert(labels, due_ms),
                End::At(time_ms) => _ = ended.insert(labels, time_ms),
            }
        }
        if !ended.is_empty() {
            self.store(self.request_of(&body.tenant, &ended).await?).await?;
        }
        for Endings { markers, due_ms, .. } in due {
            markers.retain(|(labels, _)| open.contains_key(labels));
            *due_ms = markers.iter().map(|(labels, _)| open[labels]).min().unwrap_or(0);
        }
        Ok(())
    }

    /// The elected server's last scrapes of some targets up to each of their `probes`, as other
    /// series of a body show them. Removes those targets from `probes`.
    async fn find_scrapes(
        &self,
        server: &Server,
        body: &Arc<Body>,
        probes: &mut TimesByTarget,
    ) -> Result<TimesByTarget, WriteError> {
        let mut scrapes = TimesByTarget::new();
        if probes.is_empty() {
            return Ok(scrapes);
        }
        let all = Kept { body: body.clone(), times: ALWAYS, is_stored: false, is_continued: false };
        let Some(request) = storable(self.read_unlabeled(server, &all).await)? else {
            return Ok(scrapes);
        };
        let mut witnesses = BTreeMap::<String, Vec<usize>>::new();
        // Prometheus sends `up` and other steady series at the end of a scrape.
        for at in (0..request.series()).rev() {
            let target = target_of(&request, at);
            let is_value = request.time_of(at).is_some_and(|ms| !is_marker(&request, at, ms));
            if is_value && probes.contains_key(&target) {
                witnesses.entry(target).or_default().push(at);
            }
        }
        let mut asked = Vec::new();
        let mut targets = Vec::new();
        for (target, series) in &witnesses {
            for time_ms in probes.remove(target).unwrap_or_default() {
                asked.extend(series.iter().take(WITNESSES).map(|at| (*at, time_ms)));
            }
            targets.resize(asked.len(), target);
        }
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        for (target, last) in targets.into_iter().zip(lasts) {
            scrapes.entry(target.clone()).or_default().extend(last.map(|it| it.time_ms));
        }
        Ok(scrapes)
    }

    async fn end_labeled(&self, server: &Server, endings: &mut Endings) -> Result<(), WriteError> {
        let Endings { body, markers, .. } = &*endings;
        let replica = (&*body.settings.replica_label, server.name.as_str());
        let labeled = BTreeMap::from_iter(markers.iter().filter_map(|(labels, time_ms)| {
            Some((Labels::from_pairs(labels.iter().chain([replica])).ok()?, *time_ms))
        }));
        let request = self.request_of(&body.tenant, &labeled).await?.request;
        let asked = (0..request.series()).filter_map(|at| Some((at, request.time_of(at)?)));
        let asked = Vec::from_iter(asked);
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let needed =
            asked.into_iter().zip(lasts).filter(|((_, ms), last)| needs_own_marker(*ms, *last));
        let needed = needed.filter_map(|((at, ms), _)| Some((request.canonical_labels(at)?, ms)));
        let needed = BTreeMap::from_iter(needed);
        if !needed.is_empty() {
            self.store(self.request_of(&body.tenant, &needed).await?).await?;
        }
        endings.markers.clear();
        Ok(())
    }

    /// A request with a stale marker for each series, at the time beside it.
    pub(super) async fn request_of(
        &self,
        tenant: &TenantName,
        markers: &BTreeMap<Labels, i64>,
    ) -> Result<Built, WriteError> {
        let marker = f64::from_bits(STALE_NAN_BITS);
        let built = self.decode_kept(tenant, Limited::Acknowledged, |builder| {
            builder.expect_conflicts();
            markers.iter().try_for_each(|(labels, ms)| builder.series(labels, &[(*ms, marker)]))
        });
        built.await
    }
}
