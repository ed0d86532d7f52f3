//! Whether a node that has just started is connected with all others. Its lease shows only that the
//! leader reaches it: a peer may still get its old address from a DNS cache. See ADR 0070.

use std::collections::BTreeSet;

use proto::NodeId;

/// The probes that have succeeded since this process began.
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    pub reached: BTreeSet<NodeId>,
    pub reached_by: BTreeSet<NodeId>,
}

/// A link that is not known to work.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    From(NodeId),
    To(NodeId),
}

impl Arrival {
    /// The first missing link with one of `peers`. Those in `complaining` have not yet noticed that
    /// their link works again.
    pub(crate) fn missing(
        &self,
        peers: &BTreeSet<NodeId>,
        complaining: &BTreeSet<NodeId>,
    ) -> Option<Missing> {
        let from = (peers - &(&self.reached_by - complaining)).first().copied();
        let to = peers.difference(&self.reached).next().copied();
        from.map(Missing::From).or(to.map(Missing::To))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_live_peer_must_have_called_and_been_called() {
        let table: [([&[u64]; 3], _); 5] = [
            ([&[2, 3], &[2, 3], &[]], None),
            ([&[2, 3, 4], &[2, 3], &[4]], None),
            ([&[2, 3], &[2], &[]], Some(Missing::From(NodeId(3)))),
            ([&[2, 3], &[2, 3], &[2]], Some(Missing::From(NodeId(2)))),
            ([&[3], &[2, 3], &[]], Some(Missing::To(NodeId(2)))),
        ];
        for (sets, expected) in table {
            let [reached, reached_by, complaining] =
                sets.map(|ids| BTreeSet::from_iter(ids.iter().copied().map(NodeId)));
            let arrival = Arrival { reached, reached_by };
            assert_eq!(arrival.missing(&[NodeId(2), NodeId(3)].into(), &complaining), expected);
        }
    }
}
