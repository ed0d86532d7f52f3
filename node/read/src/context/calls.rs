//! Joins the selects that a query sends to one peer at the same time into one call.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::NodeId;
use proto::rpc::SelectRequest;
use storage::PackedSeries;
use tokio::sync::{OnceCell, SetOnce};

use super::{Completeness, ReadError};

pub(crate) type PeerSeries = (Vec<PackedSeries>, Completeness);

/// The calls that selects may still join; `None` outside of [`Calls::together`].
#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<Option<BTreeMap<NodeId, Arc<JoinedCall>>>>);

#[derive(Debug, Default)]
struct JoinedCall {
    requests: Mutex<Vec<SelectRequest>>,
    closed: SetOnce<()>,
    responses: OnceCell<Result<Mutex<Vec<Option<PeerSeries>>>, ReadError>>,
}

impl Calls {
    /// Runs a future, and batches the selects that it starts within one poll. Batching delays a
    /// select only until that poll ends.
    pub(crate) async fn together<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        let polled = poll_fn(|context| {
            *self.0.lock() = Some(BTreeMap::new());
            let polled = future.as_mut().poll(context);
            for call in self.0.lock().take().unwrap_or_default().into_values() {
                call.closed.set(()).expect("a call is closed once");
            }
            polled
        });
        polled.await
    }

    /// Adds a request to the node's batch, and returns its response. One select sends the whole
    /// batch with `send`; if that select is dropped, another one takes over.
    pub(crate) async fn select<F: Future<Output = Result<Vec<PeerSeries>, ReadError>>>(
        &self,
        node: NodeId,
        request: SelectRequest,
        send: impl FnOnce(Vec<SelectRequest>) -> F,
    ) -> Result<PeerSeries, ReadError> {
        let call = self.0.lock().as_mut().map(|calls| calls.entry(node).or_default().clone());
        let Some(call) = call else { return send(vec![request]).await?.pop().ok_or_else(missing) };
        let index = {
            let mut requests = call.requests.lock();
            requests.push(request);
            requests.len() - 1
        };
        call.closed.wait().await;
        let responses = call.responses.get_or_init(|| async {
            let requests = call.requests.lock().clone();
            Ok(Mutex::new(send(requests).await?.into_iter().map(Some).collect()))
        });
        let responses = responses.await.as_ref().map_err(Clone::clone)?;
        let response = responses.lock().get_mut(index).and_then(Option::take);
        response.ok_or_else(missing)
    }
}

fn missing() -> ReadError {
    ReadError::Unavailable("its response ended early".to_owned())
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// Sends selects with these nodes and numbers. Returns the numbers of each call.
    async fn calls_of(selects: &[(u64, i64)], is_together: bool) -> Vec<Vec<i64>> {
        let (calls, sent) = (Calls::default(), Mutex::new(Vec::new()));
        let send = async |requests: Vec<SelectRequest>| {
            sent.lock().push(Vec::from_iter(requests.iter().map(|request| request.start_ms)));
            let responses = requests
                .iter()
                .map(|request| (Vec::new(), Completeness::partial(request.start_ms.to_string())));
            Ok(responses.collect())
        };
        let all = join_all(selects.iter().map(|(node, start_ms)| {
            let request = SelectRequest { start_ms: *start_ms, ..SelectRequest::default() };
            calls.select(NodeId(*node), request, &send)
        }));
        let responses = if is_together { calls.together(all).await } else { all.await };
        for (response, (_, number)) in responses.into_iter().zip(selects) {
            assert_eq!(response.unwrap().1.reason, number.to_string());
        }
        sent.lock().clone()
    }

    #[tokio::test]
    async fn each_node_gets_one_call_and_each_select_its_own_response() {
        let selects = [(1, 10), (2, 20), (1, 11), (2, 21), (3, 30)];
        assert_eq!(calls_of(&selects, true).await, [vec![10, 11], vec![20, 21], vec![30]]);
        assert_eq!(calls_of(&selects, false).await.len(), 5);
    }
}
