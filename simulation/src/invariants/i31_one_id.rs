//! I31: a series has one id, whichever protocol brought it, and on all nodes.
//!
//! Queries merge series by their labels, so no answer would show a second id. But the series would
//! count twice for limits, have other owners, and its conflicts would go unnoticed. The history
//! checks the other part of I31: the counts in the answers of remote write 2.0.

use std::collections::BTreeMap;

use proto::SeriesId;

use crate::violation::Violation;
use crate::workload::SeriesKey;

/// The id with which each series was first seen.
#[derive(Default)]
pub struct Ids(BTreeMap<SeriesKey, SeriesId>);

impl Ids {
    /// Checks the id of a series in a node's head.
    pub fn check(&mut self, node: &str, key: &SeriesKey, id: SeriesId) -> Result<(), Violation> {
        let first = *self.0.entry(key.clone()).or_insert(id);
        if first == id {
            return Ok(());
        }
        Err(Violation::new("I31", format!("{node} has {key} as {id:?}, but it was {first:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::key;

    #[test]
    fn a_second_id_is_noticed() {
        let mut ids = Ids::default();
        ids.check("n1", &key("a"), SeriesId(1)).unwrap();
        ids.check("n1", &key("b"), SeriesId(2)).unwrap();
        ids.check("n2", &key("a"), SeriesId(1)).unwrap();
        assert!(ids.check("n2", &key("a"), SeriesId(2)).is_err());
    }
}
