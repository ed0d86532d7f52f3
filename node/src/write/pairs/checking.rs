//! Looks for the counterparts of a standby's samples, and stores those that have none.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use proto::maps::FixedHasher;
use proto::{SeriesId, is_stale};
use storage::head::LastSample;

use super::plan::{
    Lack, Tally, continued_by_ms, has_counterpart, is_foreign, outlasts_term, own_until_ms,
};
use super::{Kept, Server};
use crate::metrics::Reason;
use crate::write::builder::Built;
use crate::write::replica::Reading;
use crate::write::request::{AcceptedTime, Request, shown};
use crate::write::{Ingester, WriteError};

/// A check looks up so many samples, from at most so many requests.
const CHECKED_SAMPLES: usize = 64;
const CHECKED_REQUESTS: usize = 8;
/// Each sample is looked up for this long after a difference. The stale markers of the series that
/// were stored come up to two intervals later.
const CAREFUL_MS: i64 = 3 * 60_000;
/// A target is named when checks this far apart have missed the same series of it. Pods that come
/// and go differ for a shorter time.
const LASTING_MS: i64 = 5 * 60_000;
/// A node looks into one of the requests that it cannot keep this often.
const RECALL_EVERY_MS: i64 = 1_000;
/// Most series of a server that are remembered, and for how long after their last miss.
const SUSPECTS_MAX: usize = 256;
const SUSPECT_MS_MAX: i64 = 10 * 60_000;

/// What a node's checks of one server have found.
#[derive(Default)]
pub(super) struct Findings {
    has_recalled: bool,
    has_failed: bool,
    lack: Lack,
    /// Until then each sample is looked up.
    careful_until_ms: i64,
    /// When checks have first and last missed each series.
    suspects: BTreeMap<SeriesId, [i64; 2]>,
}

/// The result of one check.
#[derive(Default)]
struct Check {
    tally: Tally,
    /// Some of the series that the elected server has not had lately, with their targets.
    targets: BTreeMap<SeriesId, String>,
}

impl Ingester {
    /// Afterwards the requests may be discarded. Unless they are `recent`, they say nothing about
    /// how the servers differ now.
    pub(super) async fn check(
        &self,
        server: &Server,
        requests: &[&Kept],
        findings: &mut Findings,
        is_recent: bool,
    ) -> Result<(), WriteError> {
        let now_ms = self.now_ms();
        let mut check = Check::default();
        let samples_max = CHECKED_SAMPLES / requests.len().clamp(1, CHECKED_REQUESTS);
        for at in spread(requests.len(), CHECKED_REQUESTS, now_ms) {
            self.find_missing(server, requests[at], samples_max, findings, &mut check).await?;
        }
        let was_careful = findings.is_careful(now_ms);
        let mut missing = Vec::new();
        if (was_careful || check.tally.needs_care()) && requests.iter().any(|it| !it.is_stored) {
            check = Check::default();
            for kept in requests {
                missing
                    .push(self.find_missing(server, kept, usize::MAX, findings, &mut check).await?);
            }
        }
        if check.tally.needs_care() {
            findings.careful_until_ms = now_ms + CAREFUL_MS;
        }
        for (kept, ids) in requests.iter().zip(missing) {
            if findings.is_careful(now_ms) && !ids.is_empty() && !kept.is_stored {
                self.release_some(server, kept, ids).await?;
            }
        }
        let Check { tally, targets } = check;
        let times = requests.iter().fold(requests[0].times, |all, kept| AcceptedTime {
            from_ms: all.from_ms.min(kept.times.from_ms),
            to_ms: all.to_ms.max(kept.times.to_ms),
        });
        let has_lasted = findings.lack.has_lasted(tally, times);
        if tally.has_failed() || has_lasted {
            // A single check may have met a short outage of the elected server.
            let is_total = tally.foreign == tally.checked && tally.checked >= CHECKED_SAMPLES;
            let differs = is_recent && (findings.has_failed || is_total || has_lasted);
            self.note_failed_check(server, requests[0], tally, differs);
        } else if let Some(target) = findings.lasting_among(targets, now_ms) {
            self.report(server, |seen| seen.lacking = Some((now_ms, target)));
        }
        findings.has_failed = tally.has_failed();
        Ok(())
    }

