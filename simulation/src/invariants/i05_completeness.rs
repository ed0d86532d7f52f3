//! I5: answers are complete while fewer than W replicas are missing, and say so when they are not.
//!
//! An answer is complete if, and only if, fewer than W replicas of every hashring of its tenants
//! gave no complete answer, the queried node held its lease, and the bucket could be read. If one
//! of these changed during the query, the answer may be complete or not.
//!
//! A node that holds a lease asks all replicas that take writes, and relies on the hashring to
//! which a tenant writes.

use std::collections::BTreeSet;

use crate::violation::Violation;

/// The replicas of a hashring during a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RingDuring {
    pub name: String,
    /// Copies that an ack needs (W).
    pub copies_needed: usize,
    /// Every node that may have its samples.
    pub replicas: BTreeSet<String>,
    /// Nodes that could answer all the time: running, whole, and connected to the queried node.
    pub surely_able: BTreeSet<String>,
    /// Nodes that could not answer at any time.
    pub surely_unable: BTreeSet<String>,
}

/// The conditions during a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryConditions {
    /// Describes the query in the evidence.
    pub about: String,
    pub rings: Vec<RingDuring>,
    /// Whether the node surely had its lease all the time.
    pub had_lease: bool,
    /// Whether it surely had none at any time.
    pub had_no_lease: bool,
    /// Whether the bucket surely worked all the time.
    pub had_bucket: bool,
}

/// Checks whether an answer was right to be complete or incomplete.
pub fn check(conditions: &QueryConditions, is_complete: bool) -> Result<(), Violation> {
    match mistake(conditions, is_complete) {
        None => Ok(()),
        Some(text) => Err(Violation::new("I5", format!("{}: {text}", conditions.about))),
    }
}

/// Checks that a node with a lease knows all replicas of a hashring that take writes. `unknown` is
/// one that it does not know.
pub fn check_known(
    at_ms: i64,
    node: &str,
    ring: &str,
    unknown: Option<String>,
) -> Result<(), Violation> {
    let Some(unknown) = unknown else { return Ok(()) };
    let text = format!("{node} has a lease, and does not know that {unknown} takes writes");
    Err(Violation::new("I5", format!("at {at_ms}: {text} of hashring {ring:?}")))
}

/// Checks that a node with a lease relies on the hashring to which a tenant writes.
pub fn check_route(at_ms: i64, node: &str, tenant: &str, is_known: bool) -> Result<(), Violation> {
    let text = format!("at {at_ms}: {node} has a lease, and does not know where {tenant} writes");
    if is_known { Ok(()) } else { Err(Violation::new("I5", text)) }
}

fn mistake(conditions: &QueryConditions, is_complete: bool) -> Option<String> {
    if is_complete && conditions.had_no_lease {
        return Some("complete without a lease".to_owned());
    }
    for RingDuring { name, copies_needed, replicas, surely_able, surely_unable } in
        &conditions.rings
    {
        let copies_needed = (*copies_needed).max(1);
        if is_complete && replicas.intersection(surely_unable).count() >= copies_needed {
            return Some(format!("complete, but {surely_unable:?} of {name:?} were away"));
        }
        if replicas.difference(surely_able).count() >= copies_needed {
            return None;
        }
    }
    if !is_complete && conditions.had_lease && conditions.had_bucket {
        return Some("incomplete, although too few replicas were away to matter".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn conditions(able: &[&str], unable: &[&str], lease: Option<bool>) -> QueryConditions {
        let ring = RingDuring {
            name: "default".to_owned(),
            copies_needed: 2,
            replicas: set(&["a", "b", "c"]),
            surely_able: set(able),
            surely_unable: set(unable),
        };
        QueryConditions {
            about: "a query".to_owned(),
            rings: vec![ring],
            had_lease: lease == Some(true),
            had_no_lease: lease == Some(false),
            had_bucket: true,
        }
    }

    #[test]
    fn only_what_is_certain_binds() {
        // Able all the time, away all the time, lease; whether the answer may be complete,
        // incomplete.
        type Row<'a> = (&'a [&'a str], &'a [&'a str], Option<bool>, bool, bool);
        let table: [Row; 6] = [
            (&["a", "b", "c"], &[], Some(true), true, false),
            (&["a", "b"], &["c"], Some(true), true, false),
            (&["a"], &["b", "c"], Some(true), false, true),
            (&["a"], &["b"], Some(true), true, true),
            (&["a", "b", "c"], &[], None, true, true),
            (&["a", "b", "c"], &[], Some(false), false, true),
        ];
        for (able, unable, lease, complete, incomplete) in table {
            let conditions = conditions(able, unable, lease);
            assert_eq!(check(&conditions, true).is_ok(), complete, "{conditions:?}");
            assert_eq!(check(&conditions, false).is_ok(), incomplete, "{conditions:?}");
        }
    }

    #[test]
    fn a_node_with_a_lease_knows_who_takes_writes() {
        check_known(1, "a", "default", None).unwrap();
        let found = check_known(1, "a", "default", Some("b".to_owned())).unwrap_err();
        assert_eq!(found.invariant, "I5");
    }

    #[test]
    fn without_the_bucket_an_answer_may_be_incomplete() {
        let failed =
            QueryConditions { had_bucket: false, ..conditions(&["a", "b", "c"], &[], Some(true)) };
        check(&failed, false).unwrap();
    }
}
