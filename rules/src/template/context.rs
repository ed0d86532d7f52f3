//! What the functions of a running template share. They get nothing but their arguments, so it lies
//! with the thread meanwhile.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gotmpl::Value;
use proto::matcher::Replacement;

use super::formats::histogram_text;
use crate::evaluation::Environment;
use crate::sample::{self, Answer, Sample};

/// The steps that are reserved for each alert. Its templates get equal parts, so an expensive one
/// cannot spoil the others. A step is a word of a template, or some bytes that a function handles.
const RESERVED_STEPS: usize = 2_000;
/// Beyond that, templates share a pool: its first size, its growth with each alert, and its total.
const SHARED_STEPS_MIN: usize = 1_000_000;
const SHARED_STEPS_PER_ALERT: usize = 10_000;
const SHARED_STEPS_MAX: usize = 20_000_000;
pub(super) const STEP_BYTES: usize = 32;
/// Most different queries of these templates, and most rounds in which they are asked.
const QUERIES_MAX: usize = 5_000;
const ROUNDS_MAX: usize = 32;
/// Most bytes of all answers.
const ANSWER_BYTES_MAX: usize = 16 << 20;

thread_local! {
    static CURRENT: RefCell<Context> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Context {
    pub external_url: Arc<str>,
    pub implied_label: Option<(String, String)>,
    pub time_ms: i64,
    pub patterns: BTreeMap<String, Replacement<'static>>,
    /// What is left of the running template's own steps.
    reserved_steps: usize,
    /// What is left of the pool, and all that it has held.
    shared_steps: usize,
    granted_steps: usize,
    answers: BTreeMap<String, Result<Value, String>>,
    answer_bytes: usize,
    lacking: BTreeSet<String>,
    rounds: usize,
}

/// Runs `work` on the context of the running template.
pub(super) fn with<T>(work: impl FnOnce(&mut Context) -> T) -> T {
    CURRENT.with_borrow_mut(work)
}

/// Takes steps out of the budget.
pub(super) fn charge(steps: usize) -> Result<(), String> {
    with(|context| {
        let beyond = steps.saturating_sub(context.reserved_steps);
        context.reserved_steps = context.reserved_steps.saturating_sub(steps);
        let left = context.shared_steps.checked_sub(beyond);
        context.shared_steps = left.unwrap_or(0);
        let granted = context.granted_steps;
        left.map(drop).ok_or_else(|| format!("the templates of a rule take over {granted} steps"))
    })
}

impl Context {
    pub fn new(environment: &Environment, time_ms: i64) -> Context {
        let external_url = environment.external_url.as_str().into();
        let implied_label = environment.implied_label.clone();
        Context {
            external_url,
            implied_label,
            time_ms,
            shared_steps: SHARED_STEPS_MIN,
            granted_steps: SHARED_STEPS_MIN,
            ..Context::default()
        }
    }

    /// The value of a label that a set lacks.
    pub fn missing_label(&self, name: &str) -> String {
        let implied = self.implied_label.as_ref().filter(|(own, _)| own == name);
        implied.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// Runs one of an alert's `templates`.
    pub fn enter<T>(&mut self, templates: usize, run: impl FnOnce() -> T) -> T {
        self.reserved_steps = RESERVED_STEPS / templates.max(1);
        with(|current| std::mem::swap(current, self));
        let result = run();
        with(|current| std::mem::swap(current, self));
        result
    }

    pub fn allow_alert(&mut self) {
        let steps = SHARED_STEPS_PER_ALERT.min(SHARED_STEPS_MAX - self.granted_steps);
        self.shared_steps += steps;
        self.granted_steps += steps;
    }

    /// The answer to a query, or an error that ends the template until the next round has it.
    pub fn query(&mut self, text: &str) -> Result<Value, String> {
        if let Some(answer) = self.answers.get(text) {
            return answer.clone();
        }
        if self.rounds < ROUNDS_MAX && self.answers.len() + self.lacking.len() < QUERIES_MAX {
            self.lacking.insert(text.to_owned());
        }
        Err(format!(
            "the templates of a rule may run {QUERIES_MAX} queries, {ROUNDS_MAX} one after the other"
        ))
    }

    pub fn take_queries(&mut self) -> Vec<String> {
        self.rounds += 1;
        std::mem::take(&mut self.lacking).into_iter().collect()
    }

    pub fn answer(&mut self, query: String, answer: Result<Answer, String>) {
        let answer = answer.and_then(|Answer { samples, .. }| {
            let labels = samples.iter().flat_map(|sample| sample.labels.pairs());
            self.answer_bytes += samples.len() * 512 + labels.map(|l| l.len() + 96).sum::<usize>();
            if self.answer_bytes > ANSWER_BYTES_MAX {
                return Err(format!(
                    "the answers for templates take over {ANSWER_BYTES_MAX} bytes"
                ));
            }
            Ok(Value::List(samples.iter().map(|one| Value::Map(fields_of(one).into())).collect()))
        });
        self.answers.insert(query, answer);
    }
}

pub(super) fn map_of<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    let entries = labels.map(|(name, value)| (name.into(), Value::String(value.into())));
    Value::Map(Arc::new(entries.collect()))
}

/// `.Labels` and `.Value`.
pub(super) fn fields_of(sample: &Sample) -> BTreeMap<Arc<str>, Value> {
    let value = match &sample.value {
        sample::Value::Float(value) => Value::Float(*value),
        sample::Value::Histogram(histogram) => Value::String(histogram_text(histogram).into()),
    };
    [("Labels".into(), map_of(sample.labels.iter())), ("Value".into(), value)].into()
}
