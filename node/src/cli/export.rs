//! `granary export`. See docs/dev/adr/0063.
//!
//! `state` decides which piece comes next, `source` reads it, and `sink` writes it.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use proto::TenantName;
use tokio::time::{Instant, sleep};

use self::sink::Sink;
use self::source::{Miss, Source};
use self::state::{Piece, State, StateFile};
use super::command::{example, node_arguments};
use super::grid::printable;
use super::progress::Bar;
use super::times::{self, time_or_age_ms};
use super::{CliError, runtime};
use crate::backfill::date;

mod frames;
mod sender;
mod sink;
mod source;
mod state;

const ALL_SERIES: &str = r#"{__name__=~".+"}"#;
/// A node that is down or lacks data gets so long, which covers a restart.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub(super) fn command() -> Command {
    let switch = |arg: Arg| arg.action(ArgAction::SetTrue);
    let arguments = [
        Arg::new("TARGET")
            .required(true)
            .help("Directory for blocks, file or - for OpenMetrics, or URL for remote write"),
        Arg::new("tenant").long("tenant").value_name("NAME").required(true).help("Tenant"),
        Arg::new("format")
            .long("format")
            .value_name("FORMAT")
            .value_parser(["blocks", "openmetrics", "remote-write"])
            .help("What is written [default: remote-write for a URL, else blocks]"),
        Arg::new("match")
            .long("match")
            .value_name("SELECTOR")
            .action(ArgAction::Append)
            .help("Only these series; repeatable"),
        times::argument("start", "First time, in RFC 3339, Unix seconds or as -1h [default: all]"),
        times::argument("end", "End of the times, exclusive [default: now]"),
        switch(Arg::new("keep-replicas").long("keep-replicas"))
            .help("Export each server of an HA pair with its replica label"),
        switch(Arg::new("allow-incomplete").long("allow-incomplete"))
            .help("Go on if nodes or blocks are missing, or a restore is due"),
        switch(Arg::new("allow-downsampled").long("allow-downsampled"))
            .help("Export the mean of each window where raw samples are gone"),
        switch(Arg::new("allow-false-resets").long("allow-false-resets"))
            .help("Go on if the servers of an HA pair disagree on a counter"),
        switch(Arg::new("drop-stale-markers").long("drop-stale-markers"))
            .help("Leave out stale markers, which OpenMetrics cannot hold"),
        switch(Arg::new("drop-native-histograms").long("drop-native-histograms"))
            .help("Leave out native histograms"),
        switch(Arg::new("send-native-histograms").long("send-native-histograms"))
            .help("Confirm that the receiver stores native histograms")
            .conflicts_with("drop-native-histograms"),
        Arg::new("target-tenant")
            .long("target-tenant")
            .value_name("NAME")
            .help("Tenant header for remote write"),
        Arg::new("target.http.config.file")
            .long("target.http.config.file")
            .value_name("PATH")
            .help("Credentials for remote write, in promtool's format"),
        Arg::new("state-file")
            .long("state-file")
            .value_name("PATH")
            .value_parser(value_parser!(PathBuf))
            .help("Records the progress [default: beside the output, or ./TENANT.export.json]"),
    ];
    Command::new("export")
        .about("Write a tenant's samples as Prometheus blocks or OpenMetrics, or send them")
        .long_about(
            "Write a tenant's samples as Prometheus blocks or OpenMetrics, or send them.\n\n\
             It fails rather than leave anything out, unless a flag allows that. A second run\n\
             goes on where the first one stopped.",
        )
        .args(arguments)
        .args(node_arguments())
        .after_long_help(example(
            "  granary export --tenant=team-a ./team-a\n  \
             granary export --tenant=team-a --start=-30d http://victoria:8428/api/v1/write",
        ))
}

struct Export<'a> {
    source: Source<'a>,
    sink: Sink,
    state: State,
    file: StateFile,
    bar: Bar,
}

