//! Checks I50 to I56. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::{Labels, STALE_NAN_BITS};

use super::faults::KEPT_MS;
use super::history::{History, Kind, Probe, Sample};
use super::reading::{DOUBLED_AGE_MS_MAX, GAP_MS_MAX, Query, STEP_MS, Stored};
use super::script::{BUSY, COUNTER, QUEUE, RATE, SCRAPE_MS, VERSIONS};
use crate::Violation;

type Result = std::result::Result<(), Violation>;

/// The history learns of a change of the terms or the setting within this time.
const NOTICED_MS: i64 = 1_000;
/// The samples of a successor are stored from its term's beginning, as far as a series had none
/// shortly before. All of them are stored after this time.
const TAKEN_OVER_MS: i64 = 15_000;
/// A switch ends no series whose last value is this much older than the failed server's newest.
const ORPHAN_AGE_MS_MAX: i64 = 2 * 60_000;
/// The range of the rates.
const RANGE_MS: i64 = 60_000;
/// A server's second scrape can come after three intervals, and the next evaluation after that.
const FIRST_RATE_MS: i64 = 3 * SCRAPE_MS + 10_000;

pub fn all(history: &History, stored: &Stored) -> Result {
    history.violation.clone().map_or(Ok(()), Err)?;
    let judge = Judge { history, stored };
    let mut twins: BTreeMap<&Labels, Vec<&Sample>> = BTreeMap::new();
    for sample in history.samples.iter().filter(|sample| sample.kind == Kind::Twin) {
        twins.entry(&sample.series).or_default().push(sample);
    }
    twins.values_mut().for_each(|scraped| scraped.sort_by_key(|sample| sample.time_ms));
    judge.check_invented()?;
    judge.check_acked()?;
    twins.values().try_for_each(|scraped| judge.check_order(scraped))?;
    twins.values().try_for_each(|scraped| judge.check_gaps(scraped))?;
    twins.values().try_for_each(|scraped| judge.check_end(scraped))?;
    judge.check_shards()?;
    judge.check_stored_once()?;
    history.probes.iter().try_for_each(|probe| judge.check_probe(probe))?;
    let targets = BTreeSet::from_iter(twins.keys().filter_map(|series| series.get("instance")));
    Query::ALL.into_iter().try_for_each(|query| judge.check_graph(query, &targets))
}

struct Judge<'a> {
    history: &'a History,
    stored: &'a Stored,
}

fn meets(all: &[Range<i64>], times: Range<i64>) -> bool {
    all.iter().any(|one| one.start <= times.end && times.start <= one.end)
}

fn fail(invariant: &'static str, evidence: String) -> Result {
    Err(Violation::new(invariant, evidence))
}

