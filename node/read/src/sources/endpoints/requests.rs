//! Writes the requests to a store. Pure functions.

use prost::Message;
use proto::Matcher;
use proto::labels::METRIC_NAME;
use proto::thanos::{self as pb, Aggr, PartialResponseStrategy};
use storage::Selection;

use super::announced::Announced;
use super::matchers::VIA_LABEL;
use super::responses::{COARSE_MS, FINE_MS, MessageKind};
use crate::context::label_rules::present;
use crate::context::scope::op_number;

/// Series per message. Thanos does not limit a batch's bytes, so long ranges are not batched.
const BATCH_SERIES: i64 = 64;
const BATCHED_RANGE_MS_MAX: i64 = 3 * 3_600_000;
/// Prometheus' limit on timestamps. A sidecar cannot forward times beyond it.
const TIME_MS_MAX: i64 = 9_223_309_901_257_974_000;

#[derive(Clone, Copy)]
pub(super) enum WantedData<'a> {
    Series,
    /// The values of a label, or the names if it is "".
    Texts(&'a str),
    /// The metadata of one family, or of all if the name is "".
    Metadata(&'a str),
}

impl WantedData<'_> {
    /// Whether a store's error only says that it cannot have the label. Prometheus 2 refuses
    /// names such as `service.name`, and a sidecar passes that on as text.
    pub(super) fn is_absent_by(self, error: &str) -> bool {
        matches!(self, WantedData::Texts(name) if !is_plain(name))
            && error.contains("invalid label name")
    }
}

#[derive(Clone, Copy)]
pub(super) struct StoreCall<'a> {
    pub announced: &'a Announced,
    /// Its matchers are ignored in favour of `matchers`.
    pub selection: &'a Selection,
    pub wanted: WantedData<'a>,
    pub matchers: &'a [Matcher],
    /// The matchers on [`VIA_LABEL`].
    pub via: &'a [Matcher],
    /// Whether the store must return an error instead of a partial response.
    pub is_strict: bool,
    /// Whether to request the minimum and maximum of downsampled data.
    pub has_extremes: bool,
}

