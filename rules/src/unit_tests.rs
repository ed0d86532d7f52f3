//! The unit tests of `promtool test rules`: series in a short notation, and the alerts and answers
//! that rules should make of them.

mod checks;
mod series;
mod spec;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use futures::executor::block_on;
use proto::{FloatHistogram, Labels};
use query::notation::{self, as_stored};
use query::syntax::duration_text;
use query::{Engine, EngineOptions, QueryTimes};

use crate::evaluation::{Environment, RuleState, Source};
use crate::group::Group;
use crate::sample::{Answer, Sample, Value};
use crate::yaml::documents;
use series::Series;
pub use spec::{Test, TestFile};

/// Most evaluations of one test, and most samples of its series.
const EVALUATIONS_MAX: i64 = 1_000_000;
const SAMPLES_MAX: usize = 20_000_000;

impl TestFile {
    pub fn read(text: &str) -> Result<TestFile, String> {
        let file: TestFile = documents(text)?.into_iter().next().unwrap_or_default();
        let order = &file.group_eval_order;
        match order.iter().enumerate().find(|(at, name)| order[..*at].contains(name)) {
            Some((_, name)) => Err(format!("group_eval_order has {name:?} twice")),
            None => Ok(file),
        }
    }

    /// Runs one of its tests with the groups of its rule files. Returns what failed.
    pub fn run(&self, test: &Test, groups: &[&Group], options: RunOptions) -> Vec<String> {
        let mut groups = groups.to_vec();
        // Groups that the order leaves out come first, as in promtool.
        groups.sort_by_key(|group| self.group_eval_order.iter().position(|n| *n == group.name));
        let mut run = Run::new(self, test, groups, options);
        let ended = block_on(run.all());
        run.failures.extend(ended.err());
        run.failures
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// The test's `start_timestamp`, or 0.
    pub start_ms: i64,
    /// Prometheus' feature `promql-delayed-name-removal`.
    pub delayed_name_removal: bool,
    /// Gets a line for each sample of the input and of the rules.
    pub debug: Option<fn(&str)>,
}

struct Store {
    series: Series,
    /// The last sample of each series, if it is a histogram.
    histograms: BTreeMap<Labels, Arc<FloatHistogram>>,
    engine: Engine,
    debug: Option<fn(&str)>,
}

impl Store {
    fn push(&mut self, sample: Sample, time_ms: i64) -> Result<(), String> {
        if let Some(debug) = self.debug {
            debug(&format!("{} @[{time_ms}]", checks::sample_text(&sample)));
        }
        let Sample { labels, value } = sample;
        let last = self.histograms.remove(&labels);
        match value {
            Value::Float(value) => self.series.store_of(&labels).push(&labels, time_ms, value),
            Value::Histogram(histogram) => {
                let stored = Arc::new(as_stored(&histogram, last.as_deref())?);
                self.series.store_of(&labels).push_histogram(&labels, time_ms, stored.clone());
                self.histograms.insert(labels, stored);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Source for Store {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        let plan = self.engine.prepare(expr, QueryTimes::Instant(time_ms));
        let plan = plan.map_err(|error| error.to_string())?;
        let result = query::run(&plan, &self.series, &AtomicBool::new(false)).await;
        Answer::of(&result.map_err(|error| error.to_string())?, |_| Ok(()))
    }
}

/// One test under way. Its offsets count from `start_ms`.
struct Run<'a> {
    file: &'a TestFile,
    test: &'a Test,
    groups: Vec<(&'a Group, Vec<RuleState>)>,
    start_ms: i64,
    step_ms: i64,
    store: Store,
    failures: Vec<String>,
}

impl<'a> Run<'a> {
    fn new(
        file: &'a TestFile,
        test: &'a Test,
        groups: Vec<&'a Group>,
        options: RunOptions,
    ) -> Run<'a> {
        let RunOptions { start_ms, delayed_name_removal, debug } = options;
        let step_ms = file.evaluation_interval.or(60_000);
        let engine = Engine::new(EngineOptions {
            subquery_step_ms: step_ms,
            delayed_name_removal,
            ..Default::default()
        });
        let states = |group: &'a Group| (group, vec![RuleState::default(); group.rules.len()]);
        Run {
            file,
            test,
            groups: groups.into_iter().map(states).collect(),
            start_ms,
            step_ms,
            store: Store { series: Series::default(), histograms: BTreeMap::new(), engine, debug },
            failures: Vec::new(),
        }
    }

    async fn all(&mut self) -> Result<(), String> {
        let Test { alert_rule_test: alerts, promql_expr_test: queries, .. } = self.test;
        if alerts.iter().any(|case| case.alertname.is_empty()) {
            return Err("an entry of alert_rule_test has no alertname".to_owned());
        }
        let times = alerts.iter().map(|case| case.eval_time.0);
        let end_ms = times.chain(queries.iter().map(|case| case.eval_time.0)).max().unwrap_or(0);
        if end_ms / self.step_ms > EVALUATIONS_MAX {
            return Err(format!(
                "it takes over {EVALUATIONS_MAX} evaluations: raise evaluation_interval"
            ));
        }
        let mut input = self.input(end_ms)?;
        for offset_ms in (0..=end_ms).step_by(self.step_ms as usize) {
            // Rules must not see the future, which `offset` and `@` can ask for.
            while let Some((at_ms, sample)) = input.pop_front_if(|(at_ms, _)| *at_ms <= offset_ms) {
                self.store.push(sample, self.start_ms + at_ms)?;
            }
            self.evaluate(offset_ms).await?;
            let until_next = offset_ms..offset_ms + self.step_ms;
            for case in alerts.iter().filter(|case| until_next.contains(&case.eval_time.0)) {
                self.failures.extend(checks::alerts(case, &self.groups).err());
            }
        }
        for case in queries {
            let answer = self.store.query(&case.expr, self.start_ms + case.eval_time.0).await;
            self.failures.extend(checks::samples(case, answer, self.file.fuzzy_compare).err());
        }
        Ok(())
    }

    /// The samples of the input series with their offsets, ascending.
    fn input(&self, end_ms: i64) -> Result<VecDeque<(i64, Sample)>, String> {
        let interval_ms = self.test.interval.or(self.step_ms);
        let mut all = Vec::new();
        for series in &self.test.input_series {
            let named = |error: String| format!("the series {}: {error}", series.series);
            let labels = checks::labels_of(&series.series).map_err(named)?;
            let values = series::shortened(&series.values, end_ms / interval_ms + 1);
            for (at, value) in (0i64..).zip(notation::values(&values).map_err(named)?) {
                let value = match value {
                    notation::Value::Missing => continue,
                    notation::Value::Stale => Value::STALE,
                    notation::Value::Number(value) => Value::Float(value),
                    notation::Value::Histogram(own) => Value::Histogram(own.histogram.into()),
                };
                all.push((
                    at.saturating_mul(interval_ms),
                    Sample { labels: labels.clone(), value },
                ));
            }
            if all.len() > SAMPLES_MAX {
                return Err(format!("input_series has over {SAMPLES_MAX} samples"));
            }
        }
        all.sort_by_key(|(offset_ms, _)| *offset_ms);
        Ok(all.into())
    }

    async fn evaluate(&mut self, offset_ms: i64) -> Result<(), String> {
        let time_ms = self.start_ms + offset_ms;
        let environment = Environment {
            external_labels: self.test.external_labels.clone(),
            external_url: self.test.external_url.clone(),
            ..Environment::default()
        };
        for (group, states) in &mut self.groups {
            for (rule, state) in group.rules.iter().zip(states) {
                let samples = state.evaluate(group, rule, time_ms, &environment, &self.store).await;
                let samples = samples.map_err(|error| {
                    format!("the rule {} at {}: {error}", rule.name, duration_text(offset_ms))
                })?;
                for sample in samples {
                    self.store.push(sample, time_ms - group.query_offset_ms)?;
                }
            }
        }
        Ok(())
    }
}
