//! One walk over a request in protobuf: its resources, their scopes, and their metrics.

use std::ops::RangeInclusive;

use proto::labels::{DELTA, METRIC_NAME, TEMPORALITY_LABEL, put_label};
use proto::{MetricType, Times};

use crate::defect::{Defect, Stop, shown};
use crate::deltas::mix;
use crate::instance::Origin;
use crate::labels::{Rank, SharedLabels};
use crate::messages::{Attribute, Metric, Resource, Scope, repeated};
use crate::series::{Output, PointWriter};
use crate::target::TargetAttributes;
use crate::value::{check_length, put_value};
use crate::witnesses::Witnesses;
use crate::{Counts, Error, ResourceAttributes, Settings, Sink};

const TARGET_INFO: &str = "target_info";
/// Half of PromQL's lookback, so that every point of a resource finds a sample of `target_info`.
const TARGET_INFO_INTERVAL_MS: usize = 150_000;
/// The attributes that `job` and `instance` are made of.
const IDENTIFYING: [&[u8]; 3] = [b"service.namespace", b"service.name", b"service.instance.id"];

pub(crate) fn request(
    message: &[u8],
    settings: &Settings,
    sink: &mut dyn Sink,
) -> Result<Counts, Error> {
    let walk = Walk {
        settings,
        out: Output::new(sink, message.len()),
        writer: PointWriter::default(),
        context: Context::default(),
        target: TargetAttributes::default(),
        accepted_ms: None,
        witnesses: Witnesses::default(),
        points: 0,
    };
    walk.request(message).map_err(|stop| match stop {
        Stop::Sink(error) => Error::Sink(error),
        Stop::Defect(defect) => {
            Error::Invalid(format!("the body is no valid ExportMetricsServiceRequest: {defect}"))
        }
    })
}

struct Walk<'a, 's> {
    settings: &'a Settings,
    out: Output<'a, 's>,
    writer: PointWriter<'a>,
    context: Context,
    target: TargetAttributes<'a>,
    /// First and last time of the current resource's accepted points.
    accepted_ms: Option<RangeInclusive<i64>>,
    witnesses: Witnesses,
    points: u64,
}

