//! Shows the progress of an import: a line for each block, and on a terminal what goes on now.

use std::collections::BTreeMap;

use proto::TenantName;
use query::functions::rfc3339;
use storage::block::BlockMeta;
use storage::import::Progress;

use crate::CliError;
use crate::grid::Grid;
use crate::progress::Bar;

/// What the retention of the cluster does to a block at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Raw,
    Whole,
}

/// What a tenant has got.
#[derive(Default)]
struct Totals {
    times_ms: Option<(i64, i64)>,
    blocks: usize,
    present: usize,
    samples: u64,
    bytes: u64,
}

#[derive(Default)]
pub(super) struct Report {
    is_dry: bool,
    /// Whether the source may have several tenants.
    names_tenants: bool,
    /// Whether a day of the source counts as done by a few of its minutes.
    has_days: bool,
    tenant: String,
    totals: BTreeMap<String, Totals>,
    now_ms: i64,
    /// Raw, 5 minutes and 1 hour, if a node was asked.
    retention_ms: Option<[i64; 3]>,
    warned_of: Vec<Expiry>,
    bar: Bar,
    found: usize,
    imported: usize,
    present: usize,
    refused: usize,
    /// The times of the block that is being uploaded.
    current: String,
}

impl Report {
    pub(super) fn new(now_ms: i64, is_dry: bool, names_tenants: bool) -> Report {
        Report { now_ms, is_dry, names_tenants, ..Report::default() }
    }

    /// The next blocks are for this tenant.
    pub(super) fn begin(&mut self, tenant: &TenantName, kept_ms: Option<[i64; 3]>, has_days: bool) {
        if self.names_tenants {
            self.warned_of.clear();
            self.bar.line(&format!("tenant {tenant}:"));
        }
        self.tenant = tenant.to_string();
        self.totals.entry(tenant.to_string()).or_default();
        self.retention_ms = kept_ms;
        self.has_days |= has_days;
    }

    pub(super) fn tell(&mut self, progress: Progress<'_>) {
        match progress {
            Progress::Lines(lines) => self.bar.show_activity(&format!("{lines} lines are read")),
            Progress::Found(blocks) => self.found += blocks,
            Progress::Begun(meta) => {
                self.warn_of_expiry(meta);
                self.current = self.heading(meta);
                self.bar.show_activity(&format!("{}: verifying", self.current));
            }
            Progress::Sent(sent, all) => {
                let what = format!("{}: {} of {}", self.current, size(sent), size(all));
                self.bar.show(sent as f64 / all.max(1) as f64, &what);
            }
            Progress::Imported(meta) => self.count(meta),
            Progress::Present(meta) => {
                self.bar.line(&format!("{}: is in the bucket already", self.heading(meta)));
                self.present += 1;
                self.totals.entry(self.tenant.clone()).or_default().present += 1;
            }
            Progress::Refused(why) => {
                self.refused += 1;
                self.bar.line(&format!("refused: {why}"));
            }
            Progress::LeftInWal(end_ms) => self.bar.line(&format!(
                "warning: samples after {} are only in the write-ahead log, and are not imported. \
                 Unless remote write has sent them, take a snapshot: with --web.enable-admin-api, \
                 POST to /api/v1/admin/tsdb/snapshot. Then import snapshots/NAME",
                date(end_ms)
            )),
            Progress::Warning(text) => self.bar.line(&format!("warning: {text}")),
        }
    }

    fn heading(&self, meta: &BlockMeta) -> String {
        let number = self.imported + self.present + self.refused + 1;
        // Days are found one by one.
        let all = if self.has_days { String::new() } else { format!("/{}", self.found) };
        format!("[{number}{all}] {} to {}", date(meta.min_time), date(meta.max_time))
    }

    fn count(&mut self, meta: &BlockMeta) {
        let bytes: u64 = meta.file_bytes().values().sum();
        let samples = meta.stats.num_samples;
        let name = if self.is_dry { String::new() } else { format!(", as {}", meta.ulid) };
        self.bar.line(&format!("{}: {samples} samples, {}{name}", self.current, size(bytes)));
        self.imported += 1;
        let totals = self.totals.entry(self.tenant.clone()).or_default();
        totals.blocks += 1;
        totals.samples = totals.samples.saturating_add(samples);
        totals.bytes += bytes;
        let (start_ms, end_ms) = totals.times_ms.unwrap_or((meta.min_time, meta.max_time));
        totals.times_ms = Some((start_ms.min(meta.min_time), end_ms.max(meta.max_time)));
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
        self.bar.line(&format!(
            "warning: the nodes will {effect} the blocks that end before {}; see \
             --retention.resolution-raw and the limits file",
            date(self.now_ms.saturating_sub(kept_ms))
        ));
    }

    pub(super) fn end_line(&self) {
        self.bar.clear();
    }

    pub(super) fn has_blocks(&self) -> bool {
        self.imported + self.present > 0
    }

    pub(super) fn summary(&self, is_revision: bool) -> String {
        let Report { imported, present, .. } = self;
        let all = self.totals.values();
        let samples = all.clone().map(|totals| totals.samples).fold(0, u64::saturating_add);
        let mut text = if self.is_dry || self.names_tenants { self.table() } else { String::new() };
        text += &format!(
            "{} {imported} blocks with {samples} samples, {}; {present} were there already\n",
            if self.is_dry { "would import" } else { "imported" },
            size(all.clone().map(|totals| totals.bytes).sum())
        );
        if self.has_days && self.is_dry {
            text +=
                "the samples and the bytes to read are estimated from five minutes of each day\n";
        } else if self.has_days && self.present > 0 {
            text += "warning: days that were there count as done, so samples that the source has \
                received for them since may be missing. --reread imports those\n";
        }
        let oldest_ms = all.filter_map(|totals| Some(totals.times_ms?.0)).min();
        let Some(oldest_ms) = oldest_ms else { return text };
        if !self.is_dry && !is_revision {
            text += "queries return them after the next bucket listing\n";
        }
        if self.retention_ms.is_none() {
            text += &format!(
                "the oldest sample is from {}, and the nodes' retention applies: --node checks \
                 it, and leaves out results that loaded rules have recorded too\n",
                date(oldest_ms)
            );
        }
        text
    }

    fn table(&self) -> String {
        let mut grid = Grid::new(&["TENANT", "FROM", "TO", "BLOCKS", "SAMPLES", "SIZE", "PRESENT"]);
        for (tenant, Totals { times_ms, blocks, present, samples, bytes }) in &self.totals {
            let [from, to] = times_ms.map(|(a, b)| [date(a), date(b)]).unwrap_or_default();
            let [blocks, present] = [blocks, present].map(usize::to_string);
            let samples = samples.to_string();
            grid.row(vec![tenant.clone(), from, to, blocks, samples, size(*bytes), present]);
        }
        grid.render()
    }

    pub(super) fn outcome(&self) -> Result<(), CliError> {
        match self.refused {
            0 if self.names_tenants && !self.has_blocks() && !(self.has_days && self.is_dry) => {
                Err(CliError::Failed("the source has no samples for this choice".to_owned()))
            }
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
