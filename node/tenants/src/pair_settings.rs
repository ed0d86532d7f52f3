//! The keys of the limits file that name the HA pairs of a tenant. They are Mimir's.

use std::hash::BuildHasher;
use std::sync::Arc;

use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use proto::remote_write::raw_labels;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairSettings {
    /// `accept_ha_samples`
    pub is_on: bool,
    /// `ha_cluster_label`
    pub cluster_label: Arc<str>,
    /// `ha_replica_label`
    pub replica_label: Arc<str>,
}

/// The server that has sent a series.
#[derive(Clone, Copy, Debug)]
pub struct Server<'l> {
    /// A hash of the pair and the metric.
    pub group: u64,
    /// Empty without the replica label, as in the series that an election has stored.
    pub name: &'l [u8],
}

/// Why a node serves only once the others have stopped electing.
pub fn why_elected(tenant: &str) -> String {
    format!(
        "a node of 0.7 still elects among the HA pairs of tenant {tenant}: first triple its series \
         limits and double its rate limits, then turn accept_ha_samples off, as the changelog says"
    )
}

impl Default for PairSettings {
    fn default() -> PairSettings {
        PairSettings {
            is_on: false,
            cluster_label: "cluster".into(),
            replica_label: "__replica__".into(),
        }
    }
}

impl PairSettings {
    /// `None` if these label entries name no pair.
    pub fn server_of<'l>(&self, entries: &'l [u8]) -> Option<Server<'l>> {
        let value_of = |wanted: &str| {
            let mut labels = raw_labels(entries).map_while(Result::ok);
            labels.find(|(name, _)| *name == wanted.as_bytes()).map(|(_, value)| value)
        };
        let pair = value_of(&self.cluster_label)?;
        let group = FixedHasher::default().hash_one((pair, value_of(METRIC_NAME)?));
        Some(Server { group, name: value_of(&self.replica_label).unwrap_or_default() })
    }

    /// `of_queries` are the values of `--query.replica-label`, if they are known.
    pub(super) fn check(&self, of_queries: Option<&[String]>) -> Result<(), String> {
        let [cluster, replica] = [&*self.cluster_label, &*self.replica_label];
        if !self.is_on {
            return Ok(());
        }
        for (key, name) in [("ha_cluster_label", cluster), ("ha_replica_label", replica)] {
            if name.is_empty() || name == METRIC_NAME || name.contains([' ', ',', '=']) {
                return Err(format!("{key} must name one external label, but is {name:?}"));
            }
        }
        if cluster == replica {
            return Err(format!("ha_cluster_label and ha_replica_label are both {replica:?}"));
        }
        let Some(of_queries) = of_queries else { return Ok(()) };
        if of_queries.iter().any(|name| name == cluster) {
            return Err(format!(
                "ha_cluster_label is {cluster:?}, which queries remove as a replica label \
                 (--query.replica-label): use the label that both servers of a pair share"
            ));
        }
        // Otherwise queries would count both servers.
        if !of_queries.iter().any(|name| name == replica) {
            let all = Vec::from_iter(of_queries.iter().map(String::as_str).chain([replica]));
            return Err(format!(
                "ha_replica_label is {replica:?}, by which queries do not deduplicate: start all \
                 nodes with --query.replica-label={}",
                all.join(",")
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::TenantName;

    use super::super::limits_file::Limits;

    fn limits(text: &str) -> Result<Limits, String> {
        Limits::fixed(text)?.deduplicating(&["__replica__".to_owned(), "agent".to_owned()])
    }

    #[test]
    fn a_tenant_inherits_each_key_on_its_own() {
        let text = "write:\n  default: {ha_cluster_label: prometheus}\n  \
                    tenants: {a: {accept_ha_samples: true, ha_replica_label: agent}, b: {}}";
        let limits = limits(text).unwrap();
        let [a, b] = ["a", "b"].map(|name| limits.of_pairs(&TenantName::new(name).unwrap()));
        let a = a.unwrap();
        assert_eq!((&*a.cluster_label, &*a.replica_label), ("prometheus", "agent"));
        assert_eq!(b, None);
    }

    #[test]
    fn labels_that_would_give_wrong_results_are_refused() {
        for (keys, part) in [
            ("ha_replica_label: replica", "--query.replica-label=__replica__,agent,replica"),
            ("ha_cluster_label: agent", "which queries remove"),
            ("ha_cluster_label: __replica__", "are both"),
            ("ha_cluster_label: ''", "must name one"),
            ("ha_cluster_label: 'cluster,shard'", "must name one"),
        ] {
            let text = format!("write: {{tenants: {{a: {{accept_ha_samples: yes, {keys}}}}}}}");
            let error = limits(&text).unwrap_err();
            assert!(error.contains("tenant a: ") && error.contains(part), "{error}");
            let running = limits(&text.replace("yes", "no")).unwrap();
            assert!(running.replace(text).unwrap_err().contains(part));
        }
    }
}
