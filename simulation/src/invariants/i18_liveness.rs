//! I18: a cluster recovers after the faults.
//!
//! Within a bound after the last fault, all nodes are ready, all voters run, all requests have
//! ended, and every node answers a query; `run/healing.rs` checks that.
//!
//! During faults: a healthy node with a lease refuses a write only if more than one node of the
//! hashring is not healthy, or if fewer than W are. For one unhealthy node a fallback takes over.

use crate::violation::Violation;

/// A write that a healthy node with a lease refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Describes the write in the evidence.
    pub about: String,
    /// Nodes of the hashring, or its zones if writers count those.
    pub nodes: usize,
    /// Those that were healthy all the time.
    pub healthy: usize,
    /// Copies that an ack needs (W).
    pub copies_needed: usize,
}

/// Checks that there was a reason to refuse a write.
pub fn check_refusal(refusal: &Refusal) -> Result<(), Violation> {
    let Refusal { about, nodes, healthy, copies_needed } = refusal;
    if healthy < copies_needed || nodes - healthy > 1 {
        return Ok(());
    }
    let text = format!("{about} was refused, although {healthy} of {nodes} were well");
    Err(Violation::new("I18", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_refused_only_if_more_than_one_node_is_unhealthy() {
        let table = [(2, 1, true), (5, 3, true), (3, 2, false), (3, 3, false), (2, 2, false)];
        for (nodes, healthy, is_fine) in table {
            let refusal = Refusal { about: "a push".to_owned(), nodes, healthy, copies_needed: 2 };
            assert_eq!(check_refusal(&refusal).is_ok(), is_fine, "{refusal:?}");
        }
    }
}