impl<'a> Walk<'a, '_> {
    fn request(mut self, message: &'a [u8]) -> Result<Counts, Stop> {
        for resource_metrics in repeated(message, "ExportMetricsServiceRequest", 1) {
            self.resource(resource_metrics?)?;
            self.out.stream.entry += 1;
        }
        self.out.deltas.finish(self.out.sink)?;
        Ok(Counts { points: self.points, exemplars_left_out: self.writer.exemplars.left_out })
    }

    fn resource(&mut self, message: &'a [u8]) -> Result<(), Stop> {
        let resource = Resource::of(message)?;
        let of_resource = unless_broken(self.context.set_resource(resource, self.settings))?;
        let resource_hash =
            repeated(message, "ResourceMetrics", 1).map_while(Result::ok).fold(0, mix);
        for scope_metrics in repeated(message, "ResourceMetrics", 2) {
            let scope_metrics = scope_metrics?;
            let scope = repeated(scope_metrics, "ScopeMetrics", 1).map_while(Result::ok);
            let scope_hash = scope.fold(resource_hash, mix);
            let mut of_scope = None;
            if self.settings.promote_scope_metadata {
                let scope = Scope::of(scope_metrics)?;
                of_scope = unless_broken(self.context.set_scope(scope, self.settings))?;
            }
            for metric in repeated(scope_metrics, "ScopeMetrics", 2) {
                let metric = Metric::read(metric?)?;
                self.out.stream.hash = mix(scope_hash, metric.name);
                self.metric(&metric, of_resource.as_ref().or(of_scope.as_ref()))?;
            }
        }
        for (series, start_ns) in self.witnesses.take() {
            self.out.sink.note_resource(&series, start_ns, ResourceAttributes(resource));
        }
        let Some(times_ms) = self.accepted_ms.take() else { return Ok(()) };
        match unless_broken(self.set_target_info(resource))? {
            Some(defect) => self.reject(TARGET_INFO.as_bytes(), &defect),
            None => self.write_target_info(times_ms)?,
        }
        Ok(())
    }

    /// `outer` is the defect of the metric's resource or scope.
    fn metric(&mut self, metric: &Metric<'a>, outer: Option<&Defect>) -> Result<(), Stop> {
        let mut points = metric.points().peekable();
        if points.peek().is_none() {
            return Ok(());
        }
        let own = self.writer.family.set(metric, self.settings).err();
        let name_hash = mix(0, metric.name);
        let mut is_any_own = false;
        for point in points {
            let point = point?;
            self.points += 1;
            if let Some(defect) = outer.or(own.as_ref()) {
                self.reject(metric.name, defect);
            } else if let Some(defect) = unless_broken(self.writer.read(point, self.settings))? {
                self.reject(metric.name, &defect);
            } else if self.write_point()? {
                // Deltas are held back, and those of several resources add up correctly.
                if !self.writer.family.is_delta && self.out.sink.has_kept_last() {
                    let start_ns = self.writer.point.scalars.start_ns;
                    self.witnesses.offer(name_hash, start_ns, || self.writer.plain_series());
                    is_any_own = true;
                } else if !is_any_own {
                    is_any_own = !self.out.sink.is_foreign(self.writer.plain_series());
                }
            }
        }
        if is_any_own {
            self.writer.family.write_metadata(metric.description, self.out.sink);
        }
        Ok(())
    }

    fn write_point(&mut self) -> Result<bool, Stop> {
        let shared = self.context.shared(self.writer.family.is_delta, self.out.sink)?;
        let is_accepted = self.writer.write(shared, &mut self.out)?;
        if is_accepted {
            let time_ms = self.writer.point.time_ms();
            let times = self.accepted_ms.take().unwrap_or(time_ms..=time_ms);
            self.accepted_ms = Some(time_ms.min(*times.start())..=time_ms.max(*times.end()));
        }
        Ok(is_accepted)
    }

    fn reject(&mut self, metric: &[u8], defect: &Defect) {
        self.out.sink.reject(defect.reason(), &|| format!("metric {}: {defect}", shown(metric)));
    }

    /// Sets the writer's labels to those of `target_info`; to none if they would tell nothing.
    fn set_target_info(&mut self, resource: Resource<'a>) -> Result<(), Defect> {
        let PointWriter { point, own, labels, .. } = &mut self.writer;
        let limits = self.out.sink.label_limits();
        point.attributes.clear();
        self.target.clear();
        let mut describes = false;
        for attribute in resource.attributes() {
            let attribute = attribute?;
            let identifies = IDENTIFYING.contains(&attribute.key);
            if !identifies || self.settings.keep_identifying_resource_attributes {
                describes = true;
                self.target.offer(attribute, &limits, self.settings)?;
            }
        }
        if !self.context.is_service {
            // A derived `instance` need not be unique, and one duplicate would fail every join.
            self.context.target.clear();
            self.context.target.push(TEMPORALITY_LABEL, b"")?;
        }
        if describes {
            let (names, bytes) = self.context.target.size();
            let names_max = limits.names_max.saturating_sub(names + 1);
            let name_bytes = METRIC_NAME.len() + TARGET_INFO.len();
            let bytes_max = limits.bytes_max.saturating_sub(bytes + name_bytes);
            point.attributes.extend(self.target.fitting(names_max, bytes_max));
        } else {
            self.context.target.clear();
        }
        own.set(&point.attributes, self.settings)?;
        labels.set(own, &self.context.target, "");
        Ok(())
    }

    fn write_target_info(&mut self, times_ms: RangeInclusive<i64>) -> Result<(), Stop> {
        let left_out = self.target.left_out.take();
        // Without `job` and `instance` no query can join it to a series.
        if !self.writer.labels.has_target() {
            return Ok(());
        }
        if let Some(key) = left_out {
            self.out.sink.warn(&|| {
                format!(
                    "target_info lacks resource attributes such as {}: they are not valid labels, \
                     or exceed max_label_names_per_series, max_label_name_length, \
                     max_label_value_length or max_labels_size_bytes",
                    shown(key)
                )
            });
        }
        let mut name = Vec::new();
        put_label(&mut name, METRIC_NAME.as_bytes(), TARGET_INFO.as_bytes());
        let (first_ms, last_ms) = times_ms.into_inner();
        let times = (first_ms..last_ms).step_by(TARGET_INFO_INTERVAL_MS).chain([last_ms]);
        self.out.sink.reserve(times.size_hint().0.saturating_mul(size_of::<(Times, f64)>()))?;
        let samples: Vec<_> = times.map(|time_ms| (Times::at(time_ms), 1.0)).collect();
        self.out.sink.samples(self.writer.labels.series(&name, None), &samples)?;
        if self.out.sink.has_kept_last() {
            self.out.sink.metadata(TARGET_INFO, MetricType::Gauge, "Target metadata", "");
        }
        Ok(())
    }
}

