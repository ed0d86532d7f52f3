//! Refuses to start on a copy of a snapshot that is misplaced or incomplete. The node would
//! otherwise be ready with old, partial or deleted data.

use std::path::{Path, PathBuf};

use config::{BucketConfig, Config};
use env::error::NodeError;
use env::{Env, run_blocking};
use journal::files::Files;
use storage::objstore::{ObjstoreConfig, Provider};
use ulid::Ulid;

use super::Report;
use crate::backup::SNAPSHOT_FILE;

/// Only a new node looks at its bucket: the others must start even while that mount hangs.
pub async fn check_start(config: &Config, env: &Env, is_new: bool) -> Result<(), NodeError> {
    let files = env.files.clone();
    let data = config.tsdb.path.clone();
    let bucket = directory_of(&config.bucket).filter(|_| is_new);
    let checked = run_blocking(&*env.threads, move || check(&*files, &data, bucket.as_deref()));
    checked.await?.map_err(NodeError::Config)
}

fn directory_of(bucket: &BucketConfig) -> Option<PathBuf> {
    let BucketConfig::Objstore(yaml) = bucket else { return None };
    let parsed = ObjstoreConfig::parse(yaml).ok()?;
    let Provider::Filesystem { directory } = &parsed.provider else { return None };
    Some(directory.join(&parsed.prefix))
}

fn check(files: &dyn Files, data: &Path, bucket: Option<&Path>) -> Result<(), String> {
    let mut wrong_places = vec![data.to_owned(), data.join("blocks")];
    wrong_places.extend(bucket.into_iter().flat_map(|bucket| folders(files, bucket)));
    for place in wrong_places {
        let Some(Report { cluster, .. }) = report_in(files, &place) else { continue };
        return Err(format!(
            "{} is a snapshot in the wrong place. To restore it, use an empty --tsdb.path, make \
             the snapshot itself the directory in --objstore.config, and run \
             `granary cluster restore {cluster}`. Otherwise move it away",
            place.display()
        ));
    }
    let Some(bucket) = bucket.filter(|bucket| report_in(files, bucket).is_some()) else {
        return Ok(());
    };
    // After a restore, the marker is that of another cluster.
    let is_marked = folders(files, &bucket.join("granary")).iter().any(|cluster| {
        ["bucket.json", "private.json"].iter().any(|name| files.len(&cluster.join(name)).is_ok())
    });
    if is_marked {
        return Ok(());
    }
    Err(format!(
        "{} (--objstore.config) is an incomplete copy of a snapshot: copy it again, with its \
         folder `granary`. To use the blocks that it has, without the snapshot's rules and \
         deletions, remove {SNAPSHOT_FILE}",
        bucket.display()
    ))
}

fn report_in(files: &dyn Files, folder: &Path) -> Option<Report> {
    serde_json::from_slice(&files.read(&folder.join(SNAPSHOT_FILE)).ok()?).ok()
}

/// The folders that are not blocks.
fn folders(files: &dyn Files, parent: &Path) -> Vec<PathBuf> {
    let entries = files.list(parent).unwrap_or_default().into_iter();
    let others = entries.filter(|entry| entry.is_dir && entry.name.parse::<Ulid>().is_err());
    others.map(|entry| parent.join(entry.name)).collect()
}

#[cfg(test)]
mod tests {
    use journal::files::memory::MemoryFiles;

    use super::*;

    #[test]
    fn only_a_whole_snapshot_in_the_place_of_the_bucket_is_accepted() {
        for (paths, refusal) in [
            ("", ""),
            ("/d/snapshots/1/snapshot.json", ""),
            ("/b/snapshot.json /b/granary/c/bucket.json", ""),
            ("/b/snapshot.json /b/granary/later/private.json", ""),
            ("/d/snapshot.json", "/d is a snapshot"),
            ("/d/blocks/snapshot.json", "/d/blocks is a snapshot"),
            ("/b/1/snapshot.json", "/b/1 is a snapshot"),
            ("/b/snapshot.json /b/granary/c/bucket.json /b/2/snapshot.json", "/b/2 is a snapshot"),
            ("/b/snapshot.json", "incomplete"),
            ("/b/snapshot.json /b/granary/c/backup.json", "incomplete"),
        ] {
            let files = MemoryFiles::default();
            for path in paths.split_whitespace().map(Path::new) {
                files.create_dir_all(path.parent().unwrap()).unwrap();
                files.write_atomic(path, &serde_json::to_vec(&Report::default()).unwrap()).unwrap();
            }
            let checked = check(&files, Path::new("/d"), Some(Path::new("/b")));
            let text = checked.err().unwrap_or_default();
            assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{paths}");
        }
    }
}
