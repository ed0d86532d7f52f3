//! Sends the pieces of an export by remote write 1.0, one request at a time.

use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use proto::Labels;
use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::remote_write::RequestWriter;
use reqwest::Url;
use storage::chunk::Value;

use super::frames::Frames;
use super::sink::{Fit, note_deltas};
use super::state::{State, StateFile};
use crate::cli::CliError;
use crate::cli::remote::{client_for, naming};
use crate::client::encode::compress;
use crate::client::remote_write::{RemoteWriter, RetryLimits, TENANT_HEADER};

/// A request is sent once it has so many samples or bytes.
const SAMPLES_MAX: u64 = 10_000;
const BYTES_MAX: usize = 2 << 20;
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
    samples: u64,
}

impl Sender {
    pub(super) fn new(url: Url, arguments: &ArgMatches) -> Result<Sender, CliError> {
        let text = |name: &str| arguments.get_one::<String>(name).map(String::as_str);
        let flag = "target.http.config.file";
        let login = text(flag).map(|path| (flag, Path::new(path)));
        let http = client_for(naming(text("target-tenant"))?, login)?;
        let writer = RemoteWriter::over(http, TENANT_HEADER, RETRIES);
        let writer = writer.map_err(|error| CliError::Failed(error.to_string()))?;
        Ok(Sender { writer, url: [url.into()], request: RequestWriter::default(), samples: 0 })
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
                fit.take(&labels, chunk, &mut samples, &mut state.totals)?;
                samples.retain(|(time_ms, _)| !is_sent(*time_ms));
                self.add(&labels, &samples);
                if self.samples >= SAMPLES_MAX || self.request.as_bytes().len() >= BYTES_MAX {
                    self.flush(state).await?;
                    let pairs = labels.iter().map(|(name, value)| (name.into(), value.into()));
                    state.piece().sent = Some((pairs.collect(), chunk.max_ms));
                    file.save(state).map_err(|error| error.to_string())?;
                }
            }
        }
        self.flush(state).await
    }

    /// A receiver appends the floats of an entry before its histograms, so each run gets its own.
    fn add(&mut self, labels: &Labels, samples: &[(i64, Value)]) {
        self.samples += samples.len() as u64;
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

    async fn flush(&mut self, state: &mut State) -> Result<(), String> {
        if self.samples == 0 {
            return Ok(());
        }
        let body = compress(&self.request).ok_or("a request is too large")?;
        let delivery = self.writer.send(&self.url, 0, None, body.into()).await;
        delivery.result.map_err(|error| format!("remote write: {error}"))?;
        state.totals.samples += std::mem::take(&mut self.samples);
        self.request.clear();
        Ok(())
    }
}
