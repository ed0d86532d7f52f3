//! What a tenant is told that stores its HA pairs twice. Pure.

use proto::TenantName;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::read::twins::{PairLabel, PairSaving};

/// It has either `limits` or an `obstacle`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Saving {
    /// Series in memory, without their copies.
    pub series: u64,
    pub series_saved: u64,
    pub ha_replica_label: String,
    pub ha_cluster_label: Option<String>,
    /// The lines for the limits file.
    pub limits: Option<String>,
    /// What the senders have to change first.
    pub obstacle: Option<String>,
}

impl Saving {
    pub(super) fn of(tenant: &TenantName, estimate: PairSaving) -> Saving {
        let PairSaving { series, series_saved, replica_label, pair_label } = estimate;
        let cluster_label = match pair_label {
            PairLabel::Fits(label) => Ok(label),
            PairLabel::Shared(label, value) => Err(format!(
                "the servers with {label}={value:?} have different series, as shards do: give each \
                 pair its own value of the external label cluster"
            )),
            PairLabel::Missing => Err("no label names the pairs: give both servers of each pair \
                                       their own value of the external label cluster"
                .to_owned()),
        };
        let limits = cluster_label.as_ref().ok().map(|cluster_label| {
            // JSON strings are YAML too, whatever the names are.
            format!(
                "write:\n  tenants:\n    {}:\n      accept_ha_samples: true\n      \
                 ha_cluster_label: {}\n      ha_replica_label: {}\n",
                json!(tenant.as_str()),
                json!(cluster_label),
                json!(replica_label)
            )
        });
        Saving {
            series,
            series_saved,
            ha_replica_label: replica_label,
            ha_cluster_label: cluster_label.clone().ok().map(str::to_owned),
            limits,
            obstacle: cluster_label.err(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenants::limits_file::Limits;

    fn saving_of(tenant: &TenantName, pair_label: PairLabel) -> Saving {
        let replica_label = "prometheus_replica".to_owned();
        Saving::of(tenant, PairSaving { series: 4, series_saved: 2, replica_label, pair_label })
    }

    #[test]
    fn the_lines_switch_the_election_on_and_shards_get_none() {
        for name in ["team-a", "007", "no"] {
            let tenant = TenantName::new(name).unwrap();
            let lines = saving_of(&tenant, PairLabel::Fits("prometheus")).limits.unwrap();
            let settings = Limits::fixed(&lines).unwrap().of_pairs(&tenant).unwrap();
            let labels = [&*settings.cluster_label, &*settings.replica_label];
            assert_eq!(labels, ["prometheus", "prometheus_replica"]);
            let saving = saving_of(&tenant, PairLabel::Shared("cluster", "eu".to_owned()));
            assert_eq!(saving.limits, None);
            assert!(saving.obstacle.unwrap().contains("cluster=\"eu\""));
        }
    }
}
