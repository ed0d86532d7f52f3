//! The faults of servers and nodes, and what each of them excuses.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use cluster::state::STANDBY_KEPT_MS;

use super::script::SCRAPE_MS;
use super::servers::{LAG_MS_MAX, Server, State};
use super::{Result, Run};
use crate::error::SimulationError;

/// A node discards a standby's request within this time, unless the elected server stops.
pub const KEPT_MS: i64 = STANDBY_KEPT_MS + 2 * SCRAPE_MS;
/// The promise: the usual pause of a server, and 30 s.
const SILENCE_S: i64 = SCRAPE_MS / 1000 + 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    KillElected,
    CutOffElected,
    /// The elected server comes back with its backlog just when its term is closed.
    ReturnInSwitch,
    /// The elected server is down for less time than the promise asks for.
    RestartElected,
    CutOffBriefly,
    /// The elected server fails one scrape of one job.
    FailScrape,
    /// All servers are cut off, and their backlogs race.
    Race,
    SettingOff,
    RollingRestart,
    /// The elected server is down during a rolling restart.
    KillElectedInRestart,
    KillNode,
    /// The elected server is down, and the leader is killed once it has closed the term.
    KillLeaderInSwitch,
    Isolate,
    Hold,
    SlowDisk,
}

/// Each fault with its weight, and its shortest and longest time in seconds.
pub const FAULTS: [(u64, (Fault, i64, i64)); 15] = [
    (3, (Fault::KillElected, SILENCE_S, 60)),
    (1, (Fault::CutOffElected, SILENCE_S, 100)),
    (2, (Fault::ReturnInSwitch, SILENCE_S, 60)),
    (2, (Fault::RestartElected, 2, SILENCE_S)),
    (1, (Fault::CutOffBriefly, 5, SILENCE_S)),
    (2, (Fault::FailScrape, SCRAPE_MS / 1000, SCRAPE_MS / 1000 + 1)),
    (2, (Fault::Race, 30, 120)),
    (2, (Fault::SettingOff, 5, 90)),
    (1, (Fault::RollingRestart, 1, 8)),
    (2, (Fault::KillElectedInRestart, SILENCE_S, 60)),
    (1, (Fault::KillNode, 1, 30)),
    (2, (Fault::KillLeaderInSwitch, 1, 20)),
    (1, (Fault::Isolate, 3, 40)),
    (1, (Fault::Hold, 3, 20)),
    (1, (Fault::SlowDisk, 10, 30)),
];

impl Fault {
    /// Whether twins are stored once and rules are on time all the same.
    fn is_calm(self) -> bool {
        use Fault::{CutOffElected, FailScrape, KillElected, ReturnInSwitch};
        matches!(self, KillElected | CutOffElected | ReturnInSwitch | FailScrape)
    }
}

impl Run {
    /// Draws and carries out the fault with this number.
    pub(super) fn do_harm(&mut self, number: usize) -> Result<()> {
        let choices =
            FAULTS.map(|(weight, it)| (weight * u64::from(self.admits(it.0, number)), it));
        let (fault, shortest, longest) = self.random.weighted(choices);
        let length_ms = self.random.between(shortest * 1000, longest * 1000);
        *self.counts.entry(fault).or_default() += 1;
        if fault == Fault::KillElected {
            self.await_brief_version()?;
        }
        let from_ms = self.fleet.elapsed_ms();
        let switches = self.history.borrow().switches();
        self.trace.event(format!("{fault:?} for {length_ms} ms"));
        self.carry_out(fault, length_ms)?;
        self.twins.iter().for_each(|server| server.set(State::Up));
        self.fleet.wait_until_ready()?;
        self.record(fault, from_ms..self.fleet.elapsed_ms(), switches);
        Ok(())
    }

    /// The first fault must cause a switch.
    fn admits(&self, fault: Fault, number: usize) -> bool {
        match fault {
            Fault::FailScrape => number > 0,
            _ if fault.is_calm() => true,
            _ if self.knobs.is_calm => false,
            Fault::KillElectedInRestart | Fault::KillLeaderInSwitch => true,
            Fault::Isolate | Fault::Hold => number > 0 && self.knobs.nodes > 1,
            _ => number > 0,
        }
    }