/// The gRPC path, the request, and the kind of the response's messages.
type EncodedCall = (&'static str, Vec<u8>, MessageKind);

impl StoreCall<'_> {
    pub(super) fn encode(self) -> EncodedCall {
        let [start, end] = self.times();
        let partial_response_strategy = self.strategy();
        match self.wanted {
            WantedData::Series if self.selection.exemplars => {
                let query = self.exemplar_query();
                let request = pb::ExemplarsRequest { query, start, end, partial_response_strategy };
                ("/thanos.Exemplars/Exemplars", request.encode_to_vec(), MessageKind::Exemplars)
            }
            WantedData::Series => self.for_series(),
            WantedData::Texts(name) => self.for_labels(name),
            WantedData::Metadata(family) => {
                let metric = family.to_owned();
                let request =
                    pb::MetricMetadataRequest { metric, limit: -1, partial_response_strategy };
                ("/thanos.Metadata/MetricMetadata", request.encode_to_vec(), MessageKind::Metadata)
            }
        }
    }

    fn times(self) -> [i64; 2] {
        let Selection { start_ms, end_ms, .. } = *self.selection;
        [start_ms, end_ms].map(|ms| ms.clamp(-TIME_MS_MAX, TIME_MS_MAX))
    }

    fn strategy(self) -> i32 {
        match self.is_strict {
            true => PartialResponseStrategy::Abort.into(),
            false => PartialResponseStrategy::Warn.into(),
        }
    }

    /// The matchers that name the clusters which a querier must not call again.
    fn passed(self) -> Vec<Matcher> {
        self.via.iter().filter(|_| self.announced.is_querier()).cloned().collect()
    }

    fn exemplar_query(self) -> String {
        let mut matchers = [self.matchers, &self.passed()].concat();
        if !self.announced.is_querier() {
            // This call does not match on external labels. The unpacker does.
            let sets = &self.announced.label_sets;
            matchers.retain(|it| !sets.iter().any(|labels| labels.contains_key(it.name())));
        }
        let texts = with_name(matchers).into_iter().map(|matcher| {
            // PromQL knows all escapes of JSON. Older stores refuse a name in quotes.
            let [name, value] = [matcher.name(), matcher.value()].map(serde_json::Value::from);
            let op = ["=", "!=", "=~", "!~"][op_number(matcher.op()) as usize];
            if is_plain(matcher.name()) {
                format!("{}{op}{value}", matcher.name())
            } else {
                format!("{name}{op}{value}")
            }
        });
        format!("{{{}}}", Vec::from_iter(texts).join(","))
    }

    /// A matcher makes a store read series instead of just its index. So this adds matchers only
    /// where needed, and sends the `via` values in `without_replica_labels`.
    fn for_labels(self, name: &str) -> EncodedCall {
        let mut matchers = self.matchers.to_vec();
        let may_ask_prometheus =
            self.announced.component == "sidecar" || self.announced.is_thanos_query();
        if may_ask_prometheus && matchers.iter().any(Matcher::matches_empty) {
            matchers = with_name(matchers);
        }
        let passed = self.passed().into_iter().map(|it| format!("{VIA_LABEL}{}", it.value()));
        let [start, end] = self.times();
        let matchers = encoded(&matchers);
        let without_replica_labels = passed.collect();
        let partial_response_strategy = self.strategy();
        if name.is_empty() {
            let request = pb::LabelNamesRequest {
                start,
                end,
                matchers,
                without_replica_labels,
                partial_response_strategy,
                ..<_>::default()
            };
            return ("/thanos.Store/LabelNames", request.encode_to_vec(), MessageKind::Texts);
        }
        let request = pb::LabelValuesRequest {
            label: name.to_owned(),
            start,
            end,
            matchers,
            without_replica_labels,
            partial_response_strategy,
            ..<_>::default()
        };
        ("/thanos.Store/LabelValues", request.encode_to_vec(), MessageKind::Texts)
    }

    fn for_series(self) -> EncodedCall {
        let Selection { labels_only, resolution_max_ms, .. } = *self.selection;
        // Only a Store Gateway returns all aggregates. granary may return averages instead.
        let resolution_max_ms = match resolution_max_ms {
            _ if self.announced.component != "store" => 0,
            COARSE_MS.. => COARSE_MS,
            FINE_MS.. => FINE_MS,
            _ => 0,
        };
        let parts = [Aggr::Count, Aggr::Sum, Aggr::Counter, Aggr::Min, Aggr::Max].map(i32::from);
        let [start_ms, end_ms] = self.times();
        // A downsampled value stands for the time until the next one.
        let margin_ms = if labels_only { 0 } else { resolution_max_ms };
        let is_short = labels_only || end_ms.saturating_sub(start_ms) <= BATCHED_RANGE_MS_MAX;
        let request = pb::SeriesRequest {
            min_time: start_ms - margin_ms,
            max_time: end_ms + margin_ms,
            matchers: encoded(&with_name([self.matchers, &self.passed()].concat())),
            max_resolution_window: if labels_only { COARSE_MS } else { resolution_max_ms },
            aggregates: parts[..if self.has_extremes { 5 } else { 3 }].to_vec(),
            skip_chunks: labels_only,
            response_batch_size: if is_short { BATCH_SERIES } else { 0 },
            partial_response_strategy: self.strategy(),
            ..<_>::default()
        };
        let content =
            MessageKind::Series { labels_only, resolution_max_ms, has_extremes: self.has_extremes };
        ("/thanos.Store/Series", request.encode_to_vec(), content)
    }
}

fn is_plain(name: &str) -> bool {
    name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
        && !name.starts_with(|it: char| it.is_ascii_digit())
}

/// Adds `__name__!=""` if needed: a sidecar rejects a selector with only its external labels.
fn with_name(mut matchers: Vec<Matcher>) -> Vec<Matcher> {
    if !matchers.iter().any(|it| it.name() == METRIC_NAME && !it.matches_empty()) {
        matchers.push(present(METRIC_NAME));
    }
    matchers
}

fn encoded(matchers: &[Matcher]) -> Vec<pb::LabelMatcher> {
    let each = matchers.iter().map(|it| pb::LabelMatcher {
        r#type: op_number(it.op()).cast_signed(),
        name: it.name().to_owned(),
        value: it.value().to_owned(),
    });
    each.collect()
}
