//! Reads a server's samples from a body once more, and stores them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use proto::{KeyedMap, SeriesId, TenantName};
use storage::head::LastSample;
use tokio::time::Instant;

use super::checking::{is_marker, target_of};
use super::filter::{Release, SERVERS_MAX};
use super::plan::{Delivery, Floor, Route};
use super::{Kept, PairFilter, Protocol, Server};
use crate::tenants::limits::TenantLimits;
use crate::write::builder::{Built, RequestBuilder};
use crate::write::ingester::BODY_DEADLINE;
use crate::write::outcome::{Rejections, WriteOutcome};
use crate::write::replica::Reading;
use crate::write::request::Request;
use crate::write::{Ingester, WriteError};

/// Which of the tenant's limits apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Limited {
    AsSent,
    /// Those on rates and requests do not, because the sender cannot react any more.
    Acknowledged,
}

impl Ingester {
    /// The caller holds the [`cluster::PairWrite`] whose terms have given the route.
    pub(super) async fn release(
        &self,
        server: &Server,
        kept: &Kept,
        route: Route,
        limited: Limited,
    ) -> Result<WriteOutcome, WriteError> {
        let mut release = Release::of(kept);
        match route {
            Route::Labeled | Route::Standby => release.keeps_label = true,
            Route::Elected => {}
            Route::After(_) if journal::planted!("terms-overlap") => {}
            Route::After(until_ms) => {
                release.floors = self.take_over(server, kept, until_ms).await?
            }
        }
        let built = self.read_again(server, kept, release, limited).await?;
        self.store(built).await
    }

    /// Finds from when each series takes the samples of a server that has taken over. Earlier ones
    /// of a series that the last server has never had are stored with their label.
    async fn take_over(
        &self,
        server: &Server,
        kept: &Kept,
        until_ms: i64,
    ) -> Result<KeyedMap<SeriesId, Floor>, WriteError> {
        let request = self.read_unlabeled(server, kept).await?.request;
        let asked = Vec::from_iter((0..request.series()).map(|at| (at, until_ms)));
        let lasts = self.router.last_samples(&request, &asked, Reading::First).await?;
        let intervals_ms = lasts.iter().filter_map(|last| (*last)?.interval_ms);
        self.report(server, |seen| {
            seen.interval_ms = intervals_ms.min().unwrap_or(0);
            seen.interval_at_ms = until_ms;
        });
        let others = lasts.iter().enumerate();
        let others = others.filter_map(|(at, last)| Some((target_of(&request, at), (*last)?)));
        let delivery = LazyCell::new(|| Delivery::of(until_ms, others));
        let mut floors = KeyedMap::default();
        let mut new: BTreeMap<i64, Vec<SeriesId>> = BTreeMap::new();
        let mut ended = Vec::new();
        for (at, (id, last)) in request.ids.iter().zip(&lasts).enumerate() {
            let last = last.filter(|last| last.time_ms <= until_ms);
            let of_new = || delivery.floor_of_new(&target_of(&request, at));
            let floor = last.map_or_else(of_new, Floor::after);
            floors.insert(*id, floor);
            if last.is_none() && kept.times.from_ms < floor.values_ms {
                new.entry(floor.values_ms).or_default().push(*id);
            }
            ended.extend(last.filter(|it| it.is_marker).map(|it| (at, it.time_ms - 1)));
        }
        let group_of = |at| {
            let labels = request.canonical_labels(at);
            (target_of(&request, at), labels.map(|it| it.metric_name().to_owned()))
        };
        let with_new = LazyCell::new(|| {
            let is_new = |at: &usize| lasts[*at].is_none_or(|it| it.time_ms > until_ms);
            BTreeSet::from_iter((0..lasts.len()).filter(is_new).map(group_of))
        });
        self.mind_returns(&request, &lasts, &mut floors).await?;
        // Each standby may have added a marker.
        for _ in 1..SERVERS_MAX {
            let earlier = self.router.last_samples(&request, &ended, Reading::First).await?;
            for ((at, asked_ms), last) in std::mem::take(&mut ended).into_iter().zip(earlier) {
                match (last.filter(|it| it.time_ms <= asked_ms), floors.get_mut(&request.ids[at])) {
                    (Some(last), _) if last.is_marker => ended.push((at, last.time_ms - 1)),
                    (Some(value), Some(floor)) => {
                        let group = group_of(at);
                        let is_replaced = with_new.contains(&group);
                        *floor = delivery.floor_of_ended(&group.0, *floor, value, is_replaced);
                    }
                    _ => {}
                }
            }
            if ended.is_empty() {
                break;
            }
        }
        for (floor_ms, ids) in new {
            let mut early = kept.clone();
            early.times.to_ms = early.times.to_ms.min(floor_ms - 1);
            self.release_some(server, &early, ids).await?;
        }
        Ok(floors)
    }

