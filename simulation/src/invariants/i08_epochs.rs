//! I8: an epoch of a hashring has one table.
//!
//! Two nodes with the same epoch have the same table, also at different times. While a node runs,
//! its epoch never goes back, and it acknowledges no write by an epoch that it has left.

use std::collections::BTreeMap;

use crate::violation::Violation;

/// A node's table of a hashring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSeen {
    pub node: String,
    /// Number of its start.
    pub boot: u64,
    /// Name of the hashring.
    pub ring: String,
    pub epoch: u64,
    /// Hash over the owners of all shards and the ring's settings.
    pub table_hash: u64,
}

/// All observations so far.
#[derive(Clone, Debug, Default)]
pub struct Epochs {
    tables: BTreeMap<(String, u64), (u64, String)>,
    last: BTreeMap<(String, u64, String), u64>,
}

impl Epochs {
    /// Checks the table of a node.
    pub fn observe(&mut self, seen: &TableSeen) -> Result<(), Violation> {
        let TableSeen { node, boot, ring, epoch, table_hash } = seen;
        let last = self.last.entry((node.clone(), *boot, ring.clone())).or_insert(*epoch);
        if *epoch < *last {
            let text = format!("{node} went from epoch {last} of {ring:?} back to {epoch}");
            return Err(Violation::new("I8", text));
        }
        *last = *epoch;
        let first = (*table_hash, node.clone());
        let (known, by) = self.tables.entry((ring.clone(), *epoch)).or_insert(first);
        if known != table_hash {
            let text = format!("{node} and {by} have different tables of {ring:?} epoch {epoch}");
            return Err(Violation::new("I8", text));
        }
        Ok(())
    }
}

/// Checks the epoch of an ack. `known` has the epochs of all hashrings, as the node knew them
/// before the ack.
pub fn check_ack(node: &str, acked: u64, known: &[u64]) -> Result<(), Violation> {
    if known.iter().min().is_none_or(|least| *least <= acked) {
        return Ok(());
    }
    let text = format!("{node} acknowledged a write by epoch {acked}; its rings had {known:?}");
    Err(Violation::new("I8", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(node: &str, boot: u64, epoch: u64, table_hash: u64) -> TableSeen {
        let ring = "default".to_owned();
        TableSeen { node: node.to_owned(), boot, ring, epoch, table_hash }
    }

    #[test]
    fn an_ack_names_no_epoch_that_all_rings_have_left() {
        check_ack("a", 4, &[4, 9]).unwrap();
        assert!(check_ack("a", 3, &[4, 9]).is_err());
    }

    #[test]
    fn an_epoch_has_one_table_and_does_not_go_back() {
        let mut epochs = Epochs::default();
        epochs.observe(&seen("a", 1, 1, 10)).unwrap();
        epochs.observe(&seen("b", 1, 1, 10)).unwrap();
        epochs.observe(&seen("a", 1, 2, 20)).unwrap();
        assert!(epochs.observe(&seen("b", 1, 2, 21)).is_err());
        assert!(epochs.observe(&seen("a", 1, 1, 10)).is_err());
        // After a start a node may replay older epochs.
        epochs.observe(&seen("a", 2, 1, 10)).unwrap();
    }
}
