//! Reads the blocks of a bucket directory or of a node's data directory.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// A whole block: one with a meta.json.
#[derive(Debug, Clone)]
pub struct Block {
    /// Its id.
    pub ulid: String,
    pub folder: PathBuf,
    /// Its meta.json.
    pub meta: Value,
}

impl Block {
    /// Value of an external label; empty if it is missing.
    pub fn label(&self, name: &str) -> String {
        self.meta["thanos"]["labels"][name].as_str().unwrap_or_default().to_owned()
    }

    /// First timestamp, and the one after the last.
    pub fn times(&self) -> (i64, i64) {
        (self.time("minTime"), self.time("maxTime"))
    }

    /// Milliseconds that a value stands for; 0 for raw samples.
    pub fn resolution_ms(&self) -> i64 {
        self.meta["thanos"]["downsample"]["resolution"].as_i64().unwrap_or(0)
    }

    /// Number of its samples.
    pub fn samples(&self) -> u64 {
        self.meta["stats"]["numSamples"].as_u64().unwrap_or(0)
    }

    /// Whether it has the checksum that jobs of granary add.
    pub fn is_result(&self) -> bool {
        self.meta["thanos"]["extensions"]["granary_result_crc32c"].is_u64()
    }

    /// Whether it is marked for deletion now.
    pub fn is_marked(&self) -> bool {
        self.folder.join("deletion-mark.json").exists()
    }

    fn time(&self, name: &str) -> i64 {
        self.meta[name].as_i64().unwrap_or(i64::MIN)
    }
}

/// The whole blocks in a folder, in the order of their ids.
pub fn blocks(folder: &Path) -> Vec<Block> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let mut found: Vec<Block> = entries.filter_map(|entry| block(&entry.ok()?.path())).collect();
    found.sort_by(|a, b| a.ulid.cmp(&b.ulid));
    found
}

fn block(folder: &Path) -> Option<Block> {
    let ulid = folder.file_name()?.to_str()?.to_owned();
    let text = std::fs::read_to_string(folder.join("meta.json")).ok()?;
    let meta = serde_json::from_str(&text).ok()?;
    Some(Block { ulid, folder: folder.to_owned(), meta })
}
