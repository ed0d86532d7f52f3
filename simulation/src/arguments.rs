//! The command line.

use std::fmt;
use std::ops::Range;

use clap::{ArgGroup, Parser};

/// Default of `--operations`.
pub const OPERATIONS_DEFAULT: u64 = 300;
pub const OPERATIONS_MAX: u64 = 1_000_000;
/// Default of `--minutes`.
pub const MINUTES_DEFAULT: u64 = 2;
/// Default of `--minutes` for the profile `long-haul`, which has a fault an hour.
const MINUTES_LONG: u64 = 4 * 60;
/// 60 days.
pub const MINUTES_MAX: u64 = 60 * 24 * 60;
/// Default of `--seeds-max`.
pub const SEEDS_DEFAULT: u64 = 200;
pub const JOBS_MAX: u64 = 64;

/// A kind of run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Profile {
    /// A cluster under all faults that it must survive.
    #[default]
    Default,
    /// The same in steps of 1 ms and with more faults: finds races.
    Race,
    /// Days in large steps: windows, uploads, retention.
    LongHaul,
    /// Nodes join, leave, and lose their disks or parts of them, more often than else.
    Changes,
    /// Faults that no cluster survives: nodes must notice and report the loss.
    BeyondBudget,
    /// The storage engine of one node alone.
    Engine,
    /// Two weeks of the jobs in a bucket alone.
    Bucket,
    /// Rules and alerts of a cluster.
    Rules,
    /// An operator deletes, imports, restores and drains, in any order.
    #[value(alias = "restores", alias = "deletions")]
    Operator,
    /// Six or nine nodes in three zones, which fail, are cut off and lose their disks.
    Zones,
    /// HA pairs with churn and failed scrapes, and a sender that is cut off.
    Senders,
    /// HA pairs under series limits, while their servers and the nodes fail.
    Pairs,
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Profile::Default => "default",
            Profile::Race => "race",
            Profile::LongHaul => "long-haul",
            Profile::Changes => "changes",
            Profile::BeyondBudget => "beyond-budget",
            Profile::Engine => "engine",
            Profile::Bucket => "bucket",
            Profile::Rules => "rules",
            Profile::Operator => "operator",
            Profile::Zones => "zones",
            Profile::Senders => "senders",
            Profile::Pairs => "pairs",
        })
    }
}

/// Runs whole clusters on simulated hosts, each run drawn from one seed.
///
/// A run is green if no acknowledged sample is lost, nothing is read that was not sent, every
/// answer is complete or says that it is not, and the cluster recovers after the faults.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
#[command(name = "simulation", group = ArgGroup::new("what").required(true))]
pub struct Arguments {
    /// Runs one seed and prints its summary.
    #[arg(long, group = "what")]
    pub seed: Option<u64>,
    /// Runs the seeds from A up to, but not including, B; one process each.
    #[arg(long, group = "what", value_name = "A..B", value_parser = seeds)]
    pub seeds: Option<Range<u64>>,
    /// Runs each of these seeds in two processes and compares the traces.
    #[arg(long, group = "what", value_name = "A..B", value_parser = seeds)]
    pub determinism: Option<Range<u64>>,
    /// Kind of the runs.
    #[arg(long, value_enum, default_value_t)]
    pub profile: Profile,
    /// Simulated minutes of faults in a cluster's run (2; 240 with `long-haul`); the recovery takes
    /// further time.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=MINUTES_MAX))]
    pub minutes: Option<u64>,
    /// Processes at once.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=JOBS_MAX))]
    pub jobs: u64,
    /// With --seed: finds the fewest faults with which the run still fails.
    #[arg(long, requires = "seed")]
    pub minimise: bool,
    /// Leaves out faults of the plan, by their numbers: 3,17,18.
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS")]
    pub without_faults: Vec<usize>,
    /// Writes the nodes' logs and the trace to stderr, filtered as RUST_LOG is (`info`,
    /// `node=debug`, `simulation::trace=trace`).
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
    /// Operations of an engine run.
    #[arg(long, default_value_t = OPERATIONS_DEFAULT,
        value_parser = clap::value_parser!(u64).range(1..=OPERATIONS_MAX))]
    pub operations: u64,
    /// In engine runs the journal skips its syncs: such runs must fail.
    #[arg(long)]
    pub without_syncs: bool,
    /// Plants the bug of this id (only in `simulation-planted`).
    #[arg(long, value_name = "ID")]
    pub plant: Option<String>,
    /// Plants each of these bugs, or all, and runs seeds from 0 on until one fails. Prints which
    /// invariant caught the bug (only in `simulation-planted`).
    #[arg(long, group = "what", value_name = "IDS", value_delimiter = ',', num_args = 0..)]
    pub planted: Option<Vec<String>>,
    /// With --planted: a bug counts as missed after its known seed and the seeds below this.
    #[arg(long, default_value_t = SEEDS_DEFAULT,
        value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds_max: u64,
}

