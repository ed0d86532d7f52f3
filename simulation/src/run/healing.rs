//! After the faults the cluster must recover by itself within a bound. Then all nodes must give
//! right answers.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::watching::Watch;
use super::{Result, Run, exports, graphing, reading, routes};
use crate::arguments::Profile;
use crate::history::{Answer, Question};
use crate::violation::Violation;
use crate::world::clock::as_ms;

/// Longest time of the recovery, milliseconds (I18).
const HEALING_MS_MAX: i64 = 60_000;
/// Pause between two rounds of queries at rest, milliseconds.
const ASK_EVERY_MS: i64 = 3_000;
/// Longest time until all requests have ended, milliseconds.
const IDLE_MS_MAX: i64 = 60_000;

/// A question and its answer; `None` if the query failed.
type Asked = (Question, Option<Answer>);

impl Run {
    /// Ends the faults and waits until every node is ready.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.nemesis.heal(&mut self.fleet);
        self.shared.borrow_mut().stop_clients();
        if !self.step_until(HEALING_MS_MAX, Run::has_recovered)? {
            let evidence = format!(
                "not recovered {HEALING_MS_MAX} ms after the last fault: {}",
                self.unready().join("; ")
            );
            return Err(Violation::new("I18", evidence).into());
        }
        if !self.step_until(IDLE_MS_MAX, |run| run.shared.borrow().is_idle())? {
            return Err(Violation::new("I18", "requests that were begun never end").into());
        }
        self.step_until(IDLE_MS_MAX, |run| routes::is_settled(&run.fleet))?;
        self.trace.event(format!("healed at {} ms", self.fleet.elapsed_ms()));
        Ok(())
    }

    /// Comes after the checks of the samples: a lost node may hold up a file, and the loss matters
    /// more.
    pub(super) fn check_routes(&self) -> Result<()> {
        if routes::is_settled(&self.fleet) {
            return Ok(());
        }
        Err(Violation::new("I34", "the newest hashrings file is not in effect").into())
    }

    fn has_recovered(&self) -> bool {
        self.unready().is_empty() && self.nemesis.is_over()
    }

    /// Checks the answers of all nodes to queries for all samples, and the bucket.
    pub(super) fn check_at_rest(&mut self) -> Result<()> {
        let answers = self.ask_until_complete()?;
        let listed = self.wait_listed()?;
        let mut shared = self.shared.borrow_mut();
        // Nothing repairs damaged disks yet. So answers are rightly incomplete after a second
        // damage in a ring.
        let is_whole = self.plan.rings.iter().all(|ring| self.losses(&ring.hosts) < 2);
        let must_be_complete = is_whole && !self.has_recorded_loss();
        // Nodes skip different replicas, so they may differ in what was never acknowledged.
        for asked in &answers {
            shared.history.judge(&asked.0, &asked.1)?;
            if must_be_complete {
                shared.history.judge_at_rest(std::slice::from_ref(asked))?;
            }
        }
        drop(shared);
        if must_be_complete {
            self.check_other_readers()?;
        }
        // The compactor may have deleted some meanwhile.
        let still = self.watch.seen().metas(&self.store);
        let listed = listed.into_iter().filter(|ulid| still.contains_key(ulid)).collect();
        Ok(self.watch.look_last(
            &self.fleet,
            &self.store,
            &listed,
            &mut self.shared.borrow_mut(),
        )?)
    }

    /// Checks one node's exemplars and graphs, and compares its other readers with PromQL.
    fn check_other_readers(&mut self) -> Result<()> {
        let compared = Rc::new(RefCell::new(None));
        let host = (self.seed % self.fleet.hosts.len() as u64) as usize;
        let shared = self.shared.clone();
        let outcome = compared.clone();
        let has_graphs = self.plan.profile == Profile::Changes;
        self.fleet.sim.client("reader", async move {
            reading::query_exemplars(host, &shared).await;
            let mut result = exports::compare(host, &shared).await;
            if result.is_err() {
                // A slow replica may have been left out of one response.
                result = exports::compare(host, &shared).await;
            }
            if has_graphs && result.is_ok() {
                result = graphing::check_hit(host, &shared).await;
            }
            outcome.replace(Some(result));
            Ok(())
        });
        self.step_until(IDLE_MS_MAX, |_| compared.borrow().is_some())?;
        Ok(compared.take().unwrap_or(Err(Violation::new("I18", "a query never ends at rest")))?)
    }

    /// Queries all samples on every node until all answers are complete or the time is up.
    fn ask_until_complete(&mut self) -> Result<Vec<(Question, Answer)>> {
        let end_ms = self.fleet.elapsed_ms() + HEALING_MS_MAX;
        let mut answers = self.ask_all()?;
        while self.fleet.elapsed_ms() < end_ms && answers.iter().any(|(_, a)| !a.is_complete) {
            self.step_until(ASK_EVERY_MS, |_| false)?;
            answers = self.ask_all()?;
        }
        Ok(answers)
    }

    /// Waits until a list of the bucket begins. Returns the blocks that are there before it.
    fn wait_listed(&mut self) -> Result<BTreeSet<String>> {
        let blocks = self.watch.seen().metas(&self.store).into_keys().collect();
        let wait_ms = HEALING_MS_MAX + as_ms(self.plan.sync_interval);
        // The first new one may have begun before.
        for _ in 0..2 {
            let before = Watch::newest_list(&self.fleet);
            let is_new = |run: &Run| Watch::newest_list(&run.fleet) != before;
            if !self.step_until(wait_ms, is_new)? {
                return Err(Violation::new("I18", "nobody lists the bucket at rest").into());
            }
        }
        Ok(blocks)
    }

    /// Whether the cluster says that samples may be gone, until an operator accepts that.
    fn has_recorded_loss(&self) -> bool {
        let running = self.fleet.hosts.iter().filter_map(|host| host.running());
        let mut states = running.map(|running| running.cluster.state());
        states.any(|state| state.hashrings.values().any(|ring| ring.loss.is_some()))
    }

    /// How often the disks of a ring were damaged.
    fn losses(&self, hosts: &[usize]) -> usize {
        let mut losses = 0;
        for host in hosts {
            let damages = self.nemesis.host(*host).damages_since_empty;
            let running = self.fleet.hosts[*host].running();
            // A block that could not be read from a failing disk is a loss, too.
            let is_unreadable = running.is_some_and(|running| !running.blocks.damaged().is_empty());
            losses += if damages == 0 { usize::from(is_unreadable) } else { damages };
        }
        losses
    }

    /// Queries all samples on every node.
    fn ask_all(&mut self) -> Result<Vec<(Question, Answer)>> {
        let answers: Rc<RefCell<Vec<Asked>>> = Rc::default();
        let hosts = self.fleet.hosts.len();
        let shared = self.shared.clone();
        let asked = answers.clone();
        self.audits += 1;
        self.fleet.sim.client(format!("auditor-{}", self.audits), async move {
            for host in 0..hosts {
                let answered = reading::ask_for_all(host, &shared).await;
                asked.borrow_mut().push(answered);
            }
            Ok(())
        });
        if !self.step_until(IDLE_MS_MAX, |_| answers.borrow().len() == hosts)? {
            return Err(Violation::new("I18", "a query never ends at rest").into());
        }
        let mut whole = Vec::new();
        for (question, answer) in answers.take() {
            let Some(answer) = answer else {
                let evidence = format!("{} fails a query at rest", question.node);
                return Err(Violation::new("I18", evidence).into());
            };
            whole.push((question, answer));
        }
        Ok(whole)
    }
}
