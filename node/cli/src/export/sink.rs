//! Writes the pieces of an export as blocks or as text, or passes them to the sender.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use journal::files::OsFiles;
use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{Labels, SeriesId, TenantName, is_stale};
use reqwest::Url;
use ruler::backfill_client::HOUR_MS;
use storage::block::{BlockSpec, BlockWriter, CREATION_SUFFIX};
use storage::chunk::{Value, for_each_sample, sample_count};
use storage::{Chunk, StorageError};
use ulid::Ulid;

use super::ExportFlags;
use super::frames::Frames;
use super::sender::Sender;
use super::state::{ExportState, StateFile, Totals};
use crate::progress::Bar;
use crate::remote::url_of;
use crate::{CliError, notation};

pub(super) const LENGTH_MS_MAX: i64 = 256 * HOUR_MS;
const STATE_FILE: &str = "export.json";
const SHOWN_EVERY_SERIES: u64 = 256;
/// Prometheus' tools refuse a directory without it.
const WAL_FOLDER: &str = "wal";

pub(super) enum Target {
    Blocks(PathBuf),
    /// `None` is stdout.
    Text(Option<PathBuf>),
    Receiver(Url),
}

impl Target {
    pub(super) fn of(flags: &ExportFlags) -> Result<Target, CliError> {
        let text = flags.target.as_str();
        let (target, unfit) = match (flags.format.as_deref(), text.contains("://")) {
            (Some("remote-write"), _) | (None, true) => {
                (Target::Receiver(url_of("TARGET", text)?), None)
            }
            (None, false) if text.contains(':') && text.contains("/api/") => {
                return Err(CliError::Usage(format!(
                    "begin a URL with http:// or https://: {text:?}"
                )));
            }
            (Some("openmetrics"), false) if !text.is_empty() => {
                (Target::Text((text != "-").then(|| text.into())), flags.of_remote_write())
            }
            (_, false) if !["", "-"].contains(&text) => {
                (Target::Blocks(text.into()), flags.of_remote_write().or(flags.of_samples()))
            }
            _ => return Err(CliError::Usage(format!("{text:?} is no target for this --format"))),
        };
        match unfit {
            Some(flag) => Err(CliError::Usage(format!("--{flag} does not apply to this --format"))),
            None => Ok(target),
        }
    }

    /// The target without credentials. A state that lies beside its output may move with it.
    pub(super) fn name(&self, has_state_elsewhere: bool) -> Option<String> {
        match self {
            Target::Receiver(url) => Some(url.origin().ascii_serialization() + url.path()),
            Target::Text(Some(path)) if has_state_elsewhere => {
                Some(std::path::absolute(path).ok()?.display().to_string())
            }
            Target::Text(_) | Target::Blocks(_) => None,
        }
    }

    /// The shortest and the longest time of a whole piece.
    pub(super) fn lengths_ms(&self) -> RangeInclusive<i64> {
        match self {
            Target::Blocks(_) | Target::Text(_) => 2 * HOUR_MS..=LENGTH_MS_MAX,
            // Prometheus and Mimir refuse samples that are an hour older than their newest one.
            Target::Receiver(_) => HOUR_MS / 2..=HOUR_MS / 2,
        }
    }

    /// Creates the directory of blocks. Returns the path of the state, unless there is none.
    pub(super) fn prepare(
        &self,
        given: Option<PathBuf>,
        tenant: &TenantName,
    ) -> Result<Option<PathBuf>, CliError> {
        Ok(match self {
            Target::Blocks(dir) => {
                fs::create_dir_all(dir.join(WAL_FOLDER)).map_err(|error| failed(dir, &error))?;
                given.or(Some(dir.join(STATE_FILE)))
            }
            Target::Text(path) => {
                path.as_ref().map(|it| given.unwrap_or(it.with_added_extension(STATE_FILE)))
            }
            Target::Receiver(_) => given.or(Some(format!("{tenant}.{STATE_FILE}").into())),
        })
    }

    /// Another export's blocks would mix with these, and a file would be overwritten.
    pub(super) fn check_unused(&self) -> Result<(), CliError> {
        let used = match self {
            Target::Blocks(dir) => Some(dir).filter(|dir| {
                let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
                entries.any(|it| it.file_name().to_string_lossy().parse::<Ulid>().is_ok())
            }),
            Target::Text(path) => {
                path.as_ref().filter(|it| it.metadata().is_ok_and(|it| it.len() > 0))
            }
            Target::Receiver(_) => None,
        };
        used.map_or(Ok(()), |path| Err(failed(path, &"it has other data: choose a new target")))
    }
}

