//! The summary of a run, and whether it did enough to prove anything.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::shared::{SOMETIMES, WITH_ZONES};
use super::{Result, Run};
use crate::arguments::Profile;
use crate::error::SimulationError;
use crate::fault::{Fault, KINDS, ZONE_KINDS};
use crate::report::Ending;
use crate::world::disk::Barrier;

/// The percentage of samples that must be acknowledged. A change of the voters can take the
/// majority away for nearly half of a run, also if it ends without a split. A second outage may
/// then leave little time for writes.
fn acked_percent_min<'a>(faults: impl Iterator<Item = &'a Fault> + Clone) -> usize {
    let changes = faults.clone().filter(|fault| matches!(fault, Fault::SplitVoters)).count();
    let crashes = faults.filter(|fault| matches!(fault, Fault::CrashRing { .. })).count();
    if changes > 0 && changes + crashes > 1 { 10 } else { 50 }
}

impl Run {
    /// Fails if the run did too little to prove anything.
    pub(super) fn check_worth(&self) -> Result<()> {
        let counts = self.shared.borrow().history.counts;
        let (acked, sent) = self.shared.borrow().history.acked_of_sent();
        let percent_min = acked_percent_min(self.plan.faults.iter().map(|planned| &planned.fault));
        if acked * 100 < sent * percent_min {
            let text = format!("{acked} of {sent} different samples were acknowledged");
            return Err(SimulationError::Idle(text));
        }
        if self.nemesis.fired().is_empty() {
            return Err(SimulationError::Idle("no fault was carried out".to_owned()));
        }
        if counts.answers == 0 {
            return Err(SimulationError::Idle("no query was compared".to_owned()));
        }
        Ok(())
    }

    /// How often each kind of fault fired, also on disks and in the bucket.
    fn faults(&self) -> BTreeMap<&'static str, u64> {
        let barriers = Barrier::ALL.map(Barrier::name);
        let kinds: Vec<&str> = match self.plan.profile {
            Profile::Zones => ZONE_KINDS.to_vec(),
            _ => KINDS.into_iter().chain(barriers).collect(),
        };
        let mut all: BTreeMap<&'static str, u64> =
            kinds.into_iter().map(|kind| (kind, 0)).collect();
        all.extend(self.nemesis.fired());
        let disks = self.fleet.hosts.iter().map(|host| host.disk.counts());
        for counts in disks.chain([self.store.counts()]) {
            for (kind, count) in counts {
                *all.entry(kind).or_default() += count;
            }
        }
        all
    }

    pub(super) fn end(self, outcome: Result<()>) -> Ending {
        let mut text = String::new();
        // Writing to a text cannot fail.
        let _ = self.write(&mut text);
        Ending { outcome, summary: text, events: self.trace.last_events() }
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        let shared = self.shared.borrow();
        let counts = shared.history.counts;
        writeln!(text, "seed: {}", self.seed)?;
        writeln!(text, "profile: {}", self.plan.profile)?;
        let rings: Vec<String> =
            self.plan.rings.iter().map(|r| format!("{} of {}", r.name, r.hosts.len())).collect();
        writeln!(text, "rings: {}", rings.join(", "))?;
        writeln!(text, "simulated time: {:.1} s", self.fleet.elapsed_ms() as f64 / 1000.0)?;
        writeln!(text, "faults planned: {}", self.plan.faults.len())?;
        for (kind, count) in self.faults() {
            writeln!(text, "fault {kind}: {count}")?;
        }
        let statuses: Vec<String> =
            shared.statuses.iter().map(|(status, count)| format!("{status} {count}")).collect();
        writeln!(text, "pushes: {} ({})", counts.pushes, statuses.join(", "))?;
        let sent = counts.samples_sent;
        let acked = counts.samples_acked;
        let rejected = counts.samples_rejected;
        writeln!(text, "samples: {sent} attempted, {acked} acked, {rejected} rejected")?;
        writeln!(
            text,
            "queries: {} compared ({} complete), {} samples, {} without an answer",
            counts.answers, counts.answers_complete, counts.samples_read, shared.queries_lost
        )?;
        let checks: Vec<String> =
            shared.checks().iter().map(|(name, count)| format!("{name} {count}")).collect();
        writeln!(text, "checks: {}", checks.join(", "))?;
        let wanted = if self.plan.profile == Profile::Zones { &WITH_ZONES[..] } else { &SOMETIMES };
        let mut all: BTreeMap<&str, u64> = wanted.iter().map(|what| (*what, 0)).collect();
        all.extend(shared.all_sometimes());
        for (what, count) in all {
            writeln!(text, "sometimes {what}: {count}")?;
        }
        write!(text, "trace hash: {:016x}", self.trace.hash())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::disk::CrashKind;

    #[test]
    fn fewer_acknowledgements_suffice_only_with_a_change_of_voters_and_a_second_outage() {
        let crash = || Fault::CrashRing { ring: 0, kind: CrashKind::ProcessKill };
        let plans = [
            (vec![], 50),
            (vec![Fault::SplitVoters, Fault::RollingRestart], 50),
            (vec![crash(), crash()], 50),
            (vec![crash(), Fault::SplitVoters], 10),
            (vec![Fault::SplitVoters, Fault::SplitVoters], 10),
        ];
        for (faults, percent) in plans {
            assert_eq!(acked_percent_min(faults.iter()), percent, "{faults:?}");
        }
    }
}
