//! Faults of one host's calls that leave the calls of others to it alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

/// How often a call that hangs tries again, as TCP does.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The links of one host. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Links(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Calls to these hosts hang if they have at least so many bytes.
    blocked: BTreeMap<String, usize>,
    /// New connections to these names reach other hosts.
    misdirected: BTreeMap<String, String>,
}

impl Links {
    pub fn block(&self, host: &str, bytes_min: usize) {
        self.0.lock().blocked.insert(host.to_owned(), bytes_min);
    }

    pub fn misdirect(&self, name: &str, host: &str) {
        self.0.lock().misdirected.insert(name.to_owned(), host.to_owned());
    }

    /// Connections that are open stay where they lead.
    pub fn heal(&self) {
        *self.0.lock() = State::default();
    }

    pub(super) fn host_of(&self, name: &str) -> Option<String> {
        self.0.lock().misdirected.get(name).cloned()
    }

    fn blocks(&self, host: &str, bytes: usize) -> bool {
        self.0.lock().blocked.get(host).is_some_and(|bytes_min| bytes >= *bytes_min)
    }

    /// Puts this layer around the channel to a host.
    pub(super) fn wrap(&self, host: String, channel: cluster::Channel) -> cluster::Channel {
        let links = self.clone();
        BoxCloneSyncService::new(tower::service_fn(move |request| {
            let links = links.clone();
            let host = host.clone();
            let channel = channel.clone();
            async move { channel.oneshot(links.delay(&host, request).await).await }
        }))
    }

    async fn delay(&self, host: &str, request: Request<Body>) -> Request<Body> {
        if !self.blocks(host, usize::MAX) {
            return request;
        }
        let (parts, body) = request.into_parts();
        let bytes = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        while self.blocks(host, bytes.len()) {
            tokio::time::sleep(RETRY_EVERY).await;
        }
        Request::from_parts(parts, Body::new(Full::new(bytes)))
    }
}
