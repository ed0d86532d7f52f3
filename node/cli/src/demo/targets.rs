//! The built-in targets. They write what a Prometheus would scrape from a small cluster: over HTTP,
//! one request for each target and round.

use std::collections::BTreeSet;
use std::time::Duration;

use client::ClientError;
use client::encode::compress;
use client::remote_write::{Delivery, RemoteWriter, RetryLimits, TENANT_HEADER};
use proto::histogram::FlatHistogram;
use proto::labels::METRIC_NAME;
use proto::remote_write::RequestWriter;
use proto::{Labels, TenantName};
use reqwest::Client;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::metrics::{BOUNDS, CLASSIC, NATIVE, SERIES, exemplar, latencies, metadata, upper_bound};
use super::options::DemoOptions;
use super::plan::{HARD_TENANTS, Plan};

/// Time between two rounds.
pub(super) const ROUND_EVERY: Duration = Duration::from_secs(5);

/// Job and port of tenant `cluster`'s targets, as in a Kubernetes cluster. Further targets start
/// again at the top, with other addresses.
const JOBS: [(&str, u16); 17] = [
    ("apiserver", 6443),
    ("kubelet", 10250),
    ("kubelet", 10250),
    ("kubelet", 10250),
    ("node-exporter", 9100),
    ("node-exporter", 9100),
    ("node-exporter", 9100),
    ("coredns", 9153),
    ("coredns", 9153),
    ("kube-controller-manager", 10257),
    ("kube-scheduler", 10259),
    ("kube-proxy", 10249),
    ("kube-state-metrics", 8080),
    ("etcd", 2381),
    ("alertmanager", 9093),
    ("prometheus", 9090),
    ("prometheus-operator", 8080),
];

/// Jobs whose targets have histograms and exemplars.
const JOBS_WITH_HISTOGRAMS: [&str; 3] = ["apiserver", "coredns", "prometheus"];
/// This job has so many errors that an alert fires.
const FAILING_JOB: &str = "kube-state-metrics";
/// Metadata expires, so it is sent again after so many rounds.
const METADATA_ROUNDS: u64 = 12;
/// The parts of the history: how far back each begins, and the time between its samples.
const HISTORY_MS: [(i64, i64); 2] = [(25 * 3_600_000, 60_000), (2 * 3_600_000, 15_000)];

#[derive(Debug)]
pub(super) struct Target {
    /// `None` for the default tenant, whose writes have no header.
    tenant: Option<TenantName>,
    job: &'static str,
    instance: String,
    phase: f64,
    /// The server of an HA pair that has scraped it, or "".
    replica: &'static str,
}

impl Target {
    fn labels(&self, metric: &str, more: (&str, &str)) -> Option<Labels> {
        let pairs = [(METRIC_NAME, metric), ("job", self.job), ("instance", &self.instance), more];
        let pairs = pairs.into_iter().chain([("prometheus_replica", self.replica)]);
        Labels::from_pairs(pairs.filter(|(_, value)| !value.is_empty())).ok()
    }

    fn scrape(&self, times_ms: &[i64]) -> Option<RequestWriter> {
        let mut request = RequestWriter::default();
        self.add_floats(&mut request, times_ms)?;
        if JOBS_WITH_HISTOGRAMS.contains(&self.job) {
            self.add_histograms(&mut request, times_ms)?;
        }
        Some(request)
    }

    fn add_floats(&self, request: &mut RequestWriter, times_ms: &[i64]) -> Option<()> {
        for (metric, code, course) in SERIES {
            let factor = if code == "500" && self.job == FAILING_JOB { 8.0 } else { 1.0 };
            let samples = times_ms.iter().map(|ms| (*ms, factor * course.value(*ms, self.phase)));
            request.series(&self.labels(metric, ("code", code))?, &Vec::from_iter(samples));
        }
        Some(())
    }

    fn add_histograms(&self, request: &mut RequestWriter, times_ms: &[i64]) -> Option<()> {
        let native = Vec::from_iter(times_ms.iter().map(|ms| (*ms, latencies(*ms, self.phase))));
        let exemplars = Vec::from_iter(times_ms.iter().filter_map(|ms| exemplar(*ms, self.phase)));
        let floats = |value: &dyn Fn(&FlatHistogram) -> f64| {
            Vec::from_iter(native.iter().map(|(ms, histogram)| (*ms, value(histogram))))
        };
        let add_exemplars = |request: &mut RequestWriter, labels: &Labels, low: f64, high: f64| {
            let inside = exemplars.iter().filter(|it| low < it.value && it.value <= high);
            let inside = Vec::from_iter(inside.cloned());
            if !inside.is_empty() {
                request.exemplars(labels, &inside);
            }
        };
        let classic = |suffix: &str, le| self.labels(&format!("{CLASSIC}_{suffix}"), ("le", le));
        let labels = self.labels(NATIVE, ("le", ""))?;
        request.histograms(&labels, &native);
        add_exemplars(request, &labels, 0.0, f64::INFINITY);
        request.series(&classic("count", "")?, &floats(&|histogram| histogram.count));
        request.series(&classic("sum", "")?, &floats(&|histogram| histogram.sum));
        let mut low = 0.0;
        for le in BOUNDS {
            let (labels, high) = (classic("bucket", le)?, le.parse().ok()?);
            let count = |histogram: &FlatHistogram| {
                let buckets = histogram.positive.iter();
                buckets.filter(|it| upper_bound(f64::from(it.0)) <= high).map(|it| it.1).sum()
            };
            request.series(&labels, &floats(&count));
            add_exemplars(request, &labels, low, high);
            low = high;
        }
        Some(())
    }
}

