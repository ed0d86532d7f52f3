//! What the nodes of a bucket run do. The node's actors decide the same, with more safeguards.

use std::task::Poll;

use storage::bucket::compaction::{Erasure, JobError, expired_local_blocks, plan_jobs, set_aside};

use super::{NODES, Run};
use crate::bucket::model::{DAY_MS, HOUR_MS, options};
use crate::bucket::node::{Task, finish};
use crate::violation::Violation;

/// A block that fails so often for its content is set aside.
const FAILURES_MAX: u32 = 3;
/// How long a node keeps a block that the bucket has.
const LOCAL_MS: i64 = 4 * DAY_MS;

impl Run {
    /// The node lists the bucket, and plans all jobs as if they were its own.
    pub(super) fn list_and_plan(&mut self, number: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[number];
        if node.paused_until_ms > self.now_ms {
            return Ok(());
        }
        let Ok(listing) = finish(node.index.make_list(None, None)) else { return Ok(()) };
        node.index.set_deleted(self.deleted.clone());
        node.index.adopt(listing, self.now_ms);
        if !self.is_lagging {
            node.listed_ms = self.now_ms;
        }
        let rules = self.rules();
        let node = &self.nodes[number];
        let mut tasks = Vec::new();
        for job in plan_jobs(&node.index.listing(), &rules, &Erasure::default()) {
            let place = self.random.index(tasks.len() + 1);
            tasks.insert(place, node.job(job, &rules, self.random.bits()));
        }
        tasks.extend(self.plan_erasures(number));
        tasks.extend(self.plan_uploads(number)?);
        self.nodes[number].waiting = tasks;
        Ok(())
    }

    /// Ends the deletion of the tenant if the list has none of its blocks.
    fn plan_erasures(&mut self, number: usize) -> Vec<Task> {
        let node = &self.nodes[number];
        let blocks = self.deleted.blocks_in(&node.index.listing(), &options());
        let tasks = blocks.iter().map(|block| node.erase(block.tenant.to_string(), block.ulid));
        let tasks: Vec<Task> = tasks.collect();
        if tasks.is_empty() {
            self.deleted
                .0
                .values_mut()
                .for_each(|ended_ms| _ = ended_ms.get_or_insert(self.now_ms));
        } else if !self.is_deleting() {
            self.count("sometimes block of a deleted tenant came late");
        }
        tasks
    }

    /// An old block that the list lacks is uploaded again, unless it has expired.
    fn plan_uploads(&mut self, number: usize) -> Result<Vec<Task>, Violation> {
        let rules = self.rules();
        let node = &mut self.nodes[number];
        let metas: Vec<_> = node.local.values().cloned().collect();
        let expired = expired_local_blocks(&metas, &node.index.listing(), &rules);
        let mut tasks = Vec::new();
        for meta in &metas {
            let is_old = meta.max_time + LOCAL_MS < self.now_ms;
            let is_listed = node.has_listed(meta.ulid);
            if expired.contains(&meta.ulid) || is_old && is_listed {
                node.local.remove(&meta.ulid);
            } else if !is_listed && (is_old || !node.uploaded.contains(&meta.ulid)) {
                let pieces = &self.model.sources[&meta.ulid];
                if !pieces.iter().any(|piece| piece.is_kept(HOUR_MS, self.now_ms - HOUR_MS)) {
                    let text = format!("node {number} uploads {}, which has expired", meta.ulid);
                    return Err(Violation::new("I22", text));
                }
                tasks.push(node.upload(meta));
            }
        }
        Ok(tasks)
    }

    /// One node, or all in turns, make some requests.
    pub(super) fn work_a_while(&mut self) -> Result<(), Violation> {
        let first = self.random.index(NODES);
        let workers = self.random.pick([1, 1, NODES]);
        for turn in 0..self.random.index(60) {
            self.work((first + turn % workers) % NODES)?;
        }
        Ok(())
    }

    /// Returns whether the node had anything to do.
    pub(super) fn work_to_the_end(&mut self, number: usize) -> Result<bool, Violation> {
        self.list_and_plan(number)?;
        let mut has_worked = false;
        while self.work(number)? {
            has_worked = true;
        }
        Ok(has_worked)
    }

    /// A node makes its next request. Returns whether it had one.
    fn work(&mut self, number: usize) -> Result<bool, Violation> {
        if self.nodes[number].paused_until_ms > self.now_ms {
            return Ok(false);
        }
        let Some(mut task) = self.nodes[number].task.take().or_else(|| self.begin(number)) else {
            return Ok(false);
        };
        match task.poll() {
            Poll::Pending => self.nodes[number].task = Some(task),
            Poll::Ready(Ok(())) => {
                self.trace.event(format!("node {number}: {} {} is done", task.kind, task.block));
                self.count(&format!("sometimes {}", task.kind));
                self.nodes[number].uploaded.extend((task.kind == "upload").then_some(task.block));
            }
            Poll::Ready(Err(failure)) => self.note_failure(number, &failure),
        }
        self.watch.look(&self.store, &self.model, self.now_ms)?;
        Ok(true)
    }

    fn begin(&mut self, number: usize) -> Option<Task> {
        let task = self.nodes[number].waiting.pop()?;
        let Task { kind, tenant, block, .. } = &task;
        self.trace.event(format!("node {number} begins {kind} {block} of {tenant}"));
        let mut others = self.nodes.iter().filter_map(|node| node.task.as_ref());
        if others.any(|other| other.kind == *kind && other.block == *block) {
            self.count("sometimes twin jobs");
        }
        Some(task)
    }

    fn note_failure(&mut self, number: usize, failure: &JobError) {
        self.trace.event(format!("node {number} fails: {}", failure.error));
        let Some(block) = failure.block else { return };
        let count = self.nodes[number].failures.entry(block).or_default();
        *count += 1;
        if *count >= FAILURES_MAX && finish(set_aside(&self.store, block, "", self.now_ms)).is_ok()
        {
            self.count("sometimes block set aside");
        }
    }
}
