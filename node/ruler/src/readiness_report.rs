//! Tells the cluster whether this node can evaluate, and puts its rule files into effect. A cluster
//! without rules hears nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::state::{GroupKey, RulerReport};
use cluster::{Answer, ClusterState, Command};
use tenants::rule_files::FileGroups;
use tokio::time::sleep;

use super::Ruler;

/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// An entry gets no further group once it has so many bytes.
const ENTRY_BYTES: usize = 32 << 10;

/// Groups that differ from those in effect; `None` for one that is gone.
type Changes = Vec<(GroupKey, Option<Arc<str>>)>;

impl Ruler {
    pub(super) async fn keep_reporting(&self) {
        let mut was_ready = false;
        // The state and the files that had nothing to change.
        let mut settled = None;
        loop {
            sleep(CHECK_EVERY).await;
            was_ready |= self.readiness.check().is_ok();
            let state = self.cluster.state();
            let files = self.env.rule_files.current();
            let checksum = files.as_ref().map(|files| files.checksum);
            let mut files_error = self.env.rule_files.error();
            if let Some(now_ms) = self.now_ms().filter(|_| state.is_supported()) {
                self.metrics.show_groups_behind(self.groups_behind(&state, now_ms));
                self.report(&state, was_ready, checksum).await;
                let seen = Some((self.cluster.applied(), checksum));
                if settled != seen && self.decides_files(&state, checksum) {
                    match self.apply_files(files.as_deref(), now_ms).await {
                        Ok(()) => settled = seen,
                        Err(why) => files_error = files_error.or(why),
                    }
                }
            }
            self.show_objects(&state);
            self.metrics.rule_files_valid.set(i64::from(files_error.is_none()));
        }
    }

    async fn report(&self, state: &ClusterState, is_ready: bool, files: Option<u64>) {
        let node = self.cluster.node_id();
        let known = state.rules.reports.get(&node).copied().unwrap_or_default();
        let has_work = files.is_some() || !state.rules.tenants.is_empty();
        let member =
            state.members.get(&node).filter(|_| is_ready && has_work && self.ingester.is_some());
        let report = RulerReport { offer: member.map(|member| member.incarnation), files };
        if report != known
            && let Err(error) = self.cluster.propose(Command::ReportRuler { node, report }).await
        {
            tracing::debug!(%error, "the ruler was not reported");
        }
    }

    /// Takes back the offer to evaluate.
    pub(super) async fn withdraw(&self) {
        let state = self.cluster.state();
        let known = state.rules.reports.get(&self.cluster.node_id());
        if let Some(known) = known.filter(|_| self.cluster.lease().valid()) {
            self.report(&state, false, known.files).await;
        }
    }

    /// Of the live nodes with the agreed files, the first one does the work.
    fn decides_files(&self, state: &ClusterState, files: Option<u64>) -> bool {
        let live = self.cluster.lease().live();
        let first = live
            .iter()
            .find(|id| state.rules.reports.get(id).and_then(|report| report.files) == files);
        state.rule_files().are(files) && first == Some(&self.cluster.node_id())
    }

    /// The error has a text if the cluster refuses them.
    async fn apply_files(
        &self,
        own: Option<&FileGroups>,
        time_ms: i64,
    ) -> Result<(), Option<String>> {
        let none = BTreeMap::new();
        let changes = changes(&self.cluster.state(), own.map_or(&none, |own| &own.groups));
        let files = own.map(|own| own.checksum);
        let mut rest = changes.iter().peekable();
        while rest.peek().is_some() {
            let mut groups = Vec::new();
            let mut bytes = 0;
            while let Some((key, packed)) = rest.next_if(|_| bytes < ENTRY_BYTES) {
                bytes += key.namespace.len()
                    + key.name.len()
                    + packed.as_ref().map_or(0, |packed| packed.len());
                groups.push((key.clone(), packed.clone()));
            }
            match self.cluster.propose(Command::SetFileGroups { files, groups, time_ms }).await {
                Ok(Answer::Done) => {}
                Ok(Answer::Refused(why)) => {
                    tracing::warn!(why, "the rule files are not in effect");
                    sleep(20 * CHECK_EVERY).await;
                    return Err(Some(why));
                }
                Err(_) => return Err(None),
            }
        }
        if !changes.is_empty() {
            tracing::info!(
                audit = true,
                changed_groups = changes.len(),
                "the rule files are in effect"
            );
        }
        Ok(())
    }
}

/// Removals come first: they make room.
fn changes(state: &ClusterState, own: &BTreeMap<GroupKey, Arc<str>>) -> Changes {
    let gone = state.rules.all().filter(|(key, group)| group.from_file && !own.contains_key(key));
    let differing = own.iter().filter(|(key, packed)| {
        state.rules.get(key).is_none_or(|group| !group.from_file || group.packed != **packed)
    });
    let gone = gone.map(|(key, _)| (key, None));
    gone.chain(differing.map(|(key, packed)| (key.clone(), Some(packed.clone())))).collect()
}
