//! Finds the bytes of each series in one pass over an index.
//!
//! Chunks are stored in the order of their series, so those of one series end where those of the
//! next one begin. The same holds for the entries of the index.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::tombstones::DeletedTimes;

use super::{Index, SeriesEntry};
use crate::block::format::SERIES_ALIGN;
use crate::usage::{BlockUsage, GROUP_BYTES, Group, Grouping};
use crate::{Budget, StorageError};

/// Entries are read together up to this size. They take up to eight times as much when decoded.
const BATCH_BYTES_MAX: u64 = 8 << 20;
/// What a label value takes beside its text: the frame of its postings, and its row in their table.
const VALUE_BYTES: usize = 20;
/// The first two accounts are for series that are in no group.
const UNSELECTED: usize = 0;
const DELETED: usize = 1;
const UNSEEN: u32 = u32::MAX;
const SHARED: u32 = u32::MAX - 1;

#[derive(Clone, Copy, Default)]
struct Account {
    series: u64,
    bytes: u64,
    times_ms: Option<(i64, i64)>,
}

struct Tally {
    accounts: Vec<Account>,
    by_value: BTreeMap<Vec<u8>, usize>,
    /// For each symbol, the only account that has it as a label value, and what that has paid.
    owners: Vec<(u32, u32)>,
    /// The account of the last series with chunks, and where they begin in all segments together.
    last: Option<(usize, u64)>,
    budget: Budget,
}

impl Tally {
    fn new(budget: Budget) -> Tally {
        let accounts = vec![Account::default(); 2];
        Tally { accounts, by_value: BTreeMap::new(), owners: Vec::new(), last: None, budget }
    }

    fn account_of(
        &mut self,
        grouping: &Grouping,
        labels: &[[&[u8]; 2]],
        series: &SeriesEntry,
    ) -> Result<usize, StorageError> {
        let Some(value) = grouping.value_of(labels) else { return Ok(UNSELECTED) };
        let deleted = DeletedTimes::from_iter(grouping.tombstones.covering(labels.iter().copied()));
        if series.chunks.iter().all(|chunk| deleted.covers(chunk.min_ms, chunk.max_ms)) {
            return Ok(DELETED);
        }
        if let Some(known) = self.by_value.get(value) {
            return Ok(*known);
        }
        self.budget.take((GROUP_BYTES + value.len()) as u64)?;
        self.by_value.insert(value.to_vec(), self.accounts.len());
        self.accounts.push(Account::default());
        Ok(self.accounts.len() - 1)
    }

    /// A group pays for the values that no other group has, such as those of an exploding label.
    fn add_value(&mut self, account: usize, symbol: usize, bytes: u32) -> Result<(), StorageError> {
        if symbol >= self.owners.len() {
            let length = (symbol + 1).next_power_of_two();
            self.budget.take(8 * (length - self.owners.len()) as u64)?;
            self.owners.resize(length, (UNSEEN, 0));
        }
        let (owner, paid) = self.owners[symbol];
        if owner == UNSEEN {
            self.accounts[account].bytes += u64::from(bytes);
            self.owners[symbol] = (account as u32, bytes);
        } else if owner != SHARED && owner as usize != account {
            self.accounts[owner as usize].bytes -= u64::from(paid);
            self.owners[symbol] = (SHARED, 0);
        }
        Ok(())
    }

    /// Ends the chunks of the last series. `None` if these begin before them.
    fn begin_chunks(&mut self, account: usize, position: u64) -> Option<()> {
        if let Some((last, began)) = self.last.replace((account, position)) {
            self.accounts[last].bytes += position.checked_sub(began)?;
        }
        Some(())
    }

    /// All series share the bytes that belong to no single group.
    fn finish(self, block_bytes: u64) -> BlockUsage {
        let series = self.accounts.iter().map(|it| it.series).sum::<u64>().max(1);
        let paid: u64 = self.accounts.iter().map(|it| it.bytes).sum();
        let share = (block_bytes as f64 - paid as f64) / series as f64;
        let all = self.accounts.iter().map(|it| it.bytes as f64 + share * it.series as f64);
        let bytes = Vec::from_iter(all.map(|bytes| bytes.round() as u64));
        let groups = self.by_value.into_iter().map(|(value, at)| Group {
            value: String::from_utf8_lossy(&value).into_owned(),
            series: self.accounts[at].series,
            bytes: bytes[at],
            times_ms: self.accounts[at].times_ms.unwrap_or((i64::MIN, i64::MAX)),
        });
        BlockUsage { groups: groups.collect(), deleted_bytes: bytes[DELETED] }
    }
}

