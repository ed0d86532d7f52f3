//! I34: routes never flap.
//!
//! The operator hands out ever newer hashrings files, so nodes have different ones for a while. The
//! routes in effect never go back to those of an older file. At rest they are those of the newest.

use crate::violation::Violation;

/// Checks the number of the file in effect against the highest one that was in effect before.
pub fn check_order(at_ms: i64, before: u64, now: u64) -> Result<(), Violation> {
    if now >= before {
        return Ok(());
    }
    let text = format!("at {at_ms} the routes went back from those of file {before} to {now}");
    Err(Violation::new("I34", text))
}