impl Judge<'_> {
    fn has_in(&self, series: &Labels, sample: &Sample) -> bool {
        let samples = self.stored.samples.get(series);
        samples.and_then(|samples| samples.get(&sample.time_ms)) == Some(&sample.bits)
    }

    /// With its replica label or without.
    fn has(&self, sample: &Sample) -> bool {
        self.has_in(&sample.series, sample) || self.has_in(&sample.sent, sample)
    }

    fn acked(&self) -> impl Iterator<Item = (&Sample, i64)> {
        let all = self.history.samples.iter();
        let all = all.filter_map(|sample| Some((sample, sample.acked_ms?)));
        all.filter(|(_, acked_ms)| *acked_ms < self.stored.times.end)
    }

    /// What became of the scrapes around some times, for the evidence.
    fn around(&self, scraped: &[&Sample], times: Range<i64>) -> String {
        let times = times.start - SCRAPE_MS..times.end + SCRAPE_MS;
        let each = scraped.iter().filter(|sample| times.contains(&sample.time_ms)).map(|sample| {
            let fate = match self.has_in(&sample.series, sample) {
                true => "stored",
                false if self.has(sample) => "stored as sent",
                false => "not stored",
            };
            format!("\n  {sample}: {} {fate}", f64::from_bits(sample.bits))
        });
        each.collect()
    }

    /// Whether a successor's stale marker was stored right behind a slightly later sample.
    fn is_moved_marker(&self, series: &Labels, time_ms: i64) -> bool {
        let Some(stored) = self.stored.samples.get(series) else { return false };
        stored.get(&time_ms) == Some(&STALE_NAN_BITS)
            && stored.contains_key(&(time_ms - 1))
            && self.history.samples.iter().any(|it| {
                it.series == *series
                    && it.bits == STALE_NAN_BITS
                    && (time_ms - 2 * SCRAPE_MS..time_ms).contains(&it.time_ms)
            })
    }

    /// Whether a standby's stale marker was stored right before another scrape of its target.
    fn is_marker_at_return(&self, series: &Labels, time_ms: i64) -> bool {
        let bits = self.stored.samples.get(series).and_then(|stored| stored.get(&time_ms));
        let all = || self.history.samples.iter();
        bits == Some(&STALE_NAN_BITS)
            && all().any(|it| {
                it.time_ms == time_ms + 1 && it.series.get("instance") == series.get("instance")
            })
            && all().any(|it| {
                it.series == *series
                    && it.bits == STALE_NAN_BITS
                    && (it.time_ms - time_ms).abs() < KEPT_MS
            })
    }

    /// Whether a stale marker follows one of a failed server's last values, right before a scrape
    /// that lacks the series. One with a single value does not wait for the rest of that scrape.
    fn is_marker_of_orphan(&self, series: &Labels, time_ms: i64) -> bool {
        let Some(stored) = self.stored.samples.get(series) else { return false };
        let mut scrape = self.history.samples.iter().filter(|it| {
            it.time_ms == time_ms + 1 && it.series.get("instance") == series.get("instance")
        });
        let is_left = self.history.terms_of(series).iter().any(|term| {
            let Some(failed_ms) = term.failed_ms else { return false };
            let mut last = stored.range(failed_ms - ORPHAN_AGE_MS_MAX..=failed_ms);
            last.any(|(ms, bits)| *ms < time_ms && *bits != STALE_NAN_BITS)
                && time_ms < term.began_ms + KEPT_MS
        });
        stored.get(&time_ms) == Some(&STALE_NAN_BITS)
            && is_left
            && scrape.clone().next().is_some()
            && (stored.range(..time_ms).count() == 1
                || scrape.all(|it| it.series != *series || it.bits == STALE_NAN_BITS))
    }

    /// Whether a node has chosen the time of a stale marker by another scrape of the target.
    fn is_marker_before_scrape(&self, series: &Labels, time_ms: i64) -> bool {
        self.is_marker_at_return(series, time_ms) || self.is_marker_of_orphan(series, time_ms)
    }

    /// I3: each stored sample was scraped.
    fn check_invented(&self) -> Result {
        let mut scraped = BTreeSet::new();
        for sample in &self.history.samples {
            scraped
                .extend([&sample.series, &sample.sent].map(|it| (it, sample.time_ms, sample.bits)));
        }
        let metrics = BTreeSet::from_iter(scraped.iter().map(|(series, ..)| series.metric_name()));
        let all = self.stored.samples.iter();
        for (series, samples) in all.filter(|(series, _)| metrics.contains(series.metric_name())) {
            let mut samples = samples.iter().filter(|(t, _)| {
                !self.is_moved_marker(series, **t) && !self.is_marker_before_scrape(series, **t)
            });
            if let Some(odd) = samples.find(|(t, bits)| !scraped.contains(&(series, **t, **bits))) {
                return fail("I3", format!("no server has scraped {odd:?} of {series}"));
            }
        }
        Ok(())
    }

    /// I50: only a standby's samples and exemplars may be missing after they were acknowledged.
    fn check_acked(&self) -> Result {
        for (sample, _) in self.acked().filter(|(it, acked_ms)| !self.is_standby(it, *acked_ms)) {
            if !self.has(sample) {
                return fail("I50", format!("{sample} is not stored"));
            }
            let keys = [&sample.series, &sample.sent].map(|it| (it.clone(), sample.time_ms));
            if sample.has_exemplar() && !keys.iter().any(|it| self.stored.exemplars.contains(it)) {
                return fail("I50", format!("{sample} lacks its exemplar"));
            }
        }
        Ok(())
    }

    /// Whether its server may have been a standby between its scrape and its acknowledgement.
    fn is_standby(&self, sample: &Sample, acked_ms: i64) -> bool {
        let terms = self.history.terms_of(&sample.series);
        let mut off = self.history.off.iter();
        let is_off = off.any(|off| off.start < sample.time_ms && acked_ms < off.end);
        let is_elected = terms.iter().enumerate().any(|(number, term)| {
            term.server == sample.server
                && (number == 0 || sample.time_ms > term.began_ms + TAKEN_OVER_MS)
                && term.closed_ms.is_none_or(|closed_ms| acked_ms < closed_ms - NOTICED_MS)
        });
        sample.kind != Kind::Outside && !terms.is_empty() && !is_off && !is_elected
    }

    /// I51: no scrape is missed.
    fn check_gaps(&self, scraped: &[&Sample]) -> Result {
        let series = &scraped[0].series;
        let mut times =
            Vec::from_iter(scraped.iter().filter(|it| self.has(it)).map(|it| it.time_ms));
        // A series must also have its first and its last scrapes.
        let mut values = scraped.iter().filter(|sample| sample.bits != STALE_NAN_BITS);
        times.push(scraped[0].time_ms);
        times.extend(values.next_back().map(|sample| sample.time_ms));
        times.sort_unstable();
        for gap in times.windows(2).map(|two| two[0]..two[1]) {
            if gap.end - gap.start > GAP_MS_MAX
                && gap.start + GAP_MS_MAX < self.stored.times.end
                && !meets(&self.history.holes, gap.clone())
            {
                let around = self.around(scraped, gap.clone());
                return fail("I51", format!("{series} has no sample within {gap:?}:{around}"));
            }
        }
        Ok(())
    }

    /// I51: a series that has ended has a stale marker after its last value.
    fn check_end(&self, scraped: &[&Sample]) -> Result {
        let Some(last) = scraped.iter().rfind(|sample| self.has(sample)) else { return Ok(()) };
        let end = last.time_ms..last.time_ms + 2 * SCRAPE_MS;
        let stored = self.stored.samples.get(&last.series).into_iter();
        let later = Vec::from_iter(stored.flat_map(|it| it.range(end.start + 1..)).map(|it| *it.0));
        if last.series.metric_name() != VERSIONS
            || last.bits == STALE_NAN_BITS
            || self.is_moved_marker(&last.series, last.time_ms + 1)
            || later.iter().any(|ms| self.is_marker_before_scrape(&last.series, *ms))
            || end.end > self.stored.times.end
            || meets(&self.history.crashes, end.clone())
        {
            return Ok(());
        }
        let around = self.around(scraped, end);
        fail(
            "I51",
            format!("{} has no stale marker, and goes on at {later:?}:{around}", last.series),
        )
    }

    /// I52: the values without the replica label come from the servers in the order of their terms,
    /// and no counter falls.
    fn check_order(&self, scraped: &[&Sample]) -> Result {
        let series = &scraped[0].series;
        let mut terms = self.history.terms_of(series);
        let mut before = 0.0;
        let values = scraped.iter().filter(|sample| sample.bits != STALE_NAN_BITS);
        for sample in values.filter(|sample| self.has_in(series, sample)) {
            let value = f64::from_bits(sample.bits);
            let what = match terms.iter().position(|term| term.server == sample.server) {
                None => "changes its server more often than its pair",
                Some(_) if series.metric_name() == COUNTER && value < before => "falls",
                Some(own) => {
                    terms = &terms[own..];
                    before = value;
                    continue;
                }
            };
            let around = self.around(scraped, sample.time_ms - SCRAPE_MS..sample.time_ms);
            return fail("I52", format!("{series} {what}, by {}:{around}", sample.time_ms));
        }
        Ok(())
    }

    /// I53: shards that pose as a pair lose nothing, and are reported.
    fn check_shards(&self) -> Result {
        for (sample, _) in self.acked().filter(|(sample, _)| sample.kind == Kind::Shard) {
            let is_at_risk = meets(&self.history.crashes, sample.time_ms..sample.time_ms);
            if !self.has(sample) && !is_at_risk {
                return fail("I53", format!("{sample} is not stored"));
            }
            if !self.stored.shards_differ && self.history.off.is_empty() {
                return fail("I53", "two shards count as twins".to_owned());
            }
        }
        Ok(())
    }

    /// I54: twins are stored once until a fault gives a reason for both.
    fn check_stored_once(&self) -> Result {
        let until_ms = self.history.unsettled_ms.map_or(i64::MAX, |ms| ms - KEPT_MS);
        let all = self.history.samples.iter();
        for sample in all.clone().filter(|it| it.kind == Kind::Twin && it.time_ms < until_ms) {
            if self.has_in(&sample.sent, sample) {
                let scraped = Vec::from_iter(all.filter(|it| it.series == sample.series));
                let around = self.around(&scraped, sample.time_ms - RANGE_MS..sample.time_ms);
                return fail("I54", format!("{sample} is stored with its replica label:{around}"));
            }
        }
        // The exemplars were read after the samples.
        let until_ms = until_ms.min(self.stored.times.end);
        let mut exemplars = self.stored.exemplars.iter().filter(|(_, time_ms)| *time_ms < until_ms);
        let odd = exemplars.find(|(series, time_ms)| {
            !self.stored.samples.get(series).is_some_and(|samples| samples.contains_key(time_ms))
        });
        odd.map_or(Ok(()), |(series, time_ms)| {
            fail("I54", format!("{series} has an exemplar at {time_ms}, and no sample"))
        })
    }

    /// I55: a query that meets a switch sees all kept requests of the new server, or warns.
    fn check_probe(&self, probe: &Probe) -> Result {
        if meets(&self.history.delays, probe.began_ms..probe.began_ms) {
            return Ok(());
        }
        let earlier = self.history.samples.iter().filter(|it| {
            it.acked_ms.is_some_and(|acked_ms| acked_ms < probe.began_ms)
                && it.server == probe.server
                && it.series.metric_name() == COUNTER
                && it.series.get("cluster") == Some(probe.pair)
        });
        for sample in earlier.filter(|it| self.has_in(&it.series, it)) {
            let seen_ms = sample.series.get("instance").and_then(|it| probe.newest_ms.get(it));
            if seen_ms < Some(&sample.time_ms) {
                return fail("I55", format!("a query at {} lacks {sample}", probe.began_ms));
            }
        }
        Ok(())
    }

    /// Whether a target has recent samples with a replica label.
    fn is_doubled(&self, target: &str, time_ms: i64) -> bool {
        self.history.samples.iter().any(|it| {
            (time_ms - 3 * SCRAPE_MS..=time_ms).contains(&it.time_ms)
                && it.series.get("instance") == Some(target)
                && it.kind == Kind::Twin
                && self.has_in(&it.sent, it)
        })
    }

    /// The targets and times of the brief versions that no server has marked. Only a scrape without
    /// the replica label ends one, so it shows for as long as the successor keeps its label.
    fn unmarked_versions(&self) -> Vec<(&str, Range<i64>)> {
        let all = self.history.samples.iter().filter(|it| it.acked_ms.is_some());
        let brief = all.filter(|it| it.kind == Kind::Uneven && it.series.metric_name() == VERSIONS);
        let (markers, values): (Vec<_>, Vec<_>) = brief.partition(|it| it.bits == STALE_NAN_BITS);
        let unmarked =
            values.into_iter().filter(|it| markers.iter().all(|m| m.series != it.series));
        let each = unmarked.filter_map(|it| {
            Some((it.series.get("instance")?, it.time_ms..it.time_ms + 5 * RANGE_MS))
        });
        each.collect()
    }

    /// I55 and I56: queries and rules show each target as if one healthy server had scraped it.
    fn check_graph(&self, query: Query, targets: &BTreeSet<&str>) -> Result {
        let is_rule = query >= Query::RecordedAge;
        let unmarked = self.unmarked_versions();
        let times = self.stored.times.clone().step_by(STEP_MS as usize);
        for (time_ms, target) in times.flat_map(|ms| targets.iter().map(move |it| (ms, *it))) {
            // Without a stale marker, a series is shown for five minutes.
            let reach_ms = if query == Query::VersionAge { 5 * RANGE_MS } else { RANGE_MS };
            if meets(&self.history.holes, time_ms - reach_ms - 2 * SCRAPE_MS..time_ms)
                || query == Query::VersionAge
                    && unmarked.iter().any(|it| it.0 == target && it.1.contains(&time_ms))
                    && self.is_doubled(target, time_ms)
                || query == Query::Queued && target != BUSY
                || query == Query::RecordedRate && time_ms < FIRST_RATE_MS
                || is_rule && meets(&self.history.delays, time_ms - SCRAPE_MS..time_ms)
            {
                continue;
            }
            let value = self.stored.graphs[&query].get(&(target.to_owned(), time_ms)).copied();
            if !is_right(query, value, false)
                && !is_right(query, value, self.is_doubled(target, time_ms))
            {
                let invariant = if is_rule { "I56" } else { "I55" };
                let metric = match query {
                    Query::VersionAge => VERSIONS,
                    Query::Queued => QUEUE,
                    _ => COUNTER,
                };
                let all = self.history.samples.iter().filter(|it| {
                    it.series.get("instance") == Some(target) && it.series.metric_name() == metric
                });
                let around = self.around(&Vec::from_iter(all), time_ms - RANGE_MS..time_ms);
                let text = format!("{query:?} of {target} is {value:?} at {time_ms}:{around}");
                return fail(invariant, text);
            }
        }
        Ok(())
    }
}

fn is_right(query: Query, value: Option<f64>, is_doubled: bool) -> bool {
    let age_s_max = if is_doubled { DOUBLED_AGE_MS_MAX } else { GAP_MS_MAX } as f64 / 1000.0;
    match query {
        // Their rules have the shorter limit, so the two late ones take their place.
        Query::Scraped | Query::Missed if is_doubled => true,
        Query::Count | Query::Scraped | Query::ScrapedLate | Query::Queued => value == Some(1.0),
        Query::Age | Query::RecordedAge => value.is_some_and(|age| age <= age_s_max),
        // Two samples are at least 5 s apart, and their values may be 200 ms late.
        Query::Rate | Query::RecordedRate => value.is_some_and(|it| (it / RATE - 1.0).abs() < 0.05),
        // One server's marker may follow the other one's last value by two intervals.
        Query::VersionAge => value.is_none_or(|age| age <= (2 * SCRAPE_MS / 1000) as f64),
        Query::Missed | Query::MissedLate => value.is_none(),
    }
}
