//! `granary rules backfill` for a chain of two rules over the history of last week.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::executor::block_on;
use hyper::Method;
use journal::files::memory::MemoryFiles;
use proto::Labels;
use ruler::backfill_client::{Backfill, Request, Surroundings};
use storage::Chunk;
use storage::import::{Importer, Progress};
use storage::objstore::Bucket;

use super::checking::{DAY_MS, HISTORY_END_MS, seconds};
use super::client::Call;
use super::importing::target_of;
use super::model::{Expected, Shown};
use super::site::Site;
use super::{Result, Run, TENANTS};
use crate::client::percent_encoded;
use crate::error::SimulationError;
use crate::host::HTTP_PORT;
use crate::world::store::BucketFault;
use crate::{Violation, takeover};

const INTERVAL_MS: i64 = DAY_MS / 2;
const START_MS: i64 = HISTORY_END_MS - 8 * DAY_MS;
const KILLED: &str = "the command is killed";

/// The command. Each of its requests goes to any node, as through a load balancer.
struct Command<'s> {
    site: &'s mut Site,
    tenant: &'static str,
    /// It is killed once it has stored so many blocks.
    blocks_max: usize,
    blocks: usize,
    /// What has ended the simulation meanwhile.
    fatal: Option<SimulationError>,
}

impl Surroundings for Command<'_> {
    fn ask(&mut self, request: &Request<'_>) -> std::result::Result<(u16, Vec<u8>), String> {
        if self.fatal.is_some() {
            return Ok((500, Vec::new()));
        }
        let pairs = request.parameters.iter();
        let query =
            Vec::from_iter(pairs.map(|(name, it)| format!("{name}={}", percent_encoded(it))));
        let head = hyper::Request::builder()
            .method(if request.is_post { Method::POST } else { Method::GET })
            .uri(format!("/api/v1/granary/{}?{}", request.path, query.join("&")));
        let host = self.site.any_node();
        match self.site.send(Call::new(&host, HTTP_PORT, head, Bytes::new())) {
            Ok(reply) if reply.status != 0 => Ok((reply.status, reply.body.into())),
            Ok(reply) => Err(reply.text()),
            Err(error) => Err(self.fatal.insert(error).to_string()),
        }
    }

    fn store(&mut self, series: BTreeMap<Labels, Vec<Chunk>>) -> std::result::Result<(), String> {
        let bucket = Bucket::from_store(self.site.store.truth(), "the bucket");
        let imported = block_on(async {
            let files = Arc::new(MemoryFiles::default());
            let report = &mut |_: Progress<'_>| ();
            let target = target_of(self.tenant);
            let opened = Importer::open(&bucket, files, target, takeover::wall_clock_ms, report);
            opened.await?.series(series, Path::new("/")).await
        });
        imported.map_err(|error| error.to_string())?;
        self.blocks += 1;
        if self.blocks < self.blocks_max { Ok(()) } else { Err(KILLED.to_owned()) }
    }

    fn pause(&mut self, length: Duration) {
        if let Err(error) = self.site.pass(length.as_millis() as i64) {
            self.fatal.get_or_insert(error);
        }
    }

    fn show(&mut self, _: f64, _: &str) {}
}

/// The series with a sample in the day before a time.
fn count_at(samples: &BTreeSet<Shown>, time_ms: i64) -> usize {
    let recent = samples.iter().filter(|it| (0..DAY_MS).contains(&(time_ms - it.scrape.time_ms)));
    BTreeSet::from_iter(recent.map(|it| (&it.scrape.user, it.scrape.series))).len()
}

impl Run {
    pub(super) fn backfill(&mut self) -> Result<()> {
        let tenant = self.random.pick(TENANTS);
        let name = format!("r{}", self.done.len());
        // The second rule has a result at each time, and a wrong one if it misses its input.
        let keys = format!(
            "interval: {INTERVAL_MS}ms, rules: [\
             {{record: {name}, expr: 'count(count_over_time(m[1d]))'}}, \
             {{record: '{name}:or0', expr: 'sum({name}) or vector(0)'}}]"
        );
        self.set_group(tenant, "fill", Some(&keys))?;
        if self.sometimes(60, KILLED) {
            let blocks_max = 1 + self.random.index(5);
            self.run_backfill(tenant, blocks_max)?;
        }
        if self.sometimes(40, "a node crashes") {
            self.site.crash_one_soon()?;
        }
        if self.sometimes(60, "beside a slow bucket") {
            self.site.store.fail(BucketFault::Slow, 20);
        }
        let blocks = self.run_backfill(tenant, usize::MAX)?;
        self.site.store.heal();
        if blocks.is_some() {
            self.check_results(tenant, &name)?;
            if self.run_backfill(tenant, usize::MAX)?.is_some_and(|blocks| blocks > 0) {
                return Err(Violation::new("I37", "a second backfill finds gaps").into());
            }
        }
        self.site.wait_until_ready()?;
        self.set_group(tenant, "fill", None)
    }

    /// Returns the number of stored blocks, if it came to its end.
    fn run_backfill(&mut self, tenant: &'static str, blocks_max: usize) -> Result<Option<usize>> {
        let parameters = vec![
            ("tenant", tenant.to_owned()),
            ("group", "fill".to_owned()),
            ("start", seconds(START_MS)),
            ("end", seconds(HISTORY_END_MS - 1)),
        ];
        let backfill = Backfill { parameters, ..Backfill::default() };
        let site = &mut self.site;
        let mut command = Command { site, tenant, blocks_max, blocks: 0, fatal: None };
        let ended = backfill.run(&mut command);
        command.fatal.map_or(Ok(()), Err)?;
        match ended {
            Ok(_) => Ok(Some(command.blocks)),
            // Other steps leave deletions pending, and only downsampled blocks of some days.
            Err(why)
                if [KILLED, "downsampled", "can be undone", "a retention rule"]
                    .iter()
                    .any(|it| why.contains(it)) =>
            {
                Ok(None)
            }
            Err(why) => Err(SimulationError::Stuck(format!("a backfill fails: {why}"))),
        }
    }

    fn check_results(&mut self, tenant: &'static str, name: &str) -> Result<()> {
        self.list_bucket()?;
        self.check_complete()?;
        let query = percent_encoded(&format!("{name}:or0[9d]"));
        let time = seconds(HISTORY_END_MS);
        let path = format!("/api/v1/query?tenant={tenant}&time={time}&query={query}");
        let data = self.site.command(&path)?.json()["data"].take();
        let points = data["result"][0]["values"].as_array().map_or(&[][..], Vec::as_slice);
        if points.len() as i64 != (HISTORY_END_MS - START_MS) / INTERVAL_MS {
            return Err(Violation::new("I37", format!("a backfill has left gaps: {data}")).into());
        }
        let Expected { needed, allowed } = self.model.expected(Some(tenant), 0..HISTORY_END_MS);
        for point in points {
            let time_ms = (point[0].as_f64().unwrap_or(0.0) * 1000.0) as i64;
            let found = point[1].as_str().and_then(|text| text.parse().ok()).unwrap_or(usize::MAX);
            let counts = count_at(&needed, time_ms)..=count_at(&allowed, time_ms);
            if !counts.contains(&found) {
                let invariant = if found < *counts.start() { "I37" } else { "I41" };
                let text = format!("a backfill has recorded {point} instead of {counts:?}");
                return Err(Violation::new(invariant, text).into());
            }
        }
        Ok(())
    }
}
