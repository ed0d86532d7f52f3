//! The keys of the limits file with which a tenant stores its HA pairs once. They are Mimir's.

use std::sync::Arc;

use proto::labels::METRIC_NAME;

/// `ha_max_clusters` without a key, as in Mimir.
const PAIRS_MAX_DEFAULT: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PairSettings {
    /// `accept_ha_samples`
    pub is_on: bool,
    /// `ha_cluster_label`
    pub cluster_label: Arc<str>,
    /// `ha_replica_label`
    pub replica_label: Arc<str>,
    /// `ha_max_clusters`
    pub pairs_max: usize,
}

impl Default for PairSettings {
    fn default() -> PairSettings {
        PairSettings {
            is_on: false,
            cluster_label: "cluster".into(),
            replica_label: "__replica__".into(),
            pairs_max: PAIRS_MAX_DEFAULT,
        }
    }
}

impl PairSettings {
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
        // Otherwise each time that both servers are stored, they would count twice.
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
        let text = "write:\n  default: {ha_cluster_label: prometheus, ha_max_clusters: 0}\n  \
                    tenants: {a: {accept_ha_samples: true, ha_replica_label: agent}, b: {}}";
        let limits = limits(text).unwrap();
        let [a, b] = ["a", "b"].map(|name| limits.of_pairs(&TenantName::new(name).unwrap()));
        let a = a.unwrap();
        assert_eq!((&*a.cluster_label, &*a.replica_label), ("prometheus", "agent"));
        assert_eq!((a.pairs_max, b), (usize::MAX, None));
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
