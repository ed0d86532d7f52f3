//! Divides an export into pieces that fit into one query, and remembers which are done.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

use proto::Labels;
use ruler::backfill_client::date;
use serde::{Deserialize, Serialize};

use super::losses::{Kind, Losses};
use super::watch::Watch;
use crate::CliError;
use crate::progress::Bar;

/// After a smaller response, the next piece is twice as long.
const GROW_BELOW_BYTES: usize = 16 << 20;
/// A single metric is not divided further.
const LENGTH_MS_MIN: i64 = 1_000;
/// A greater [`ExportState::unconfirmed`] is from 0.6, which saved a checksum there.
const UNCONFIRMED_MAX: u64 = 1 << 32;
const REQUEST_SAMPLES_OF_0_6: u64 = 20_000;

/// Some metrics at some times. The end is exclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Piece {
    pub start_ms: i64,
    pub end_ms: i64,
    /// `None` stands for all.
    pub metrics: Option<Vec<String>>,
    /// All samples up to these labels and this time are accounted for.
    pub sent: Option<(Vec<(String, String)>, i64)>,
    /// So are those of some later series, up to a time. The keys are their IDs.
    #[serde(default)]
    pub settled: BTreeMap<String, i64>,
}

impl Piece {
    /// Records that all series up to this one are accounted for.
    pub(super) fn pass(&mut self, labels: &Labels) {
        let pairs = labels.iter().map(|(name, value)| (name.into(), value.into()));
        self.sent = Some((pairs.collect(), i64::MAX));
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    /// Those that are written, or that the receiver has stored.
    pub samples: u64,
    #[serde(default)]
    pub losses: Losses,
    pub blocks: u64,
    /// The length of the text.
    pub bytes: u64,
    pub dropped_markers: u64,
    pub dropped_histograms: u64,
    pub has_deltas: bool,
    /// What flags have allowed.
    pub caveats: BTreeSet<String>,
}

impl Totals {
    pub(super) fn add_left_out(&mut self, other: &Totals) {
        self.dropped_markers += other.dropped_markers;
        self.dropped_histograms += other.dropped_histograms;
    }

    /// Whether the target may have any of the samples.
    pub(super) fn has_written(&self) -> bool {
        self.samples + self.losses.samples(Kind::Uncertain) > 0
    }

    /// The samples that were refused, and those in doubt.
    fn lacking(&self) -> [u64; 2] {
        [Kind::Refused, Kind::Uncertain].map(|kind| self.losses.samples(kind))
    }