    fn record(&self, fault: Fault, times: Range<i64>, switches_before: usize) {
        let mut history = self.history.borrow_mut();
        history.notes.push(format!("{fault:?} in {times:?}"));
        if fault.is_calm() {
            return;
        }
        history.unsettled_ms.get_or_insert(times.start);
        if fault == Fault::SettingOff {
            return history.off.push(times);
        }
        let unsent = times.start - LAG_MS_MAX..times.end;
        history.delays.push(unsent.start - SCRAPE_MS..unsent.end + SCRAPE_MS);
        let has_crashed = matches!(fault, Fault::KillNode | Fault::KillLeaderInSwitch);
        if has_crashed {
            history.crashes.push(times.start - KEPT_MS..times.end);
        }
        if fault == Fault::RestartElected || has_crashed && history.switches() > switches_before {
            history.holes.push(unsent);
        }
    }

    fn carry_out(&mut self, fault: Fault, length_ms: i64) -> Result<()> {
        let host = self.any_host();
        let elected = self.elected()?;
        match fault {
            Fault::KillElected | Fault::RestartElected => elected.set(State::Down),
            Fault::CutOffElected | Fault::CutOffBriefly => elected.set(State::CutOff),
            Fault::FailScrape => elected.fail_next_scrape(),
            Fault::ReturnInSwitch => {
                elected.set(State::CutOff);
                self.await_closing(length_ms)?;
                return self.fleet.pass(self.random.between(0, 1_000));
            }
            Fault::Race => self.twins.iter().for_each(|server| server.set(State::CutOff)),
            Fault::SettingOff => {
                self.set_election(false)?;
                self.fleet.pass(length_ms)?;
                return self.set_election(true);
            }
            Fault::RollingRestart => return self.restart_in_turn(length_ms),
            Fault::KillElectedInRestart => {
                elected.set(State::Down);
                self.fleet.pass(self.random.between(0, 25_000))?;
                self.restart_in_turn(1_000)?;
            }
            Fault::KillNode => return self.fleet.take_down(&[host], length_ms, &mut self.random),
            Fault::KillLeaderInSwitch => {
                elected.set(State::Down);
                self.await_closing(SILENCE_S * 1000)?;
                let mut leaders = self.fleet.hosts.clone();
                leaders.retain(|host| host.running().is_some_and(|it| it.cluster.leads()));
                self.fleet.take_down(&leaders, length_ms, &mut self.random)?;
                return self.fleet.pass(SCRAPE_MS);
            }
            Fault::Isolate => return self.fleet.isolate(&host, length_ms),
            Fault::Hold => {
                let others = self.fleet.others(&host);
                others.iter().for_each(|other| self.fleet.sim.hold(&*host.name, &*other.name));
                self.fleet.pass(length_ms)?;
                others.iter().for_each(|other| self.fleet.sim.release(&*host.name, &*other.name));
                return Ok(());
            }
            Fault::SlowDisk => host.slowness.set(Duration::from_millis(300)),
        }
        self.fleet.pass(length_ms)?;
        host.slowness.set(Duration::ZERO);
        Ok(())
    }

    fn elected(&self) -> Result<Rc<Server>> {
        let term = self.history.borrow().last_term();
        let term = term.ok_or_else(|| SimulationError::Idle("no server is elected".to_owned()))?;
        Ok(self.twins[term.server].clone())
    }

    fn set_election(&self, is_on: bool) -> Result<()> {
        self.limits.replace(self.knobs.limits(is_on)).map_err(SimulationError::Stuck)
    }

    /// Waits until the elected server has a series that the others may never see.
    fn await_brief_version(&mut self) -> Result<()> {
        let until_ms = self.fleet.elapsed_ms() + 8 * SCRAPE_MS;
        while self.fleet.elapsed_ms() < until_ms
            && self.elected()?.has_sent_brief_version() == Some(false)
        {
            self.fleet.step()?;
        }
        Ok(())
    }

    /// Waits until the last term is closed, but no longer than `wait_ms_max`.
    fn await_closing(&mut self, wait_ms_max: i64) -> Result<()> {
        let until_ms = self.fleet.elapsed_ms() + wait_ms_max;
        while self.fleet.elapsed_ms() < until_ms
            && self.history.borrow().last_term().is_some_and(|term| term.closed_ms.is_none())
        {
            self.fleet.step()?;
        }
        Ok(())
    }

    fn restart_in_turn(&mut self, down_ms: i64) -> Result<()> {
        for host in self.fleet.hosts.clone() {
            host.ask_to_stop();
            self.fleet.wait_for("a node does not stop", |_| host.has_ended().then_some(()))?;
            self.fleet.take_down(&[host], down_ms, &mut self.random)?;
            self.fleet.wait_until_ready()?;
        }
        Ok(())
    }
}
