//! Raises the lag of groups that have recorded from the incomplete results of another group.
//!
//! Such a group may run on another node. A lag also says that its time is finished, so it is
//! raised only once that group has passed the time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use config::millis;
use proto::labels::METRIC_NAME;
use query::{Engine, Plan, QueryTimes};
use rules::Rule;
use tokio::time::sleep;

use super::Ruler;
use super::definition::{Definition, Parsed};
use super::links::are_too_many;
use super::missed::Missed;
use super::results::Results;
use super::schedule::Patience;
use super::source::{Obstacle, TenantSource};

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// A group that has not passed the times by then is not marked, nor one with a longer offset.
const WAIT_MS_MAX: i64 = 3_600_000;

/// Evaluations of a group that have read incomplete results.
pub(super) struct Incomplete {
    pub definition: Arc<Definition>,
    pub missed: Missed,
}

/// How far back the selectors of a rule read a metric.
fn offsets_ms(rule: &Rule, metric: &str) -> impl Iterator<Item = i64> + use<> {
    let plan = Engine::default().prepare(&rule.expr, QueryTimes::Instant(0));
    let requests = plan.iter().flat_map(Plan::requests).filter(|request| {
        request.matchers.iter().all(|it| it.name() != METRIC_NAME || it.matches(metric))
    });
    let all = BTreeSet::from_iter(requests.map(|request| request.end_ms.saturating_neg()));
    all.into_iter().filter(|offset_ms| (0..=WAIT_MS_MAX).contains(offset_ms))
}

impl Ruler {
    /// Finds the other groups that read these rules of a group, directly or not.
    pub(super) fn note_readers(&self, of: &Definition, rules: &[usize], missed: Missed) {
        if are_too_many(&of.siblings) {
            return;
        }
        let interval_ms = millis(self.config.interval);
        let groups = Parsed::default().define(&self.cluster.state().rules, &of.tenant, interval_ms);
        let all = groups.iter().flat_map(|it| it.group.rules.iter().map(move |rule| (it, rule)));
        let mut others = Vec::from_iter(all.filter(|(_, rule)| rule.alerting.is_none()));
        let mut inputs = Vec::from_iter(rules.iter().map(|at| (of, &of.group.rules[*at], missed)));
        let mut found = self.board.readers.lock();
        while let Some((group, input, missed)) = inputs.pop() {
            let Some(own) = self.evaluations_in(group, missed) else { continue };
            // A result is read until the next one replaces it.
            let read = Missed { until_ms: own.until_ms + group.interval_ms - 1, ..own };
            let readers = others.extract_if(.., |(_, rule)| {
                rule.selects_by_name(&input.name) && rule.may_read_results_of(input, &group.group)
            });
            let each = readers.flat_map(|it| offsets_ms(it.1, &input.name).map(move |ms| (it, ms)));
            for ((reader, rule), offset_ms) in each {
                let [from_ms, until_ms] = [read.from_ms, read.until_ms].map(|ms| ms + offset_ms);
                let read = Missed { from_ms, until_ms, ..read };
                let Some(missed) = self.evaluations_in(reader, read) else { continue };
                inputs.push((reader, rule, missed));
                let is_known =
                    |it: &Incomplete| it.definition.key == reader.key && it.missed == missed;
                if reader.key != of.key && !found.iter().any(is_known) {
                    found.push(Incomplete { definition: reader.clone(), missed });
                }
            }
        }
    }

    /// Narrows the times to the first and the last query of a group among them.
    fn evaluations_in(&self, group: &Definition, missed: Missed) -> Option<Missed> {
        let timing = self.timing(group);
        let offset_ms = group.group.query_offset_ms;
        let from_ms = timing.time_after(missed.from_ms + offset_ms - 1) - offset_ms;
        let until_ms = timing.time_until(missed.until_ms + offset_ms) - offset_ms;
        (from_ms <= until_ms).then_some(Missed { from_ms, until_ms, ..missed })
    }

    pub(super) async fn keep_marking_readers(&self) {
        loop {
            sleep(CHECK_EVERY).await;
            let Some(now_ms) = self.now_ms() else { continue };
            let readers = std::mem::take(&mut *self.board.readers.lock());
            for reader in readers {
                let exists = self.cluster.state().rules.get(&reader.definition.key).is_some();
                if exists
                    && let Err(Obstacle(why)) = Box::pin(self.mark_reader(&reader, now_ms)).await
                    && now_ms - reader.missed.until_ms < WAIT_MS_MAX
                {
                    tracing::debug!(why, "the lag of a group is raised later");
                    self.board.readers.lock().push(reader);
                }
            }
        }
    }

    async fn mark_reader(&self, reader: &Incomplete, now_ms: i64) -> Result<(), Obstacle> {
        let Incomplete { definition, missed } = reader;
        let last_ms = missed.until_ms + definition.group.query_offset_ms;
        let source = TenantSource::new(self, definition, Patience::None);
        if now_ms < last_ms || source.last_finished(last_ms - 1, now_ms).await? < Some(last_ms) {
            return Err(Obstacle("the group has not passed these times".to_owned()));
        }
        Results::new(self, definition, last_ms).unfenced().mark_incomplete(Some(*missed), &[]).await
    }
}
