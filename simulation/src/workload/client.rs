//! The clients: Prometheus servers, alone or as HA pairs.

use std::collections::VecDeque;

use proto::Labels;
use proto::labels::{DELTA, TEMPORALITY_LABEL};

use super::push::{Push, SeriesKey};
use super::{TenantPlan, WorkloadOptions};

pub struct Client {
    pub tenant: usize,
    pub name: String,
    /// Value of the tenant header; without one, samples go to the default tenant.
    pub tenant_header: Option<String>,
    pub series: Vec<SeriesKey>,
    /// Pushes to be sent again.
    pub again: VecDeque<Push>,
}

/// The metric whose samples are deltas.
pub const DELTAS: &str = "jobs_total";

/// What the samples of a series are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    Gauge,
    Counter,
    /// Native histograms, and a float now and then.
    Histogram,
    Deltas,
}

impl Metric {
    pub fn of(key: &SeriesKey) -> Metric {
        match key.labels.get("__name__") {
            Some("requests_total") => Metric::Counter,
            Some("latency") => Metric::Histogram,
            Some(DELTAS) => Metric::Deltas,
            _ => Metric::Gauge,
        }
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Alone,
    /// One of an HA pair whose series have a replica label.
    Labelled(usize),
    /// One of an HA pair with identical series.
    Identical,
}

/// The clients of a tenant. The label sets are the same for every tenant.
pub fn clients_of(number: usize, tenant: &TenantPlan, options: &WorkloadOptions) -> Vec<Client> {
    (0..options.clients_per_tenant)
        .map(|index| {
            let (group, kind) = place(index);
            let is_default = options.default_tenant.as_ref() == Some(&tenant.name);
            let header = (!is_default || index.is_multiple_of(2)).then(|| tenant.name.to_string());
            let labels = (0..options.series_per_client)
                .map(|series| labels(group, series, kind, options.replica_label));
            let series = labels.map(|labels| SeriesKey { tenant: tenant.name.clone(), labels });
            Client {
                tenant: number,
                name: format!("{}-prometheus-{index}", tenant.name),
                tenant_header: header,
                series: series.collect(),
                again: VecDeque::new(),
            }
        })
        .collect()
}

/// Of five clients the first is alone; then follow an HA pair with a replica label and one without.
/// The clients of a group scrape the same targets.
fn place(index: usize) -> (usize, Kind) {
    let group = index / 5 * 3;
    match index % 5 {
        0 => (group, Kind::Alone),
        replica @ (1 | 2) => (group + 1, Kind::Labelled(replica - 1)),
        _ => (group + 2, Kind::Identical),
    }
}

fn labels(group: usize, series: usize, kind: Kind, replica_label: &str) -> Labels {
    let instance = format!("host-{group}-{}", series / 6);
    let (metric, extra) = match series % 6 {
        0 => ("up", None),
        1 => ("requests_total", Some(("code", "200"))),
        2 => ("latency", None),
        3 => ("temperature", None),
        4 => (DELTAS, Some((TEMPORALITY_LABEL, DELTA))),
        _ => ("requests_total", Some(("code", "500"))),
    };
    let mut pairs = vec![("__name__", metric), ("instance", &instance), ("job", "node")];
    pairs.extend(extra);
    let replica = match kind {
        Kind::Labelled(replica) => Some(replica.to_string()),
        Kind::Alone | Kind::Identical => None,
    };
    pairs.extend(replica.as_ref().map(|replica| (replica_label, replica.as_str())));
    Labels::from_pairs(pairs).expect("the names are valid and differ")
}
