//! Engine runs from the command line.

use std::process::{Command, Output};

/// Operations of each run: few, because the engine is not optimised in tests.
const OPERATIONS: &str = "100";

fn simulation(arguments: &[&str]) -> (Output, String) {
    let program = env!("CARGO_BIN_EXE_simulation");
    let output = Command::new(program).args(arguments).output().unwrap();
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    (output, text)
}

fn engine(arguments: &[&str]) -> (Output, String) {
    simulation(&[&["--profile", "engine"], arguments].concat())
}

fn run(seed: u64) -> (Output, String) {
    engine(&["--seed", &seed.to_string(), "--operations", OPERATIONS])
}

#[test]
fn twenty_runs_are_green() {
    let (output, text) = engine(&["--seeds", "0..20", "--jobs", "2", "--operations", OPERATIONS]);
    assert_eq!(text.lines().last(), Some("20 passed, 0 failed"), "{text}");
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn the_same_seed_gives_the_same_run_in_another_process() {
    let mut hashes = std::collections::BTreeSet::new();
    for seed in 100..105 {
        let first = run(seed).1;
        let second = run(seed).1;
        assert_eq!(first, second, "seed {seed}");
        let hash = first.lines().last().and_then(|line| line.strip_prefix("trace hash: "));
        let hash = hash.unwrap_or_else(|| panic!("{first}"));
        assert!(hash.len() == 16 && hash.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f')));
        hashes.insert(hash.to_owned());
    }
    assert_eq!(hashes.len(), 5, "seeds differ");
}

#[test]
fn a_journal_without_syncs_is_caught_and_the_run_can_be_repeated() {
    let many = ["--seeds", "0..6", "--jobs", "2", "--operations", OPERATIONS];
    let (output, text) = engine(&[&many[..], &["--without-syncs"]].concat());
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("FAILED: an acknowledged sample is never lost: "), "{text}");
    let replay = text.lines().find_map(|line| line.strip_prefix("replay: ")).unwrap();
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    let arguments = replay.strip_prefix(&format!("cargo run{profile} -p simulation -- ")).unwrap();
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let (again, evidence) = simulation(&arguments);
    assert_eq!(again.status.code(), Some(1));
    assert!(text.contains(&evidence), "{evidence}");
}

#[test]
fn a_run_that_proves_nothing_is_not_green() {
    let (output, text) = engine(&["--seed", "0", "--operations", "1"]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("the run proves nothing"), "{text}");
}

#[test]
fn wrong_arguments_have_their_own_exit_code() {
    let (output, _) = engine(&["--seeds", "5..5"]);
    assert_eq!(output.status.code(), Some(2));
}
