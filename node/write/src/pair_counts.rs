//! Makes the series limits of a tenant with `accept_ha_samples` apply to each server of its pairs.
//!
//! Of each metric of a pair, only as many series count as its largest server has. So if one server
//! has 900 series of a metric, the other one gets its first 900 for free, and its next one counts.

use std::collections::BTreeMap;

use tenants::pair_settings::Server;

/// The series of further servers all count. Otherwise a replica label that keeps changing would
/// lift the limit.
const SERVERS_MAX: usize = 8;

/// The numbers of one tenant's series on this node, by [`Server::group`] and server.
#[derive(Clone, Debug, Default)]
pub struct PairCounts(BTreeMap<u64, BTreeMap<Vec<u8>, u64>>);

impl PairCounts {
    pub fn add(&mut self, server: Server<'_>) {
        let servers = self.0.entry(server.group).or_default();
        if let Some(count) = servers.get_mut(server.name) {
            *count += 1;
        } else if servers.len() < SERVERS_MAX {
            servers.insert(server.name.to_vec(), 1);
        }
    }

    /// Whether another server already pays for one more series of this one.
    pub(crate) fn has_spare(&self, server: Server<'_>) -> bool {
        let Some(servers) = self.0.get(&server.group) else { return false };
        let own = servers.get(server.name).or((servers.len() < SERVERS_MAX).then_some(&0));
        own.is_some_and(|own| servers.values().any(|other| other > own))
    }

    /// Whether it is the server that pays.
    pub fn is_counted(&self, server: Server<'_>) -> bool {
        let servers = self.0.get(&server.group).filter(|all| all.contains_key(server.name));
        let largest = servers.and_then(|all| all.iter().max_by_key(|(_, count)| **count));
        largest.is_none_or(|(name, _)| name == server.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a series for each character, which names its server. Returns how many were not spare.
    fn paid(counts: &mut PairCounts, group: u64, servers: &str) -> usize {
        let each = servers.as_bytes().chunks(1).map(|name| Server { group, name });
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
            assert_eq!(paid(&mut PairCounts::default(), 0, servers), expected, "{servers}");
        }
    }

    #[test]
    fn one_server_of_each_group_counts_and_so_do_unknown_ones() {
        let mut counts = PairCounts::default();
        assert_eq!(paid(&mut counts, 0, "abb") + paid(&mut counts, 1, "baa"), 4);
        let counted =
            |group| [b"a", b"b", b"c"].map(|name| counts.is_counted(Server { group, name }));
        assert_eq!([0, 1, 2].map(counted), [[false, true, true], [true, false, true], [true; 3]]);
    }
}
