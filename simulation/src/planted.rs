//! Bugs that are planted on purpose: each must make runs fail, by an invariant that should notice
//! it.
//!
//! A bug is a statement of its own on the real path of the product, behind
//! `journal::planted!("NAME")`. That is the constant `false` in every build but that of
//! `simulation-planted`. Ids such as M1 are bugs that others had, those such as G1 are ours.

mod bugs;
mod hunt;

pub use hunt::run;

use std::sync::LazyLock;

use crate::arguments::Arguments;
use crate::error::SimulationError;

/// A bug that can be planted.
#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "some fields are for readers of the table")]
pub struct Bug {
    /// Its number on the command line and in the documents.
    pub id: &'static str,
    /// Its name in the code.
    pub name: &'static str,
    /// What is wrong.
    pub words: &'static str,
    /// The invariants that should notice it: those that state what it breaks.
    pub expected: &'static [&'static str],
    /// How it breaks them.
    pub why: &'static str,
}

const fn bug(
    id: &'static str,
    name: &'static str,
    words: &'static str,
    expected: &'static [&'static str],
    why: &'static str,
) -> Bug {
    Bug { id, name, words, expected, why }
}

/// All planted bugs.
static BUGS: LazyLock<Vec<Bug>> = LazyLock::new(|| {
    use bugs::{compaction, pairs, reads, restores, rules, spills, zones};
    [
        &bugs::BUGS[..],
        &compaction::BUGS,
        &rules::BUGS,
        &restores::BUGS,
        &zones::BUGS,
        &reads::BUGS,
        &spills::BUGS,
        &pairs::BUGS,
    ]
    .concat()
});

/// Plants the bug that the arguments name in this process.
///
/// # Errors
/// `NotPlanted` if this program has no planted bugs, `UnknownBug` if no bug has the id.
pub fn plant(arguments: &Arguments) -> Result<(), SimulationError> {
    if arguments.plant.is_none() && arguments.planted.is_none() {
        return Ok(());
    }
    if !cfg!(feature = "planted") {
        return Err(SimulationError::NotPlanted);
    }
    let Some(id) = &arguments.plant else { return Ok(()) };
    match BUGS.iter().find(|bug| bug.id == id) {
        None => Err(SimulationError::UnknownBug(id.clone())),
        #[cfg(feature = "planted")]
        Some(bug) => {
            journal::planted::plant(bug.name);
            Ok(())
        }
        #[cfg(not(feature = "planted"))]
        Some(_) => Err(SimulationError::NotPlanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_its_own_id_and_an_invariant_that_notices_it() {
        let ids: std::collections::BTreeSet<&str> = BUGS.iter().map(|bug| bug.id).collect();
        assert_eq!(ids.len(), BUGS.len());
        for bug in BUGS.iter() {
            assert!(!bug.expected.is_empty() && !bug.why.is_empty(), "{bug:?}");
            assert!(!bug.words.contains('|'), "{bug:?} would break its row in the table");
        }
    }
}