/// The defect that rejects points, if there is one. A broken message is an error.
#[inline]
fn unless_broken(result: Result<(), Defect>) -> Result<Option<Defect>, Defect> {
    match result {
        Err(broken @ Defect::Broken(_)) => Err(broken),
        other => Ok(other.err()),
    }
}

/// The labels that the current resource and scope give to their points.
#[derive(Default)]
struct Context {
    promoted: SharedLabels,
    /// `job` and `instance`, and an empty temporality, which keeps attributes from posing as it.
    target: SharedLabels,
    /// Whether the resource has a `service.name` or a `service.instance.id`.
    is_service: bool,
    scope: SharedLabels,
    /// All of them. The first point that needs them merges them, so that a body with millions of
    /// scopes and no points does not copy a large resource millions of times.
    shared: SharedLabels,
    /// Whether `shared` is that of deltas; `None` if it is out of date.
    is_of_deltas: Option<bool>,
    text: Vec<u8>,
}

impl Context {
    fn set_resource(&mut self, resource: Resource<'_>, settings: &Settings) -> Result<(), Defect> {
        self.is_of_deltas = None;
        self.promoted.clear();
        self.target.clear();
        let mut identifying = [None; IDENTIFYING.len()];
        let mut origin = Origin::default();
        for attribute in resource.attributes() {
            let attribute = attribute?;
            origin.offer(attribute);
            if let Some(at) = IDENTIFYING.iter().position(|key| *key == attribute.key) {
                identifying[at].get_or_insert(attribute.value);
            }
            if settings.promotion.takes(attribute.key) {
                self.promoted.push_attribute(attribute, Rank::Fallback, settings)?;
            }
        }
        let [namespace, name, instance] = identifying;
        self.target.push(TEMPORALITY_LABEL, b"")?;
        self.set_instance(instance, &origin, settings)?;
        let Some(name) = name else { return Ok(()) };
        self.text.clear();
        if let Some(namespace) = namespace {
            put_value(&mut self.text, namespace)?;
            self.text.push(b'/');
        }
        put_value(&mut self.text, name)?;
        self.is_service |= !self.text.is_empty();
        if self.text.is_empty() { Ok(()) } else { self.target.push("job", &self.text) }
    }

    fn set_instance(
        &mut self,
        id: Option<&[u8]>,
        origin: &Origin<'_>,
        settings: &Settings,
    ) -> Result<(), Defect> {
        self.text.clear();
        put_value(&mut self.text, id.unwrap_or_default())?;
        self.is_service = !self.text.is_empty();
        let mut rank = Rank::Override;
        if self.text.is_empty() {
            origin.put_instance(&mut self.text, &settings.promotion)?;
            // Points that differ only in their own `instance` must stay apart.
            rank = Rank::Fallback;
        }
        if self.text.is_empty() {
            Ok(())
        } else {
            self.target.push_as(rank, "instance", &self.text)
        }
    }

    fn set_scope(&mut self, scope: Scope<'_>, settings: &Settings) -> Result<(), Defect> {
        self.is_of_deltas = None;
        self.scope.clear();
        if scope.name.is_empty() {
            return Ok(());
        }
        for attribute in scope.attributes() {
            let Attribute { key, value } = attribute?;
            check_length(key.len())?;
            self.text.clear();
            self.text.extend_from_slice(b"otel_scope_");
            self.text.extend_from_slice(key);
            let prefixed = Attribute { key: &self.text, value };
            self.scope.push_attribute(prefixed, Rank::Override, settings)?;
        }
        self.scope.push("otel_scope_name", scope.name)?;
        self.scope.push("otel_scope_version", scope.version)?;
        self.scope.push("otel_scope_schema_url", scope.schema_url)
    }

    fn shared(&mut self, is_delta: bool, sink: &mut dyn Sink) -> Result<&SharedLabels, Stop> {
        if self.is_of_deltas != Some(is_delta) {
            self.is_of_deltas = Some(is_delta);
            self.shared.clear();
            if is_delta {
                self.shared.push(TEMPORALITY_LABEL, DELTA.as_bytes())?;
            }
            for labels in [&self.scope, &self.target, &self.promoted] {
                self.shared.extend(labels);
            }
            self.shared.sort();
            // This bounds the work: a long label may be overridden, and then no series has it.
            sink.reserve(self.shared.bytes())?;
        }
        Ok(&self.shared)
    }
}
