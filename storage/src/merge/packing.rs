//! Turns standard blocks into packed ones and back; see docs/dev/adr/0067.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;

use super::disk::{DiskJob, job_of};
use super::input::Location;
use super::series::Treatment;
use super::staging::Staging;
use super::{Erasing, Merge, MergeError};
use crate::block::format::SEGMENT_BYTES_MAX;
use crate::block::{BlockMeta, CREATION_SUFFIX, publish};
use crate::chunk::Packing;

/// A copy has one input, so its buffers need no more.
const COPY_MEMORY_BYTES: u64 = 16 << 20;

/// The rewrites of merged blocks that do not have the wanted form, and that no `planned` job reads.
pub fn plan_packing(
    metas: &[Arc<BlockMeta>],
    planned: &[DiskJob],
    packing: Packing,
    is_ready: impl Fn(&BlockMeta) -> bool,
) -> Vec<DiskJob> {
    let mut busy = BTreeSet::new();
    for job in planned {
        match job {
            DiskJob::Merge(inputs) => busy.extend(inputs.iter().map(|meta| meta.ulid)),
            DiskJob::Replace { result, replaced } => busy.extend(replaced.iter().chain([result])),
        }
    }
    let idle = metas.iter().filter(|meta| meta.is_result() && !busy.contains(&meta.ulid));
    let (done, due): (Vec<_>, Vec<_>) =
        idle.partition(|meta| meta.is_packed() == (packing != Packing::Off));
    let jobs = due.into_iter().filter(|meta| is_ready(meta)).map(|meta| {
        // If only the removal has failed, each new rewrite would take more of the disk.
        match done.iter().find(|other| other.compaction.sources == meta.compaction.sources) {
            Some(other) => DiskJob::Replace { result: other.ulid, replaced: vec![meta.ulid] },
            None => DiskJob::Merge(vec![meta.clone()]),
        }
    });
    jobs.collect()
}

/// A standard block with the ULID, sources and samples of a packed one. It is removed when this is
/// dropped. Each copy of a block has the same bytes, so an interrupted upload can be resumed.
pub struct StandardCopy {
    folder: Staging<'static>,
    meta: BlockMeta,
}

impl StandardCopy {
    /// Copies the block in `dir` to a temporary folder in `parent`. It blocks between awaits.
    pub async fn write(
        files: Arc<dyn Files>,
        dir: &Path,
        packed: &BlockMeta,
        parent: &Path,
    ) -> Result<StandardCopy, MergeError> {
        let merge = Merge {
            job: &job_of(std::slice::from_ref(packed), packed.ulid)?,
            metas: vec![packed.clone()],
            treatment: Treatment::Unpack,
            erasing: Erasing::NOTHING,
            memory_bytes: COPY_MEMORY_BYTES,
            segment_bytes_max: SEGMENT_BYTES_MAX,
        };
        // A node's next start removes a folder of this name.
        let name = format!("{}{CREATION_SUFFIX}", packed.ulid);
        let folder = Staging::on_disk(files.clone(), parent.join(&name));
        folder.prepare(0)?;
        let mut staging = Staging::on_disk(files.clone(), folder.dir.join(name));
        let mut meta = merge.run(&mut staging, &[Location::Folder(files.as_ref(), dir)]).await?;
        meta.compaction.level = packed.compaction.level;
        publish(files.as_ref(), &staging.dir, &folder.dir, &meta)?;
        Ok(StandardCopy { folder, meta })
    }

    pub fn dir(&self) -> PathBuf {
        self.folder.dir.join(self.meta.ulid.to_string())
    }

    pub fn meta(&self) -> &BlockMeta {
        &self.meta
    }
}
