//! Runs of deletions: series are deleted and undeleted beside cuts, jobs, kills, late writes and
//! restored disks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use cluster::state::DeletionPhase;
use hyper::Request;
use proto::Labels;
use proto::remote_write::RequestWriter;
use serde_json::Value;

use super::{Result, Run, TENANTS, UPLOADED_MS};
use crate::client::percent_encoded;
use crate::error::SimulationError;
use crate::host::{HTTP_PORT, WRITE_PORT};
use crate::report::Ending;
use crate::workload::encode::compress;
use crate::world::disk::CrashKind;
use crate::world::store::BucketFault;
use crate::{Violation, takeover};

const STEPS: usize = 8;
/// The users whose series are written at a time, in both tenants.
const USERS: usize = 4;
const SERIES_OF_USER: usize = 3;
const API: &str = "/api/v1/admin/tsdb";
/// A change is in the bucket's backup after this long, milliseconds.
const BACKUP_MS: i64 = 3_000;
const DONE_MS_MAX: i64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Write,
    Delete,
    DeleteAndUndo,
    AwaitDone,
    RestoreOneDisk,
    RollBack,
    LoseAllDisks,
}

const WEIGHTS: [(u64, Step); 7] = [
    (2, Step::Write),
    (8, Step::Delete),
    (4, Step::DeleteAndUndo),
    (2, Step::AwaitDone),
    (2, Step::RestoreOneDisk),
    (3, Step::RollBack),
    (1, Step::LoseAllDisks),
];

/// Tenant, the values of the labels `user` and `series`, and the time.
type Sample = (String, String, String, i64);

struct Deletion {
    tenant: &'static str,
    user: String,
    /// Only this series of the user.
    series: Option<String>,
    start_ms: i64,
    end_ms: i64,
    /// Unique, so that it also tells the requests of this deletion from others.
    selector: String,
}

impl Deletion {
    fn covers(&self, (tenant, user, series, time_ms): &Sample) -> bool {
        (self.tenant, &self.user) == (tenant, user)
            && self.series.as_ref().is_none_or(|only| only == series)
            && (self.start_ms..=self.end_ms).contains(time_ms)
    }
}

struct Deleting {
    run: Run,
    /// Tenant and `user` of the series that are still written. No user is in two tenants.
    users: Vec<(&'static str, String)>,
    acknowledged: BTreeSet<Sample>,
    deletions: Vec<Deletion>,
    counts: BTreeMap<Step, u64>,
    began_ms: i64,
}

/// Runs a seed.
pub fn run(seed: u64) -> Ending {
    takeover::seed(seed);
    let run = Run::new(seed, Some(Duration::ZERO));
    let (users, acknowledged, deletions, counts) = Default::default();
    let began_ms = run.fleet.now_ms();
    let mut own = Deleting { run, users, acknowledged, deletions, counts, began_ms };
    let outcome = own.execute();
    let mut summary =
        format!("seed {seed}: {} s of deletions\n", own.run.fleet.elapsed_ms() / 1000);
    for (_, step) in WEIGHTS {
        let _ = writeln!(summary, "fault {step:?}: {}", own.counts.get(&step).unwrap_or(&0));
    }
    let _ = write!(summary, "trace hash: {:016x}", own.run.trace.hash());
    Ending { outcome, summary, events: own.run.trace.last_events() }
}

impl Deleting {
    fn execute(&mut self) -> Result<()> {
        self.run.wait_until_ready()?;
        self.users = (0..USERS).map(|at| self.new_user(TENANTS[at % 2])).collect();
        self.write(20)?;
        for _ in 0..STEPS {
            if self.run.snapshots.is_none() {
                self.run.take_snapshots();
            }
            let step = self.run.random.weighted(WEIGHTS);
            self.run.trace.event(format!("{step:?}"));
            *self.counts.entry(step).or_default() += 1;
            match step {
                Step::Write => self.write(10)?,
                Step::Delete => self.delete_under_faults()?,
                Step::DeleteAndUndo => self.delete_and_undo()?,
                Step::AwaitDone => self.await_done()?,
                Step::RestoreOneDisk => self.restore_one_disk()?,
                Step::RollBack => self.run.pass(UPLOADED_MS).and_then(|()| self.run.roll_back())?,
                Step::LoseAllDisks => {
                    self.run.pass(UPLOADED_MS).and_then(|()| self.run.lose_all_disks())?;
                }
            }
            self.check()?;
        }
        self.await_done()?;
        self.check()
    }

    /// The name has no repeats, so it stays legible in compressed files.
    fn new_user(&mut self, tenant: &'static str) -> (&'static str, String) {
        (tenant, format!("{:016x}", self.run.random.bits()))
    }

    /// Writes a sample of each series every second or two, and some for earlier times.
    fn write(&mut self, rounds: usize) -> Result<()> {
        for _ in 0..rounds {
            let now_ms = self.run.fleet.now_ms();
            let is_late = self.run.random.percent(25);
            let time_ms =
                if is_late { self.run.random.between(self.began_ms, now_ms) } else { now_ms };
            for (tenant, user) in self.users.clone() {
                self.write_user(tenant, &user, time_ms)?;
            }
            self.run.pass(1_000)?;
        }
        Ok(())
    }

