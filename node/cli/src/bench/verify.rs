//! `--verify`: asks queries while the load runs, and then reads every acked sample back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::ClientError;
use client::login::Http;
use client::query::{self, Method, Series};
use proto::TenantName;
use proto::labels::METRIC_NAME;
use serde::Serialize;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep};

use super::BenchError;
use super::options::WriteOptions;
use super::series::{SERIES_PER_TARGET, SeriesPlan};
use super::worker::Acked;

/// Pause between two queries.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest wait for a complete answer after the load.
const COMPLETE_DEADLINE: Duration = Duration::from_secs(120);
/// The longest time from a query to its evaluation, milliseconds.
const ANSWER_MS_MAX: i64 = 60_000;
/// The label of granary's answers that names the tenant.
const TENANT_LABEL: &str = "tenant_id";

/// The queries that were sent while the load ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Queries {
    /// Answers.
    pub answered: u64,
    /// Answers with a warning, or with fewer series than there are.
    pub incomplete: u64,
    /// Queries without an answer: their node did not run or was not ready.
    pub unanswered: u64,
    /// What was wrong with the first incomplete answer.
    pub first_incomplete: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Samples {
    /// Samples that are there.
    pub read: u64,
    /// Acked samples that are not.
    pub missing: u64,
    /// Samples that are there once more.
    pub duplicated: u64,
    /// Samples with another value, time or label than any that was sent.
    pub wrong: u64,
    /// How many samples are missing, by tenant and time in milliseconds since 1970.
    pub gaps: BTreeMap<String, u64>,
}

/// What `--verify` found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// While the load ran.
    pub queries: Queries,
    /// Afterwards.
    pub samples: Samples,
}

impl Verified {
    /// Whether every answer was complete and right.
    pub(crate) fn is_good(&self) -> bool {
        let Samples { read, missing, duplicated, wrong, .. } = self.samples;
        self.queries.incomplete == 0 && read > 0 && missing + duplicated + wrong == 0
    }
}

/// The series of one place in all targets.
fn selector(place: u32, plan: &SeriesPlan) -> Result<String, BenchError> {
    let labels = plan.labels(place, 0).map_err(|error| BenchError::Series(error.to_string()))?;
    let named = labels.iter().filter(|(name, _)| [METRIC_NAME, "path"].contains(name));
    let matchers: Vec<String> = named.map(|(name, value)| format!("{name}={value:?}")).collect();
    Ok(format!("{{{}}}", matchers.join(",")))
}

/// Sends a query each second, to one node after the other, until `is_over`.
pub(super) async fn watch(
    options: WriteOptions,
    plan: SeriesPlan,
    http: Http,
    is_over: Receiver<bool>,
) -> Result<Queries, BenchError> {
    let targets = options.series.div_ceil(SERIES_PER_TARGET);
    let series = u64::from(targets) * u64::from(options.tenants);
    let expression = format!("count({})", selector(0, &plan)?);
    let mut queries = Queries::default();
    // The first round takes a while.
    let mut is_begun = false;
    for url in options.verify.iter().cycle() {
        sleep(PAUSE).await;
        if *is_over.borrow() {
            break;
        }
        let Ok(client) = http.client().await else {
            queries.unanswered += 1;
            continue;
        };
        match query::instant(&client, url, Method::Get, &expression).await {
            Ok(answer) => {
                let count = answer.rows.first().and_then(|row| row.value.parse().ok());
                let has_all = count.is_some_and(|count: u64| count >= series);
                let is_short = is_begun && !has_all;
                is_begun |= has_all;
                queries.answered += 1;
                let short = is_short.then(|| format!("{} of {series} series", count.unwrap_or(0)));
                if let Some(why) = answer.warnings.first().cloned().or(short) {
                    queries.incomplete += 1;
                    queries.first_incomplete.get_or_insert(why);
                }
            }
            Err(_) => queries.unanswered += 1,
        }
    }
    Ok(queries)
}

/// Reads the samples of a run back.
pub(super) struct Reader<'a> {
    pub options: &'a WriteOptions,
    pub plan: &'a SeriesPlan,
    pub http: Http,
    pub first_ms: i64,
}

