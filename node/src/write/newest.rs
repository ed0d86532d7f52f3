//! Asks the owners of series for the time of their newest sample.
//!
//! A start timestamp becomes a sample of value 0. If the series already has a later sample, the
//! start is wrong or its zero is already stored, and a zero among the samples would look like a
//! counter reset.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use proto::record::RECORD_VERSION;
use proto::{KeyedMap, NodeId, SeriesId, TenantName};
use tokio::time::{Duration, timeout};

use super::replica::Replicas;
use super::router::View;

/// How the question begins on the wire. It takes the place of a record, whose kinds end at 3, so
/// earlier releases refuse it without storing anything.
const HEADER: [u8; 2] = [RECORD_VERSION, 0x80];

pub(crate) fn encode(ids: &[SeriesId]) -> Vec<u8> {
    HEADER.into_iter().chain(ids.iter().flat_map(|id| id.to_bytes())).collect()
}

/// `None` if the bytes are something else, such as a record.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<SeriesId>> {
    let (ids, rest) = bytes.strip_prefix(&HEADER)?.as_chunks();
    rest.is_empty().then(|| ids.iter().map(|id| SeriesId::from_bytes(*id)).collect())
}

/// The replicas to ask, and for how long.
pub(super) struct Owners<'a> {
    pub replicas: &'a dyn Replicas,
    pub view: &'a View,
    pub slow: &'a BTreeSet<NodeId>,
    pub time_limit: Duration,
}

impl Owners<'_> {
    /// The newest timestamp of each series on any owner, or `i64::MIN` for a new series. If no
    /// owner responds it is `i64::MAX`: a missing zero does less harm than a false reset.
    /// `routes` has the ID of each series, and the hash that chooses its shard.
    pub(super) async fn newest(
        &self,
        tenant: &TenantName,
        routes: &BTreeMap<SeriesId, SeriesId>,
    ) -> KeyedMap<SeriesId, i64> {
        let View { ring, live, seed, width } = self.view;
        let start = proto::ids::tenant_start(*seed);
        let mut by_node: BTreeMap<NodeId, Vec<SeriesId>> = BTreeMap::new();
        for (id, route) in routes {
            for node in &ring.groups[ring.group_of(*route, start, *width)].owners {
                if live.contains(node) && !self.slow.contains(node) {
                    by_node.entry(*node).or_default().push(*id);
                }
            }
        }
        let calls = by_node.iter().map(|(node, ids)| {
            timeout(self.time_limit, self.replicas.newest(*node, &ring.name, tenant, ids))
        });
        let responses = join_all(calls).await;
        let mut newest = KeyedMap::default();
        for (asked, response) in by_node.values().zip(responses) {
            let Ok(Ok(found)) = response else { continue };
            for id in asked {
                newest.entry(*id).or_insert(i64::MIN);
            }
            for (index, time_ms) in found {
                if let Some(known_ms) = asked.get(index as usize).and_then(|id| newest.get_mut(id))
                {
                    *known_ms = time_ms.max(*known_ms);
                }
            }
        }
        for id in routes.keys() {
            newest.entry(*id).or_insert(i64::MAX);
        }
        newest
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Record;

    use super::*;

    #[test]
    fn the_question_has_fixed_bytes_and_is_no_record() {
        let bytes = encode(&[SeriesId(7)]);
        assert_eq!(bytes, [&[1, 0x80, 7][..], &[0; 15]].concat());
        assert_eq!(decode(&bytes), Some(vec![SeriesId(7)]));
        assert_eq!(decode(&bytes[..17]), None);
        assert!(Record::decode(&bytes).is_err());
    }
}
