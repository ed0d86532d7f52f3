//! Reads Raft's files on a host: the cached state, the snapshot, and the log as a power cut now
//! would leave it. Indexes count from 1; 0 is before the first entry.

use std::path::Path;
use std::sync::Arc;

use cluster::kv::KeyValue;
use journal::files::memory::MemoryFiles;
use journal::files::{Files, OpenMode};
use journal::{FrameRef, Journal, Position};
use serde::Deserialize;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::host::Host;

const SNAPSHOT: &str = "/data/cluster/raft/snapshot";
const LOG: &str = "/data/cluster/raft/log";
/// Key of the cached state.
const CACHE_KEY: &[u8] = b"raft/applied";
const SEGMENT_BYTES: u64 = 64 << 10;

const ZEROS: [u8; 512] = [0; 512];

/// The last index in the cached state, and a hash over the state.
pub fn cached(host: &Host) -> Option<(u64, u64)> {
    let bytes = host.key_value.get(CACHE_KEY).ok()??;
    Some((applied_by(&bytes)?, xxh3_64(&bytes)))
}

/// The last index in the snapshot; 0 if there is none.
pub fn snapshot(host: &Host) -> Option<u64> {
    let Some(file) = host.disk.content(Path::new(SNAPSHOT)) else { return Some(0) };
    applied_by(&file)
}

/// What matters of a state.
#[derive(Deserialize)]
struct Image {
    log_id: Value,
}

/// The last index in a state: JSON after a header.
fn applied_by(bytes: &[u8]) -> Option<u64> {
    let mut starts = bytes.windows(2).enumerate().filter(|(_, pair)| *pair == b"{\"");
    let image = starts.find_map(|(at, _)| serde_json::from_slice::<Image>(&bytes[at..]).ok());
    Some(index_of(&image?.log_id).map_or(0, |index| index + 1))
}

fn index_of(log_id: &Value) -> Option<u64> {
    log_id.get("index")?.as_u64()
}

/// The last index in the log that a power cut now would leave; 0 if the log is unreadable.
pub fn durable_last(host: &Host) -> u64 {
    let options = journal::Options {
        segment_bytes: SEGMENT_BYTES,
        spare_segments_max: 0,
        sync: false,
        ..journal::Options::default()
    };
    let Ok(copy) = durable_log(host) else { return 0 };
    let mut payloads = Vec::new();
    let mut replay = |_: Position, frame: FrameRef<'_>| {
        payloads.push(frame.payload.to_vec());
        Ok::<(), String>(())
    };
    let opened = Journal::open(Arc::new(copy), Path::new(LOG), options, &mut replay);
    opened.ok().and_then(|_| payloads.iter().rev().find_map(|it| last_after(it))).unwrap_or(0)
}

/// A copy of the durable segments without the zeros at their ends.
fn durable_log(host: &Host) -> std::io::Result<MemoryFiles> {
    let copy = MemoryFiles::default();
    copy.create_dir_all(Path::new(LOG))?;
    for name in host.disk.durable_names(Path::new(LOG)) {
        let path = Path::new(LOG).join(&name);
        if !name.ends_with(".seg") {
            continue;
        }
        if let Some(content) = host.disk.read_durable(&path, without_zeros) {
            copy.open(&path, OpenMode::CREATE_NEW)?.write_all_at(&content, 0)?;
        }
    }
    Ok(copy)
}

/// The sectors up to the last one that was written to. Segments are mostly zeros.
fn without_zeros(content: &[u8]) -> Vec<u8> {
    let used = content
        .chunks(ZEROS.len())
        .rposition(|sector| *sector != ZEROS[..sector.len()])
        .map_or(0, |at| at + 1);
    content[..(used * ZEROS.len()).min(content.len())].to_vec()
}

/// The last index in the log after a frame, if the frame sets it: `version (1) | kind (1) | JSON`.
fn last_after(payload: &[u8]) -> Option<u64> {
    let (&[_, kind], json) = payload.split_first_chunk::<2>()?;
    let value = serde_json::from_slice::<Value>(json).ok()?;
    match kind {
        // An entry, a truncation, an image of the whole log.
        3 => value.get("log_id").and_then(index_of).map(|index| index + 1),
        4 => value.as_u64(),
        5 => Some(last_of_image(&value)),
        _ => None,
    }
}

fn last_of_image(image: &Value) -> u64 {
    let entries = image.get("entries").and_then(Value::as_object);
    let indexes = entries.into_iter().flatten().filter_map(|(key, _)| key.parse::<u64>().ok());
    let purged = image.get("purged").and_then(index_of);
    indexes.chain(purged).max().map_or(0, |index| index + 1)
}
