//! Reads the blocks in the bucket and on the disks. A query cannot show that a sample is gone,
//! because it also leaves out hidden ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use storage::block::{BlockMeta, META_FILE, ReadOptions};
use storage::chunk::{Aggregates, ENCODING_AGGREGATES};
use storage::series::SeriesChunks;

use super::model::{Fate, Model, Sample};
use super::site::Site;
use crate::Violation;
use crate::invariants::i09_bucket_whole::{everything, has_packed_chunk, open_block};
use crate::invariants::i24_downsampling::decode;

type Files = BTreeMap<String, Bytes>;

impl Site {
    /// All files in the bucket and on the disks, except those of the cluster's state.
    pub fn stored_files(&self) -> Files {
        let mut files = self.store.objects(None);
        for host in &self.nodes {
            for (path, _) in host.disk.durable().all_files() {
                let bytes = host.disk.content(&path).unwrap_or_default();
                files.insert(format!("{}:{}", host.name, path.display()), bytes.into());
            }
        }
        files.retain(|path, _| !path.ends_with("/backup.json") && !path.contains("/data/cluster/"));
        files
    }
}

/// Checks that no block has a sample that `is_gone`, and that blocks have those that must stay.
pub fn judge_blocks(
    files: &Files,
    model: &Model,
    is_gone: impl Fn(&Sample, Fate) -> bool,
) -> Result<(), Violation> {
    let values = values_in(files)?;
    for (sample, fate) in &model.samples {
        match values.get(&sample.scrape.value().to_bits()) {
            Some(block) if is_gone(sample, *fate) => {
                return Err(Violation::new("I41", format!("block {block} still has {sample:?}")));
            }
            None if *fate == Fate::InBucket && !model.is_hidden(sample) => {
                return Err(Violation::new("I37", format!("no block has {sample:?}")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// A block for the bits of each value. A downsampled window shows its minimum and maximum.
fn values_in(files: &Files) -> Result<BTreeMap<u64, &str>, Violation> {
    let mut values = BTreeMap::new();
    for block in files.keys().filter_map(|path| path.strip_suffix("/meta.json")) {
        let series = series_of(files, block).unwrap_or_default();
        // The paths on a disk begin with their host.
        if !block.contains(':') && has_packed_chunk(&series) {
            return Err(Violation::new("I9", format!("block {block} of the bucket is packed")));
        }
        for chunk in series.into_iter().flat_map(|it| it.chunks) {
            let mut views = [Some(chunk.view()), None];
            if chunk.encoding == ENCODING_AGGREGATES {
                let all = Aggregates::of(chunk.view()).expect("a whole chunk");
                views = [all.min, all.max];
            }
            let samples = views.into_iter().flatten().flat_map(decode);
            values.extend(samples.map(|(_, value)| (value.to_bits(), block)));
        }
    }
    Ok(values)
}

/// `None` for a block that is half written or half removed.
fn series_of(files: &Files, block: &str) -> Option<Vec<SeriesChunks>> {
    let mut meta = BlockMeta::parse(META_FILE, &files[&format!("{block}/{META_FILE}")]).ok()?;
    // Blocks of Thanos name no tenant.
    let options = ReadOptions { tenant_label: "tenant_id".to_owned(), ..ReadOptions::default() };
    meta.thanos.as_mut()?.labels.insert(options.tenant_label.clone(), "any".to_owned());
    open_block(files, block, &meta, &options).ok()?.select(&everything()).ok()
}

#[cfg(test)]
mod tests {
    use super::super::importing::OldBlock;
    use super::super::model::Owner;
    use super::*;

    #[test]
    fn one_sample_too_many_or_too_few_is_found() {
        let [stored, absent] = [0, 1].map(|number| OldBlock::new(Owner::Thanos("a"), number));
        for (block, fate, invariant) in [
            (&stored, Fate::InBucket, None),
            (&stored, Fate::Expired, Some("I41")),
            (&absent, Fate::InBucket, Some("I37")),
            (&absent, Fate::Expired, None),
        ] {
            let samples = [(block.samples[1].clone(), fate)].into();
            let model = Model { samples, ..Model::default() };
            let judged = judge_blocks(&stored.objects(), &model, |_, fate| fate == Fate::Expired);
            assert_eq!(judged.err().map(|it| it.invariant), invariant, "{fate:?}");
        }
    }
}
