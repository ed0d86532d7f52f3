//! `granary import --replace` for the history of one user. The command may be killed at any step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cluster::state::REVISION_LABEL;
use futures::executor::block_on;
use journal::files::memory::MemoryFiles;
use storage::import::{Importer, Progress};
use storage::objstore::Bucket;

use super::checking::{DAY_MS, HISTORY_END_MS, seconds};
use super::importing::target_of;
use super::model::{Deletion, Fate, Owner, Sample, Scrape};
use super::writing::SERIES;
use super::{Result, Run};
use crate::client::percent_encoded;
use crate::error::SimulationError;
use crate::takeover;

const PATH: &str = "/api/v1/admin/tsdb/delete_series";

impl Run {
    /// The new samples have a user of their own, so that the model can tell them from the old ones.
    pub(super) fn correct(&mut self) -> Result<()> {
        let Some((tenant, user, day_ms)) = self.draw_wrong_history() else { return Ok(()) };
        let new_user = format!("fix-{}x", self.done.len());
        let selector = format!("{{user=~\"{user}|{new_user}\"}}");
        self.note(format!("{selector} of {tenant}"));
        let (start_ms, end_ms) = (day_ms, day_ms + DAY_MS - 1);
        let old = Deletion { tenant, user, series: None, start_ms, end_ms, selector };
        let begun = self.site.command(&format!(
            "{PATH}?tenant={tenant}&replace=true&match[]={}&start={}&end={}",
            percent_encoded(&old.selector),
            seconds(start_ms),
            seconds(end_ms),
        ))?;
        let revision = begun.json()["data"]["revision"].as_str().unwrap_or_default().to_owned();
        self.wait_for_backup()?;
        let selector = format!("{{{REVISION_LABEL}={revision:?}}}");
        let hidden = Deletion { user: new_user, selector, ..old.clone() };
        self.model.deletions.push(hidden.clone());
        for series in 0..SERIES {
            if self.sometimes(10, "killed") {
                return self.list_bucket();
            }
            self.upload_revision(&revision, &hidden, series)?;
        }
        let listed = self.site.command("/api/v1/granary/bucket/compact")?.json();
        self.check()?;
        if self.sometimes(15, "killed") {
            return self.list_bucket();
        }
        let has_crash = self.sometimes(30, "a node crashes");
        if has_crash {
            self.site.crash_one_soon()?;
        }
        let listed_ms = listed["since_ms"].as_i64().unwrap_or(self.site.now_ms());
        let finish = format!("{PATH}?tenant={tenant}&revision={revision}&listed_ms={listed_ms}");
        self.site.command(&finish)?;
        self.model.correct(old, hidden);
        self.check()?;
        self.site.wait_until_ready()?;
        self.wait_for_backup()?;
        if self.sometimes(30, "undone") {
            self.undo_some()?;
        }
        Ok(())
    }

    /// A tenant, an imported or corrected user, and the day of its samples.
    fn draw_wrong_history(&mut self) -> Option<(&'static str, String, i64)> {
        let model = &self.model;
        let all = model.samples.keys().filter_map(|sample| {
            let (Owner::Tenant(tenant), Scrape { user, time_ms, .. }) =
                (sample.owner, &sample.scrape)
            else {
                return None;
            };
            let is_wanted = *time_ms < HISTORY_END_MS && !model.is_deleted(sample);
            is_wanted.then(|| (tenant, user.clone(), time_ms - time_ms % DAY_MS))
        });
        let all = Vec::from_iter(BTreeSet::from_iter(all));
        all.get(self.details.index(all.len())).cloned()
    }

    fn upload_revision(&mut self, revision: &str, of: &Deletion, series: usize) -> Result<()> {
        let times = [0, 1, 65].map(|minute| of.start_ms + DAY_MS / 2 + minute * 60_000);
        let scrapes = times.map(|time_ms| Scrape::new(&of.user, series, None, time_ms));
        let chunk = storage::chunk::encode(scrapes.iter().map(|it| (it.time_ms, it.value())));
        let chunks = Vec::from_iter(chunk.expect("a chunk has room"));
        let bucket = Bucket::from_store(self.site.store.truth(), "the bucket");
        let imported = block_on(async {
            let files = Arc::new(MemoryFiles::default());
            let report = &mut |_: Progress<'_>| ();
            let mut target = target_of(of.tenant);
            target.labels.insert(REVISION_LABEL.to_owned(), revision.to_owned());
            let opened = Importer::open(&bucket, files, target, takeover::wall_clock_ms, report);
            let all = BTreeMap::from([(scrapes[0].labels(None), chunks)]);
            opened.await?.series(all, Path::new("/")).await
        });
        imported.map_err(|source| SimulationError::Refused { operation: "import", source })?;
        for scrape in scrapes {
            self.model.add(Sample { owner: Owner::Tenant(of.tenant), scrape }, Fate::InBucket);
        }
        Ok(())
    }
}
