//! Plans and merges on a disk in memory.

use std::cell::RefCell;

use journal::files::memory::{Crash, MemoryFiles};
use proto::Labels;

use super::*;
use crate::block::tests::options;
use crate::block::{BlockSpec, LocalBlocks, everything, write_block};
use crate::chunk::{self, ChunkIter};

const HOUR_MS: i64 = 3_600_000;
const DIR: &str = "/blocks";

fn rules(now_h: i64, max_h: i64) -> DiskRules {
    DiskRules { range_ms: 48 * HOUR_MS, range_ms_max: max_h * HOUR_MS, now_ms: now_h * HOUR_MS }
}

struct Disk {
    files: MemoryFiles,
    blocks: LocalBlocks,
    drawn: u128,
}

impl Disk {
    /// With a block of one sample at each of these hours.
    fn with(hours: impl IntoIterator<Item = i64>) -> Disk {
        let mut disk = Disk::open(MemoryFiles::default(), 0);
        hours.into_iter().for_each(|hour| disk.add(hour));
        disk
    }

    fn open(files: MemoryFiles, drawn: u128) -> Disk {
        let blocks = LocalBlocks::open(Arc::new(files.clone()), Path::new(DIR), options()).unwrap();
        Disk { files, blocks: blocks.with_inventory(Path::new("/inventory")).unwrap(), drawn }
    }

    fn add(&mut self, hour: i64) {
        self.drawn += 1;
        let labels = [("tenant_id".to_owned(), "a".to_owned())].into();
        let spec = BlockSpec { ulid: Ulid(self.drawn), labels, extension: serde_json::json!({}) };
        let chunks = Vec::from_iter(chunk::encode([(hour * HOUR_MS, 1.0)]).unwrap());
        let series = [(Labels::from_pairs([("__name__", "m")]).unwrap(), chunks)];
        write_block(Arc::new(self.files.clone()), Path::new(DIR), spec, series).unwrap();
        self.blocks.add(Ulid(self.drawn)).unwrap();
    }

    fn run(&mut self, job: DiskJob) -> Result<(), StorageError> {
        match job {
            DiskJob::Merge(inputs) => {
                self.drawn += 1;
                let files = Arc::new(self.files.clone());
                let merge = merge_on_disk(
                    files,
                    Path::new(DIR),
                    &inputs,
                    Ulid(self.drawn),
                    1 << 20,
                    &[],
                    Packing::Off,
                );
                let staged = futures::executor::block_on(merge).map_err(|failed| failed.error)?;
                self.blocks.add(staged.publish()?.ulid).map(drop)
            }
            DiskJob::Replace { replaced, .. } => {
                replaced.into_iter().try_for_each(|ulid| self.blocks.delete(ulid))
            }
        }
    }

    /// Returns the number of sources of each block, by time.
    fn settle(&mut self, rules: DiskRules) -> Result<Vec<usize>, StorageError> {
        while let Some(job) = plan_disk(&self.blocks.list(), rules, |_| true).into_iter().next() {
            self.run(job)?;
        }
        let mut metas = self.blocks.list();
        metas.sort_by_key(|meta| meta.min_time);
        Ok(metas.iter().map(|meta| meta.origins().count()).collect())
    }

    fn hours(&self) -> Vec<i64> {
        let series = self.blocks.select(&everything(vec![])).unwrap();
        let chunks = series.iter().flat_map(|series| &series.chunks);
        let samples = chunks.flat_map(|chunk| ChunkIter::new(chunk.encoding, &chunk.data).unwrap());
        let hours = BTreeSet::from_iter(samples.map(|sample| sample.unwrap().0 / HOUR_MS));
        hours.into_iter().collect()
    }
}

