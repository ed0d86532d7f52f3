//! Checksummed JSON documents that a cluster keeps in its folder of the bucket.

use object_store::{ObjectStore, ObjectStoreExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::failed;
use super::owner::path_of;
use super::upload::put;
use crate::StorageError;

const VERSION: u32 = 1;
/// A backup with the most rules and routes that a cluster accepts is smaller than this.
const BYTES_MAX: u64 = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterRecord {
    /// Shows how far the cluster got, and when it last ran.
    Heartbeat,
    /// The cluster's rules, routes, deletions and bucket settings.
    Backup,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    version: u32,
    /// Of the content as compact JSON.
    crc32c: u32,
    content: Value,
}

impl ClusterRecord {
    fn name(self) -> &'static str {
        match self {
            ClusterRecord::Heartbeat => "heartbeat.json",
            ClusterRecord::Backup => "backup.json",
        }
    }

    /// Reads a cluster's document; `None` if it is missing.
    ///
    /// # Errors
    /// `Corrupt` if it is damaged, and `Invalid` if a later release wrote it.
    pub async fn read<T: DeserializeOwned>(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<Option<T>, StorageError> {
        let path = path_of(cluster, self.name());
        let object = match store.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(|error| failed("read", &path, error))?,
        };
        if object.meta.size > BYTES_MAX {
            return Err(StorageError::corrupt(path.to_string(), "it is too large"));
        }
        let bytes = object.bytes().await.map_err(|error| failed("read", &path, error))?;
        decode(path.as_ref(), &bytes).map(Some)
    }

    /// Replaces a cluster's document.
    pub async fn write(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
        content: &(impl Serialize + Sync),
    ) -> Result<(), StorageError> {
        let bytes = encode(content).map_err(|error| StorageError::Invalid(error.to_string()))?;
        put(store, &path_of(cluster, self.name()), bytes.into()).await
    }
}

fn checksum(content: &Value) -> u32 {
    crc32c::crc32c(content.to_string().as_bytes())
}

fn encode(content: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let content = serde_json::to_value(content)?;
    serde_json::to_vec(&Envelope { version: VERSION, crc32c: checksum(&content), content })
}

fn decode<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, StorageError> {
    let Envelope { version, crc32c, content } = serde_json::from_slice(bytes)
        .map_err(|error| StorageError::corrupt(path.to_owned(), error.to_string()))?;
    if crc32c != checksum(&content) {
        return Err(StorageError::corrupt(path.to_owned(), "its checksum does not match"));
    }
    if version != VERSION {
        let text = format!("{path} has version {version}, and this release reads {VERSION}");
        return Err(StorageError::Invalid(text));
    }
    serde_json::from_value(content)
        .map_err(|error| StorageError::corrupt(path.to_owned(), error.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_changed_or_shortened_record_is_never_read_as_another_one() {
        let content = json!({ "generation": u64::MAX - 7, "name": "ü\n" });
        let bytes = encode(&content).unwrap();
        assert!(bytes.starts_with(br#"{"version":1,"crc32c":"#));
        assert_eq!(decode::<Value>("r", &bytes).unwrap(), content);
        for at in 0..bytes.len() {
            assert!(decode::<Value>("r", &bytes[..at]).is_err());
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                assert!(decode::<Value>("r", &changed).is_err(), "byte {at}, bit {bit}");
            }
        }
    }
}
