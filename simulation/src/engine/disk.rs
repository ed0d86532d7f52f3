//! The disk of an engine run: [`MemoryFiles`] with a planned crash, below a layer that counts
//! operations.

use std::sync::Arc;

use journal::files::Files;
use journal::files::faulty::{FaultyFiles, Operation};
use journal::files::memory::MemoryFiles;

use crate::random::Random;
use crate::trace::Trace;
use crate::world::disk::CrashKind;

/// All kinds of file operations.
const OPERATIONS: [Operation; 10] = [
    Operation::Open,
    Operation::Read,
    Operation::Write,
    Operation::SetLen,
    Operation::Sync,
    Operation::SyncDir,
    Operation::Rename,
    Operation::Remove,
    Operation::Look,
    Operation::CreateDir,
];

pub struct Disk {
    memory: MemoryFiles,
    counted: FaultyFiles,
    /// The planned crash: the number of changing operations before it, and its kind.
    plan: Option<(u64, CrashKind)>,
}

impl Default for Disk {
    fn default() -> Disk {
        let memory = MemoryFiles::default();
        let counted = FaultyFiles::new(Arc::new(memory.clone()));
        Disk { memory, counted, plan: None }
    }
}

impl Disk {
    /// The disk as the node uses it.
    pub fn files(&self) -> Arc<dyn Files> {
        Arc::new(self.counted.clone())
    }

    /// Plans a crash: after this many more changing operations all fail until [`Disk::crash`].
    pub fn plan_crash(&mut self, operations: u64, kind: CrashKind) {
        self.memory.cut_power_after(operations);
        self.plan = Some((self.memory.operations() + operations, kind));
    }

    /// Whether a crash is planned, or has come.
    pub fn is_crash_planned(&self) -> bool {
        self.plan.is_some()
    }

    /// Whether the planned crash has come.
    pub fn is_down(&self) -> bool {
        self.plan.is_some_and(|(at, _)| self.memory.operations() >= at)
    }

    /// Forgets what the crash forgets, and makes the disk work again. Without a planned crash, the
    /// kind is random.
    pub fn crash(&mut self, random: &mut Random) -> CrashKind {
        let kind = match self.plan.take() {
            Some((_, kind)) => kind,
            None => random.pick(CrashKind::ALL),
        };
        self.memory.crash(kind.draw_loss(random));
        kind
    }

    /// Calls `read` while a bit of a chunk file of the head is wrong, if there is such a file.
    pub fn with_damaged_chunks<T>(
        &self,
        random: &mut Random,
        read: impl FnOnce() -> T,
    ) -> Option<T> {
        let mut files = self.memory.all_files();
        files.retain(|(path, bytes)| path.starts_with("/data/head/chunks") && *bytes > 0);
        if files.is_empty() {
            return None;
        }
        let (path, bytes) = &files[random.index(files.len())];
        // Most other bytes are padding.
        let offset = bytes.saturating_sub(1 + random.below(100));
        self.memory.flip(path, offset, 4);
        let found = read();
        self.memory.flip(path, offset, 4);
        Some(found)
    }

    /// Adds the number of operations of each kind to the trace.
    pub fn trace(&self, trace: &mut Trace) {
        let faults = self.counted.faults();
        for operation in OPERATIONS {
            trace.number(faults.count(operation));
        }
        trace.number(self.memory.operations());
    }

    /// Number of operations so far.
    pub fn operations(&self) -> u64 {
        let faults = self.counted.faults();
        OPERATIONS.iter().map(|operation| faults.count(*operation)).sum()
    }
}
