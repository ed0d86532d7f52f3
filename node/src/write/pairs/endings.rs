//! Stores a standby's stale marker if the elected server has dropped the series without one, as it
//! does across a restart. The series would otherwise show beside its successor for five minutes.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::{Labels, STALE_NAN_BITS};

use super::plan::End;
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

/// The markers of one request on which the elected server has yet to decide.
pub(super) struct Endings {
    /// It holds their memory.
    body: Arc<Body>,
    markers: Vec<(Labels, i64)>,
    /// They are looked up when the elected server has got this far.
    due_ms: i64,
}

impl Endings {
    pub(super) fn new(body: &Arc<Body>, markers: Vec<(Labels, i64)>) -> Endings {
        let due_ms = markers.iter().map(|(_, time_ms)| *time_ms).min().unwrap_or(0);
        Endings { body: body.clone(), markers, due_ms }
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
        let mut due = Vec::new();
        let mut markers = BTreeMap::new();
        for endings in all.iter_mut().filter(|it| it.due_ms <= elected_ms) {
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
