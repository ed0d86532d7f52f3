//! Collects the series of one write, within the size limits of its tenant and the memory budget.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{KeyedMap, Labels, MetadataEntry, MetricType, SeriesId, TenantName, Times};
use tenants::fair_budget::Held;
use tenants::limits::{LabelLimits, TenantLimits};
use tenants::pair_settings::why_elected;
use tokio::time::Instant;

use super::SeriesWriter;
use super::ingester::{Ingester, WriteError};
use super::metadata::{MetadataKey, key_of};
use super::outcome::Unavailable;
use super::relabeling::{Relabeler, Split};
use super::request::{
    AcceptedTime, LabelSpans, METADATA_ENTRIES_MAX, METADATA_ENTRY_BYTES_MAX, REQUEST_SERIES_MAX,
    Request, SeriesRules,
};

/// Small amounts of memory are reserved in such steps.
const STEP_BYTES: usize = 64 << 10;

/// A write that is being decoded. Samples that can never be accepted are no error here: the outcome
/// of the write names them.
pub struct RequestBuilder<'a> {
    ingester: &'a Ingester,
    pub(super) rules: SeriesRules<'a>,
    pub(super) request: Request,
    /// Without one, all series stay as they are.
    pub(super) relabeler: Option<Relabeler>,
    /// The body of remote write, which the passes for several tenants share.
    pub(super) decompressed: Option<Bytes>,
    /// Memory of the decoded request.
    permit: Option<Held>,
    body_bytes: usize,
    /// These, and what is written out from them.
    decoded_bytes: usize,
    /// How many of [`Request::rich_bytes`] are among them.
    rich_bytes: usize,
    /// The entries that [`RequestBuilder::metadata`] added.
    metadata: KeyedMap<MetadataKey, ()>,
    began: Instant,
}

/// A write that is decoded.
pub(super) struct Built {
    pub request: Request,
    pub permit: Option<Held>,
    /// The metadata to remember once it is durable.
    pub metadata: Vec<MetadataKey>,
}

