//! Data directories whose folders were copied at different moments.

use futures::FutureExt;

use super::*;

const FOLDERS: [&str; 3] = ["/data/head", "/data/inventory", "/data/blocks"];

fn start(files: &MemoryFiles) -> (Head, LocalBlocks) {
    let (head, blocks) = open(files, 1);
    let blocks = blocks.with_inventory(Path::new(FOLDERS[1])).unwrap();
    reconcile(&head, &blocks).unwrap();
    (head, blocks)
}

fn copy(from: &MemoryFiles, to: &MemoryFiles, dir: &Path) {
    to.create_dir_durable(dir).unwrap();
    for entry in from.list(dir).unwrap_or_default() {
        let path = dir.join(entry.name);
        match entry.is_dir {
            true => copy(from, to, &path),
            false => to.write_atomic(&path, &from.read(&path).unwrap()).unwrap(),
        }
    }
}

fn copy_of(sources: [&MemoryFiles; 3]) -> MemoryFiles {
    let to = MemoryFiles::default();
    sources.into_iter().zip(FOLDERS).for_each(|(from, dir)| copy(from, &to, Path::new(dir)));
    to
}

fn checkpoint(head: &Head) {
    let mut running = Box::pin(head.checkpoint());
    loop {
        match running.as_mut().now_or_never() {
            Some(done) => return head.finish_checkpoint(done.unwrap()).unwrap(),
            None => commit(head),
        }
    }
}

/// A disk at first, after each of two cuts, and after a checkpoint.
fn moments() -> Vec<MemoryFiles> {
    let files = MemoryFiles::default();
    let mut ulids = 100;
    let (head, blocks) = start(&files);
    append(&head, "a", &[(1, 1.0), (10_001, 1.0)]);
    commit(&head);
    let mut moments = vec![copy_of([&files; 3])];
    for part in head.parts() {
        cut(&files, &head, &blocks, part.id, &mut ulids);
        head.drop_part(part.id).unwrap();
        commit(&head);
        moments.push(copy_of([&files; 3]));
    }
    checkpoint(&head);
    moments.push(copy_of([&files; 3]));
    moments
}

#[test]
fn a_copy_that_lacks_a_block_is_damaged_until_that_is_set_aside() {
    let moments = moments();
    for at in (0..64).map(|n| [n / 16, n / 4 % 4, n % 4]) {
        let files = copy_of(at.map(|moment| &moments[moment]));
        let is_whole = at.map(|moment| moment.min(2)).is_sorted();
        drop(start(&files));
        files.crash(Crash::Clean);
        let (_, blocks) = start(&files);
        assert_eq!(blocks.damaged().is_empty(), is_whole, "{at:?}");
        assert_eq!(blocks.damaged_within(20_000, i64::MAX), []);
        blocks.damaged().iter().for_each(|(ulid, _)| blocks.set_aside(*ulid).unwrap());
        blocks.list().iter().for_each(|meta| blocks.delete(meta.ulid).unwrap());
        assert_eq!(start(&files).1.damaged(), [], "{at:?}");
    }
}

#[test]
fn a_head_that_is_older_than_the_blocks_keeps_its_new_samples() {
    let moments = moments();
    assert!(moments.iter().all(|files| start(files).0.incarnation() == 1));
    let files = copy_of([&moments[0], &moments[1], &moments[1]]);
    let (head, blocks) = start(&files);
    append(&head, "a", &[(2, 2.0)]);
    let written = cut(&files, &head, &blocks, head.parts()[0].id, &mut 200);
    assert_eq!(written[0].stats.num_samples, 8);
}

#[test]
fn a_crash_while_a_block_is_added_is_no_damage() {
    let moments = moments();
    for operations in 0..12 {
        let files = copy_of([&moments[0]; 3]);
        let (_, blocks) = start(&files);
        copy(&moments[1], &files, Path::new(FOLDERS[2]));
        files.cut_power_after(operations);
        blocks.add(Ulid::from(101u128)).ok();
        files.crash(Crash::Torn { seed: operations });
        let (_, restarted) = start(&files);
        restarted.require_revision(blocks.revision(), 10_000).unwrap();
        assert_eq!(restarted.damaged(), [], "{operations}");
    }
}
