//! Looks at what is stored: the recorded series of a rule, and the raw samples behind a difference.

use futures::future::join;
use proto::Matcher;
use proto::labels::METRIC_NAME;
use query::{Engine, QueryTimes};

use super::Times;
use super::queries::Query;
use super::results::{self, Leniency, Outcome};
use super::systems::{Systems, evaluate};
use crate::times::seconds;
use crate::{CliError, notation};

/// Two rulers evaluate at different moments, so their results are compared over such windows.
const WINDOW_MS: i64 = 600_000;
/// The functions that show wrong and doubled results, with their tolerances.
const OF_RECORDED: [(&str, f64); 2] = [("avg_over_time", 0.1), ("count_over_time", 0.35)];
/// VictoriaMetrics keeps about twelve digits.
const RAW_TOLERANCE: f64 = 1e-9;
const SAME_SAMPLES: &str = "both systems have the same raw samples for it, so only their query \
    languages differ, as MetricsQL does from PromQL";

impl Systems {
    /// The query that shows a difference, with its outcome. `None` unless both systems have results
    /// that differ: a rule may not be loaded yet.
    pub(super) async fn compare_recorded(
        &self,
        metric: &str,
    ) -> Result<Option<(String, Outcome)>, CliError> {
        let selector = notation::selector(&[Matcher::equal(METRIC_NAME, metric)]);
        for (function, tolerance) in OF_RECORDED {
            let text = format!("{function}({selector}[{}s])", WINDOW_MS / 1_000);
            let form = self.times.form(&text);
            let own = self.with_tenant(&form);
            let (old, new) = join(evaluate(&self.old, &form), evaluate(&self.new, &own)).await;
            let (Ok(old), Ok(new)) = (old?, new?) else { return Ok(None) };
            let mut leniency = self.leniency.clone();
            leniency.labels.insert(METRIC_NAME.to_owned());
            leniency.tolerance = leniency.tolerance.max(tolerance);
            // Where a series begins or ends, a window has few samples.
            leniency.spare_points = (WINDOW_MS / self.times.step_ms) as usize / 2 + 2;
            let outcome = results::compare(&old, &new, &leniency);
            let has_results = |body| results::compare(body, body, &leniency) == Outcome::Equal;
            if !outcome.agrees() && has_results(&old) && has_results(&new) {
                return Ok(Some((text, outcome)));
            }
        }
        Ok(None)
    }

    /// A line about a query that differs although its selectors have the same samples.
    pub(super) async fn language_as_cause(&self, query: &Query) -> Option<String> {
        let Times { start_ms, end_ms, step_ms } = self.times;
        let times = QueryTimes::Range { start_ms, end_ms, step_ms };
        let plan = Engine::default().prepare(&query.text, times).ok()?;
        let mut has_samples = false;
        for request in plan.requests() {
            let length_s = (request.end_ms - request.start_ms) / 1_000 + 1;
            let text = format!("{}[{length_s}s]", notation::selector(&request.matchers));
            let mut form = self.times.form(&text);
            form.retain(|(name, _)| !["start", "end", "step"].contains(name));
            form.push(("time", seconds(request.end_ms)));
            let [old, new] = [&self.old, &self.new].map(|remote| remote.below("api/v1/query"));
            let (old, new) = join(old.fetch(&form), new.fetch(&self.with_tenant(&form))).await;
            let leniency = Leniency {
                tolerance: RAW_TOLERANCE,
                // Systems differ in whether a range includes its start.
                after_ms: request.start_ms,
                ..self.leniency.clone()
            };
            match results::compare(&old.ok()?, &new.ok()?, &leniency) {
                Outcome::Equal => has_samples = true,
                Outcome::Empty => {}
                Outcome::Different(_) | Outcome::Failed(_) => return None,
            }
        }
        has_samples.then(|| SAME_SAMPLES.to_owned())
    }

    fn with_tenant(&self, form: &[(&'static str, String)]) -> Vec<(&'static str, String)> {
        form.iter().cloned().chain(self.tenant.clone().map(|tenant| ("tenant", tenant))).collect()
    }
}
