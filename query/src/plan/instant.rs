//! A query that is parsed once and evaluated at many times.

use proto::Regexes;

use super::{EngineOptions, Grid, Plan, QueryKind, Tree};
use crate::error::QueryError;
use crate::syntax::parse_with;

/// Memory of a tree for each byte of its text, at most: `1+1` has three nodes.
const BYTES_PER_LETTER: usize = 128;
/// Searches cache as much as their patterns take, for each of several threads.
const REGEX_COPIES: usize = 10;

/// A parsed instant query; see [`crate::Engine::prepare_at`]. Clones share it.
#[derive(Clone, Debug)]
pub struct InstantQuery(Tree);

impl InstantQuery {
    pub fn parse(query: &str) -> Result<InstantQuery, QueryError> {
        let mut regexes = Regexes::default();
        let expr = parse_with(query, &mut regexes)?;
        Tree::new(query, expr, &regexes, 0, 0).map(InstantQuery)
    }

    /// About how much memory it may take.
    pub fn bytes(&self) -> usize {
        self.0.query.len() * BYTES_PER_LETTER + self.0.regex_bytes * REGEX_COPIES
    }

    pub(crate) fn plan(&self, time_ms: i64, options: EngineOptions) -> Plan {
        Plan::of(self.0.clone(), QueryKind::Instant, Grid::instant(time_ms), time_ms, options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Engine, QueryTimes};

    #[test]
    fn its_plan_is_that_of_the_text_at_any_time() {
        let engine = Engine::new(EngineOptions { lookback_ms: 7, ..EngineOptions::default() });
        for text in [
            "rate(a{b=~'(c|d)+'}[5m] offset 1m) / a @ end()",
            "max_over_time(a[1m + step() + range():] @ start())",
            "info(a)",
        ] {
            let query = InstantQuery::parse(text).unwrap();
            for time_ms in [0, 1_234_567] {
                let again = engine.prepare_at(&query, time_ms).unwrap();
                let anew = engine.prepare(text, QueryTimes::Instant(time_ms)).unwrap();
                assert_eq!(format!("{again:?}"), format!("{anew:?}"));
            }
        }
    }
}