impl Arguments {
    /// Simulated minutes of faults.
    pub fn minutes(&self) -> u64 {
        let is_long = self.profile == Profile::LongHaul;
        self.minutes.unwrap_or(if is_long { MINUTES_LONG } else { MINUTES_DEFAULT })
    }

    /// The arguments of the process that runs one of the seeds.
    pub fn of_seed(&self, seed: u64) -> Vec<String> {
        let mut arguments = vec!["--seed".to_owned(), seed.to_string()];
        if self.profile != Profile::Default {
            arguments.extend(["--profile".to_owned(), self.profile.to_string()]);
        }
        if let Some(minutes) = self.minutes {
            arguments.extend(["--minutes".to_owned(), minutes.to_string()]);
        }
        if !self.without_faults.is_empty() {
            let numbers: Vec<String> = self.without_faults.iter().map(usize::to_string).collect();
            arguments.extend(["--without-faults".to_owned(), numbers.join(",")]);
        }
        if self.operations != OPERATIONS_DEFAULT {
            arguments.extend(["--operations".to_owned(), self.operations.to_string()]);
        }
        if let Some(id) = &self.plant {
            arguments.extend(["--plant".to_owned(), id.clone()]);
        }
        if self.without_syncs {
            arguments.push("--without-syncs".to_owned());
        }
        arguments
    }

    /// The command that repeats the run of a seed.
    pub fn replay(&self, seed: u64) -> String {
        let program = match &self.plant {
            None => "-p simulation",
            Some(_) => "--workspace --features simulation/planted --bin simulation-planted",
        };
        // A release build would not repeat an overflow or a failed `debug_assert`.
        let profile = if cfg!(debug_assertions) { "" } else { " --release" };
        format!("cargo run{profile} {program} -- {}", self.of_seed(seed).join(" "))
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    match parse_range(text) {
        None => Err(format!("{text:?} is no range of seeds; write 0..100")),
        Some(range) if range.is_empty() => Err(format!("{text:?} holds no seed")),
        Some(range) => Ok(range),
    }
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split(' '))
    }

    #[test]
    fn the_arguments_of_a_run_parse_to_the_same_run() {
        let line = "simulation --seeds 3..9 --jobs 2 --operations 50 --plant M3 \
                    --without-syncs --profile engine --minutes 7 --without-faults 1,4";
        let all = parse(line).unwrap();
        assert_eq!((all.seeds.clone(), all.jobs), (Some(3..9), 2));
        let one = parse(&format!("simulation {}", all.of_seed(5).join(" "))).unwrap();
        let same = Arguments { seed: Some(5), seeds: None, jobs: 1, ..all };
        assert_eq!(one, same);
    }

    #[test]
    fn planted_bugs_are_all_or_those_named() {
        let all = parse("simulation --planted --jobs 2").unwrap();
        assert_eq!(all.planted, Some(Vec::new()));
        let some = parse("simulation --jobs 2 --planted M3,M14").unwrap();
        assert_eq!(some.planted, Some(vec!["M3".to_owned(), "M14".to_owned()]));
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for line in [
            "simulation",
            "simulation --seed 1 --seeds 1..2",
            "simulation --seeds 2..2",
            "simulation --seeds 2",
            "simulation --seed x",
            "simulation --seeds 1..3 --jobs 0",
            "simulation --seed 1 --profile slow",
            "simulation --planted M3 --seed 1",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