    fn write_user(&mut self, tenant: &str, user: &str, time_ms: i64) -> Result<()> {
        let mut body = RequestWriter::default();
        for series in (0..SERIES_OF_USER).map(|series| series.to_string()) {
            let pairs = [("__name__", "m"), ("series", &series), ("user", user)];
            body.series(&Labels::from_pairs(pairs).expect("valid labels"), &[(time_ms, 1.0)]);
            self.acknowledged.insert((tenant.to_owned(), user.to_owned(), series, time_ms));
        }
        let body = compress(body.as_bytes());
        self.run.post(WRITE_PORT, "/api/v1/receive", ["THANOS-TENANT", tenant], &body)
    }

    /// Deletes a user for good, or some time of a user who goes on.
    fn delete(&mut self, skips_delay: bool) -> Result<()> {
        let at = self.run.random.index(USERS);
        let (tenant, user) = self.users[at].clone();
        let last_ms = self.run.fleet.now_ms() - 500;
        let (mut start_ms, mut end_ms, mut series) = (0, last_ms, None);
        if self.run.random.percent(50) {
            self.users[at] = self.new_user(tenant);
        } else {
            start_ms = self.run.random.between(self.began_ms, last_ms);
            end_ms = self.run.random.between(start_ms, last_ms);
            series = self.run.random.percent(50).then(|| "1".to_owned());
        }
        let of_user = match self.run.random.percent(50) {
            true => format!("user={user:?}"),
            false => format!("user=~\"{}.*\"", &user[..12]),
        };
        let of_series = series.as_ref().map(|it| format!(",series={it:?}")).unwrap_or_default();
        let selector = format!("{{{of_user}{of_series},n!=\"{}\"}}", self.run.next_number());
        let [start, end] = [start_ms, end_ms].map(|ms| format!("{}.{:03}", ms / 1000, ms % 1000));
        self.run.change(&format!(
            "{API}/delete_series?tenant={tenant}&match[]={}&start={start}&end={end}&skip_delay={skips_delay}",
            percent_encoded(&selector)
        ))?;
        self.deletions.push(Deletion {
            tenant,
            user: user.clone(),
            series,
            start_ms,
            end_ms,
            selector,
        });
        // A sender retries an old sample, before all nodes know of the deletion.
        let late_ms = self.run.random.between(start_ms.max(self.began_ms), end_ms);
        self.write_user(tenant, &user, late_ms)
    }

    fn delete_under_faults(&mut self) -> Result<()> {
        self.write(3)?;
        let host = &self.run.nodes[self.deletions.len() % self.run.nodes.len()];
        let copied = host.disk.leave_copies_of_blocks();
        copied.map_err(|error| SimulationError::Stuck(format!("copying blocks: {error}")))?;
        self.run.store.fail(BucketFault::Slow, 50);
        let skips_delay = self.run.random.percent(60);
        self.delete(skips_delay)?;
        self.write(2)?;
        self.check()?;
        if self.run.random.percent(60) {
            self.run.crash_one_soon()?;
        }
        self.run.store.heal();
        self.run.wait_until_ready()?;
        self.run.pass(BACKUP_MS)
    }

    fn delete_and_undo(&mut self) -> Result<()> {
        self.write(3)?;
        self.delete(false)?;
        let rounds = self.run.random.between(1, 12) as usize;
        self.write(rounds)?;
        self.check()?;
        // Old disks that lack the undo must not erase the samples.
        if self.run.random.percent(50) {
            self.run.take_snapshots();
        }
        let selector = self.deletions.pop().map(|last| last.selector).unwrap_or_default();
        let state = self.run.state().unwrap_or_default();
        for deletion in state.series_deletions().filter(|it| it.selectors == [selector.clone()]) {
            self.run.change(&format!("{API}/cancel_delete_request?request_id={}", deletion.id))?;
        }
        self.run.pass(BACKUP_MS)
    }

    fn restore_one_disk(&mut self) -> Result<()> {
        self.run.pass(UPLOADED_MS)?;
        let Some((_, disks)) = self.run.snapshots.take() else { return Ok(()) };
        let at = self.run.random.index(disks.len());
        let host = self.run.nodes[at].clone();
        self.run.fleet.sim.crash(&*host.name);
        host.crashed(CrashKind::PowerCut);
        host.disk.replace(&disks[at]);
        host.key_value.wipe();
        self.run.fleet.sim.bounce(&*host.name);
        self.run.pass(5_000)?;
        self.run.wait_until_ready()?;
        self.check()?;
        self.run.wait_for("a replaced member stays", |run| {
            (run.state()?.members.len() == 3).then_some(())
        })
    }

