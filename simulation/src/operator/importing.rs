//! The history of last week: imports, and blocks of Thanos.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::executor::block_on;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use proto::TenantName;
use storage::block::{BlockMeta, BlockSpec, META_FILE, write_block};
use storage::import::{Importer, Target};
use storage::objstore::Bucket;
use ulid::Ulid;

use super::checking::DAY_MS;
use super::model::{Adoption, Fate, Owner, PAIR, Sample, Scrape};
use super::site::SETTLED_MS;
use super::writing::SERIES;
use super::{Result, Run, TENANTS, migrating};
use crate::error::SimulationError;
use crate::takeover;
use crate::world::clock::EPOCH_MS;

/// The age of each of an owner's blocks in days. The first two are merged.
const AGES: [i64; 4] = [5, 5, 7, 8];
/// The minutes of a series' samples. Some share a window of each resolution, and some do not.
/// One is in the middle, where an import probes VictoriaMetrics.
const MINUTES: [i64; 4] = [0, 1, 33, 65];

/// A block of Prometheus with the series of its own user. The second one is from an HA pair.
pub(super) struct OldBlock {
    pub files: Arc<dyn Files>,
    pub meta: BlockMeta,
    pub samples: Vec<Sample>,
}

impl OldBlock {
    pub(super) fn new(owner: Owner, number: usize) -> OldBlock {
        let (user, labels) = match owner {
            Owner::Tenant(tenant) => (format!("import-{tenant}{number}"), BTreeMap::new()),
            Owner::Thanos(env) => {
                (format!("thanos-{env}{number}"), [("env".to_owned(), env.to_owned())].into())
            }
        };
        let time_ms = EPOCH_MS - AGES[number] * DAY_MS + DAY_MS / 2 + 1_000 * number as i64;
        let mut samples = Vec::new();
        let mut series = Vec::new();
        for server in if number == 1 { PAIR } else { &[None] } {
            for at in 0..SERIES {
                let scrapes =
                    MINUTES.map(|it| Scrape::new(&user, at, *server, time_ms + it * 60_000));
                let points = scrapes.iter().map(|it| (it.time_ms, it.value()));
                let chunk = storage::chunk::encode(points).expect("a chunk has room");
                series.push((scrapes[0].labels(None), Vec::from_iter(chunk)));
                samples.extend(scrapes.map(|scrape| Sample { owner, scrape }));
            }
        }
        let hash = xxhash_rust::xxh3::xxh3_64(user.as_bytes());
        let ulid = Ulid::from_parts(time_ms.unsigned_abs(), hash.into());
        let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let written = write_block(files.clone(), Path::new("/"), spec, series);
        let meta = written.expect("the disk has room").expect("it has samples");
        OldBlock { files, meta, samples }
    }

    /// Its files by their paths in a bucket.
    pub(super) fn objects(&self) -> BTreeMap<String, Bytes> {
        BTreeMap::from(["chunks/000001", "index", META_FILE].map(|name| {
            let path = format!("{}/{name}", self.meta.ulid);
            let bytes = self.files.read(&Path::new("/").join(&path)).expect("it was written");
            (path, bytes.into())
        }))
    }
}

pub fn target_of(tenant: &str) -> Target {
    Target {
        tenant: TenantName::new(tenant).expect("a valid name"),
        tenant_label: "tenant_id".to_owned(),
        labels: BTreeMap::new(),
        without: Vec::new(),
    }
}

impl Run {
    pub(super) fn upload_as_thanos(&mut self) {
        for env in TENANTS {
            for number in 0..2 {
                let block = OldBlock::new(Owner::Thanos(env), number);
                for (path, bytes) in block.objects() {
                    self.site.store.write_seen(&path, bytes.into());
                }
                block.samples.into_iter().for_each(|it| self.model.add(it, Fate::InBucket));
            }
        }
    }

    pub(super) fn import(&mut self) -> Result<()> {
        let tenant = self.random.pick(TENANTS);
        self.import_for(tenant)
    }

    /// `granary import`. Each tenant's blocks are always the same, and come from three systems.
    pub(super) fn import_for(&mut self, tenant: &'static str) -> Result<()> {
        self.note(format!("import for {tenant}"));
        let bucket = Bucket::from_store(self.site.store.truth(), "the bucket");
        let target = target_of(tenant);
        for number in 0..AGES.len() {
            let block = OldBlock::new(Owner::Tenant(tenant), number);
            let imported = block_on(async {
                let report = &mut |_: storage::import::Progress<'_>| ();
                let files = block.files.clone();
                let opened =
                    Importer::open(&bucket, files, target.clone(), takeover::wall_clock_ms, report);
                let mut importer = opened.await?;
                match number {
                    2 => migrating::from_mimir(&mut importer, &block).await,
                    3 => migrating::from_victoriametrics(&mut importer, &block).await,
                    _ => importer.directory(Path::new("/")).await,
                }
            });
            imported.map_err(|source| SimulationError::Refused { operation: "import", source })?;
            for sample in block.samples {
                self.model.add(sample, Fate::InBucket);
            }
        }
        self.list_bucket()
    }

    /// Waits until all nodes know what was put into the bucket.
    pub(super) fn list_bucket(&mut self) -> Result<()> {
        self.site.command("/api/v1/granary/bucket/compact")?;
        self.site.pass(SETTLED_MS)
    }

    pub(super) fn adopt(&mut self) -> Result<()> {
        let named = Adoption::Named(self.random.pick(TENANTS));
        let adoption =
            self.random.weighted([(5, named), (2, Adoption::ByEnv), (1, Adoption::None)]);
        let path = match adoption {
            Adoption::None => "/api/v1/granary/bucket/release".to_owned(),
            Adoption::Named(tenant) => format!("/api/v1/granary/bucket/adopt?tenant={tenant}"),
            Adoption::ByEnv => "/api/v1/granary/bucket/adopt?tenant_label=env".to_owned(),
        };
        let is_done = self.site.try_command(&path)?.is_success();
        self.note(format!("{adoption:?}: {is_done}"));
        if is_done {
            self.model.adoption = adoption;
        }
        self.site.pass(SETTLED_MS)?;
        // A block that has vanished while it had no tenant is missed only now.
        let mut unsure = self.model.samples.iter().filter(|(_, fate)| **fate == Fate::Unsure);
        if unsure.any(|(sample, _)| matches!(sample.owner, Owner::Thanos(_))) {
            self.accept_loss()?;
        }
        if self.sometimes(60, "own") {
            self.own()?;
        }
        Ok(())
    }

    pub(super) fn own(&mut self) -> Result<()> {
        self.site.command("/api/v1/granary/bucket/own")?;
        self.site.pass(2 * SETTLED_MS)
    }
}
