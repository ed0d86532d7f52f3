//! Writes a request whose series name their tenants (`--receive.split-tenant-label-name`).
//!
//! Each tenant gets a pass over the body, which is an ordinary write under its own limits. The
//! first pass is that of the request's own tenant, and finds the others. If a tenant is refused for
//! long, only its series are rejected: the sender would else hold back those of all tenants.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::{Stream, StreamExt, stream};
use proto::TenantName;
use telemetry::metrics::Reason;
use tenants::users::Caller;
use tokio::time::{Instant, timeout_at};

use super::ingester::BODY_DEADLINE;
use super::outcome::{Rejections, WriteOutcome};
use super::outcome_metrics::{count_failed_write, count_written, reason_of};
use super::relabeling::Split;
use super::{Ingester, RequestBuilder, WriteError};

/// Passes of one request that wait for their replicas at the same time.
const PASSES_MAX: usize = 16;
/// Most bytes that all passes of one request may read.
const READ_BYTES_MAX: usize = 2 << 30;

type Written = Result<WriteOutcome, WriteError>;

/// Who writes a request, and for which tenant.
pub struct Writer {
    pub caller: Arc<Caller>,
    pub tenant: TenantName,
    /// Whether `tenant` only pays for the request, and each series must name its own.
    pub lacks_tenant: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// If it takes no series, the limits of its tenant do not apply.
    First { takes_none: bool },
    /// The first one has found so many series of this tenant.
    Later { series: u64 },
}

impl Ingester {
    /// Whether series can name their tenants.
    pub fn splits_tenants(&self) -> bool {
        self.quota.limits().relabel_file().split_label().is_some()
    }

    /// [`Ingester::write_body`] for a caller whose series may name other tenants.
    pub async fn receive(
        &self,
        writer: &Writer,
        length: Option<usize>,
        chunks: impl Stream<Item = Result<Bytes, impl Display>> + Unpin,
        decode: impl Fn(&mut RequestBuilder<'_>, &[u8]) -> Result<(), WriteError>,
    ) -> Written {
        let tenant = &writer.tenant;
        let Some(label) = self.quota.limits().relabel_file().split_label() else {
            return self.write_body(tenant, length, chunks, decode).await;
        };
        let read = timeout_at(Instant::now() + BODY_DEADLINE, self.read(tenant, length, chunks));
        let read = read.await.unwrap_or(Err(WriteError::SlowBody));
        let (body, _permit) = read.inspect_err(|e| count_failed_write(&self.metrics, tenant, e))?;
        let pass = |builder: &mut RequestBuilder<'_>, caller: Option<Arc<Caller>>| {
            let lacks_tenant = writer.lacks_tenant && caller.is_some();
            let others = BTreeMap::new();
            builder.relabel(Some(Split { label: label.to_owned(), caller, lacks_tenant, others }));
            decode(builder, &body)
        };
        let (found, tenants) = oneshot::channel();
        let first =
            self.write_part(tenant, Pass::First { takes_none: writer.lacks_tenant }, |builder| {
                pass(builder, Some(writer.caller.clone()))?;
                if writer.lacks_tenant {
                    builder.drop_metadata();
                    builder.check_body(self.quota.limits().of(tenant).request_bytes_max)?;
                }
                let others = builder.take_other_tenants();
                // Nobody listens only if this write is dropped too.
                let _ = found.send((others, builder.decoded_bytes(), builder.decompressed.clone()));
                Ok(())
            });
        let others = async {
            let (tenants, bytes, decompressed) = tenants.await.unwrap_or_default();
            let passes = stream::iter(&tenants).enumerate().map(|(number, (tenant, series))| {
                let decompressed = decompressed.clone();
                self.write_part(tenant, Pass::Later { series: *series }, move |builder| {
                    check_size(number + 1, bytes)?;
                    builder.decompressed = decompressed;
                    pass(builder, None)
                })
            });
            passes.buffered(PASSES_MAX).collect::<Vec<_>>().await
        };
        let (first, others) = futures::join!(first, others);
        let mut all = others.into_iter().fold(first, merged)?;
        // No pass has stored anything.
        all.copies = if all.copies == usize::MAX { 0 } else { all.copies };
        Ok(all)
    }

    async fn write_part(
        &self,
        tenant: &TenantName,
        pass: Pass,
        fill: impl FnOnce(&mut RequestBuilder<'_>) -> Result<(), WriteError>,
    ) -> Written {
        let decoded = Cell::new(None);
        let written =
            self.write_uncounted(tenant, pass == Pass::First { takes_none: true }, |builder| {
                fill(builder)?;
                let request = &builder.request;
                decoded.set(Some((request.sent().samples, request.rejections.clone())));
                Ok(())
            });
        let error = match written.await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        let part = decoded.into_inner().or(match pass {
            Pass::First { .. } => None,
            Pass::Later { series } => Some((series, Rejections::default())),
        });
        let outcome =
            part.and_then(|(samples, rejections)| rejected(tenant, &error, samples, rejections));
        match &outcome {
            Some(outcome) => count_written(&self.metrics, tenant, outcome),
            None => count_failed_write(&self.metrics, tenant, &error),
        }
        outcome.ok_or(error)
    }
}

/// The outcome of a failed pass with so many samples, unless a retry of the request can help it.
fn rejected(
    tenant: &TenantName,
    error: &WriteError,
    samples: u64,
    mut rejections: Rejections,
) -> Option<WriteOutcome> {
    let reason = match (error, reason_of(error)) {
        (WriteError::TooLarge { .. }, Reason::Dropped(limit)) => limit,
        (WriteError::Unavailable(why), _) if why.is_lasting() => why.reason(),
        _ => return None,
    };
    rejections.add_for(reason, samples, || format!("the series of tenant {tenant}: {error}"));
    let copies = usize::MAX;
    Some(WriteOutcome { copies, epoch: 0, samples: 0, histograms: 0, exemplars: 0, rejections })
}

fn check_size(tenants: usize, bytes: usize) -> Result<(), WriteError> {
    let most = READ_BYTES_MAX / bytes.max(1);
    if tenants <= most {
        return Ok(());
    }
    Err(WriteError::too_large(format!(
        "a request of {bytes} bytes may name at most {most} tenants, so send fewer samples at once \
         (--receive.split-tenant-label-name)"
    )))
}

/// An error after which the sender tries again wins, so that no tenant loses samples because of
/// another one.
fn merged(all: Written, next: Written) -> Written {
    match (all, next) {
        (Ok(mut all), Ok(next)) => {
            all.copies = all.copies.min(next.copies);
            all.samples += next.samples;
            all.histograms += next.histograms;
            all.exemplars += next.exemplars;
            all.rejections.merge(next.rejections);
            Ok(all)
        }
        (_, Err(error @ WriteError::Unavailable(_))) | (Err(error), _) | (_, Err(error)) => {
            Err(error)
        }
    }
}
