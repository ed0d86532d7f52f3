//! Collects the series of one write, within the size limits of its tenant and the memory budget.

use bytes::Bytes;
use proto::remote_write::Value;
use proto::{Labels, TenantName};

use super::ingester::{Ingester, WriteError, no_room};
use super::request::{REQUEST_SERIES_MAX, Request, SeriesRules};
use crate::tenants::fair_budget::Held;
use crate::tenants::limits::TenantLimits;

/// A write that is being decoded. Samples that can never be accepted are no error here: the outcome
/// of the write names them.
pub struct RequestBuilder<'a> {
    ingester: &'a Ingester,
    limits: &'a TenantLimits,
    rules: SeriesRules<'a>,
    request: Request,
    /// Memory of the decoded request.
    permit: Option<Held>,
    decoded_bytes: usize,
}

impl<'a> RequestBuilder<'a> {
    pub(super) fn new(
        ingester: &'a Ingester,
        tenant: &TenantName,
        limits: &'a TenantLimits,
        rules: SeriesRules<'a>,
    ) -> RequestBuilder<'a> {
        let request = Request::empty(tenant.clone());
        RequestBuilder { ingester, limits, rules, request, permit: None, decoded_bytes: 0 }
    }

    /// Adds timestamps and values of one series.
    pub fn series(&mut self, labels: &Labels, samples: &[(i64, f64)]) -> Result<(), WriteError> {
        check_count("series", self.request.series() + 1, REQUEST_SERIES_MAX, "a fixed limit")?;
        self.reserve(labels.as_bytes().len() + size_of_val(samples))?;
        let values = samples.iter().map(|(time, value)| Ok(Value::Sample(*time, *value)));
        self.request.take_series(labels.as_bytes(), || labels.to_bytes(), values, &self.rules)
    }

    /// Adds the series and metadata of a remote write 1.0 body in snappy's block format.
    pub fn remote_write(&mut self, body: &[u8]) -> Result<(), WriteError> {
        let length = snap::raw::decompress_len(body).map_err(not_snappy)?;
        self.reserve(length)?;
        let mut decoded = vec![0; length];
        let written =
            snap::raw::Decoder::new().decompress(body, &mut decoded).map_err(not_snappy)?;
        decoded.truncate(written);
        let taken = self.request.take_body(&Bytes::from(decoded), &self.rules);
        taken.map_err(|error| WriteError::Invalid(error.to_string()))
    }

    /// Charges decoded bytes, before they are allocated.
    fn reserve(&mut self, bytes: usize) -> Result<(), WriteError> {
        self.decoded_bytes = self.decoded_bytes.saturating_add(bytes);
        let total = self.decoded_bytes;
        check_count(
            "bytes decompressed",
            total,
            self.limits.request_bytes_max,
            "size_bytes_limit",
        )?;
        let limit = self.ingester.decoded_bytes_max;
        if total > limit {
            return Err(WriteError::TooLarge(format!(
                "the body has {total} bytes decompressed; at most {limit} are allowed \
                 (--receive.decoded-bytes-max)"
            )));
        }
        let Some(permit) = &mut self.permit else {
            self.permit = Some(self.ingester.reserve(&self.request.tenant, bytes)?);
            return Ok(());
        };
        if permit.try_grow(bytes as u64) { Ok(()) } else { Err(no_room()) }
    }

    pub(super) fn finish(self) -> Result<(Request, Option<Held>), WriteError> {
        let RequestBuilder { ingester, limits, mut request, permit, .. } = self;
        check_size(&request, limits)
            .inspect_err(|_| ingester.metrics.count_refused(&request.tenant, request.samples()))?;
        request.resolve(&ingester.aliases);
        Ok((request, permit))
    }
}

fn check_size(request: &Request, limits: &TenantLimits) -> Result<(), WriteError> {
    check_count("series", request.series(), limits.request_series_max, "series_limit")?;
    check_count("samples", request.samples(), limits.request_samples_max, "samples_limit")
}

fn check_count(what: &str, found: usize, max: usize, limit: &str) -> Result<(), WriteError> {
    if found <= max {
        return Ok(());
    }
    Err(WriteError::TooLarge(format!(
        "the request has {found} {what}; at most {max} are allowed ({limit})"
    )))
}

fn not_snappy(error: snap::Error) -> WriteError {
    WriteError::Invalid(format!("the body is not snappy (block format): {error}"))
}
