//! A run of a cluster: it is founded, works under faults and load, recovers, and is checked at
//! rest.

use std::cell::RefCell;
use std::rc::Rc;

use crate::arguments::{Arguments, Profile};
use crate::error::SimulationError;
use crate::fleet::Fleet;
use crate::nemesis::{Nemesis, draw_faults};
use crate::plan::Plan;
use crate::random::Random;
use crate::report::Ending;
use crate::takeover;
use crate::trace::SharedTrace;
use crate::world::store::Store;

pub mod clients;
mod compactor;
mod completeness;
mod deleting;
mod durable;
pub mod exports;
mod founding;
mod graphing;
mod healing;
mod health;
mod owners;
mod raft_disk;
pub mod reading;
mod refusals;
mod resizing;
mod routes;
mod shared;
mod summary;
mod watching;

pub use compactor::merged_meta;

use shared::SharedState;

type Result<T> = std::result::Result<T, SimulationError>;

/// Runs a seed.
pub fn run(seed: u64, arguments: &Arguments) -> Ending {
    takeover::seed(seed);
    let mut random = Random::new(seed);
    let mut plan = Plan::draw(&mut random, arguments.profile, arguments.minutes());
    plan.faults = draw_faults(&mut random, &plan);
    plan.leave_out(&arguments.without_faults);
    let mut run = Run::new(seed, plan, random);
    let outcome = run.execute();
    run.end(outcome)
}

/// The state that the harness and the clients in the network share.
type SharedCell = Rc<RefCell<SharedState>>;

struct Run {
    seed: u64,
    plan: Rc<Plan>,
    fleet: Fleet,
    nemesis: Nemesis,
    shared: SharedCell,
    trace: SharedTrace,
    store: Store,
    watch: watching::Watch,
    compactor: compactor::Compactor,
    /// How often all nodes were queried at rest.
    audits: u32,
}

impl Run {
    fn new(seed: u64, plan: Plan, random: Random) -> Run {
        let trace = SharedTrace::default();
        trace.event(format!("{plan:?}"));
        let plan = Rc::new(plan);
        let mut run = founding::found(seed, plan, random, trace);
        clients::start(&mut run.fleet.sim, &run.shared, &run.plan, run.seed);
        // Only in some runs, since a deletion cuts all heads. A recovered cluster may forget one.
        let profiles = [Profile::Default, Profile::Changes, Profile::Race, Profile::Zones];
        if seed % 3 == 2 && profiles.contains(&run.plan.profile) {
            let random = Random::new(seed ^ 0x676f_6e65);
            let operator = deleting::delete_on(
                run.shared.clone(),
                run.store.clone(),
                run.plan.clone(),
                random,
            );
            run.fleet.sim.client("deleter", async {
                operator.await;
                Ok(())
            });
        }
        run
    }

    fn execute(&mut self) -> Result<()> {
        self.wait_until_founded()?;
        self.carry_out_faults()?;
        self.heal()?;
        self.check_at_rest()?;
        self.check_routes()?;
        self.check_deletions()?;
        self.check_worth()
    }

    fn carry_out_faults(&mut self) -> Result<()> {
        let began_ms = self.fleet.elapsed_ms();
        self.nemesis.start();
        self.shared.borrow_mut().start_clients();
        while self.fleet.elapsed_ms() < began_ms + self.plan.faults_ms {
            self.nemesis.act(&mut self.fleet);
            self.step()?;
        }
        Ok(())
    }

    /// Runs everything for one tick, and checks it.
    fn step(&mut self) -> Result<()> {
        let before_ms = self.fleet.elapsed_ms();
        // An answer may come before the next look at the health.
        self.shared.borrow_mut().health.disturb(&self.nemesis.reach());
        self.fleet.step()?;
        self.nemesis.pass(self.fleet.elapsed_ms() - before_ms);
        self.nemesis.attend(&mut self.fleet);
        let mut shared = self.shared.borrow_mut();
        if shared.hosts.len() < self.fleet.hosts.len() {
            shared.hosts.clone_from(&self.fleet.hosts);
        }
        if let Some(violation) = shared.take_violation() {
            return Err(violation.into());
        }
        self.watch.look(&self.plan, &self.fleet, &self.nemesis, &self.store, &mut shared)?;
        let now_ms = self.fleet.now_ms();
        self.compactor.act(now_ms, &self.store, self.watch.seen(), &mut shared)?;
        Ok(())
    }

    /// Steps until a condition holds or the time is up; returns whether it holds.
    fn step_until(&mut self, limit_ms: i64, holds: impl Fn(&Run) -> bool) -> Result<bool> {
        let end_ms = self.fleet.elapsed_ms() + limit_ms;
        while self.fleet.elapsed_ms() < end_ms {
            if holds(self) {
                return Ok(true);
            }
            self.step()?;
        }
        Ok(holds(self))
    }
}