pub(super) fn run(arguments: &ArgMatches, now_ms: fn() -> i64) -> Result<(), CliError> {
    let name = arguments.get_one::<String>("tenant").map_or("", String::as_str);
    let tenant = TenantName::new(name).map_err(|e| CliError::Usage(format!("--tenant: {e}")))?;
    let mut selectors = Vec::from_iter(arguments.get_many("match").into_iter().flatten().cloned());
    if selectors.is_empty() {
        selectors.push(ALL_SERIES.to_owned());
    }
    let source = Source::new(arguments, tenant.clone(), selectors)?;
    let began_ms = now_ms();
    let start_ms = time_or_age_ms(arguments, "start", began_ms)?.unwrap_or(0);
    let end_ms = time_or_age_ms(arguments, "end", began_ms)?.unwrap_or(began_ms + 1);
    if start_ms >= end_ms {
        return Err(CliError::Usage("--start must be before --end".to_owned()));
    }
    let target = sink::Target::of(arguments)?;
    let path = arguments.get_one::<PathBuf>("state-file").cloned();
    let runtime = runtime()?;
    let start_ms = runtime.block_on(source.first_ms(start_ms, end_ms))?;
    let file = StateFile::lock(target.prepare(path, &tenant)?)?;
    let state = match file.load(&request_of(arguments))? {
        Some(state) if state.totals.samples > 0 => state,
        unused => {
            let why = "no series has samples at these times: see --tenant, --match and --start";
            let start_ms = start_ms.ok_or_else(|| CliError::Failed(why.to_owned()))?;
            // What that run has left in the target is removed under its name.
            let began_ms = match &unused {
                Some(earlier) => earlier.began_ms,
                None => target.check_unused().map(|()| began_ms)?,
            };
            let mut state =
                State::new(request_of(arguments), start_ms..end_ms, target.lengths_ms(), began_ms);
            state.unconfirmed = unused.and_then(|earlier| earlier.unconfirmed);
            state
        }
    };
    file.save(&state)?;
    let sink = Sink::open(target, arguments, &state)?;
    let mut export = Export { source, sink, state, file, bar: Bar::new(now_ms) };
    let outcome = runtime.block_on(export.run());
    export.bar.clear();
    outcome.map_err(|why| {
        let resumes = if export.file.exists() { "; a second run goes on from here" } else { "" };
        CliError::Failed(printable(&format!("{why}{resumes}")))
    })?;
    export.state.report()
}

/// What a later run must repeat. The other flags may change, to get past an error.
fn request_of(arguments: &ArgMatches) -> Vec<String> {
    let names = ["tenant", "match", "start", "end", "format", "target-tenant"];
    let each = names.iter().flat_map(|name| {
        let values = arguments.get_many::<String>(name).into_iter().flatten();
        values.map(move |value| format!("--{name}={value}"))
    });
    let keeps = arguments.get_flag("keep-replicas").then(|| "--keep-replicas".to_owned());
    each.chain(keeps).chain(sink::name_of(arguments)).collect()
}

impl Export<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let mut failing_since = None;
        while let Some(piece) = self.state.next() {
            let what = format!("{}, {} samples", date(piece.start_ms), self.state.totals.samples);
            self.bar.show(self.state.done(), &what);
            let Err(miss) = self.advance(&piece).await else {
                failing_since = None;
                continue;
            };
            match miss {
                Miss::Passing(why)
                    if failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE =>
                {
                    self.bar.show_wait(self.state.done(), &format!("waiting: {why}"));
                    sleep(RETRY_PAUSE).await;
                }
                Miss::Passing(why) | Miss::TooLarge(why) | Miss::Final(why) => {
                    return Err(format!("in the samples from {} on: {why}", date(piece.start_ms)));
                }
            }
        }
        self.sink.finish()?;
        self.state.is_finished = true;
        self.file.save(&self.state).map_err(|error| error.to_string())
    }

    /// Exports a piece, or divides it.
    async fn advance(&mut self, piece: &Piece) -> Result<(), Miss> {
        let read = match self.source.read(piece).await {
            Err(Miss::TooLarge(why)) => {
                let names = match self.state.needs_names() {
                    true => self.source.metrics(piece.start_ms, piece.end_ms, None).await?,
                    false => Vec::new(),
                };
                return self.state.divide(names).then_some(()).ok_or(Miss::TooLarge(why));
            }
            read => read?,
        };
        self.state.totals.caveats.extend(read.caveats);
        let bytes = read.body.len();
        let written = self.sink.write(read.body, &mut self.state, &self.file).await;
        written.map_err(Miss::Final)?;
        self.state.finish_piece(bytes);
        self.file.save(&self.state).map_err(|error| Miss::Final(error.to_string()))
    }
}
