//! Keeps the reads in a file, so that a restart does not make metrics look unused.
//!
//! The file has a CRC32 as eight hexadecimal digits, and then the JSON that it covers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::TenantName;

use super::{ENTRY_BYTES, MetricReads, TenantReads};
use proto::scope::TenantScope;

const NAME: &str = "metric-reads";
const FILE_BYTES_MAX: u64 = 64 << 20;

pub(super) struct ReadsFile {
    files: Arc<dyn Files>,
    path: PathBuf,
}

impl ReadsFile {
    fn read(&self) -> io::Result<TenantReads> {
        if self.files.len(&self.path)? > FILE_BYTES_MAX {
            return Err(io::Error::other("it is too large"));
        }
        decode(&self.files.read(&self.path)?).ok_or_else(|| io::Error::other("it is damaged"))
    }
}

fn checksum(json: &[u8]) -> Vec<u8> {
    let mut crc = flate2::Crc::new();
    crc.update(json);
    format!("{:08x}", crc.sum()).into_bytes()
}

fn encode(reads: &TenantReads) -> Vec<u8> {
    let json = serde_json::to_vec(reads).expect("all keys are texts");
    [checksum(&json), json].concat()
}

fn decode(bytes: &[u8]) -> Option<TenantReads> {
    let (_, json) = bytes.split_at_checked(8).filter(|(sum, json)| *sum == checksum(json))?;
    serde_json::from_slice(json).ok()
}

impl MetricReads {
    /// Takes over the reads of earlier runs. Call it before the first query. It blocks on the disk.
    pub fn load(&self, files: Arc<dyn Files>, directory: &Path, now_ms: i64) {
        let file = ReadsFile { files, path: directory.join(NAME) };
        let saved = file.read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {NAME}, so the read statistics begin anew");
            }
            TenantReads { since_ms: now_ms, ..TenantReads::default() }
        });
        *self.file.lock() = Some(file);
        let mut state = self.state.lock();
        state.since_ms = Some(saved.since_ms);
        for (tenant, reads) in saved.tenants {
            state.bytes += ENTRY_BYTES + reads.bytes();
            state.tenants.insert(TenantName::new(&tenant).ok(), reads);
        }
    }

    /// Replaces the file if anything has changed. It blocks on the disk.
    pub fn save(&self) {
        // Held to the end, so that an older state never replaces a newer one.
        let file = self.file.lock();
        let Some(ReadsFile { files, path }) = &*file else { return };
        if std::mem::replace(&mut self.state.lock().is_saved, true) {
            return;
        }
        let bytes = encode(&self.by_tenant(&TenantScope::All, 0));
        if let Err(error) = files.write_atomic(path, &bytes) {
            self.state.lock().is_saved = false;
            // The old file would pass for complete, and may have a deleted tenant.
            let _ = files.remove_file(path);
            tracing::warn!(%error, "cannot save the read statistics");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_fixed_and_any_damage_is_noticed() {
        let json = r#"{"since_ms":5,"tenants":{"a":{"since_ms":0,"names":{"up":"#.to_owned()
            + r#"{"count":1,"query_ms":7,"rule_ms":0}},"patterns":{}}}}"#;
        let bytes = [checksum(json.as_bytes()), json.into_bytes()].concat();
        assert_eq!(checksum(b"123456789"), b"cbf43926");
        assert_eq!(encode(&decode(&bytes).unwrap()), bytes);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(decode(&flipped).is_none() && decode(&bytes[..at]).is_none(), "{at}");
        }
    }
}
