//! A bucket run: hour by hour under faults, and then to rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

use storage::block::{BlockSpec, tagged};
use storage::bucket::DeletedTenants;
use storage::bucket::compaction::{RANGE_MS, Rules};
use storage::objstore::Bucket;
use ulid::Ulid;

use super::model::{
    DAY_MS, DELETED, DOWNSAMPLED, EXPIRING, FOREIGN, HOUR_MS, KEPT, Model, Piece, TENANTS,
    WINDOW_MS, options, retentions,
};
use super::node::Node;
use super::reading::{Answer, read};
use super::thanos::Thanos;
use super::watch::Watch;
use crate::error::SimulationError;
use crate::random::Random;
use crate::report::Ending;
use crate::takeover;
use crate::trace::SharedTrace;
use crate::violation::Violation;
use crate::world::clock::EPOCH_MS;
use crate::world::store::Store;

mod faults;
mod working;

/// A range of 14 days is closed on the eleventh.
const DAYS: i64 = 14;
const STEP_MS: i64 = 2 * HOUR_MS;
const NODES: usize = 3;
/// A node does not use an older list.
const LIST_AGE_MS_MAX: i64 = DAY_MS;
/// Rounds of half a day in which the plan must become empty: some delete delays in a row.
const ROUNDS_MAX: usize = 40;

/// States that some runs should reach, and the faults.
const COUNTED: [&str; 21] = [
    "fault bucket",
    "fault damage",
    "fault full disk",
    "fault kill in a job",
    "fault late block",
    "fault pause for days",
    "fault second compactor",
    "fault split block",
    "fault tenant deleted",
    "sometimes answer complete",
    "sometimes answer flagged",
    "sometimes block of a deleted tenant came late",
    "sometimes block set aside",
    "sometimes clean",
    "sometimes compact",
    "sometimes delete",
    "sometimes downsample",
    "sometimes grow",
    "sometimes mark",
    "sometimes twin jobs",
    "sometimes unmark",
];

struct Run {
    random: Random,
    trace: SharedTrace,
    store: Store,
    nodes: Vec<Node>,
    model: Model,
    watch: Watch,
    now_ms: i64,
    deleted: DeletedTenants,
    has_second_compactor: bool,
    /// Whether lists may lack new objects.
    is_lagging: bool,
    counts: BTreeMap<String, u64>,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let mut random = Random::new(seed);
    let trace = SharedTrace::default();
    let store = Store::stepped(random.bits(), trace.clone());
    let bucket = Bucket::from_store(Arc::new(store.clone()), "simulated");
    let mut run = Run {
        has_second_compactor: random.percent(25),
        random,
        trace,
        store,
        nodes: (0..NODES).map(|_| Node::new(bucket.clone())).collect(),
        model: Model::default(),
        watch: Watch::default(),
        now_ms: EPOCH_MS,
        deleted: DeletedTenants::default(),
        is_lagging: false,
        counts: COUNTED.map(|name| (name.to_owned(), 0)).into(),
    };
    let outcome = run.execute();
    let mut summary = format!("seed: {seed}\n");
    run.counts.iter().for_each(|(name, count)| _ = writeln!(summary, "{name}: {count}"));
    let _ = write!(summary, "trace hash: {:016x}", run.trace.hash());
    Ending { outcome, summary, events: run.trace.last_events() }
}

impl Run {
    fn execute(&mut self) -> Result<(), SimulationError> {
        while self.now_ms < EPOCH_MS + DAYS * DAY_MS {
            self.pass(STEP_MS);
            if self.now_ms % WINDOW_MS == 0 {
                self.cut_windows()?;
            }
            self.draw_faults()?;
            for number in 0..NODES {
                if self.random.percent(35) {
                    self.list_and_plan(number)?;
                }
            }
            for _ in 0..self.random.below(30) {
                self.work_a_while()?;
            }
            self.query()?;
        }
        self.come_to_rest()?;
        if self.counts["sometimes answer complete"] < DAYS as u64 {
            return Err(SimulationError::Idle("too few answers were complete".to_owned()));
        }
        Ok(())
    }

    fn pass(&mut self, time_ms: i64) {
        self.now_ms += time_ms;
        takeover::set_wall_clock_ms(self.now_ms);
        self.trace.event(format!("hour {}", (self.now_ms - EPOCH_MS) / HOUR_MS));
    }

    fn count(&mut self, name: &str) {
        self.counts.entry(name.to_owned()).and_modify(|count| *count += 1);
    }

    fn draw_ulid(&mut self) -> Ulid {
        Ulid::from_parts(self.now_ms as u64, u128::from(self.random.bits() >> 10))
    }

