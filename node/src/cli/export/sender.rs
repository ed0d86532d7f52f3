//! Sends the pieces of an export by remote write 1.0, one request at a time.

use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::remote_write::RequestWriter;
use proto::{Labels, SeriesId};
use reqwest::Url;
use storage::chunk::Value;

use super::frames::Frames;
use super::sink::{Fit, note_deltas};
use super::state::{State, StateFile, Totals};
use crate::cli::CliError;
use crate::cli::remote::{client_for, naming};
use crate::client::encode::compress;
use crate::client::remote_write::{RemoteWriter, RetryLimits, TENANT_HEADER};

/// A request is sent once it has so many samples or bytes.
const SAMPLES_MAX: u64 = 10_000;
const BYTES_MAX: usize = 2 << 20;
const REPEATED: &str = "the receiver has refused a repeated request as out of order. It has those \
    samples from the first attempt, unless another sender writes the same series";
const RETRIES: RetryLimits = RetryLimits {
    attempts_max: u32::MAX,
    deadline: Duration::from_secs(60),
    backoff_first: Duration::from_millis(100),
    backoff_max: Duration::from_secs(5),
};

pub(super) struct Sender {
    writer: RemoteWriter,
    url: [String; 1],
    request: RequestWriter,
    /// Of that request.
    totals: Totals,
}

impl Sender {
    pub(super) fn new(url: Url, arguments: &ArgMatches) -> Result<Sender, CliError> {
        let text = |name: &str| arguments.get_one::<String>(name).map(String::as_str);
        let flag = "target.http.config.file";
        let login = text(flag).map(|path| (flag, Path::new(path)));
        let http = client_for(naming(text("target-tenant"))?, login)?;
        let writer = RemoteWriter::over(http, TENANT_HEADER, RETRIES);
        let writer = writer.map_err(|error| CliError::Failed(error.to_string()))?;
        Ok(Sender {
            writer,
            url: [url.into()],
            request: RequestWriter::default(),
            totals: Totals::default(),
        })
    }

    /// Saves the state after each request, because some receivers store a repeated sample twice.
    pub(super) async fn send(
        &mut self,
        frames: &mut Frames,
        fit: Fit,
        state: &mut State,
        file: &StateFile,
    ) -> Result<(), String> {
        let sent = state.piece().sent.clone();
        let sent =
            sent.and_then(|(pairs, time_ms)| Some((Labels::from_pairs(pairs).ok()?, time_ms)));
        let mut samples = Vec::new();
        while let Some((labels, chunks)) = frames.next_series()? {
            note_deltas(&labels, &mut state.totals);
            let is_sent =
                |time_ms| sent.as_ref().is_some_and(|it| (&labels, time_ms) <= (&it.0, it.1));
            for chunk in chunks.iter().filter(|chunk| !is_sent(chunk.max_ms)) {
                fit.take(&labels, chunk, &mut samples, &mut self.totals)?;
                samples.retain(|(time_ms, _)| !is_sent(*time_ms));
                self.add(&labels, &samples);
                if self.totals.samples >= SAMPLES_MAX || self.request.as_bytes().len() >= BYTES_MAX
                {
                    self.flush(state, file).await?;
                    let pairs = labels.iter().map(|(name, value)| (name.into(), value.into()));
                    state.piece().sent = Some((pairs.collect(), chunk.max_ms));
                    file.save(state).map_err(|error| error.to_string())?;
                }
            }
        }
        self.flush(state, file).await
    }

    /// A receiver appends the floats of an entry before its histograms, so each run gets its own.
    fn add(&mut self, labels: &Labels, samples: &[(i64, Value)]) {
        self.totals.samples += samples.len() as u64;
        let is_float = |value: &Value| matches!(value, Value::Float(_));
        for run in samples.chunk_by(|a, b| is_float(&a.1) == is_float(&b.1)) {
            let mut floats = Vec::new();
            let mut histograms = Vec::new();
            for (time_ms, value) in run {
                match value {
                    Value::Float(value) => floats.push((*time_ms, *value)),
                    Value::Histogram(histogram) => {
                        let mut flat = FlatHistogram::default();
                        flat.set(histogram);
                        // Other hints speak of the sample before, which the receiver may lack.
                        if !flat.is_gauge() {
                            flat.counter_reset_hint = CounterResetHint::Unknown;
                        }
                        histograms.push((*time_ms, flat));
                    }
                }
            }
            match histograms.is_empty() {
                true => self.request.series(labels, &floats),
                false => self.request.histograms(labels, &histograms),
            }
        }
    }

    async fn flush(&mut self, state: &mut State, file: &StateFile) -> Result<(), String> {
        if self.totals.samples > 0 {
            self.deliver(state, file).await?;
        }
        let sent = std::mem::take(&mut self.totals);
        state.totals.samples += sent.samples;
        state.totals.dropped_markers += sent.dropped_markers;
        state.totals.dropped_histograms += sent.dropped_histograms;
        self.request.clear();
        Ok(())
    }

    /// Prometheus refuses a request that it has stored before, so the state says which one that
    /// may be.
    async fn deliver(&self, state: &mut State, file: &StateFile) -> Result<(), String> {
        let body = compress(&self.request).ok_or("a request is too large")?;
        let checksum = SeriesId::of(&body, 0).0 as u64;
        let was_sent = state.unconfirmed.replace(checksum) == Some(checksum);
        file.save(state).map_err(|error| error.to_string())?;
        let delivery = self.writer.send(&self.url, 0, None, body.into()).await;
        state.unconfirmed = None;
        let Err(why) = delivery.result.map_err(|error| error.to_string()) else { return Ok(()) };
        if why.replace('-', " ").contains("out of order") {
            if was_sent || delivery.statuses.len() > 1 {
                state.totals.caveats.insert(REPEATED.to_owned());
                return Ok(());
            }
            file.save(state).map_err(|error| error.to_string())?;
        }
        Err(format!("remote write: {why}"))
    }
}
