//! Describes a part of a query, so that another node of the same version can make the same plan.

use proto::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

use super::{EngineOptions, Grid, Plan, QueryKind, QueryTimes, Role};
use crate::error::QueryError;
use crate::in_order::Workers;

/// Some steps of a query, or a leg of these steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Recipe {
    query: String,
    times: QueryTimes,
    lookback_ms: i64,
    samples_max: usize,
    subquery_step_ms: i64,
    count_samples: bool,
    delayed_name_removal: bool,
    steps: Grid,
    leg: Option<Vec<usize>>,
    /// The matchers of the leg's selector, and then those of its shard.
    matchers: Vec<(String, MatchOp, String)>,
}

impl Recipe {
    /// Describes a plan that is not inside a subquery.
    pub fn of(plan: &Plan) -> Recipe {
        let Plan { start_ms, end_ms, step_ms, options, .. } = *plan;
        let leg = match &plan.role {
            Role::Leg(leg) => Some(leg.path.clone()),
            Role::Root(_) => None,
        };
        let matchers = leg.iter().flat_map(|_| &plan.requests[0].matchers);
        let matchers = matchers.map(|it| (it.name().to_owned(), it.op(), it.value().to_owned()));
        Recipe {
            query: plan.query().to_owned(),
            times: match plan.kind {
                QueryKind::Instant => QueryTimes::Instant(start_ms),
                QueryKind::Range => QueryTimes::Range { start_ms, end_ms, step_ms },
            },
            lookback_ms: options.lookback_ms,
            samples_max: options.samples_max,
            subquery_step_ms: options.subquery_step_ms,
            count_samples: options.count_samples,
            delayed_name_removal: options.delayed_name_removal,
            steps: plan.grid,
            matchers: matchers.collect(),
            leg,
        }
    }

    /// Makes the plan. That takes as long as parsing the query.
    pub fn plan(&self, workers: Workers) -> Result<Plan, QueryError> {
        let options = EngineOptions {
            lookback_ms: self.lookback_ms,
            samples_max: self.samples_max,
            subquery_step_ms: self.subquery_step_ms,
            count_samples: self.count_samples,
            delayed_name_removal: self.delayed_name_removal,
            workers,
        };
        let whole = Plan::new(&self.query, self.times, options)?;
        let first = self.steps.start_ms.abs_diff(whole.start_ms) / whole.step_ms.max(1) as u64;
        let piece = whole.piece(first as usize..first as usize + self.steps.count);
        let Some(path) = &self.leg else { return Ok(piece) };
        let mut legs = piece.legs().0.into_iter();
        let leg = legs.find(|leg| matches!(&leg.role, Role::Leg(leg) if leg.path == *path));
        let leg = leg.ok_or_else(|| QueryError::execution("the query has no such part"))?;
        let of_shard = self.matchers.iter().skip(leg.requests[0].matchers.len());
        let of_shard: Result<Vec<_>, _> =
            of_shard.map(|(name, op, value)| Matcher::new(name, *op, value)).collect();
        Ok(leg.shard(&of_shard.map_err(|error| QueryError::execution(error.to_string()))?))
    }
}
