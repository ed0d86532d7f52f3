//! Records on the disk which deletions this disk has been cleared of.
//!
//! The cluster knows that only by node id. A disk that is restored from a snapshot gets a new id,
//! and would otherwise lose what the next user of a deleted name has written.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use cluster::state::Deletion;
use journal::files::Files;

/// With more entries, those that the cluster has forgotten are dropped.
const ENTRIES_MAX: usize = 2_000;

/// The start of each tenant's last deletion that was cleared. A recovered cluster may use the
/// number of a deletion again, but not its time.
#[derive(Clone)]
pub struct ClearedRecord {
    files: Arc<dyn Files>,
    path: PathBuf,
    began_ms: BTreeMap<String, i64>,
}

impl ClearedRecord {
    /// A missing or damaged file records nothing. The call blocks.
    pub(super) fn read(files: Arc<dyn Files>, path: PathBuf) -> ClearedRecord {
        let json = files.read(&path).unwrap_or_default();
        ClearedRecord { files, path, began_ms: serde_json::from_slice(&json).unwrap_or_default() }
    }

    pub fn has(&self, tenant: &str, deletion: &Deletion) -> bool {
        self.began_ms.get(tenant) == Some(&deletion.began_ms)
    }

    /// Adds deletions in memory. Returns whether any was new.
    pub fn add(&mut self, deletions: &BTreeMap<String, Deletion>) -> bool {
        if deletions.iter().all(|(tenant, deletion)| self.has(tenant, deletion)) {
            return false;
        }
        if self.began_ms.len() > ENTRIES_MAX {
            self.began_ms.clear();
        }
        self.began_ms.extend(deletions.iter().map(|(name, one)| (name.clone(), one.began_ms)));
        true
    }

    /// The call blocks.
    pub fn write(&self) -> std::io::Result<()> {
        self.files.write_atomic(&self.path, &serde_json::to_vec(&self.began_ms)?)
    }
}

#[cfg(test)]
mod tests {
    use journal::files::memory::MemoryFiles;

    use super::*;

    #[test]
    fn a_disk_remembers_a_deletion_and_does_not_mistake_another_for_it() {
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let first = Deletion { number: 1, began_ms: 5, has_left_bucket: false, ended_ms: None };
        let deletions = [("a".to_owned(), first)].into();
        let mut record = ClearedRecord::read(files.clone(), "/record".into());
        assert_eq!([record.add(&deletions), record.add(&deletions)], [true, false]);
        record.write().unwrap();

        let record = ClearedRecord::read(files.clone(), "/record".into());
        assert!(record.has("a", &Deletion { ended_ms: Some(9), ..first }));
        assert!(!record.has("a", &Deletion { began_ms: 6, ..first }) && !record.has("b", &first));
        files.write_atomic("/record".as_ref(), b"{\"a\":5").unwrap();
        assert!(!ClearedRecord::read(files, "/record".into()).has("a", &first));
    }
}
