//! `granary export`. See docs/dev/adr/0063.
//!
//! `state` decides which piece comes next, `source` reads it, and `sink` writes it.

use std::ops::Range;
use std::time::Duration;

use proto::TenantName;
use ruler::backfill_client::date;
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use self::sender::Sender;
use self::sink::Sink;
use self::source::{Miss, Source};
use self::state::{ExportState, Piece, StateFile};
use super::grid::printable;
use super::progress::Bar;
use super::times::time_ms;
use super::{CliError, runtime};

mod delivery;
mod flags;
mod frames;
mod losses;
mod receiver;
mod sender;
mod silent;
mod sink;
mod source;
mod state;
mod watch;

pub(super) use flags::ExportFlags;

const ALL_SERIES: &str = r#"{__name__=~".+"}"#;
/// A node that is down or lacks data gets so long, which covers a restart.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

struct Export<'a> {
    source: Source<'a>,
    sink: Sink,
    state: ExportState,
    file: StateFile,
    bar: Bar,
}

pub(super) fn run(flags: &ExportFlags, now_ms: fn() -> i64) -> Result<(), CliError> {
    let tenant =
        TenantName::new(&flags.tenant).map_err(|e| CliError::Usage(format!("--tenant: {e}")))?;
    let mut selectors = flags.selectors.clone();
    if selectors.is_empty() {
        selectors.push(ALL_SERIES.to_owned());
    }
    let source = Source::new(flags, tenant.clone(), selectors)?;
    let began_ms = now_ms();
    let start_ms = time_ms("start", flags.start.as_deref(), began_ms)?.unwrap_or(0);
    let end_ms = time_ms("end", flags.end.as_deref(), began_ms)?.unwrap_or(began_ms + 1);
    if start_ms >= end_ms {
        return Err(CliError::Usage("--start must be before --end".to_owned()));
    }
    let target = sink::Target::of(flags)?;
    let mut request = flags.to_repeat();
    request.extend(target.name(flags.state_file.is_some()));
    let runtime = runtime()?;
    let bar = Bar::default();
    let start_ms = runtime.block_on(first_ms(&source, start_ms..end_ms, &bar))?;
    let file = StateFile::lock(target.prepare(flags.state_file.clone(), &tenant)?)?;
    let state = match file.load(&request)? {
        Some(state) if state.totals.has_written() => state,
        unused => {
            let why = match flags.allow_incomplete {
                true => {
                    "no available series has samples at these times: see --tenant, --match and \
                         --start, or whether nodes are down"
                }
                false => "no series has samples at these times: see --tenant, --match and --start",
            };
            let start_ms = start_ms.ok_or_else(|| CliError::Failed(why.to_owned()))?;
            // What that run has left in the target is removed under its name.
            let began_ms = match &unused {
                Some(earlier) => earlier.began_ms,
                None => target.check_unused().map(|()| began_ms)?,
            };
            let mut state =
                ExportState::new(request, start_ms..end_ms, target.lengths_ms(), began_ms);
            state.unconfirmed = unused.and_then(|earlier| earlier.unconfirmed);
            state
        }
    };
    file.save(&state)?;
    let sink = Sink::open(target, flags, &state, now_ms)?;
    let mut export = Export { source, sink, state, file, bar };
    let outcome = runtime.block_on(export.run_until_interrupted());
    export.bar.clear();
    outcome.map_err(|why| export.stopped(&why))?;
    export.state.report(export.sink.sender().is_some())
}

