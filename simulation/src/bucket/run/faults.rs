//! The faults of a bucket run. Most last for one step.

use super::{NODES, Run};
use crate::bucket::model::{
    DAY_MS, DELETED, DOWNSAMPLED, HOUR_MS, KEPT, Piece, WINDOW_MS, tenant_name,
};
use crate::violation::Violation;
use crate::world::clock::EPOCH_MS;
use crate::world::store::BucketFault;

/// After three damaged results of the same blocks, granary makes no other.
const DAMAGES_MAX: u64 = 2;

impl Run {
    pub(super) fn draw_faults(&mut self) -> Result<(), Violation> {
        self.store.heal();
        self.is_lagging = false;
        let number = self.random.index(NODES);
        match self.random.below(100) {
            0..20 => self.fail_bucket(),
            20..28 => self.kill(number),
            28..30 => self.pause(number),
            30..34 => {
                // Until the node cuts its next block.
                self.nodes[number].disk.set_capacity_bytes(Some(0));
                self.count("fault full disk");
            }
            34..38 => self.cut_late_block(number),
            38 => self.watch.is_owned = true,
            39..60 if self.has_second_compactor => self.compact_as_thanos()?,
            39..43 => self.damage(),
            60..75 => self.delete_tenant(),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn end_faults(&mut self) {
        self.store.heal();
        self.is_lagging = false;
        for node in &mut self.nodes {
            node.paused_until_ms = 0;
            node.disk.set_capacity_bytes(None);
        }
    }

    fn fail_bucket(&mut self) {
        let fault = self.random.pick([
            BucketFault::Errors,
            BucketFault::Timeouts,
            BucketFault::ShortReads,
            BucketFault::Multipart,
            BucketFault::LaggingLists,
            BucketFault::Forbidden,
            BucketFault::Unreachable,
        ]);
        self.trace.event(fault.name().to_owned());
        self.store.fail(fault, self.random.pick([3, 10, 100]));
        self.is_lagging = fault == BucketFault::LaggingLists;
        self.count("fault bucket");
    }

    fn kill(&mut self, number: usize) {
        self.trace.event(format!("node {number} is killed"));
        if self.nodes[number].task.is_some() {
            self.count("fault kill in a job");
        }
        self.nodes[number].kill();
    }

    /// The node stops in the middle of its task, for longer than the delete delay at times.
    fn pause(&mut self, number: usize) {
        let is_any_paused = self.nodes.iter().any(|node| node.paused_until_ms > self.now_ms);
        if is_any_paused || self.nodes[number].task.is_none() {
            return;
        }
        self.trace.event(format!("node {number} pauses"));
        self.nodes[number].paused_until_ms = self.now_ms + self.random.between(12, 96) * HOUR_MS;
        self.count("fault pause for days");
    }

    fn cut_late_block(&mut self, number: usize) {
        let windows = (self.now_ms - EPOCH_MS) / WINDOW_MS;
        if windows == 0 {
            return;
        }
        let piece = Piece {
            tenant: self.random.pick([KEPT, DOWNSAMPLED]),
            cut_ms: self.now_ms,
            start_ms: EPOCH_MS + self.random.between(0, windows - 1) * WINDOW_MS,
            series: number,
            is_late: true,
        };
        self.cut(number, [piece].into());
        self.count("fault late block");
    }

    fn compact_as_thanos(&mut self) -> Result<(), Violation> {
        let ulid = self.draw_ulid();
        if self.thanos().merge(ulid)? {
            self.count("fault second compactor");
        }
        self.thanos().delete_marked()
    }

    /// Flips a bit in a block whose samples others still have, mostly in a result. No job of its
    /// tenant may be between its look at the blocks and its marks or deletions: nothing could help.
    fn damage(&mut self) {
        let is_result = self.random.percent(80);
        let tasks = self.nodes.iter().filter_map(|node| node.task.as_ref());
        let removals = tasks.filter(|task| ["mark", "delete"].contains(&task.kind));
        let busy: Vec<&str> = removals.map(|task| task.tenant.as_str()).collect();
        let blocks = self.watch.blocks.values().filter(|block| {
            block.meta.is_result() == is_result
                && block.marked_ms.is_none()
                && block.meta.label("tenant_id").is_some_and(|tenant| !busy.contains(&tenant))
                && self.watch.is_spare(block, &self.model, self.now_ms)
        });
        let newest: Vec<_> = blocks.rev().take(8).map(|block| block.meta.ulid).collect();
        let Some(ulid) = newest.get(self.random.index(newest.len())) else { return };
        if self.counts["fault damage"] < DAMAGES_MAX {
            let path = format!("{ulid}/chunks/000001");
            let mut bytes = self.store.objects(Some(&ulid.to_string()))[&path].to_vec();
            bytes[12] ^= 1;
            self.store.write_seen(&path, bytes);
            self.watch.note_damage(*ulid);
            self.count("fault damage");
        }
    }

    /// No job reads a finished downsampled block, so none notices its damage. The operator deletes
    /// it as the manual says, and jobs must make it again. Returns whether there was such a block.
    pub(super) fn delete_corrupt(&mut self) -> Result<bool, Violation> {
        let mut blocks = self.watch.blocks.values();
        let corrupt = blocks.find(|block| !block.is_whole() && block.meta.resolution_ms() > 0);
        let Some(ulid) = corrupt.map(|block| block.meta.ulid) else { return Ok(false) };
        self.trace.event(format!("the operator deletes {ulid}"));
        self.store.remove_block(&ulid.to_string());
        self.watch.look_at(ulid, &self.store, &self.model, self.now_ms)?;
        Ok(true)
    }

    /// Deletes the tenant once, while a node writes a block of it. That node pauses.
    fn delete_tenant(&mut self) {
        let writer = self.nodes.iter().position(|node| {
            node.task.as_ref().is_some_and(|task| {
                task.tenant == DELETED && ["upload", "compact", "downsample"].contains(&task.kind)
            })
        });
        let Some(writer) = writer.filter(|_| self.deleted.0.is_empty()) else { return };
        self.trace.event(format!("the tenant {DELETED} is deleted"));
        self.deleted.0.insert(tenant_name(DELETED), None);
        self.model.deleted_ms = Some(self.now_ms);
        self.nodes[writer].paused_until_ms = self.now_ms + 2 * DAY_MS;
        for node in &mut self.nodes {
            node.local.retain(|_, meta| meta.label("tenant_id") != Some(DELETED));
            node.waiting.retain(|task| task.tenant != DELETED);
        }
        self.count("fault tenant deleted");
    }
}
