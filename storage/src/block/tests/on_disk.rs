//! The set of blocks on a disk.

use super::*;

#[test]
fn the_set_of_local_blocks() {
    let (files, dir, meta) = written(sample_series(5));
    let path = Path::new(DIR);
    for leftover in [CREATION_SUFFIX, DELETION_SUFFIX] {
        files.create_dir_durable(&path.join(format!("{}{leftover}", meta.ulid))).unwrap();
    }
    let blocks = LocalBlocks::open(files.clone(), path, options()).unwrap();
    assert_eq!(files.list(path).unwrap().len(), 1);
    let second = write_block(files.clone(), path, spec(2), sample_series(8)).unwrap().unwrap();
    blocks.add(second.ulid).unwrap();
    assert_eq!(blocks.list().iter().map(|m| m.ulid).collect::<Vec<_>>(), [meta.ulid, second.ulid]);
    let all = everything(vec![]);
    let got = blocks.select(&all).unwrap();
    let chunks: usize = got.iter().map(|s| s.chunks.len()).sum();
    assert_eq!((got.len(), chunks), (8, 3 * (5 + 8)));
    assert_eq!(blocks.label_values("instance", &all).unwrap().len(), 8);
    blocks.delete(second.ulid).unwrap();
    blocks.delete(second.ulid).unwrap();
    assert_eq!(blocks.select(&all).unwrap().len(), 5);
    assert_eq!(files.list(path).unwrap().len(), 1);
    flip(files.as_ref(), &dir.join("meta.json"), 0, 1);
    let blocks = LocalBlocks::open(files, path, options()).unwrap();
    assert_eq!((blocks.damaged().len(), blocks.damaged_for(&all).len()), (1, 1));
    assert!(blocks.select(&all).unwrap().is_empty());
}

#[test]
fn a_deleted_tenant_loses_the_blocks_whose_metas_could_not_be_read_earlier() {
    let (files, _, meta) = written(sample_series(5));
    let tenant = meta.tenant(&options().tenant_label, None).unwrap();
    let path = Path::new(DIR);
    let faulty = Arc::new(FaultyFiles::new(files.clone()));
    let is_meta = |path: &Path| path.ends_with(META_FILE);
    faulty.faults().fail_all(Operation::Read, std::io::ErrorKind::Other, is_meta);
    let blocks = LocalBlocks::open(faulty.clone(), path, options()).unwrap();
    assert_eq!(blocks.damaged().len(), 1);
    blocks.delete_tenant(&tenant).expect("a damaged block does not hold up a deletion");
    let cut = write_block(files.clone(), path, spec(2), sample_series(8)).unwrap().unwrap();
    blocks.add(cut.ulid).unwrap_err();
    blocks.delete_tenant(&tenant).expect_err("the new block may be the tenant's");

    faulty.faults().heal();
    blocks.delete_tenant(&TenantName::new("other").unwrap()).unwrap();
    assert_eq!(files.list(path).unwrap().len(), 2);
    blocks.delete_tenant(&tenant).unwrap();
    assert_eq!((files.list(path).unwrap().len(), blocks.damaged().len()), (0, 0));
}

#[test]
fn an_unlisted_block_is_added_if_it_is_wanted_and_counts_as_damaged_if_it_is_corrupt() {
    let (files, _, _) = written(sample_series(5));
    let path = Path::new(DIR);
    let blocks = LocalBlocks::open(files.clone(), path, options()).unwrap();
    let [whole, corrupt] = [2, 3].map(|number| {
        write_block(files.clone(), path, spec(number), sample_series(8)).unwrap().unwrap().ulid
    });
    flip(files.as_ref(), &blocks.path(corrupt).join(META_FILE), 0, 1);
    blocks.add_unlisted(|_| false).unwrap();
    assert_eq!(blocks.meta(whole), None);
    blocks.add_unlisted(|_| true).unwrap();
    assert!(blocks.meta(whole).is_some());
    assert_eq!(Vec::from_iter(blocks.damaged().into_iter().map(|(ulid, _)| ulid)), [corrupt]);
}

