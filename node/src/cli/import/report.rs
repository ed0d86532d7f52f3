//! Shows the progress of an import: a line for each block, and on a terminal what goes on now.

use std::io::{IsTerminal, Write};

use query::functions::rfc3339;
use storage::block::BlockMeta;
use storage::import::Progress;

use crate::cli::CliError;
use crate::cli::grid::printable;

/// Without a terminal, a text gets a line of progress after so many of its own.
const LOGGED_LINES: u64 = 1 << 24;

/// What the retention of the cluster does to a block at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Raw,
    Whole,
}

#[derive(Default)]
pub(super) struct Report {
    now_ms: i64,
    /// Raw, 5 minutes and 1 hour, if a node was asked.
    retention_ms: Option<[i64; 3]>,
    warned_of: Vec<Expiry>,
    is_terminal: bool,
    /// Whether the terminal's last line is one that gets overwritten.
    has_open_line: bool,
    found: usize,
    imported: usize,
    present: usize,
    refused: usize,
    samples: u64,
    bytes: u64,
    oldest_ms: Option<i64>,
    /// The times of the block that is being uploaded.
    current: String,
}

impl Report {
    pub(super) fn new(now_ms: i64, retention_ms: Option<[i64; 3]>) -> Report {
        let is_terminal = std::io::stderr().is_terminal();
        Report { now_ms, retention_ms, is_terminal, ..Report::default() }
    }

    pub(super) fn tell(&mut self, progress: Progress<'_>) {
        match progress {
            Progress::Lines(lines) if !self.is_terminal && lines % LOGGED_LINES == 0 => {
                self.line(&format!("{lines} lines are read"));
            }
            Progress::Lines(lines) => self.open_line(&format!("{lines} lines are read")),
            Progress::Found(blocks) => self.found += blocks,
            Progress::Begun(meta) => {
                self.warn_of_expiry(meta);
                self.current = self.heading(meta);
                self.open_line(&format!("{}: verifying", self.current));
            }
            Progress::Sent(sent, all) => {
                self.open_line(&format!("{}: {} of {}", self.current, size(sent), size(all)));
            }
            Progress::Imported(meta) => self.count(meta),
            Progress::Present(meta) => {
                self.line(&format!("{}: is in the bucket already", self.heading(meta)));
                self.present += 1;
            }
            Progress::Refused(why) => {
                self.refused += 1;
                self.line(&format!("refused: {why}"));
            }
            Progress::LeftInWal(end_ms) => self.line(&format!(
                "warning: samples after {} are only in the write-ahead log, and are not imported. \
                 Take a snapshot: with --web.enable-admin-api, POST to \
                 /api/v1/admin/tsdb/snapshot. Then import snapshots/NAME",
                date(end_ms)
            )),
            Progress::Warning(text) => self.line(&format!("warning: {text}")),
        }
    }

    fn heading(&self, meta: &BlockMeta) -> String {
        let number = self.imported + self.present + self.refused + 1;
        format!("[{number}/{}] {} to {}", self.found, date(meta.min_time), date(meta.max_time))
    }

    fn count(&mut self, meta: &BlockMeta) {
        let bytes: u64 = meta.file_bytes().values().sum();
        let samples = meta.stats.num_samples;
        self.line(&format!(
            "{}: {samples} samples, {}, as {}",
            self.current,
            size(bytes),
            meta.ulid
        ));
        self.imported += 1;
        self.samples += samples;
        self.bytes += bytes;
        self.oldest_ms = Some(self.oldest_ms.map_or(meta.min_time, |ms| ms.min(meta.min_time)));
    }

    /// Warns before the first such block is uploaded, while Ctrl-C still saves the work.
    fn warn_of_expiry(&mut self, meta: &BlockMeta) {
        let age_ms = self.now_ms.saturating_sub(meta.max_time);
        let Some(kept_ms) = self.retention_ms else { return };
        let Some(expiry) = expiry(kept_ms, age_ms).filter(|e| !self.warned_of.contains(e)) else {
            return;
        };
        self.warned_of.push(expiry);
        let (kept_ms, effect) = match expiry {
            Expiry::Raw => (kept_ms[0], "keep only downsampled data of"),
            Expiry::Whole => (kept_ms.into_iter().max().unwrap_or(0), "delete at once"),
        };
        self.line(&format!(
            "warning: the nodes will {effect} the blocks that end before {}; see \
             --retention.resolution-raw and the limits file",
            date(self.now_ms.saturating_sub(kept_ms))
        ));
    }

    fn line(&mut self, text: &str) {
        self.end_line();
        // If nobody can see it, the work goes on.
        let _ = writeln!(std::io::stderr(), "{}", printable(text));
    }

    fn open_line(&mut self, text: &str) {
        if self.is_terminal {
            self.has_open_line = true;
            let _ = write!(std::io::stderr(), "\r\x1b[K{text} ");
        }
    }

    pub(super) fn end_line(&mut self) {
        if std::mem::take(&mut self.has_open_line) {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }

    pub(super) fn has_blocks(&self) -> bool {
        self.imported + self.present > 0
    }

    pub(super) fn summary(&self) -> String {
        let Report { imported, samples, present, .. } = self;
        let mut text = format!(
            "imported {imported} blocks with {samples} samples, {}; {present} were there already\n",
            size(self.bytes)
        );
        let Some(oldest_ms) = self.oldest_ms else { return text };
        text += "queries return them after the next bucket listing\n";
        if self.retention_ms.is_none() {
            text += &format!(
                "the oldest sample is from {}, and the nodes' retention applies: --node checks it\n",
                date(oldest_ms)
            );
        }
        text
    }

    pub(super) fn outcome(&self) -> Result<(), CliError> {
        match self.refused {
            0 => Ok(()),
            count => Err(CliError::Failed(format!("{count} blocks were refused; see above"))),
        }
    }
}

fn expiry(kept_ms: [i64; 3], age_ms: i64) -> Option<Expiry> {
    match kept_ms.map(|kept_ms| kept_ms > 0 && kept_ms <= age_ms) {
        [true, true, true] => Some(Expiry::Whole),
        [true, ..] => Some(Expiry::Raw),
        [false, ..] => None,
    }
}

fn date(time_ms: i64) -> String {
    rfc3339(time_ms.div_euclid(1_000))
}

fn size(bytes: u64) -> String {
    match bytes {
        ..0x10_0000 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        _ => format!("{} MiB", bytes >> 20),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_lost_only_if_each_resolution_has_expired() {
        assert_eq!(expiry([0, 1, 1], 9), None);
        assert_eq!(expiry([10, 1, 1], 9), None);
        assert_eq!(expiry([9, 9, 0], 9), Some(Expiry::Raw));
        assert_eq!(expiry([9, 9, 9], 9), Some(Expiry::Whole));
    }
}