fn failed(path: &Path, why: &dyn std::fmt::Display) -> CliError {
    CliError::Failed(format!("{}: {why}", path.display()))
}

/// What becomes of the samples that not every format can hold.
#[derive(Clone, Copy)]
pub(super) struct Fit {
    drops_markers: bool,
    drops_histograms: bool,
    /// Why they cannot be exported, if so.
    refuses_markers: Option<&'static str>,
    refuses_histograms: Option<&'static str>,
}

impl Fit {
    /// Replaces `samples` by those of a chunk that are exported.
    pub(super) fn take(
        self,
        labels: &Labels,
        chunk: &Chunk,
        samples: &mut Vec<(i64, Value)>,
        totals: &mut Totals,
    ) -> Result<(), String> {
        samples.clear();
        let mut refusal = None;
        let decoded = for_each_sample(chunk, |time_ms, value| {
            let (is_dropped, dropped, refuses) = match value {
                Value::Float(value) if !is_stale(value) => {
                    return samples.push((time_ms, Value::Float(value)));
                }
                Value::Float(_) => {
                    (self.drops_markers, &mut totals.dropped_markers, self.refuses_markers)
                }
                Value::Histogram(_) => {
                    (self.drops_histograms, &mut totals.dropped_histograms, self.refuses_histograms)
                }
            };
            if is_dropped {
                *dropped += 1;
            } else {
                refusal = refusal.or(refuses);
                samples.push((time_ms, value));
            }
        });
        decoded.map_err(|error| format!("{labels}: {error}"))?;
        refusal.map_or(Ok(()), |why| Err(format!("{labels} has {why}")))
    }
}

pub(super) enum Sink {
    Blocks(PathBuf),
    /// The file is `None` for stdout.
    Text(Option<File>, Fit),
    Receiver(Box<Sender>, Fit),
}

impl Sink {
    /// Removes what an interrupted run has written beyond its state.
    pub(super) fn open(
        target: Target,
        flags: &ExportFlags,
        state: &ExportState,
        now_ms: fn() -> i64,
    ) -> Result<Sink, CliError> {
        let mut fit = Fit {
            drops_markers: flags.drop_stale_markers,
            drops_histograms: flags.drop_native_histograms,
            refuses_markers: None,
            refuses_histograms: None,
        };
        match target {
            Target::Blocks(dir) => {
                let mut done = (0..state.totals.blocks).map(|it| ulid_of(state, it).to_string());
                if let Some(ulid) = done.find(|ulid| !dir.join(ulid).exists()) {
                    let why = format!(
                        "it lacks the last run's block {ulid}: choose a new target and state"
                    );
                    return Err(failed(&dir, &why));
                }
                for suffix in ["", CREATION_SUFFIX] {
                    let path = dir.join(format!("{}{suffix}", ulid_of(state, state.totals.blocks)));
                    if path.exists() {
                        fs::remove_dir_all(&path).map_err(|error| failed(&path, &error))?;
                    }
                }
                Ok(Sink::Blocks(dir))
            }
            Target::Text(path) => {
                fit.refuses_markers = Some(
                    "stale markers, which OpenMetrics cannot hold. With --drop-stale-markers, \
                     series show for five minutes after their end",
                );
                fit.refuses_histograms = (!flags.send_native_histograms).then_some(
                    "native histograms, which OpenMetrics cannot hold: use --format=blocks, or \
                     --drop-native-histograms",
                );
                let open = |path: PathBuf| {
                    cut_to(&path, state.totals.bytes).map_err(|it| failed(&path, &it))
                };
                Ok(Sink::Text(path.map(open).transpose()?, fit))
            }
            Target::Receiver(url) => {
                fit.refuses_histograms = (!flags.send_native_histograms).then_some(
                    "native histograms, which some receivers drop without an error: give \
                     --send-native-histograms or --drop-native-histograms",
                );
                Ok(Sink::Receiver(Sender::new(url, flags, now_ms)?.into(), fit))
            }
        }
    }

    /// Afterwards the piece is durable, and the totals include it.
    pub(super) async fn write(
        &mut self,
        body: Bytes,
        state: &mut ExportState,
        file: &StateFile,
        bar: &Bar,
    ) -> Result<(), String> {
        let mut frames = Frames::new(body);
        match self {
            Sink::Blocks(dir) => write_block(dir, &mut frames, state, bar),
            Sink::Text(None, fit) => write_text(io::stdout(), *fit, &mut frames, &mut state.totals),
            Sink::Text(Some(file), fit) => {
                write_text(&*file, *fit, &mut frames, &mut state.totals)?;
                file.sync_data().map_err(|error| error.to_string())
            }
            Sink::Receiver(sender, fit) => sender.send(&mut frames, *fit, state, file, bar).await,
        }
    }

