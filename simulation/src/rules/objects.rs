//! Runs whose rules are PrometheusRule objects, and I60.

use std::collections::BTreeMap;

use cluster::ClusterState;
use serde_json::{Value, json};

use super::{Result, Run, model};
use crate::Violation;
use crate::error::SimulationError;
use crate::world::kubernetes::{ApiServer, Condition};

/// The object with the groups that never change. It is on the last page of a list.
const STEADY: &str = "steady";
/// Within this time after its return, the nodes have read the API server again.
const CATCHES_UP_MS: i64 = 90_000;

/// When each group of [`STEADY`] was created. A group that was removed for a moment has a new time.
fn creations(state: &ClusterState) -> Vec<i64> {
    let groups = state.rules.all().filter(|(key, _)| key.namespace.ends_with(STEADY));
    groups.map(|(_, group)| group.created_ms).collect()
}

impl Run {
    /// Applies the documents of the rule file as objects. In every other version [`STEADY`] is
    /// invalid, which must change nothing.
    pub(super) fn apply_objects(&self, server: &ApiServer) -> Result<()> {
        let documents: Vec<Value> = serde_saphyr::from_multiple(&self.version.text())
            .map_err(|error| SimulationError::Stuck(error.to_string()))?;
        let specs =
            documents.into_iter().map(|document| match document["metadata"]["name"].as_str() {
                Some(name) => (name.to_owned(), document["spec"].clone()),
                None if self.version.number % 2 == 1 && !self.creations.is_empty() => {
                    let rules = json!([{"record": "total", "expr": "sum("}]);
                    (STEADY.to_owned(), json!({"groups": [{"name": "records", "rules": rules}]}))
                }
                None => (STEADY.to_owned(), document),
            });
        server.apply(model::TENANT, &BTreeMap::from_iter(specs));
        Ok(())
    }

    pub(super) fn await_objects(&mut self) -> Result<()> {
        if self.api_server.is_some() {
            self.creations = self.fleet.wait_for("the objects are not in effect", |fleet| {
                Some(creations(&*fleet.newest_state()?)).filter(|times| times.len() == 2)
            })?;
        }
        Ok(())
    }

    /// The API server fails, and meanwhile the nodes restart one by one.
    pub(super) fn fail_api_server(&mut self, length_ms: i64) -> Result<()> {
        let Some(server) = self.api_server.clone() else { return Ok(()) };
        let conditions = [Condition::Refusing, Condition::Hanging, Condition::PartialLists];
        server.set(self.random.pick(conditions));
        self.change_file()?;
        for host in self.fleet.hosts.clone() {
            self.fleet.pass(length_ms / 3)?;
            self.carry_out_on(&host, super::Fault::Stop, 7_000)?;
            self.fleet.wait_until_ready()?;
        }
        server.set(Condition::Up);
        self.fleet.pass(CATCHES_UP_MS)
    }

    /// I60: neither a fault nor an invalid version has removed a group, and the author was told.
    pub(super) fn judge_objects(&self) -> Result<()> {
        let Some(server) = &self.api_server else { return Ok(()) };
        let now = self.fleet.newest_state().map(|state| creations(&state)).unwrap_or_default();
        if now != self.creations {
            let text = format!("the groups were created at {now:?}, not {:?}", self.creations);
            return Err(Violation::new("I60", text).into());
        }
        let posted = server.posted();
        let is_right = posted.iter().all(|event| event["involvedObject"]["name"] == STEADY);
        let is_told = posted.last().is_some_and(|event| event["reason"] == "Refused");
        if !is_right || (self.version.number % 2 == 1 && !is_told) {
            return Err(Violation::new("I60", format!("the events are {posted:?}")).into());
        }
        Ok(())
    }
}
