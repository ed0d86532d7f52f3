//! Encodes the result of a part of a query for another node of the same version.

use serde::{Deserialize, Serialize};

use super::aggregate::Fold;
use super::partial::{Context, Partial, State};
use crate::annotations::Annotations;
use crate::dictionary::{Interner, PairId};
use crate::error::QueryError;
use crate::matrix::Matrix;
use crate::plan::{Plan, Role};
use crate::result::{ResultValue, SampleCounts};

#[derive(Serialize, Deserialize)]
struct Encoded<'p> {
    /// In the order of their IDs.
    #[serde(borrow)]
    pairs: Vec<(&'p str, &'p str)>,
    notes: Annotations,
    counts: SampleCounts,
    pieces: usize,
    values: Values,
}

#[derive(Serialize, Deserialize)]
enum Values {
    Rows(Matrix),
    Fold(Box<Fold>),
}

impl Partial {
    /// Encodes the result of a leg, or of some steps of a range query.
    pub fn encode(mut self, plan: &Plan) -> Result<Vec<u8>, QueryError> {
        self.state = match self.state {
            State::Value(ResultValue::Matrix { matrix, .. }) => State::Rows(matrix),
            State::Value(_) => return Err(QueryError::execution("an instant query is not a part")),
            state => state,
        };
        // This leaves the labels of the input behind.
        let Partial { state, mut context } = self.added_to(None);
        let values = match (state, &plan.role) {
            (State::Rows(rows), _) => Values::Rows(rows),
            (State::Fold(mut fold), Role::Leg(leg)) => {
                fold.report_notes(&plan.query, leg.expr(plan), &mut context.notes)?;
                Values::Fold(fold)
            }
            _ => return Err(QueryError::execution("the result belongs to another plan")),
        };
        let Context { names, notes, counts, pieces } = context;
        let pairs = (0..names.pairs_len() as PairId).map(|pair| names.pair(pair)).collect();
        postcard::to_vec(&Encoded { pairs, notes, counts, pieces, values }).map_err(invalid)
    }

    /// The inverse of [`Partial::encode`].
    pub fn decode(bytes: &[u8], plan: &Plan) -> Result<Partial, QueryError> {
        let Encoded { pairs, notes, counts, pieces, values } =
            postcard::from_bytes(bytes).map_err(invalid)?;
        let mut names = Interner::default();
        for (name, value) in pairs {
            names.intern(name, value);
        }
        let state = match (values, &plan.role) {
            (Values::Rows(matrix), Role::Root(_)) => {
                State::Value(ResultValue::Matrix { grid: plan.grid, matrix })
            }
            (Values::Rows(rows), Role::Leg(_)) => State::Rows(rows),
            (Values::Fold(fold), _) => State::Fold(fold),
        };
        Ok(Partial { state, context: Context { names, notes, counts, pieces } })
    }
}

fn invalid(error: impl std::fmt::Display) -> QueryError {
    QueryError::execution(format!("encoding a part of the query: {error}"))
}
