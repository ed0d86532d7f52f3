//! Mimir and VictoriaMetrics as sources of `granary import`, with their faults.

use std::cell::Cell;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use serde_json::json;
use storage::StorageError;
use storage::block::META_FILE;
use storage::import::{ExportOptions, Exporter, Importer, Writer, folders};
use storage::objstore::Bucket;
use ulid::Ulid;

use super::importing::OldBlock;
use super::model::{Owner, Sample, Scrape};

const SCRATCH: &str = "/scratch";

/// The bucket has three copies of the block, one of them damaged, and a block that is marked for
/// deletion. The model does not know the samples of that one, so no query may return them.
pub(super) async fn from_mimir(
    importer: &mut Importer<'_>,
    block: &OldBlock,
) -> Result<(), StorageError> {
    let store = Arc::new(InMemory::new());
    let marked = OldBlock::new(Owner::Thanos("marked"), 2);
    for (number, block) in (0..).zip([block, block, block, &marked]) {
        let mut meta = block.meta.clone();
        meta.ulid = Ulid(block.meta.ulid.0 + number);
        meta.thanos = None;
        meta.compaction.sources = vec![meta.ulid.to_string()];
        let mut files = Vec::from(["chunks/000001", "index"].map(|name| {
            let bytes = block.files.read(Path::new(&format!("/{}/{name}", block.meta.ulid)));
            (name, bytes.expect("it was written"))
        }));
        files.push((META_FILE, meta.to_json()));
        match number {
            0 => files[0].1.truncate(12),
            3 => files.push(("deletion-mark.json", Vec::new())),
            _ => {}
        }
        for (name, bytes) in files {
            let put = store.put(&format!("old/{}/{name}", meta.ulid).into(), bytes.into()).await;
            put.expect("a store in memory never fails");
        }
    }
    let source = Bucket::from_store(store, "Mimir's bucket");
    let folder = &folders(&source).await?[0];
    importer.folder(&source, folder, Writer::Mimir, 0..i64::MAX, Path::new(SCRATCH)).await
}

struct Server<'s> {
    samples: &'s [Sample],
    requests: Cell<usize>,
}

impl Exporter for Server<'_> {
    fn name(&self) -> &str {
        "VictoriaMetrics"
    }

    /// Each run probes first. Its export breaks off after series that must not show: in the first
    /// run with an error, and in the second without one, as behind a proxy.
    fn export(&self, _: Range<i64>) -> LocalBoxStream<'_, Result<Bytes, String>> {
        let request = self.requests.replace(self.requests.get() + 1);
        let breaks = [1, 3].contains(&request);
        let all = self.samples.chunk_by(|one, next| one.scrape.series == next.scrape.series);
        let lines = all.map(move |samples| {
            let Scrape { user, series, .. } = &samples[0].scrape;
            let (times, values): (Vec<_>, Vec<_>) =
                samples.iter().map(|it| (it.scrape.time_ms, it.scrape.value())).unzip();
            let user = if breaks { "half" } else { user };
            let metric = json!({"__name__": "m", "series": series.to_string(), "user": user});
            let line = json!({"metric": metric, "values": values, "timestamps": times});
            Ok(Bytes::from(format!("{line}\n")))
        });
        let error = (request == 1).then(|| Err("connection reset".to_owned()));
        stream::iter(lines.chain(error)).boxed_local()
    }
}

/// Runs three times, because two exports break off. Each series becomes a block.
pub(super) async fn from_victoriametrics(
    importer: &mut Importer<'_>,
    block: &OldBlock,
) -> Result<(), StorageError> {
    let server = Server { samples: &block.samples, requests: Cell::new(0) };
    let times = block.meta.min_time..block.meta.max_time;
    let mut options = ExportOptions::new(times, Path::new(SCRATCH));
    options.block_bytes = 1;
    match importer.export(&server, &options).await {
        Ok(()) => Ok(()),
        Err(_) => {
            let removed = block.files.remove_dir_all(Path::new(SCRATCH));
            removed.map_err(|error| StorageError::io("empty the scratch folder", error))?;
            importer.export(&server, &options).await?;
            importer.export(&server, &options).await
        }
    }
}
