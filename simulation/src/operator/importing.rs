//! The history of last week: imports, blocks of Thanos, and their retention.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::executor::block_on;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use proto::{Labels, TenantName};
use storage::block::{BlockMeta, BlockSpec, META_FILE, write_block};
use storage::import::{Importer, Target};
use storage::objstore::Bucket;
use ulid::Ulid;

use super::checking::DAY_MS;
use super::model::{Adoption, Fate, Owner, Sample};
use super::site::{DELAY_MS, SETTLED_MS, Site};
use super::writing::SERIES;
use super::{Result, Run, TENANTS, migrating};
use crate::error::SimulationError;
use crate::takeover;
use crate::world::clock::EPOCH_MS;

/// The age of each of an owner's blocks in days. The first two are merged.
const AGES: [i64; 4] = [5, 5, 7, 8];
/// All of the history is older.
const SHORT_RETENTION: Duration = Duration::from_secs(2 * 86_400);

/// A block of Prometheus with one sample of each series of its own user.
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
        let samples =
            (0..SERIES).map(|series| Sample { owner, user: user.clone(), series, time_ms });
        let series = (0..SERIES).map(|series| {
            let pairs = [("__name__", "m"), ("series", &series.to_string()), ("user", &user)];
            let chunk = storage::chunk::encode([(time_ms, 1.0)]).expect("a chunk has room");
            (Labels::from_pairs(pairs).expect("valid labels"), Vec::from_iter(chunk))
        });
        let hash = xxhash_rust::xxh3::xxh3_64(user.as_bytes());
        let ulid = Ulid::from_parts(time_ms.unsigned_abs(), hash.into());
        let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let written = write_block(files.clone(), Path::new("/"), spec, series);
        let meta = written.expect("the disk has room").expect("it has samples");
        OldBlock { files, meta, samples: samples.collect() }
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

fn is_anything_expired(site: &Site) -> bool {
    let mut marks = site.store.objects(None).into_iter();
    marks.any(|(path, bytes)| path.ends_with("deletion-mark.json") && is_expiry(&bytes))
}

pub fn is_expiry(mark: &[u8]) -> bool {
    String::from_utf8_lossy(mark).contains("granary: expired")
}

impl Run {
    pub(super) fn upload_as_thanos(&mut self) {
        for env in TENANTS {
            for number in 0..2 {
                let OldBlock { files, meta, samples } = OldBlock::new(Owner::Thanos(env), number);
                for name in ["chunks/000001", "index", META_FILE] {
                    let path = format!("{}/{name}", meta.ulid);
                    let bytes = files.read(&Path::new("/").join(&path)).expect("it was written");
                    self.site.store.write_seen(&path, bytes);
                }
                self.model.samples.extend(samples.into_iter().map(|it| (it, Fate::InBucket)));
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
                self.model.samples.entry(sample).or_insert(Fate::InBucket);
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
        if self.sometimes(60, "own") {
            self.own()?;
        }
        Ok(())
    }

    pub(super) fn own(&mut self) -> Result<()> {
        self.site.command("/api/v1/granary/bucket/own")?;
        self.site.pass(2 * SETTLED_MS)
    }

    /// A retention that is too short is taken back within the delete delay. Nothing is lost.
    pub(super) fn mistype_retention(&mut self) -> Result<()> {
        self.restart_with(Some(SHORT_RETENTION))?;
        self.site.pass(12_000)?;
        if self.sometimes(40, "all nodes are down for the delay") {
            let disks = self.site.stop_all();
            self.site.pass(DELAY_MS)?;
            self.site.start_all(&disks);
            self.site.wait_until_ready()?;
        }
        self.end_short_retention()
    }

    pub(super) fn expire(&mut self) -> Result<()> {
        let old = self.model.samples.iter_mut().filter(|(sample, _)| sample.time_ms < EPOCH_MS);
        for (sample, fate) in old {
            let is_owned = self.site.state().settings.owns_foreign;
            if is_owned || matches!(sample.owner, Owner::Tenant(_)) {
                *fate = Fate::Unsure;
            }
        }
        self.restart_with(Some(SHORT_RETENTION))?;
        self.site.pass(DELAY_MS + 25_000)?;
        self.end_short_retention()
    }

    fn end_short_retention(&mut self) -> Result<()> {
        self.restart_with(None)?;
        self.site.wait_for("blocks stay expired", |site| !is_anything_expired(site))?;
        self.site.pass(SETTLED_MS)
    }

    fn restart_with(&mut self, retention: Option<Duration>) -> Result<()> {
        self.site.nodes.iter().for_each(|host| host.set_retention(retention));
        let disks = self.site.stop_all();
        self.site.start_all(&disks);
        self.site.wait_until_ready()
    }
}