impl<'a> RequestBuilder<'a> {
    pub(super) fn new(
        ingester: &'a Ingester,
        tenant: &TenantName,
        rules: SeriesRules<'a>,
    ) -> RequestBuilder<'a> {
        RequestBuilder {
            ingester,
            rules,
            request: Request::empty(tenant.clone()),
            relabeler: None,
            decompressed: None,
            permit: None,
            body_bytes: 0,
            decoded_bytes: 0,
            rich_bytes: 0,
            metadata: KeyedMap::default(),
            began: Instant::now(),
        }
    }

    /// Applies the relabel rules to the series that follow.
    pub(super) fn relabel(&mut self, split: Option<Split>) {
        let mut relabeler =
            Relabeler::new(self.request.tenant.clone(), self.ingester.quota.limits());
        relabeler.split = split;
        self.relabeler = Some(relabeler).filter(|relabeler| !relabeler.is_idle());
    }

    /// For the results of queries, which show their tenant in this label.
    pub fn omit_tenant_label(&mut self, name: &str) {
        let new = || Relabeler::new(self.request.tenant.clone(), self.ingester.quota.limits());
        self.relabeler.get_or_insert_with(new).implied_label = Some(name.to_owned());
    }

    /// Fails while nodes of 0.7 would store the tenant's HA pairs under other labels.
    pub(super) fn check_no_election(&self) -> Result<(), WriteError> {
        let tenant = self.request.tenant.as_str();
        let elected = self.ingester.routing.cluster().elected_pairs();
        match elected.iter().any(|pair| pair.tenant() == tenant) {
            true => Err(Unavailable::NotReady(why_elected(tenant)).into()),
            false => Ok(()),
        }
    }

    /// The other tenants that the series have named.
    pub(super) fn take_other_tenants(&mut self) -> BTreeMap<TenantName, u64> {
        let split = self.relabeler.as_mut().and_then(|relabeler| relabeler.split.as_mut());
        split.map(|split| std::mem::take(&mut split.others)).unwrap_or_default()
    }

    /// Whether series can name their tenants.
    pub fn is_split(&self) -> bool {
        self.relabeler.as_ref().is_some_and(|relabeler| relabeler.split.is_some())
    }

    /// Forgets the metadata of a request that has no tenant of its own to keep it.
    pub(super) fn drop_metadata(&mut self) {
        self.metadata.clear();
        self.request.metadata.clear();
    }

    /// Another value at a sample's timestamp is expected, and is not counted as a rejection.
    pub fn expect_conflicts(&mut self) {
        self.request.expects_conflicts = true;
    }

    pub(super) fn decoded_bytes(&self) -> usize {
        self.decoded_bytes
    }

    /// See [`Relabeler::is_later_pass`].
    pub(crate) fn is_later_pass(&self) -> bool {
        self.relabeler.as_ref().is_some_and(Relabeler::is_later_pass)
    }

    /// Whether the last series is stored for this tenant, and was not dropped by a rule.
    pub fn has_kept_last(&self) -> bool {
        self.relabeler.as_ref().is_none_or(|relabeler| relabeler.has_kept_last)
    }

    /// Shows in the tenant's usage that several senders write to the same series.
    pub fn count_merged(&self, reason: &'static str, text: &str) {
        let reason = telemetry::metrics::Reason::Merged(reason);
        self.ingester.metrics.count_refusal(&self.request.tenant, reason, 1, text);
    }

    pub fn accepted(&self) -> AcceptedTime {
        self.rules.accepted
    }

    /// The tenant's limits on the labels of a series.
    pub fn label_limits(&self) -> LabelLimits {
        self.rules.limits.labels
    }

    /// The id of the tenant's series with these canonical labels.
    pub fn id_of(&self, labels: &[u8]) -> SeriesId {
        self.rules.hasher.id_of(labels)
    }

    /// The same after relabeling; `None` without it, or if this pass does not store the series.
    pub fn relabeled_id(&mut self, labels: &[u8]) -> Option<SeriesId> {
        let stored = self.relabeler.as_mut()?.stored_labels(labels)?;
        Some(self.rules.hasher.id_of(stored))
    }

    /// Adds timestamps and values of one series.
    pub fn series(&mut self, labels: &Labels, samples: &[(i64, f64)]) -> Result<(), WriteError> {
        let labels = labels.as_bytes();
        self.reserve_body(labels.len() + size_of_val(samples))?;
        let added = self.add_series(
            labels,
            |spans| spans.push_copy(labels),
            |writer| {
                samples
                    .iter()
                    .for_each(|(time_ms, value)| writer.sample(Times::at(*time_ms), *value));
            },
        );
        added.map(drop)
    }

    /// Adds what `fill` writes of one series. `labels` are entries as in remote write 1.0, at best
    /// [canonical](proto::labels::put_label).
    #[inline]
    pub fn series_with(
        &mut self,
        labels: &[u8],
        fill: impl FnOnce(&mut SeriesWriter<'_>),
    ) -> Result<(), WriteError> {
        if !self.add_series(labels, |spans| spans.push_copy(labels), fill)? && self.is_later_pass()
        {
            return Ok(());
        }
        let bytes = self.request.spans.charge_copy(labels.len(), self.body_bytes);
        let grown = self.take_rich_bytes();
        self.reserve(bytes + grown)
    }

    /// The same for labels that `keep` adds. Returns `false` if another pass takes the series.
    #[inline]
    pub(super) fn series_kept_by(
        &mut self,
        labels: &[u8],
        keep: impl FnOnce(&mut LabelSpans),
        fill: impl FnOnce(&mut SeriesWriter<'_>),
    ) -> Result<bool, WriteError> {
        let is_own = self.add_series(labels, keep, fill)?;
        if is_own || !self.is_later_pass() {
            let grown = self.take_rich_bytes();
            self.reserve(labels.len() + grown)?;
        }
        Ok(is_own)
    }

    #[inline]
    fn add_series(
        &mut self,
        labels: &[u8],
        keep: impl FnOnce(&mut LabelSpans),
        fill: impl FnOnce(&mut SeriesWriter<'_>),
    ) -> Result<bool, WriteError> {
        self.check_series()?;
        Ok(self.request.add_series(&self.rules, self.relabeler.as_mut(), labels, keep, fill))
    }

    /// Adds a series with one float, but not its labels. `None` if that needs a check, more memory
    /// or a rejection: then nothing was added.
    #[inline(always)]
    pub(super) fn add_float(&mut self, labels: &[u8], time_ms: i64, value: f64) -> Option<()> {
        let decoded_bytes = self.decoded_bytes + labels.len();
        let has_room =
            decoded_bytes <= self.held_bytes() && self.request.series() < REQUEST_SERIES_MAX;
        let rules = &self.rules;
        let is_timely = rules.accepted.has(time_ms) && time_ms > rules.erased_until_ms;
        if !has_room || !is_timely || rules.limits.labels.check(labels).is_err() {
            return None;
        }
        self.decoded_bytes = decoded_bytes;
        self.request.push_id(rules, labels);
        self.request.push_float(time_ms, value);
        Some(())
    }

    #[inline]
    fn check_series(&self) -> Result<(), WriteError> {
        check_count("series", self.request.series() + 1, REQUEST_SERIES_MAX, None)
    }

    #[inline]
    fn take_rich_bytes(&mut self) -> usize {
        let now = self.request.rich_bytes();
        now - std::mem::replace(&mut self.rich_bytes, now)
    }

    /// Adds the metadata of a metric family, unless this node has lately stored the same.
    pub fn metadata(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str) {
        if !self.is_later_pass() {
            self.raw_metadata(metric_type, [family, help, unit].map(str::as_bytes));
        }
    }

    /// `texts` are family, help and unit.
    pub fn raw_metadata(&mut self, metric_type: MetricType, texts: [&[u8]; 3]) {
        // Many families may share one long text. So much of it is enough to leave them out.
        let texts = texts.map(|text| &text[..text.len().min(METADATA_ENTRY_BYTES_MAX + 1)]);
        // The others come with a later request, when these are remembered.
        if self.metadata.len() >= METADATA_ENTRIES_MAX {
            return;
        }
        let key = key_of(self.rules.hasher.seed(), metric_type, texts);
        if self.ingester.sent_metadata.has(key, self.began) || self.metadata.contains_key(&key) {
            return;
        }
        let bytes = texts.iter().map(|text| text.len()).sum();
        if self.reserve(bytes).is_err() {
            // Metadata fails no write.
            self.decoded_bytes -= bytes;
            return;
        }
        self.metadata.insert(key, ());
        let [family, help, unit] = texts.map(|text| String::from_utf8_lossy(text).into_owned());
        self.request.take_metadata(MetadataEntry { family, metric_type, help, unit });
    }

    /// Counts samples that can never be accepted. `reason` is the key of a limit or a fixed word.
    pub fn reject(&mut self, reason: &'static str, count: u64, why: impl FnOnce() -> String) {
        if !self.is_split() {
            self.request.rejections.add_for(reason, count, why);
        } else if !self.is_later_pass() {
            self.request.rejections.add_of_any_tenant(reason, count, why);
        }
    }

    /// Charges bytes of the decompressed body, before they are allocated.
    pub fn reserve_body(&mut self, bytes: usize) -> Result<(), WriteError> {
        self.body_bytes = self.body_bytes.saturating_add(bytes);
        let total = self.body_bytes;
        // The body also has the series of other tenants.
        let own_max =
            if self.is_later_pass() { usize::MAX } else { self.rules.limits.request_bytes_max };
        self.check_body(own_max)?;
        let limit = self.ingester.decoded_bytes_max;
        if total > limit {
            return Err(WriteError::too_large(format!(
                "the body has {total} bytes decompressed; at most {limit} are allowed \
                 (--receive.decoded-bytes-max)"
            )));
        }
        self.decoded_bytes = self.decoded_bytes.saturating_add(bytes);
        self.hold(0)
    }

    pub(super) fn check_body(&self, bytes_max: usize) -> Result<(), WriteError> {
        check_count("bytes decompressed", self.body_bytes, bytes_max, Some("size_bytes_limit"))
    }

    /// Decompresses a body with zstd, and charges it. Later passes get that of the first one.
    pub fn decompress_zstd(&mut self, body: &[u8]) -> Result<Bytes, WriteError> {
        if let Some(decompressed) = self.decompressed.as_ref().filter(|_| self.is_later_pass()) {
            return Ok(decompressed.clone());
        }
        let bytes_max = self.ingester.decoded_bytes_max;
        let plain = super::zstd::decompress(body, bytes_max, |bytes| self.reserve_body(bytes))?;
        Ok(self.decompressed.insert(plain.into()).clone())
    }

    /// Charges other memory of the request.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) -> Result<(), WriteError> {
        self.decoded_bytes = self.decoded_bytes.saturating_add(bytes);
        if self.decoded_bytes <= self.held_bytes() { Ok(()) } else { self.hold(STEP_BYTES) }
    }

    #[inline]
    fn held_bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, |permit| permit.amount() as usize)
    }

    /// Takes the decoded bytes, and so many more, from the budget.
    fn hold(&mut self, ahead: usize) -> Result<(), WriteError> {
        let limit = self.ingester.decoded_bytes_max;
        if self.decoded_bytes > limit {
            return Err(WriteError::too_large(format!(
                "the request has over {limit} bytes with its labels and histograms written out \
                 (--receive.decoded-bytes-max)"
            )));
        }
        let more = (self.decoded_bytes + ahead).min(limit).saturating_sub(self.held_bytes());
        let more = self.ingester.reserve(&self.request.tenant, more)?;
        match &mut self.permit {
            Some(permit) => permit.join(more),
            None => self.permit = Some(more),
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Built, WriteError> {
        let grown = self.take_rich_bytes();
        self.reserve(grown)?;
        let RequestBuilder { ingester, rules, mut request, permit, metadata, .. } = self;
        request.resolve(&ingester.aliases);
        check_size(&request, rules.limits)
            .inspect_err(|_| ingester.metrics.count_refused(&request.tenant, request.samples()))?;
        Ok(Built { request, permit, metadata: metadata.into_keys().collect() })
    }
}

fn check_size(request: &Request, limits: &TenantLimits) -> Result<(), WriteError> {
    check_count("series", request.series(), limits.request_series_max, Some("series_limit"))?;
    check_count("histograms", request.histograms(), REQUEST_SERIES_MAX, None)?;
    let samples = request.sent().samples as usize;
    check_count("samples", samples, limits.request_samples_max, Some("samples_limit"))
}

#[inline]
pub(super) fn check_count(
    what: &str,
    found: usize,
    max: usize,
    key: Option<&'static str>,
) -> Result<(), WriteError> {
    if found <= max {
        return Ok(());
    }
    let limit = key.unwrap_or("a fixed limit");
    let text = format!("the request has {found} {what}; at most {max} are allowed ({limit})");
    Err(WriteError::TooLarge { key, text })
}