    /// A check comes a minute late, which rules cannot wait for. So while the servers differ, the
    /// series that checks have stored go on at once, until the elected server has them again.
    pub(super) async fn continue_filled(
        &self,
        server: &Server,
        kept: &Kept,
    ) -> Result<(), WriteError> {
        let Some(labeled) = storable(self.read_labeled(server, kept).await)? else { return Ok(()) };
        let all = (0..labeled.series()).filter_map(|at| Some((at, labeled.time_of(at)?)));
        // A stale marker waits for its check, as does the series that replaces this one.
        let all = Vec::from_iter(all.filter(|(at, ms)| !is_marker(&labeled, *at, *ms)));
        let lasts = self.router.last_samples(&labeled, &all, Reading::Current).await?;
        let filled = all.into_iter().zip(lasts).filter(|((_, ms), last)| !is_foreign(*ms, *last));
        let filled = Vec::from_iter(filled.map(|(sample, _)| sample));
        if filled.is_empty() {
            return Ok(());
        }
        // The series keep their positions, unless a limit on labels refuses some of them.
        let unlabeled = storable(self.read_unlabeled(server, kept).await)?;
        let Some(request) = unlabeled.filter(|it| it.series() == labeled.series()) else {
            return Ok(());
        };
        let lasts = self.router.last_samples(&request, &filled, Reading::Current).await?;
        let lacking = filled.iter().zip(lasts).filter(|((_, ms), it)| !has_counterpart(*ms, *it));
        let ids = Vec::from_iter(lacking.map(|((at, _), _)| request.ids[*at]));
        if !ids.is_empty() {
            self.release_some(server, kept, ids).await?;
        }
        Ok(())
    }

    /// After a restart of all nodes, none remembers which standbys are no twins. Their samples
    /// would then wait for two checks, unseen and only in memory. But the stored series still show
    /// it: they have the standby's label, and the elected server lacks them.
    pub(super) async fn recall(
        &self,
        server: &Server,
        kept: &Kept,
        findings: &mut Findings,
    ) -> Result<(), WriteError> {
        let state = self.routing.cluster().state();
        let first_term = state.pairs().get(&server.pair).and_then(|pair| pair.terms().next());
        // Before the election, both servers were stored with their labels.
        let is_old = first_term.is_some_and(|it| self.now_ms() - it.began_ms > CAREFUL_MS);
        if !findings.has_recalled && is_old && !kept.is_stored {
            let unlabeled = self.tally_of(self.read_unlabeled(server, kept).await).await?;
            if unlabeled.has_failed() {
                let labeled = self.tally_of(self.read_labeled(server, kept).await).await?;
                // A request with only new series shows nothing, so the next one is tried.
                if (labeled.checked - labeled.foreign) * 4 <= labeled.checked {
                    return Ok(());
                }
                self.note_failed_check(server, kept, unlabeled, true);
            }
        }
        findings.has_recalled = true;
        Ok(())
    }

    /// A request that does not fit into memory gets no check, and its server may be a shard all the
    /// same. Call this before the request is stored.
    pub(super) async fn recall_unkept(&self, server: &Server, kept: &Kept) {
        let now_ms = self.now_ms();
        {
            let recalled_ms = &mut self.router.standbys().arrived.lock().recalled_ms;
            if now_ms - *recalled_ms < RECALL_EVERY_MS {
                return;
            }
            *recalled_ms = now_ms;
        }
        // After a failure, a later request takes its place.
        let _ = self.recall(server, kept, &mut Findings::default()).await;
    }

