//! Runs the commands of a script on a store in memory.

use query::memory::MemoryStore;
use query::pieces::Splitting;
use query::{Engine, EngineOptions, QueryError, QueryResult, QueryTimes};

use crate::script::{Command, Eval, Steps, When};
use crate::{compare, rerun, storing, workspace};

/// Most samples a query may hold.
const SAMPLES_MAX: usize = 10_000;

/// Calls whose value is different for instant and range queries.
const OF_THE_QUERY: [&str; 4] = ["start()", "end()", "range()", "step()"];

/// The outcome of a script.
#[derive(Default)]
pub struct Outcome {
    /// Number of passed cases.
    pub passed: usize,
    /// Number of queries of the passed cases.
    pub queries: usize,
    /// What went wrong in the failed cases.
    pub failures: Vec<String>,
}

struct Storage {
    store: MemoryStore,
    engine: Engine,
}

/// The settings of upstream's tests.
pub fn upstream() -> EngineOptions {
    EngineOptions {
        delayed_name_removal: true,
        samples_max: SAMPLES_MAX,
        ..EngineOptions::default()
    }
}

/// Runs all commands. A load that fails is a failure itself, and probably also fails later cases.
pub fn run(commands: &[Command], options: EngineOptions) -> Outcome {
    let mut outcome = Outcome::default();
    let mut storage = Storage { store: MemoryStore::default(), engine: Engine::new(options) };
    for command in commands {
        match command {
            Command::Clear => storage.store = MemoryStore::default(),
            Command::Load { interval_ms, series, with_nhcb } => {
                let mut loads =
                    series.iter().map(|l| storing::series(&mut storage.store, *interval_ms, l));
                let loaded = loads.try_for_each(|loaded| loaded);
                let loaded = loaded.and_then(|()| match with_nhcb {
                    true => storing::converted(&mut storage.store, *interval_ms, series),
                    false => Ok(()),
                });
                outcome.failures.extend(loaded.err().map(|error| format!("load: {error}")));
            }
            Command::Eval(eval) => match case(&storage, eval) {
                Ok(queries) => {
                    outcome.passed += 1;
                    outcome.queries += queries;
                }
                Err(why) => {
                    outcome.failures.push(format!("line {}: {}: {why}", eval.line, eval.query));
                }
            },
        }
    }
    outcome
}

/// Runs a case with all its variants. Returns the number of queries.
fn case(storage: &Storage, eval: &Eval) -> Result<usize, String> {
    let at = match (eval.when, eval.expect.range) {
        (When::Range(_), _) => return once(storage, eval, &eval.query, eval.when).map(|_| 1),
        (When::Instant(_), Some(steps)) => steps.end_ms,
        (When::Instant(at), None) => at,
    };
    let mut queries = 0;
    for (text, time) in rerun::variants(&eval.query, at) {
        match variant(storage, eval, &text, time) {
            Ok(count) => queries += count,
            Err(error) => return Err(format!("as {text} at {time} ms: {error}")),
        }
    }
    Ok(queries)
}

/// Runs a variant of an instant case, and again as a range. Returns the number of queries.
fn variant(storage: &Storage, eval: &Eval, text: &str, time: i64) -> Result<usize, String> {
    if !once(storage, eval, text, When::Instant(time))? {
        return Ok(1);
    }
    let ran = as_range(storage, eval, text, time).map_err(|e| format!("as a range: {e}"))?;
    Ok(1 + usize::from(ran))
}

/// Runs a query once. Returns true for the expected value, false for the expected failure.
fn once(storage: &Storage, eval: &Eval, text: &str, when: When) -> Result<bool, String> {
    let has_value = judged(query(storage, text, when, Splitting::Never), eval, when)?;
    let split = query(storage, text, when, Splitting::Always);
    judged(split, eval, when).map_err(|error| format!("in pieces: {error}"))?;
    let in_parts = plan_of(storage, text, when)
        .and_then(|plan| workspace::run_in_parts(&storage.store, &plan));
    judged(in_parts, eval, when).map_err(|error| format!("in encoded parts: {error}"))?;
    Ok(has_value)
}

fn judged(found: Result<QueryResult, QueryError>, eval: &Eval, when: When) -> Result<bool, String> {
    let answer = match (found, &eval.expect.fail) {
        (Ok(answer), None) => answer,
        (Ok(_), Some(_)) => return Err("it should fail and does not".to_owned()),
        (Err(error), None) => return Err(format!("it fails: {error}")),
        (Err(error), Some(expected)) => return compare::failure(&error, expected).map(|()| false),
    };
    compare::annotations(&answer, &eval.expect)?;
    compare::value(&answer, eval, when)?;
    Ok(true)
}

/// Evaluates an instant case again as the middle step of a range. Returns false if the value
/// depends on the kind of the query, so that it did not run.
fn as_range(storage: &Storage, eval: &Eval, text: &str, at: i64) -> Result<bool, String> {
    let expect = &eval.expect;
    let depends = OF_THE_QUERY.iter().any(|call| text.contains(call));
    if expect.range.is_some() || expect.string.is_some() || depends {
        return Ok(false);
    }
    let steps = Steps { start_ms: at - 60_000, end_ms: at + 60_000, step_ms: 60_000 };
    let range = When::Range(steps);
    let answer = query(storage, text, range, Splitting::Never)
        .map_err(|error| format!("it fails: {error}"))?;
    if !expect.ordered {
        compare::middle(&answer, eval, at)?;
    }
    Ok(true)
}

fn query(
    storage: &Storage,
    text: &str,
    when: When,
    splitting: Splitting,
) -> Result<QueryResult, QueryError> {
    workspace::run(&storage.store, plan_of(storage, text, when)?, splitting, u64::MAX)
}

fn plan_of(storage: &Storage, text: &str, when: When) -> Result<query::Plan, QueryError> {
    let times = match when {
        When::Instant(at) => QueryTimes::Instant(at),
        When::Range(Steps { start_ms, end_ms, step_ms }) => {
            QueryTimes::Range { start_ms, end_ms, step_ms }
        }
    };
    storage.engine.prepare(text, times)
}