    /// Keeps the stale markers of either server from ending a series that has returned since.
    async fn mind_returns(
        &self,
        request: &Request,
        lasts: &[Option<LastSample>],
        floors: &mut KeyedMap<SeriesId, Floor>,
    ) -> Result<(), WriteError> {
        let mut early = Vec::new();
        for (at, time_ms) in request.sample_times() {
            let Some((last, floor)) = lasts[at].zip(floors.get_mut(&request.ids[at])) else {
                continue;
            };
            if last.is_marker && last.time_ms == time_ms - 1 {
                // A node has guessed that this scrape lacks the series.
                *floor = floor.or_from(time_ms);
            } else if !last.is_marker
                && (floor.markers_ms..floor.end_ms).contains(&time_ms)
                && is_marker(request, at, time_ms)
            {
                early.push((at, time_ms));
            }
        }
        // Such a marker moves behind the last value, unless the series was already absent then.
        let before = self.router.last_samples(request, &early, Reading::Current).await?;
        for ((at, time_ms), last) in early.into_iter().zip(before) {
            if last.is_some_and(|it| it.is_marker || it.time_ms > time_ms) {
                floors.entry(request.ids[at]).and_modify(|it| it.markers_ms = it.end_ms);
            }
        }
        Ok(())
    }

    /// Stores some series with their label. The IDs are those without it.
    pub(super) async fn release_some(
        &self,
        server: &Server,
        kept: &Kept,
        ids: Vec<SeriesId>,
    ) -> Result<WriteOutcome, WriteError> {
        let floors = ids.into_iter().map(|id| (id, Floor::NONE)).collect();
        let release = Release { times: kept.times, keeps_label: true, floors, needs_floor: true };
        let built = self.read_again(server, kept, release, Limited::Acknowledged).await?;
        self.store(built).await
    }

    /// The series as the elected server would have stored them.
    pub(super) async fn read_unlabeled(
        &self,
        server: &Server,
        kept: &Kept,
    ) -> Result<Built, WriteError> {
        self.read_again(server, kept, Release::of(kept), Limited::Acknowledged).await
    }

    /// The series as they were sent.
    pub(super) async fn read_labeled(
        &self,
        server: &Server,
        kept: &Kept,
    ) -> Result<Built, WriteError> {
        let release = Release { keeps_label: true, ..Release::of(kept) };
        self.read_again(server, kept, release, Limited::Acknowledged).await
    }

    async fn read_again(
        &self,
        server: &Server,
        kept: &Kept,
        release: Release,
        limited: Limited,
    ) -> Result<Built, WriteError> {
        let body = &*kept.body;
        let built = self.decode_kept(&body.tenant, limited, |builder| {
            builder.relabel(body.split.clone());
            builder.filters.pairs = Some(PairFilter::releasing(body, server, release));
            match body.protocol {
                Protocol::One => builder.remote_write(&body.bytes)?,
                Protocol::Two => builder.remote_write_2(&body.bytes)?,
            }
            // The first pass has stored or rejected the metadata.
            builder.drop_metadata();
            builder.request.rejections.metadata = Rejections::default().metadata;
            Ok(())
        });
        built.await
    }

    pub(super) async fn decode_kept(
        &self,
        tenant: &TenantName,
        limited: Limited,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Result<Built, WriteError> {
        let mut settings = self.quota.settings_of(tenant);
        if limited == Limited::Acknowledged {
            settings.limits = TenantLimits {
                rate_max: u64::MAX,
                request_bytes_max: usize::MAX,
                request_series_max: usize::MAX,
                request_samples_max: usize::MAX,
                ..settings.limits
            };
        }
        let deadline = Instant::now() + BODY_DEADLINE;
        self.decode(tenant, settings, self.accepted()?, deadline, fill).await
    }
}

impl Release {
    fn of(kept: &Kept) -> Release {
        Release {
            times: kept.times,
            keeps_label: false,
            floors: KeyedMap::default(),
            needs_floor: false,
        }
    }
}
