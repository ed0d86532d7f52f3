//! What an operator does with copies of a bucket. No fault strikes these requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::Store;

impl Store {
    /// From now on deleted objects are kept, as in a replica that gets no deletions.
    pub fn keep_deleted(&self) {
        self.state.lock().deleted = Some(BTreeMap::new());
    }

    /// The objects that were deleted, each with its last content.
    pub fn deleted(&self) -> BTreeMap<String, Bytes> {
        let mut deleted = self.state.lock().deleted.clone().unwrap_or_default();
        let present = self.objects(None);
        deleted.retain(|path, _| !present.contains_key(path));
        deleted
    }

    /// The same objects for a host that has faults of its own.
    pub(crate) fn with_own_faults(&self) -> Store {
        Store { memory: self.memory.clone(), ..Store::new(0, self.trace.clone()) }
    }

    /// Makes the bucket have exactly these objects.
    pub fn become_copy_of(&self, objects: &BTreeMap<String, Bytes>) {
        let present = self.objects(None);
        for path in present.keys().filter(|path| !objects.contains_key(*path)) {
            let removed = self.memory.delete(&Path::from(path.as_str())).now_or_never();
            removed.expect("a store in memory never waits").expect("it never fails");
        }
        for (path, bytes) in objects {
            if present.get(path) != Some(bytes) {
                self.write_seen(path, bytes.to_vec());
            }
        }
    }

    pub(super) async fn note_deletion(&self, path: &Path) {
        if self.state.lock().deleted.is_none() {
            return;
        }
        let Ok(object) = self.memory.get(path).await else { return };
        let bytes = object.bytes().await.expect("a store in memory never fails");
        self.state.lock().deleted.get_or_insert_default().insert(path.to_string(), bytes);
    }
}
