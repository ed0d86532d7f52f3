//! Gathers the stored bytes: from the bucket, or without one from the disks of all nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::peers::reads_client_of;
use proto::rpc::{InspectRequest, InspectResponse};
use read::sources::usage::{UsageQuestion, UsageSums};
use read::{Admission, QuerySlot, ReadError, TenantScope};

use super::reports::Reporter;

impl Reporter {
    /// `limit` is the time that other nodes get.
    pub(crate) async fn gather_stored(
        &self,
        scope: &TenantScope,
        question: UsageQuestion,
        slot: &Arc<QuerySlot>,
        limit: Duration,
    ) -> Result<UsageSums, ReadError> {
        let asked = Bytes::from(serde_json::to_vec(&question).expect("it has no map"));
        let own = self.meter.clone().measure(self.meter.bucket.clone(), question, slot.clone());
        if self.meter.bucket.is_some() {
            return own.await;
        }
        let none = async { Some(encoded(&UsageSums::default())) };
        let others =
            self.gather_within(limit, scope, none, reads_client_of, |mut client, scope| {
                let request = InspectRequest { scope: Some(scope), question: asked.clone() };
                async move { client.inspect(request).await }
            });
        let (own, others) = futures::join!(own, others);
        let mut sums = own?;
        if let missing @ 1.. = others.missing.len() {
            sums.gaps.insert(format!("{missing} nodes did not report their blocks"));
        }
        if self.cluster.state().bucket().is_some() {
            sums.gaps.insert("this node was started without the cluster's bucket".to_owned());
        }
        let budget = slot.budget.clone();
        let added = slot.run(&self.blocking, move || {
            for (_, response) in others.reports {
                budget.take(response.report.len() as u64)?;
                let more = serde_json::from_slice(&response.report);
                sums.add(more.map_err(|error| ReadError::Damaged(error.to_string()))?, &budget)?;
            }
            Ok(sums)
        });
        added.await.unwrap_or(Err(ReadError::Canceled))
    }

    /// Measures the local blocks for another node, in a slot like any of its reads.
    pub(super) async fn measure_disk(
        &self,
        admission: &Admission,
        scope: TenantScope,
        question: UsageQuestion,
    ) -> Option<InspectResponse> {
        let cpu = admission.cpu_of(scope.named());
        let slot = admission.enter(&scope.payer(), cpu, question.bytes_max, Vec::new()).await;
        let slot = Arc::new(slot);
        let sums = self.meter.clone().measure(None, question, slot.clone()).await;
        let sums = sums.unwrap_or_else(|error| UsageSums {
            gaps: [format!("a node could not measure its blocks: {error}")].into(),
            ..UsageSums::default()
        });
        slot.run(&self.blocking, move || encoded(&sums)).await
    }
}

fn encoded(sums: &UsageSums) -> InspectResponse {
    InspectResponse { report: serde_json::to_vec(sums).expect("all keys are texts").into() }
}