#[test]
fn an_empty_directory_or_a_file_with_the_name_of_a_block_is_no_damage() {
    let (files, _, _) = written(sample_series(5));
    let blocks = LocalBlocks::open(files.clone(), Path::new(DIR), options()).unwrap();
    files.create_dir_durable(&blocks.path(spec(2).ulid)).unwrap();
    files.write_atomic(&blocks.path(spec(3).ulid), b"a note").unwrap();
    blocks.add_unlisted(|_| true).unwrap();
    assert_eq!(blocks.damaged(), []);
}

#[test]
fn a_read_error_does_not_make_the_owner_of_a_set_aside_block_unknown() {
    let (files, _, meta) = written(sample_series(5));
    let tenant = meta.tenant(&options().tenant_label, None).unwrap();
    let faulty = Arc::new(FaultyFiles::new(files.clone()));
    let blocks = LocalBlocks::open(faulty.clone(), Path::new(DIR), options()).unwrap();
    blocks.set_aside(meta.ulid).unwrap();
    faulty.faults().fail_all(Operation::Read, std::io::ErrorKind::Other, |_| true);
    blocks.delete_tenant(&tenant).expect_err("the block may be the tenant's");
    faulty.faults().heal();
    blocks.delete_tenant(&tenant).unwrap();
    assert_eq!(files.list(Path::new(DIR)).unwrap(), []);
}

#[test]
fn directories_of_another_user_stop_neither_the_start_nor_the_deletion_of_a_tenant() {
    let (files, _, meta) = written(sample_series(5));
    let path = Path::new(DIR);
    for suffix in [DELETION_SUFFIX, ".damaged"] {
        let dir = path.join(format!("{}{suffix}", spec(2).ulid));
        files.create_dir_durable(&dir).unwrap();
        files.write_atomic(&dir.join(META_FILE), b"{}").unwrap();
    }
    let faulty = Arc::new(FaultyFiles::new(files.clone()));
    let is_foreign = |path: &Path| path.to_string_lossy().contains(&spec(2).ulid.to_string());
    for operation in [Operation::Read, Operation::Look, Operation::Remove] {
        faulty.faults().fail_all(operation, std::io::ErrorKind::PermissionDenied, is_foreign);
    }
    let blocks = LocalBlocks::open(faulty, path, options()).unwrap();
    blocks.delete_tenant(&meta.tenant(&options().tenant_label, None).unwrap()).unwrap();
    assert_eq!((blocks.list().len(), files.list(path).unwrap().len()), (0, 2));
}

#[test]
fn leftovers_are_removed_unless_they_are_in_use() {
    let (files, _, meta) = written(sample_series(5));
    let path = Path::new(DIR);
    let blocks = LocalBlocks::open(files.clone(), path, options()).unwrap();
    let names = [(2, CREATION_SUFFIX), (3, CREATION_SUFFIX), (4, DELETION_SUFFIX)]
        .map(|(number, suffix)| format!("{}{suffix}", spec(number).ulid));
    names.iter().for_each(|name| files.create_dir_durable(&path.join(name)).unwrap());
    blocks.remove_leftovers(|ulid| ulid == spec(2).ulid).unwrap();
    let left = Vec::from_iter(files.list(path).unwrap().into_iter().map(|entry| entry.name));
    assert_eq!(left, [meta.ulid.to_string(), names[0].clone()]);
}

