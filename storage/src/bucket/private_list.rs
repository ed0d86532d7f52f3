//! Keeps the last list of a bucket that is one node's own directory. The cluster's state names no
//! list of such a bucket, and after a restart this one shows that blocks have vanished.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::CacheDir;
use super::arrivals::Arrivals;
use super::listing::{ListedBlock, Listing};
use super::vanished::Vanished;

const NAME: &str = "private.json";

#[derive(Serialize, Deserialize)]
struct Stored {
    blocks: Vec<ListedBlock>,
    vanished: Vanished,
    #[serde(default)]
    arrivals: Arrivals,
}

pub struct PrivateList(pub CacheDir);

impl PrivateList {
    /// The saved list; an empty one if it is missing or damaged.
    pub async fn load(&self) -> Listing {
        let CacheDir { files, dir, blocking } = self.0.clone();
        let read = blocking.run(move || {
            let Stored { blocks, vanished, arrivals } =
                serde_json::from_slice(&files.read(&dir.join(NAME)).ok()?).ok()?;
            let blocks = blocks.into_iter().map(|block| (block.ulid, Arc::new(block))).collect();
            Some(Listing { blocks, vanished, arrivals, ..Listing::default() })
        });
        read.await.flatten().unwrap_or_default()
    }

    pub async fn save(&self, listing: Listing) {
        let CacheDir { files, dir, blocking } = self.0.clone();
        let written = blocking.run(move || -> io::Result<()> {
            let Listing { blocks, vanished, arrivals, .. } = listing;
            let blocks = blocks.into_values().map(Arc::unwrap_or_clone).collect();
            let bytes = serde_json::to_vec(&Stored { blocks, vanished, arrivals })?;
            files.create_dir_all(&dir)?;
            files.write_atomic(&dir.join(NAME), &bytes)
        });
        if let Some(Err(error)) = written.await {
            tracing::warn!(%error, "the list of the bucket's blocks is not saved");
        }
    }
}
