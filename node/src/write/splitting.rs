//! Writes a request whose series name their tenants (`--receive.split-tenant-label-name`).
//!
//! Each tenant gets a pass over the body, which is an ordinary write under its own limits. The
//! first pass is that of the request's own tenant, and finds the others.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::{Stream, StreamExt, TryFutureExt, stream};
use proto::TenantName;
use tokio::time::{Instant, timeout_at};

use super::ingester::BODY_DEADLINE;
use super::outcome::WriteOutcome;
use super::relabeling::{Split, TENANTS_MAX};
use super::{Ingester, RequestBuilder, WriteError};
use crate::tenants::users::Caller;

/// Passes of one request that wait for their replicas at the same time.
const PASSES_MAX: usize = 16;
/// Most bytes that all passes of one request may read.
const READ_BYTES_MAX: usize = 2 << 30;

type Written = Result<WriteOutcome, WriteError>;

impl Ingester {
    /// [`Ingester::write_body`] for a caller whose series may name other tenants than `tenant`.
    pub(crate) async fn receive(
        &self,
        caller: Arc<Caller>,
        tenant: &TenantName,
        length: Option<usize>,
        chunks: impl Stream<Item = Result<Bytes, impl Display>> + Unpin,
        decode: impl Fn(&mut RequestBuilder<'_>, &[u8]) -> Result<(), WriteError>,
    ) -> Written {
        let Some(label) = self.quota.limits().relabel_file().split_label() else {
            return self.write_body(tenant, length, chunks, decode).await;
        };
        let read = timeout_at(Instant::now() + BODY_DEADLINE, self.read(tenant, length, chunks));
        let read = read.await.unwrap_or(Err(WriteError::SlowBody));
        let (body, _permit) = read.inspect_err(|e| self.metrics.count_failed_write(tenant, e))?;
        let pass = |builder: &mut RequestBuilder<'_>, caller| {
            builder.relabel(Some(Split {
                label: label.to_owned(),
                caller,
                others: BTreeSet::new(),
            }));
            decode(builder, &body)
        };
        let (found, tenants) = oneshot::channel();
        let first = self.write(tenant, |builder| {
            pass(builder, Some(caller))?;
            let others = builder.take_other_tenants();
            check_size(others.len(), builder.decoded_bytes())?;
            // Nobody listens only if this write is dropped too.
            let _ = found.send((others, builder.decompressed.clone()));
            Ok(())
        });
        let others = async {
            let (tenants, decompressed) = tenants.await.unwrap_or_default();
            let passes = stream::iter(&tenants).map(|tenant| {
                let written = self.write(tenant, |builder| {
                    builder.decompressed.clone_from(&decompressed);
                    pass(builder, None)
                });
                written.map_err(move |error| of_tenant(tenant, error))
            });
            passes.buffered(PASSES_MAX).collect::<Vec<_>>().await
        };
        let (first, others) = futures::join!(first, others);
        others.into_iter().fold(first, merged)
    }
}

fn check_size(tenants: usize, bytes: usize) -> Result<(), WriteError> {
    let most = TENANTS_MAX.min(READ_BYTES_MAX / bytes.max(1));
    if tenants <= most {
        return Ok(());
    }
    Err(WriteError::TooLarge(format!(
        "a request of {bytes} bytes may name at most {most} tenants, so send fewer samples at once \
         (--receive.split-tenant-label-name)"
    )))
}

fn of_tenant(tenant: &TenantName, error: WriteError) -> WriteError {
    let WriteError::TooLarge(text) = error else { return error };
    WriteError::TooLarge(format!("the series of tenant {tenant} were not stored: {text}"))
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
