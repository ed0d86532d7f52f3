//! Fills the past of recording rules: a node evaluates them, and the caller stores the results.
//!
//! Nothing but the results records how far a run has come. See ADR 0050.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::Labels;
use query::functions::rfc3339;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use storage::Chunk;
use storage::bucket::compaction::RANGE_MS;

use self::wire::{Counts, Deletions, Job, Outcome, Part, Plan, STEPS_MAX};

#[cfg(test)]
mod tests;
pub mod wire;

pub const HOUR_MS: i64 = 3_600_000;
/// Results are stored at the end of each range of blocks, and when they have so many bytes.
const BLOCK_BYTES: usize = 128 << 20;
const FIRST_STEPS: i64 = 360;
/// After so many successes in a row, a job asks for twice as many times.
const GROW_AFTER: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRIES_MAX: u32 = 600;

/// What a backfill acts on.
pub trait Surroundings {
    /// Sends a request to `/api/v1/granary/PATH`. Returns the status and the body.
    ///
    /// # Errors
    /// There was no response.
    fn ask(&mut self, request: &Request<'_>) -> Result<(u16, Vec<u8>), String>;

    /// Imports series as one block.
    ///
    /// # Errors
    /// They end the backfill.
    fn store(&mut self, series: BTreeMap<Labels, Vec<Chunk>>) -> Result<(), String>;

    /// Waits before a request is repeated.
    fn pause(&mut self, length: Duration);

    /// Shows the share of the work that is done, from 0 to 1, and what goes on.
    fn show(&mut self, done: f64, what: &str);

    /// The same while the work waits to try again.
    fn show_wait(&mut self, done: f64, what: &str) {
        self.show(done, what);
    }
}

pub struct Request<'r> {
    /// POST, or else GET.
    pub is_post: bool,
    /// Below `/api/v1/granary/`.
    pub path: &'static str,
    pub parameters: &'r [(&'static str, String)],
}

/// The rules and times to fill.
#[derive(Clone, Debug, Default)]
pub struct Backfill {
    /// The parameters of the plan: `tenant`, `start`, and others that narrow it.
    pub parameters: Vec<(&'static str, String)>,
    pub has_exact_labels: bool,
    pub allows_missing: bool,
    /// Set if the results become this revision of a correction.
    pub revision: Option<String>,
}

#[derive(Debug, Default)]
pub struct Report {
    pub jobs: Vec<(Job, Counts)>,
}

struct Run<'r> {
    backfill: &'r Backfill,
    around: &'r mut dyn Surroundings,
    /// A node needs a list of the bucket from after this time to have all results so far.
    listed_ms: i64,
    deletions: Deletions,
    pending: BTreeMap<Labels, Vec<Chunk>>,
    pending_bytes: usize,
    has_unlisted: bool,
    done_steps: i64,
    all_steps: i64,
}

/// How far a job has come.
struct Cursor {
    job: Job,
    counts: Counts,
    next_ms: i64,
    steps: i64,
    successes: u32,
}

impl Backfill {
    /// Evaluates and stores all that is missing. Returns once queries find it.
    ///
    /// # Errors
    /// What was stored stays, and another run goes on from there.
    pub fn run(&self, around: &mut dyn Surroundings) -> Result<Report, String> {
        let plan = self.plan(around)?;
        match plan.missing.first().filter(|_| !self.allows_missing) {
            Some(why) => Err(why.clone()),
            None => self.carry_out(plan.jobs, plan.deletions, around),
        }
    }

    pub fn plan(&self, around: &mut dyn Surroundings) -> Result<Plan, String> {
        Run::new(self, around).insist(false, "rules/backfill", &self.parameters)
    }