    /// Counts the series of a request that have no recent sample.
    async fn tally_of(&self, read: Result<Built, WriteError>) -> Result<Tally, WriteError> {
        let Some(request) = storable(read)? else { return Ok(Tally::default()) };
        let series = spread(request.series(), CHECKED_SAMPLES, 0);
        let asked = Vec::from_iter(series.filter_map(|at| Some((at, request.time_of(at)?))));
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let foreign = asked.iter().zip(lasts).filter(|(it, last)| is_foreign(it.1, *last)).count();
        Ok(Tally { checked: asked.len(), missing: foreign, foreign })
    }

    /// Looks up some samples of a request, and returns the series of those without a counterpart.
    async fn find_missing(
        &self,
        server: &Server,
        kept: &Kept,
        samples_max: usize,
        findings: &Findings,
        check: &mut Check,
    ) -> Result<Vec<SeriesId>, WriteError> {
        let Some(request) = storable(self.read_unlabeled(server, kept).await)? else {
            return Ok(Vec::new());
        };
        let all = Vec::from_iter(request.sample_times());
        let mut asked =
            Vec::from_iter(spread(all.len(), samples_max, kept.body.arrived_ms).map(|at| all[at]));
        let drawn = asked.len();
        // Chance would hardly draw a suspect again. They must not distort the tally.
        let suspects =
            (0..request.series()).filter(|at| findings.suspects.contains_key(&request.ids[*at]));
        asked.extend(suspects.filter_map(|at| Some((at, request.time_of(at)?))));
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        let abandoned = self.find_abandoned(server, kept, &request, &asked, &lasts).await?;
        check.tally.checked += drawn;
        let mut missing = Vec::new();
        for (number, ((series, time_ms), last)) in asked.into_iter().zip(lasts).enumerate() {
            let id = request.ids[series];
            // `endings` decides about the stale markers of the elected server's series.
            let is_ending = is_marker(&request, series, time_ms) && !is_foreign(time_ms, last);
            let is_missing =
                !has_counterpart(time_ms, last) || abandoned.contains(&(series, time_ms));
            if number < drawn && !is_ending && is_missing {
                check.tally.foreign += usize::from(is_foreign(time_ms, last));
                missing.push(id);
            }
            if is_foreign(time_ms, last)
                && (number >= drawn || check.targets.len() < CHECKED_SAMPLES)
            {
                check.targets.insert(id, target_of(&request, series));
            }
        }
        check.tally.missing += missing.len();
        Ok(missing)
    }

    /// The samples that seem to have a counterpart only because this server was elected before.
    async fn find_abandoned(
        &self,
        server: &Server,
        kept: &Kept,
        request: &Request,
        asked: &[(usize, i64)],
        lasts: &[Option<LastSample>],
    ) -> Result<BTreeSet<(usize, i64)>, WriteError> {
        let state = self.routing.cluster().state();
        let pair = state.pairs().get(&server.pair);
        let until_ms = pair.and_then(|it| own_until_ms(it, &server.name, kept.times.from_ms));
        let Some(until_ms) = until_ms else { return Ok(BTreeSet::new()) };
        let own = asked.iter().zip(lasts).filter_map(|(&(series, ms), last)| {
            let continued = (series, continued_by_ms(ms, (*last)?, until_ms)?);
            Some((continued, ((series, ms), (*last)?.time_ms)))
        });
        let (continued, own): (Vec<_>, Vec<_>) = own.unzip();
        let later = self.router.last_samples(request, &continued, Reading::Current).await?;
        let all = own.into_iter().zip(later);
        let same = all.filter(|((_, own_ms), later)| later.is_some_and(|it| it.time_ms == *own_ms));
        let marked = asked.iter().zip(lasts).filter_map(|(&(series, ms), last)| {
            outlasts_term(ms, (*last)?, until_ms).then_some((series, ms))
        });
        Ok(same.map(|((sample, _), _)| sample).chain(marked).collect())
    }

