//! Packed blocks, and the comparison of a result with its inputs.

use proto::Matcher;
use proto::tombstones::Tombstone;

use super::*;
use crate::chunk::Packing;
use crate::merge::disk::{DiskJob, merge_on_disk};
use crate::merge::packing::{StandardCopy, plan_packing};

fn tombstone(name: &str, start_ms: i64, end_ms: i64) -> Tombstone {
    Tombstone::new("d", vec![Matcher::equal("__name__", name)], start_ms, end_ms)
}

fn merge_of<'a>(job: &'a MergeJob, input: &BlockMeta, tombstones: &'a [Tombstone]) -> Merge<'a> {
    let metas = vec![input.clone()];
    Merge {
        job,
        treatment: treatment(job, &metas).unwrap(),
        metas,
        erasing: Erasing { tombstones, options: None },
        memory_bytes: 1 << 20,
        segment_bytes_max: SEGMENT_BYTES_MAX,
    }
}

#[tokio::test]
async fn a_job_that_erases_too_much_or_too_little_is_refused() {
    let fixture = Fixture::new();
    let raw = fixture.add(1, one_series((0..100).map(|n| (n * 60_000, n as f64)))).await;
    let coarse = merge(&job([1], 2, FIVE_MINUTES_MS), &fixture.place).await.unwrap();
    let location = Location::Bucket(&fixture.place.store);
    let wanted = [tombstone("up", 0, 900_000)];
    for (number, input) in [(1, raw), (2, coarse)] {
        let job = job([number], RESULT, input.resolution_ms());
        for (name, end_ms, is_right) in [
            ("up", 900_000, true),
            ("up", 1_800_000, false),
            ("up", i64::MAX, false),
            ("down", 900_000, false),
        ] {
            let applied = [tombstone(name, 0, end_ms)];
            let found = merge_of(&job, &input, &applied).find(&input, location).await.unwrap();
            let mut staging = Staging::new(&fixture.place, job.ulid);
            let merge = merge_of(&job, &input, &wanted);
            let failure = merge.write(&mut staging, vec![found], &[location]).await.err();
            assert_eq!(failure.is_none(), is_right, "{applied:?}: {failure:?}");
            assert!(
                failure.is_none_or(|it| it.input.is_none() && it.to_string().contains("differs"))
            );
        }
    }
}

#[tokio::test]
async fn one_other_bit_time_or_label_is_refused() {
    let fixture = Fixture::new();
    let given = [(1, 0.0), (2, f64::NAN)];
    let input = fixture.add(1, one_series(given)).await;
    let job = job([1], RESULT, 0);
    let location = Location::Bucket(&fixture.place.store);
    let wrong = [
        one_series([(1, -0.0), given[1]]),
        one_series([given[0], (2, f64::from_bits(STALE_NAN_BITS))]),
        one_series([given[0], (3, f64::NAN)]),
        one_series([given[0], given[1], (3, 0.0)]),
        vec![(Labels::from_pairs([("__name__", "uq")]).unwrap(), vec![chunk(given)])],
    ];
    for (number, series) in (2..).zip(wrong) {
        let result = fixture.add(number, series).await;
        let compared = merge_of(&job, &input, &[]).compare(&[location], &result, location).await;
        assert!(compared.unwrap_err().to_string().contains("differs"), "{number}");
    }
}

async fn pack(fixture: &Fixture, inputs: &[Arc<BlockMeta>], number: u128) -> Arc<BlockMeta> {
    let deleted = [tombstone("up", 500, 599)];
    let disk = fixture.disk.clone();
    let dir = Path::new(BLOCKS);
    let staged = merge_on_disk(disk, dir, inputs, ulid(number), 1 << 20, &deleted, Packing::Always);
    Arc::new(staged.await.unwrap().publish().unwrap())
}

#[tokio::test]
async fn a_packed_block_reaches_the_bucket_only_as_a_standard_copy() {
    let fixture = Fixture::new();
    let first = fixture.add_with_copy(1, one_series((0..900).map(|ms| (ms, 1.0)))).await;
    let late = fixture.add_with_copy(2, one_series((800..1_500).map(|ms| (ms, 2.0)))).await;
    let first = pack(&fixture, &[Arc::new(first)], 3).await;
    let packed = pack(&fixture, &[first, Arc::new(late)], 4).await;
    assert!(packed.is_packed() && packed.is_result());
    assert_eq!((packed.stats.num_chunks, packed.stats.num_float_samples), (2, 1_400));
    let dir = fixture.dir(4);
    assert!(upload(&*fixture.store, &*fixture.disk, &dir, 1 << 20).await.is_err());

    let before = fixture.disk.all_files();
    let copy = StandardCopy::write(fixture.disk.clone(), &dir, &packed, Path::new(BLOCKS));
    let copy = copy.await.unwrap();
    assert!(copy.meta().is_result() && copy.meta().compaction == packed.compaction);
    upload(&*fixture.store, &*fixture.disk, &copy.dir(), 1 << 20).await.unwrap();
    let kept = (0..500).chain(600..1_500).map(|ms| (ms, if ms < 800 { 1.0 } else { 2.0 }));
    let expected = samples(&one_series(kept));
    assert_eq!(samples(&fixture.read(copy.meta()).await), expected);
    drop(copy);
    assert_eq!(fixture.disk.all_files(), before);
    let merged = merge(&job([4], RESULT, 0), &fixture.place).await.unwrap();
    assert_eq!(samples(&fixture.read(&merged).await), expected);
}

#[tokio::test]
async fn a_merged_block_is_rewritten_once() {
    let fixture = Fixture::new();
    let cut = Arc::new(fixture.add_with_copy(1, sample_series(3)).await);
    let standard = Arc::new(merge(&job([1], 2, 0), &fixture.place).await.unwrap());
    let packed = pack(&fixture, std::slice::from_ref(&cut), 3).await;
    let all = [cut, standard, packed];
    let replace = DiskJob::Replace { result: ulid(3), replaced: vec![ulid(2)] };
    for (metas, packing, expected) in [
        (&all[..2], Packing::Off, vec![]),
        (&all[..2], Packing::IfSmaller, vec![DiskJob::Merge(all[1..2].to_vec())]),
        (&all[1..], Packing::IfSmaller, vec![replace]),
        (&all[2..], Packing::IfSmaller, vec![]),
        (&all[2..], Packing::Off, vec![DiskJob::Merge(all[2..].to_vec())]),
    ] {
        assert_eq!(plan_packing(metas, &[], packing, |_| true), expected);
        assert_eq!(plan_packing(metas, &expected, packing, |_| true), []);
        assert_eq!(plan_packing(metas, &[], packing, |_| false), []);
    }
}
