//! What decides whether a node that has just started may become ready.

use super::Cluster;
use crate::arrival::Missing;
use crate::stray::Size;

impl Cluster {
    /// Records whether this node is ready. All nodes learn it with the next heartbeats.
    pub fn report_readiness(&self, is_ready: bool) {
        self.membership.reports.lock().is_unready = !is_ready;
    }

    /// Says why this node takes no lease, if its cluster is not the one that its flags describe.
    pub fn why_stray(&self) -> Option<String> {
        self.membership.seed_check.lock().why_stray(Size::of(&self.state()))
    }

    /// Names a link with a live node that has not worked since this process began.
    pub fn why_unreached(&self) -> Option<String> {
        let state = self.state();
        if journal::planted!("ready-before-reached") {
            return None;
        }
        let mut peers = (*self.lease().live()).clone();
        peers.retain(|id| *id != self.node_id() && state.members.contains_key(id));
        let complaining = self.health().missing_this_node();
        let missing = self.membership.reports.lock().arrival.missing(&peers, &complaining)?;
        let link = match missing {
            Missing::From(id) => format!("{} has not reached it", state.name_of(id)),
            Missing::To(id) => format!("it has not reached {}", state.name_of(id)),
        };
        Some(format!(
            "{link} yet. DNS caches can keep an old address for a while; if this lasts, check the \
             network and compare the cluster secrets"
        ))
    }
}
