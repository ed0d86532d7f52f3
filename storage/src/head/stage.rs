//! Stages frames in the journal.

use std::sync::atomic::{AtomicU64, Ordering};

use journal::{Journal, Position};
use proto::SampleBatch;
use proto::record::ShortRecord;

use super::Head;
use super::frame::{Frame, KIND_RECORD, KIND_SHORT_RECORD};
use crate::StorageError;

/// Stages the new samples of a batch. During replay they are in the journal already.
pub(super) trait Stage {
    /// Stages a record, in the short form if `is_short`, and returns the position of its frame.
    fn stage(&mut self, record: &SampleBatch, is_short: bool) -> Result<Position, StorageError>;
    /// Position of the newest frame. All stored samples are in frames up to it.
    fn newest(&self) -> Position;
    /// Whether the limits on series and chunks apply. Replayed samples were admitted before.
    fn limits_series(&self) -> bool;
}

/// Stages records in a partition's stream.
pub(super) struct JournalStage<'a> {
    pub journal: &'a Journal,
    pub stream: u32,
    pub payload: &'a mut Vec<u8>,
    pub journaled_bytes: &'a AtomicU64,
}

impl Stage for JournalStage<'_> {
    fn stage(&mut self, record: &SampleBatch, is_short: bool) -> Result<Position, StorageError> {
        self.payload.clear();
        if is_short {
            self.payload.push(KIND_SHORT_RECORD);
            ShortRecord::encode(record, self.payload);
        } else {
            self.payload.push(KIND_RECORD);
            record.encode(self.payload);
        }
        let position = self.journal.stage(self.stream, record.epoch.0, self.payload)?;
        self.journaled_bytes.fetch_add(self.payload.len() as u64, Ordering::Relaxed);
        Ok(position)
    }

    fn newest(&self) -> Position {
        self.journal.last_staged()
    }

    fn limits_series(&self) -> bool {
        true
    }
}

/// For replay: the frame is in the journal, at this position.
pub(super) struct Replayed(pub Position);

impl Stage for Replayed {
    fn stage(&mut self, _: &SampleBatch, _: bool) -> Result<Position, StorageError> {
        Ok(self.0)
    }

    fn newest(&self) -> Position {
        self.0
    }

    fn limits_series(&self) -> bool {
        false
    }
}

impl Head {
    /// Stages a frame of a partition that is no record of samples.
    pub(super) fn stage(
        &self,
        partition: usize,
        frame: &Frame<'_>,
    ) -> Result<Position, StorageError> {
        let mut payload = Vec::new();
        frame.encode(&mut payload);
        let epoch = if frame.has_blocks_revision() { self.blocks_revision() } else { 0 };
        Ok(self.journal().stage(partition as u32, epoch, &payload)?)
    }
}