#[test]
fn blocks_grow_to_eight_hours_and_then_to_two_days() {
    let mut disk = Disk::with((0..52).step_by(2));
    let all = disk.hours();
    assert!(plan_disk(&disk.blocks.list(), rules(99, 48), |meta| meta.min_time > 0).len() == 1);
    assert_eq!(disk.settle(rules(99, 7)).unwrap().len(), 26, "the retention is too short");
    assert_eq!(disk.settle(rules(17, 48)).unwrap()[..3], [4, 1, 1]);
    assert_eq!(disk.settle(rules(61, 48)).unwrap(), [4, 4, 4, 4, 4, 4, 2]);
    disk.add(4);
    assert_eq!(disk.settle(rules(61, 48)).unwrap().len(), 8, "a late block waits");
    assert_eq!(disk.settle(rules(99, 47)).unwrap().len(), 8);
    assert_eq!(disk.settle(rules(62, 48)).unwrap(), [25, 2]);
    assert_eq!(disk.hours(), all);
}

#[test]
fn a_power_cut_at_any_step_loses_nothing_and_leaves_nothing_behind() {
    for operations in 0.. {
        let mut disk = Disk::with([0, 2, 4]);
        disk.files.cut_power_after(operations);
        let is_done = disk.settle(rules(99, 48)).is_ok();
        disk.files.crash(Crash::Torn { seed: operations });
        let mut disk = Disk::open(disk.files, disk.drawn);
        assert_eq!((disk.hours(), disk.blocks.damaged()), (vec![0, 2, 4], vec![]), "{operations}");
        assert_eq!(disk.settle(rules(99, 48)).unwrap(), [3], "{operations}");
        assert_eq!(disk.files.list(Path::new(DIR)).unwrap().len(), 1, "{operations}");
        if is_done {
            assert!(operations > 10);
            return;
        }
    }
}

#[test]
fn a_full_disk_and_a_damaged_input_leave_the_blocks_as_they_are() {
    let mut disk = Disk::with([0, 2]);
    let before = disk.files.all_files();
    disk.files.set_capacity_bytes(Some(before.iter().map(|(_, bytes)| bytes + 10).sum()));
    assert!(disk.settle(rules(99, 48)).unwrap_err().to_string().contains("free bytes"));
    disk.files.set_capacity_bytes(None);
    assert!(disk.files.flip(&disk.blocks.path(Ulid(2)).join("chunks/000001"), 12, 1));
    assert!(matches!(disk.settle(rules(99, 48)), Err(StorageError::Corrupt { .. })));
    assert_eq!(disk.files.all_files(), before);
}

#[test]
fn a_changed_time_in_the_meta_of_a_result_is_damage() {
    let mut disk = Disk::with([1, 2]);
    disk.settle(rules(99, 48)).unwrap();
    let path = disk.blocks.path(Ulid(3)).join("meta.json");
    let text = String::from_utf8(disk.files.read(&path).unwrap()).unwrap();
    disk.files.write_atomic(&path, text.replace("3600000", "4600000").as_bytes()).unwrap();
    assert_eq!(Disk::open(disk.files, 3).blocks.damaged().len(), 1);
}

#[test]
fn a_read_that_loses_its_blocks_to_a_merge_finds_the_result() {
    thread_local! {
        static DISK: RefCell<Option<Arc<LocalBlocks>>> = const { RefCell::new(None) };
    }
    let disk = Disk::with([0, 2]);
    let files = Arc::new(disk.files.clone());
    let inputs = disk.blocks.list();
    let merge = merge_on_disk(files, Path::new(DIR), &inputs, Ulid(3), 1 << 20, &[], Packing::Off);
    futures::executor::block_on(merge).unwrap().publish().unwrap();
    let blocks = Arc::new(disk.blocks);
    DISK.set(Some(blocks.clone()));
    // A read comes here after it has chosen its blocks.
    proto::throttle::set_hook(Some(|| {
        if let Some(blocks) = DISK.take() {
            blocks.add(Ulid(3)).unwrap();
            [1, 2].into_iter().for_each(|number| blocks.delete(Ulid(number)).unwrap());
        }
    }));
    let read = blocks.select_packed(&everything(vec![])).unwrap();
    proto::throttle::set_hook(None);
    assert_eq!(Vec::from_iter(read.iter().map(|(ulid, _)| *ulid)), [Ulid(3)]);
}