    pub(super) fn sender(&self) -> Option<&Sender> {
        match self {
            Sink::Receiver(sender, _) => Some(sender),
            Sink::Blocks(_) | Sink::Text(..) => None,
        }
    }

    pub(super) async fn finish(
        &mut self,
        state: &mut ExportState,
        bar: &Bar,
    ) -> Result<(), String> {
        // Only a complete text has this end.
        const END: &[u8] = b"# EOF\n";
        let written = match self {
            Sink::Text(Some(file), _) => file.write_all(END).and_then(|()| file.sync_all()),
            Sink::Text(None, _) => io::stdout().write_all(END),
            Sink::Receiver(sender, _) => {
                sender.finish(state, bar).await;
                Ok(())
            }
            Sink::Blocks(_) => Ok(()),
        };
        written.map_err(|error| error.to_string())
    }
}

fn cut_to(path: &Path, bytes: u64) -> io::Result<File> {
    let file = File::options().create(bytes == 0).append(true).open(path)?;
    if file.metadata()?.len() < bytes {
        return Err(io::Error::other("it is shorter than the last run has left it"));
    }
    file.set_len(bytes).map(|()| file)
}

/// A later run gives its first block the same name, and so finds what it has to replace.
fn ulid_of(state: &ExportState, block: u64) -> Ulid {
    let hash = SeriesId::of(&state.began_ms.to_le_bytes(), block);
    Ulid::from_parts(state.began_ms.unsigned_abs(), hash.0)
}

pub(super) fn note_deltas(labels: &Labels, totals: &mut Totals) {
    totals.has_deltas |= labels.get(TEMPORALITY_LABEL) == Some(DELTA);
}

fn write_block(
    dir: &Path,
    frames: &mut Frames,
    state: &mut ExportState,
    bar: &Bar,
) -> Result<(), String> {
    let text = |error: StorageError| error.to_string();
    let ulid = ulid_of(state, state.totals.blocks);
    let spec = BlockSpec { ulid, labels: [].into(), extension: serde_json::Value::Null };
    let mut block = BlockWriter::create(Arc::new(OsFiles), dir, spec).map_err(text)?;
    let mut samples = 0;
    for number in 1_u64.. {
        let Some((labels, chunks)) = frames.next_series()? else { break };
        note_deltas(&labels, &mut state.totals);
        let counts = chunks.iter().filter_map(|chunk| sample_count(&chunk.data).ok());
        samples += counts.map(u64::from).sum::<u64>();
        if number.is_multiple_of(SHOWN_EVERY_SERIES) {
            state.show_with(samples, bar);
        }
        block.add(&labels, chunks).map_err(text)?;
    }
    if let Some(meta) = block.finish().map_err(text)? {
        state.totals.blocks += 1;
        state.totals.samples += meta.stats.num_samples;
    }
    Ok(())
}

fn write_text(
    out: impl Write,
    fit: Fit,
    frames: &mut Frames,
    totals: &mut Totals,
) -> Result<(), String> {
    let mut out = BufWriter::with_capacity(1 << 20, out);
    let mut samples = Vec::new();
    let mut line = Vec::new();
    while let Some((labels, chunks)) = frames.next_series()? {
        note_deltas(&labels, totals);
        let series = notation::series(labels.iter());
        for chunk in &chunks {
            fit.take(&labels, chunk, &mut samples, totals)?;
            for (time_ms, value) in &samples {
                let Value::Float(value) = value else { continue };
                line.clear();
                put_line(&mut line, &series, *time_ms, *value);
                out.write_all(&line).map_err(|error| error.to_string())?;
                totals.bytes += line.len() as u64;
                totals.samples += 1;
            }
        }
    }
    out.flush().map_err(|error| error.to_string())
}

fn put_line(line: &mut Vec<u8>, series: &str, time_ms: i64, value: f64) {
    let (seconds, ms) = (time_ms / 1_000, time_ms % 1_000);
    // `Debug` has the shortest digits that read back exactly, and an exponent for extreme values.
    let written = match value {
        f64::INFINITY => writeln!(line, "{series} +Inf {seconds}.{ms:03}"),
        f64::NEG_INFINITY => writeln!(line, "{series} -Inf {seconds}.{ms:03}"),
        _ => writeln!(line, "{series} {value:?} {seconds}.{ms:03}"),
    };
    written.expect("a vector grows");
}
