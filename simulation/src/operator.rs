//! Runs of an operator, who deletes, imports, restores and drains in any order. After each step
//! the responses of all nodes are compared with a small model.
//!
//! A seed picks three families of steps, so that 56 seeds in a row have each triple once.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::error::SimulationError;
use crate::random::Random;
use crate::report::Ending;
use crate::{refreshing, takeover};

mod backfilling;
mod backing_up;
mod checking;
pub(crate) mod client;
mod correcting;
mod deleting;
mod disks;
mod expiring;
mod graphing;
mod importing;
mod judging;
mod members;
mod migrating;
mod model;
mod regions;
mod retaining;
pub(crate) mod site;
mod stored;
mod takeovers;
mod writing;

use disks::Snapshots;
use model::Model;
use site::Site;
use takeovers::Standby;

type Result<T> = std::result::Result<T, SimulationError>;

const STEPS: usize = 12;
const TENANTS: [&str; 2] = ["a", "b"];

/// Something that an operator does, with its weight within its family.
type Step = (&'static str, u64, fn(&mut Run) -> Result<()>);

/// The steps of every run.
const WRITING: &[Step] = &[("write", 3, Run::write_some), ("change rules", 1, Run::change_rules)];

const FAMILIES: [&[Step]; 8] = [
    &[
        ("delete series", 4, Run::delete_series),
        ("undo", 1, Run::undo_some),
        ("await erasure", 1, Run::await_erasure),
    ],
    &[("delete tenant", 4, Run::delete_tenant), ("copy blocks back", 2, Run::copy_blocks_back)],
    &[
        ("import", 2, Run::import),
        ("adopt", 4, Run::adopt),
        ("backfill", 3, Run::backfill),
        ("correct", 4, Run::correct),
    ],
    &[("mistype retention", 2, Run::mistype_retention), ("expire", 1, Run::expire)],
    &[
        ("take snapshots", 1, Run::take_snapshots),
        ("roll back", 3, Run::roll_back),
        ("restore one disk", 1, Run::restore_one_disk),
        ("start a copy", 1, Run::start_copy),
    ],
    &[
        ("prepare a standby", 2, Run::prepare_standby),
        ("take over", 4, Run::take_over),
        ("recover", 1, Run::recover),
        ("start a stranger", 1, Run::start_stranger),
    ],
    &[
        ("route", 1, Run::route),
        ("drain", 2, Run::drain),
        ("remove and rejoin", 2, Run::remove_and_rejoin),
    ],
    &[
        ("rolling restart", 2, Run::restart_in_turn),
        ("power cut", 1, Run::cut_power),
        ("bucket outage", 2, Run::lose_bucket_briefly),
        ("query node without bucket", 2, Run::start_blind_node),
        ("read from another region", 2, Run::read_from_another_region),
    ],
];

/// Steps that work on what another one has left behind. They often follow it, in any family.
const SEQUELS: [(&str, &[&str]); 7] = [
    ("correct", &["delete series", "roll back", "take over", "await erasure"]),
    ("delete series", &["take snapshots", "adopt"]),
    ("take snapshots", &["delete tenant"]),
    ("delete tenant", &["roll back", "adopt"]),
    ("adopt", &["delete series", "delete tenant"]),
    ("prepare a standby", &["take over"]),
    ("route", &["remove and rejoin"]),
];

/// The position in [`FAMILIES`] of the one whose steps need old blocks from the start.
const IMPORTING: usize = 2;

struct Run {
    site: Site,
    model: Model,
    random: Random,
    /// For choices within a step. A new draw from it leaves the steps of known seeds as they are.
    details: Random,
    snapshots: Option<Snapshots>,
    standby: Option<Standby>,
    /// What the operator has done, for the report of a failure.
    done: Vec<String>,
    /// Whether a graph has come from the cache.
    has_hit: bool,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let mut random = Random::new(seed);
    let site = Site::new(&mut random);
    let model = Model::default();
    let mut run = Run {
        site,
        model,
        random,
        details: Random::new(!seed),
        snapshots: None,
        standby: None,
        done: Vec::new(),
        has_hit: false,
    };
    let mut counts = BTreeMap::new();
    let outcome = run.execute(seed, &mut counts);
    let seconds = run.site.fleet.elapsed_ms() / 1000;
    let mut summary = format!("seed {seed}: {seconds} s on {}\n", run.site);
    let _ = writeln!(summary, "steps: {}", run.done.join("; "));
    for (name, ..) in FAMILIES.iter().copied().flatten() {
        let _ = writeln!(summary, "fault {name}: {}", counts.get(name).unwrap_or(&0));
    }
    let _ = write!(summary, "trace hash: {:016x}", run.site.trace.hash());
    Ending { outcome, summary, events: run.site.trace.last_events() }
}

fn families_of(seed: u64) -> Vec<usize> {
    let triples = Vec::from_iter((0..1_u32 << FAMILIES.len()).filter(|set| set.count_ones() == 3));
    let triple = triples[(seed % triples.len() as u64) as usize];
    (0..FAMILIES.len()).filter(|family| triple >> family & 1 == 1).collect()
}

impl Run {
    fn execute(&mut self, seed: u64, counts: &mut BTreeMap<&str, u64>) -> Result<()> {
        let families = families_of(seed);
        let steps = families.iter().flat_map(|family| FAMILIES[*family]).chain(WRITING);
        let steps = Vec::from_iter(steps.flat_map(|step| (0..step.1).map(move |_| step)));
        self.site.wait_until_ready()?;
        if families.contains(&IMPORTING) {
            self.upload_as_thanos();
        }
        self.import()?;
        self.write_some()?;
        self.take_snapshots()?;
        let mut last = "";
        for number in 0..STEPS as u64 {
            // Early in every fourth run, so that the steps of all families meet its cutoffs.
            if seed % 4 == 3 && seed / 4 % 5 == number {
                self.note("| retain by selector");
                self.retain_by_selector()?;
            }
            let drawn = steps[self.random.index(steps.len())];
            let (name, _, step) = self.sequel_of(last).unwrap_or(drawn);
            last = name;
            self.note(format!("| {name}"));
            *counts.entry(name).or_default() += 1;
            step(self)?;
            self.check_complete()?;
            self.check_graphs()?;
        }
        // Few runs draw this step after a deletion.
        self.note("| await erasure");
        self.await_erasure()?;
        self.check_complete()?;
        // The second time, at least, nothing has changed.
        self.check_graphs()?;
        self.check_graphs()?;
        if !self.has_hit {
            return Err(refreshing::no_hit().into());
        }
        self.note("| snapshot");
        self.snapshot_into_bucket()?;
        if self.site.nodes.len() == 1 && self.sometimes(50, "| snapshot without a bucket") {
            self.snapshot_without_bucket()?;
        }
        Ok(())
    }

    fn sequel_of(&mut self, last: &str) -> Option<&'static Step> {
        let (_, names) = SEQUELS.iter().find(|(name, _)| *name == last)?;
        let next = names[self.random.index(names.len())];
        let step = FAMILIES.iter().copied().flatten().find(|step| step.0 == next);
        step.filter(|_| self.random.percent(60))
    }

    fn note(&mut self, what: impl Into<String>) {
        let what = what.into();
        self.site.trace.event(format!("the operator: {what}"));
        self.done.push(what);
    }

    /// Draws whether a step has a variant, and notes it.
    fn sometimes(&mut self, percent: u64, what: &str) -> bool {
        let is_drawn = self.random.percent(percent);
        if is_drawn {
            self.note(what);
        }
        is_drawn
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_in_a_row_have_each_triple_of_families() {
        let triples: BTreeSet<Vec<usize>> = (100..156).map(families_of).collect();
        assert_eq!(triples.len(), 56);
        assert!(triples.iter().all(|triple| triple.len() == 3));
    }
}
