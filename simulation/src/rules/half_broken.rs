//! Faults that leave a node running, but unable to do all of its work.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use super::{Result, Run, clients};
use crate::Violation;
use crate::host::Host;

/// About what fits into one packet.
const PACKET_BYTES: usize = 1_400;
/// Within this time a node that can call nobody is no longer ready.
const STEPS_ASIDE_MS: i64 = 15_000;
/// Within this time a restarted node is ready, once its name leads to it again.
const RECONNECTS_MS: i64 = 60_000;
const FLAP_MS: i64 = 4_000;

impl Run {
    fn heal_links(&self) {
        self.fleet.hosts.iter().for_each(|host| host.links.heal());
    }

    pub(super) fn flap(&mut self, host: &Host, length_ms: i64) -> Result<()> {
        (0..length_ms / (2 * FLAP_MS)).try_for_each(|_| {
            self.fleet.isolate(host, FLAP_MS)?;
            self.fleet.pass(FLAP_MS)
        })
    }

    pub(super) fn block_calls(&mut self, host: &Host, length_ms: i64) -> Result<()> {
        self.fleet.others(host).iter().for_each(|other| host.links.block(&other.name, 0));
        self.expect_it_aside(host, length_ms)
    }

    pub(super) fn drop_large_packets(&mut self, host: &Host, length_ms: i64) -> Result<()> {
        for other in self.fleet.others(host) {
            host.links.block(&other.name, PACKET_BYTES);
            other.links.block(&host.name, PACKET_BYTES);
        }
        self.expect_it_aside(host, length_ms)
    }

    /// I44: exactly the nodes that can do the work are ready, and they respond to queries.
    fn expect_it_aside(&mut self, host: &Host, length_ms: i64) -> Result<()> {
        self.fleet.pass(STEPS_ASIDE_MS)?;
        let found = Rc::new(RefCell::new(None));
        let others = self.fleet.others(host).iter().map(|other| other.name.clone()).collect();
        let reader = clients::find_stuck(others, found.clone(), self.trace.clone());
        self.fleet.sim.client(format!("reader-{}", self.fleet.elapsed_ms()), reader);
        for _ in 0..(length_ms - STEPS_ASIDE_MS) / 1_000 {
            let mut all = self.fleet.hosts.iter();
            if let Some(wrong) = all.find(|it| it.is_ready() == (it.name == host.name)) {
                let state = wrong.running().map(|running| running.ready());
                let text = format!("{} is cut off, and {} is {state:?}", host.name, wrong.name);
                return Err(Violation::new("I44", text).into());
            }
            self.fleet.pass(1_000)?;
        }
        let stuck = self.fleet.wait_for("the queries do not end", |_| found.take())?;
        if !stuck.is_empty() {
            let text = format!("{} is cut off, and queries fail on {stuck:?}", host.name);
            return Err(Violation::new("I44", text).into());
        }
        self.heal_links();
        Ok(())
    }

    pub(super) fn reuse_address(&mut self, host: &Arc<Host>, length_ms: i64) -> Result<()> {
        let others = self.fleet.others(host);
        let heir = &others[self.random.index(others.len())];
        others.iter().for_each(|other| other.links.misdirect(&host.name, &heir.name));
        self.take_down(std::slice::from_ref(host), length_ms / 2)?;
        self.fleet.pass(length_ms / 2)?;
        self.heal_links();
        for _ in 0..RECONNECTS_MS / 1_000 {
            if self.fleet.hosts.iter().all(|host| host.is_ready()) {
                return Ok(());
            }
            self.fleet.pass(1_000)?;
        }
        let text = format!("calls for {} still go to {}", host.name, heir.name);
        Err(Violation::new("I18", text).into())
    }

    /// I59: while the others serve, a restarted node is not ready before all of them reach it.
    pub(super) fn keep_old_address(&mut self, host: &Arc<Host>, length_ms: i64) -> Result<()> {
        let others = self.fleet.others(host);
        let misled = &others[self.random.index(others.len())];
        misled.links.block(&host.name, 0);
        self.take_down(std::slice::from_ref(host), 2_000)?;
        for _ in 0..length_ms / 500 {
            self.fleet.pass(500)?;
            if !others.iter().all(|other| other.is_ready()) {
                break;
            } else if host.is_ready() {
                let text = format!("{} is ready, but {} cannot call it", host.name, misled.name);
                return Err(Violation::new("I59", text).into());
            }
        }
        self.heal_links();
        Ok(())
    }

    pub(super) fn slow_clock_and_kill(&mut self, host: &Arc<Host>, length_ms: i64) -> Result<()> {
        let others = self.fleet.others(host);
        let slow = &others[self.random.index(others.len())];
        slow.clock.set_offset_ms(-840_000);
        self.take_down(std::slice::from_ref(host), length_ms)?;
        slow.clock.set_offset_ms(0);
        Ok(())
    }
}
