//! Stores a standby's stale marker where a series would otherwise show for five more minutes:
//!
//! - without the replica label, if the elected server has dropped the series without a marker of
//!   its own, as it does across a restart;
//! - with the label, if any node has stored the standby's values of that series.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::{Labels, STALE_NAN_BITS};

use super::plan::{CHECKED_AFTER_MS, End, needs_own_marker};
use super::releasing::Limited;
use super::{Body, Server};
use crate::write::builder::Built;
use crate::write::replica::Reading;
use crate::write::{Ingester, WriteError};

/// What a marker takes beside its labels.
pub(super) const ENDING_BYTES: usize = 64;
/// After this time a series has ended by itself.
const AGE_MS_MAX: i64 = 5 * 60_000;
/// A pass takes no further requests once it has so many markers.
const AT_ONCE: usize = 10_000;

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
        let request = self.request_of(&body, &markers).await?.request;
        let asked = Vec::from_iter((0..request.series()).map(|at| (at, now_ms)));
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let mut ended = BTreeMap::new();
        let mut open = BTreeMap::new();
        for (at, last) in lasts.into_iter().enumerate() {
            let marker = request.canonical_labels(at).zip(request.time_of(at));
            let Some((labels, marker_ms)) = marker else { continue };
            match End::of(marker_ms, last, elected_ms) {
                End::Needless => {}
                End::UnknownUntil(due_ms) => _ = open.insert(labels, due_ms),
                End::At(time_ms) => _ = ended.insert(labels, time_ms),
            }
        }
        if !ended.is_empty() {
            self.store(self.request_of(&body, &ended).await?).await?;
        }
        for Endings { markers, due_ms, .. } in due {
            markers.retain(|(labels, _)| open.contains_key(labels));
            *due_ms = markers.iter().map(|(labels, _)| open[labels]).min().unwrap_or(0);
        }
        Ok(())
    }

    async fn end_labeled(&self, server: &Server, endings: &mut Endings) -> Result<(), WriteError> {
        let Endings { body, markers, .. } = &*endings;
        let replica = (&*body.settings.replica_label, server.name.as_str());
        let labeled = BTreeMap::from_iter(markers.iter().filter_map(|(labels, time_ms)| {
            Some((Labels::from_pairs(labels.iter().chain([replica])).ok()?, *time_ms))
        }));
        let request = self.request_of(body, &labeled).await?.request;
        let asked = (0..request.series()).filter_map(|at| Some((at, request.time_of(at)?)));
        let asked = Vec::from_iter(asked);
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let needed =
            asked.into_iter().zip(lasts).filter(|((_, ms), last)| needs_own_marker(*ms, *last));
        let needed = needed.filter_map(|((at, ms), _)| Some((request.canonical_labels(at)?, ms)));
        let needed = BTreeMap::from_iter(needed);
        if !needed.is_empty() {
            self.store(self.request_of(body, &needed).await?).await?;
        }
        endings.markers.clear();
        Ok(())
    }

    async fn request_of(
        &self,
        body: &Body,
        markers: &BTreeMap<Labels, i64>,
    ) -> Result<Built, WriteError> {
        let marker = f64::from_bits(STALE_NAN_BITS);
        let built = self.decode_kept(&body.tenant, Limited::Acknowledged, |builder| {
            builder.expect_conflicts();
            markers.iter().try_for_each(|(labels, ms)| builder.series(labels, &[(*ms, marker)]))
        });
        built.await
    }
}
