//! Tells the operator what a shorter retention deletes, while the delete delay still lets them
//! take it back, and decides what ends or prolongs that wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::state::{ExpiryChange, JobTrouble};
use config::millis;
use config::value::duration_text;
use proto::TenantName;
use query::functions::rfc3339;
use storage::bucket::RemovalRules;
use storage::bucket::compaction::{Job, Retentions};
use storage::survey::{Confirmable, ExpiredBlocks, Shortening, ShorteningStage};
use tenants::retention::{amount_text, shortened, warnings};
use ulid::Ulid;

use super::Compactor;

/// Most blocks of one confirmation, which the cluster state holds.
const CONFIRMED_BLOCKS_MAX: usize = 10_000;
/// Most shortenings that the status names.
const WARNINGS_MAX: usize = 10;

/// What the last round of jobs has found.
#[derive(Default)]
pub(super) struct LastRound {
    pub shortenings: Vec<Shortening>,
    /// The blocks with series past their retention rule, and the end of each.
    pub with_expired: BTreeMap<Ulid, i64>,
    /// See [`JobTrouble::errors`].
    pub errors: BTreeMap<String, String>,
}

impl Compactor {
    /// What shorter retentions delete or hide, whether or not jobs run. The call blocks.
    pub(super) fn shortenings(&self, jobs: &[Job]) -> Option<Vec<Shortening>> {
        let index = self.shipping.index();
        let rules = RemovalRules {
            options: Arc::unwrap_or_clone(index.options()),
            delay_ms: millis(self.agreed_delete_delay()),
            delays_from_ms: self.cluster.state().delays_from_ms(),
            now_ms: self.cluster.lease().cluster_time_ms()?,
            ..RemovalRules::default()
        };
        Some(index.listing().shortenings(&rules, &self.retentions(), self.range_ms, jobs))
    }

    pub fn retention_warnings(&self, names_tenants: bool) -> Vec<String> {
        let all = self.last_round.lock().shortenings.clone();
        let shown = all.iter().take(WARNINGS_MAX);
        let mut lines = Vec::from_iter(shown.map(|one| warning(one, names_tenants)));
        if all.len() > WARNINGS_MAX {
            lines
                .push("a shorter retention affects more blocks: see `granary bucket trash`".into());
        }
        lines.extend(self.why_expired_stay().filter(|_| !all.is_empty()));
        lines
    }

    /// This also covers blocks that seem to age out: they may do so under a mistyped retention.
    pub(super) fn why_expired_stay(&self) -> Option<String> {
        let state = self.cluster.state();
        let reported = state.job_troubles().find(|(_, trouble)| trouble.refuses_limits);
        let name = reported.map(|(id, _)| state.members[&id].name.as_str());
        let name = name.or(self.limits.is_refused().then_some("this node"))?;
        Some(format!(
            "expired blocks stay while {name} refuses its limits file, which may be meant to \
             correct a retention"
        ))
    }

    /// Why jobs fail or expired blocks stay, on any node.
    pub fn problems(&self) -> Vec<String> {
        let state = self.cluster.state();
        let failures = state.job_troubles().flat_map(|(id, trouble)| {
            let name = &state.members[&id].name;
            let errors = trouble.errors.iter();
            errors.map(move |(kind, error)| format!("a {kind} job has failed on {name}: {error}"))
        });
        failures.chain(self.why_expired_stay()).collect()
    }

    /// Tells the cluster of this node's trouble, if that has changed.
    pub(crate) async fn report_trouble(&self) {
        let state = self.cluster.state();
        let own = self.cluster.node_id();
        let known = state.job_troubles().find(|(id, _)| *id == own);
        let known = known.map(|(_, trouble)| trouble.clone()).unwrap_or_default();
        let mut trouble =
            JobTrouble { errors: self.last_round.lock().errors.clone(), ..JobTrouble::default() };
        // The others must learn of a corrected retention before they delete again.
        let reported = state.settings.of_nodes.get(&own).map(|it| it.bucket_retention);
        trouble.refuses_limits = self.limits.is_refused()
            || known.refuses_limits && reported != Some(self.reported_retention());
        if trouble != known
            && self.cluster.lease().valid()
            && let Err(error) = self.cluster.change_expiry(ExpiryChange::Report(own, trouble)).await
        {
            tracing::debug!(%error, "the trouble of jobs was not reported");
        }
    }

    /// The expired blocks, and the checksum of the retentions. The call blocks.
    pub(crate) fn confirmable(&self) -> Result<(Confirmable, u64), String> {
        let (rules, checksum) = self.rules()?;
        if !rules.is_retention_agreed {
            return Err("the nodes differ in their retention flags or limits files".to_owned());
        }
        if let Some(why) = self.why_expired_stay() {
            return Err(why);
        }
        Ok((self.shipping.index().listing().confirmable(&rules, CONFIRMED_BLOCKS_MAX), checksum))
    }
}

fn warning(one: &Shortening, names_tenant: bool) -> String {
    let whose = if names_tenant { format!("tenant {}", one.tenant) } else { "a tenant".to_owned() };
    let blocks = format!("{} of {whose}", amount_text(one.amount));
    if one.stage == ShorteningStage::Hidden {
        return format!(
            "{blocks} are within their retention again, but stay hidden until a job removes their \
             deletion marks: see `granary bucket compact`"
        );
    }
    let when = match one.stage {
        ShorteningStage::Marked => format!("at {}", rfc3339(one.due_ms.div_euclid(1_000))),
        _ => "once they have been marked for --delete-delay".to_owned(),
    };
    format!(
        "a shorter retention deletes {blocks} from the bucket {when}. To keep them, raise it on \
         all nodes before then. To delete them now, run `granary retention apply`"
    )
}

/// What was logged so far.
#[derive(Default)]
pub(super) struct ExpiryReport {
    retentions: Option<Retentions>,
    /// By tenant, the number of blocks that a shorter retention had marked.
    cut_off: BTreeMap<TenantName, u64>,
}

impl ExpiryReport {
    pub(super) fn update(
        &mut self,
        compactor: &Compactor,
        retentions: Retentions,
        expired: &ExpiredBlocks,
    ) {
        if self.retentions.as_ref() != Some(&retentions) {
            let changes = self.retentions.iter().flat_map(|before| shortened(before, &retentions));
            for text in changes.chain(warnings(
                &retentions,
                compactor.disk_retention,
                compactor.delete_delay,
            )) {
                tracing::warn!("{text}");
            }
            self.retentions = Some(retentions);
        }
        for (tenant, amount) in &expired.cut_off {
            if self.cut_off.get(tenant).is_none_or(|logged| *logged < amount.blocks) {
                tracing::warn!(
                    %tenant,
                    blocks = amount.blocks,
                    bytes = amount.bytes,
                    from = rfc3339(amount.from_ms.div_euclid(1_000)),
                    until = rfc3339(amount.until_ms.div_euclid(1_000)),
                    delete_delay = duration_text(compactor.agreed_delete_delay()),
                    "a shorter retention deletes history; to keep it, raise the retention on all \
                     nodes within the delete delay"
                );
            }
        }
        let amounts = expired.cut_off.iter();
        self.cut_off = amounts.map(|(tenant, amount)| (tenant.clone(), amount.blocks)).collect();
    }
}
