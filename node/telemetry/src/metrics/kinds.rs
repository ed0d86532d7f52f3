//! Registers a metric with the unit and the buckets of its kind.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry, Unit};

use super::HandlerLabels;

pub(super) fn plain<M: Metric + Clone + Default>(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// The page appends the unit to the name.
pub(super) fn bytes<M: Metric + Clone + Default>(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> M {
    let metric = M::default();
    registry.register_with_unit(name, help, Unit::Bytes, metric.clone());
    metric
}

/// The page appends the unit to the name.
pub(super) fn whole_seconds<M: Metric + Clone + Default>(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> M {
    let metric = M::default();
    registry.register_with_unit(name, help, Unit::Seconds, metric.clone());
    metric
}

/// Buckets from 0.5 ms to 16 s.
pub(super) fn seconds(registry: &mut Registry, name: &str, help: &str) -> Histogram {
    let histogram = Histogram::new(exponential_buckets(0.0005, 2.0, 16));
    registry.register_with_unit(name, help, Unit::Seconds, histogram.clone());
    histogram
}

/// Buckets from 1 ms to 262 s.
pub(super) fn query_seconds(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> Family<HandlerLabels, Histogram, fn() -> Histogram> {
    let new: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 19));
    let family = Family::new_with_constructor(new);
    registry.register_with_unit(name, help, Unit::Seconds, family.clone());
    family
}
