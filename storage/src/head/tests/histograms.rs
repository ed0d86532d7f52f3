//! Native histograms beside floats: compared with a map through replays, checkpoints and cuts.

use std::collections::BTreeMap;

use proto::histogram::FlatHistogram;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::chunk::{Value, for_each_sample, merge_chunks};
use crate::series::Chunk;

type Model = BTreeMap<(u128, i64), Value>;

fn histogram(count: u32) -> FlatHistogram {
    let positive = (0..count.min(5) as i32).map(|index| (index * 2, f64::from(count))).collect();
    let total = f64::from(count * count.min(5));
    FlatHistogram { count: total, sum: 0.5, positive, ..FlatHistogram::default() }
}

fn histograms(id: u128, samples: &[(i64, u32)]) -> SampleBatch {
    let mut batch = batch("a", &[(id, &[])]);
    samples.iter().for_each(|(t, count)| batch.histograms.push(0, *t, &histogram(*count)));
    batch
}

fn add(found: &mut Model, id: u128, t: i64, value: Value) {
    if found.get(&(id, t)).is_none_or(|kept| kept.cmp_copies(&value).is_lt()) {
        found.insert((id, t), value);
    }
}

fn add_chunks(found: &mut Model, id: u128, chunks: Vec<Chunk>) {
    for chunk in merge_chunks(chunks).unwrap() {
        for_each_sample(&chunk, |t, value| add(found, id, t, value)).unwrap();
    }
}

#[test]
fn duplicates_are_counted_and_conflicts_reported_also_with_floats() {
    let head = open(&MemoryFiles::default());
    let out = head.append(0, &histograms(0, &[(2, 2), (1, 1), (2, 2), (3, 3)])).unwrap();
    assert_eq!((out.stored, out.duplicates, out.conflicts), (3, 1, vec![]));
    let out = head.append(0, &histograms(0, &[(1, 1), (2, 1), (3, 9)])).unwrap();
    assert_eq!((out.stored, out.duplicates, out.conflicts), (1, 1, vec![(0, 2), (0, 3)]));
    let out = head.append(0, &batch("a", &[(0, &[(3, 1.0), (4, 1.0)])])).unwrap();
    assert_eq!(out.conflicts, [(0, 3)]);
    assert_eq!(head.append(0, &histograms(0, &[(4, 9)])).unwrap().conflicts, [(0, 4)]);
    assert_eq!(head.append(0, &without_labels(histograms(4, &[(1, 1)]))).unwrap().unknown, [0]);
}

fn random_batch(rng: &mut StdRng, now_ms: i64, model: &mut Model) -> SampleBatch {
    let mut batch = SampleBatch::new(tenant("a"), Epoch(1));
    for index in 0..rng.random_range(1..4) {
        let id = rng.random_range(0..3) * 4;
        batch.push_series(SeriesId(id));
        batch.labels.push((index as u32, labels(id)));
        for step in 0..rng.random_range(1..40) {
            let t = now_ms + step - if rng.random_bool(0.3) { rng.random_range(0..999) } else { 0 };
            if rng.random_bool(0.05) {
                batch.push_sample(t, 1.0);
                add(model, id, t, Value::Float(1.0));
                continue;
            }
            let count = if rng.random_bool(0.05) { 1 } else { (t + 999) as u32 / 200 };
            batch.histograms.push(index, t, &histogram(count));
            add(model, id, t, Value::Histogram(Arc::new(histogram(count).to_float())));
        }
    }
    batch
}

#[test]
fn head_and_cuts_together_have_what_was_sent() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let files = MemoryFiles::default();
        let mut head = open(&files);
        let mut model = Model::new();
        let mut found = Model::new();
        for round in 0..80 {
            head.append(0, &random_batch(&mut rng, round * 300, &mut model)).unwrap();
            commit(&head);
            match rng.random_range(0..16) {
                0 => checkpoint(&head),
                // The next replay meets this checkpoint with all its series known.
                1 => drop(drive(&head, head.checkpoint()).unwrap()),
                2 => {
                    drop(head);
                    head = open(&files);
                }
                3 => cut_oldest(&head, &mut found),
                4..8 => head.spill().unwrap(),
                _ => {}
            }
        }
        for series in head.select(&everything()).unwrap() {
            add_chunks(&mut found, series.id.0, series.chunks);
        }
        assert!(found.keys().eq(model.keys()), "seed {seed}");
        let mut both = found.values().zip(model.values());
        assert!(both.all(|(a, b)| a.cmp_copies(b).is_eq()), "seed {seed}");

        while !head.parts().is_empty() {
            cut_oldest(&head, &mut found);
        }
        assert_eq!(head.stats().series(), 0, "seed {seed}");
        assert_eq!(head.partition(0).lock().histograms.held_bytes(), 0, "seed {seed}");
    }
}

fn cut_oldest(head: &Head, blocks: &mut Model) {
    let id = head.parts()[0].id;
    head.close_part(id).unwrap();
    commit(head);
    for series in head.cut(id, &tenant("a")).unwrap().map(Result::unwrap) {
        add_chunks(blocks, series.id.0, series.chunks);
    }
    head.drop_part(id).unwrap();
}
