//! The servers that a load balancer hides behind one address. Pure functions.

use std::sync::Arc;

use config::millis;

use super::announced::Announced;
use super::discovery::FORGET_AFTER;

const SERVERS_MAX: usize = 32;

/// Each server with the time when it was last seen. Empty if the address has only one.
#[derive(Clone, Debug, Default)]
pub(super) struct SeenServers(Vec<(Arc<Announced>, i64)>);

impl SeenServers {
    /// Records the responses to simultaneous calls. Only a difference among those proves several
    /// servers, since one server may change its labels over time. A server that stops responding
    /// may just be down, so it is kept for [`FORGET_AFTER`].
    pub(super) fn record(&mut self, responses: Vec<Announced>, now_ms: i64) {
        for response in responses {
            self.0.retain(|(known, _)| !is_same_server(known, &response));
            self.0.insert(0, (Arc::new(response), now_ms));
        }
        self.0.retain(|(_, seen_ms)| now_ms.saturating_sub(*seen_ms) < millis(FORGET_AFTER));
        self.0.truncate(if self.0.len() > 1 { SERVERS_MAX } else { 0 });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Announced> {
        self.0.iter().map(|(announced, _)| &**announced)
    }

    /// Whether all servers have the same data, so that any of them may respond.
    pub(super) fn are_twins(&self, replica_labels: &[String]) -> bool {
        self.0.array_windows().all(|[one, other]| one.0.is_twin_of(&other.0, replica_labels))
    }
}

pub(super) fn is_same_server(one: &Announced, other: &Announced) -> bool {
    one == other || one.may_succeed(other) || other.may_succeed(one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shards_that_respond_at_the_same_time_count_as_different_servers() {
        let mut servers = SeenServers::default();
        for (minute, replicas, are_twins) in [
            (0, "k8s-shard-2-0 k8s-shard-2-0", true),
            (1, "k8s-0 k8s-0", true),
            (2, "k8s-0 k8s-1 k8s-0", true),
            (3, "k8s-0 k8s-shard-1-0", false),
            (17, "k8s-0 k8s-0", false),
            (18, "k8s-0 k8s-0", true),
        ] {
            let responses = replicas.split(' ').map(|name| Announced {
                component: "sidecar".to_owned(),
                label_sets: vec![[("replica".to_owned(), name.to_owned())].into()],
                ..Announced::default()
            });
            servers.record(responses.collect(), minute * 60_000);
            assert_eq!(servers.are_twins(&["replica".to_owned()]), are_twins, "minute {minute}");
        }
    }
}