    /// I41: once all deletions are done, only their records have the labels of erased users.
    fn await_done(&mut self) -> Result<()> {
        let until_ms = self.run.fleet.now_ms() + DONE_MS_MAX;
        loop {
            let state = self.run.state().unwrap_or_default();
            let has_ended = |phase| matches!(phase, DeletionPhase::Done | DeletionPhase::Undone);
            if state.series_deletions().all(|deletion| has_ended(deletion.phase)) {
                break;
            }
            if self.run.fleet.now_ms() > until_ms {
                let disks = Vec::from_iter(state.findings_on_disks());
                let bucket = Vec::from_iter(state.findings_in_buckets());
                return Err(SimulationError::Stuck(format!(
                    "a deletion waits: {disks:?} {bucket:?}"
                )));
            }
            // A disk that is lost during an upload leaves this to the operator.
            let left = state.findings_in_buckets().flat_map(|(_, found)| found.left.values());
            for line in left.flatten().filter(|line| line.contains("without a meta.json")) {
                let blocks = line.split([' ', ',', ':']).filter(|word| word.len() == 26);
                blocks.for_each(|block| self.remove_abandoned(block));
            }
            self.run.pass(1_000)?;
        }
        let visible: BTreeSet<String> = self.visible().into_iter().map(|sample| sample.1).collect();
        let users = self.deletions.iter().map(|deletion| &deletion.user);
        let erased = Vec::from_iter(users.filter(|user| !visible.contains(*user)));
        for (path, bytes) in self.stored_files() {
            let has =
                |user: &&&String| bytes.windows(user.len()).any(|part| part == user.as_bytes());
            if let Some(user) = erased.iter().find(has) {
                let text = format!("all deletions are done, and {path} has the label {user}");
                return Err(Violation::new("I41", text).into());
            }
        }
        Ok(())
    }

    fn remove_abandoned(&self, block: &str) {
        let has_meta =
            self.run.store.objects(Some(block)).keys().any(|it| it.ends_with("meta.json"));
        let mut nodes = self.run.nodes.iter().filter_map(|host| host.running());
        let is_local =
            nodes.any(|node| node.blocks.list().iter().any(|m| m.ulid.to_string() == block));
        if !has_meta && !is_local {
            self.run.store.remove_block(block);
        }
    }

    /// All files in the bucket and on the disks, except those of the cluster's state.
    fn stored_files(&self) -> BTreeMap<String, Bytes> {
        let mut files = self.run.store.objects(None);
        for host in &self.run.nodes {
            for (path, _) in host.disk.durable().all_files() {
                let bytes = host.disk.content(&path).unwrap_or_default();
                files.insert(format!("{}:{}", host.name, path.display()), bytes.into());
            }
        }
        files.retain(|path, _| !path.ends_with("/backup.json") && !path.contains("/data/cluster/"));
        files
    }

    fn visible(&self) -> BTreeSet<Sample> {
        let is_deleted = |sample: &Sample| self.deletions.iter().any(|it| it.covers(sample));
        self.acknowledged.iter().filter(|sample| !is_deleted(sample)).cloned().collect()
    }

    /// I41 and I42: queries return exactly the samples that no deletion covers, and their labels.
    fn check(&mut self) -> Result<()> {
        let expected = self.visible();
        let result = self.read(&format!("query?query={}", percent_encoded("m[1d]")))?;
        let mut found = BTreeSet::new();
        for row in result["result"].as_array().into_iter().flatten() {
            let [tenant, user, series] = ["tenant_id", "user", "series"]
                .map(|name| row["metric"][name].as_str().unwrap_or_default().to_owned());
            for point in row["values"].as_array().into_iter().flatten() {
                let time_ms = (point[0].as_f64().unwrap_or(0.0) * 1000.0).round() as i64;
                found.insert((tenant.clone(), user.clone(), series.clone(), time_ms));
            }
        }
        compare("sample", &found, &expected)?;
        let users = self.read("label/user/values?limit=0")?;
        let users = users.as_array().into_iter().flatten().filter_map(Value::as_str);
        compare("label", &users.collect(), &expected.iter().map(|it| it.1.as_str()).collect())
    }

    fn read(&mut self, path: &str) -> Result<Value> {
        let path = format!("/api/v1/{path}&partial_response=false");
        self.run.retry("no response is complete", |run| {
            let host = run.any_node();
            let body = run.send(&host, HTTP_PORT, Request::get(&path), Bytes::new())?;
            let response = body.and_then(|body| serde_json::from_slice::<Value>(&body).ok());
            Ok(response.map(|mut response| response["data"].take()))
        })
    }
}

fn compare<T: Ord + std::fmt::Debug>(
    what: &str,
    found: &BTreeSet<T>,
    expected: &BTreeSet<T>,
) -> Result<()> {
    if let Some(extra) = found.difference(expected).next() {
        return Err(Violation::new("I41", format!("a deleted {what} is back: {extra:?}")).into());
    }
    match expected.difference(found).next() {
        Some(gone) => {
            Err(Violation::new("I42", format!("a {what} that is not deleted is gone: {gone:?}"))
                .into())
        }
        None => Ok(()),
    }
}
