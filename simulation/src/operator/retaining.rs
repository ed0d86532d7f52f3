//! Retention by selector: a typo that is withdrawn, and then the right rules.

use serde_json::json;

use super::checking::{DAY_MS, Question};
use super::model::{Owner, Sample};
use super::site::{DELAY_MS, SETTLED_MS};
use super::stored::judge_blocks;
use super::{Result, Run, TENANTS};
use crate::Violation;
use crate::world::clock::EPOCH_MS;

/// The days for which the first two series of each imported user are kept. All blocks lie
/// before the first cutoff, and a merged one reaches across the second.
const DAYS: [i64; 2] = [2, 6];
const MISTYPED_DAYS: [i64; 2] = [2, 3];

impl Run {
    pub(super) fn retain_by_selector(&mut self) -> Result<()> {
        let tenant = self.details.pick(TENANTS);
        self.import_for(tenant)?;
        let before = self.site.nodes[0].limits.text().filter(|it| it != "{}").unwrap_or_default();
        self.set_periods(&before, tenant, Some(MISTYPED_DAYS))?;
        if self.sometimes(40, "all nodes are down for the delay") {
            let disks = self.site.stop_all();
            self.site.pass(DELAY_MS)?;
            self.site.start_all(&disks);
            self.site.wait_until_ready()?;
        }
        self.set_periods(&before, tenant, None)?;
        self.set_periods(&before, tenant, Some(DAYS))?;
        self.site
            .wait_for("cutoffs stay pending", |it| it.state().shortening_cutoffs().count() == 0)?;
        self.site.crash_one_soon()?;
        self.site.wait_until_ready()?;
        // Otherwise the next steps meet blocks of which only some are rewritten.
        if self.sometimes(50, "await the rewrites") {
            self.await_rewrites()?;
        }
        // Final cutoffs must outlast their rules, and any restore.
        self.replace_limits(&format!("{before}\nretention: {{}}"));
        self.wait_for_backup()
    }

    fn set_periods(
        &mut self,
        rest: &str,
        tenant: &'static str,
        days: Option<[i64; 2]>,
    ) -> Result<()> {
        self.note(format!("{days:?} days for {tenant}"));
        let rules = days.map(|days| {
            json!([
                {"selector": "{user!~'import-.[013]'}", "period": "0d"},
                {"selector": "m{series='0'}", "period": format!("{}d", days[0])},
                {"selector": "m{series!='2'}", "period": format!("{}d", days[1])},
            ])
        });
        let section = json!({"tenants": {tenant: {"by_selector": rules}}});
        self.replace_limits(&format!("{rest}\nretention: {section}"));
        self.site.wait_for("the rules are not in effect", |site| {
            site.state().shortening_cutoffs().count() == usize::from(days.is_some())
        })?;
        self.site.pass(SETTLED_MS)?;
        let cutoffs = days.map(|days| Cutoffs { tenant, days });
        if let Some(cutoffs) = cutoffs.filter(|_| days == Some(MISTYPED_DAYS)) {
            self.check_pending(cutoffs)?;
        }
        self.model.cutoffs = cutoffs;
        self.check().map(drop)
    }

    /// I37: while a typo can be withdrawn, a reader that ignores warnings has all samples, and a
    /// query that lacks some says so.
    fn check_pending(&mut self, cutoffs: Cutoffs) -> Result<()> {
        let nodes = self.site.nodes.clone();
        self.ask(&nodes, &[Question::ServersForAlert])?;
        let needed = self.model.expected(Some(cutoffs.tenant), 0..i64::MAX).needed;
        self.model.cutoffs = Some(cutoffs);
        let is_hiding = self.model.expected(Some(cutoffs.tenant), 0..i64::MAX).needed != needed;
        if self.ask(&nodes[..1], &[Question::Servers])?.is_empty() && is_hiding {
            return Err(Violation::new("I37", "a pending cutoff hides samples silently").into());
        }
        Ok(())
    }

    fn replace_limits(&self, text: &str) {
        for host in &self.site.nodes {
            host.limits.replace(text.to_owned()).expect("the text is valid");
        }
    }

    /// I41: no block has the first series any more, and queries were right all the time.
    fn await_rewrites(&mut self) -> Result<()> {
        let until_ms = self.site.deadline_ms();
        loop {
            self.ask(&self.site.nodes.clone(), &[Question::Servers, Question::History])?;
            let model = &self.model;
            let judged = judge_blocks(&self.site.stored_files(), model, |it, _| {
                model.is_cut_off(it) && it.scrape.series == 0 && !model.buried.contains_key(it)
            });
            if judged.is_ok() || self.site.now_ms() >= until_ms {
                return Ok(judged?);
            }
            self.site.pass(2 * SETTLED_MS)?;
        }
    }
}

/// What those rules let expire.
#[derive(Clone, Copy)]
pub struct Cutoffs {
    pub tenant: &'static str,
    days: [i64; 2],
}

impl Cutoffs {
    pub fn covers(self, Sample { owner, scrape }: &Sample) -> bool {
        let days = self.days.get(scrape.series);
        *owner == Owner::Tenant(self.tenant)
            && scrape.user.starts_with("import-")
            && !scrape.user.ends_with('2')
            && days.is_some_and(|days| scrape.time_ms < EPOCH_MS - days * DAY_MS)
    }
}
