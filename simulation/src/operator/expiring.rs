//! The retention of the history.

use std::time::Duration;

use serde_json::json;

use super::checking::{HISTORY_END_MS, Question};
use super::model::Fate;
use super::site::{DELAY_MS, SETTLED_MS, Site};
use super::stored::judge_blocks;
use super::{Result, Run, TENANTS};

/// All of the history is older.
const SHORT_RETENTION: Duration = Duration::from_secs(2 * 86_400);
/// The oldest sample is half a day younger.
const LONG_RETENTION: Duration = Duration::from_secs(8 * 86_400);

fn is_anything_expired(site: &Site) -> bool {
    let mut marks = site.store.objects(None).into_iter();
    marks.any(|(path, bytes)| path.ends_with("deletion-mark.json") && is_expiry(&bytes))
}

pub fn is_expiry(mark: &[u8]) -> bool {
    String::from_utf8_lossy(mark).contains("granary: expired")
}

impl Run {
    /// A retention that is too short is taken back within the delete delay. Nothing is lost.
    pub(super) fn mistype_retention(&mut self) -> Result<()> {
        self.shorten_retention()?;
        if self.details.percent(50) {
            self.note("preview the deletion");
            self.site.command("/api/v1/granary/retention/apply?dry_run=true")?;
        }
        self.site.pass(12_000)?;
        if self.sometimes(40, "all nodes are down for the delay") {
            let disks = self.site.stop_all();
            self.site.pass(DELAY_MS)?;
            self.site.start_all(&disks);
            self.site.wait_until_ready()?;
        }
        self.end_short_retention()
    }

    /// The history leaves the bucket, and a longer retention does not bring it back.
    pub(super) fn expire(&mut self) -> Result<()> {
        let owns_foreign = self.site.state().settings.owns_foreign;
        let only = self.shorten_retention()?;
        self.model.expire(only, HISTORY_END_MS, owns_foreign);
        if self.details.percent(50) {
            self.apply_retention()?;
        } else {
            self.site.pass(DELAY_MS + 25_000)?;
        }
        self.await_expiry()?;
        self.ask(&self.site.nodes.clone(), &[Question::Servers, Question::History])?;
        self.end_short_retention()
    }

    /// `granary retention apply` deletes expired blocks, marked or not, before the delay is over.
    fn apply_retention(&mut self) -> Result<()> {
        self.note("apply");
        let pause_ms = self.details.pick([0, SETTLED_MS]);
        self.site.pass(pause_ms)?;
        self.site.command("/api/v1/granary/retention/apply")?;
        self.site.pass(DELAY_MS / 2)?;
        // The blocks of a deleted tenant wait in the trash, whatever their age.
        Ok(judge_blocks(&self.site.stored_files(), &self.model, |sample, fate| {
            fate == Fate::Expired && !self.model.buried.contains_key(sample)
        })?)
    }

    /// After an outage blocks expire late, because their clock has to catch up.
    fn await_expiry(&mut self) -> Result<()> {
        let until_ms = self.site.deadline_ms();
        loop {
            let files = self.site.stored_files();
            let judged = judge_blocks(&files, &self.model, |_, fate| fate == Fate::Expired);
            if judged.is_ok() || self.site.now_ms() >= until_ms {
                judged?;
                return self.site.wait_for("expired blocks stay", |it| !is_anything_expired(it));
            }
            self.site.pass(SETTLED_MS)?;
        }
    }

    /// Returns the tenant, if it applies to only one.
    fn shorten_retention(&mut self) -> Result<Option<&'static str>> {
        if self.details.percent(50) {
            return self.restart_with(Some(SHORT_RETENTION), "{}").map(|()| None);
        }
        let tenant = self.details.pick(TENANTS);
        self.note(format!("of {tenant}"));
        let short = format!("{}s", SHORT_RETENTION.as_secs());
        let own = json!({"resolution_raw": short, "resolution_5m": short, "resolution_1h": short});
        let limits = json!({"retention": {"tenants": {tenant: own}}});
        self.restart_with(Some(LONG_RETENTION), &limits.to_string()).map(|()| Some(tenant))
    }

    fn end_short_retention(&mut self) -> Result<()> {
        self.restart_with(None, "{}")?;
        self.site.wait_for("blocks stay expired", |site| !is_anything_expired(site))?;
        self.site.pass(SETTLED_MS)
    }

    fn restart_with(&mut self, retention: Option<Duration>, limits: &str) -> Result<()> {
        for host in &self.site.nodes {
            host.set_retention(retention);
            host.limits.replace(limits.to_owned()).expect("the text is valid");
        }
        let disks = self.site.stop_all();
        self.site.start_all(&disks);
        self.site.wait_until_ready()
    }
}
