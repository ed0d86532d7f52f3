//! Lists the tenants of a bucket of Mimir or Cortex, and their blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use flate2::read::GzDecoder;
use futures::TryStreamExt;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde::Deserialize;
use ulid::Ulid;

use crate::StorageError;
use crate::block::{META_BYTES_MAX, META_FILE};
use crate::bucket::DELETION_MARK_FILE;
use crate::bucket::upload::size_of;
use crate::objstore::Bucket;

const TENANT_MARK_FILE: &str = "tenant-deletion-mark.json";
const INDEX_FILE: &str = "bucket-index.json.gz";
const INDEX_BYTES_MAX: u64 = 256 << 20;

/// The files of a block, by their paths in it.
pub(super) type Objects = BTreeMap<String, ObjectMeta>;

#[derive(Clone, Debug)]
pub struct Folder {
    pub name: String,
    /// Whether the tenant is marked for deletion.
    pub is_deleted: bool,
    path: ObjectPath,
}

/// The blocks of a folder that are not marked for deletion.
#[derive(Default)]
pub(super) struct Listed {
    /// Each has a meta.
    pub blocks: BTreeMap<Ulid, Objects>,
    /// The metas of the marked ones.
    pub marked: Vec<ObjectMeta>,
    /// Those that only the bucket index has.
    pub missing: Vec<Ulid>,
    /// Those that are kept from compaction. A result may name their sources and lack their series.
    pub held: BTreeSet<Ulid>,
    pub warnings: Vec<String>,
}

