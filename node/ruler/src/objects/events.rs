//! The Kubernetes events that tell an object's author why it is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::object::{ObjectId, Objects};
use super::plan::{Refusal, Refusals};
use crate::status::time_text;

/// Kubernetes deletes an event after an hour.
const REPEAT_AFTER: Duration = Duration::from_secs(1_800);
/// Least time between two repetitions, so that an idle cluster sends few requests.
const REPEAT_PAUSE: Duration = Duration::from_secs(10);
const NEWS_PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Event {
    id: ObjectId,
    /// The last refusal of the object.
    refusal: Refusal,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Refused,
    StillRefused,
    Accepted,
}

impl Event {
    pub(super) fn path(&self) -> String {
        format!("api/v1/namespaces/{}/events", self.id.namespace)
    }

    pub(super) fn json(&self, time_ms: i64) -> String {
        let Event { id: ObjectId { namespace, name }, refusal, kind } = self;
        let (severity, reason, message) = match kind {
            Kind::Refused | Kind::StillRefused => ("Warning", "Refused", refusal.describe()),
            Kind::Accepted => ("Normal", "Accepted", format!("runs in tenant {}", refusal.tenant)),
        };
        let time = time_text(Some(time_ms));
        let event = json!({
            "metadata": {"generateName": "granary-"},
            "involvedObject": {
                "apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule",
                "namespace": namespace, "name": name, "uid": refusal.version.uid,
            },
            "type": severity, "reason": reason, "message": format!("This object {message}"),
            "source": {"component": "granary"}, "count": 1,
            "firstTimestamp": time, "lastTimestamp": time,
        });
        event.to_string()
    }
}

/// The refusals that have an event, with its time.
#[derive(Default)]
pub(super) struct Told {
    refusals: BTreeMap<ObjectId, (Refusal, Instant)>,
    repeated: Option<Instant>,
    /// The object of the last attempt. The next one begins after it, so that a namespace that
    /// accepts no events blocks no other.
    last: Option<ObjectId>,
}

impl Told {
    /// The next event to create. News come before repetitions.
    pub(super) fn next(&mut self, objects: &Objects, refusals: &Refusals) -> Option<Event> {
        self.refusals.retain(|id, (told, _)| {
            objects.get(id).is_some_and(|object| object.version.uid == told.version.uid)
        });
        let refused = refusals.iter().filter(|(id, refusal)| {
            self.refusals.get(*id).is_none_or(|(told, _)| told != *refusal)
        });
        let accepted = self.refusals.iter().filter(|(id, _)| !refusals.contains_key(*id));
        let news = (refused.map(|(id, refusal)| (id, refusal, Kind::Refused)))
            .chain(accepted.map(|(id, (told, _))| (id, told, Kind::Accepted)));
        let may_repeat = self.repeated.is_none_or(|time| time.elapsed() >= REPEAT_PAUSE);
        let old = self.refusals.iter().filter(|(id, (_, time))| {
            may_repeat && time.elapsed() >= REPEAT_AFTER && refusals.contains_key(*id)
        });
        let due = news.chain(old.map(|(id, (told, _))| (id, told, Kind::StillRefused)));
        let (id, refusal, kind) = due.min_by_key(|(id, _, kind)| {
            (*kind == Kind::StillRefused, Some(*id) <= self.last.as_ref(), *id)
        })?;
        Some(Event { id: id.clone(), refusal: refusal.clone(), kind })
    }

    /// Records an attempt, and returns the pause before the next one.
    pub(super) fn record(&mut self, event: Event, outcome: Result<(), String>) -> Duration {
        let Event { id, refusal, kind } = event;
        self.last = Some(id.clone());
        if let Err(why) = outcome {
            tracing::warn!(why, object = %id, "cannot create an event for a PrometheusRule");
            return FAILURE_PAUSE;
        }
        match kind {
            Kind::Refused => tracing::warn!("the PrometheusRule {id} {}", refusal.describe()),
            Kind::StillRefused => self.repeated = Some(Instant::now()),
            Kind::Accepted => {
                self.refusals.remove(&id);
                return NEWS_PAUSE;
            }
        }
        self.refusals.insert(id, (refusal, Instant::now()));
        NEWS_PAUSE
    }
}

#[cfg(test)]
mod tests {
    use cluster::ClusterState;
    use tokio::time::advance;

    use super::super::object::tests::{manifest, read};
    use super::super::plan::plan;
    use super::*;
    use tenants::rule_limits::RuleLimits;

    /// Creates the events that are due, except those for the object `failing`.
    fn tell(told: &mut Told, invalid: &[&str], failing: &str) -> Vec<(String, Kind)> {
        let objects = Objects::from_iter(["x", "y"].map(|name| {
            read(manifest("a", name, if invalid.contains(&name) { json!(1) } else { json!([]) }))
        }));
        let state = ClusterState::default();
        let refusals =
            plan(&state, &objects, &Refusals::new(), &|_| RuleLimits::default()).refusals;
        let attempts = (0..3).filter_map(|_| {
            let event = told.next(&objects, &refusals)?;
            let attempt = (event.id.name.clone(), event.kind);
            told.record(event, if attempt.0 == failing { Err(String::new()) } else { Ok(()) });
            Some(attempt).filter(|(name, _)| name != failing)
        });
        attempts.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn news_are_told_once_and_refusals_are_repeated_slowly() {
        let mut told = Told::default();
        assert_eq!(tell(&mut told, &["x", "y"], "x"), [("y".to_owned(), Kind::Refused)]);
        assert_eq!(tell(&mut told, &["x", "y"], ""), [("x".to_owned(), Kind::Refused)]);
        assert_eq!(tell(&mut told, &["x", "y"], ""), []);
        advance(REPEAT_AFTER).await;
        assert_eq!(tell(&mut told, &["x", "y"], ""), [("y".to_owned(), Kind::StillRefused)]);
        advance(REPEAT_PAUSE).await;
        assert_eq!(tell(&mut told, &["x", "y"], ""), [("x".to_owned(), Kind::StillRefused)]);
        assert_eq!(tell(&mut told, &["y"], ""), [("x".to_owned(), Kind::Accepted)]);
        assert_eq!(tell(&mut told, &["y"], ""), []);
    }
}
