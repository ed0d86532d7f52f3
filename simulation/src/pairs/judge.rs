//! Checks I3, I50, I55 and I56. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use super::history::{History, Kind, Sample};
use super::reading::{AGE_MS_MAX, Query, STEP_MS, Stored};
use super::script::{BUSY, COUNTER, QUEUE, RATE, SCRAPE_MS, VERSIONS};
use crate::Violation;

type Result = std::result::Result<(), Violation>;

/// The range of the rates.
const RANGE_MS: i64 = 60_000;
/// A server's second scrape can come after three intervals, and the next evaluation after that.
const FIRST_RATE_MS: i64 = 3 * SCRAPE_MS + 10_000;

pub fn all(history: &History, stored: &Stored) -> Result {
    history.violation.clone().map_or(Ok(()), Err)?;
    let judge = Judge { history, stored };
    judge.check_invented()?;
    judge.check_acked()?;
    let twins = history.samples.iter().filter(|sample| sample.kind == Kind::Twin);
    let targets = BTreeSet::from_iter(twins.filter_map(|sample| sample.series.get("instance")));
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
    fn has(&self, sample: &Sample) -> bool {
        let samples = self.stored.samples.get(&sample.sent);
        samples.and_then(|samples| samples.get(&sample.time_ms)) == Some(&sample.bits)
    }

    /// I3: each stored sample was scraped, and has the labels that were sent.
    fn check_invented(&self) -> Result {
        let scraped = self.history.samples.iter().map(|it| (&it.sent, it.time_ms, it.bits));
        let scraped = BTreeSet::from_iter(scraped);
        let metrics = BTreeSet::from_iter(scraped.iter().map(|(series, ..)| series.metric_name()));
        let all = self.stored.samples.iter();
        for (series, samples) in all.filter(|(series, _)| metrics.contains(series.metric_name())) {
            let odd = samples.iter().find(|(t, bits)| !scraped.contains(&(series, **t, **bits)));
            if let Some(odd) = odd {
                return fail("I3", format!("no server has scraped {odd:?} of {series}"));
            }
        }
        Ok(())
    }

    /// I50: each acknowledged sample is stored, with its exemplar.
    fn check_acked(&self) -> Result {
        let all = self.history.samples.iter();
        for sample in all.filter(|it| it.acked_ms.is_some_and(|ms| ms < self.stored.times.end)) {
            if !self.has(sample) {
                return fail("I50", format!("{sample} is not stored"));
            }
            let key = (sample.sent.clone(), sample.time_ms);
            if sample.has_exemplar() && !self.stored.exemplars.contains(&key) {
                return fail("I50", format!("{sample} lacks its exemplar"));
            }
        }
        Ok(())
    }

    /// I55 and I56: queries and rules show each target as if one healthy server had scraped it.
    fn check_graph(&self, query: Query, targets: &BTreeSet<&str>) -> Result {
        let is_rule = query >= Query::RecordedAge;
        let times = self.stored.times.clone().step_by(STEP_MS as usize);
        for (time_ms, target) in times.flat_map(|ms| targets.iter().map(move |it| (ms, *it))) {
            if query == Query::Queued && target != BUSY
                || query == Query::RecordedRate && time_ms < FIRST_RATE_MS
                || is_rule && meets(&self.history.delays, time_ms - SCRAPE_MS..time_ms)
            {
                continue;
            }
            let value = self.stored.graphs[&query].get(&(target.to_owned(), time_ms)).copied();
            if !is_right(query, value) {
                let around = self.scrapes_before(query, target, time_ms);
                let text = format!("{query:?} of {target} is {value:?} at {time_ms}:{around}");
                return fail(if is_rule { "I56" } else { "I55" }, text);
            }
        }
        Ok(())
    }

    /// What became of the samples that a step reads, for the evidence.
    fn scrapes_before(&self, query: Query, target: &str, time_ms: i64) -> String {
        let metric = match query {
            Query::VersionAge => VERSIONS,
            Query::Queued => QUEUE,
            _ => COUNTER,
        };
        let all = self.history.samples.iter().filter(|it| {
            it.series.get("instance") == Some(target)
                && it.series.metric_name() == metric
                && (time_ms - RANGE_MS - SCRAPE_MS..time_ms + SCRAPE_MS).contains(&it.time_ms)
        });
        let each = all.map(|sample| {
            let fate = if self.has(sample) { "stored" } else { "not stored" };
            format!("\n  {sample}: {} {fate}", f64::from_bits(sample.bits))
        });
        each.collect()
    }
}

fn is_right(query: Query, value: Option<f64>) -> bool {
    let age_s_max = AGE_MS_MAX as f64 / 1000.0;
    match query {
        Query::Count | Query::Scraped | Query::Queued => value == Some(1.0),
        Query::Age | Query::RecordedAge => value.is_some_and(|age| age <= age_s_max),
        // Two samples are at least 5 s apart, and their values may be 200 ms late.
        Query::Rate | Query::RecordedRate => value.is_some_and(|it| (it / RATE - 1.0).abs() < 0.05),
        // One server's marker may follow the other one's last value by two intervals.
        Query::VersionAge => value.is_none_or(|age| age <= (2 * SCRAPE_MS / 1000) as f64),
        Query::Missed => value.is_none(),
    }
}
