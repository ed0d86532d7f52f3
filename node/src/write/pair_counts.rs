//! Makes the series limits of a tenant with `accept_ha_samples` apply to each server of its pairs.
//!
//! Of each pair, only as many series count as its largest server has. So if one server has 900
//! series, the other one gets its first 900 for free, and its next one counts.

use std::collections::BTreeMap;

use crate::tenants::pair_settings::Server;

/// The series of further servers all count. Otherwise a replica label that keeps changing would
/// lift the limit.
const SERVERS_MAX: usize = 8;

/// The numbers of one tenant's series on this node, by pair and server.
#[derive(Clone, Debug, Default)]
pub(crate) struct PairCounts(BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, u64>>);

impl PairCounts {
    pub(crate) fn add(&mut self, server: Server<'_>) {
        if !self.0.contains_key(server.pair) {
            self.0.insert(server.pair.to_vec(), BTreeMap::new());
        }
        let Some(servers) = self.0.get_mut(server.pair) else { return };
        if let Some(count) = servers.get_mut(server.name) {
            *count += 1;
        } else if servers.len() < SERVERS_MAX {
            servers.insert(server.name.to_vec(), 1);
        }
    }

    /// Whether another server already pays for one more series of this one.
    pub(crate) fn has_spare(&self, server: Server<'_>) -> bool {
        let Some(servers) = self.0.get(server.pair) else { return false };
        let own = servers.get(server.name).or((servers.len() < SERVERS_MAX).then_some(&0));
        own.is_some_and(|own| servers.values().any(|other| other > own))
    }

    /// Whether the series of a server count. Those of only one do, so that the counts of their
    /// metrics are right too.
    pub(crate) fn is_counted(&self, server: Server<'_>) -> bool {
        let servers = self.0.get(server.pair).filter(|all| all.contains_key(server.name));
        let largest = servers.and_then(|all| all.iter().max_by_key(|(_, count)| **count));
        largest.is_none_or(|(name, _)| name == server.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a series for each character, which names its server. Returns how many were not spare.
    fn paid(counts: &mut PairCounts, pair: &str, servers: &str) -> usize {
        let each = servers.as_bytes().chunks(1).map(|name| Server { pair: pair.as_bytes(), name });
        let paid = each.filter(|server| {
            let is_spare = counts.has_spare(*server);
            counts.add(*server);
            !is_spare
        });
        paid.count()
    }

    #[test]
    fn a_pair_pays_for_its_largest_server_in_any_order() {
        for (servers, expected) in
            [("aaa", 3), ("aaabbb", 3), ("ababab", 3), ("abbbac", 3), ("abcdefghijj", 4)]
        {
            assert_eq!(paid(&mut PairCounts::default(), "eu", servers), expected, "{servers}");
        }
    }

    #[test]
    fn one_server_of_each_pair_counts_and_so_do_unknown_ones() {
        let mut counts = PairCounts::default();
        assert_eq!(paid(&mut counts, "eu", "abb") + paid(&mut counts, "us", "ab"), 3);
        let counted = |pair: &str| {
            [b"a", b"b", b"c"].map(|name| counts.is_counted(Server { pair: pair.as_bytes(), name }))
        };
        assert_eq!(
            ["eu", "us", "ap"].map(counted),
            [[false, true, true], [false, true, true], [true; 3]]
        );
    }
}
