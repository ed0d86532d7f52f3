//! Describes a part of a query, so that another node of the same version can make the same plan.

use proto::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

use super::{EngineOptions, Grid, Plan, QueryKind, QueryTimes, Role};
use crate::error::QueryError;
use crate::in_order::Workers;

/// Some steps of a query, or a leg of these steps, or a shard of that leg.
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
    shard: Vec<(String, MatchOp, String)>,
}

impl Recipe {
    /// Describes a plan that is not inside a subquery.
    pub fn of(plan: &Plan) -> Recipe {
        let Plan { start_ms, end_ms, step_ms, options, .. } = *plan;
        let shard = plan.shard.iter().map(|m| (m.name().to_owned(), m.op(), m.value().to_owned()));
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
            leg: match &plan.role {
                Role::Leg(leg) => Some(leg.path.clone()),
                Role::Root(_) => None,
            },
            shard: shard.collect(),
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
        let shard = self.shard.iter().map(|(name, op, value)| Matcher::new(name, *op, value));
        let shard = shard.collect::<Result<Vec<_>, _>>();
        Ok(leg.shard(&shard.map_err(|error| QueryError::execution(error.to_string()))?))
    }
}