impl Index {
    /// `segments` has the sizes of the chunk files, and `of_all` the labels that all series get.
    pub(crate) async fn usage(
        &self,
        grouping: &Grouping,
        segments: &[u64],
        of_all: &[(String, String)],
        budget: &Arc<Budget>,
    ) -> Result<BlockUsage, StorageError> {
        let mut tally = Tally::new(budget.part());
        let ids = self.all_series().await?;
        tally.budget.take(size_of_val(ids.as_slice()) as u64)?;
        let batch_bytes = BATCH_BYTES_MAX.min(budget.limit() / 256);
        let mut rest = ids.as_slice();
        while !rest.is_empty() {
            let start = self.start_of(rest);
            let mut counts = 1..rest.len().min(self.entries_at_once());
            let count = counts.find(|count| self.start_of(&rest[*count..]) - start >= batch_bytes);
            let (batch, later) = rest.split_at(count.unwrap_or(counts.end));
            // A canceled query fails here too.
            let memory = budget.part();
            memory.take(8 * self.start_of(later).saturating_sub(start))?;
            let entries = self.series(batch, |_| false).await?;
            let texts = self.texts(&entries).await?;
            let mut labels = Vec::new();
            for series in &entries {
                proto::throttle::point();
                labels.clear();
                labels.extend(of_all.iter().map(|it| [it.0.as_bytes(), it.1.as_bytes()]));
                for (name, value) in &series.labels {
                    let label = [self.symbol(*name, &texts)?, self.symbol(*value, &texts)?];
                    labels.push(label.map(str::as_bytes));
                }
                let account = tally.account_of(grouping, &labels, series)?;
                let entry_bytes = self.start_of(&rest[1..]).saturating_sub(self.start_of(rest));
                rest = &rest[1..];
                tally.accounts[account].series += 1;
                // Each label adds the series to a postings list.
                tally.accounts[account].bytes += entry_bytes + 4 * series.labels.len() as u64;
                for (label, [name, value]) in series.labels.iter().zip(&labels[of_all.len()..]) {
                    let bytes = VALUE_BYTES + name.len() + 2 * value.len();
                    tally.add_value(account, label.1 as usize, bytes as u32)?;
                }
                if let Some((chunk, last)) = series.chunks.first().zip(series.chunks.last()) {
                    let known = &mut tally.accounts[account].times_ms;
                    let (first_ms, last_ms) = known.unwrap_or((i64::MAX, i64::MIN));
                    *known = Some((first_ms.min(chunk.min_ms), last_ms.max(last.max_ms)));
                    let before = segments.iter().take((chunk.reference >> 32) as usize);
                    let position = before.sum::<u64>() + (chunk.reference & 0xffff_ffff);
                    tally.begin_chunks(account, position).ok_or_else(unordered)?;
                }
            }
        }
        let chunk_bytes = segments.iter().sum();
        tally.begin_chunks(UNSELECTED, chunk_bytes).ok_or_else(unordered)?;
        Ok(tally.finish(chunk_bytes + self.source.size()))
    }

    /// The offset of the first of these series, or the end of all series if there is none.
    fn start_of(&self, ids: &[u32]) -> u64 {
        let Some(id) = ids.first() else {
            let later = self.contents.into_iter().filter(|offset| *offset > self.contents[1]);
            return later.fold(self.source.size(), u64::min);
        };
        u64::from(*id) * if self.version == 1 { 1 } else { SERIES_ALIGN }
    }
}

fn unordered() -> StorageError {
    StorageError::Invalid("its chunks are not in the order of their series".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_pays_for_its_chunks_and_its_own_values_and_shares_the_rest() {
        let mut tally = Tally::new(Budget::new(1 << 20));
        for (account, symbols, position) in [(2, [0, 1], 0), (3, [0, 900], 100)] {
            tally.accounts.push(Account { series: 1, ..Account::default() });
            tally.by_value.insert(vec![account as u8], account);
            for symbol in symbols {
                tally.add_value(account, symbol, 10 + symbol as u32).unwrap();
            }
            tally.begin_chunks(account, position).unwrap();
        }
        tally.begin_chunks(UNSELECTED, 400).unwrap();
        assert_eq!(tally.begin_chunks(UNSELECTED, 399), None);
        let usage = tally.finish(400 + 10 + 11 + 910);
        let bytes = Vec::from_iter(usage.groups.iter().map(|group| group.bytes));
        assert_eq!(bytes, [100 + 11 + 5, 300 + 910 + 5]);
    }
}