    pub fn carry_out(
        &self,
        jobs: Vec<Job>,
        deletions: Deletions,
        around: &mut dyn Surroundings,
    ) -> Result<Report, String> {
        let mut run = Run { deletions, ..Run::new(self, around) };
        run.all_steps = jobs.iter().map(|job| job.steps() + 1).sum();
        let mut cursors = Vec::from_iter(jobs.into_iter().map(Cursor::new));
        for pass in cursors.chunk_by_mut(|a, b| a.job.pass == b.job.pass) {
            run.await_list()?;
            while let Some(next_ms) = pass.iter().filter_map(Cursor::next_ms).min() {
                let end_ms = (next_ms.div_euclid(RANGE_MS) + 1) * RANGE_MS;
                let filled = pass.iter_mut().try_for_each(|it| run.fill_until(it, end_ms));
                // What was evaluated before an error is worth keeping.
                filled.and(run.store())?;
            }
        }
        run.await_list()?;
        Ok(Report { jobs: cursors.into_iter().map(|it| (it.job, it.counts)).collect() })
    }
}

impl Cursor {
    fn new(job: Job) -> Cursor {
        let counts = Counts::default();
        Cursor { next_ms: job.first_ms, job, counts, steps: FIRST_STEPS, successes: 0 }
    }

    fn last_ms(&self) -> i64 {
        self.job.last_ms + self.job.interval_ms
    }

    fn next_ms(&self) -> Option<i64> {
        Some(self.next_ms).filter(|next_ms| *next_ms <= self.last_ms())
    }

    /// The next times before `end_ms`; 0 if there are none.
    fn steps_before(&self, end_ms: i64) -> i64 {
        let length_ms = self.last_ms().min(end_ms - 1) - self.next_ms;
        (length_ms.div_euclid(self.job.interval_ms) + 1).clamp(0, self.steps)
    }

    /// Takes the outcome for so many times. Returns how many of them are done.
    fn advance(&mut self, steps: i64, outcome: &Outcome) -> Result<i64, String> {
        match outcome {
            Outcome::Filled { counts, .. } => {
                if let Some(reader) =
                    self.job.reader.as_ref().filter(|_| counts.deleted_samples > 0)
                {
                    return Err(format!(
                        "{reader} needs {} after {}, where a deletion covers it: see `granary \
                         series ls`, and choose other rules or times",
                        self.job.metric,
                        date(self.next_ms)
                    ));
                }
                self.counts.add(counts);
                self.successes += 1;
                if self.successes.is_multiple_of(GROW_AFTER) {
                    self.steps = (2 * self.steps).min(STEPS_MAX);
                }
                self.next_ms += steps * self.job.interval_ms;
                Ok(steps)
            }
            Outcome::TooLarge(_) if steps > 1 => {
                self.steps = steps / 2;
                self.successes = 0;
                Ok(0)
            }
            // A higher limit would bring results, which the rules that read them must not lack.
            Outcome::TooLarge(why) => {
                Err(format!("{} at {}: {why}", self.job.metric, date(self.next_ms)))
            }
        }
    }
}

