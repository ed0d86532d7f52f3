//! The faults of servers and nodes, and what each of them excuses.

use std::time::Duration;

use super::script::SCRAPE_MS;
use super::servers::{LAG_MS_MAX, Server, State};
use super::{Result, Run};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    KillServer,
    CutOffServer,
    /// A server fails one scrape of one job.
    FailScrape,
    /// All servers are cut off, and their backlogs race.
    Race,
    RollingRestart,
    /// A server is down during a rolling restart of the nodes.
    KillServerInRestart,
    KillNode,
    Isolate,
    Hold,
    SlowDisk,
}

/// Each fault with its weight, and its shortest and longest time in seconds.
pub const FAULTS: [(u64, (Fault, i64, i64)); 10] = [
    (5, (Fault::KillServer, 2, 60)),
    (3, (Fault::CutOffServer, 5, 100)),
    (2, (Fault::FailScrape, SCRAPE_MS / 1000, SCRAPE_MS / 1000 + 1)),
    (2, (Fault::Race, 30, 120)),
    (1, (Fault::RollingRestart, 1, 8)),
    (2, (Fault::KillServerInRestart, 2, 60)),
    (2, (Fault::KillNode, 1, 30)),
    (1, (Fault::Isolate, 3, 40)),
    (1, (Fault::Hold, 3, 20)),
    (1, (Fault::SlowDisk, 10, 30)),
];

impl Run {
    /// Draws a fault, and carries it out.
    pub(super) fn do_harm(&mut self) -> Result<()> {
        let choices = FAULTS.map(|(weight, it)| {
            let needs_peers = matches!(it.0, Fault::Isolate | Fault::Hold);
            (if needs_peers && self.nodes == 1 { 0 } else { weight }, it)
        });
        let (fault, shortest, longest) = self.random.weighted(choices);
        let length_ms = self.random.between(shortest * 1000, longest * 1000);
        *self.counts.entry(fault).or_default() += 1;
        let number = self.random.index(self.twins.len());
        let server = self.twins[number].clone();
        if fault == Fault::KillServer {
            self.await_brief_version(&server)?;
        }
        let from_ms = self.fleet.elapsed_ms();
        self.trace.event(format!("{fault:?} for {length_ms} ms"));
        self.carry_out(fault, &server, length_ms)?;
        self.twins.iter().for_each(|server| server.set(State::Up));
        self.fleet.wait_until_ready()?;
        let to_ms = self.fleet.elapsed_ms();
        let mut history = self.history.borrow_mut();
        history.faults.push(format!("{fault:?} in {from_ms}..{to_ms}, with server {number}"));
        // While only one server fails, the samples of the others are on time.
        if !matches!(fault, Fault::KillServer | Fault::CutOffServer | Fault::FailScrape) {
            history.delays.push(from_ms - LAG_MS_MAX - SCRAPE_MS..to_ms + SCRAPE_MS);
        }
        Ok(())
    }

    fn carry_out(&mut self, fault: Fault, server: &Server, length_ms: i64) -> Result<()> {
        let host = self.any_host();
        match fault {
            Fault::KillServer => server.set(State::Down),
            Fault::CutOffServer => server.set(State::CutOff),
            Fault::FailScrape => server.fail_next_scrape(),
            Fault::Race => self.twins.iter().for_each(|server| server.set(State::CutOff)),
            Fault::RollingRestart => return self.restart_in_turn(length_ms),
            Fault::KillServerInRestart => {
                server.set(State::Down);
                self.fleet.pass(self.random.between(0, 25_000))?;
                self.restart_in_turn(1_000)?;
            }
            Fault::KillNode => return self.fleet.take_down(&[host], length_ms, &mut self.random),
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

    /// Waits until a server has a series that the others may never see.
    fn await_brief_version(&mut self, server: &Server) -> Result<()> {
        let until_ms = self.fleet.elapsed_ms() + 8 * SCRAPE_MS;
        while self.fleet.elapsed_ms() < until_ms && server.has_sent_brief_version() == Some(false) {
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
