//! Runs seeds with a planted bug until one catches it.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use parking_lot::Mutex;

use super::{BUGS, Bug};
use crate::arguments::{Arguments, Profile};
use crate::campaign::{self, Tally};
use crate::error::SimulationError;
use crate::report::cause;

/// How the hunt for a bug ended.
struct Caught {
    bug: &'static Bug,
    /// Number of runs until one failed; `None` if none did.
    runs: Option<u64>,
    /// The seed of the run that failed.
    seed: Option<u64>,
    /// What failed.
    by: String,
}

/// Hunts these bugs, or all if `ids` is empty. Writes a table, and at last `N passed, M failed`.
///
/// A bug is caught by the first run that fails with it and is green without it. It passes if an
/// expected invariant made that run fail.
pub fn run(
    program: &Path,
    ids: &[String],
    arguments: &Arguments,
    out: &mut dyn Write,
) -> Result<Tally, SimulationError> {
    let bugs = bugs(ids)?;
    let hunters = Hunters { program, arguments, without: Mutex::default() };
    let mut all = Vec::new();
    writeln!(out, "| id | bug | expected | runs | seed | caught by |\n|---|---|---|---|---|---|")
        .map_err(SimulationError::Output)?;
    campaign::in_parallel(
        arguments.jobs,
        bugs.into_iter(),
        |bug| hunters.hunt(bug),
        |caught| {
            write_row(&caught, out)?;
            all.push(caught);
            Ok(())
        },
    )?;
    write_end(&all, out).map_err(SimulationError::Output)
}

fn bugs(ids: &[String]) -> Result<Vec<&'static Bug>, SimulationError> {
    if ids.is_empty() {
        return Ok(BUGS.iter().collect());
    }
    ids.iter()
        .map(|id| {
            let found = BUGS.iter().find(|bug| bug.id == id);
            found.ok_or_else(|| SimulationError::UnknownBug(id.clone()))
        })
        .collect()
}

/// Bugs that few runs of the default profile come across, with the profile that does.
const PROFILES: [(Profile, &[&str]); 9] = [
    // Few other runs write Raft's snapshots.
    (Profile::Race, &["G3", "G34", "G85"]),
    (Profile::Changes, &["M18", "M19", "G38", "G39", "G48", "G50", "G52", "G72", "G153", "G156"]),
    (Profile::Engine, &["G123", "G124", "G125", "G126", "G127"]),
    (Profile::Bucket, &["G40", "G41", "G42", "G43", "G44", "G45", "G46", "G47", "G73"]),
    (
        Profile::Rules,
        &[
            "G76", "G77", "G78", "G79", "G80", "G81", "G82", "G83", "G84", "G86", "G118", "G119",
            "G120", "G121", "G122", "G133", "G159", "G160", "G161",
        ],
    ),
    (
        Profile::Operator,
        &[
            "G87", "G88", "G89", "G98", "G99", "G100", "G101", "G102", "G103", "G104", "G105",
            "G106", "G107", "G108", "G109", "G110", "G111", "G112", "G113", "G114", "G115", "G116",
            "G117", "G128", "G129", "G130", "G131", "G132", "G148", "G149", "G150", "G152", "G154",
            "G155",
        ],
    ),
    (Profile::Zones, &["G90", "G91", "G92", "G93"]),
    (Profile::Senders, &["G134", "G135", "G136", "G151"]),
    (Profile::Pairs, &["G163"]),
];

/// The seed that last caught a bug, unless it was 0. Copy it from the table that a hunt prints.
const KNOWN_SEEDS: &[(u64, &[&str])] = &[
    (
        1,
        &[
            "M31", "G10", "G12", "G18", "G20", "G48", "G66", "G74", "G77", "G84", "G87", "G88",
            "G91", "G110", "G116", "G120", "G159", "G161",
        ],
    ),
    (2, &["M28", "G11", "G13", "G40", "G81", "G92", "G121"]),
    (3, &["M18", "M30", "G99", "G119", "G149"]),
    (4, &["G50", "G65", "G70", "G83", "G102", "G104", "G160"]),
    (5, &["G115", "G118"]),
    (6, &["G44", "G80", "G127"]),
    (7, &["M27", "G150", "G154"]),
    (8, &["M16", "M19", "G38", "G136"]),
    (9, &["G37", "G72", "G148"]),
    (10, &["G89", "G98", "G107"]),
    (11, &["G39", "G42", "G101", "G108", "G109"]),
    (13, &["M20", "G75"]),
    (15, &["G125"]),
    (16, &["G49"]),
    (18, &["G17", "G95"]),
    (19, &["M5"]),
    (21, &["G52"]),
    (22, &["G25"]),
    (26, &["G73", "G85"]),
    (29, &["G97"]),
    (35, &["G122", "G129"]),
    (43, &["M7"]),
    (52, &["G130"]),
    (53, &["M6"]),
    (71, &["G133"]),
    (80, &["G114"]),
    (101, &["G103", "G117"]),
    (102, &["G16"]),
    (127, &["M14"]),
    (153, &["G4"]),
    (159, &["G111"]),
    (179, &["G106"]),
    (3040, &["G105"]),
    (86002, &["G113"]),
    (86030, &["G112"]),
    (86042, &["G100"]),
];