impl<'r> Run<'r> {
    fn new(backfill: &'r Backfill, around: &'r mut dyn Surroundings) -> Run<'r> {
        Run {
            backfill,
            around,
            listed_ms: 0,
            deletions: Deletions::default(),
            pending: BTreeMap::new(),
            pending_bytes: 0,
            // An earlier run may have just stored some.
            has_unlisted: true,
            done_steps: 0,
            all_steps: 0,
        }
    }

    fn fill_until(&mut self, cursor: &mut Cursor, end_ms: i64) -> Result<(), String> {
        while let steps @ 1.. = cursor.steps_before(end_ms) {
            self.show(&format!("{} {}", date(cursor.next_ms), cursor.job.metric));
            let part = Part {
                job: Job { inputs: BTreeMap::new(), ..cursor.job.clone() },
                first_ms: cursor.next_ms,
                steps,
                has_exact_labels: self.backfill.has_exact_labels,
                allows_missing: self.backfill.allows_missing,
            };
            let part = serde_json::to_string(&part).expect("it has only texts and numbers");
            let outcome = self.ask_listed(Some(part))?;
            self.done_steps += cursor.advance(steps, &outcome)?;
            let Outcome::Filled { series, .. } = outcome else { continue };
            for series in series {
                let (labels, chunks) = series.decode()?;
                let chunk_bytes = chunks.iter().map(|it| size_of::<Chunk>() + it.data.len());
                self.pending_bytes += labels.as_bytes().len() + chunk_bytes.sum::<usize>();
                self.pending.entry(labels).or_default().extend(chunks);
            }
            if self.pending_bytes >= BLOCK_BYTES {
                self.store()?;
            }
        }
        Ok(())
    }

    fn store(&mut self) -> Result<(), String> {
        if self.pending.is_empty() {
            return Ok(());
        }
        self.show("uploading");
        // Results of deleted samples must not outlive them.
        self.ask_listed::<Option<()>>(None)?;
        self.pending_bytes = 0;
        self.has_unlisted = true;
        self.around.store(std::mem::take(&mut self.pending))
    }

    /// Has the bucket listed, and waits until the node reads what was stored.
    fn await_list(&mut self) -> Result<(), String> {
        #[derive(Deserialize)]
        struct Wanted {
            since_ms: Option<i64>,
        }
        if !std::mem::take(&mut self.has_unlisted) {
            return Ok(());
        }
        for _ in 0..RETRIES_MAX {
            if let Wanted { since_ms: Some(since_ms) } = self.insist(true, "bucket/compact", &[])? {
                self.listed_ms = since_ms;
                return self.ask_listed::<Option<()>>(None).map(drop);
            }
            self.around.pause(RETRY_PAUSE);
        }
        Err("the node has no contact with its cluster".to_owned())
    }

    fn ask_listed<T: DeserializeOwned>(&mut self, part: Option<String>) -> Result<T, String> {
        let tenant = self.backfill.parameters.iter().filter(|(name, _)| *name == "tenant").cloned();
        let own = [
            ("listed_ms", self.listed_ms.to_string()),
            ("deleted_ms", self.deletions.last_ms.to_string()),
            ("of_all", self.deletions.of_all.to_string()),
        ];
        let mut all = Vec::from_iter(tenant.chain(own).chain(part.map(|part| ("part", part))));
        all.extend(self.backfill.revision.clone().map(|id| ("revision", id)));
        self.insist(false, "rules/backfill/results", &all)
    }

    /// Repeats a request while the cause of its failure may pass.
    fn insist<T: DeserializeOwned>(
        &mut self,
        is_post: bool,
        path: &'static str,
        parameters: &[(&'static str, String)],
    ) -> Result<T, String> {
        let mut why = String::new();
        for _ in 0..RETRIES_MAX {
            why = match self.around.ask(&Request { is_post, path, parameters }) {
                Ok((200, body)) => {
                    let read = serde_json::from_slice(&body);
                    return read
                        .map_err(|error| format!("the node's response is invalid: {error}"));
                }
                Ok((status @ (429 | 502..=504), body)) => error_of(status, &body),
                Ok((status, body)) => return Err(error_of(status, &body)),
                Err(why) => why,
            };
            let done = self.done();
            self.around.show_wait(done, &format!("waiting: {why}"));
            self.around.pause(RETRY_PAUSE);
        }
        Err(why)
    }

    fn show(&mut self, what: &str) {
        let done = self.done();
        self.around.show(done, what);
    }

    fn done(&self) -> f64 {
        self.done_steps as f64 / self.all_steps.max(1) as f64
    }
}

fn error_of(status: u16, body: &[u8]) -> String {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    match body["error"].as_str() {
        Some(error) => error.to_owned(),
        None => format!("the node responds with status {status}"),
    }
}

pub fn date(time_ms: i64) -> String {
    rfc3339(time_ms.div_euclid(1_000))
}