impl Export<'_> {
    /// Ctrl-C waits for the responses to open requests, so that the next run repeats none.
    async fn run_until_interrupted(&mut self) -> Result<(), String> {
        let Some(round_lock) = self.sink.sender().map(Sender::round_lock) else {
            return self.run().await;
        };
        let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        let interrupted = async {
            tokio::select! { _ = ctrl_c() => (), _ = terminate.recv() => () }
            let drained = timeout(DRAIN_TIMEOUT, round_lock.lock());
            tokio::select! { _ = drained => (), _ = ctrl_c() => () }
        };
        let outcome = tokio::select! {
            outcome = self.run() => outcome,
            () = interrupted => Err("the export was interrupted".to_owned()),
        };
        // Otherwise a restart of the receiver before the next run would look like a loss.
        if let (Err(_), Sink::Receiver(sender, _)) = (&outcome, &mut self.sink) {
            tokio::select! {
                _ = sender.await_flush(&mut self.state, &self.bar) => (),
                _ = ctrl_c() => (),
            }
            self.file.save(&self.state).map_err(|error| error.to_string())?;
        }
        outcome
    }

    async fn run(&mut self) -> Result<(), String> {
        let mut patience = Patience::default();
        while let Some(piece) = self.state.next() {
            self.state.show(&self.bar);
            match self.advance(&piece).await {
                Ok(()) => patience = Patience::default(),
                Err(miss) => {
                    let waited = patience.wait(miss, self.state.done(), &self.bar).await;
                    let from = date(self.state.at_ms());
                    waited.map_err(|why| format!("in the samples from {from} on: {why}"))?;
                }
            }
        }
        self.state.totals.caveats.extend(self.source.skipped_caveat());
        self.sink.finish(&mut self.state, &self.bar).await?;
        self.state.is_finished = true;
        self.file.save(&self.state).map_err(|error| error.to_string())
    }

    /// Exports a piece, or divides it.
    async fn advance(&mut self, piece: &Piece) -> Result<(), Miss> {
        let read = match self.source.read(piece).await {
            Err(Miss::TooLarge(why)) => {
                let names = match self.state.needs_names() {
                    true => self.source.metrics(piece).await?,
                    false => Vec::new(),
                };
                return self.state.divide(names).then_some(()).ok_or(Miss::TooLarge(why));
            }
            read => read?,
        };
        self.state.totals.caveats.extend(read.caveats);
        let bytes = read.body.len();
        let written = self.sink.write(read.body, &mut self.state, &self.file, &self.bar).await;
        written.map_err(Miss::Final)?;
        self.state.finish_piece(bytes);
        if let Some(rest) = self.state.rest().filter(|_| bytes == 0) {
            self.state.skip_to(self.source.seek(rest).await?);
            self.state.totals.caveats.extend(self.source.skipped_caveat());
        }
        self.file.save(&self.state).map_err(|error| Miss::Final(error.to_string()))
    }

    fn stopped(&mut self, why: &str) -> CliError {
        let resumes = if self.file.exists() { "; a second run goes on from here" } else { "" };
        let Some(sender) = self.sink.sender() else {
            return CliError::Failed(printable(&format!("{why}{resumes}")));
        };
        let totals = &mut self.state.totals;
        sender.add_stop(&mut totals.losses);
        eprint!("{}", totals.losses.warnings());
        CliError::Failed(printable(&format!("{why}{resumes}. So far {}", totals.account())))
    }
}

/// How long the node has been failing.
#[derive(Default)]
struct Patience(Option<Instant>);

impl Patience {
    /// Returns the reason for a miss if another attempt is pointless.
    async fn wait(&mut self, miss: Miss, done: f64, bar: &Bar) -> Result<(), String> {
        match miss {
            Miss::Passing(why) if self.0.get_or_insert_with(Instant::now).elapsed() < PATIENCE => {
                bar.show_wait(done, &format!("waiting: {why}"));
                sleep(RETRY_PAUSE).await;
                Ok(())
            }
            Miss::Passing(why) | Miss::TooLarge(why) | Miss::Final(why) => Err(why),
        }
    }
}

async fn first_ms(
    source: &Source<'_>,
    times: Range<i64>,
    bar: &Bar,
) -> Result<Option<i64>, CliError> {
    let mut patience = Patience::default();
    loop {
        match source.seek(times.clone()).await {
            Ok(found) => return Ok(found),
            Err(miss) => patience.wait(miss, 0.0, bar).await.map_err(CliError::Failed)?,
        }
    }
}
