//! Carries out the faults of a plan, ends them, and starts processes again that ended.
//!
//! A destructive fault takes a durable copy away or damages it. In one run damage hits only one
//! host of each ring: nothing repairs damaged copies yet, so that a second host could lose the last
//! copy of an acknowledged sample. Whole disks are lost in turn: the next one as soon as the node
//! that replaces the last one is ready. Only runs of the profile `beyond-budget` lose more.

mod apply;
mod copies;
mod crashes;
mod destruction;
mod draw;
mod leaving;
mod lies;
mod links;
mod majority;
mod network;
mod reach;
mod voting;
mod zones;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use journal::files::memory::MemoryFiles;
use proto::NodeId;

use crate::fault::{Fault, Planned};
use crate::host::Host;
use crate::plan::Plan;
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::world::store::Store;
use copies::OldCopy;
use crashes::PlannedCrash;
use leaving::Leaving;
use links::Links;
use majority::Recovered;

pub use draw::draw_faults;
pub use reach::Reach;

/// A fault that is on.
struct Active {
    until_ms: i64,
    fault: Fault,
    /// The disk as it was when the fault began.
    copy: Option<OldCopy>,
}

/// What faults and the operator did to a host.
#[derive(Default)]
pub struct HostRecord {
    /// How often durable data was taken from it or damaged.
    pub damages: usize,
    /// The value of `damages` after its journal was last removed.
    pub journal_removed: usize,
    /// How often that happened since it got an empty disk.
    pub damages_since_empty: usize,
    /// Its blocks with damaged chunks.
    pub damaged_blocks: BTreeSet<String>,
    /// Whether its disk is not the one that it began with.
    pub is_replaced: bool,
    /// The node whose old copy its disk is. It takes another id once it knows that.
    outdated: Option<NodeId>,
    /// Whether its node may have forgotten a vote or an entry: the disk was damaged, or is old.
    pub is_forgetful: bool,
    /// The error with which its node refused its disk for good, or gave up its id.
    pub given_up: Option<String>,
    /// When it gets a process again; `None` while it has one.
    back_ms: Option<i64>,
    /// The last disk that it lost.
    lost_disk: Option<MemoryFiles>,
    /// Whether a lost disk is attached to it.
    has_lost_disk: bool,
    /// How often in a row its node refused to start.
    refusals: u32,
    /// Its node, while it leaves the cluster.
    leaving: Option<Leaving>,
}

/// Makes a host that joins, from its index and that of its ring.
pub type MakeHost = Box<dyn Fn(usize, usize) -> Arc<Host>>;

pub struct Nemesis {
    plan: Rc<Plan>,
    waiting: VecDeque<Planned>,
    active: Vec<Active>,
    /// In order.
    crashes: VecDeque<PlannedCrash>,
    /// Hosts that anything was done to.
    hosts: BTreeMap<usize, HostRecord>,
    untouched: HostRecord,
    /// How many disks were lost in turn.
    turns: usize,
    /// Requests of the operator.
    requests: usize,
    recovered: Option<Recovered>,
    ended_by_full_disk: Option<String>,
    fired: BTreeMap<&'static str, u64>,
    links: Links,
    random: Random,
    store: Store,
    make_host: MakeHost,
    now_ms: i64,
    trace: SharedTrace,
}

impl Nemesis {
    pub fn new(
        plan: Rc<Plan>,
        random: Random,
        store: Store,
        make_host: MakeHost,
        trace: SharedTrace,
    ) -> Nemesis {
        Nemesis {
            waiting: plan.faults.iter().cloned().collect(),
            plan,
            active: Vec::new(),
            crashes: VecDeque::new(),
            hosts: BTreeMap::new(),
            untouched: HostRecord::default(),
            turns: 0,
            requests: 0,
            recovered: None,
            ended_by_full_disk: None,
            fired: BTreeMap::new(),
            links: Links::default(),
            random,
            store,
            make_host,
            now_ms: 0,
            trace,
        }
    }

    /// How often each kind of fault was carried out. Disks and the bucket count their own.
    pub fn fired(&self) -> &BTreeMap<&'static str, u64> {
        &self.fired
    }

    fn count(&mut self, kind: &'static str) {
        *self.fired.entry(kind).or_default() += 1;
    }

    pub fn host(&self, host: usize) -> &HostRecord {
        self.hosts.get(&host).unwrap_or(&self.untouched)
    }

    /// Whether a host's node runs on an old copy of its disk under the id that it had.
    pub fn is_outdated(&self, index: usize, host: &Host) -> bool {
        let outdated = self.host(index).outdated;
        host.running().is_some_and(|running| outdated == Some(running.cluster.node_id()))
    }

    /// The node that a full disk ended last, and its error.
    pub fn ended_by_full_disk(&self) -> Option<&str> {
        self.ended_by_full_disk.as_deref()
    }

    /// Whether a host's disk is full now.
    pub fn is_full(&self, host: usize) -> bool {
        self.active.iter().any(|active| match active.fault {
            Fault::FullDisk { host: of, .. } => of == host,
            _ => false,
        })
    }

    /// Whether operations on a host's disk fail now.
    pub fn has_failing_disk(&self, host: usize) -> bool {
        self.active.iter().any(|active| match active.fault {
            Fault::FailingDisk { host: of, .. }
            | Fault::FailingSync { host: of }
            | Fault::FullDisk { host: of, .. } => of == host,
            _ => false,
        })
    }

    /// Whether no fault is on and every host has a process.
    pub fn is_over(&self) -> bool {
        self.active.is_empty()
            && self.crashes.is_empty()
            && self.hosts.values().all(|host| host.back_ms.is_none() && host.leaving.is_none())
            && self.recovered.as_ref().is_none_or(|recovered| recovered.lost.is_empty())
    }

    /// What the current faults touch.
    pub fn reach(&self) -> Reach {
        let down = self.hosts.iter().filter(|(_, host)| host.back_ms.is_some());
        let mut reach = Reach { hosts: down.map(|(host, _)| *host).collect(), bucket: false };
        reach.hosts.extend(self.crashes.iter().map(|crash| crash.host));
        for (host, record) in &self.hosts {
            if record.leaving.is_some_and(|leaving| leaving.has_bad_disk) {
                reach.hosts.insert(*host);
            }
        }
        // Hosts that joined later have the next indexes.
        let hosts = self.plan.hosts.len() + self.plan.faults.len();
        for active in &self.active {
            reach.add(&active.fault, &self.plan, hosts);
        }
        reach
    }

    /// Begins the phase of faults: the plan's times count from here.
    pub fn start(&mut self) {
        for host in self.hosts.values_mut() {
            host.back_ms = host.back_ms.map(|back_ms| back_ms - self.now_ms);
        }
        self.now_ms = 0;
    }

    /// Advances the time.
    pub fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
    }
}