#[test]
fn a_damaged_block_lacks_only_where_it_belongs() {
    let (files, dir, meta) = written(sample_series(5));
    let path = Path::new(DIR);
    write_block(files.clone(), path, spec(2), sample_series(8)).unwrap().unwrap();
    let blocks = LocalBlocks::open(files.clone(), path, options()).unwrap();
    let all = everything(vec![]);
    flip(files.as_ref(), &dir.join("chunks/000001"), 100, 1);
    assert!(blocks.damaged_for(&all).is_empty());
    let got = blocks.select(&all).unwrap();
    assert_eq!((got.len(), got.iter().map(|s| s.chunks.len()).sum::<usize>()), (8, 24));
    let damaged = blocks.damaged_for(&all);
    assert!(damaged.len() == 1 && damaged[0].0 == meta.ulid, "{damaged:?}");
    assert!(damaged[0].1.contains("chunks/000001"), "{damaged:?}");
    let other = Selection { tenants: vec![Matcher::equal("tenant_id", "b")], ..all.clone() };
    assert!(blocks.damaged_for(&other).is_empty());
    let before = Selection { end_ms: meta.min_time - 1, ..all.clone() };
    assert!(blocks.damaged_for(&before).is_empty());
    let behind = Selection { start_ms: meta.max_time, ..all.clone() };
    assert!(blocks.damaged_for(&behind).is_empty());
    files.remove_file(&dir.join("index")).unwrap();
    let blocks = LocalBlocks::open(files.clone(), path, options()).unwrap();
    assert_eq!(blocks.label_values("instance", &all).unwrap().len(), 8);
    assert_eq!(blocks.damaged_for(&all).len(), 1, "a file that is gone is damage too");
    blocks.delete(meta.ulid).unwrap();
    assert!(blocks.damaged().is_empty());
}

#[test]
fn metas_of_other_blocks_are_refused() {
    let (files, dir, meta) = written(sample_series(2));
    let other = Path::new(DIR).join(Ulid::from_parts(1, 1).to_string());
    files.rename(&dir, &other).unwrap();
    let error = read_all(files.as_ref(), &other).unwrap_err().to_string();
    assert!(error.contains(&meta.ulid.to_string()), "{error}");
}

#[test]
fn blocks_can_leave_a_full_disk() {
    let files = MemoryFiles::default();
    let blocks = LocalBlocks::open(Arc::new(files.clone()), Path::new(DIR), options()).unwrap();
    blocks.keep_since(1_700_000_000_000).unwrap();
    files.set_capacity_bytes(Some(0));
    blocks.keep_since(1_700_000_000_001).unwrap();
    assert_eq!(blocks.kept_since_ms(), 1_700_000_000_001);
}

#[test]
fn blocks_that_come_or_go_are_logged_as_changes() {
    let (files, _, old) = written(sample_series(2));
    let blocks = LocalBlocks::open(files.clone(), Path::new(DIR), options()).unwrap();
    let new = write_block(files, Path::new(DIR), spec(2), sample_series(2)).unwrap().unwrap();
    let mut token = None;
    let mut changed_ms = || {
        let changed = blocks.changes_since(token, &everything(vec![])).unwrap();
        token = Some(changed.token);
        changed.first_ms
    };
    changed_ms();
    blocks.add(new.ulid).unwrap();
    assert_eq!(changed_ms(), Some(new.min_time));
    assert_eq!(changed_ms(), None);
    blocks.delete(old.ulid).unwrap();
    assert_eq!(changed_ms(), Some(old.min_time));
    blocks.keep_since(new.max_time).unwrap();
    assert_eq!(changed_ms(), Some(i64::MIN));
}

#[test]
fn a_damaged_note_claims_nothing() {
    let (files, _, _) = written(sample_series(2));
    let open = || LocalBlocks::open(files.clone(), Path::new(DIR), options()).unwrap();
    assert_eq!(open().kept_since_ms(), i64::MAX);
    open().keep_since(1_700_000_000_000).unwrap();
    open().keep_since(5).unwrap();
    assert_eq!(open().kept_since_ms(), 1_700_000_000_000, "it never goes back");
    flip(files.as_ref(), &Path::new(DIR).join("kept-since"), 3, 1);
    assert_eq!(open().kept_since_ms(), i64::MAX);
}