impl Reader<'_> {
    /// Compares what is there with what was acked.
    pub(super) async fn check(
        &self,
        acked: &Acked,
        now_ms: fn() -> i64,
    ) -> Result<Samples, BenchError> {
        let mut samples = Samples::default();
        for place in 0..SERIES_PER_TARGET.min(self.options.series) {
            // The range ends when a node answers.
            let range_ms = now_ms() - self.first_ms + ANSWER_MS_MAX;
            let selector = format!("{}[{range_ms}ms]", selector(place, self.plan)?);
            let series = self.read(&selector).await?;
            self.compare(place, &series, acked, &mut samples);
        }
        Ok(samples)
    }

    /// The first complete answer of any node.
    async fn read(&self, selector: &str) -> Result<Vec<Series>, ClientError> {
        let begun = Instant::now();
        let mut last = String::new();
        for url in self.options.verify.iter().cycle() {
            match query::samples(&self.http.client().await?, url, selector).await {
                Ok((series, warnings)) if warnings.is_empty() => return Ok(series),
                Ok((_, warnings)) => last = warnings.join("; "),
                Err(error) => last = error.to_string(),
            }
            if begun.elapsed() > COMPLETE_DEADLINE {
                break;
            }
            sleep(PAUSE).await;
        }
        Err(ClientError::Answer(format!("no complete answer to {selector}: {last}")))
    }

    /// Compares the series of one place in all targets.
    pub(super) fn compare(
        &self,
        place: u32,
        series: &[Series],
        acked: &Acked,
        samples: &mut Samples,
    ) {
        let mut there = BTreeSet::new();
        for found in series {
            let Some((tenant, number, generation)) = self.identify(place, &found.labels) else {
                samples.wrong += found.samples.len() as u64;
                continue;
            };
            let ages =
                found.samples.iter().map(|(time_ms, value)| (time_ms - self.first_ms, value));
            // Earlier samples are of another run.
            for (age_ms, value) in ages.filter(|(age_ms, _)| *age_ms >= 0) {
                let round = u64::try_from(age_ms / self.options.interval_ms).unwrap_or_default();
                let target = number / SERIES_PER_TARGET;
                let is_right = age_ms == self.options.interval_ms * round as i64
                    && *value == self.plan.value(number, round)
                    && generation == self.plan.generation(target, age_ms);
                match is_right {
                    false => samples.wrong += 1,
                    true if there.insert((tenant, number, round)) => samples.read += 1,
                    true => samples.duplicated += 1,
                }
            }
        }
        for ((tenant, first), rounds) in acked {
            let end = self.options.series.min(first + self.options.samples_per_request);
            for number in (*first..end).filter(|number| number % SERIES_PER_TARGET == place) {
                for round in rounds {
                    if !there.contains(&(tenant.as_str(), number, *round)) {
                        let time_ms = self.first_ms + self.options.interval_ms * *round as i64;
                        samples.missing += 1;
                        *samples.gaps.entry(format!("{tenant} at {time_ms}")).or_default() += 1;
                    }
                }
            }
        }
    }

    /// Tenant, number and generation of a series; `None` if none like it was sent.
    fn identify<'a>(
        &self,
        place: u32,
        labels: &'a BTreeMap<String, String>,
    ) -> Option<(&'a str, u32, u64)> {
        let tenant = labels.get(TENANT_LABEL)?;
        let address = labels.get("instance")?.strip_prefix("10.")?.strip_suffix(":9100")?;
        let mut target = 0;
        for part in address.split('.') {
            target = target << 8 | part.parse::<u32>().ok()?;
        }
        let number = target * SERIES_PER_TARGET + place;
        let generation = u64::from_str_radix(labels.get("pod")?.rsplit('-').next()?, 16).ok()?;
        let sent = self.plan.labels(number, generation).ok()?;
        let is_sent = number < self.options.series
            && TenantName::new(tenant).is_ok()
            && sent.iter().count() + 1 == labels.len()
            && sent.iter().all(|(name, value)| labels.get(name).is_some_and(|has| has == value));
        is_sent.then_some((tenant, number, generation))
    }
}