/// The known seed first. The others follow, because any change of the product shifts the traces.
fn seeds_of(id: &str, seeds_max: u64) -> impl Iterator<Item = u64> {
    let known = KNOWN_SEEDS.iter().find(|(_, ids)| ids.contains(&id)).map_or(0, |(seed, _)| *seed);
    std::iter::once(known).chain((0..seeds_max).filter(move |seed| *seed != known))
}

struct Hunters<'a> {
    program: &'a Path,
    arguments: &'a Arguments,
    /// Whether the run of a seed is green without a bug.
    without: Mutex<BTreeMap<(Profile, u64), bool>>,
}

impl Hunters<'_> {
    fn hunt(&self, bug: &'static Bug) -> Result<Caught, SimulationError> {
        let plant = Some(bug.id.to_owned());
        let profile = self.profile_of(bug);
        let arguments = Arguments { plant, profile, ..self.arguments.clone() };
        for (runs, seed) in (1..).zip(seeds_of(bug.id, arguments.seeds_max)) {
            let output = campaign::output(self.program, seed, &arguments)?;
            if !output.status.success() && self.is_green_without(profile, seed)? {
                let by = cause(&String::from_utf8_lossy(&output.stdout));
                return Ok(Caught { bug, runs: Some(runs), seed: Some(seed), by });
            }
        }
        Ok(Caught { bug, runs: None, seed: None, by: "nothing".to_owned() })
    }

    fn profile_of(&self, bug: &Bug) -> Profile {
        let asked = self.arguments.profile;
        let mut others = PROFILES.iter().filter(|_| asked == Profile::Default);
        others.find(|(_, ids)| ids.contains(&bug.id)).map_or(asked, |(profile, _)| *profile)
    }

    fn is_green_without(&self, profile: Profile, seed: u64) -> Result<bool, SimulationError> {
        if let Some(green) = self.without.lock().get(&(profile, seed)) {
            return Ok(*green);
        }
        let arguments = Arguments { profile, ..self.arguments.clone() };
        let output = campaign::output(self.program, seed, &arguments)?;
        self.without.lock().insert((profile, seed), output.status.success());
        Ok(output.status.success())
    }
}

impl Caught {
    fn is_as_expected(&self) -> bool {
        self.runs.is_some() && self.bug.expected.contains(&self.by.as_str())
    }
}

fn write_row(caught: &Caught, out: &mut dyn Write) -> std::io::Result<()> {
    let Caught { bug, runs, seed, by } = caught;
    let seed = seed.map_or("-".to_owned(), |seed| seed.to_string());
    let runs = runs.map_or("-".to_owned(), |runs| runs.to_string());
    let id = bug.id;
    let words = bug.words;
    let expected = bug.expected.join(", ");
    let mark = if caught.is_as_expected() { "" } else { " (not expected)" };
    writeln!(out, "| {id} | {words} | {expected} | {runs} | {seed} | {by}{mark} |")
}

fn write_end(all: &[Caught], out: &mut dyn Write) -> std::io::Result<Tally> {
    let mut seeds: Vec<u64> =
        all.iter().filter(|c| c.is_as_expected()).filter_map(|c| c.runs).collect();
    seeds.sort_unstable();
    if let (Some(median), Some(worst)) = (seeds.get(seeds.len() / 2), seeds.last()) {
        writeln!(out, "median {median} seeds, worst {worst}")?;
    }
    let passed = seeds.len() as u64;
    let tally = Tally { passed, failed: all.len() as u64 - passed };
    writeln!(out, "{} passed, {} failed", tally.passed, tally.failed)?;
    Ok(tally)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caught(runs: Option<u64>, by: &str) -> Caught {
        Caught { bug: &BUGS[0], runs, seed: runs, by: by.to_owned() }
    }

    #[test]
    fn only_an_expected_invariant_passes() {
        let expected = BUGS[0].expected[0];
        let all = [caught(Some(3), expected), caught(Some(1), "I99"), caught(None, "nothing")];
        let mut out = Vec::new();
        let tally = write_end(&all, &mut out).unwrap();
        assert_eq!((tally.passed, tally.failed), (1, 2));
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "median 3 seeds, worst 3\n1 passed, 2 failed\n"
        );
    }

    #[test]
    fn a_hunt_starts_at_the_known_seed_and_goes_on_with_all_others() {
        for (known, ids) in KNOWN_SEEDS {
            for id in *ids {
                assert!(BUGS.iter().any(|bug| bug.id == *id), "{id}");
                let mut seeds: Vec<u64> = seeds_of(id, known + 3).collect();
                assert_eq!(seeds[0], *known, "{id}");
                seeds.sort_unstable();
                assert!(seeds.into_iter().eq(0..known + 3), "{id}");
            }
        }
        assert!(seeds_of("new", 3).eq(0..3));
    }

    #[test]
    fn bugs_are_chosen_by_their_ids() {
        assert_eq!(bugs(&[]).unwrap().len(), BUGS.len());
        let ids = [BUGS[1].id.to_owned()];
        assert_eq!(bugs(&ids).unwrap()[0].id, BUGS[1].id);
        assert!(bugs(&["M0".to_owned()]).is_err());
    }
}