/// The times of the history. They are multiples of its intervals, so that a second run in the same
/// directory repeats samples instead of adding some.
fn history_times(now_ms: i64) -> Vec<i64> {
    let times = HISTORY_MS.iter().flat_map(|&(back_ms, interval_ms)| {
        ((now_ms - back_ms) / interval_ms..=now_ms / interval_ms).map(move |at| at * interval_ms)
    });
    Vec::from_iter(BTreeSet::from_iter(times))
}

/// The targets that run: `options.targets` of tenant `cluster` without the stopped one, and one of
/// each hard tenant. The last of those writes through an HA pair.
pub(super) fn targets(options: &DemoOptions) -> Vec<Target> {
    let cluster =
        (1..=options.targets).filter(|number| options.stop_target != Some(*number)).map(|number| {
            let (job, port) = JOBS[(number as usize - 1) % JOBS.len()];
            let instance = format!("10.0.{}.{}:{port}", number / 250, number % 250 + 1);
            Target { tenant: None, job, instance, phase: f64::from(number), replica: "" }
        });
    let [single, paired] = HARD_TENANTS;
    let senders = [(single, 0.5, ""), (paired, 2.5, "prometheus-0"), (paired, 2.5, "prometheus-1")];
    let hard = senders.into_iter().filter_map(|(tenant, phase, replica)| {
        let instance = format!("prometheus-tenant-{tenant}:9090");
        Some(Target {
            tenant: Some(TenantName::new(tenant).ok()?),
            job: "prometheus",
            instance,
            phase,
            replica,
        })
    });
    cluster.chain(hard).collect()
}

/// The outcome of the writes so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Fed {
    /// Rounds done.
    pub(super) rounds: u64,
    /// Targets of the last round whose write was not acked.
    pub(super) failed: usize,
    /// Why the first of them failed.
    pub(super) reason: String,
}

/// Writes all targets every [`ROUND_EVERY`], the first time at once.
pub(super) struct Feeder {
    targets: Vec<Target>,
    urls: Vec<String>,
    writer: RemoteWriter,
    now_ms: fn() -> i64,
    fed: watch::Sender<Fed>,
}

impl Feeder {
    /// Writes to those nodes of the plan that take writes.
    pub(super) fn new(
        options: &DemoOptions,
        plan: &Plan,
        http: &Client,
        now_ms: fn() -> i64,
    ) -> Result<Feeder, ClientError> {
        let limits = RetryLimits { deadline: ROUND_EVERY, ..RetryLimits::default() };
        Ok(Feeder {
            targets: targets(options),
            urls: plan.writers().iter().map(|node| node.write_url()).collect(),
            writer: RemoteWriter::new(http.clone(), TENANT_HEADER, limits)?,
            now_ms,
            fed: watch::Sender::new(Fed::default()),
        })
    }

    /// Gets the outcome of each round.
    pub(super) fn fed(&self) -> watch::Receiver<Fed> {
        self.fed.subscribe()
    }

    /// Writes until it is dropped.
    pub(super) async fn run(&self) {
        let mut tick = tokio::time::interval(ROUND_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0..u64::MAX {
            tick.tick().await;
            let (now_ms, with_metadata) = ([(self.now_ms)()], round % METADATA_ROUNDS == 0);
            let writes = (0..self.targets.len()).map(|at| self.write(at, &now_ms, with_metadata));
            let failures: Vec<_> =
                futures::future::join_all(writes).await.into_iter().flatten().collect();
            let reason = failures.first().cloned().unwrap_or_default();
            self.fed.send_replace(Fed { rounds: round + 1, failed: failures.len(), reason });
        }
    }

    /// Writes the past day, and returns the first failure. Only the targets of a default run have
    /// one, so that `--targets` does not multiply the work.
    pub(super) async fn write_history(&self) -> Option<String> {
        let times_ms = history_times((self.now_ms)());
        for (at, target) in self.targets.iter().enumerate() {
            if (at < JOBS.len() || target.tenant.is_some())
                && let Some(failure) = self.write(at, &times_ms, false).await
            {
                return Some(failure);
            }
        }
        None
    }

    /// Writes one target and returns the failure, if there was one.
    async fn write(&self, i: usize, times_ms: &[i64], with_metadata: bool) -> Option<String> {
        let target = &self.targets[i];
        let mut request = target.scrape(times_ms)?;
        metadata().filter(|_| with_metadata).for_each(|entry| request.metadata(&entry));
        let body = compress(&request)?;
        let tenant = target.tenant.as_ref();
        let Delivery { result, .. } = self.writer.send(&self.urls, i, tenant, body.into()).await;
        result.err().map(|error| format!("{} {}: {error}", target.job, target.instance))
    }
}

#[cfg(test)]
mod tests;