    pub(super) fn account(&self) -> String {
        let [refused, uncertain] = self.lacking();
        format!("{} stored, {refused} refused, {uncertain} in doubt", self.samples)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ExportState {
    request: Vec<String>,
    pub began_ms: i64,
    times: Range<i64>,
    /// The beginning of what is in no piece yet.
    next_ms: i64,
    length_ms: i64,
    lengths_ms: RangeInclusive<i64>,
    /// The next one is last.
    pending: Vec<Piece>,
    /// How many of the next samples the receiver may have stored already.
    pub unconfirmed: Option<u64>,
    #[serde(default)]
    pub watch: Watch,
    pub totals: Totals,
    pub is_finished: bool,
}

impl ExportState {
    pub(super) fn new(
        request: Vec<String>,
        times: Range<i64>,
        lengths_ms: RangeInclusive<i64>,
        began_ms: i64,
    ) -> ExportState {
        ExportState {
            request,
            began_ms,
            next_ms: times.start,
            times,
            length_ms: *lengths_ms.start(),
            lengths_ms,
            pending: Vec::new(),
            unconfirmed: None,
            watch: Watch::default(),
            totals: Totals::default(),
            is_finished: false,
        }
    }

    /// The same piece until it is finished or divided. Each series gets its times in order.
    pub(super) fn next(&mut self) -> Option<Piece> {
        if self.pending.is_empty() && self.next_ms < self.times.end {
            let start_ms = self.next_ms;
            self.next_ms = self.times.end.min((start_ms / self.length_ms + 1) * self.length_ms);
            self.pending.push(Piece { start_ms, end_ms: self.next_ms, ..Piece::default() });
        }
        self.pending.last().cloned()
    }

    /// The times that are in no piece yet, if there is no other work.
    pub(super) fn rest(&self) -> Option<Range<i64>> {
        let rest = self.next_ms..self.times.end;
        (self.pending.is_empty() && !rest.is_empty()).then_some(rest)
    }

    /// For [`ExportState::rest`], if it has no samples before a time, or none at all.
    pub(super) fn skip_to(&mut self, time_ms: Option<i64>) {
        self.next_ms = time_ms.unwrap_or(self.times.end);
    }

    pub(super) fn piece(&mut self) -> &mut Piece {
        self.pending.last_mut().expect("a piece is being exported")
    }

    pub(super) fn finish_piece(&mut self, bytes: usize) {
        let was_whole = self
            .pending
            .pop()
            .is_some_and(|it| it.end_ms - it.start_ms >= self.length_ms && it.metrics.is_none());
        if was_whole && self.pending.is_empty() && bytes < GROW_BELOW_BYTES {
            self.length_ms = (2 * self.length_ms).min(*self.lengths_ms.end());
        }
    }

    /// Lets small pieces grow further.
    pub(super) fn allow_length(&mut self, length_ms: i64) {
        self.lengths_ms = *self.lengths_ms.start()..=length_ms;
    }

    /// Shorter pieces would repeat all labels too often, so their metrics are divided instead.
    pub(super) fn needs_names(&mut self) -> bool {
        let shortest_ms = *self.lengths_ms.start();
        let piece = self.piece();
        piece.metrics.is_none() && piece.end_ms - piece.start_ms <= shortest_ms
    }

    /// Replaces the piece by two halves, if it has any. `names` are its metrics if it needs them.
    pub(super) fn divide(&mut self, names: Vec<String>) -> bool {
        self.length_ms = (self.length_ms / 2).max(*self.lengths_ms.start());
        if self.needs_names() {
            self.piece().metrics = Some(names);
        }
        let mut first = self.piece().clone();
        let later = self.piece();
        match (&mut first.metrics, &mut later.metrics) {
            (Some(own), Some(rest)) if own.len() > 1 => *rest = own.split_off(own.len() / 2),
            _ if later.end_ms - later.start_ms <= LENGTH_MS_MIN => return false,
            _ => {
                first.end_ms = first.start_ms.midpoint(first.end_ms);
                later.start_ms = first.end_ms;
            }
        }
        self.pending.push(first);
        true
    }

    /// The beginning of what is left.
    pub(super) fn at_ms(&self) -> i64 {
        self.pending.last().map_or(self.next_ms, |piece| piece.start_ms)
    }

    /// From 0 to 1.
    pub(super) fn done(&self) -> f64 {
        (self.at_ms() - self.times.start) as f64 / (self.times.end - self.times.start) as f64
    }

    pub(super) fn show(&self, bar: &Bar) {
        self.show_with(0, bar);
    }

    /// With some samples that the totals lack so far.
    pub(super) fn show_with(&self, samples: u64, bar: &Bar) {
        let samples = self.totals.samples + samples;
        bar.show(self.done(), &format!("{}, {samples} samples", date(self.at_ms())));
    }

    /// The result goes to stderr, because the text may have gone to stdout.
    pub(super) fn report(&self, is_sent: bool) -> Result<(), CliError> {
        let Totals { samples, blocks, dropped_markers, dropped_histograms, .. } = self.totals;
        self.totals.caveats.iter().for_each(|caveat| eprintln!("warning: {caveat}"));
        for (count, what) in
            [(dropped_markers, "stale markers"), (dropped_histograms, "native histograms")]
        {
            if count > 0 {
                eprintln!("warning: {count} {what} were left out");
            }
        }
        if self.totals.has_deltas {
            eprintln!(
                "warning: series with __temporality__=\"delta\" have deltas: other systems need \
                 sum_over_time for them, not rate"
            );
        }
        eprint!("{}", self.totals.losses.warnings());
        let end = date(self.times.end);
        if self.totals.lacking() != [0, 0] {
            let account = self.totals.account();
            return Err(CliError::Failed(format!(
                "the export up to {end} lacks samples: {account}"
            )));
        } else if samples == 0 {
            return Err(CliError::Failed("nothing was exported: see --match and --start".into()));
        }
        let how = match blocks {
            _ if is_sent => format!(" ({})", self.totals.account()),
            0 => String::new(),
            _ => format!(" in {blocks} blocks"),
        };
        eprintln!("exported {samples} samples{how}, up to {end}");
        Ok(())
    }
}

/// Without a path nothing is saved.
pub(super) struct StateFile(Option<(PathBuf, File)>);

impl StateFile {
    /// The file itself is replaced, so its lock is another one.
    pub(super) fn lock(path: Option<PathBuf>) -> Result<StateFile, CliError> {
        let Some(path) = path else { return Ok(StateFile(None)) };
        let failed = |why: String| CliError::Failed(format!("{}: {why}", path.display()));
        let lock = File::create(path.with_added_extension("lock"));
        let lock = lock.map_err(|error| failed(format!("{error}; see --state-file")))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => Err(failed("another export uses it".to_owned())),
            // Some network file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(StateFile(Some((path, lock)))),
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn load(&self, request: &[String]) -> Result<Option<ExportState>, CliError> {
        // All URLs share a tenant's default state file.
        const ELSEWHERE: &str = "export to another path, or to a URL with another --state-file";
        let Some((path, _)) = &self.0 else { return Ok(None) };
        let why = match fs::read(path).map(|bytes| parse(&bytes)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => error.to_string(),
            Ok(Err(error)) => format!("it is no state of an export: {error}"),
            // An export that has written nothing may have had a typo.
            Ok(Ok(state)) if !state.totals.has_written() => return Ok(Some(state)),
            // A daily job must not take the first day's export for its own.
            Ok(Ok(state)) if state.is_finished && state.request == request => format!(
                "an export up to {} has finished already: {ELSEWHERE}",
                date(state.times.end)
            ),
            Ok(Ok(state)) if state.request == request => return Ok(Some(state)),
            Ok(Ok(state)) => format!(
                "it belongs to an export with {}: repeat those, or {ELSEWHERE}",
                state.request.join(" ")
            ),
        };
        Err(CliError::Failed(format!("{}: {why}", path.display())))
    }

    pub(super) fn save(&self, state: &ExportState) -> Result<(), CliError> {
        let Some((path, _)) = &self.0 else { return Ok(()) };
        let new = path.with_added_extension("new");
        let saved = File::create(&new).and_then(|mut file| {
            file.write_all(&serde_json::to_vec(state)?)?;
            file.sync_all()?;
            fs::rename(&new, path)
        });
        saved.map_err(|error| CliError::Failed(format!("{}: {error}", path.display())))
    }
}

fn parse(bytes: &[u8]) -> serde_json::Result<ExportState> {
    let mut state: ExportState = serde_json::from_slice(bytes)?;
    if state.unconfirmed > Some(UNCONFIRMED_MAX) {
        state.unconfirmed = Some(REQUEST_SAMPLES_OF_0_6);
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_state_of_0_6_goes_on_at_its_sample() {
        let saved = r#"{"request":["--tenant=a"],"began_ms":9,"times":{"start":0,"end":9},
            "next_ms":5,"length_ms":5,"lengths_ms":{"start":5,"end":5},"pending":[{"start_ms":0,
            "end_ms":5,"metrics":null,"sent":[[["__name__","m"]],3]}],"is_finished":false,
            "unconfirmed":14695981039346656037,"totals":{"samples":4,"blocks":0,"bytes":0,
            "dropped_markers":0,"dropped_histograms":0,"has_deltas":false,"caveats":[]}}"#;
        let mut state = parse(saved.as_bytes()).unwrap();
        assert_eq!(state.unconfirmed, Some(REQUEST_SAMPLES_OF_0_6));
        assert_eq!(state.totals.account(), "4 stored, 0 refused, 0 in doubt");
        assert_eq!(state.next().unwrap().sent.unwrap().1, 3);
    }

    proptest! {
        #[test]
        fn each_metric_gets_each_time_once_and_in_order(
            start_ms in 0..50_000_i64,
            length_ms in 1..300_000_i64,
            fits in 4_000..400_000_i64,
        ) {
            let names = ["a", "b", "c"].map(str::to_owned).to_vec();
            let times = start_ms..start_ms + length_ms;
            let mut state = ExportState::new(Vec::new(), times.clone(), 8_000..=64_000, 0);
            let mut reached = BTreeMap::from_iter(names.iter().map(|it| (it.clone(), start_ms)));
            while let Some(piece) = state.next() {
                state = serde_json::from_slice(&serde_json::to_vec(&state).unwrap()).unwrap();
                let metrics = piece.metrics.unwrap_or(names.clone());
                if metrics.len() as i64 * (piece.end_ms - piece.start_ms) > fits {
                    prop_assert!(state.divide(names.clone()));
                    continue;
                }
                for metric in metrics {
                    prop_assert_eq!(reached.insert(metric, piece.end_ms), Some(piece.start_ms));
                }
                state.finish_piece(0);
            }
            prop_assert!(reached.values().all(|end_ms| *end_ms == times.end));
        }
    }
}
