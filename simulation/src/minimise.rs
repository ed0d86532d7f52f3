//! Finds the few faults that make a run fail, by delta debugging (Zeller and Hildebrandt,
//! "Simplifying and isolating failure-inducing input", 2002). Each try is a process.

use std::io::Write;
use std::path::Path;

use crate::arguments::Arguments;
use crate::campaign::{self, Tally};
use crate::error::SimulationError;
use crate::report;

/// How a run with some of its faults ended.
struct Tried {
    /// What failed; `None` if the run was green.
    cause: Option<String>,
    /// Faults of the whole plan.
    faults: usize,
}

/// Finds a smallest set of faults with which `seed` still fails for the same cause. Writes a line
/// for each try, and at last the command that repeats the run. A green run has nothing to shrink,
/// which counts as failed.
pub fn run(
    program: &Path,
    seed: u64,
    arguments: &Arguments,
    out: &mut dyn Write,
) -> Result<Tally, SimulationError> {
    let whole = try_seed(program, seed, arguments)?;
    let Some(cause) = whole.cause else {
        writeln!(out, "seed {seed} is green: there is nothing to shrink")
            .map_err(SimulationError::Output)?;
        return Ok(Tally { passed: 0, failed: 1 });
    };
    let all = remaining(whole.faults, &arguments.without_faults);
    let kept = shrink(all, |kept| -> Result<bool, SimulationError> {
        let tried = try_seed(program, seed, &with_only(kept, whole.faults, arguments))?;
        let failed = tried.cause.as_deref().unwrap_or("nothing");
        writeln!(out, "{} faults: {failed} failed", kept.len()).map_err(SimulationError::Output)?;
        Ok(failed == cause)
    })?;
    let arguments = with_only(&kept, whole.faults, arguments);
    writeln!(out, "seed {seed} fails by {cause} with {} of {} faults", kept.len(), whole.faults)
        .and_then(|()| writeln!(out, "replay: {}", arguments.replay(seed)))
        .map_err(SimulationError::Output)?;
    Ok(Tally { passed: 1, failed: 0 })
}

/// The numbers below `faults` that are not in `left_out`.
fn remaining(faults: usize, left_out: &[usize]) -> Vec<usize> {
    (0..faults).filter(|fault| !left_out.contains(fault)).collect()
}

/// The arguments of a run with no other faults than these.
fn with_only(kept: &[usize], faults: usize, arguments: &Arguments) -> Arguments {
    Arguments { without_faults: remaining(faults, kept), ..arguments.clone() }
}

fn try_seed(program: &Path, seed: u64, arguments: &Arguments) -> Result<Tried, SimulationError> {
    let output = campaign::output(program, seed, arguments)?;
    let text = String::from_utf8_lossy(&output.stdout);
    let planned = text.lines().find_map(|line| line.strip_prefix("faults planned: "));
    let planned = planned.and_then(|number| number.parse().ok()).unwrap_or(0);
    let faults = planned + arguments.without_faults.len();
    Ok(Tried { cause: (!output.status.success()).then(|| report::cause(&text)), faults })
}

/// Shrinks a set until no single member can be left out. `fails` says whether a run with a set of
/// faults still fails.
fn shrink<E>(
    mut kept: Vec<usize>,
    mut fails: impl FnMut(&[usize]) -> Result<bool, E>,
) -> Result<Vec<usize>, E> {
    if fails(&[])? {
        return Ok(Vec::new());
    }
    let mut pieces = 2;
    while kept.len() >= 2 {
        let size = kept.len().div_ceil(pieces);
        let mut smaller = None;
        for piece in kept.chunks(size) {
            let rest: Vec<usize> = kept.iter().copied().filter(|f| !piece.contains(f)).collect();
            if fails(piece)? {
                smaller = Some((piece.to_vec(), 2));
                break;
            }
            if pieces > 2 && fails(&rest)? {
                smaller = Some((rest, (pieces - 1).max(2)));
                break;
            }
        }
        match smaller {
            Some((set, next)) => {
                kept = set;
                pieces = next;
            }
            None if pieces >= kept.len() => break,
            None => pieces = (pieces * 2).min(kept.len()),
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shrunk(all: usize, needed: &[usize]) -> Vec<usize> {
        shrink((0..all).collect(), |set: &[usize]| {
            Ok::<_, ()>(needed.iter().all(|fault| set.contains(fault)))
        })
        .unwrap()
    }

    #[test]
    fn only_the_needed_faults_are_left() {
        for needed in [&[][..], &[0], &[19], &[3, 4], &[0, 19], &[1, 7, 8, 13]] {
            assert_eq!(shrunk(20, needed), needed);
        }
        assert_eq!(shrunk(1, &[0]), [0]);
        assert_eq!(shrunk(2, &[0, 1]), [0, 1]);
    }

    #[test]
    fn none_of_the_faults_that_are_left_can_go() {
        // Any two of these fail together; it does not matter which two are found.
        let any = [2, 5, 11, 17];
        let kept = shrink((0..20).collect(), |set: &[usize]| {
            Ok::<_, ()>(set.iter().filter(|fault| any.contains(*fault)).count() >= 2)
        });
        let kept = kept.unwrap();
        assert_eq!(kept.len(), 2, "{kept:?}");
        assert!(kept.iter().all(|fault| any.contains(fault)), "{kept:?}");
    }
}
