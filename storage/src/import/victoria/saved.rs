//! Imports a file with an export of VictoriaMetrics, in the same way as other texts.

use std::collections::BTreeSet;
use std::io::BufRead;

use proto::{Labels, Sample};

use super::line::{LINE_BYTES_MAX, Parser};
use crate::StorageError;
use crate::import::text::read_line;
use crate::import::{Importer, Progress, TextOptions};

/// An export of `/select/multitenant` names the account of each series in these.
const ACCOUNT_LABELS: [&str; 2] = ["vm_account_id", "vm_project_id"];
/// An earlier timestamp is one in seconds.
const EARLIEST_MS: i64 = 100_000_000_000;

/// The accounts in a saved export, as `ACCOUNT:PROJECT`. `name` stands for it in errors.
///
/// # Errors
/// A line is wrong, or names no account.
pub fn accounts_in(name: &str, input: &mut dyn BufRead) -> Result<BTreeSet<String>, StorageError> {
    let mut accounts = BTreeSet::new();
    each_line(name, input, |labels, _| {
        let why = || format!("{labels} has no label {}: give --tenant", ACCOUNT_LABELS[0]);
        Ok(account_of(&labels).map(|account| _ = accounts.insert(account)).ok_or_else(why))
    })?;
    Ok(accounts)
}

fn account_of(labels: &Labels) -> Option<String> {
    let [account, project] = ACCOUNT_LABELS.map(|name| labels.get(name));
    Some(format!("{}:{}", account?, project.unwrap_or("0")))
}

/// Stops at the first wrong line. The inner error of `visit` makes a line wrong.
fn each_line(
    name: &str,
    input: &mut dyn BufRead,
    mut visit: impl FnMut(Labels, &[Sample]) -> Result<Result<(), String>, StorageError>,
) -> Result<Parser, StorageError> {
    let mut text = Vec::new();
    let mut parser = Parser::default();
    for number in 1u64.. {
        let read = read_line(input, &mut text, LINE_BYTES_MAX);
        read.map_err(|error| StorageError::io(format!("read line {number} of {name}"), error))?;
        let visited = match parser.line(&text) {
            Ok(None) if text.is_empty() => break,
            Ok(None) => continue,
            Ok(Some(labels)) => visit(labels, &parser.samples)?,
            Err(why) => Err(why),
        };
        visited.map_err(|why| {
            StorageError::Invalid(format!("nothing of {name} is imported; line {number}: {why}"))
        })?;
    }
    Ok(parser)
}

impl Importer<'_> {
    /// Imports a saved export. With an account, it takes only the series of that one, and drops the
    /// labels that name it. `name` stands for the file in errors.
    ///
    /// # Errors
    /// `Invalid` with the first wrong line. Nothing is uploaded then.
    pub async fn saved_export(
        &mut self,
        name: &str,
        input: &mut dyn BufRead,
        account: Option<&str>,
        options: &TextOptions,
    ) -> Result<(), StorageError> {
        let failed = StorageError::failed("sort the samples in", options.scratch.display());
        let mut sorter = self.sorter(options)?;
        let valid = EARLIEST_MS..=options.times.latest_ms;
        let mut has_accounts = false;
        let mut lines = 0;
        let mut parser = each_line(name, input, |mut labels, samples| {
            lines += 1;
            self.count_line(lines);
            if let Some(Sample { timestamp_ms, .. }) =
                samples.iter().find(|sample| !valid.contains(&sample.timestamp_ms))
            {
                let why = "is not in milliseconds, or over a day in the future";
                return Ok(Err(format!("the timestamp {timestamp_ms} of {labels} {why}")));
            }
            let own = account_of(&labels);
            if account.is_none() {
                has_accounts |= own.is_some();
            } else if own.as_deref() == account {
                let pairs = labels.iter().filter(|(name, _)| !ACCOUNT_LABELS.contains(name));
                labels = Labels::from_pairs(pairs).expect("fewer labels are valid too");
            } else {
                return Ok(Ok(()));
            }
            sorter.add_series(labels, samples);
            sorter.make_room().map(Ok).map_err(&failed)
        })?;
        self.pass_warnings(&mut parser);
        if has_accounts {
            (self.report)(Progress::Warning(format!(
                "the series of all accounts go to {}, and keep the label {}. Without --tenant, \
                 each account becomes a tenant",
                self.target.tenant, ACCOUNT_LABELS[0]
            )));
        }
        let sorted = sorter.finish().map_err(&failed)?;
        let name = account.map_or(name.to_owned(), |account| format!("{account} in {name}"));
        self.import_sorted(&name, sorted, &options.scratch).await
    }
}