    fn rules(&self) -> Rules {
        Rules {
            options: options(),
            replica_labels: vec!["receive_replica".to_owned()],
            owns_foreign: self.watch.is_owned,
            deleted: self.deleted.clone(),
            retentions: retentions(),
            is_retention_agreed: true,
            range_ms: RANGE_MS,
            delete_delay_ms: 2 * DAY_MS,
            now_ms: self.now_ms,
            guarded_ms: self.now_ms,
        }
    }

    fn thanos(&mut self) -> Thanos<'_> {
        let Run { store, model, watch, now_ms, .. } = self;
        Thanos { store, model, watch, now_ms: *now_ms }
    }

    /// Each of three series goes to two nodes.
    fn cut_windows(&mut self) -> Result<(), Violation> {
        let start_ms = self.now_ms - WINDOW_MS;
        let first =
            Piece { tenant: FOREIGN, cut_ms: self.now_ms, start_ms, series: 0, is_late: false };
        for tenant in [KEPT, DOWNSAMPLED, EXPIRING, DELETED] {
            if tenant == DELETED && self.is_deleting() {
                continue;
            }
            for number in 0..NODES {
                let series = [number, (number + 1) % NODES];
                self.cut(number, series.map(|series| Piece { tenant, series, ..first }).into());
            }
        }
        let ulid = self.draw_ulid();
        if self.random.percent(15) {
            return self.upload_parts(ulid, first);
        }
        self.model.sources.insert(ulid, [first].into());
        self.thanos().upload(ulid, &[first].into(), &[])
    }

    /// Another compactor splits a block by series. All parts have the same source and labels.
    fn upload_parts(&mut self, source: Ulid, first: Piece) -> Result<(), Violation> {
        self.count("fault split block");
        for series in 0..NODES {
            let ulid = self.draw_ulid();
            let pieces = BTreeSet::from([Piece { series, ..first }]);
            self.model.sources.insert(ulid, pieces.clone());
            self.thanos().upload_part(ulid, &pieces, source)?;
        }
        Ok(())
    }

    fn cut(&mut self, number: usize, pieces: BTreeSet<Piece>) {
        let ulid = tagged(self.draw_ulid());
        let tenant = pieces.first().map_or("", |piece| piece.tenant);
        let labels = [("tenant_id", tenant.to_owned()), ("receive_replica", number.to_string())];
        let labels = labels.map(|(name, value)| (name.to_owned(), value)).into();
        let spec = BlockSpec { ulid, labels, extension: serde_json::json!({}) };
        self.nodes[number].cut(spec, &pieces);
        self.model.sources.insert(ulid, pieces);
    }

    fn is_deleting(&self) -> bool {
        self.deleted.0.values().any(Option::is_none)
    }

    fn query(&mut self) -> Result<(), Violation> {
        let tenant = self.random.pick(TENANTS);
        let number = self.random.index(NODES);
        self.query_of(number, tenant)
    }

    fn query_of(&mut self, number: usize, tenant: &str) -> Result<(), Violation> {
        let node = &self.nodes[number];
        let listed_ms = node.listed_ms;
        if listed_ms + LIST_AGE_MS_MAX < self.now_ms {
            return Ok(());
        }
        node.index.set_deleted(self.deleted.clone());
        let Some(series) = read(node, tenant) else {
            self.count("sometimes answer flagged");
            return Ok(());
        };
        self.count("sometimes answer complete");
        Answer { tenant, series, listed_ms }.check(&self.model, &self.watch, self.now_ms)
    }

    /// I25: without faults the plan becomes empty, also with damaged blocks.
    fn come_to_rest(&mut self) -> Result<(), Violation> {
        self.end_faults();
        self.pass(RANGE_MS + DAY_MS);
        for _ in 0..ROUNDS_MAX {
            self.pass(WINDOW_MS);
            let mut has_worked = false;
            for number in 0..NODES {
                has_worked |= self.work_to_the_end(number)?;
            }
            let is_marked = self.watch.blocks.values().any(|block| block.marked_ms.is_some());
            if !has_worked && !is_marked && !self.is_deleting() && !self.delete_corrupt()? {
                TENANTS.into_iter().try_for_each(|tenant| self.query_of(0, tenant))?;
                return self.watch.check_rest(&self.model, self.now_ms);
            }
        }
        let marked = self.watch.blocks.values().filter(|block| block.marked_ms.is_some());
        let marked: Vec<String> = marked.map(|block| block.meta.ulid.to_string()).collect();
        Err(Violation::new("I25", format!("the work never ends; marked are {marked:?}")))
    }
}