    fn note_failed_check(&self, server: &Server, kept: &Kept, tally: Tally, differs: bool) {
        let Tally { checked, missing, .. } = tally;
        let tenant = &kept.body.tenant;
        let why = format!(
            "samples of the standby {:?} of the HA pair {:?} were stored, because the elected \
             server lacked {missing} of {checked} that were checked",
            server.name,
            server.pair.name()
        );
        self.metrics.count_refusal(tenant, Reason::Doubled("not_twins"), 1, &why);
        if differs {
            if !self.standing(server).differs {
                tracing::warn!(%tenant, "{why}");
            }
            self.report(server, |seen| seen.differs_ms = self.now_ms());
        }
    }
}

impl Findings {
    /// Whether a recent check has found a difference.
    pub(super) fn is_careful(&self, now_ms: i64) -> bool {
        now_ms < self.careful_until_ms
    }

    /// Notes the series that a check has missed, and returns the target of one that it has missed
    /// for long.
    fn lasting_among(
        &mut self,
        targets: BTreeMap<SeriesId, String>,
        now_ms: i64,
    ) -> Option<String> {
        self.suspects.retain(|_, [_, last_ms]| now_ms - *last_ms < SUSPECT_MS_MAX);
        let mut lasting = None;
        for (id, target) in targets {
            if self.suspects.len() >= SUSPECTS_MAX && !self.suspects.contains_key(&id) {
                continue;
            }
            let [first_ms, last_ms] = self.suspects.entry(id).or_insert([now_ms; 2]);
            *last_ms = now_ms;
            lasting = lasting.or((now_ms - *first_ms >= LASTING_MS).then_some(target));
        }
        lasting
    }
}

/// `None` for a request that could not be stored either.
pub(super) fn storable(read: Result<Built, WriteError>) -> Result<Option<Request>, WriteError> {
    match read {
        Ok(built) => Ok(Some(built.request)),
        Err(error @ WriteError::Unavailable(_)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// At most `count_max` of so many positions, evenly spaced from a start that `seed` chooses.
fn spread(length: usize, count_max: usize, seed: i64) -> impl Iterator<Item = usize> {
    let count = length.min(count_max);
    let start = FixedHasher::default().hash_one(seed) as usize % length.max(1);
    (0..count).map(move |number| (start + number * length / count) % length)
}

pub(super) fn is_marker(request: &Request, series: usize, time_ms: i64) -> bool {
    let (times_ms, values) = request.samples_of(series);
    times_ms.binary_search(&time_ms).is_ok_and(|at| is_stale(values[at]))
}

pub(super) fn target_of(request: &Request, series: usize) -> String {
    let labels = request.canonical_labels(series);
    let [job, instance] = ["job", "instance"]
        .map(|name| shown(labels.as_ref().and_then(|it| it.get(name)).unwrap_or("").as_bytes()));
    format!("{{job={job}, instance={instance}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_takes_different_positions_and_reaches_all_in_time() {
        let mut reached = [false; 100];
        for seed in 0..500 {
            let positions = BTreeSet::from_iter(spread(100, 8, seed));
            assert_eq!(positions.len(), 8);
            positions.into_iter().for_each(|at| reached[at] = true);
        }
        assert!(reached.iter().all(|is_reached| *is_reached));
        assert_eq!((spread(3, 8, 1).count(), spread(0, 8, 1).count()), (3, 0));
    }

    #[test]
    fn a_target_is_named_only_if_the_same_series_is_missed_for_minutes() {
        let mut findings = Findings::default();
        for (minute, series, is_named) in
            [(0, 1, false), (4, 1, false), (5, 2, false), (6, 1, true), (70, 1, false)]
        {
            let named = findings
                .lasting_among([(SeriesId(series), "target".to_owned())].into(), minute * 60_000);
            assert_eq!(named.is_some(), is_named, "{minute}");
        }
    }
}