#[derive(Default)]
struct Contents {
    blocks: BTreeMap<Ulid, Objects>,
    marked: BTreeSet<Ulid>,
    held: BTreeSet<Ulid>,
    index: Option<ObjectMeta>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Index {
    blocks: Option<Vec<Indexed>>,
    block_deletion_marks: Option<Vec<Indexed>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Indexed {
    block_id: String,
    min_time: i64,
    max_time: i64,
}

/// The folders of a bucket that have blocks or a bucket index.
///
/// # Errors
/// Also if there are none.
pub async fn folders(source: &Bucket) -> Result<Vec<Folder>, StorageError> {
    let store = source.store().as_ref();
    let root = store.list_with_delimiter(None).await.map_err(|error| source.explain(error))?;
    let mut found = Vec::new();
    let mut others = Vec::new();
    for path in root.common_prefixes {
        let name = path.as_ref().to_owned();
        let below = store.list_with_delimiter(Some(&path)).await;
        let below = below.map_err(|error| source.explain(error))?;
        let has_index = below.objects.iter().any(|it| it.location.filename() == Some(INDEX_FILE));
        if !has_index && !below.common_prefixes.iter().any(is_block) {
            others.push(name);
            continue;
        }
        let mut is_deleted = false;
        // Cortex has moved the mark out of the tenant's folder.
        for folder in [format!("{name}/markers"), format!("__markers__/{name}")] {
            let Ok(mark) = ObjectPath::parse(format!("{folder}/{TENANT_MARK_FILE}")) else {
                continue;
            };
            is_deleted |= size_of(store, &mark).await?.is_some();
        }
        found.push(Folder { name, is_deleted, path });
    }
    if found.is_empty() {
        others.truncate(10);
        return Err(StorageError::Invalid(format!(
            "{} has no blocks as TENANT/ULID; its other folders are {others:?}. Name the folder \
             that has the tenants, in a bucket with `prefix`",
            source.name()
        )));
    }
    Ok(found)
}

fn is_block(path: &ObjectPath) -> bool {
    path.filename().is_some_and(|name| Ulid::from_string(name).is_ok())
}

impl Folder {
    /// Names a block in messages.
    pub(super) fn place(&self, ulid: Ulid) -> PathBuf {
        format!("{}/{ulid}", self.name).into()
    }

    /// A block is marked once its replacement is complete, and a list takes time. So the marks come
    /// from an earlier list than the blocks.
    pub(super) async fn blocks(
        &self,
        source: &Bucket,
        times: &Range<i64>,
    ) -> Result<Listed, StorageError> {
        let Contents { marked, index, .. } = self.contents(source).await?;
        let mut listed = Listed::default();
        let index = match index {
            Some(object) => read_index(source.store().as_ref(), &object).await,
            None => Ok(Index::default()),
        };
        let index = index.unwrap_or_else(|error| {
            listed.warnings.push(format!("cannot check whether blocks are missing: {error}"));
            Index::default()
        });
        let Contents { mut blocks, held, .. } = self.contents(source).await?;
        let indexed = index.blocks.iter().flatten();
        let indexed = indexed.filter(|it| it.min_time < times.end && times.start < it.max_time);
        let mut expected = BTreeSet::from_iter(indexed.filter_map(Indexed::ulid));
        let marks = index.block_deletion_marks.iter().flatten().filter_map(Indexed::ulid);
        marks.for_each(|ulid| _ = expected.remove(&ulid));
        for ulid in &marked {
            if journal::planted!("import-marked-blocks") {
                continue;
            }
            listed.marked.extend(blocks.remove(ulid).and_then(|mut it| it.remove(META_FILE)));
            expected.remove(ulid);
        }
        let partial = blocks.extract_if(.., |_, objects| !objects.contains_key(META_FILE));
        let partial = Vec::from_iter(partial.map(|it| it.0).filter(|it| !expected.contains(it)));
        listed.warnings.extend(partial.first().map(|ulid| {
            format!(
                "{} blocks such as {} have no {META_FILE} and are left out. If they are being \
                 uploaded, a second run brings them",
                partial.len(),
                self.place(*ulid).display()
            )
        }));
        listed.missing = expected.into_iter().filter(|ulid| !blocks.contains_key(ulid)).collect();
        Ok(Listed { blocks, held, ..listed })
    }

    async fn contents(&self, source: &Bucket) -> Result<Contents, StorageError> {
        let mut contents = Contents::default();
        let mut objects = source.store().list(Some(&self.path));
        while let Some(object) = objects.try_next().await.map_err(|error| source.explain(error))? {
            let path = object.location.as_ref().split_once('/').map_or("", |(_, rest)| rest);
            match path.split_once('/') {
                None if path == INDEX_FILE => contents.index = Some(object),
                None => {}
                Some(("markers", name)) => {
                    let Some((ulid, mark)) = name.split_once('-') else { continue };
                    Ulid::from_string(ulid).into_iter().for_each(|ulid| contents.note(ulid, mark));
                }
                Some((folder, name)) => {
                    let Ok(ulid) = Ulid::from_string(folder) else { continue };
                    contents.note(ulid, name);
                    let name = name.to_owned();
                    contents.blocks.entry(ulid).or_default().insert(name, object);
                }
            }
        }
        Ok(contents)
    }
}

impl Contents {
    fn note(&mut self, ulid: Ulid, file: &str) {
        self.marked.extend((file == DELETION_MARK_FILE).then_some(ulid));
        self.held.extend((file == "no-compact-mark.json").then_some(ulid));
    }
}

impl Indexed {
    fn ulid(&self) -> Option<Ulid> {
        Ulid::from_string(&self.block_id).ok()
    }
}

pub(super) async fn read(
    store: &dyn ObjectStore,
    object: &ObjectMeta,
) -> Result<Bytes, StorageError> {
    let path = &object.location;
    if object.size > META_BYTES_MAX {
        return Err(StorageError::corrupt(path.as_ref(), "it is longer than 16 MiB"));
    }
    let bytes = async { store.get(path).await?.bytes().await };
    bytes.await.map_err(|error| StorageError::bucket(format!("read {path}"), error))
}

async fn read_index(store: &dyn ObjectStore, object: &ObjectMeta) -> Result<Index, StorageError> {
    let bytes = read(store, object).await?;
    serde_json::from_reader(BufReader::new(GzDecoder::new(&bytes[..]).take(INDEX_BYTES_MAX)))
        .map_err(|error| StorageError::corrupt(object.location.as_ref(), error.to_string()))
}
