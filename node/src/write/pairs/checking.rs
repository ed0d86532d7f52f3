//! Looks for the counterparts of a standby's samples, and stores those that have none.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use proto::SeriesId;
use proto::maps::FixedHasher;

use super::plan::{Tally, has_counterpart, is_foreign};
use super::{Kept, Server};
use crate::metrics::Reason;
use crate::write::replica::Reading;
use crate::write::request::{Request, shown};
use crate::write::{Ingester, WriteError};

/// A check looks up so many samples, from at most so many requests.
const CHECKED_SAMPLES: usize = 64;
const CHECKED_REQUESTS: usize = 8;
/// Each sample is looked up for this long after a difference. The stale markers of the series that
/// were stored come up to two intervals later.
const CAREFUL_MS: i64 = 3 * 60_000;
/// A target is named when checks this far apart have missed its series. Pods that come and go
/// differ for a shorter time.
const LASTING_MS: i64 = 5 * 60_000;
/// Most targets of a server that are remembered, and for how long after their last miss.
const SUSPECTS_MAX: usize = 256;
const SUSPECT_MS_MAX: i64 = 60 * 60_000;

/// What a node's checks of one server have found.
#[derive(Default)]
pub(super) struct Findings {
    has_failed: bool,
    /// Until then each sample is looked up.
    careful_until_ms: i64,
    /// When checks have first and last missed series of each target.
    suspects: BTreeMap<String, [i64; 2]>,
}

/// The result of one check.
#[derive(Default)]
struct Check {
    tally: Tally,
    /// Some of the targets of the missing samples.
    targets: BTreeSet<String>,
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
            self.find_missing(server, requests[at], samples_max, &mut check).await?;
        }
        let was_careful = now_ms < findings.careful_until_ms;
        let mut missing = Vec::new();
        if (was_careful || check.tally.needs_care()) && requests.iter().any(|it| !it.is_stored) {
            check = Check::default();
            for kept in requests {
                missing.push(self.find_missing(server, kept, usize::MAX, &mut check).await?);
            }
        }
        if check.tally.needs_care() {
            findings.careful_until_ms = now_ms + CAREFUL_MS;
        }
        for (kept, ids) in requests.iter().zip(missing) {
            if now_ms < findings.careful_until_ms && !ids.is_empty() && !kept.is_stored {
                self.release_some(server, kept, ids).await?;
            }
        }
        let Check { tally, targets } = check;
        if tally.has_failed() {
            // A single check may have met a short outage of the elected server.
            let is_total = tally.foreign == tally.checked && tally.checked >= CHECKED_SAMPLES;
            let differs = is_recent && (findings.has_failed || is_total);
            self.note_failed_check(server, requests[0], tally, differs);
        } else if let Some(target) = findings.lasting_among(targets, now_ms) {
            self.report(server, |seen| seen.lacking = Some((now_ms, target)));
        }
        findings.has_failed = tally.has_failed();
        Ok(())
    }

    /// Looks up some samples of a request, and returns the series of those without a counterpart.
    async fn find_missing(
        &self,
        server: &Server,
        kept: &Kept,
        samples_max: usize,
        check: &mut Check,
    ) -> Result<Vec<SeriesId>, WriteError> {
        let request = match self.read_unlabeled(server, kept).await {
            Ok(built) => built.request,
            Err(error @ WriteError::Unavailable(_)) => return Err(error),
            // It could not be stored either.
            Err(_) => return Ok(Vec::new()),
        };
        let series = spread(request.series(), samples_max, kept.body.arrived_ms);
        let asked = Vec::from_iter(series.filter_map(|at| Some((at, request.time_of(at)?))));
        let lasts = self.router.last_samples(&request, &asked, Reading::Current).await?;
        check.tally.checked += asked.len();
        let mut missing = Vec::new();
        for ((series, time_ms), last) in asked.into_iter().zip(lasts) {
            if !has_counterpart(time_ms, last) {
                check.tally.foreign += usize::from(is_foreign(time_ms, last));
                missing.push(request.ids[series]);
                if missing.len() <= CHECKED_SAMPLES && check.targets.len() < SUSPECTS_MAX {
                    check.targets.insert(target_of(&request, series));
                }
            }
        }
        check.tally.missing += missing.len();
        Ok(missing)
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
    /// Notes the targets that a check has missed, and returns one that it has missed for long.
    fn lasting_among(&mut self, targets: BTreeSet<String>, now_ms: i64) -> Option<String> {
        self.suspects.retain(|_, [_, last_ms]| now_ms - *last_ms < SUSPECT_MS_MAX);
        let mut lasting = None;
        for target in targets {
            if self.suspects.len() >= SUSPECTS_MAX && !self.suspects.contains_key(&target) {
                continue;
            }
            let [first_ms, last_ms] = self.suspects.entry(target.clone()).or_insert([now_ms; 2]);
            *last_ms = now_ms;
            lasting = lasting.or((now_ms - *first_ms >= LASTING_MS).then_some(target));
        }
        lasting
    }
}

/// At most `count_max` of so many positions, evenly spaced from a start that `seed` chooses.
fn spread(length: usize, count_max: usize, seed: i64) -> impl Iterator<Item = usize> {
    let count = length.min(count_max);
    let start = FixedHasher::default().hash_one(seed) as usize % length.max(1);
    (0..count).map(move |number| (start + number * length / count) % length)
}

fn target_of(request: &Request, series: usize) -> String {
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
    fn only_a_target_that_is_missed_for_minutes_is_named() {
        let mut findings = Findings::default();
        for (minute, target, is_named) in
            [(0, "a", false), (4, "a", false), (5, "b", false), (6, "a", true), (70, "a", false)]
        {
            let named = findings.lasting_among([target.to_owned()].into(), minute * 60_000);
            assert_eq!(named.is_some(), is_named, "{minute}");
        }
    }
}
