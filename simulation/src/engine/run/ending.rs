//! The end of an engine run: without faults, everything is committed and then cut into blocks.

use super::{Result, Run};
use crate::error::SimulationError;

impl Run {
    /// See the module. After each step the node crashes and all samples are checked.
    pub(super) fn end(&mut self) -> Result<()> {
        self.knobs.recovery_crash_percent = 0;
        if self.disk.is_crash_planned() {
            self.recover()?;
        }
        self.commit_all()?;
        self.oracle.check_all_acked()?;
        self.check_everything()?;
        self.recover()?;
        self.check_everything()?;
        self.cut_everything()?;
        self.check_everything()?;
        self.recover()?;
        self.check_only_blocks()?;
        self.checkpoint(0, 0)?;
        if self.node.head.spilled_bytes() > 0 {
            let evidence = format!("{} bytes", self.node.head.spilled_bytes());
            return Err(SimulationError::violation("dropped parts leave no chunk file", evidence));
        }
        self.recover()?;
        self.check_only_blocks()?;
        self.disk.trace(&mut self.trace);
        self.check_busy()
    }

    fn cut_everything(&mut self) -> Result<()> {
        for part in self.node.head.parts().iter().filter(|part| !part.closed) {
            self.close(part.id)?;
        }
        self.commit_all()?;
        // So late that no series is kept because its sender may go on.
        self.node.head.observe_time(i64::MAX);
        for part in self.node.head.parts() {
            self.cut(part.id)?;
            self.drop_part(part.id)?;
        }
        self.commit_all()
    }

    /// Checks that all samples are in blocks and that the head is empty.
    fn check_only_blocks(&mut self) -> Result<()> {
        self.check_everything()?;
        let series = self.node.head.stats().series();
        let parts = self.node.head.parts();
        if series == 0 && parts.is_empty() {
            return Ok(());
        }
        let evidence = format!("{series} series, {parts:?}");
        Err(SimulationError::violation("what was cut and dropped leaves the head", evidence))
    }

    /// Fails if the run did too little to prove anything. A crash loses the samples that wait for
    /// the journal: in a short run with many crashes these are more than half.
    fn check_busy(&self) -> Result<()> {
        let attempted = self.oracle.samples_attempted;
        let acked = self.oracle.samples_acked;
        if attempted == 0 || acked * 4 < attempted {
            let text = format!("{acked} of {attempted} attempted samples were acknowledged");
            return Err(SimulationError::Idle(text));
        }
        if self.summary.crashes_at_file_operations == 0 || self.summary.queries == 0 {
            let text = "no crash came at a file operation, or no query was compared";
            return Err(SimulationError::Idle(text.to_owned()));
        }
        Ok(())
    }
}
