//! The rules of a run, what its senders scrape, and what follows from both.

use std::collections::BTreeMap;

pub const TENANT: &str = "a";
/// Interval of both groups, milliseconds.
pub const INTERVAL_MS: i64 = 10_000;
pub const SCRAPE_MS: i64 = 5_000;

/// `Beating` always fires, but its query finds nothing while its sender is silent.
const RULES: &str = "
groups:
- name: records
  interval: 10s
  rules:
  - {record: total, expr: sum(load)}
  - {record: high, expr: load > 50}
  - {record: twice, expr: 2 * total}
- name: alerts
  interval: 10s
  rules:
  - {alert: Periodic, expr: 'vector(time()) % 200 < 130', for: 30s}
  - {alert: Beating, expr: 'count_over_time(ping[12s]) > 0'}
";

/// One version of the rule file. Beside [`RULES`] it has the rule `steady`, which keeps moving, and
/// the rule `version`, whose series changes with each version.
#[derive(Clone, Copy, Debug, Default)]
pub struct Version {
    pub number: u64,
    /// In the name of their `PrometheusRule`, which renames groups as a new path does.
    pub object: u64,
    /// In the name of the first group.
    pub group: u64,
    /// Whether `steady` is in the second group.
    pub is_moved: bool,
    /// Whether the groups have twice the interval.
    pub is_slow: bool,
}

impl Version {
    pub fn text(self) -> String {
        let Version { number, object, group, is_moved, is_slow } = self;
        let steady = "{record: steady, expr: vector(1)}";
        let [first, second] = if is_moved { ["", steady] } else { [steady, ""] };
        let interval = if is_slow { "20s" } else { "10s" };
        format!(
            "{RULES}---
kind: PrometheusRule
metadata: {{name: object-{object}}}
spec:
  groups:
  - name: first-{group}
    interval: {interval}
    rules: [{{record: version, expr: vector(1), labels: {{id: '{number}'}}}}, {first}]
  - {{name: second, interval: {interval}, rules: [{second}]}}
"
        )
    }
}

/// Values by the name of a metric and the value of the label `id`.
pub type Scrape = BTreeMap<(&'static str, String), f64>;

pub fn load(time_ms: i64) -> Scrape {
    let number = time_ms / SCRAPE_MS;
    (0..4)
        .map(|id| (("load", id.to_string()), ((number * (7 + 6 * id) + 31 * id) % 100) as f64))
        .collect()
}

pub fn ping(_: i64) -> Scrape {
    [(("ping", "0".to_owned()), 1.0)].into()
}

/// What the group `records` has at one of its times.
pub fn recorded(time_ms: i64) -> Scrape {
    let load = load(time_ms - time_ms % SCRAPE_MS);
    let total: f64 = load.values().sum();
    let high = load
        .into_iter()
        .filter(|(_, value)| *value > 50.0)
        .map(|((_, id), value)| (("high", id), value));
    high.chain([(("total", String::new()), total), (("twice", String::new()), 2.0 * total)])
        .collect()
}

/// The state of `Periodic` at each of these times, which follow each other.
pub fn periodic(times: &[i64]) -> Vec<Option<&'static str>> {
    let mut active_ms = None;
    let states = times.iter().map(|time_ms| {
        active_ms = (time_ms / 1000 % 200 < 130).then(|| active_ms.unwrap_or(*time_ms));
        active_ms.map(|active_ms| if time_ms - active_ms >= 30_000 { "firing" } else { "pending" })
    });
    states.collect()
}
