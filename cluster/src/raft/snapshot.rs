//! The image of the applied state, and the snapshot file beside the journal.
//!
//! The file `snapshot` is `GRSN | version (1) | crc32c (4) | length (8) | image`. It is replaced as
//! a whole, fsynced and read back before the log up to it may be purged.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use journal::files::Files;
use serde::{Deserialize, Serialize};

use super::types::{LogId, Snapshot, SnapshotMeta, StoredMembership};
use crate::state::ClusterState;

const MAGIC: &[u8; 4] = b"GRSN";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 17;
/// Format of an encoded image.
const IMAGE_VERSION: u8 = 1;
/// The same format, as it is sent with a state after [`STATE_OF_0_4`]. Releases up to 0.4 refuse
/// it. They would store the other one without the keys that they do not know.
const GUARDED_IMAGE_VERSION: u8 = 2;
const STATE_OF_0_4: u32 = 8;

/// The applied state with its last entry and membership.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Applied {
    /// Last applied entry.
    pub log_id: Option<LogId>,
    pub membership: StoredMembership,
    pub state: Arc<ClusterState>,
}

impl Applied {
    /// `version (1) | JSON`, as in the file and in the cache.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![IMAGE_VERSION];
        serde_json::to_writer(&mut bytes, self)?;
        Ok(bytes)
    }

    /// Reads what [`Applied::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> io::Result<Applied> {
        match bytes.split_first() {
            Some((&(IMAGE_VERSION | GUARDED_IMAGE_VERSION), json)) => {
                Ok(serde_json::from_slice(json)?)
            }
            Some((other, _)) => Err(invalid(format!("image version {other} is not known"))),
            None => Err(invalid("the image is empty".to_owned())),
        }
    }

    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.log_id, last_membership: self.membership.clone() }
    }

    pub fn snapshot(&self) -> io::Result<Snapshot> {
        let mut image = self.encode()?;
        if self.state.version > STATE_OF_0_4 {
            image[0] = GUARDED_IMAGE_VERSION;
        }
        Ok(Snapshot { meta: self.meta(), snapshot: io::Cursor::new(image) })
    }
}

#[derive(Clone, Debug)]
pub struct SnapshotFile {
    files: Arc<dyn Files>,
    path: PathBuf,
}

impl SnapshotFile {
    /// The file need not exist yet.
    pub fn new(files: Arc<dyn Files>, path: PathBuf) -> SnapshotFile {
        SnapshotFile { files, path }
    }

    /// The snapshot, if there is one.
    ///
    /// # Errors
    /// Also if the snapshot is damaged.
    pub fn read(&self) -> io::Result<Option<Applied>> {
        if !self.files.exists(&self.path)? {
            return Ok(None);
        }
        unseal(&self.files.read(&self.path)?).and_then(Applied::decode).map(Some)
    }

    /// Replaces the snapshot and reads it back.
    pub fn write(&self, applied: &Applied) -> io::Result<()> {
        let bytes = seal(&applied.encode()?);
        self.files.write_atomic(&self.path, &bytes)?;
        match self.files.read(&self.path)? == bytes {
            true => Ok(()),
            false => Err(invalid(format!(
                "{} was read back with other bytes than were written",
                self.path.display()
            ))),
        }
    }
}

fn seal(image: &[u8]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    bytes.extend_from_slice(&crc32c::crc32c(image).to_le_bytes());
    bytes.extend_from_slice(&(image.len() as u64).to_le_bytes());
    bytes.extend_from_slice(image);
    bytes
}

fn unseal(bytes: &[u8]) -> io::Result<&[u8]> {
    let Some((header, image)) = bytes.split_at_checked(HEADER_BYTES) else {
        return Err(invalid("the snapshot is cut short".to_owned()));
    };
    if seal(image).get(..HEADER_BYTES) == Some(header) {
        return Ok(image);
    }
    Err(invalid("the snapshot is damaged or of another version".to_owned()))
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_earlier_releases_would_cut_short_is_sent_in_a_format_that_they_refuse() {
        for (version, expected) in [(STATE_OF_0_4, 1), (crate::state::VERSION, 2)] {
            let mut applied = Applied::default();
            Arc::make_mut(&mut applied.state).version = version;
            let image = applied.snapshot().unwrap().snapshot.into_inner();
            assert_eq!(image[0], expected);
            assert_eq!(Applied::decode(&image).unwrap(), applied);
        }
    }
}
